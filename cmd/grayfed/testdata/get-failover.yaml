edge: az1-edge
zone: az1
role: primary
decision:
  in_service: true
  weight: 50
  reason: serving
  since: "2026-01-02T03:04:05Z"
consul:
  configured: true
  registered: true
  leader: false
  confirmed_ms: 4200
  error: 'agent: connection refused'
dns:
  domain: example.com
  address: 127.0.0.1:8600
  ttl_ms: 1000
entries:
  - edge: az1-edge
    zone: az1
    role: primary
    addresses:
      - 203.0.113.5
      - 2001:db8::5
    port: 443
    weight: 50
    state: in_service
    consul: alive
    gossip: alive
    probe: alive
    share_percent: 58.8
  - edge: az2-edge
    zone: az2
    role: primary
    addresses:
      - 203.0.113.6
    port: 443
    weight: 35
    state: in_service
    consul: unknown
    gossip: alive
    probe: unknown
    share_percent: 41.2
  - edge: az3-edge
    zone: az3
    role: standby
    addresses:
      - 203.0.113.7
    port: 443
    weight: 50
    state: waiting
    consul: dead
    gossip: alive
    probe: alive
    share_percent: 0
