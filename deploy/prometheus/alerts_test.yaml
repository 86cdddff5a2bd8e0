# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: nothing fires while all is well, while an edge restarts, or because of a few failed requests
    interval: 15s
    input_series:
      - { series: 'up{job="grayfed", instance="az1"}', values: 1x240 }
      - { series: 'up{job="grayfed", instance="az2"}', values: 1x100 0x2 1x138 }
      - { series: 'up{job="grayfed", instance="az3"}', values: 1x240 }
      - { series: 'up{job="node", instance="az1"}', values: 0x240 }
      - { series: 'grayfed_edge_ready{job="grayfed", instance="az1"}', values: 1x240 }
      - { series: 'grayfed_edge_ready{job="grayfed", instance="az2"}', values: 1x98 0x2 _x2 0x2 1x136 }
      - { series: 'grayfed_edge_ready{job="grayfed", instance="az3"}', values: 1x240 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az1"}', values: 1x240 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az2"}', values: 1x98 0x2 _x2 0x4 1x134 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az3"}', values: 0x240 }
      - { series: 'grayfed_failover_transitions_total{job="grayfed", instance="az2"}', values: 1x98 2x2 _x2 0x4 1x134 }
      - { series: 'grayfed_failover_standby_armed{job="grayfed", instance="az3"}', values: 1x100 0x4 1x136 }
      - { series: 'grayfed_consul_leader{job="grayfed", instance="az1"}', values: 1x100 0x2 1x138 }
      - { series: 'grayfed_gossip_alive_edges{job="grayfed", instance="az1"}', values: 3x100 2x4 3x136 }
      - { series: 'grayfed_gossip_alive_edges{job="grayfed", instance="az2"}', values: 3x100 _x2 1x2 3x136 }
      - { series: 'grayfed_registry_stale{job="grayfed", instance="az1"}', values: 0x100 1x10 0x130 }
      - { series: 'grayfed_consistency_lag_seconds{job="grayfed", instance="az1", view="instances"}', values: 0x100 3x10 0.05x130 }
      - { series: 'grayfed_consistency_repaired_ranges_total{job="grayfed", instance="az1", view="instances"}', values: 2x240 }
      - { series: 'grayfed_failover_overloaded{job="grayfed", instance="az1"}', values: 0x100 1x3 0x137 }
      - { series: 'grayfed_registry_stale_instances{job="grayfed", instance="az1"}', values: 0x240 }
      - { series: 'grayfed_config_valid{job="grayfed", instance="az1"}', values: 1x240 }
      - { series: 'grayfed_auth_requests_total{job="grayfed", instance="az1", authenticator="sso", outcome="unavailable"}', values: 0x100 5x140 }
      - { series: 'grayfed_auth_requests_total{job="grayfed", instance="az1", authenticator="sso", outcome="invalid"}', values: 0+100x240 }
      - { series: 'grayfed_quota_redis_up{job="grayfed", instance="az1"}', values: 1x100 0x4 1x136 }
      - { series: 'grayfed_certificates_stale{job="grayfed", instance="az1", name="admin"}', values: 0x240 }
      - { series: 'grayfed_certificate_expiration_timestamp_seconds{job="grayfed", instance="az1", file="edge.crt"}', values: 864000x240 }
      - { series: 'grayfed_panics_recovered_total{job="grayfed", instance="az1", component="gateway"}', values: 3x240 }
      - { series: 'grayfed_requests_total{job="grayfed", instance="az1", route="busy", code="2xx"}', values: 0+1000x240 }
      - { series: 'grayfed_requests_total{job="grayfed", instance="az1", route="busy", code="5xx"}', values: 0+10x240 }
      - { series: 'grayfed_requests_total{job="grayfed", instance="az1", route="quiet", code="5xx"}', values: 0+0.5x240 }
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h

  - name: each trouble fires its alert, and no other
    interval: 15s
    input_series:
      - { series: 'up{job="grayfed", instance="az1"}', values: 0x80 }
      - { series: 'grayfed_edge_ready{job="grayfed", instance="az2"}', values: 0x80 }
      - { series: 'grayfed_edge_ready{job="grayfed", instance="az4"}', values: 1x80 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az2"}', values: 0x80 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az4"}', values: 0x80 }
      - { series: 'grayfed_failover_in_service{job="grayfed", instance="az5"}', values: 1x80 }
      - { series: 'grayfed_failover_standby_armed{job="grayfed", instance="az5"}', values: 1x80 }
      - { series: 'grayfed_failover_standby_armed{job="grayfed", instance="az6"}', values: 0x80 }
      - { series: 'grayfed_failover_transitions_total{job="grayfed", instance="az7"}', values: 0+0.2x80 }
      - { series: 'grayfed_failover_overloaded{job="grayfed", instance="az7"}', values: 1x80 }
      - { series: 'grayfed_consul_leader{job="grayfed", instance="az8"}', values: 0x80 }
      - { series: 'grayfed_gossip_alive_edges{job="grayfed", instance="az8"}', values: 3x80 }
      - { series: 'grayfed_gossip_alive_edges{job="grayfed", instance="az9"}', values: 2x80 }
      - { series: 'grayfed_registry_stale{job="grayfed", instance="az9"}', values: 1x80 }
      - { series: 'grayfed_consistency_lag_seconds{job="grayfed", instance="az8", view="instances"}', values: 0.5x80 }
      - { series: 'grayfed_consistency_lag_seconds{job="grayfed", instance="az9", view="instances"}', values: 0+15x80 }
      - { series: 'grayfed_consistency_repaired_ranges_total{job="grayfed", instance="az7", view="documents"}', values: 0x70 1x10 }
      - { series: 'grayfed_registry_stale_instances{job="grayfed", instance="az8"}', values: 4x80 }
      - { series: 'grayfed_registry_stale_instances{job="grayfed", instance="az9"}', values: 4x80 }
      - { series: 'grayfed_config_valid{job="grayfed", instance="az9"}', values: 0x80 }
      - { series: 'grayfed_auth_requests_total{job="grayfed", instance="az9", authenticator="sso", outcome="unavailable"}', values: 0+10x80 }
      - { series: 'grayfed_quota_redis_up{job="grayfed", instance="az9"}', values: 0x80 }
      - { series: 'grayfed_certificates_stale{job="grayfed", instance="az9", name="admin"}', values: 1x80 }
      - { series: 'grayfed_panics_recovered_total{job="grayfed", instance="az9", component="gateway"}', values: 0x70 1x10 }
      - { series: 'grayfed_requests_total{job="grayfed", instance="az8", route="users", code="2xx"}', values: 0+900x80 }
      - { series: 'grayfed_requests_total{job="grayfed", instance="az8", route="users", code="5xx"}', values: 0+100x80 }
    promql_expr_test:
      - expr: sum by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="GrayfedEdgeDown", instance="az1", severity="critical"}', value: 1 }
          - { labels: '{alertname="GrayfedEdgeNotReady", instance="az2", severity="critical"}', value: 1 }
          - { labels: '{alertname="GrayfedAuthUnavailable", severity="critical"}', value: 1 }
          - { labels: '{alertname="GrayfedRedisUnreachable", instance="az9", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedRequestsFail", severity="critical"}', value: 1 }
          - { labels: '{alertname="GrayfedStandbyInService", instance="az5", severity="critical"}', value: 1 }
          - { labels: '{alertname="GrayfedStandbyNotArmed", instance="az6", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedReadyButNotInDNS", instance="az4", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedFailoverFlaps", instance="az7", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedEdgeOverloaded", instance="az7", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedNoConsulLeader", instance="az8", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedGossipIncomplete", instance="az9", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedEtcdUnreachable", instance="az9", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedViewLags", instance="az8", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedViewRepaired", instance="az7", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedInstancesWithoutHeartbeats", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedConfigRejected", instance="az9", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedCertificateUnusable", instance="az9", severity="warning"}', value: 1 }
          - { labels: '{alertname="GrayfedPanic", instance="az9", severity="warning"}', value: 1 }
    alert_rule_test:
      - alertname: GrayfedRequestsFail
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, job: grayfed, route: users }
            exp_annotations:
              summary: 10% of the requests of route users fail with 5xx.
              description: grayfed get instances says which instances fail, and the access log why each request did. If a release was started recently, stop it.

  - name: a certificate that expires in six days is a warning, one that expires today is critical too
    interval: 1m
    input_series:
      - { series: 'grayfed_certificate_expiration_timestamp_seconds{job="grayfed", instance="az1", file="soon.crt"}', values: 518400x120 }
      - { series: 'grayfed_certificate_expiration_timestamp_seconds{job="grayfed", instance="az1", file="today.crt"}', values: 43200x120 }
    promql_expr_test:
      - expr: sum by (file, severity) (ALERTS{alertname="GrayfedCertificateExpires", alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{file="soon.crt", severity="warning"}', value: 1 }
          - { labels: '{file="today.crt", severity="warning"}', value: 1 }
          - { labels: '{file="today.crt", severity="critical"}', value: 1 }

  - name: an abort is a warning for an hour
    interval: 1m
    input_series:
      - { series: 'grayfed_release_phase{job="grayfed", instance="az1", release="v2", phase="running"}', values: 1x9 stale }
      - { series: 'grayfed_release_phase{job="grayfed", instance="az1", release="v2", phase="aborted"}', values: _x10 1x110 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="GrayfedReleaseAborted"})', eval_time: 5m, exp_samples: [] }
      - { expr: 'count(ALERTS{alertname="GrayfedReleaseAborted"})', eval_time: 15m, exp_samples: [{ labels: "{}", value: 1 }] }
      - { expr: 'count(ALERTS{alertname="GrayfedReleaseAborted"})', eval_time: 90m, exp_samples: [] }
