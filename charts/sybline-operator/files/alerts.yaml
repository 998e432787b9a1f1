groups:
  - name: sybline-operator
    rules:
      - alert: SyblineOperatorDoesNotLook
        expr: max by (namespace, cluster) (sybline_operator_look_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The operator has not reconciled {{ $labels.namespace }}/{{ $labels.cluster }} for five minutes"
          runbook_url: docs/operations/operator.md#when-a-reconcile-fails
      - alert: SyblineOperatorNobodyActs
        # Fires for each operator that has run within the last day. The chart also lets it fire if there is none at all.
        expr: >-
          max by (namespace, job) (last_over_time(sybline_operator_acts[1d]))
          unless max by (namespace, job) (sybline_operator_acts == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No operator replica is active. Clusters keep serving, but lost members are not replaced"
          runbook_url: docs/operations/monitoring.md#alerts
      - alert: SyblineOperatorCrashes
        expr: increase(sybline_operator_looks_total{outcome="crashed"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The operator hit a bug during a reconcile: see reconcile_crashed in its log"
          runbook_url: docs/operations/operator.md#when-a-reconcile-fails
      - alert: SyblineOperatorRunsAway
        expr: sum(rate(sybline_operator_api_requests_total{verb=~"apply|create|update|patch|delete"}[15m])) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The operator writes continuously: another controller probably reverts its changes"
          runbook_url: docs/operations/monitoring.md#alerts
      - alert: SyblineClusterUnavailable
        expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="Available"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cluster }} is unavailable"
          runbook_url: docs/operations/troubleshooting.md#reasons-in-the-status
      - alert: SyblineClusterDegraded
        expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="Degraded"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has missing or unhealthy members"
          runbook_url: docs/operations/troubleshooting.md#reasons-in-the-status
      - alert: SyblineSpecRefused
        expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="SpecValid"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The spec of {{ $labels.namespace }}/{{ $labels.cluster }} cannot be applied: see its conditions"
          runbook_url: docs/operations/troubleshooting.md#reasons-in-the-status
      - alert: SyblineBackupTooOld
        expr: sybline_operator_backup_age_seconds > sybline_operator_backup_max_age_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has had no successful backup for {{ $value | humanizeDuration }}"
          runbook_url: docs/operations/backup.md#monitoring
      - alert: SyblineBackupFails
        expr: sybline_operator_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ $labels.namespace }}/{{ $labels.cluster }} fail or have stopped: see its condition BackedUp"
          runbook_url: docs/operations/backup.md#monitoring
      - alert: SyblineBackupVerificationFails
        expr: sybline_operator_backup_verification_failing == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The latest backup of {{ $labels.namespace }}/{{ $labels.cluster }} may not restore: see its condition BackupVerified"
          runbook_url: docs/operations/backup.md#monitoring
      - alert: SyblineCertificateEnds
        expr: min by (namespace, cluster, kind) (sybline_operator_certificate_not_after_seconds) - time() < 7 * 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} of {{ $labels.namespace }}/{{ $labels.cluster }} expires within a week"
          runbook_url: docs/operations/monitoring.md#alerts
      # Without TLS there is no certificate, and the condition is false by choice.
      - alert: SyblineCertificateNotReplaced
        expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="TLSReady"}) == 0 and on (namespace, cluster) sybline_operator_certificate_not_after_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has a certificate or CA that cannot be renewed: see its condition TLSReady"
          runbook_url: docs/operations/certificates.md#certificate-sources
  # These alerts need the members' own metrics: spec.monitoring.podMonitor.
  - name: sybline-members
    rules:
      - alert: SyblinePublishesBlocked
        expr: max by (namespace, sybline_io_cluster) (sybline_publishes_blocked) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} rejects publishes because of a disk or memory alarm"
          runbook_url: docs/operations/storage.md#a-full-disk
      - alert: SyblineMemberUnhealthy
        expr: max by (namespace, pod, problem) (sybline_member_unhealthy) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} is unhealthy ({{ $labels.problem }}), so the cluster tolerates one failure less"
          runbook_url: docs/operations/failover.md#unhealthy-members
      - alert: SyblineMemberShort
        expr: max by (namespace, pod, resource) (sybline_resource_short) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} is low on {{ $labels.resource }}"
          runbook_url: docs/operations/storage.md#a-full-disk
      - alert: SyblineStreamHeld
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_stream_held) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} may not grow, because disk space is low"
          runbook_url: docs/streams.md#limits
      - alert: SyblineExpirySuspended
        expr: max by (namespace, sybline_io_cluster) (sybline_expiry_suspended) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "TTLs and retention of {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} have been suspended since its restore"
          runbook_url: docs/operations/backup.md#messages-that-have-expired-since
      - alert: SyblineStreamDeletionPending
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_stream_pending_deletion_messages) > 0
        labels: {severity: warning}
        annotations:
          summary: "A lowered retention is about to delete messages of the stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}"
          runbook_url: docs/streams.md#lowering-a-retention
      - alert: SyblineStreamReaderLags
        expr: max by (namespace, sybline_io_cluster, vhost, queue, reader) (sybline_stream_reader_retention_ratio) >= 0.75
        labels: {severity: warning}
        annotations:
          summary: "Retention is about to overtake the reader {{ $labels.reader }} of the stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}"
          runbook_url: docs/streams.md#readers-that-fall-behind
      - alert: SyblineStreamReaderOvertaken
        expr: max by (namespace, sybline_io_cluster, vhost, queue, reader) (sybline_stream_reader_missed_messages) > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention has overtaken the reader {{ $labels.reader }} of the stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}"
          runbook_url: docs/streams.md#readers-that-fall-behind
      - alert: SyblineStreamReaderMissedMessages
        expr: sum by (namespace, sybline_io_cluster, vhost, queue) (increase(sybline_stream_missed_messages_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention deleted messages of the stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} before a reader got them"
          runbook_url: docs/streams.md#retention
      # The thresholds of the next five alerts are those of the console, `sybline top` and `sybline queues show`.
      # A queue whose overflow is skip or drop_oldest is meant to be full at times.
      - alert: SyblineQueueFull
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_fill_ratio{overflow=""}) >= 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is full, so publishes to its routing keys are rejected"
          runbook_url: docs/operations/queue-trouble.md#a-queue-is-full
      - alert: SyblineQueueAlmostFull
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_fill_ratio{overflow=""}) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is at 90 % of a limit or above"
          runbook_url: docs/operations/queue-trouble.md#a-queue-is-full
      - alert: SyblineUniqueKeysAlmostFull
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_unique_keys_fill_ratio) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is at 80 % of its limit of unique keys or above"
          runbook_url: docs/operations/queue-trouble.md#a-queue-has-many-unique-keys
      - alert: SyblineScheduleOverdue
        expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_overdue_seconds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is overdue"
          runbook_url: docs/periodic-jobs.md#an-overdue-schedule
      - alert: SyblineScheduleSkipping
        expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_skipped_in_a_row) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} skips its runs"
          runbook_url: docs/periodic-jobs.md#a-skipping-schedule
      - alert: SyblineScheduleMissed
        expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_missed_seconds) > 0
        labels: {severity: warning}
        annotations:
          summary: "The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has missed a run"
          runbook_url: docs/periodic-jobs.md#a-missed-run
      - alert: SyblineQueueRejectsPublishes
        expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_publish_refused_total{reason!="skipped"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} rejected publishes: {{ $labels.reason }}"
          runbook_url: docs/operations/queue-trouble.md#a-queue-rejects-publishes
      # increase() misses a failure before the first scrape of a new queue, so the second part looks for series that
      # are new although their cluster was already scraped.
      - alert: SyblineJobsFailing
        expr: >-
          max by (namespace, sybline_io_cluster, vhost, queue) (increase(sybline_messages_dead_lettered_total{reason=~"discarded|delivery_limit"}[15m])) > 0
          or (
            max by (namespace, sybline_io_cluster, vhost, queue) (sybline_messages_dead_lettered_total{reason=~"discarded|delivery_limit"}) > 0
            unless max by (namespace, sybline_io_cluster, vhost, queue) (last_over_time(sybline_messages_dead_lettered_total{reason=~"discarded|delivery_limit"}[15m] offset 15m))
            and on (namespace, sybline_io_cluster) sybline_exchanges offset 15m
          )
        labels: {severity: warning}
        annotations:
          summary: "Jobs of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} have failed: see sybline jobs list --state failed"
          runbook_url: docs/on-call.md#jobs-are-failing
      # A framework may retry for days before a job is a dead letter. `for` exceeds the range, so one burst is not enough.
      - alert: SyblineJobsKeepRetrying
        expr: >-
          (
            sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_retries_published_total[15m]))
            + sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_runs_total{outcome="requeued"}[15m]))
          ) > 0.9 * sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_runs_total[15m]))
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Almost every run of {{ $labels.job_name }} in the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} ends in a retry: see sybline jobs list --state retrying"
          runbook_url: docs/on-call.md#jobs-keep-retrying
      # The last two parts stand for consumers that poll. Ten minutes leave an autoscaler time to start a node.
      - alert: SyblineQueueWithoutConsumer
        expr: >-
          max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_due_messages) > 0
          unless sum by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_push_consumers) > 0
          unless max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state="leased"}) > 0
          unless max by (namespace, sybline_io_cluster, vhost, queue) (increase(sybline_messages_delivered_total[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}, and it has no worker: see sybline jobs"
          runbook_url: docs/on-call.md#a-queue-has-no-worker
      - alert: SyblineJobsWaitTooLong
        expr: min by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_oldest_due_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Due jobs of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} wait for more than 15 minutes: sybline jobs says why"
          runbook_url: docs/on-call.md#jobs-wait-too-long
      - alert: SyblineSchedulePaused
        expr: max by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_paused) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour"
          runbook_url: docs/on-call.md#a-pause-was-forgotten
      # It fires after 4 minutes, before the default lease of a polling consumer expires and resets the age.
      - alert: SyblineMessageUnacked
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_oldest_unacked_age_seconds) >= 60
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "A job of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been running for minutes, and its worker may hang: see sybline jobs list --state running"
          runbook_url: docs/on-call.md#a-job-hangs
      - alert: SyblineConsumerNearTimeout
        expr: sum by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_consumers_near_timeout) > 0
        labels: {severity: warning}
        annotations:
          summary: "A worker of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is about to lose a running job to its consumer timeout"
          runbook_url: docs/on-call.md#a-job-hangs
      - alert: SyblineQueuePaused
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_held{by="paused"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour"
          runbook_url: docs/on-call.md#a-pause-was-forgotten
      - alert: SyblineGroupPaused
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_group_pause_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "A tenant of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour"
          runbook_url: docs/on-call.md#a-pause-was-forgotten
      # Together, these two watch every deletion that no consumer and no administrator asked for.
      - alert: SyblineMessagesDeleted
        expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_messages_removed_total{reason=~"delivery_limit|unroutable|cycle|queue_expired"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} deleted messages that nobody had processed: {{ $labels.reason }}"
          runbook_url: docs/operations/queue-trouble.md#messages-were-deleted
      - alert: SyblineMessagesDropped
        expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_messages_removed_total{reason=~"expired|overflow"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} dropped messages by its TTL or its length limit: {{ $labels.reason }}"
          runbook_url: docs/operations/queue-trouble.md#messages-were-deleted
      # The bytes of a queue leave out the headers, which take about 1 KiB for each Celery task.
      - alert: SyblineDeadLettersPileUp
        expr: >-
          sum by (namespace, sybline_io_cluster) (
            max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_bytes{queue=~".+(-dlq|[.]XQ)"})
            + 1024 * max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state="ready"})
          ) > 0.1 * min by (namespace, sybline_io_cluster) (sybline_disk_free_bytes)
          or sum by (namespace, sybline_io_cluster) (
            max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state="ready", queue=~".+(-dlq|[.]XQ)"})
          ) > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} keeps more than 100,000 failed jobs, or they take a tenth as much as its free disk space: retry or delete them"
          runbook_url: docs/failed-jobs.md#deleting-failed-jobs
      - alert: SyblineDeadLettersWait
        expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state="parked"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The dead letters of {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} stay in the queue itself, because their target is full or missing"
          runbook_url: docs/dead-letters.md#parked-dead-letters
      - alert: SyblineFileDamaged
        expr: max by (namespace, pod) (sybline_damaged_files) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has a damaged file that is not repaired yet"
          runbook_url: docs/operations/damaged-data.md#a-repair-does-not-finish
      - alert: SyblineDataRepaired
        expr: max by (namespace, pod) (increase(sybline_repairs_total[1h]) > 0 or (sybline_repairs_total > 0 unless sybline_repairs_total offset 1h))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has repaired damaged data: check its disk"
          runbook_url: docs/operations/damaged-data.md#a-file-was-repaired
      - alert: SyblineMessagesLost
        expr: max by (namespace, sybline_io_cluster) (sybline_lost_messages) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has messages of which no member has a good copy"
          runbook_url: docs/operations/damaged-data.md#lost-messages
      - alert: SyblineScrubOverdue
        expr: max by (namespace, pod) (sybline_scrub_age_seconds) > 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has not verified all its files for a week"
          runbook_url: docs/reference/storage.md#how-damage-is-found
      - alert: SyblineStateDiverged
        expr: max by (namespace, pod) (increase(sybline_state_divergences_total[1h]) > 0 or (sybline_state_divergences_total > 0 unless sybline_state_divergences_total offset 1h))
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.namespace }}/{{ $labels.pod }} differed from the majority's: test its memory"
          runbook_url: docs/operations/damaged-data.md#a-member-differs-from-the-majority
      - alert: SyblineStateDisputed
        expr: max by (namespace, pod) (sybline_state_disputed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.namespace }}/{{ $labels.pod }} differs from another member's, and is not repaired automatically"
          runbook_url: docs/operations/damaged-data.md#no-majority-decides
      - alert: SyblineMemberDamaged
        expr: increase(sybline_apply_errors_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} hit a bug while applying a command: please report it"
          runbook_url: docs/operations/monitoring.md#alerts
      - alert: SyblineMemberCertificateEnds
        expr: min by (namespace, pod, usage) (sybline_tls_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The certificate that {{ $labels.namespace }}/{{ $labels.pod }} uses for {{ $labels.usage }} expires within a week"
          runbook_url: docs/tls.md#replacing-certificates
      - alert: SyblineMemberRefusesCertificate
        expr: increase(sybline_tls_reloads_refused_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} rejected a new certificate and keeps the old one: see tls_material_refused in its log"
          runbook_url: docs/tls.md#replacing-certificates
      - alert: SyblineSessionStoreDown
        expr: sybline_session_store_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Logins fail on {{ $labels.namespace }}/{{ $labels.pod }}: Redis is unreachable or rejects writes"
          runbook_url: docs/operations/redis.md#health-check
      - alert: SyblineTokenIssuerDown
        expr: sybline_token_issuer_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot refresh the keys of {{ $labels.issuer }}"
          runbook_url: docs/login.md#when-the-provider-is-down
      - alert: SyblineMemberRefusesSettings
        expr: increase(sybline_settings_reloads_refused_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} rejected new settings and keeps the old ones: see its log"
          runbook_url: docs/configuration.md#changing-settings-of-a-running-member
      - alert: SyblineClocksDiffer
        expr: max by (namespace, sybline_io_cluster) (abs(sybline_peer_clock_skew_seconds)) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The wall clocks of the members of {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} differ: check NTP on their nodes"
          runbook_url: docs/operations/clocks.md#finding-a-wrong-clock
      - alert: SyblineElections
        expr: max by (namespace, sybline_io_cluster) (increase(sybline_raft_leader_changes_total[15m])) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has frequent leader elections: check its disks, CPU and network"
          runbook_url: docs/operations/monitoring.md#alerts
