# The incidents that take a week. They have a file of their own, because evaluating each minute would be slow.
rule_files:
  - tenure-alerts.yml

evaluation_interval: 1h

tests:
  - name: a token of ten days expires, and backups end after a restart
    interval: 1h
    input_series:
      - series: 'up{job="tenure", cluster="photos", instance="a"}'
        values: 1x200
      - series: 'tenure_has_master{job="tenure", cluster="photos", instance="a"}'
        values: 1x200
      - series: 'tenure_token_expiry_seconds{cluster="photos", instance="a", token="resizer", prefix="photos/"}'
        values: 864000x200
      # This token lasts only for a day.
      - series: 'tenure_token_expiry_seconds{cluster="photos", instance="a", token="guest"}'
        values: _x156 648000x23
      - series: 'tenure_last_backup_seconds{cluster="photos", instance="a"}'
        values: 0x23 86400x8 0x166
    promql_expr_test:
      - expr: &firing count by (alertname, severity, code, prefix) (ALERTS{alertstate="firing"})
        eval_time: 2d23h
        exp_samples: []
      - expr: *firing
        eval_time: 3d1h
        exp_samples:
          - { labels: '{alertname="TenureBackupOld", severity="warning"}', value: 1 }
      - expr: *firing
        eval_time: 7d1h
        exp_samples:
          - { labels: '{alertname="TenureBackupOld", severity="warning"}', value: 1 }
          - { labels: '{alertname="TenureTokenExpires", severity="warning", prefix="photos/"}', value: 1 }
