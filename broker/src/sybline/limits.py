"""The bounds that several modules or clients rely on, with their units and the rules they come from.

Numbers with a rule id are part of the contract (docs/internals/rules.md); the others may change.
Nothing here reads configuration: what an operator may change lives in `config/` and is checked against these bounds.
"""

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

# --- requests and answers (Z-1, Z-3) ---
BODY_BYTES_DEFAULT: Final = 4_193_280  # Z-1
# The largest value that the settings allow: half of PENDING_PROPOSAL_BYTES_MAX and half of a segment, so that an idle
# member never has to wait before it takes a large message. While it is replicated, memory has some ten copies.
BODY_BYTES_MAX: Final = 32 * MIB
BODY_BYTES_MIN: Final = 1 * KIB
# Request, frame and response, encoded. A body for which the limit was raised travels alone in a larger one.
MESSAGE_BYTES_MAX: Final = 4_194_304
MESSAGE_OVERHEAD_BYTES: Final = MESSAGE_BYTES_MAX - BODY_BYTES_DEFAULT  # what surrounds one body
METADATA_BYTES_MAX: Final = 16 * KIB  # inbound gRPC metadata, wire §3
# Metadata and requests above their limits are read up to these sizes, only to answer with a reason. gRPC refuses larger
# ones by itself with RESOURCE_EXHAUSTED, which tells clients to try again.
REFUSED_METADATA_BYTES_MAX: Final = 64 * KIB
REFUSED_REQUEST_BYTES_MAX: Final = BODY_BYTES_MAX + MESSAGE_OVERHEAD_BYTES  # less where memory is short; see app.py
ERROR_TEXT_BYTES_MAX: Final = 1 * KIB  # wire §4.2
QUOTED_NAME_CHARACTERS_MAX: Final = 64
FETCH_AMOUNT_MAX: Final = 10_000  # larger amounts count as this one
BATCH_IDS_MAX: Final = 10_000
MESSAGE_ID_BYTES: Final = 16
BATCH_MESSAGES_MAX: Final = 1 << 20  # a position has 20 bits for the number; a request of 4 MiB has fewer messages
MESSAGES_READ_AT_ONCE: Final = 10_000  # of a batch, in some 15 ms, between two turns of the loop
# A run is consecutive messages with the same key and size. Each queue of the key stores it once, in some 6 us. In a
# request full of messages of 100 bytes, each message may be a run.
PUBLISHED_RUNS_MAX: Final = 40_000
BATCH_KEYS_MAX: Final = 10_000  # distinct ones: so that its log entry fits ENTRY_BYTES_MAX
IDEMPOTENCY_KEY_BYTES_MAX: Final = 128
HEADERS_MAX: Final = 100  # of a message
HEADER_NAME_BYTES_MAX: Final = 255
HEADERS_BYTES_MAX: Final = 64 * KIB  # of a message, encoded
HEADER_SETS_MAX: Final = 10_000  # distinct ones of a frame: each is checked by itself, in some 2 us

# --- names (Z-2, wire §8) ---
QUEUE_NAME_BYTES_MAX: Final = 255
DEAD_LETTER_SUFFIX: Final = "-dlq"
USER_NAME_BYTES_MAX: Final = 128
PASSWORD_BYTES_MAX: Final = 1024
ROLE_DOCUMENT_BYTES_MAX: Final = 64 * KIB
ROLE_NAME_BYTES_MAX: Final = 255

