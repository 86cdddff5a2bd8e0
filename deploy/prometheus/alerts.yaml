# Alerts for a federation. "critical" means that users are affected, or will be by the next
# failure: wake somebody up. "warning" can wait until the morning.
groups:
  - name: grayfed
    rules:
      - alert: GrayfedEdgeDown
        expr: up{job="grayfed"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Edge {{ $labels.instance }} does not answer Prometheus."
          description: "Clients are served by the other edges. Look at its machine and at its log. If it runs, check the token and the certificate that Prometheus uses."

      - alert: GrayfedEdgeNotReady
        expr: grayfed_edge_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Edge {{ $labels.instance }} runs but is not ready."
          description: "GET /readyz at its admin address gives the reason."

      - alert: GrayfedRequestsFail
        expr: |
          sum by (job, route) (rate(grayfed_requests_total{code="5xx"}[5m]))
            / sum by (job, route) (rate(grayfed_requests_total[5m])) > 0.05
          and sum by (job, route) (increase(grayfed_requests_total{code="5xx"}[5m])) > 10
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of route {{ $labels.route }} fail with 5xx."
          description: "grayfed get instances says which instances fail, and the access log why each request did. If a release was started recently, stop it."

      - alert: GrayfedAuthUnavailable
        expr: sum by (job, authenticator) (rate(grayfed_auth_requests_total{outcome="unavailable"}[5m])) > 0.1
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "Authenticator {{ $labels.authenticator }} cannot check credentials."
          description: "Its requests get 503. The edges' log has the reason, in the warning that credentials cannot be checked."

      - alert: GrayfedRedisUnreachable
        expr: grayfed_quota_redis_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} cannot use Redis."
          description: "It holds its share of each global limit, so a client that reaches few edges gets less than its quota. Its log has the error."

      - alert: GrayfedReleaseAborted
        expr: |
          max by (job, release) (grayfed_release_phase{phase="aborted"})
          and max by (job, release) (max_over_time(grayfed_release_phase{phase!="aborted"}[1h]))
        labels: { severity: warning }
        annotations:
          summary: "Release {{ $labels.release }} was aborted within the last hour."
          description: "Its users get the baseline. grayfed release status {{ $labels.release }} says who aborted it, and why."

      - alert: GrayfedStandbyInService
        expr: grayfed_failover_in_service == 1 and on (job, instance) grayfed_failover_standby_armed
        labels: { severity: critical }
        annotations:
          summary: "Standby {{ $labels.instance }} serves the clients: no primary is in service."
          description: "grayfed get failover --edge URL of the standby says what Consul, gossip and probes report for each primary. The standby leaves service automatically when they recover."

      - alert: GrayfedStandbyNotArmed
        expr: grayfed_failover_standby_armed == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Standby {{ $labels.instance }} would stay out of service if all primaries died now."
          description: "grayfed get failover --edge URL of the standby says why."

      - alert: GrayfedReadyButNotInDNS
        expr: |
          grayfed_failover_in_service == 0 and on (job, instance) grayfed_edge_ready == 1
            unless on (job, instance) grayfed_failover_standby_armed
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Primary {{ $labels.instance }} is ready, but DNS sends it no clients."
          description: "grayfed get failover --edge URL of this edge says why. Often no instance in its zone is healthy, or somebody took the edge out of service in Consul and forgot it."

      - alert: GrayfedFailoverFlaps
        expr: increase(grayfed_failover_transitions_total[30m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} went in and out of DNS {{ $value | humanize }} times in 30 minutes."
          description: "grayfed get events lists each change with its reason. Often the edge restarts repeatedly, or its zone has too few healthy instances."

      - alert: GrayfedEdgeOverloaded
        expr: avg_over_time(grayfed_failover_overloaded[10m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} is overloaded."
          description: "It has moved clients to other zones. Give it more CPU, or find the source of the load in its access log."

      - alert: GrayfedNoConsulLeader
        expr: grayfed_consul_leader == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} sees no Consul leader."
          description: "Clients are served, but a standby cannot go into service. grayfed get failover has the error. Look at the Consul agent on the edge's machine, then at consul operator raft list-peers."

      - alert: GrayfedGossipIncomplete
        expr: grayfed_gossip_alive_edges < on (job) group_left () max by (job) (grayfed_gossip_alive_edges)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} sees only {{ $value }} live edges, fewer than others do."
          description: "grayfed get federation shows which ones it lacks. Check that the edges reach each other's gossip port, 7946 by default, by UDP and TCP."

      - alert: GrayfedEtcdUnreachable
        expr: grayfed_registry_stale == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} has not reached etcd for 5 minutes."
          description: "Requests are served from its last snapshot. New instances are not seen by all edges. grayfed get federation has the error."

      - alert: GrayfedViewLags
        expr: grayfed_consistency_lag_seconds > 0.2 unless on (job, instance) grayfed_registry_stale == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} has got changes of {{ $labels.view }} later than other edges for 5 minutes."
          description: "The edge reaches etcd, but is more than 200 ms behind. Check its CPU, its etcd member and the network between them. grayfed get federation shows the lag."

      - alert: GrayfedViewRepaired
        expr: increase(grayfed_consistency_repaired_ranges_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} had {{ $labels.view }} that differed from etcd, and has repaired them."
          description: "Its log names them. If this repeats, check the etcd member that the edge uses and any proxy in front of it. If those are healthy, report a bug."

      - alert: GrayfedInstancesWithoutHeartbeats
        expr: max by (job) (grayfed_registry_stale_instances) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} instances send no heartbeats that an edge accepts. They are kept while they answer health checks."
          description: "grayfed get instances marks them as stale. Often their token has expired, or they cannot reach an edge."

      - alert: GrayfedConfigRejected
        expr: grayfed_config_valid == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} has rejected its newest documents or edge.yaml, and runs on the previous ones."
          description: "grayfed get federation says what is wrong. An edge with an invalid edge.yaml does not start again."

      - alert: GrayfedCertificateExpires
        expr: grayfed_certificate_expiration_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Certificate {{ $labels.file }} of edge {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Replace the file or the secret: the edge uses the new one within a second."

      - alert: GrayfedCertificateExpires
        expr: grayfed_certificate_expiration_timestamp_seconds - time() < 86400
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Certificate {{ $labels.file }} of edge {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "Replace the file or the secret: the edge uses the new one within a second."

      - alert: GrayfedCertificateUnusable
        expr: grayfed_certificates_stale > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} cannot use a certificate or CA file, and keeps the previous one."
          description: "The log names the file and what is wrong with it. The edge does not start again with it."

      - alert: GrayfedPanic
        expr: increase(grayfed_panics_recovered_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.instance }} has recovered from a bug in its {{ $labels.component }}."
          description: "One request, message or connection was lost. Please report the stack, which the log has with the level ERROR."
