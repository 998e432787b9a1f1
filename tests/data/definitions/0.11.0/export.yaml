queues:
  empty:
    routing_keys:
    - empty
    max_messages: 0
    max_attempts: 7
    overflow: drop_oldest
    limits_exclude_unacked: true
    defaults:
      max_attempts: 7
  events:
    routing_keys:
    - events
    max_messages: no limit
    max_attempts: 0
    retention_ms: 1500
    retention_bytes: 1000
    type: stream
    arguments:
      x-queue-type: stream
  lazy:
    routing_keys:
    - lazy
    max_messages: no limit
    max_attempts: 0
    type: classic
    arguments:
      x-queue-mode: lazy
      x-queue-type: classic
  orders:
    routing_keys:
    - a
    - b
    max_messages: 500
    max_bytes: 1048576
    max_attempts: 3
    dead_letters: true
  orders-dlq:
    max_messages: 9
    max_bytes: 1048576
    overflow: drop_oldest
  plain:
    routing_keys:
    - plain
    max_messages: 100000
    max_attempts: 7
    defaults:
      max_messages: 100000
      max_attempts: 7
  tuned:
    routing_keys:
    - tuned
    max_messages: 6
    max_attempts: 0
    overflow: drop_oldest
    limits_exclude_unacked: true
    type: quorum
    arguments:
      x-max-length: 5
      x-queue-type: quorum
  unlimited:
    routing_keys:
    - unlimited
    max_messages: no limit
    max_attempts: 0
    overflow: reject
exchanges:
  shop:
    kind: topic
    durable: true
    bindings:
    - routing_key: orders.#
      queue: orders
policies:
  cap:
    pattern: ^lazy
    apply_to: queues
    definition:
      max-length: 3
roles:
  clerk:
    GetMessages:
      allow:
      - orders*
users:
  sybline:
    roles:
    - ROOT
settings:
  queues.max_bytes: null
  queues.max_attempts: 7
  queues.lease_s: 60
  queues.max_messages: 100000
  sessions.token_duration_s: 1800
vhosts:
  billing:
    limits:
      max_queues: 100
    queues:
      invoices:
        routing_keys:
        - invoices
        max_messages: 40
        max_attempts: 7
        rate_limit: 20
        rate_period_ms: 60000
        defaults:
          max_attempts: 7
    users: {}
