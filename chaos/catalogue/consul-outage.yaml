# All Consul servers are down. Routing is not affected, and DNS answers from gossip and
# probes. The standby stays out, because no Consul leader confirms that it is needed.
name: consul-outage
about: all Consul servers are killed and restarted; no request fails, and the standby stays out of DNS
needs_dns: true
load:
  rate: 500
  duration: 24s
  streams:
    - {via: edges, share: 2}
    - {via: dns, share: 1}
  mix: {untagged: 40, permissive: 40, strict: 20, posts_percent: 20}
faults:
  - at: 3s
    for: 12s
    do:
      - {kind: consul-gone}
slo:
  lost_percent: 0
  fallbacks: 0
  in_band: 1s
  dns: 1s
budget_percent: 1
