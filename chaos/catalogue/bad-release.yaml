# Nobody intervenes: the edges' analysis must abort the release in its first step, so that
# it never grows. Retries hide most failures of GETs from the users, but not from the
# analysis. Failed POSTs reach the users.
name: bad-release
about: a version that fails 3% of requests is released; the edges abort it before it reaches more than the first step's users
load:
  rate: 1000
  duration: 22s
  users: 5000
  streams:
    - {via: edges, share: 1}
  mix: {untagged: 100, posts_percent: 20}
faults:
  - at: 1s
    do:
      - {kind: subset-errors, parts: ["*/user-service v2-beta*"], percent: 3}
      - {kind: release, service: user-service, version: v2-beta, steps: [5, 25, 50], delay: 10s}
slo:
  release:
    aborted_by: analysis
    canary_users_percent: 6 # the first step, and the error of a sample of this size
    error_users_percent: 0.2
    gone_after_start: 15s
    gone_after_abort: 500ms
budget_percent: 1
