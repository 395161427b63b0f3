# Alerting rules for Prometheus, over the /metrics of both nodes. The manual page alerts.md, which a node
# serves at /docs/alerts, has the scrape configuration, and the meaning and remedy of each alert.
#
# The scrape's job name must be "workmanager". If there are several pairs, the label cluster tells which
# nodes are peers. Every rule also works with a client's token, which gets no metrics by kind.
groups:
  - name: workmanager
    rules:
      # Critical: investigate now.
      - alert: WorkmanagerQueueDown
        expr: max by (job, cluster) (up{job="workmanager"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The queue{{ with $labels.cluster }} {{ . }}{{ end }} is down; none of its nodes responds.
          runbook: web/docs/alerts.md#workmanagerqueuedown
      # A target that vanishes from service discovery has no series, so no other rule fires.
      - alert: WorkmanagerNoData
        expr: absent(up{job="workmanager"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus has no node of the queue{{ with $labels.cluster }} {{ . }}{{ end }} to scrape.
          runbook: web/docs/alerts.md#workmanagernodata
      - alert: WorkmanagerNodeDown
        expr: up{job="workmanager"} == 0 and on (job, cluster) up{job="workmanager"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is down; its peer continues alone.
          runbook: web/docs/alerts.md#workmanagernodedown
      - alert: WorkmanagerNotWritable
        expr: workmanager_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is rejecting new jobs because its disk is full or it cannot commit.
          runbook: web/docs/alerts.md#workmanagernotwritable
      - alert: WorkmanagerStalled
        expr: max by (job, cluster) (workmanager_jobs{state="queued"}) > 0 and sum by (job, cluster) (rate(workmanager_iterations_total[5m])) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Hash jobs are queued but none is making progress.
          runbook: web/docs/alerts.md#workmanagerstalled
      - alert: WorkmanagerValuesDisagree
        expr: workmanager_alarms_total > 0
        labels: {severity: critical}
        annotations:
          summary: Two different values for one job, or two programs under one version, were seen at {{ $labels.instance }}.
          runbook: web/docs/alerts.md#workmanagervaluesdisagree
      - alert: WorkmanagerRowsDamaged
        expr: workmanager_compare_alarms_total > 0
        labels: {severity: critical}
        annotations:
          summary: Rows of {{ $labels.instance }} were damaged, or differ again after their repair.
          runbook: web/docs/alerts.md#workmanagerrowsdamaged
      - alert: WorkmanagerBlobsLost
        expr: workmanager_content_lost_jobs_total > 0
        labels: {severity: critical}
        annotations:
          summary: Inputs or outputs were damaged or missing at {{ $labels.instance }}, and no intact copy is left.
          runbook: web/docs/alerts.md#workmanagerblobslost
      - alert: WorkmanagerInternalErrors
        expr: increase(workmanager_requests_refused_total{code="internal"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has returned internal errors.
          runbook: web/docs/alerts.md#workmanagerinternalerrors

      # Warnings: investigate today.
      - alert: WorkmanagerPairNotInStep
        expr: workmanager_peer_session{session="sync"} == 0 and ignoring (session) workmanager_peer_session{session="none"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is not in sync with its peer; new jobs are on one disk only.
          runbook: web/docs/alerts.md#workmanagerpairnotinstep
      - alert: WorkmanagerReplicationLags
        expr: workmanager_replication_lag_seconds > 5 and on (instance) workmanager_peer_session{session="sync"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Replication from {{ $labels.instance }} to its peer lags by {{ $value }} s.
          runbook: web/docs/alerts.md#workmanagerreplicationlags
      - alert: WorkmanagerClocksDiffer
        expr: abs(workmanager_peer_clock_skew_seconds) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clocks of the two nodes differ by {{ $value }} s.
          runbook: web/docs/alerts.md#workmanagerclocksdiffer
      - alert: WorkmanagerVersionsDiffer
        expr: count by (job, cluster) (count by (job, cluster, version) (workmanager_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The two nodes have been running different versions for an hour.
          runbook: web/docs/alerts.md#workmanagerversionsdiffer
      - alert: WorkmanagerDiskFillsUp
        expr: predict_linear(workmanager_disk_free_bytes[6h], 24 * 3600) < 256 * 1024 * 1024 and workmanager_writable == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day at this rate.
          runbook: web/docs/alerts.md#workmanagerdiskfillsup
      - alert: WorkmanagerHistoryOutgrowsDisk
        expr: workmanager_store_space_warning == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Storage at {{ $labels.instance }} is running out; its status says whether to remove other files, purge jobs, raise a limit or enlarge a disk.
          runbook: web/docs/alerts.md#workmanagerhistoryoutgrowsdisk
      # A backup of either node counts, even if that node is now down. Without any, the age counts from the nodes' start.
      - alert: WorkmanagerBackupOld
        expr: time() - (max by (job, cluster) (max_over_time(workmanager_last_backup_timestamp_seconds[30h])) > 0 or min by (job, cluster) (workmanager_start_time_seconds and workmanager_last_backup_timestamp_seconds)) > 30 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The queue{{ with $labels.cluster }} {{ . }}{{ end }} has had no complete backup for {{ humanizeDuration $value }}.
          runbook: web/docs/alerts.md#workmanagerbackupold
      - alert: WorkmanagerCommitsSlow
        expr: histogram_quantile(0.99, rate(workmanager_store_commit_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of commit latency at {{ $labels.instance }} is {{ $value }} s.
          runbook: web/docs/alerts.md#workmanagercommitsslow
      - alert: WorkmanagerQueueOld
        expr: workmanager_oldest_queued_age_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The oldest queued job has been waiting for {{ humanizeDuration $value }}.
          runbook: web/docs/alerts.md#workmanagerqueueold
      - alert: WorkmanagerKindUnserved
        expr: max by (job, cluster) (workmanager_unserved_jobs) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} program jobs are due, and no present worker may lease them."
          runbook: web/docs/alerts.md#workmanagerkindunserved
      - alert: WorkmanagerJobsHang
        expr: max by (job, cluster) (workmanager_hung_jobs) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs without a timeout have been overdue for an hour."
          runbook: web/docs/alerts.md#workmanagerjobshang
      # Changes that are not resets are rises. Purges and retries lower these gauges, and would hide a failure from delta.
      - alert: WorkmanagerJobsFail
        expr: changes(workmanager_jobs{state="failed"}[15m]) > resets(workmanager_jobs{state="failed"}[15m]) or changes(workmanager_all_kinds_jobs{state="failed"}[15m]) > resets(workmanager_all_kinds_jobs{state="failed"}[15m])
        labels: {severity: warning}
        annotations:
          summary: Jobs have failed in the last 15 minutes.
          runbook: web/docs/alerts.md#workmanagerjobsfail
      # With a client's token, the schedules of other clients have no names.
      - alert: WorkmanagerScheduleFailing
        expr: max by (job, cluster, owner, schedule) (workmanager_schedule_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last slot of {{ with $labels.schedule }}schedule {{ . }}{{ else }}a schedule{{ end }} failed, was replaced or has no job.
          runbook: web/docs/alerts.md#workmanagerschedulefailing
      # A worker's leases may be split between the nodes. Unlike "+", "or" keeps a node that lacks the second counter.
      - alert: WorkmanagerLeasesLost
        expr: sum by (job, cluster) (increase(workmanager_leases_lost_total[15m]) or label_replace(increase(workmanager_all_kinds_leases_lost_total[15m]), "jobs", "program", "", "")) > 20
        labels: {severity: warning}
        annotations:
          summary: About {{ printf "%.0f" $value }} leases expired in 15 minutes because their worker stopped reporting.
          runbook: web/docs/alerts.md#workmanagerleaseslost
      - alert: WorkmanagerWorkerWrong
        expr: workmanager_workers_quarantined > 0 or workmanager_audit_wrong_total > 0
        labels: {severity: warning}
        annotations:
          summary: A worker is quarantined or has returned a wrong value, as seen by {{ $labels.instance }}.
          runbook: web/docs/alerts.md#workmanagerworkerwrong
      - alert: WorkmanagerOverloaded
        expr: sum by (job, instance) (rate(workmanager_requests_refused_total{code="busy"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is rejecting {{ $value }} requests per second because it is busy.
          runbook: web/docs/alerts.md#workmanageroverloaded
      # The count dips below the limit whenever a job ends, so the rule takes its recent maximum.
      - alert: WorkmanagerJobLimitReached
        expr: max by (job, cluster) (max_over_time(workmanager_open_jobs[5m]) >= workmanager_open_jobs_limit or max_over_time(workmanager_client_open_jobs_most[5m]) >= (workmanager_client_open_jobs_limit > 0))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: New jobs are refused, because the queue is at --max-open-jobs or a client is at --max-client-jobs.
          runbook: web/docs/alerts.md#workmanagerjoblimitreached
      - alert: WorkmanagerCertificateEnds
        expr: workmanager_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of the {{ $labels.certificate }} at {{ $labels.instance }} expires in {{ humanizeDuration $value }}.
          runbook: web/docs/alerts.md#workmanagercertificateends

      # Fleet cost and scaling.
      - alert: WorkmanagerFleetPaused
        expr: max by (job, cluster) (workmanager_fleet_paused) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Launches have been paused for 15 minutes.
          runbook: web/docs/alerts.md#workmanagerfleetpaused
      - alert: WorkmanagerLaunchesRefused
        expr: max by (job, cluster, code) (workmanager_fleet_refused_jobs) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs have no worker, because EC2 refuses launches: {{ $labels.code }}."
          runbook: web/docs/alerts.md#workmanagerlaunchesrefused
      - alert: WorkmanagerFleetAtMax
        expr: workmanager_fleet_workers_wanted > workmanager_fleet_workers_max and workmanager_fleet_workers_max > 0 and workmanager_fleet_leader == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The queue needs more workers than --max-workers allows.
          runbook: web/docs/alerts.md#workmanagerfleetatmax
      - alert: WorkmanagerFleetIdle
        expr: workmanager_fleet_cost_dollars_per_hour > 0 and on (instance) workmanager_jobs{state="queued"} == 0 and on (instance) workmanager_jobs{state="leased"} == 0 unless on (instance) workmanager_all_kinds_jobs{state="leased"} > 0 unless on (job, cluster) sum without (state) (workmanager_fleet_instances) <= workmanager_fleet_workers_min
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Instances cost {{ $value }} dollars per hour while no job runs.
          runbook: web/docs/alerts.md#workmanagerfleetidle
