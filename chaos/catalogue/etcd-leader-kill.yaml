# etcd elects another leader within about a second. Requests never wait for
# etcd, so none may be lost or slow.
name: etcd-leader-kill
about: the etcd leader is killed and restarted; no request is affected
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
    do:
      - {kind: etcd-leader-kill}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
budget_percent: 1
