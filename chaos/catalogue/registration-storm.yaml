# Thousands of instances of another service register and send heartbeats. The data path
# shares nothing with them except the machine.
name: registration-storm
about: 2,000 instances register within ten seconds; request latency stays low
load:
  rate: 500
  duration: 18s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 11s
    do:
      - {kind: registration-storm, zones: ["*"], count: 2000, rate: 200}
slo:
  lost_percent: 0
  fallbacks: 0
  p99: 200ms
  dns: 1s
budget_percent: 1
