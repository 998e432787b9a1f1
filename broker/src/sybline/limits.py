"""Limits shared by several modules or by clients. docs/reference/limits.md lists the user-visible ones.

Numbers with a rule id are part of the contract (docs/internals/rules.md); the others may change. Nothing here reads
configuration: settings live in `config/` and are validated against these limits.
"""

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

# --- Requests and responses (Z-1, Z-3) ---
BODY_BYTES_DEFAULT: Final = 4_193_280  # The default size limit of a message body (Z-1).
# The largest value of `limits.body_bytes_max`. It is half of PENDING_PROPOSAL_BYTES_MAX and half of a segment, so an
# idle member accepts a large message at once. Replication holds about ten copies in memory.
BODY_BYTES_MAX: Final = 32 * MIB
BODY_BYTES_MIN: Final = 1 * KIB  # The smallest value of `limits.body_bytes_max`.
# The largest encoded request, frame or response. If the body limit is raised, a larger body is sent alone.
MESSAGE_BYTES_MAX: Final = 4_194_304
# The room for the other fields of a request with one body.
MESSAGE_OVERHEAD_BYTES: Final = MESSAGE_BYTES_MAX - BODY_BYTES_DEFAULT
METADATA_BYTES_MAX: Final = 16 * KIB  # The largest inbound gRPC metadata, not counting a JWT (wire §3).
# Oversized metadata is read up to this size, only to reject it with a reason. gRPC itself rejects anything larger with
# RESOURCE_EXHAUSTED, which makes clients retry.
REFUSED_METADATA_BYTES_MAX: Final = 64 * KIB
# An oversized request is likewise read up to this size, or less on a member with little memory.
REFUSED_REQUEST_BYTES_MAX: Final = BODY_BYTES_MAX + MESSAGE_OVERHEAD_BYTES
ERROR_TEXT_BYTES_MAX: Final = 1 * KIB  # The longest error text (wire §4.2).
QUOTED_NAME_CHARACTERS_MAX: Final = 64  # An error text quotes at most this much of a name.
FETCH_AMOUNT_MAX: Final = 10_000  # The most messages that one fetch returns. Larger amounts are capped.
# The same for FetchMessages. It returns fewer if their headers would take the response above 4 MiB.
FETCHED_MESSAGES_MAX: Final = 32
BATCH_IDS_MAX: Final = 10_000  # The most message ids in one batch ack or nack.
MESSAGE_ID_BYTES: Final = 16  # The length of a message id.
# The most messages in a batch. A position has 20 bits for the number, and a 4 MiB request holds fewer.
BATCH_MESSAGES_MAX: Final = 1 << 20
# The most messages in a batch of the original API: as many as fit a request, at eight bytes for the smallest.
ATOMIC_BATCH_MESSAGES_MAX: Final = MESSAGE_BYTES_MAX // 8
REST_BATCH_MESSAGES_MAX: Final = 50_000  # The same over REST, where each takes 600 bytes as parsed JSON.
LIST_ENTRIES_MAX: Final = 10_000  # The most entries in a list or map of a request, unless it has a limit of its own.
NESTED_NAMES_MAX: Final = 250_000  # The most names in all rights of a role, or in all access lists of a batch.
RESUMED_MESSAGES_MAX: Final = 30_000  # A resume names unacked and nacked messages, and those whose acks are in flight.
FRAME_ROWS_MAX: Final = 65_536  # The most rows of a publish frame.
FRAME_HEADERS_MAX: Final = 100_000  # The most text headers in all sets of a frame, and the most binary ones.
IMPORTED_VALUES_MAX: Final = 1_200_000  # The most JSON values in definitions that the management API imports.
IMPORTED_ENTRIES_MAX: Final = 250_000  # The most entries in all their lists.
MESSAGES_READ_AT_ONCE: Final = 10_000  # The messages of a batch that are parsed per event loop turn, in about 15 ms.
# The most runs that one publish stores. A run is consecutive messages with the same key and size, and costs each bound
# queue about 6 us. In a full request of 100-byte messages, every message may be its own run.
PUBLISHED_RUNS_MAX: Final = 40_000
# A member splits the batches that it builds, and the frames of clients, into log entries of about this cost. A unit is
# one run in one queue without options, about 4 us.
PUBLISH_COST_MAX: Final = 10_000
BATCH_KEYS_MAX: Final = 10_000  # The most distinct routing keys in a batch, so that its log entry fits ENTRY_BYTES_MAX.
IDEMPOTENCY_KEY_BYTES_MAX: Final = 128  # The longest idempotency key.
HEADERS_MAX: Final = 100  # The most headers of a message.
HEADER_NAME_BYTES_MAX: Final = 255  # The longest header name.
HEADERS_BYTES_MAX: Final = 64 * KIB  # The largest encoded size of a message's headers.
# Headers up to this size count toward `max_bytes` of a virtual host only if that has `max_share` too (V-4).
UNCOUNTED_HEADERS_BYTES_MAX: Final = 1 * KIB
HEADER_SETS_MAX: Final = 10_000  # The most distinct header sets in a frame. Validating one takes about 2 us.
MARKED_ROWS_MAX: Final = 1_000  # The most rows of a frame that has delays, TTLs, priorities or groups.

