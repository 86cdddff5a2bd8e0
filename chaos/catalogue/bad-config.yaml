# An invalid set of documents is pushed to every zone. Each edge rejects the whole set,
# reports that, and keeps its previous documents.
name: bad-config
about: invalid documents are pushed to all edges; they are rejected, and no request is affected
load:
  rate: 500
  duration: 12s
  streams:
    - {via: edges, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 5s
    do:
      - {kind: bad-configuration, zones: ["*"], flaw: invalid}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  detected: {within: 5s, by: [configuration]}
budget_percent: 1
