# etcd is down for longer than the sample instances' TTL and the edges' leases. Edges
# keep routing on their last good snapshot.
name: etcd-outage
about: all etcd members are killed and restarted; no request fails
load:
  rate: 500
  duration: 30s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 17s
    do:
      - {kind: etcd-gone}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
budget_percent: 1
