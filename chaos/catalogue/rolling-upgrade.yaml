# One edge after another leaves DNS, drains, and restarts as the version given by
# --binary (by default the same one). The rollback works the same way. All clients use
# DNS, which they need to survive an upgrade. The delay lets each edge return to DNS
# before the next one leaves.
name: rolling-upgrade
about: the edges are upgraded and rolled back one by one; clients that use DNS lose no request
needs_dns: true
load:
  rate: 500
  duration: 2m30s
  reconnect_after: 100
  streams:
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 65s
    do:
      - {kind: rolling-upgrade, binary: other, delay: 15s}
slo:
  lost_percent: 0
  dns: 1s
budget_percent: 2
