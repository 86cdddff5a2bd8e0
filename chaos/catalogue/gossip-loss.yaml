# Edges receive no gossip and consider each other dead. The data path still works, so
# nothing may be lost: gossip decides how healthy instances are, not which exist.
name: gossip-loss
about: gossip between the edges is blocked; no request fails, and the standby stays out of DNS
load:
  rate: 500
  duration: 20s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 10s
    do:
      - {kind: gossip-loss, from: ["az*"], to: ["az*"], port: 7946}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
  detected: {within: 10s, by: [gossip]}
budget_percent: 1
