# Incidents, and the alerts that they raise: promtool test rules tenure-alerts-test.yml
rule_files:
  - tenure-alerts.yml

evaluation_interval: 1m

tests:
  - name: an upgrade with three reboots in a row, and two more rounds of restarts, raise nothing
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x4 0x2 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x4 stale _x2 1x60
      - series: 'process_start_time_seconds{job="tenure", cluster="photos", instance="a"}'
        values: 1x4 stale _x2 2x15 3x15 4x30
      - series: 'up{job="tenure", cluster="photos", instance="b"}'
        values: 1x7 0x2 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="b"}'
        values: 1x7 stale _x2 1x60
      - series: 'process_start_time_seconds{job="tenure", cluster="photos", instance="b"}'
        values: 1x7 stale _x2 2x15 3x15 4x30
      - series: 'up{job="tenure", cluster="photos", instance="c"}'
        values: 1x10 0x2 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="c"}'
        values: 1x10 stale _x2 1x60
      - series: 'process_start_time_seconds{job="tenure", cluster="photos", instance="c"}'
        values: 1x10 stale _x2 2x15 3x15 4x30
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="critical", owner="cluster"}'
        values: _x8 1x5 stale
      - series: 'tenure_problems{cluster="photos", instance="c", code="margin", severity="critical", owner="cluster"}'
        values: _x5 1x5 stale
      - series: 'tenure_problems{cluster="photos", instance="a", code="voter-down", severity="warning", owner="cluster"}'
        values: _x8 1x5 stale
      - series: 'tenure_archive_missing_files{cluster="photos", instance="c"}'
        values: 0x13 200-10x20 0x30
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples: []

  - name: three voters become five and three again, which raises nothing
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="warning", owner="cluster"}'
        values: _x30 1x4 stale
      - series: 'up{job="tenure", cluster="photos", instance="d"}'
        values: _x30 0x1 1x15 0x4 stale
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples: []

  - name: a spare node replaces a dead voter without a page
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'up{job="tenure", cluster="photos", instance="b"}'
        values: 1x4 0x55
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="critical", owner="cluster"}'
        values: _x5 1x6 stale
      - series: 'tenure_problems{cluster="photos", instance="a", code="voter-down", severity="warning", owner="cluster"}'
        values: _x5 1x6 stale
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TenureNodeDown", severity="warning"}', value: 1 }

  - name: two voters are lost, and then the last one
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x5 0x40
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x5 stale
      - series: 'up{job="tenure", cluster="photos", instance="b"}'
        values: 1x5 0x40
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="b"}'
        values: 1x5 stale
      - series: 'up{job="tenure", cluster="photos", instance="c"}'
        values: 1x9 0x36
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="c"}'
        values: 1x5 0x3 stale
      - series: 'tenure_problems{cluster="photos", instance="c", code="no-master", severity="critical", owner="cluster"}'
        values: _x6 1x3 stale
    promql_expr_test:
      - expr: &firing count by (alertname, severity, code, prefix) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="TenureNoMaster", severity="critical"}', value: 1 }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TenureNoMaster", severity="critical"}', value: 1 }

  - name: after a restore, the cluster refuses the token of Prometheus
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 0x10
      - series: 'up{job="tenure", cluster="photos", instance="b"}'
        values: 0x10
      - series: 'up{job="tenure", cluster="photos", instance="c"}'
        values: 0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="TenureNoMaster", severity="critical"}', value: 1 }

  - name: Prometheus has lost all its targets
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x5 stale
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x5 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="TenureNoMaster", severity="critical"}', value: 1 }

  - name: a restored cluster runs on one voter, beside a node of the old cluster
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'up{job="tenure", cluster="photos", instance="b"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="b"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="critical", owner="cluster"}'
        values: 1x60
      - series: 'up{job="tenure", cluster="photos", instance="c"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="c"}'
        values: 0x60
      - series: 'tenure_problems{cluster="photos", instance="c", code="no-master", severity="critical", owner="cluster"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="c", code="voter-down", severity="warning", owner="cluster"}'
        values: 2x60
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TenureNoMargin", severity="critical"}', value: 1 }
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TenureNoMargin", severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureNodeDown", severity="warning"}', value: 1 }

  - name: a dead voter is removed without a replacement
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="critical", owner="cluster"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="voter-down", severity="warning", owner="cluster"}'
        values: 1x11 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TenureNoMargin", severity="critical"}', value: 1 }

  - name: the link between the followers is broken
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="critical", owner="cluster"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="failing-link", severity="warning", owner="cluster"}'
        values: 2x60
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TenureNoMargin", severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureNeedsAttention", severity="warning", code="failing-link"}', value: 1 }

  - name: one of five voters is down, which can wait
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="margin", severity="warning", owner="cluster"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TenureNeedsAttention", severity="warning", code="margin"}', value: 1 }

  - name: a voter is killed again and again for six minutes, and is up at every scrape
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'process_start_time_seconds{job="tenure", cluster="photos", instance="a"}'
        values: 0+60x6 360x54
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TenureCrashLoop", severity="critical"}', value: 1 }
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: a voter runs out of memory every ten minutes
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'process_start_time_seconds{job="tenure", cluster="photos", instance="a"}'
        values: 0x9 1x9 2x9 3x9 4x9 5x9
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="TenureCrashLoop", severity="critical"}', value: 1 }

  - name: a disk fills, and pages before it is full
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x300
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x300
      - series: 'tenure_disk_bytes{cluster="photos", instance="a"}'
        values: 1000x300
      - series: 'tenure_disk_free_bytes{cluster="photos", instance="a"}'
        values: 300-1x300
      - series: 'tenure_problems{cluster="photos", instance="a", code="disk", severity="critical", owner="cluster"}'
        values: _x290 1x10
    promql_expr_test:
      - expr: *firing
        eval_time: 100m
        exp_samples: []
      - expr: *firing
        eval_time: 120m
        exp_samples:
          - { labels: '{alertname="TenureDiskFilling", severity="critical"}', value: 1 }
      - expr: *firing
        eval_time: 295m
        exp_samples:
          - { labels: '{alertname="TenureDiskFilling", severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureWorkStopped", severity="critical", code="disk"}', value: 1 }

  - name: a disk that is steady, or that grows with much room left, raises nothing
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_disk_bytes{cluster="photos", instance="a"}'
        values: 1000x60
      - series: 'tenure_disk_free_bytes{cluster="photos", instance="a"}'
        values: 150x60
      - series: 'tenure_disk_bytes{cluster="photos", instance="b"}'
        values: 1000x60
      - series: 'tenure_disk_free_bytes{cluster="photos", instance="b"}'
        values: 900-8x60
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples: []

  - name: a damaged archive file that another voter replaces raises nothing
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_archive_missing_files{cluster="photos", instance="a"}'
        values: 0x9 1 0x50
      - series: 'tenure_archive_repairs_total{cluster="photos", instance="a"}'
        values: 0x10 1x50
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples: []

  - name: lost results page until their file is copied back
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="lost-results", severity="warning", owner="cluster"}'
        values: _x10 1x29 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TenureArchiveLost", severity="critical"}', value: 1 }
      - expr: *firing
        eval_time: 39m
        exp_samples:
          - { labels: '{alertname="TenureArchiveLost", severity="critical"}', value: 1 }
      - expr: *firing
        eval_time: 40m
        exp_samples: []

  - name: a mistyped task type and the full quota of a team page no operator
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="no-worker", severity="critical", owner="application", prefix="photos/"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="no-worker", severity="critical", owner="application"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="quota", severity="warning", owner="application", prefix="mail/"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[60m]))
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="TenureApplicationProblem", severity="warning", code="no-worker", prefix="photos/"}', value: 1 }
          - { labels: '{alertname="TenureApplicationProblem", severity="warning", code="no-worker"}', value: 1 }
          - { labels: '{alertname="TenureApplicationProblem", severity="warning", code="quota", prefix="mail/"}', value: 1 }

  - name: the full quota of the cluster, and a certificate in its last day, page
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="quota", severity="critical", owner="cluster"}'
        values: 1x60
      - series: 'tenure_problems{cluster="photos", instance="a", code="certificate", severity="warning", owner="cluster"}'
        values: 3x29 stale
      - series: 'tenure_problems{cluster="photos", instance="a", code="certificate", severity="critical", owner="cluster"}'
        values: _x30 3x30
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TenureWorkStopped", severity="critical", code="quota"}', value: 1 }
          - { labels: '{alertname="TenureNeedsAttention", severity="warning", code="certificate"}', value: 1 }
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="TenureWorkStopped", severity="critical", code="quota"}', value: 1 }
          - { labels: '{alertname="TenureWorkStopped", severity="critical", code="certificate"}', value: 1 }

  - name: a revoked token keeps being refused, but one mistake raises nothing
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_http_requests_total{cluster="photos", instance="a", status="401"}'
        values: 0x4 1x24 1+9x30
    promql_expr_test:
      - expr: count by (alertname, severity, code, prefix) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples: []
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="TenureTokensRefused", severity="warning"}', value: 1 }

  - name: faults that no problem reports raise their own alerts
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_invariant_violations_total{cluster="photos", instance="a", rule="one-master"}'
        values: 0 1x59
      - series: 'tenure_unchecked{cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_history_failing{cluster="photos", instance="a"}'
        values: 1x60
      - series: 'tenure_archive_missing_files{cluster="photos", instance="a"}'
        values: 4x60
      - series: 'tenure_audit_lines_dropped_total{cluster="photos", instance="a"}'
        values: 0+1x60
      - series: 'tenure_task_ends_total{cluster="photos", instance="a", state="done"}'
        values: 0+9x60
      - series: 'tenure_task_ends_total{cluster="photos", instance="a", state="failed"}'
        values: 0+5x60
      - series: 'tenure_task_ends_total{cluster="photos", instance="a", state="lost"}'
        values: 0+5x60
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="TenureInvariantBroken", severity="critical"}', value: 1 }
          - { labels: '{alertname="TenureUnchecked", severity="warning"}', value: 1 }
          - { labels: '{alertname="TenureHistoryFails", severity="warning"}', value: 1 }
          - { labels: '{alertname="TenureArchiveIncomplete", severity="warning"}', value: 1 }
          - { labels: '{alertname="TenureLogLinesDropped", severity="warning"}', value: 1 }
          - { labels: '{alertname="TenureTasksFail", severity="warning"}', value: 1 }

  - name: only a schedule that stays due is overdue
    interval: 1m
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x480
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x480
      - series: 'tenure_schedule_last_success_seconds{cluster="photos", instance="a", schedule="hangs"}'
        values: 0x480
      - series: 'tenure_schedule_last_due_seconds{cluster="photos", instance="a", schedule="hangs"}'
        values: 60x480
      - series: 'tenure_schedule_last_success_seconds{cluster="photos", instance="a", schedule="weekly"}'
        values: 60x480
      - series: 'tenure_schedule_last_due_seconds{cluster="photos", instance="a", schedule="weekly"}'
        values: 0x480
      - series: 'tenure_schedule_last_success_seconds{cluster="photos", instance="a", schedule="frequent"}'
        values: 0+60x480
      - series: 'tenure_schedule_last_due_seconds{cluster="photos", instance="a", schedule="frequent"}'
        values: 1+60x480
    promql_expr_test:
      - expr: *firing
        eval_time: 8h
        exp_samples:
          - { labels: '{alertname="TenureScheduleOverdue", severity="warning"}', value: 1 }