# --- Delivery features ---
DELAY_MS_MAX: Final = 731 * 24 * 3_600 * 1000  # The longest delay of a publish: two years, with a leap day (F-1).
RESULT_TTL_MS_DEFAULT: Final = 24 * 3_600 * 1000
RESULT_TTL_MS_MAX: Final = DELAY_MS_MAX
RESULTS_PER_CALL_MAX: Final = 1_000
RESULT_KEY_BYTES_MAX: Final = 1_024
FORMER_DELAY_MS_MAX: Final = 30 * 24 * 3_600 * 1000  # The same before state version 8.
BACKOFF_MS_MAX: Final = 30 * 24 * 3_600 * 1000  # The longest delay of a retry (F-5).
TTL_MS_MAX: Final = 10 * 365 * 24 * 3_600 * 1000  # The longest TTL of a message or a queue.
TTL_MS_MIN: Final = 50  # A shorter TTL counts as this one, because a lease may need a commit (F-3).
PRIORITY_MAX: Final = 255  # The highest priority of a message.
QUEUE_PRIORITY_MAX: Final = PRIORITY_MAX  # The largest `max_priority` of a queue (F-6).
RETRY_FACTOR_MAX: Final = 100  # The largest `retry_factor` of a queue (F-5).
QUEUE_EXPIRY_MS_MIN: Final = 1_000  # The shortest `expires_ms` of a queue, so that a consumer can start (F-10).
RATE_LIMIT_MAX: Final = 1_000_000_000  # Deliveries in one period of a rate limit, and in its burst.
RATE_PERIOD_MS_MAX: Final = 30 * 86_400_000  # The longest period of a rate limit.
GROUP_BYTES_MAX: Final = 255  # The longest name of an ordering group.
GROUP_EXCEPTIONS_MAX: Final = 10_000  # The most groups of a queue that are paused or have limits of their own (F-21).
GROUPS_PER_CHANGE_MAX: Final = 1_000  # The most groups that one call changes.
GROUP_BUCKETS_MAX: Final = 1_000_000  # Beyond so many groups with used tokens, a queue forgets the empty ones (F-20).
UNIQUE_KEYS_MAX: Final = 2_000_000  # The most unique keys that are taken in one queue (F-19).
REPLACEMENT_RUNS: Final = 10  # In the budget of a log entry, a replacement counts as this many runs. It takes 100 us.
CANCELLED_PER_CALL_MAX: Final = 1_000  # Job ids and stamps.
KEY_HOLDERS_PER_COMMAND_MAX: Final = 100  # The messages with one unique key that a command changes (F-23).
UNIQUE_FOR_MS_MAX: Final = 30 * 24 * 3_600 * 1000  # The longest time for which a publish takes its unique key.
PARKED_ROUTES_MAX: Final = 10_000  # Dead letters pass the parked ones of this many other routes of their queue (D-11).
PARKED_HEADER_BYTES_MAX: Final = 4 * MIB  # The same for the headers on which these routes depend.
DEATHS_MAX: Final = 32  # The most entries in the history of a dead letter (D-9).
SUBSCRIPTION_BYTES_MAX: Final = 64  # The longest name of a subscription.
SUBSCRIPTION_MS: Final = 15_000  # The subscriptions of a member end this long after its last renewal (T-9).
EXCHANGE_KEPT_MS: Final = 2 * SUBSCRIPTION_MS  # See `KeepExchange`. An election delays the end of subscriptions.
SUBSCRIPTION_LINGER_MS: Final = 10_000  # A named subscription waits this long for its client to reconnect (T-9).
REPLY_QUEUE_KEPT_MS: Final = 60_000  # A reply queue waits this long for its caller to reconnect (F-10).
UNCLAIMED_QUEUE_MS: Final = 60_000  # An exclusive queue is deleted unless a consumer subscribes in this time (F-11).
REPLY_QUEUE_PREFIX: Final = "sybline.reply."  # Exclusive queues with this prefix need no permission by name (F-12).
SERVER_NAMED_PREFIX: Final = "amq.gen-"  # The same holds for the queues that a member names for an AMQP client.
DIRECT_REPLY_TO: Final = "amq.rabbitmq.reply-to"  # And for those of direct reply-to, whose names begin with this.
HOLDING_QUEUE_PREFIX: Final = "amq.delayed."  # The messages of a delayed exchange wait in a queue with this prefix.
HOLDING_QUEUE_MESSAGES_DEFAULT: Final = 10_000_000  # The `max_messages` with which such a queue is created.
SCHEDULES_MAX: Final = 50_000  # The most schedules of periodic jobs in all queues (F-25).
SCHEDULE_NAME_BYTES_MAX: Final = 255  # The longest name of a schedule.
SCHEDULE_EARLY_MS_MAX: Final = 1_000  # An occurrence that is due later than this from now is rejected.
SCHEDULE_LATE_MS_MAX: Final = 60_000  # A schedule is overdue this long after its next time.
SCHEDULE_CLAIM_MS: Final = 20_000  # A claim on an occurrence expires this long after its scheduler's last publish.
EXTRA_RUN_WAIT_MS: Final = 20_000  # An extra run of a schedule expires unless a scheduler claims it within this time.
EXTRA_RUN_MS_MAX: Final = 60_000  # A claimed extra run expires this long after its request.
EXTRA_RUNS_MAX: Final = 100  # The most extra runs of one queue that wait for a scheduler.
ENDED_SCHEDULE_KEPT_MS: Final = 86_400_000  # A schedule without a next time is kept for at least this long.

# --- Finding messages ---
SCANS_AT_ONCE_MAX: Final = 4  # The most calls that scan queues on one member. Further ones are told to retry.
FILTER_HEADERS_MAX: Final = 16  # The most headers in a filter.
COUNTED_FIELDS_MAX: Final = 4  # The most fields that one count is broken down by.
COUNTED_VALUES_MAX: Final = 10_000  # The most distinct values of a field in one response to a count.
COUNTED_VALUES_BYTES_MAX: Final = 512 * KIB  # The size of those values.
JOB_NAMES_MAX: Final = 500  # A member has figures for this many. Further names of a queue are counted together.
JOB_NAMES_PER_QUEUE_MAX: Final = 250
JOB_NAME_CHARACTERS_MAX: Final = 200  # Each name is on 45 lines of a scrape.
JOB_FIGURES_LISTED_MAX: Final = 500
COUNTED_VALUE_BYTES_MAX: Final = 1 * KIB  # The longest value that is counted, and the longest job name or id.
NACK_ERROR_BYTES_MAX: Final = 512  # The error text of a nack or reject is cut to this size.
ALL_ERRORS_BYTES_MAX: Final = 16 * MIB  # The memory for the error texts of all queues (N-10).
QUEUE_ORDER_MAX: Final = 100  # The queues that a worker may put in order.
JOB_ATTEMPTS: Final = 5  # These two are the job defaults. They are rules of the state machine.
JOB_GROUP_UNACKED: Final = 10_000
QUEUE_ERRORS_BYTES_MAX: Final = 16 * MIB  # At state version 7, each queue has this limit instead.

