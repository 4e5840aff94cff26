# Alerts for Tenure. They expect the job `tenure` and the label `cluster`, as in prometheus.yml.
groups:
  # These page the operator of the cluster.
  - name: tenure-pages
    rules:
      - alert: TenureNoMaster
        expr: |
          count by (cluster) (up{job="tenure"}) unless on (cluster) tenure_has_master == 1
            or absent(up{job="tenure"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "no node of {{ $labels.cluster }} answers with a master, so nothing can be written"
          description: "`tenure status` shows which voters do not answer. If the cluster works, check the addresses and the token of Prometheus."

      # The delay leaves time for a rolling restart, and for a spare node to replace a dead voter.
      - alert: TenureNoMargin
        expr: max by (cluster) (tenure_problems{code="margin", severity="critical"})
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "one more failure stops {{ $labels.cluster }}"
          description: "`tenure status` names the missing voters and broken links. Restart no other voter."

      - alert: TenureCrashLoop
        expr: |
          changes(process_start_time_seconds{job="tenure"}[1h]) >= 5
            and changes(process_start_time_seconds{job="tenure"}[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within an hour"
          description: "Its log has the reason, unless the kernel has killed it for lack of memory."

      - alert: TenureDiskFilling
        expr: |
          tenure_disk_free_bytes / tenure_disk_bytes < 0.2
            and predict_linear(tenure_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within four hours"
          description: "A node exits when its disk is full. Free space on the disk of its data directory, or enlarge it."

      # A node without a master may have old data, and takes the other nodes for dead.
      - alert: TenureWorkStopped
        expr: |
          max by (cluster, code) (
            tenure_problems{severity="critical", owner!="application", code!="margin"}
              and on (cluster, instance) tenure_has_master == 1
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "work in {{ $labels.cluster }} has stopped, or is about to: {{ $labels.code }}"
          description: "`tenure status` shows the problem and its remedy."

      # The problem is only a warning, because work continues. But a backup that has the files may soon be replaced.
      - alert: TenureArchiveLost
        expr: max by (cluster) (tenure_problems{code="lost-results"} and on (cluster, instance) tenure_has_master == 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.cluster }} has lost results, because no voter has an intact copy"
          description: "`tenure status` names the files. The alert ends when they are copied back, or when the lost tasks are erased or expire."

      - alert: TenureInvariantBroken
        expr: max by (cluster, instance, rule) (tenure_invariant_violations_total) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has detected an invariant violation: {{ $labels.rule }}"
          description: "Save the directory `violations` in the data directory of the node, and report it. The alert ends when the node restarts."

  # These can wait for working hours. Some read a week of samples, so they are evaluated less often.
  - name: tenure-warnings
    interval: 1m
    rules:
      - alert: TenureNeedsAttention
        expr: |
          max by (cluster, code) (
            tenure_problems{severity="warning", owner!="application", code!="lost-results"}
              and on (cluster, instance) tenure_has_master == 1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.cluster }} has a problem: {{ $labels.code }}"
          description: "`tenure status` shows the problem and its remedy."

      - alert: TenureNodeDown
        expr: up{job="tenure"} == 0 or tenure_has_master == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer, or knows no master"
          description: "Read its log, and run `tenure status` on its machine."

      - alert: TenureUnchecked
        expr: min by (cluster) (tenure_unchecked) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "no node of {{ $labels.cluster }} completes its checks, so a problem may go unnoticed"
          description: "`tenure status` names the checks."

      - alert: TenureHistoryFails
        expr: tenure_history_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot write its task history"
          description: "Its log has the error. Check the disk, and the directory `history` in its data directory."

      - alert: TenureArchiveIncomplete
        expr: tenure_archive_missing_files > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} still lacks {{ $value }} files of the archive"
          description: "The node fetches them from the other voters. Check its disk and its links if the number does not fall."

      - alert: TenureLogLinesDropped
        expr: increase(tenure_log_lines_dropped_total[15m]) > 0 or increase(tenure_audit_lines_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its log or audit log"
          description: "Check the collector that reads its standard error, and the disk of its audit log."

      - alert: TenureTokensRefused
        expr: sum by (cluster) (rate(tenure_http_requests_total{status="401"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.cluster }} keeps refusing requests without a valid token"
          description: "The audit log has the addresses of the clients, and `tenure token ls` shows which tokens have expired."

      # A token that did not exist a week ago is meant to be short-lived.
      - alert: TenureTokenExpires
        expr: |
          max by (cluster, token, prefix) (tenure_token_expiry_seconds) - time() < 7 * 86400
            and max by (cluster, token, prefix) (tenure_token_expiry_seconds offset 7d)
        labels:
          severity: warning
        annotations:
          summary: "the token {{ $labels.token }} of {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}"
          description: "Create a new token, and restart its clients with it."

      # Only the node that has sent a backup knows of it, and only until it restarts.
      - alert: TenureBackupOld
        expr: time() - (max by (cluster) (max_over_time(tenure_last_backup_seconds[7d])) > 0) > 2 * 86400
        labels:
          severity: warning
        annotations:
          summary: "the last backup of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
          description: "Check the job that runs `tenure backup save`."

  # These belong to the teams that use the cluster.
  - name: tenure-applications
    rules:
      - alert: TenureApplicationProblem
        expr: |
          max by (cluster, prefix, code) (
            tenure_problems{owner="application"}
              and on (cluster, instance) tenure_has_master == 1
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the application {{ $labels.prefix }} in {{ $labels.cluster }} has a problem: {{ $labels.code }}"
          description: "`tenure status` shows the problem and its remedy."

      - alert: TenureTasksFail
        expr: |
          sum by (cluster) (rate(tenure_task_ends_total{state=~"failed|lost"}[15m]))
            / sum by (cluster) (rate(tenure_task_ends_total[15m])) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the tasks of {{ $labels.cluster }} fail"
          description: "`tenure task dead` lists them with their errors."

      # A frequent schedule may have a run in flight at each scrape, so its last success must be old, too.
      - alert: TenureScheduleOverdue
        expr: |
          max by (cluster, schedule) (tenure_schedule_last_success_seconds) < (time() - 3600)
            < max by (cluster, schedule) (tenure_schedule_last_due_seconds)
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "the schedule {{ $labels.schedule }} in {{ $labels.cluster }} has been due for six hours without a success"
          description: "Its runs wait, sleep, hang, fail or are skipped. `tenure schedule get NAME` shows the last one."
