apiVersion: v1
data:
  sybline-member.json: 'Sybline: members'
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
    team: shop
  name: release-dashboard-member
  namespace: sybline-system
---
apiVersion: v1
data:
  sybline-operator.json: 'Sybline: operator'
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
    team: shop
  name: release-dashboard-operator
  namespace: sybline-system
---
apiVersion: v1
data:
  sybline-overview.json: 'Sybline: overview'
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
    team: shop
  name: release-dashboard-overview
  namespace: sybline-system
---
apiVersion: v1
data:
  sybline-queue.json: 'Sybline: queue'
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
    team: shop
  name: release-dashboard-queue
  namespace: sybline-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: sybline-system
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        team: shop
      labels:
        app.kubernetes.io/instance: release
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: sybline-operator
        app.kubernetes.io/version: 0.12.0
        team: shop
    spec:
      containers:
      - args:
        - run
        - --listen=:8080
        - --scaler=:9090
        - --log-level=info
        - --namespace=shop
        - --namespace=staging
        env:
        - name: SYBLINE_OPERATOR_BROKER_IMAGE
          value: sybline:0.12.0
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        image: sybline-operator:1.2.3
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: http
          periodSeconds: 20
          timeoutSeconds: 5
        name: operator
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        - containerPort: 9090
          name: grpc-scaler
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /readyz
            port: http
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          exec:
            command:
            - python3
            - -c
            - "import time, urllib.error, urllib.request\nends_s = time.monotonic() + 20\nwhile True:\n    try:\n        urllib.request.urlopen(\"\
              http://127.0.0.1:8080/readyz\", timeout=5)\n        break\n    except urllib.error.HTTPError:\n        if time.monotonic()\
              \ > ends_s:\n            break\n    except OSError:\n        pass\n    time.sleep(0.2)\n"
          periodSeconds: 2
          timeoutSeconds: 60
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      priorityClassName: messaging
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: release
      terminationGracePeriodSeconds: 90
      tolerations:
      - key: node.kubernetes.io/unreachable
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 30
      volumes:
      - emptyDir:
          medium: Memory
          sizeLimit: 16Mi
        name: tmp
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: sybline-system
spec:
  ingress:
  - from:
    - namespaceSelector:
        matchLabels:
          team: monitoring
    ports:
    - port: 8080
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: keda
    ports:
    - port: 9090
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
  policyTypes:
  - Ingress
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    release: prometheus
    team: shop
  name: release
  namespace: sybline-system
spec:
  podMetricsEndpoints:
  - honorLabels: true
    interval: 30s
    path: /metrics
    port: http
  selector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    release: prometheus
    team: shop
  name: release
  namespace: sybline-system