# --- Names (Z-2, wire §8) ---
QUEUE_NAME_BYTES_MAX: Final = 255  # The longest queue name, exchange name or routing key.
DEAD_LETTER_SUFFIX: Final = "-dlq"  # The suffix that names the dead-letter queue of a queue.
USER_NAME_BYTES_MAX: Final = 128  # The longest user name.
PASSWORD_BYTES_MAX: Final = 1024  # The longest password.
JWT_BYTES_MAX: Final = 16 * KIB  # The longest token of an identity provider.
SUBJECT_BYTES_MAX: Final = 512  # The longest subject or issuer of an identity.
IDENTITIES_PER_USER_MAX: Final = 16  # The most identities that are bound to one user.
SUBJECT_SCOPE_BYTES_MAX: Final = 16 * MIB  # The size of the scopes of all sessions of one subject.
ALL_SCOPE_BYTES_MAX: Final = 64 * MIB  # The size of the scopes of all sessions in a cluster.
ROLE_DOCUMENT_BYTES_MAX: Final = 64 * KIB  # The largest role document.
OWNER_CHARACTERS_MAX: Final = 512  # The longest name of the controller that manages a queue or a user.
PASSWORD_GRACE_MS_MAX: Final = 365 * 24 * 3_600_000  # The longest time for which a rotated password is accepted.
ROLE_NAME_BYTES_MAX: Final = 255  # The longest role name.
VHOST_NAME_BYTES_MAX: Final = 255  # The longest name of a virtual host or a policy.
NOTES_BYTES_MAX: Final = (
    1 * KIB
)  # The most bytes in a description with its tags, in a user's tags, or in a claim's name.

# --- Counts (Z-1) ---
# Beyond a maximum that virtual hosts share, this percentage is reserved for those that have no more than it (V-8).
RESERVE_PERCENT: Final = 25
QUEUES_MAX: Final = 10_000  # The most queues in a cluster.
QUEUE_MESSAGES_DEFAULT: Final = 100_000  # The default message limit of a queue.
QUEUE_NUMBER_MAX: Final = (1 << 32) - 1  # The largest value of a queue's message limit and attempt limit.
STREAM_MESSAGES_MAX: Final = 100_000_000  # The most messages that one stream retains. Beyond it, it rejects publishes.
READERS_PER_STREAM_MAX: Final = 1_000  # The most named readers of one stream.
NAMED_READERS_MAX: Final = 50_000  # The most named readers of all streams.
STREAM_FILTERS_MAX: Final = 256  # The most filter values of one reader.
RETENTION_MS_MIN: Final = 1_000  # The shortest `retention_ms` of a stream.
RETENTION_MS_MAX: Final = 100 * 365 * 86_400_000  # The longest `retention_ms` of a stream.
JOB_HISTORY_MS_MAX: Final = 366 * 86_400_000  # The longest `job_history_ms` of a queue.
JOB_HISTORY_BYTES: Final = 64 * MIB  # Beyond this size, a queue's job history drops its oldest records.
RETENTION_GRACE_MS_DEFAULT: Final = 600_000  # How long a lowered retention waits (`queues.retention_grace_s`).
SEEK_MARGIN_MS: Final = 20  # A reader starts this long before its start time, because the cluster's clock runs behind.
BATCH_MATCHING_STEPS_MAX: Final = 6_000_000  # Of about 1 us each, in which a batch applies its policies to all queues.
ENTRY_MATCHING_STEPS_MAX: Final = 30_000  # The same for any other log entry. Ticks continue with the other queues.
CHANGES_PER_BATCH_MAX: Final = 20_000  # The changes of policies, options and bindings that take effect together.
QUEUE_BYTES_MAX: Final = (1 << 63) - 1  # The largest value of a queue's byte limit.
BINDINGS_MAX: Final = 100_000  # The most bindings in a cluster.
BINDING_VARIANTS_MAX: Final = 1_000  # The most AMQP bindings that differ only in their arguments.
QUEUES_PER_KEY_MAX: Final = 1_000  # The most queues bound to one routing key of the default exchange.
BINDINGS_PER_KEY_MAX: Final = 10_000  # The most bindings of a fanout exchange, or of one key of another exchange.
EXCHANGES_MAX: Final = 20_000  # The most exchanges in a cluster.
TOPIC_PATTERNS_MAX: Final = 1_000  # The most distinct wildcard patterns that are bound to one topic exchange.
ALL_TOPIC_PATTERNS_MAX: Final = 10_000  # The most such patterns in all exchanges. Each takes up to 8 KB of memory.
TOPIC_HASHES_MAX: Final = 2  # The most `#` wildcards in a topic pattern.
TOPIC_WORDS_MAX: Final = 32  # The most words in a topic pattern that has wildcards.
ROUTE_STEPS_MAX: Final = 10_000  # The most steps, of about 1 us each, to find the queues of one routing key.
FRAME_ROUTE_STEPS_MAX: Final = 100_000  # After this many steps, the other routing keys of a frame are rejected.
QUEUE_ARGUMENTS_BYTES_MAX: Final = 2 * KIB  # As JSON. Beyond it, a queue keeps only the arguments that have an effect.
BINDING_ARGUMENTS_BYTES_MAX: Final = 2 * KIB  # The largest arguments of a binding to a headers exchange, as JSON.
HASH_WEIGHT_MAX: Final = 1_000  # The largest weight of a binding to a consistent-hash exchange.
COPY_KEYS_MAX: Final = 100  # The most routing keys in the headers CC and BCC of a message.
VHOSTS_MAX: Final = 1_000  # The most virtual hosts in a cluster.
POLICIES_MAX: Final = 5_000  # The most policies and operator policies in a cluster.
POLICY_BYTES_MAX: Final = 1 * KIB  # The longest pattern of a policy, and the longest definition.
# The most characters in all patterns of a virtual host. A pattern counts 8 more, and a count such as {20} its number.
POLICY_PATTERNS_WEIGHT_MAX: Final = 32_768
CLAIMS_MAX: Final = 100_000  # The most names that controllers claim in a cluster (M-7).
EXPRESSION_BYTES_MAX: Final = 16 * KIB  # The longest regular expression of a permission.
TOPIC_EXPRESSION_WEIGHT_MAX: Final = 2_048  # The costliest one of a topic permission, which every routing key meets.
USER_EXPRESSION_BYTES_MAX: Final = 256 * KIB  # The size of all expressions of a user.
ALL_EXPRESSION_BYTES_MAX: Final = 16 * MIB  # The size of all expressions in a cluster.
USERS_MAX: Final = 10_000  # The most users in a cluster.
ROLES_MAX: Final = 1_000  # The most roles in a cluster.
ROLES_PER_USER_MAX: Final = 100  # The most roles of one user in one virtual host.
SESSIONS_MAX: Final = 100_000  # The most sessions in the replicated log.
SESSIONS_PER_USER_MAX: Final = 50_000  # The most sessions of one user: logins, and consumers that got a message.
CACHED_PRINCIPALS_MAX: Final = 4_096  # Every login with a JWT is a new principal, so such caches always fill.
TOKENS_PER_SESSION_MAX: Final = 64  # The most tokens of one session (S-7).
ENDED_SESSIONS_MAX: Final = 250_000  # The most logged-out Redis sessions that are remembered until their tokens expire.
CONSUMERS_PER_QUEUE_MAX: Final = 50_000  # The most consumers of one queue.
LEASED_PER_CONSUMER_MAX: Final = 100_000  # The most unacked messages of one consumer.
IDEMPOTENCY_KEYS_MAX: Final = 1_000_000  # The most idempotency keys that are remembered (P-8).
ACCESS_LIST_ENTRIES_MAX: Final = 1_000  # The most entries in an access list.
PRODUCERS_MAX: Final = 100_000  # The most producers of Publish RPCs that are tracked for deduplication (T-2).
PRODUCER_IDLE_MS: Final = 24 * 3_600 * 1000  # An idle producer is forgotten after this time (T-2).
FRAMES_IN_HAND_MAX: Final = 16  # The most unconfirmed frames that a member reads from one Publish RPC.
# The most unconfirmed bytes of one Publish RPC, so that one client cannot fill PENDING_PROPOSAL_BYTES_MAX.
FRAMES_IN_HAND_BYTES_MAX: Final = 8 * MIB
UNREAD_BYTES: Final = 1 * MIB  # A client may send this much on a streaming RPC before the member reads it.
# The most streaming RPCs and long polls on a member. It is half of CALLS_AT_ONCE_MAX, to leave room for other calls.
LONG_CALLS_MAX: Final = 15_000
LONG_CALLS_PER_USER_MAX: Final = 12_000  # The most streaming RPCs and long polls of one user on a member.
FETCH_WAIT_MS_MAX: Final = 20_000  # The longest long poll (`syb-wait-ms`). It is below the idle timeouts of proxies.
STREAM_KEEPALIVE_S: Final = 5.0  # The keepalive interval of a Consume RPC, far below the idle timeouts of proxies.
STREAM_AGE_S_MAX: Final = 3_600.0  # An older RPC delivers no more messages, even if its connection may live longer.
# The session of a Consume RPC expires after this time if its member dies. It covers STREAM_AGE_S_MAX with 10%
# jitter, plus LEASE_RENEWAL_MS_MAX for the last messages.
STREAM_SESSION_MS: Final = 3 * 3_600 * 1000

