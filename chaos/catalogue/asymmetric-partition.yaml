# One-way links between the zones and the witnesses are blocked at random. With --runs,
# each run uses the next seed. Clients always reach every edge, so DNS must never return
# the standby. A primary may lose etcd, Consul and the other zones' instances, and must
# keep serving. Draws that hide all primaries from both the standby and Consul's quorum
# are skipped: that looks exactly like their death.
name: asymmetric-partition
about: random one-way links between zones are blocked; the standby stays out of DNS while a primary serves
needs_dns: true
load:
  rate: 300
  duration: 20s
  streams:
    - {via: edges, share: 1, edges: {az1: 1, az2: 1}}
    - {via: dns, share: 2}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 2s
    for: 14s
    do:
      - {kind: asymmetric-partition, from: [az1, az2], to: [az3], seed: 1}
slo:
  lost_idempotent_percent: 0.01
budget_percent: 5
