# Only the edge dies. Its connections are reset immediately, and its instances stay up
# and registered. Requests to other edges must not be lost.
name: edge-kill
about: the edge of az1 is killed and restarted; other zones still reach the instances of az1
load:
  rate: 500
  duration: 14s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 5s
    loses: [az1]
    do:
      - {kind: kill, parts: ["az1/edge"]}
slo:
  lost_idempotent_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 5s
  detected: {within: 5s, by: [gossip]}
budget_percent: 2
