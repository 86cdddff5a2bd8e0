id: edge 1
data_dir: ""
documents:
listen: { address: "1.2.3.4", max_connections: 0, timeouts: { read_header: 1ms }, limits: { body_bytes: 10 }, tls: {} }
admin: { address: 0.0.0.0:9081, tls: { cert_file: a.pem }, health_address: 0.0.0.0:9081 }
etcd: { endpoints: ["etcd:2379", "http://x:1", "http://x:2/path"], prefix: grayfed, tls: { ca_file: ca.pem }, username: u }
gossip: { bind: ":7946", peers: [host], probe_interval: 100ms, probe_timeout: 200ms }
trusted_proxies: [10.0.0.1/8, ten, 10.0.0.1]
registration: { allowed_cidrs: all, denied_addresses: ["10.0.0.1:2378", "etcd:2378", 10.0.0.1/8, "10.0.0.1:0"], orphan_ttl: 1s }
zone_order: [az1, az1, "a z"]
log: { level: loud, access: yes }
health: { probe: { unhealthy_threshold: 0 }, panic_threshold: 101 }
upstream: { connect_timout: 1s }
consul: {}
zone: az1
