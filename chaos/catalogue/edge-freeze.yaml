# The edge hangs with its sockets open: connections succeed, but nothing answers. Only
# probes and gossip can detect that.
name: edge-freeze
about: the edge of az1 hangs and later resumes; DNS moves its clients, and other zones are not affected
load:
  rate: 500
  duration: 16s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 7s
    loses: [az1]
    do:
      - {kind: freeze, parts: ["az1/edge"]}
slo:
  lost_idempotent_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 5s
  detected: {within: 5s, by: [gossip]}
budget_percent: 2