spec:
  groups:
  - name: sybline-operator
    rules:
    - alert: SyblineOperatorDoesNotLook
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/operator.md#when-a-reconcile-fails
        summary: The operator has not reconciled {{ $labels.namespace }}/{{ $labels.cluster }} for five minutes
      expr: max by (namespace, cluster) (sybline_operator_look_age_seconds) > 300
      for: 5m
      labels:
        severity: warning
    - alert: SyblineOperatorNobodyActs
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/monitoring.md#alerts
        summary: No operator replica is active. Clusters keep serving, but lost members are not replaced
      expr: absent(sybline_operator_acts == 1) or max by (namespace, job) (last_over_time(sybline_operator_acts[1d])) unless
        max by (namespace, job) (sybline_operator_acts == 1)
      for: 5m
      labels:
        severity: warning
    - alert: SyblineOperatorCrashes
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/operator.md#when-a-reconcile-fails
        summary: 'The operator hit a bug during a reconcile: see reconcile_crashed in its log'
      expr: increase(sybline_operator_looks_total{outcome="crashed"}[15m]) > 0
      labels:
        severity: warning
    - alert: SyblineOperatorRunsAway
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/monitoring.md#alerts
        summary: 'The operator writes continuously: another controller probably reverts its changes'
      expr: sum(rate(sybline_operator_api_requests_total{verb=~"apply|create|update|patch|delete"}[15m])) > 1
      for: 30m
      labels:
        severity: warning
    - alert: SyblineClusterUnavailable
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/troubleshooting.md#reasons-in-the-status
        summary: '{{ $labels.namespace }}/{{ $labels.cluster }} is unavailable'
      expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="Available"}) == 0
      for: 2m
      labels:
        severity: critical
    - alert: SyblineClusterDegraded
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/troubleshooting.md#reasons-in-the-status
        summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has missing or unhealthy members'
      expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="Degraded"}) == 1
      for: 15m
      labels:
        severity: warning
    - alert: SyblineSpecRefused
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/troubleshooting.md#reasons-in-the-status
        summary: 'The spec of {{ $labels.namespace }}/{{ $labels.cluster }} cannot be applied: see its conditions'
      expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="SpecValid"}) == 0
      for: 15m
      labels:
        severity: warning
    - alert: SyblineBackupTooOld
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/backup.md#monitoring
        summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has had no successful backup for {{ $value | humanizeDuration
          }}'
      expr: sybline_operator_backup_age_seconds > sybline_operator_backup_max_age_seconds
      for: 5m
      labels:
        severity: critical
    - alert: SyblineBackupFails
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/backup.md#monitoring
        summary: 'Backups of {{ $labels.namespace }}/{{ $labels.cluster }} fail or have stopped: see its condition BackedUp'
      expr: sybline_operator_backup_failing == 1
      for: 15m
      labels:
        severity: warning
    - alert: SyblineBackupVerificationFails
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/backup.md#monitoring
        summary: 'The latest backup of {{ $labels.namespace }}/{{ $labels.cluster }} may not restore: see its condition BackupVerified'
      expr: sybline_operator_backup_verification_failing == 1
      for: 15m
      labels:
        severity: critical
    - alert: SyblineCertificateEnds
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/monitoring.md#alerts
        summary: The {{ $labels.kind }} of {{ $labels.namespace }}/{{ $labels.cluster }} expires within a week
      expr: min by (namespace, cluster, kind) (sybline_operator_certificate_not_after_seconds) - time() < 7 * 86400
      for: 15m
      labels:
        severity: critical
    - alert: SyblineCertificateNotReplaced
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/certificates.md#certificate-sources
        summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has a certificate or CA that cannot be renewed: see its condition
          TLSReady'
      expr: max by (namespace, cluster) (sybline_operator_cluster_condition{condition="TLSReady"}) == 0 and on (namespace,
        cluster) sybline_operator_certificate_not_after_seconds
      for: 15m
      labels:
        severity: warning
  - name: sybline-members
    rules:
    - alert: SyblinePublishesBlocked
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/storage.md#a-full-disk
        summary: '{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} rejects publishes because of a disk or memory alarm'
      expr: max by (namespace, sybline_io_cluster) (sybline_publishes_blocked) == 1
      for: 1m
      labels:
        severity: critical
    - alert: SyblineMemberUnhealthy
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/failover.md#unhealthy-members
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} is unhealthy ({{ $labels.problem }}), so the cluster tolerates
          one failure less'
      expr: max by (namespace, pod, problem) (sybline_member_unhealthy) == 1
      for: 1m
      labels:
        severity: critical
    - alert: SyblineMemberShort
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/storage.md#a-full-disk
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} is low on {{ $labels.resource }}'
      expr: max by (namespace, pod, resource) (sybline_resource_short) == 1
      for: 5m
      labels:
        severity: warning
    - alert: SyblineStreamHeld
      annotations:
        runbook_url: https://git.example/sybline/docs/streams.md#limits
        summary: The stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} may not grow, because disk space is low
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_stream_held) == 1
      for: 1m
      labels:
        severity: critical
    - alert: SyblineExpirySuspended
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/backup.md#messages-that-have-expired-since
        summary: TTLs and retention of {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} have been suspended since
          its restore
      expr: max by (namespace, sybline_io_cluster) (sybline_expiry_suspended) == 1
      for: 1h
      labels:
        severity: warning
    - alert: SyblineStreamDeletionPending
      annotations:
        runbook_url: https://git.example/sybline/docs/streams.md#lowering-a-retention
        summary: A lowered retention is about to delete messages of the stream {{ $labels.queue }}{{ with $labels.vhost }}
          of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_stream_pending_deletion_messages) > 0
      labels:
        severity: warning
    - alert: SyblineStreamReaderLags
      annotations:
        runbook_url: https://git.example/sybline/docs/streams.md#readers-that-fall-behind
        summary: Retention is about to overtake the reader {{ $labels.reader }} of the stream {{ $labels.queue }}{{ with $labels.vhost
          }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}
      expr: max by (namespace, sybline_io_cluster, vhost, queue, reader) (sybline_stream_reader_retention_ratio) >= 0.75
      labels:
        severity: warning
    - alert: SyblineStreamReaderOvertaken
      annotations:
        runbook_url: https://git.example/sybline/docs/streams.md#readers-that-fall-behind
        summary: Retention has overtaken the reader {{ $labels.reader }} of the stream {{ $labels.queue }}{{ with $labels.vhost
          }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}
      expr: max by (namespace, sybline_io_cluster, vhost, queue, reader) (sybline_stream_reader_missed_messages) > 0
      labels:
        severity: warning
    - alert: SyblineStreamReaderMissedMessages
      annotations:
        runbook_url: https://git.example/sybline/docs/streams.md#retention
        summary: Retention deleted messages of the stream {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host
          {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} before a reader got them
      expr: sum by (namespace, sybline_io_cluster, vhost, queue) (increase(sybline_stream_missed_messages_total[5m])) > 0
      labels:
        severity: warning
    - alert: SyblineQueueFull
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#a-queue-is-full
        summary: The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} is full, so publishes to its routing keys are rejected
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_fill_ratio{overflow=""}) >= 1
      for: 1m
      labels:
        severity: critical
    - alert: SyblineQueueAlmostFull
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#a-queue-is-full
        summary: The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} is at 90 % of a limit or above
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_fill_ratio{overflow=""}) >= 0.9
      for: 5m
      labels:
        severity: warning
    - alert: SyblineUniqueKeysAlmostFull
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#a-queue-has-many-unique-keys
        summary: The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} is at 80 % of its limit of unique keys or above
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_unique_keys_fill_ratio) >= 0.8
      for: 1m
      labels:
        severity: warning
    - alert: SyblineScheduleOverdue
      annotations:
        runbook_url: https://git.example/sybline/docs/periodic-jobs.md#an-overdue-schedule
        summary: The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual
          host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is overdue
      expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_overdue_seconds) > 0
      for: 5m
      labels:
        severity: warning
    - alert: SyblineScheduleSkipping
      annotations:
        runbook_url: https://git.example/sybline/docs/periodic-jobs.md#a-skipping-schedule
        summary: The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual
          host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} skips its runs
      expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_skipped_in_a_row) > 0
      for: 15m
      labels:
        severity: warning
    - alert: SyblineScheduleMissed
      annotations:
        runbook_url: https://git.example/sybline/docs/periodic-jobs.md#a-missed-run
        summary: The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual
          host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has missed a run
      expr: min by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_missed_seconds) > 0
      labels:
        severity: warning
    - alert: SyblineQueueRejectsPublishes
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#a-queue-rejects-publishes
        summary: 'The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} rejected publishes: {{ $labels.reason }}'
      expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_publish_refused_total{reason!="skipped"}[5m]))
        > 0
      labels:
        severity: warning
    - alert: SyblineJobsFailing
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#jobs-are-failing
        summary: 'Jobs of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{
          $labels.namespace }}/{{ $labels.sybline_io_cluster }} have failed: see sybline jobs list --state failed'
      expr: "max by (namespace, sybline_io_cluster, vhost, queue) (increase(sybline_messages_dead_lettered_total{reason=~\"\
        discarded|delivery_limit\"}[15m])) > 0 or (\n  max by (namespace, sybline_io_cluster, vhost, queue) (sybline_messages_dead_lettered_total{reason=~\"\
        discarded|delivery_limit\"}) > 0\n  unless max by (namespace, sybline_io_cluster, vhost, queue) (last_over_time(sybline_messages_dead_lettered_total{reason=~\"\
        discarded|delivery_limit\"}[15m] offset 15m))\n  and on (namespace, sybline_io_cluster) sybline_exchanges offset 15m\n\
        )"
      labels:
        severity: warning
    - alert: SyblineJobsKeepRetrying
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#jobs-keep-retrying
        summary: 'Almost every run of {{ $labels.job_name }} in the queue {{ $labels.queue }}{{ with $labels.vhost }} of the
          virtual host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} ends in a retry: see sybline
          jobs list --state retrying'
      expr: "(\n  sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_retries_published_total[15m]))\n\
        \  + sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_runs_total{outcome=\"requeued\"\
        }[15m]))\n) > 0.9 * sum by (namespace, sybline_io_cluster, vhost, queue, job_name) (increase(sybline_job_runs_total[15m]))"
      for: 20m
      labels:
        severity: warning
    - alert: SyblineQueueWithoutConsumer
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-queue-has-no-worker
        summary: 'Jobs wait in the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }}
          in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }}, and it has no worker: see sybline jobs'
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_due_messages) > 0 unless sum by (namespace,
        sybline_io_cluster, vhost, queue) (sybline_queue_push_consumers) > 0 unless max by (namespace, sybline_io_cluster,
        vhost, queue) (sybline_queue_messages{state="leased"}) > 0 unless max by (namespace, sybline_io_cluster, vhost, queue)
        (increase(sybline_messages_delivered_total[2m])) > 0
      for: 10m
      labels:
        severity: warning
    - alert: SyblineJobsWaitTooLong
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#jobs-wait-too-long
        summary: 'Due jobs of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in
          {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} wait for more than 15 minutes: sybline jobs says why'
      expr: min by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_oldest_due_age_seconds) > 900
      for: 5m
      labels:
        severity: warning
    - alert: SyblineSchedulePaused
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-pause-was-forgotten
        summary: The periodic job {{ $labels.schedule }} of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual
          host {{ . }}{{ end }} in {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour
      expr: max by (namespace, sybline_io_cluster, vhost, queue, schedule) (sybline_schedule_paused) > 0
      for: 1h
      labels:
        severity: warning
    - alert: SyblineMessageUnacked
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-job-hangs
        summary: 'A job of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{
          $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been running for minutes, and its worker may hang: see
          sybline jobs list --state running'
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_oldest_unacked_age_seconds) >= 60
      for: 3m
      labels:
        severity: warning
    - alert: SyblineConsumerNearTimeout
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-job-hangs
        summary: A worker of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in
          {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} is about to lose a running job to its consumer timeout
      expr: sum by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_consumers_near_timeout) > 0
      labels:
        severity: warning
    - alert: SyblineQueuePaused
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-pause-was-forgotten
        summary: The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_held{by="paused"}) > 0
      for: 1h
      labels:
        severity: warning
    - alert: SyblineGroupPaused
      annotations:
        runbook_url: https://git.example/sybline/docs/on-call.md#a-pause-was-forgotten
        summary: A tenant of the queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in
          {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has been paused for over an hour
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_group_pause_seconds) > 3600
      labels:
        severity: warning
    - alert: SyblineMessagesDeleted
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#messages-were-deleted
        summary: 'The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} deleted messages that nobody had processed: {{ $labels.reason }}'
      expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_messages_removed_total{reason=~"delivery_limit|unroutable|cycle|queue_expired"}[5m]))
        > 0
      labels:
        severity: warning
    - alert: SyblineMessagesDropped
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/queue-trouble.md#messages-were-deleted
        summary: 'The queue {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{ $labels.namespace
          }}/{{ $labels.sybline_io_cluster }} dropped messages by its TTL or its length limit: {{ $labels.reason }}'
      expr: max by (namespace, sybline_io_cluster, vhost, queue, reason) (increase(sybline_messages_removed_total{reason=~"expired|overflow"}[5m]))
        > 0
      labels:
        severity: warning
    - alert: SyblineDeadLettersPileUp
      annotations:
        runbook_url: https://git.example/sybline/docs/failed-jobs.md#deleting-failed-jobs
        summary: '{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} keeps more than 100,000 failed jobs, or they take
          a tenth as much as its free disk space: retry or delete them'
      expr: "sum by (namespace, sybline_io_cluster) (\n  max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_bytes{queue=~\"\
        .+(-dlq|[.]XQ)\"})\n  + 1024 * max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state=\"\
        ready\"})\n) > 0.1 * min by (namespace, sybline_io_cluster) (sybline_disk_free_bytes) or sum by (namespace, sybline_io_cluster)\
        \ (\n  max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state=\"ready\", queue=~\".+(-dlq|[.]XQ)\"\
        })\n) > 100000"
      for: 5m
      labels:
        severity: warning
    - alert: SyblineDeadLettersWait
      annotations:
        runbook_url: https://git.example/sybline/docs/dead-letters.md#parked-dead-letters
        summary: The dead letters of {{ $labels.queue }}{{ with $labels.vhost }} of the virtual host {{ . }}{{ end }} in {{
          $labels.namespace }}/{{ $labels.sybline_io_cluster }} stay in the queue itself, because their target is full or
          missing
      expr: max by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_messages{state="parked"}) > 0
      for: 5m
      labels:
        severity: warning
    - alert: SyblineFileDamaged
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/damaged-data.md#a-repair-does-not-finish
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has a damaged file that is not repaired yet'
      expr: max by (namespace, pod) (sybline_damaged_files) > 0
      labels:
        severity: critical
    - alert: SyblineDataRepaired
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/damaged-data.md#a-file-was-repaired
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has repaired damaged data: check its disk'
      expr: max by (namespace, pod) (increase(sybline_repairs_total[1h]) > 0 or (sybline_repairs_total > 0 unless sybline_repairs_total
        offset 1h))
      labels:
        severity: warning
    - alert: SyblineMessagesLost
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/damaged-data.md#lost-messages
        summary: '{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has messages of which no member has a good copy'
      expr: max by (namespace, sybline_io_cluster) (sybline_lost_messages) > 0
      labels:
        severity: critical
    - alert: SyblineScrubOverdue
      annotations:
        runbook_url: https://git.example/sybline/docs/reference/storage.md#how-damage-is-found
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has not verified all its files for a week'
      expr: max by (namespace, pod) (sybline_scrub_age_seconds) > 7 * 86400
      for: 1h
      labels:
        severity: warning
    - alert: SyblineStateDiverged
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/damaged-data.md#a-member-differs-from-the-majority
        summary: 'The state of {{ $labels.namespace }}/{{ $labels.pod }} differed from the majority''s: test its memory'
      expr: max by (namespace, pod) (increase(sybline_state_divergences_total[1h]) > 0 or (sybline_state_divergences_total
        > 0 unless sybline_state_divergences_total offset 1h))
      labels:
        severity: critical
    - alert: SyblineStateDisputed
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/damaged-data.md#no-majority-decides
        summary: The state of {{ $labels.namespace }}/{{ $labels.pod }} differs from another member's, and is not repaired
          automatically
      expr: max by (namespace, pod) (sybline_state_disputed) == 1
      for: 1m
      labels:
        severity: critical
    - alert: SyblineMemberDamaged
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/monitoring.md#alerts
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} hit a bug while applying a command: please report it'
      expr: increase(sybline_apply_errors_total[15m]) > 0
      labels:
        severity: critical
    - alert: SyblineMemberCertificateEnds
      annotations:
        runbook_url: https://git.example/sybline/docs/tls.md#replacing-certificates
        summary: The certificate that {{ $labels.namespace }}/{{ $labels.pod }} uses for {{ $labels.usage }} expires within
          a week
      expr: min by (namespace, pod, usage) (sybline_tls_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
      for: 15m
      labels:
        severity: critical
    - alert: SyblineMemberRefusesCertificate
      annotations:
        runbook_url: https://git.example/sybline/docs/tls.md#replacing-certificates
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} rejected a new certificate and keeps the old one: see tls_material_refused
          in its log'
      expr: increase(sybline_tls_reloads_refused_total[15m]) > 0
      labels:
        severity: warning
    - alert: SyblineSessionStoreDown
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/redis.md#health-check
        summary: 'Logins fail on {{ $labels.namespace }}/{{ $labels.pod }}: Redis is unreachable or rejects writes'
      expr: sybline_session_store_up == 0
      for: 2m
      labels:
        severity: critical
    - alert: SyblineTokenIssuerDown
      annotations:
        runbook_url: https://git.example/sybline/docs/login.md#when-the-provider-is-down
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} cannot refresh the keys of {{ $labels.issuer }}'
      expr: sybline_token_issuer_up == 0
      for: 5m
      labels:
        severity: warning
    - alert: SyblineMemberRefusesSettings
      annotations:
        runbook_url: https://git.example/sybline/docs/configuration.md#changing-settings-of-a-running-member
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} rejected new settings and keeps the old ones: see its log'
      expr: increase(sybline_settings_reloads_refused_total[15m]) > 0
      labels:
        severity: warning
    - alert: SyblineClocksDiffer
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/clocks.md#finding-a-wrong-clock
        summary: 'The wall clocks of the members of {{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} differ: check
          NTP on their nodes'
      expr: max by (namespace, sybline_io_cluster) (abs(sybline_peer_clock_skew_seconds)) > 1
      for: 10m
      labels:
        severity: warning
    - alert: SyblineElections
      annotations:
        runbook_url: https://git.example/sybline/docs/operations/monitoring.md#alerts
        summary: '{{ $labels.namespace }}/{{ $labels.sybline_io_cluster }} has frequent leader elections: check its disks,
          CPU and network'
      expr: max by (namespace, sybline_io_cluster) (increase(sybline_raft_leader_changes_total[15m])) > 10
      for: 15m
      labels:
        severity: warning
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: shop
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  - syblineusers
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  verbs:
  - get
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters/status
  - syblinequeues/status
  - syblineusers/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts/status
  - syblineexchanges/status
  - syblinebindings/status
  - syblinepolicies/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups/status
  verbs:
  - patch
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
  - list
  - watch
  - create
  - delete