# --- counts of things (Z-1) ---
QUEUES_MAX: Final = 10_000
QUEUE_MESSAGES_DEFAULT: Final = 100_000  # of a queue that is created without a limit, unless the settings differ
QUEUE_NUMBER_MAX: Final = (1 << 32) - 1  # the largest limit of a queue for messages and for failed attempts …
QUEUE_BYTES_MAX: Final = (1 << 63) - 1  # … and for bytes
BINDINGS_MAX: Final = 100_000
QUEUES_PER_KEY_MAX: Final = 1_000
USERS_MAX: Final = 10_000
ROLES_MAX: Final = 1_000
ROLES_PER_USER_MAX: Final = 100
SESSIONS_MAX: Final = 100_000
SESSIONS_PER_USER_MAX: Final = 10_000
TOKENS_PER_SESSION_MAX: Final = 64  # S-7
ENDED_SESSIONS_MAX: Final = 250_000  # that logged out and were kept outside the log, until no token of them is left
CONSUMERS_PER_QUEUE_MAX: Final = 10_000
LEASED_PER_CONSUMER_MAX: Final = 100_000
IDEMPOTENCY_KEYS_MAX: Final = 1_000_000  # P-8
ACCESS_LIST_ENTRIES_MAX: Final = 1_000
PRODUCERS_MAX: Final = 100_000  # T-2; of publish streams
PRODUCER_IDLE_MS: Final = 24 * 3_600 * 1000
FRAMES_IN_HAND_MAX: Final = 16  # of one publish stream: read and not confirmed yet …
# … and their bytes, after which the stream is not read: one client must not fill PENDING_PROPOSAL_BYTES_MAX.
FRAMES_IN_HAND_BYTES_MAX: Final = 8 * MIB
UNREAD_BYTES: Final = 1 * MIB  # that a client may send on a stream before the member reads it
# Open streams and waiting fetches of a member: half of CALLS_AT_ONCE_MAX, so that other calls find room.
LONG_CALLS_MAX: Final = 5_000
LONG_CALLS_PER_USER_MAX: Final = 2_500  # of these calls
FETCH_WAIT_MS_MAX: Final = 20_000  # `syb-wait-ms`; below the time-outs that proxies have for a silent call
STREAM_KEEPALIVE_S: Final = 5.0  # between a consumer's keepalives; far below the idle timeouts of proxies
STREAM_AGE_S_MAX: Final = 3_600.0  # an older stream delivers no more messages, even if connections may become older
# The session of a consume stream ends with the stream, unless the member dies. A stream may reach STREAM_AGE_S_MAX,
# give or take a tenth. After that, consumers may work on its messages for LEASE_RENEWAL_MS_MAX.
STREAM_SESSION_MS: Final = 3 * 3_600 * 1000

# --- times ---
CLIENT_PING_MS_MIN: Final = 10_000  # between keepalive pings of a client, as in gRPC for Go
LEASE_MS_DEFAULT: Final = 300_000  # NODE_TTL
LEASE_RENEWAL_MS_MAX: Final = 3_600_000  # L-5, from the first fetch
TOKEN_MS_DEFAULT: Final = 1_800_000
RESUME_WINDOW_MS: Final = 300_000  # S-4, S-6
OLD_TOKEN_GRACE_MS: Final = 300_000  # S-7
RETRY_WINDOW_MS: Final = 120_000  # G-4
RETRY_IDS_MAX: Final = 65_536  # G-4, per session
RETURN_DELAY_MS_MAX: Final = 7 * 24 * 3_600 * 1000  # of messages that a consumer gives back for later
RETRY_OPERATIONS_MAX: Final = 64  # G-4, admin operations per session
IDEMPOTENCY_WINDOW_MS: Final = 300_000  # P-8
AVOID_NACKER_MS: Final = 10_000  # N-6
# With more returned messages in a queue, a nacked message may come back to the same consumer at once, because each poll
# has to pass over all messages that are withheld.
RETURNED_AVOIDING_MAX: Final = 10_000
POLL_MEMORY_MS: Final = 10_000  # N-6
POLL_REPORT_MS: Final = 1_000  # how often a member tells the leader of one poller
POLL_REPORTS_MAX: Final = 100_000  # (queue, session) pairs whose last report a member remembers
REQUEST_ORIGIN_IDLE_MS: Final = 300_000  # > CALL_DEADLINE_S_MAX: no retry can come later
EXPIRIES_PER_TICK_MAX: Final = 1_000  # bounds the work of one Tick command
MOVES_PER_COMMAND_MAX: Final = 1_000  # to or from dead letters: each costs a record and 20 to 60 us
# For each process, the first replies that are remembered (P-9). Each counts as 1, and 1 more for each delivery in it.
REPLY_WEIGHT_MAX: Final = 1 << 18
REQUEST_ORIGINS_MAX: Final = 1_024  # processes with kept replies; each start of a member is one