# --- Timeouts and concurrency ---
CLIENT_PING_MS_MIN: Final = 10_000  # The shortest interval between a client's keepalive pings, as in gRPC for Go.
GRPC_HANDSHAKE_S: Final = 30.0  # A gRPC client has this long for the TLS handshake and its HTTP/2 settings.
GRPC_KEEPALIVE_S: Final = 60.0  # A member pings a gRPC client that has been silent for this long.
GRPC_PING_TIMEOUT_S: Final = 60.0  # It closes the connection if the client stays silent for this much longer.
GRPC_SEND_TIMEOUT_S: Final = 20.0  # On Linux it also closes it if the client's host accepts no data for this long.
# The largest burst of HTTP/2 frames that advance no call, such as resets and settings. Then the nghttp2 engine asks
# the client to reconnect, and after as many again it closes the connection. A cancelled call counts twice.
GRPC_OVERHEAD_FRAMES_MAX: Final = 10_000
GRPC_OVERHEAD_FRAMES_PER_S: Final = 1_000  # The highest sustained rate of such frames.
LEASE_MS_DEFAULT: Final = 300_000  # The default lease of a fetched message (`queues.lease_s`).
LEASE_RENEWAL_MS_MAX: Final = 3_600_000  # The consumer timeout over gRPC, unless one is set (L-5, L-11).
CONSUMER_TIMEOUT_MS_MIN: Final = 1_000  # The shortest consumer timeout, except as an `x-` argument or a policy key.
CONSUMER_TIMEOUT_WARNING_PERCENT: Final = 75  # A consumer is reported once it has used this much of its timeout.
TOKEN_MS_DEFAULT: Final = 1_800_000  # The default lifetime of a token.
RESUME_WINDOW_MS: Final = 300_000  # A session can be resumed for this long after its token expires (S-4, S-6).
OLD_TOKEN_GRACE_MS: Final = 300_000  # A replaced token stays valid for at most this long (S-7).
RETRY_WINDOW_MS: Final = 120_000  # A retried call is recognised for this long (G-4).
RETRY_IDS_MAX: Final = 65_536  # The most message ids per session that are remembered for retries (G-4).
RETURN_DELAY_MS_MAX: Final = 7 * 24 * 3_600 * 1000  # The longest delay of a nack.
RETRY_OPERATIONS_MAX: Final = 64  # The most admin operations per session that are remembered for retries (G-4).
IDEMPOTENCY_WINDOW_MS: Final = 300_000  # An idempotency key deduplicates publishes for this long (P-8).
AVOID_NACKER_MS: Final = 10_000  # A nacked message prefers another consumer for this long (N-6).
# With more requeued messages in a queue, a nacked message may go straight back to the same consumer, because every poll
# has to skip all withheld messages.
RETURNED_AVOIDING_MAX: Final = 10_000
ANNOUNCEMENT_MS: Final = 60_000  # Members count each other's waiting consumers for this long (T-8).
POLL_MEMORY_MS: Final = 10_000  # A consumer counts as polling for this long after its last fetch (N-6).
POLL_REPORT_MS: Final = 1_000  # A member reports a polling consumer to the leader at this interval.
POLL_REPORTS_MAX: Final = 100_000  # The most (queue, session) pairs whose last report a member remembers.
# The cached replies of an idle member process are dropped after this time. It exceeds CALL_DEADLINE_S_MAX, so no retry
# comes later.
REQUEST_ORIGIN_IDLE_MS: Final = 300_000
EXPIRIES_PER_TICK_MAX: Final = 1_000  # The most expirations that one Tick command processes.
# The most messages that one command dead-letters or redrives. Each costs a record and 20 to 60 us.
MOVES_PER_COMMAND_MAX: Final = 1_000
# The size of the reply cache per member process (P-9). A reply weighs 1, plus 1 for each delivery in it.
REPLY_WEIGHT_MAX: Final = 1 << 18
REQUEST_ORIGINS_MAX: Final = 1_024  # The most member processes with cached replies. Every restart is a new process.

