# The fault of az-loss, during a healthy release. az1 has half of the canaries, so its loss
# must not look like harm. The second step begins while az1 is gone, and az1's edge must
# not serve the first step's cohort when it returns.
name: release-during-az-loss
about: az1 dies during a healthy release; the release grows a step, and no user goes back to the baseline
load:
  rate: 500
  duration: 28s
  users: 2000
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 80, permissive: 10, strict: 10, posts_percent: 20}
faults:
  - at: 1s
    do:
      - {kind: release, service: user-service, version: v2-beta, steps: [10, 25], delay: 8s}
  - at: 6s
    for: 12s
    loses: [az1]
    do:
      - {kind: partition, from: [az1], client: true}
      - {kind: kill, parts: ["az1/*"]}
slo:
  lost_idempotent_percent: 0.01
  fallbacks: 0 # az2 always has canaries
  release: {aborted_by: nobody, step_in_loss: true}
budget_percent: 5
