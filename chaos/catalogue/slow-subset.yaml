# Slow instances must not be ejected, and no request may be lost. Tagged requests may
# take as much longer as the canaries do. Untagged requests must stay fast.
name: slow-subset
about: the v2-beta instances of az1 take 300 ms longer; no request is lost, and untagged ones stay fast
load:
  rate: 500
  duration: 14s
  streams:
    - {via: edges, share: 1}
  mix: {untagged: 50, permissive: 30, strict: 20, posts_percent: 20}
steady: {slow: 500ms}
faults:
  - at: 3s
    for: 6s
    do:
      - {kind: subset-slow, parts: ["az1/user-service v2-beta*"], delay: 300ms}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  p99: 450ms
  p99_untagged: 200ms
budget_percent: 2
