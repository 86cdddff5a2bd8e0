# Without etcd, Consul and gossip, each edge has only its last good snapshot and its own
# observations of endpoints. That must be enough to serve every request.
name: total-control-plane-loss
about: etcd, Consul and gossip all fail at once; no request fails
load:
  rate: 500
  duration: 28s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 12s
    do:
      - {kind: gossip-loss, from: ["az*"], to: ["az*"], port: 7946}
      - {kind: etcd-gone}
      - {kind: consul-gone}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
  detected: {within: 10s, by: [gossip]}
budget_percent: 1
