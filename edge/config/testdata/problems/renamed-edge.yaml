# Keys of edge.yaml by their old names.
id: edge
zone: az1
documents: documents
listen:
  address: 127.0.0.1:8081
  timeouts: { head: 5s }
  limits: { head_bytes: 32768, fields: 64 }
health:
  probe: { failures: 2 }
  ejection: {}
  outlier_detection: { connect_failures: 2, gateway_failures: 4, window_percent: 20, window_minimum: 10 }
failover: { heartbeat: 1s, misses: 2, step_every: 2s }
