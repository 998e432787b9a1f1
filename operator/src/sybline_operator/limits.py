"""The operator's timeouts, intervals and limits."""

from typing import Final

API_TIMEOUT_S: Final = 15.0  # for one request to the API server, which waits 10 s for a webhook
ADMIN_TIMEOUT_S: Final = 5.0  # for one call to a member; a change waits for its commit
STATUS_TIMEOUT_S: Final = 2.0  # for the status that a member reports about itself
TRANSFER_TIMEOUT_S: Final = 10.0
CONNECT_TIMEOUT_S: Final = 2.0
# Hashing a password is slow on purpose, and even slower on a busy machine.
LOGIN_TIMEOUT_S: Final = 15.0
REQUEUE_S: Final = 2.0  # Requeue delay while a step is in progress.
# Kubernetes sends no event when a member recovers or a disk has room again.
RECONCILE_DEGRADED_S: Final = 10.0
RECONCILE_IDLE_S: Final = 60.0  # Resync period, in case a watch has missed a change.
RECONCILE_STALE_S: Final = 300.0  # Without a successful reconcile for this long, the operator is unready.
ERROR_BACKOFF_S: Final = 5.0  # Initial backoff after a failed reconcile; it doubles with each failure.
ERROR_BACKOFF_MAX_S: Final = 60.0
WATCH_S: Final = 300  # A watch is restarted after this time.
WATCH_RESTART_S: Final = 2.0  # Delay before a failed watch is restarted.
# Maximum backoff for a rejected watch, such as one of a deleted namespace.
WATCH_RETRY_S_MAX: Final = 30.0
LIST_TIMEOUT_S: Final = 60.0  # for kopf's requests, except watches
STOP_S: Final = 10.0  # for the watches to end after the last reconcile; kopf waits 5 s for them
# Concurrent reconciles. They mostly wait for I/O, some for members that never respond.
WORKERS_MAX: Final = 32
DEFINITION_RETRY_S: Final = 5.0  # Polling interval while the CRD is missing.
# An idle connection of a probe or of Prometheus is closed after this time.
PROBE_TIMEOUT_S: Final = 10.0
PROBE_STOP_S: Final = 1.0  # Grace period for HTTP responses at shutdown.
LEASE_S: Final = 15  # A Lease that has not changed for this long has expired.
# Renew deadline: the holder stops writing well before another replica may acquire the Lease.
LEASE_RENEW_WITHIN_S: Final = 10.0
LEASE_RETRY_S: Final = 2.0  # Interval between renewals, or attempts to acquire the Lease.
LEASE_TIMEOUT_S: Final = 5.0  # for one request about the Lease
CONCURRENT_CALLS_MAX: Final = 8  # Concurrent calls to the members of one cluster.
TLS_PROBE_TIMEOUT_S: Final = 5.0
# Clients that mount the published CAs have them after this time, because kubelets need up to 90 s.
TLS_CLIENTS_FOLLOW_S: Final = 120.0
TLS_EXPIRING_S: Final = 864_000.0  # This close to expiry, a new CA needs only a quorum. The alert fires later.
METRICS_PAGE_BYTES_MAX: Final = 16 * 1024 * 1024
# An outdated pod that is not ready for so long is replaced. Even a slow start takes less.
STUCK_S: Final = 60.0
ELECTION_S: Final = 10.0  # Without a leader for longer, the status reports NoQuorum.
# An unresponsive member is detected within the sum of the next two. Kubernetes takes 20 to 50 s.
SILENCE_CHECK_S: Final = 3.0  # between two checks
SILENCE_TIMEOUT_S: Final = 2.0  # for a connection
SILENCE_CONNECTIONS_MAX: Final = 64  # at the same time
DISK_S: Final = 10.0  # for a provisioner to create a disk, before a pod counts as unable to start
START_S: Final = 180.0  # for a pod to start: its volume is created, its image is pulled, its log is read
# A first pod that has run this long without bootstrapping started before the seed existed.
BOOTSTRAP_S: Final = 30.0
RESTORE_RETRY_S: Final = 60.0  # A failed restore Job is replaced after this time.
FINAL_BACKUP_RETRY_S: Final = 60.0  # The same for the Job of a final backup.
SCHEDULE_DELAY_S: Final = 30.0  # A scheduled run whose Job does not exist after this time was missed.
RECOVERY_OFFERED_AFTER_S: Final = 120.0  # without a quorum; until then, missing pods may come back
RECOVERY_TAKEN_S: Final = 30.0  # a survivor that has run for so long has not seen its order
TOPOLOGY_ROUND_S: Final = 20.0  # Between two checks of a cluster's queues and users for drift.
TOPOLOGY_RECONCILE_S: Final = 10.0  # After this time a reconcile of queues and users lists again and continues.
TOPOLOGY_RETRY_S: Final = 5.0  # A cluster that does not respond for this long is unreachable; an election takes less.
CRD_CHECK_S: Final = 60.0  # Between two checks whether the CRDs have become newer than the operator.
ORPHAN_DELAY_S: Final = 3.0  # A resource must be gone for this long before its queue or user is deleted or released.
TENANT_ENTRY_DELAY_S: Final = 30.0  # A resource may be applied this long before its entry in spec.tenants.
DELETIONS_REMEMBERED_MAX: Final = 20_000  # Final specs of deleted resources, for each cluster.
COUNT_WRITES_PER_S: Final = 10.0  # Status writes for changed message counts, on average for each cluster.
SCALER_TIMEOUT_S: Final = 10.0  # for one call of KEDA, which sets no deadline itself
SCALER_LOOKUP_S: Final = 5.0  # The scaler reuses a cluster's addresses and login, or its failure, for this long.
SCALER_IDLE_S: Final = 600.0  # It logs out of a cluster that no trigger has named for this long.
SCALER_STREAM_POLL_S: Final = 5.0  # between two checks for a trigger of the type external-push
SCALER_CALLS_MAX: Final = 4_096  # concurrent calls, including one stream for each such trigger
SCALER_REQUEST_BYTES_MAX: Final = 64 * 1024
PASSWORD_BYTES: Final = 24
EVENT_MESSAGE_CHARACTERS_MAX: Final = 1_000  # Kubernetes rejects more than 1,024
STATUS_TEXT_CHARACTERS_MAX: Final = 1_000
EXIT_CAUSE_CHARACTERS_MAX: Final = 600  # of the line that the status quotes from a container that has exited
# An unchanged status is written again after this time, so that status.observedAt shows that an operator is running.
STATUS_REFRESH_S: Final = 60.0
# An idle member takes 83 MB and each password check 32 MiB, and publishes are rejected at 80 % of the limit.
MEMORY_LIMIT_MIN: Final = "256Mi"
OOM_REPORTED_S: Final = 86_400.0  # An OOM kill stays in the status this long, unless the pod is replaced.
SHORT_LIFE_S: Final = 60.0  # A container that failed sooner may be in a crash loop.
