# The abort can travel only by gossip. etcd returns with a state in which the release still
# runs, and that must not bring the canary back: the last canary answer of the whole load
# counts.
name: abort-without-etcd
about: a release is aborted at one edge while etcd is down; all edges stop it within 500 ms, and etcd gets the abort later
load:
  rate: 1000
  duration: 24s
  users: 2000
  streams:
    - {via: edges, share: 1}
  mix: {untagged: 80, permissive: 10, strict: 10, posts_percent: 20}
faults:
  - at: 1s
    do:
      - {kind: release, service: user-service, version: v2-beta, steps: [50]}
  - at: 5s
    for: 6s
    do:
      - {kind: etcd-gone}
  - at: 8s
    do:
      - {kind: release-abort, zones: [az2]}
slo:
  lost_percent: 0
  fallbacks: 0
  release: {aborted_by: operator, gone_after_abort: 500ms}
budget_percent: 1