CALL_DEADLINE_S_DEFAULT: Final = 30.0  # The deadline of a call that sets none (C-4).
CALL_DEADLINE_S_MAX: Final = 60.0  # The longest deadline of a call (C-4).
LEADER_WAIT_S: Final = 5.0  # A call waits this long for a leader (C-2).
SHARE_OF_DEADLINE: Final = 0.9  # A wait ends after this share of the deadline, to leave time for a definite response.
IS_LEADER_WAIT_S: Final = 3.0  # `IsLeaderNode` waits this long for a leader (wire §5 row 1).
CALLS_AT_ONCE_MAX: Final = 30_000  # The most concurrent calls on a member. gRPC rejects further ones at once.
# The default and the largest value of `grpc.max_connections`. Open files may allow fewer.
CLIENT_CONNECTIONS_MAX: Final = 20_000
CLIENT_CONNECTIONS_MIN: Final = 64  # A member does not start unless its open file limit allows this many clients.
CALLS_PER_CONNECTION_MAX: Final = 1_000  # The most concurrent calls on a connection. Further ones wait in the client.
# The most open unauthenticated calls of each kind: login, leader discovery, health and reflection.
UNAUTHENTICATED_CALLS_MAX: Final = 2_500
# The most unauthenticated calls whose request is still arriving. Each may use the memory of the largest request, so
# fewer are allowed if that exceeds MESSAGE_BYTES_MAX.
UNAUTHENTICATED_AWAITED_MAX: Final = 64
UNAUTHENTICATED_REQUEST_S_MAX: Final = 5.0  # The timeout for receiving an unauthenticated request.
# The same timeout under overload. It is no shorter because a busy machine reads late.
UNAUTHENTICATED_REQUEST_S_MIN: Final = 0.5
# The largest unauthenticated request. It may stay in memory for the whole call.
UNAUTHENTICATED_REQUEST_BYTES_MAX: Final = 64 * KIB
LARGE_ANSWER_BYTES: Final = 64 * KIB  # A response above this size counts as large.
LARGE_ANSWERS_PER_SESSION_MAX: Final = 8  # The most large responses that a session may leave unread.
CREDENTIAL_LOOKS_MAX: Final = 3  # How often a call checks a password that others change concurrently.
HAND_OVER_S_MAX: Final = 3.0  # A leader that shuts down has this long to transfer leadership (C-6).
# The default of `grpc.connection_age_s`. Reconnecting rebalances clients after a restart.
CONNECTION_AGE_S_DEFAULT: Final = 300.0
CONNECTION_AGE_S_MAX: Final = 86_400.0  # The largest value of `grpc.connection_age_s`.
# An aged connection stays open this long, so that its last call can finish.
CONNECTION_GRACE_S: Final = CALL_DEADLINE_S_MAX + 10.0
DRAIN_S_DEFAULT: Final = 3.0  # The default of `grpc.drain_s`: how long a stopping member accepts new connections.
DRAIN_S_MAX: Final = 600.0  # The largest value of `grpc.drain_s`.
CALLS_END_S_MAX: Final = 22.0  # After draining, a stopping member waits this long for calls in flight.

# --- Login (U-4, wire §8) ---
PASSWORD_HASHES_AT_ONCE: Final = 2  # The most passwords that a member hashes concurrently.
PASSWORD_HASH_BYTES: Final = 32 * MIB  # The memory of one hash.
PASSWORD_HASH_QUEUE_MAX: Final = 64  # The most passwords that wait to be hashed.
FAILED_LOGINS_PER_MINUTE: Final = 10  # Logins are throttled after this many failures in a minute.
FAILED_LOGIN_BACKOFF_S_MIN: Final = 1.0  # The first login backoff. Each further failure doubles it.
FAILED_LOGIN_BACKOFF_S_MAX: Final = 60.0  # The longest login backoff.
FAILED_LOGIN_TABLE_MAX: Final = 10_000  # The most entries in the table of failed logins.
WRONG_PASSWORDS_KNOWN_MAX: Final = 8  # The most digests of wrong passwords that are kept per user and address.

