# Like a power cut: the zone drops off the network first and its processes die
# afterwards, so no peer sees a connection reset. Requests to az2 and az3 may be
# affected for at most a second: connecting to az1 fails after 250 ms, and then the edge
# tries another zone.
name: az-loss
about: az1 drops off the network and dies; other zones keep serving, and DNS moves clients to them
load:
  rate: 2000
  duration: 18s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 7s
    loses: [az1]
    do:
      - {kind: partition, from: [az1], client: true}
      - {kind: kill, parts: ["az1/*"]}
slo:
  lost_idempotent_percent: 0.01
  fallbacks: 0 # az2 always has canaries
  in_band: 1s
  dns: 5s
  detected: {within: 5s, by: [gossip, requests]}
budget_percent: 5
