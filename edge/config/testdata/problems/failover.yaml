id: e1
zone: az1
documents: d
failover:
  role: standby
  weight: 9
  primaries: [az1, az2]
  check_interval: 1s
  hold: 500ms
  steps: [10, 10, five]
  step_interval: 1ms
  addresses: [0.0.0.0, ten, 203.0.113.5, 203.0.113.5, "fe80::1%eth0"]
  port: 70000
  wieght: 5
consul: { address: "unix://consul.sock", tls: { cert_file: c }, service: a_b, check_url: "http://127.0.0.1" }
dns: { domain: example, ttl: 1500ms, nameservers: [-a.b, gateway.example] }