- apiGroups:
  - batch
  resources:
  - cronjobs
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - controllerrevisions
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
  - watch
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods/eviction
  verbs:
  - create
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - services
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - serviceaccounts
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - get
  - list
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - limitranges
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - get
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - deployments
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  - ingresses
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - podmonitors
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - create
  - patch
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: staging
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  - syblineusers
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  verbs:
  - get
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters/status
  - syblinequeues/status
  - syblineusers/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts/status
  - syblineexchanges/status
  - syblinebindings/status
  - syblinepolicies/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups/status
  verbs:
  - patch
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
  - list
  - watch
  - create
  - delete
- apiGroups:
  - batch
  resources:
  - cronjobs
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - controllerrevisions
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
  - watch
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods/eviction
  verbs:
  - create
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - services
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - serviceaccounts
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - get
  - list
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - limitranges
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - get
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - deployments
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  - ingresses
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - podmonitors
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - create
  - patch
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: shop
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: release
subjects:
- kind: ServiceAccount
  name: release
  namespace: sybline-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: staging
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: release
subjects:
- kind: ServiceAccount
  name: release
  namespace: sybline-system
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release-metrics
  namespace: sybline-system
spec:
  ports:
  - name: http
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    app.kubernetes.io/instance: release
    app.kubernetes.io/name: sybline-operator
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release-scaler
  namespace: sybline-system
spec:
  ports:
  - appProtocol: grpc
    name: grpc-scaler
    port: 9090
    protocol: TCP
    targetPort: grpc-scaler
  selector:
    app.kubernetes.io/instance: release
    app.kubernetes.io/name: sybline-operator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    team: shop
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    team: shop
  name: release
  namespace: sybline-system