CALL_DEADLINE_S_DEFAULT: Final = 30.0  # C-4
CALL_DEADLINE_S_MAX: Final = 60.0
LEADER_WAIT_S: Final = 5.0  # C-2
# The share of a call's time after which a wait ends, so that there is time left to send a definite answer.
SHARE_OF_DEADLINE: Final = 0.9
IS_LEADER_WAIT_S: Final = 3.0  # wire §5 row 1
CALLS_AT_ONCE_MAX: Final = 10_000  # per member; gRPC refuses more at once
CLIENT_CONNECTIONS_MAX: Final = 10_000  # or as many as open files allow; further ones are closed at once
CLIENT_CONNECTIONS_MIN: Final = 64
CALLS_PER_CONNECTION_MAX: Final = 1_000  # further ones wait in their client
# Open calls without a session, for each kind: logins, finding the leader, health and reflection.
STRANGERS_CALLS_MAX: Final = 2_500
# Calls of all these kinds whose request has not arrived completely. Each may take the memory of the largest request, so
# there are fewer if that is larger than MESSAGE_BYTES_MAX.
STRANGERS_AWAITED_MAX: Final = 64
STRANGERS_REQUEST_S_MAX: Final = 5.0  # the longest wait for their requests; normal ones are quick
STRANGERS_REQUEST_S_MIN: Final = 0.5  # the shortest, if there are too many: a busy machine reads late
STRANGERS_REQUEST_BYTES_MAX: Final = 64 * KIB  # it may be kept for as long as the call lasts
LARGE_ANSWER_BYTES: Final = 64 * KIB  # above it an answer takes a place …
LARGE_ANSWERS_PER_SESSION_MAX: Final = 8  # … of which a session has so many, until it has read it
CREDENTIAL_LOOKS_MAX: Final = 3  # by one call, while others change the same password
HAND_OVER_S_MAX: Final = 3.0  # C-6: a leader that stops has so long to hand over
# Clients spread over members again after a restart, because connections end …
CONNECTION_AGE_S_DEFAULT: Final = 300.0
CONNECTION_AGE_S_MAX: Final = 86_400.0
CONNECTION_GRACE_S: Final = CALL_DEADLINE_S_MAX + 10.0  # … when their last call has: it gets all the time it may take
# A member that stops takes new connections for so long …
DRAIN_S_DEFAULT: Final = 3.0
DRAIN_S_MAX: Final = 600.0
CALLS_END_S_MAX: Final = 22.0  # … then it waits so long for calls under way …
HOLD_ANSWERS_S_MAX: Final = 1.0  # … and so long until clients send no more calls …
PORT_CLOSES_S_MAX: Final = 1.0  # … and so long until the port is closed

# --- login (U-4, wire §8) ---
PASSWORD_HASHES_AT_ONCE: Final = 2
PASSWORD_HASH_QUEUE_MAX: Final = 64
FAILED_LOGINS_PER_MINUTE: Final = 10
FAILED_LOGIN_BACKOFF_S_MIN: Final = 1.0  # the first; each further failure doubles it
FAILED_LOGIN_BACKOFF_S_MAX: Final = 60.0
FAILED_LOGIN_TABLE_MAX: Final = 10_000
WRONG_PASSWORDS_KNOWN_MAX: Final = 8  # of a user from an address, as digests