# --- AMQP ---
AMQP_PORT_DEFAULT: Final = 5672  # The default port of the AMQP listener.
AMQPS_PORT_DEFAULT: Final = 5671  # Its default port with TLS.
MANAGEMENT_PORT_DEFAULT: Final = 15_672  # The default port of the management API.
MANAGEMENT_TLS_PORT_DEFAULT: Final = 15_671  # Its default port with TLS.
AMQP_CONNECTIONS_DEFAULT: Final = 10_000  # The default of `amqp.max_connections`.
AMQP_CONNECTIONS_MAX: Final = 50_000  # The largest value of `amqp.max_connections`.
AMQP_OPEN_FILES_RATIO: Final = 0.4  # AMQP uses at most this fraction of the open files that are left for clients.
AMQP_FRAME_BYTES_MAX: Final = 128 * KIB  # The largest AMQP frame.
AMQP_CHANNELS_MAX: Final = 2_047  # The most channels of a connection.
AMQP_SHARED_CHANNELS: Final = 100_000  # `max_share` of a virtual host refers to this many channels on a member.
AMQP_CONSUMERS_MAX: Final = 50_000  # A member with this many consumers accepts no further AMQP consumer.
AMQP_RESEND_WINDOW: Final = 256  # A producer can resend this many of its latest numbered messages (T-15).
AMQP_HEARTBEAT_S: Final = 60  # The heartbeat timeout that a member proposes.
AMQP_ACK_TIMEOUT_S_DEFAULT: Final = 86_400.0  # The default of `amqp.consumer_timeout_s`.
AMQP_TABLE_DEPTH_MAX: Final = 32  # The deepest nesting of field tables and arrays.
AMQP_PREFETCH_MAX: Final = 65_535  # The most unacked messages of a consumer, also with a prefetch of 0.
AMQP_LOGIN_FRAME_BYTES_MAX: Final = JWT_BYTES_MAX + 8 * KIB  # The largest frame before the login is complete.
AMQP_LOGIN_BYTES_MAX: Final = 32 * KIB  # The most bytes that a client may send before it has logged in.
AMQP_DRAIN_S_DEFAULT: Final = 20.0  # The default of `amqp.drain_s`. It fits into CALLS_END_S_MAX.
AMQP_DRAIN_S_MAX: Final = 86_400.0  # The largest value of `amqp.drain_s`.
AMQP_DRAIN_TURNS_MAX: Final = 10  # The largest value of `amqp.drain_turns`.
AMQP_LOGIN_S_MAX: Final = 10.0  # A client has this long for the TLS handshake and the login together.
AMQP_LOGINS_MAX: Final = 1_024  # The most connections that have not logged in. A further one replaces the oldest.
AMQP_LEADERLESS_S_MAX: Final = 9.0  # A member closes its connections after this long without a leader.
# A client has this long to complete a message, or to commit a transaction, of more than LARGE_ANSWER_BYTES.
# It closes those of workers that resume sooner, because their leases may have only 11 s left (T-16).
RESUMABLE_LEADERLESS_S_MAX: Final = 3.0
AMQP_UNASKED_HEARTBEATS_S: Final = 20.0  # A resuming worker gets heartbeats for this long after its last frame.
# A proxy that restarts resets its connections, which a member cannot tell from a dead worker (T-12, T-16).
RESUME_GRACE_S_DEFAULT: Final = 5.0
RESUME_GRACE_S_MAX: Final = 300  # The longest `resume_grace` of a worker.
AMQP_UPLOAD_S_MAX: Final = 60.0

