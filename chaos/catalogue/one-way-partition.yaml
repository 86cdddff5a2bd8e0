# Five partitions, one after another, each in one direction only. The two sides then
# disagree about who is alive, and neither may cause harm by acting on its own view.
# Every edge always reaches some canaries. The primaries are never both cut off from
# Consul's quorum, because that looks exactly like their death.
name: one-way-partition
about: five one-way partitions between zones, in turn; all zones keep serving, and the standby stays out of DNS
load:
  rate: 500
  duration: 43s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - {at: 3s, for: 5s, do: [{kind: one-way-partition, from: [az1]}]}
  - {at: 11s, for: 5s, do: [{kind: one-way-partition, from: [az2], to: [az3]}]}
  - {at: 19s, for: 5s, do: [{kind: one-way-partition, from: [az3], to: [az1]}]}
  - {at: 27s, for: 5s, do: [{kind: one-way-partition, from: [az1], to: [az3, w1, w2]}]}
  - {at: 35s, for: 5s, do: [{kind: one-way-partition, from: [w1, w2], to: [az2]}]}
slo:
  lost_idempotent_percent: 0.01
  fallbacks: 0
  in_band: 3s # an endpoint that only some edges reach is tried again now and then
  dns: 5s
  detected: {within: 5s, of: [az1], by: [gossip, requests]}
budget_percent: 2