# --- replication ---
PENDING_PROPOSAL_BYTES_MAX: Final = 64 * MIB  # Z-1, per member
FORWARDED_PER_PEER_MAX: Final = 10_000  # proposals and reads in flight from one member
REFUSED_RETRY_S: Final = 0.05  # until a proposal or read that the leader refused is sent to it again
# One log entry's payload.
ENTRY_BYTES_MAX: Final = BODY_BYTES_MAX + MESSAGE_OVERHEAD_BYTES + 64 * KIB
FRAME_BYTES_MAX: Final = ENTRY_BYTES_MAX + 64 * KIB  # one peer frame: an entry plus framing
APPEND_BYTES_MAX: Final = 1 * MIB  # entries per AppendEntries; a larger single entry travels alone
LARGE_ENTRY_BYTES_PER_S: Final = 25_000_000  # how fast one reaches a follower's disk; see raft/replicator.py
APPEND_ENTRIES_MAX: Final = 1_000  # RAFT_BATCH_LIMIT
# The news of commits is collected for so long if no caller at the follower waits for it.
NEWS_S: Final = 0.02
TIMER_S_MIN: Final = 0.001  # uvloop rounds the times of its timers to milliseconds
GATHER_S: Final = 0.012  # the longest wait of commands for company, at a busy member
WINDOW_ENTRIES_MAX: Final = 4_096  # in flight per follower
WINDOW_BYTES_MAX: Final = 16 * MIB
FORWARD_BUFFER_BYTES_MAX: Final = 16 * MIB  # unsent to the leader; above it proposals wait here
# Above it the peer counts as stalled: a window with a large entry at its end, and answers besides.
PEER_WRITE_BUFFER_BYTES_MAX: Final = WINDOW_BYTES_MAX + FRAME_BYTES_MAX + FORWARD_BUFFER_BYTES_MAX
SEGMENT_BYTES: Final = 64 * MIB
RECENT_ENTRIES_BYTES_MAX: Final = 16 * MIB  # log tail kept in memory
READ_AHEAD_THREADS: Final = 2
FED_HEARD_S_MAX: Final = 10.0  # a leader does not wait for a follower that was silent for longer: it may load its state
READ_AHEAD_BYTES: Final = 1 * MIB  # from disk for an answer, between two turns of the loop
BODY_CACHE_BYTES_MAX: Final = 16 * MIB
INSTALL_CHUNK_BYTES: Final = 256 * KIB
INSTALL_RETRY_S: Final = 5.0  # a member without room for an image asks for one again
INSTALL_SPARE_BYTES: Final = 1 * MIB  # of disk beside an image, for the files that name it
CHECKPOINT_ENTRIES_DEFAULT: Final = 100_000  # SNAPSHOT_THRESHOLD
CHECKPOINT_LOG_BYTES: Final = 256 * MIB  # or this much log, whichever comes first
CHECKPOINT_WORK_S: Final = 5.0  # or entries that took so long to apply, because a restart applies them again
CHECKPOINT_SLICE_BYTES: Final = 512 * KIB  # collected on the loop between two of its writes
LOG_MARGIN_ENTRIES: Final = 10_000  # kept before a checkpoint, so a short absence needs no image
LOG_MARGIN_BYTES: Final = 128 * MIB  # or this much log, whichever is less
DEAD_BYTES_MAX: Final = 256 * MIB  # not needed in cold files; with more, a checkpoint is written, which frees them
SURVEY_RUNS: Final = 4_096  # of needed messages, looked at in one turn of the loop
SURVEY_FILES: Final = 16  # cold files, looked at in one turn of the loop
SCRUB_STEP_BYTES: Final = 1 * MIB  # of a cold file, read again in one piece
# A member may store so much beyond twice the bytes of waiting messages: log since the last checkpoint, log kept for
# members that lag, settled messages in cold files, the segment that is written, the next one, and two segments that are
# needed only in part.
DISK_OVERHEAD_BYTES: Final = CHECKPOINT_LOG_BYTES + LOG_MARGIN_BYTES + DEAD_BYTES_MAX + 4 * SEGMENT_BYTES
DISK_LOW_MARK_BYTES_DEFAULT: Final = 1024 * MIB  # Z-5, or the ratio, whichever is smaller
DISK_LOW_MARK_RATIO_DEFAULT: Final = 0.05
DISK_RECOVERED_FACTOR: Final = 1.1  # a full disk counts as full until so many times the mark are free
DISK_LOW_MARK_BYTES_MIN: Final = 2 * SEGMENT_BYTES  # the log needs a segment and its reserve to go on
DISK_LOW_MARK_BYTES_MAX: Final = 1024 * 1024 * MIB
DISK_LOW_MARK_RATIO_MIN: Final = 0.001
DISK_LOW_MARK_RATIO_MAX: Final = 0.5
MEMORY_HIGH_MARK_RATIO_DEFAULT: Final = 0.8  # of what the process may use before it is ended
MEMORY_RECOVERED_FACTOR: Final = 0.95  # full memory counts as full until only this share of the mark is used
MEMORY_HIGH_MARK_BYTES_MIN: Final = 64 * MIB  # an idle member takes about as much
MEMORY_HIGH_MARK_BYTES_MAX: Final = 16 * 1024 * 1024 * MIB
MEMORY_HIGH_MARK_RATIO_MIN: Final = 0.1
MEMORY_HIGH_MARK_RATIO_MAX: Final = 0.95
MEMORY_PER_BODY_MIN: Final = 16  # so many of the largest bodies must fit below the mark: see BODY_BYTES_MAX
PEER_BYTES_PER_S: Final = 125_000_000  # of the network, in the worst case: 1 Gbit/s
# Files and connections of a member besides its clients: 31 peers and their images, 64 connections of strangers and 128
# of probes, about 200 segments and checkpoint files, and those that every process has.
OWN_OPEN_FILES_MAX: Final = 512
OPEN_FILES_MIN: Final = 4_096  # a member that may open fewer logs a warning at its start
OPEN_FILES_HIGH_RATIO: Final = 0.9  # of what the system allows; with more, a member logs a warning
OPEN_FILES_RECOVERED_RATIO: Final = 0.85
# With more, a leader refuses commands, because its disk is slower than the others. With half of it, it hands over.
UNSYNCED_BYTES_MAX: Final = 128 * MIB
HAND_OVER_AGAIN_S: Final = 30.0
RESOURCES_INTERVAL_S: Final = 1.0  # how often disk, memory and open files are measured
QUEUE_METRIC_SERIES_MAX: Final = 1_000