# --- Replication and storage ---
# A member with less than 1 GiB of memory has smaller buffers than these; see `util/memory_budget.py`.
PENDING_PROPOSAL_BYTES_MAX: Final = 64 * MIB  # The most bytes of pending proposals on a member (Z-1).
FORWARDED_PER_PEER_MAX: Final = 10_000  # The most proposals and reads in flight from one member to the leader.
REJECTED_RETRY_S: Final = 0.05  # The delay before a proposal or read that the leader rejected is retried.
ENTRY_BYTES_MAX: Final = BODY_BYTES_MAX + MESSAGE_OVERHEAD_BYTES + 64 * KIB  # The largest payload of a log entry.
FRAME_BYTES_MAX: Final = ENTRY_BYTES_MAX + 64 * KIB  # The largest peer frame: an entry plus framing.
APPEND_BYTES_MAX: Final = 1 * MIB  # The most bytes in one AppendEntries. A larger entry is sent alone.
LARGE_ENTRY_BYTES_PER_S: Final = 25_000_000  # The assumed rate at which a large entry reaches a follower's disk.
APPEND_ENTRIES_MAX: Final = 1_000  # The most entries in one AppendEntries.
COMMIT_NOTICE_DELAY_S: Final = (
    0.02  # Commit notifications are batched for this long unless a caller at the follower waits.
)
TIMER_S_MIN: Final = 0.001  # The shortest timer, because uvloop rounds timers to milliseconds.
CLOCK_SKEW_MS_MAX: Final = 5_000  # Wall clocks that differ by at most this much agree (L-10).
GROUP_COMMIT_LINGER_S: Final = 0.1  # The longest linger for group commit on a busy member that has to wait for a core.
GROUP_COMMIT_CPU_S: Final = 0.025  # The longest linger in CPU time of the event loop.
WINDOW_ENTRIES_MAX: Final = 4_096  # The most entries in flight to one follower.
WINDOW_BYTES_MAX: Final = 16 * MIB  # The most bytes in flight to one follower.
# The most bytes buffered for the leader. Further proposals wait on the follower.
FORWARD_BUFFER_BYTES_MAX: Final = 16 * MIB
# A peer with a larger write buffer counts as stalled. It holds a window, one large entry and responses.
PEER_WRITE_BUFFER_BYTES_MAX: Final = WINDOW_BYTES_MAX + FRAME_BYTES_MAX + FORWARD_BUFFER_BYTES_MAX
SEGMENT_BYTES: Final = 64 * MIB  # The size of a log segment.
RECENT_ENTRIES_BYTES_MAX: Final = 16 * MIB  # The size of the log tail that is kept in memory.
READ_AHEAD_THREADS: Final = 2  # The number of threads that read message bodies from disk.
# A follower that is silent for longer counts as absent. Until then, it may be loading its state.
FED_HEARD_S_MAX: Final = 10.0
READ_AHEAD_BYTES: Final = 1 * MIB  # The bytes read from disk for a response per event loop turn.
BODY_CACHE_BYTES_MAX: Final = 16 * MIB  # The size of the cache of message bodies.
ENTRY_MAPS_BYTES_MAX: Final = 96 * MIB  # For finding messages that are not delivered in log order; about 20 bytes each.
INSTALL_CHUNK_BYTES: Final = 256 * KIB  # The chunk size of a snapshot transfer.
INSTALL_WINDOW_CHUNKS: Final = 32  # The most chunks of a snapshot in flight to one follower.
INSTALL_RESUME_S: Final = 60.0  # A snapshot transfer resumes if its connection is back within this time.
BACKUP_CHUNK_BYTES: Final = 8 * MIB  # Backups store and compare files in chunks of this size.
BACKUP_READ_BYTES: Final = 1 * MIB  # The most that a member sends to a backup in one response.
BACKUP_MIB_PER_S_DEFAULT: Final = 64  # The default rate limit of a backup.
ORIGINS_MAX: Final = 256  # Ids and positions stay valid through this many restores and recoveries (T-17).
TERM_STARTS_MAX: Final = 256  # A backup can tell a rollback by the state, unless more leaders have been elected since.
BACKUP_IDLE_S_MAX: Final = 300.0  # A member releases the snapshot of a backup that sends no request for this long.
BACKUP_RETRY_S_DEFAULT: Final = 60.0  # A request to a backup store is retried for this long.
BACKUP_RETRY_S_MAX: Final = 100.0  # A longer period could outlast the lock that protects a deletion.
BACKUPS_AT_ONCE_MAX: Final = 2  # The most backups that read from one member at a time.
RESTORE_HEADROOM_BYTES: Final = 2 * SEGMENT_BYTES  # The disk space that a restore needs in addition to the backup.
STATE_CHECK_S: Final = 1.0  # Members compare one slice of their states this often.
INSTALL_RETRY_S: Final = 5.0  # A member without disk space for a snapshot asks again after this time.
INSTALL_SPARE_BYTES: Final = 1 * MIB  # The disk space that a snapshot needs for its metadata files.
CHECKPOINT_ENTRIES_DEFAULT: Final = 100_000  # By default, a checkpoint is written after this many log entries.
CHECKPOINT_LOG_BYTES: Final = 256 * MIB  # A checkpoint is also written after this much log.
# A checkpoint is also written after this much apply time, because a restart replays the entries.
CHECKPOINT_WORK_S: Final = 5.0
CHECKPOINT_VERIFIED_BYTES: Final = 128 * MIB  # A checkpoint verifies about this much of the page files that it reuses.
# A member with a checkpoint of this size verifies the administrator's password before it loads its state. That delays
# the start by one hash, but the hash's 32 MiB do not add to the memory of the state.
CHECKPOINT_LARGE_BYTES: Final = 2 * MIB
CHECKPOINT_SLICE_BYTES: Final = 512 * KIB  # The bytes of a checkpoint that the event loop collects between two writes.
# The entries retained before a checkpoint, so that a short absence needs no snapshot.
LOG_MARGIN_ENTRIES: Final = 10_000
LOG_MARGIN_BYTES: Final = 128 * MIB  # The most log that is retained before a checkpoint while no member lags.
# The most log that a leader retains for an absent member. A restart reads the whole log.
ABSENT_LOG_BYTES_MAX: Final = 1024 * MIB
DEAD_BYTES_MAX: Final = 256 * MIB  # With more garbage in cold files, a checkpoint is written to free it.
SURVEY_RUNS: Final = 4_096  # The runs of live messages that compaction scans per event loop turn.
STREAM_APPENDS_KEPT: Final = 1_024  # After more appends in one turn, a member checks all streams that readers wait for.
SURVEY_FILES: Final = 16  # The cold files that compaction scans per event loop turn.
SCRUB_INTERVAL_S_DEFAULT: Final = 600.0  # The pause between two passes of the scrubber.
SCRUB_INTERVAL_S_MAX: Final = 604_800.0
SCRUB_STEP_BYTES: Final = 1 * MIB  # The chunk size in which a file is scrubbed.
# The disk space that a member may use beyond twice the bytes of queued messages: the log since the last checkpoint, the
# log retained for lagging members, acked messages in cold files, the active segment, the next one, and two partly live
# segments.
DISK_OVERHEAD_BYTES: Final = CHECKPOINT_LOG_BYTES + LOG_MARGIN_BYTES + DEAD_BYTES_MAX + 4 * SEGMENT_BYTES
# The default low watermark of free disk space. The smaller of this and the ratio applies (Z-5).
DISK_LOW_MARK_BYTES_DEFAULT: Final = 1024 * MIB
DISK_LOW_MARK_RATIO_DEFAULT: Final = 0.05  # The default low watermark as a fraction of the disk.
STREAMS_HELD_FACTOR: Final = 3  # Streams stop growing when less than this multiple of the disk watermark is free.
DISK_RECOVERED_FACTOR: Final = 1.1  # The disk alarm clears when this multiple of the watermark is free.
# The lowest disk watermark, because the log needs a segment and its reserve.
DISK_LOW_MARK_BYTES_MIN: Final = 2 * SEGMENT_BYTES
DISK_LOW_MARK_BYTES_MAX: Final = 1024 * 1024 * MIB  # The largest value of `limits.disk_low_mark_bytes`.
DISK_LOW_MARK_RATIO_MIN: Final = 0.001  # The smallest value of `limits.disk_low_mark_ratio`.
DISK_LOW_MARK_RATIO_MAX: Final = 0.5  # The largest value of `limits.disk_low_mark_ratio`.
MEMORY_HIGH_MARK_RATIO_DEFAULT: Final = 0.8  # The default high watermark as a fraction of the process's memory limit.
MEMORY_RECOVERED_FACTOR: Final = 0.95  # The memory alarm clears when usage falls to this fraction of the watermark.
MEMORY_HIGH_MARK_BYTES_MIN: Final = 64 * MIB  # The lowest memory watermark. An idle member uses about this much.
MEMORY_HIGH_MARK_BYTES_MAX: Final = 16 * 1024 * 1024 * MIB  # The largest value of `limits.memory_high_mark_bytes`.
MEMORY_HIGH_MARK_RATIO_MIN: Final = 0.1  # The smallest value of `limits.memory_high_mark_ratio`.
MEMORY_HIGH_MARK_RATIO_MAX: Final = 0.95  # The largest value of `limits.memory_high_mark_ratio`.
MEMORY_PER_BODY_MIN: Final = 16  # This many of the largest bodies must fit below the memory watermark.
PEER_BYTES_PER_S: Final = 125_000_000  # The assumed worst-case network rate between members: 1 Gbit/s.
# The open files reserved for the member itself: 31 peers and their snapshots, 64 unauthenticated connections, 128
# probes, about 200 segment and checkpoint files, and those of any process.
OWN_OPEN_FILES_MAX: Final = 512
OPEN_FILES_MIN: Final = 4_096  # A member with a lower open file limit logs a warning at startup.
# A member logs a warning when it uses more than this fraction of its open file limit.
OPEN_FILES_HIGH_RATIO: Final = 0.9
OPEN_FILES_RECOVERED_RATIO: Final = 0.85  # That warning clears below this fraction.
# A leader with more unsynced log rejects commands, because its disk is slower than the others. At half of this it
# transfers leadership.
UNSYNCED_BYTES_MAX: Final = 128 * MIB
TRANSFER_COOLDOWN_S: Final = 30.0  # The shortest interval between two such leadership transfers.
HEALTH_CHECK_S: Final = 0.5  # A member times its disk and reports its health at this interval (ADR-0037).
DISK_PROBE_S: Final = 2.0  # A member that has synced nothing for this long probes its disk.
DISK_STALLED_S: Final = 6.0  # A member whose sync takes this long is unhealthy.
DISK_HUNG_S: Final = 11.0  # After this long it is not ready, even if the other disks are no better.
RESOURCES_INTERVAL_S: Final = 1.0  # Disk, memory and open files are measured at this interval.
QUEUE_METRIC_SERIES_MAX: Final = 1_000  # The most queues with their own metric series.

