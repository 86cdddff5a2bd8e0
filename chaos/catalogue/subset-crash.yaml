# One zone's canaries die without deregistering. Tagged requests to that zone must go to
# another zone's canaries, not to the baseline.
name: subset-crash
about: the v2-beta instances of az1 crash; tagged requests are answered by those of az2
load:
  rate: 500
  duration: 14s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 20, permissive: 50, strict: 30, posts_percent: 20}
faults:
  - at: 3s
    for: 5s
    do:
      - {kind: subset-crash, parts: ["az1/user-service v2-beta*"]}
slo:
  lost_idempotent_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
  detected: {within: 5s, of: [az1], by: [health]}
budget_percent: 2
