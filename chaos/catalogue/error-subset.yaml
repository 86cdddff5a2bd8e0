# A gray failure: one zone's canaries answer 503 while their health checks pass. Outlier
# detection ejects them. Until then, idempotent requests are retried elsewhere, within
# the retry budget. Since their probes pass, the canaries return gradually and are
# ejected again, so the drill sets no recovery time.
name: error-subset
about: the v2-beta instances of az1 fail 60% of requests but pass health checks; outlier detection ejects them
load:
  rate: 500
  duration: 16s
  streams:
    - {via: edges, share: 1}
  mix: {untagged: 50, permissive: 30, strict: 20, posts_percent: 10}
faults:
  - at: 3s
    for: 7s
    do:
      - {kind: subset-errors, parts: ["az1/user-service v2-beta*"], percent: 60}
slo:
  lost_idempotent_percent: 1 # ejection takes five consecutive failures; some requests are lost until then
  fallbacks: 0
  detected: {within: 5s, of: [az1], by: [health]}
budget_percent: 5