# --- Membership ---
CAUGHT_UP_LAG_ENTRIES_MAX: Final = 1_000  # A member that lags by more entries has not caught up.
NOTIFY_REMOVED_S: Final = 10.0  # A removed member receives the log for at most this long, to learn of its removal.
IDENTIFY_S: Final = 5.0  # A new member must prove its identity within this time.
LEADER_CALLS_PER_PEER_MAX: Final = 64  # The most membership requests that one member may have in flight.
LEADER_CALL_BYTES_MAX: Final = 64 * KIB  # The largest membership request or response. The status of all members fits.

# --- HTTP listeners: health, metrics and REST ---
REST_CONNECTIONS_DEFAULT: Final = 2_000  # The default connection limit of each REST port. Further connections get 503.
REST_CONNECTIONS_MAX: Final = 10_000  # The largest value of `rest.max_connections`.
REST_OPEN_FILES_RATIO: Final = 0.25  # REST uses at most this fraction of the open files that are left for clients.
# The extra connections for probes and 503 responses. Beyond them, the oldest is closed.
HTTP_CONNECTIONS_MAX: Final = 128
HTTP_OVERFLOW_S_MIN: Final = 0.5  # Such an extra connection stays open for at least this long.
# The idle timeout of an HTTP connection. It must exceed the proxy's own, or the proxy reuses a closing connection and
# responds with 502. The longest known one is 600 s, of Google's load balancer.
PROXY_KEEP_ALIVE_S: Final = 620
# The time to send a request or read a response. A stalled connection is closed within twice that.
HTTP_STUCK_S: Final = 15
HTTP_TLS_S: Final = 5.0  # The timeout of the TLS handshake.
HTTP_READY_S: Final = 20.0  # `/livez?wait=ready` responds within this time.
HTTP_STOP_S: Final = 2  # At shutdown, HTTP responses in flight get this many whole seconds.

# --- TLS ---
TLS_FILE_BYTES_MAX: Final = 1 * MIB  # The largest certificate, key or CA file. A bundle of public CAs has 0.3 MiB.
TLS_CHECK_S_DEFAULT: Final = 5.0  # The default interval for checking the TLS files for changes.
TLS_EXPIRY_WARNING_S: Final = 14 * 86_400.0  # Warnings start this long before a certificate expires.
# Warnings start only when this fraction of the lifetime is left, if that is later.
TLS_EXPIRY_WARNING_SHARE: Final = 0.2
TLS_EXPIRY_WARNING_INTERVAL_S: Final = 86_400.0  # The expiry warning is repeated at this interval.
TLS_CA_SERIES_MAX: Final = 16  # The most trusted CAs that are shown in logs and metrics.

# --- Ranges of settings ---
CONFIG_FILE_BYTES_MAX: Final = 1 * MIB  # The largest configuration file.
SETTINGS_CHECK_S: Final = 2.0  # The configuration file is checked for changes at this interval.
# A member's status shows this much of the reasons for rejecting a file. Its log has all of them.
SETTINGS_REFUSAL_CHARACTERS_MAX: Final = 4_000
RECOVERY_FILE_BYTES_MAX: Final = 16 * KIB  # The largest recovery file.
RECOVERY_REQUEST_CHARACTERS_MAX: Final = 1_024  # The longest request text in a recovery file.
SECRET_BYTES_MAX: Final = 1 * KIB  # The longest secret or pepper, also when it is read from a file.
SHOWN_VALUE_CHARACTERS_MAX: Final = 64  # An error message shows at most this much of an invalid value.
CLUSTER_ID_BYTES_MAX: Final = 128  # The longest cluster id.
HOST_CHARACTERS_MAX: Final = 253  # The longest host name, as in DNS.
PORT_MAX: Final = 65_535  # The highest port number.
MEMBER_ID_MAX: Final = 65_535  # The highest id of an initial member, which is set by hand.
DRAWN_MEMBER_ID_MIN: Final = 1 << 16  # The lowest random id of a member that joins later.
DRAWN_MEMBER_ID_END: Final = 1 << 48  # Random member ids are below this number.
ADDRESS_CHARACTERS_MAX: Final = HOST_CHARACTERS_MAX + 8  # The longest address, with brackets, colon and port.
MEMBERS_MAX: Final = 31  # The most members. Each costs every other member a connection and a copy of the log.
ELECTION_TIMEOUT_S_MIN: Final = 0.1  # The shortest election timeout. With less, a busy machine never stops electing.
ELECTION_TIMEOUT_S_MAX: Final = 60.0  # The longest election timeout.
HEARTBEAT_S_MIN: Final = 0.01  # The shortest heartbeat interval.
# The fewest heartbeats per election timeout, so that one lost heartbeat causes no election.
HEARTBEATS_PER_ELECTION_MIN: Final = 3
CHECKPOINT_ENTRIES_MIN: Final = 100  # The smallest value of `raft.checkpoint_entries`.
CHECKPOINT_ENTRIES_MAX: Final = 10_000_000  # The largest value of `raft.checkpoint_entries`.
TLS_CHECK_S_MIN: Final = 0.1  # The smallest value of `tls.check_s`.
TLS_CHECK_S_MAX: Final = 3_600.0  # The largest value of `tls.check_s`.
TLS_IDENTITY_BYTES_MAX: Final = 1 * KIB  # The longest value of `tls.peer_identity`.
TOKEN_DURATION_S_MAX: Final = 30 * 86_400.0  # The longest token lifetime.
# The largest value of `sessions.outage_s`. The log remembers ended sessions for this much longer.
STORE_OUTAGE_S_MAX: Final = RESUME_WINDOW_MS / 1000
LEASE_S_MIN: Final = 0.1  # The shortest lease.
LEASE_S_MAX: Final = LEASE_RENEWAL_MS_MAX / 1000  # The longest lease. A longer one could never be renewed.
