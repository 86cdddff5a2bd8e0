# Both primaries drop off the network and die. The standby az3 must be in DNS within 5 s
# (a published DNS failover took 12.7 s). It has no canaries, so the drill sends no
# strict requests, and permissive ones may fall back. Requests sent directly to az3 are
# served there throughout.
name: az-loss-both-primaries
about: az1 and az2 drop off the network and die; the standby az3 takes over by DNS
needs_dns: true
load:
  rate: 2000
  duration: 24s
  streams:
    - {via: edges, share: 1, edges: {az3: 1}}
    - {via: dns, share: 2}
  mix: {untagged: 60, permissive: 40, posts_percent: 20}
faults:
  - at: 3s
    for: 10s
    loses: [az1, az2]
    do:
      - {kind: partition, from: [az1, az2], client: true}
      - {kind: kill, parts: ["az1/*", "az2/*"]}
slo:
  lost_idempotent_percent: 0.5 # tagged requests that az3 had in flight to one primary and retried in the other
  dns: 5s
  detected: {within: 5s, by: [gossip, requests]}
budget_percent: 10
