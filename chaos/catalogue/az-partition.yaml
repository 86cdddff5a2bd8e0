# az1 is cut off from the other zones and the witnesses, but its clients still reach it.
# It must keep serving them from its own instances. DNS must not return the standby
# while clients reach a healthy primary.
name: az-partition
about: az1 is cut off from everything except its clients; both sides keep serving
load:
  rate: 500
  duration: 18s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 8s
    do:
      - {kind: partition, from: [az1]}
slo:
  lost_idempotent_percent: 0.01
  fallbacks: 0
  in_band: 1s
  dns: 5s
  detected: {within: 5s, of: [az1], by: [gossip, requests]}
budget_percent: 2