# --- membership ---
# A member that lacks more entries of the leader's log has not caught up.
CAUGHT_UP_LAG_ENTRIES_MAX: Final = 1_000
TELL_REMOVED_S: Final = 10.0  # a removed member gets the log for so long at most, to learn of its removal
IDENTIFY_S: Final = 5.0  # a new member must prove its identity within this time
LEADER_CALLS_PER_PEER_MAX: Final = 64  # requests about the membership that one member may have open
# The largest such request or answer. A view of all members fits.
LEADER_CALL_BYTES_MAX: Final = 64 * KIB

# --- the HTTP listeners: health, metrics and REST ---
REST_CONNECTIONS_DEFAULT: Final = 2_000  # on each port that serves REST; further ones get 503
REST_CONNECTIONS_MAX: Final = 10_000
REST_OPEN_FILES_RATIO: Final = 0.25  # the most that REST takes of the open files that are left for clients
HTTP_CONNECTIONS_MAX: Final = 128  # beyond those, for probes and for the 503; with more the oldest is closed …
HTTP_OVERFLOW_S_MIN: Final = 0.5  # … after it has had this long
# An idle connection must outlast the proxy's own idle timeout, or the proxy reuses it while it is being closed and
# responds with 502. The longest known one is 600 s, of Google's load balancer.
PROXY_KEEP_ALIVE_S: Final = 620
HTTP_STUCK_S: Final = 15  # to send a request or to read a response; the connection is closed after twice that at most
HTTP_TLS_S: Final = 5.0  # for the handshake
HTTP_READY_S: Final = 20.0  # /livez?wait=ready answers by then
HTTP_STOP_S: Final = 2  # whole seconds, for answers under way

# --- TLS ---
TLS_FILE_BYTES_MAX: Final = 1 * MIB  # of certificates, keys and CAs; a bundle of public CAs has 0.3
TLS_CHECK_S_DEFAULT: Final = 5.0  # between two checks of the files
TLS_EXPIRY_WARNING_S: Final = 14 * 86_400.0  # before a certificate ends …
TLS_EXPIRY_WARNING_SHARE: Final = 0.2  # … or with so much of its time left, whichever is later
TLS_EXPIRY_WARNING_INTERVAL_S: Final = 86_400.0
TLS_CA_SERIES_MAX: Final = 16  # trusted CAs shown in logs and metrics

# --- settings: what an operator may choose ---
CONFIG_FILE_BYTES_MAX: Final = 1 * MIB
SETTINGS_CHECK_S: Final = 2.0  # between two checks of the configuration file
# A member reports so much of the reasons; its log has all of them.
SETTINGS_REFUSAL_CHARACTERS_MAX: Final = 4_000
RECOVERY_FILE_BYTES_MAX: Final = 16 * KIB
RECOVERY_REQUEST_CHARACTERS_MAX: Final = 1_024
SECRET_BYTES_MAX: Final = 1 * KIB  # a shared secret or pepper, also in a file of its own
SHOWN_VALUE_CHARACTERS_MAX: Final = 64  # of a refused value in an error line
CLUSTER_ID_BYTES_MAX: Final = 128
HOST_CHARACTERS_MAX: Final = 253  # DNS
PORT_MAX: Final = 65_535
MEMBER_ID_MAX: Final = 65_535  # of the first members of a cluster, which are numbered by hand …
DRAWN_MEMBER_ID_MIN: Final = 1 << 16  # … those that join later draw a number from here …
DRAWN_MEMBER_ID_END: Final = 1 << 48  # … below this
ADDRESS_CHARACTERS_MAX: Final = HOST_CHARACTERS_MAX + 8  # brackets, colon and port
MEMBERS_MAX: Final = 31  # each costs every other one a connection and a copy of the log
ELECTION_TIMEOUT_S_MIN: Final = 0.1  # with less, a busy machine never stops electing
ELECTION_TIMEOUT_S_MAX: Final = 60.0
HEARTBEAT_S_MIN: Final = 0.01
HEARTBEATS_PER_ELECTION_MIN: Final = 3  # one lost heartbeat must not cost the leadership
CHECKPOINT_ENTRIES_MIN: Final = 100
CHECKPOINT_ENTRIES_MAX: Final = 10_000_000
TLS_CHECK_S_MIN: Final = 0.1
TLS_CHECK_S_MAX: Final = 3_600.0
TLS_IDENTITY_BYTES_MAX: Final = 1 * KIB
TOKEN_DURATION_S_MAX: Final = 30 * 86_400.0
STORE_OUTAGE_S_MAX: Final = RESUME_WINDOW_MS / 1000  # the log remembers ended sessions for so much longer
LEASE_S_MIN: Final = 0.1
LEASE_S_MAX: Final = LEASE_RENEWAL_MS_MAX / 1000  # a longer one could never be renewed
