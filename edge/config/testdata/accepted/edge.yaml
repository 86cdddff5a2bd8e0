id: edge-1
cluster: c1
zone: az1
region: east
data_dir: data
listen:
  address: 0.0.0.0:8081
  max_connections: 20000
  timeouts: { read_header: 5s, body: 15s, idle: 1m, write: 20s }
  limits: { max_header_bytes: 32768, max_headers: 64, min_body_rate: 0 }
  redirect_https: 8443
listeners:
  - name: public
    address: ":8443"
    max_connections: 100
    tls:
      certificates:
        - { cert_file: tls/a.crt, key_file: tls/a.key }
        - { cert_file: /b.crt, key_file: /b.key }
      client_ca_file: clients.pem
      client_auth: request
    proxy_protocol: { from: [10.1.0.0/16, "fd01::1"] }
  - { name: plain, address: "127.0.0.1:8080", http2: off }
admin:
  address: 10.0.0.5:9081
  tls: { cert_file: tls/admin.crt, key_file: tls/admin.key }
  tokens_file: /etc/grayfed/tokens
  health_address: ":9181"
etcd:
  endpoints: ["https://10.0.0.1:2379", "https://etcd-2:2379"]
  prefix: /prod/grayfed/
  tls: { ca_file: ca.pem }
  username: grayfed
  password_file: etcd.password
  dial_timeout: 1s
  compaction_retention: off
gossip:
  bind: 0.0.0.0:7946
  advertise: 10.0.0.5:7946
  key_file: gossip.key
  peers: ["10.0.1.5:7946", "edge-3.example.com:7946"]
  probe_interval: 300ms
  probe_timeout: 150ms
  suspicion_multiplier: 4
  suspicion_max_multiplier: 3
  interval: 100ms
documents: documents
history: { max_generations: 20, max_age: 48h }
secrets: { key_file: secrets.key, folder: secrets }
release_tags: { key_file: secrets.key, decision_ttl: 10m }
preview: { enabled: true, max_total: 20, max_per_token: 2, max_duration: 1h, url: "https://staging.example.com" }
forwarded: on
trusted_proxies: [10.0.0.0/8, 192.0.2.1, "fd00::/8"]
registration: { allowed_cidrs: [10.0.0.0/8], denied_addresses: ["10.0.0.1:2378", ":8443", 10.0.0.9, "fd00:9::/32"], max_instances_per_service: 500, orphan_ttl: 12h }
zone_order: [az2, az3]
reach: gateway
zones: { az2: { reach: direct } }
peer:
  address: 10.0.0.5:7443
  advertise: edge-1.example.com:7443
  tls: { ca_file: peers.pem, cert_file: peer.crt, key_file: peer.key }
log: { level: warn, format: text, access: off, access_queue: 1024 }
health:
  probe: { interval: 2s, timeout: 1s, unhealthy_threshold: 2 }
  outlier_detection: { consecutive_connect_failures: 2, consecutive_gateway_failures: 4, failure_percentage_threshold: 20, failure_percentage_request_volume: 10 }
  panic_threshold: 30
upstream: { connect_timeout: 100ms, max_connections: 64, idle_timeout: 10s, tls: { ca_file: up.pem, cert_file: edge.crt, key_file: edge.key, server_name: users.internal } }
shutdown: { delay: 20s, drain_timeout: 10s }
quotas: { max_keys: 5000 }
redis:
  addresses: ["10.0.0.7:26379", "10.0.1.7:26379"]
  sentinel: { master: quotas, username: watcher, password_file: sentinel.password }
  database: 2
  username: grayfed
  password_file: redis.password
  tls: { ca_file: ca.pem }
  key_file: redis.key
  prefix: "prod:"
  timeout: 50ms
  dial_timeout: 2s
failover:
  role: standby
  weight: 100
  check_interval: 250ms
  consecutive_checks: 4
  hold: 20s
  steps: [20, 100]
  step_interval: 2s
  addresses: [203.0.113.5, "2001:db8::5"]
  port: 443
consul:
  address: https://127.0.0.1:8501
  token_file: consul.token
  tls: { ca_file: consul.pem }
  service: edges
  check_url: https://10.0.0.5:9081/v1/failover/check
dns: { address: "10.0.0.5:53", domain: example.com, ttl: 5s, nameservers: [ns1.example.com] }
