# Like a failed renewal: az1's certificate file is replaced by an expired one while the
# active certificate is still valid. The edge must keep the active one, and load the
# next valid one without a restart. The TLS clients reconnect often, so they would see a
# bad certificate.
name: cert-expiry
about: the edge of az1 gets an expired TLS certificate; it keeps the valid one, and no request is affected
load:
  rate: 500
  duration: 16s
  reconnect_after: 10
  streams:
    - {via: edges, share: 1, tls: true}
    - {via: edges, share: 1, edges: {az2: 1, az3: 1}}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 5s
    do:
      - {kind: certificate-expired, zones: [az1]}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
budget_percent: 1
