# Written by `python -m tests.upgrades.stored 89f4142b9`.
release: 0.11.0
commit: 89f4142b9
state_version: 11
written_ms: 1799414042942
members:
  1:
    checkpoint_index: 230
    last_index: 409
    digest: e87c62d142d9df6c26a4e3e7118a9bae2614663fc94249e41bb792a95a49f0b8
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000007-0000000003, log-0000000009, log-0000000010, log-0000000011]
  2:
    checkpoint_index: 233
    last_index: 409
    digest: e87c62d142d9df6c26a4e3e7118a9bae2614663fc94249e41bb792a95a49f0b8
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000007-0000000003, log-0000000010, log-0000000011]
  3:
    checkpoint_index: 233
    last_index: 409
    digest: e87c62d142d9df6c26a4e3e7118a9bae2614663fc94249e41bb792a95a49f0b8
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000007-0000000003, log-0000000010, log-0000000011]
backups:
  plain: [20270108T131352Z-412]
  encrypted: [20270108T131353Z-416]
reads:
- method: Queues.GetQueue
  request: {name: old-orders}
  answer:
    queue:
      name: old-orders
      routing_keys: [old-orders, old-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 3, leased: 3, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
  restored:
    queue:
      name: old-orders
      routing_keys: [old-orders, old-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 6, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 4}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-orders, page_size: 1000}
  answer:
    messages:
    - id: 10485761
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: old-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413960993
    - id: 10485762
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: 3dab2ce521faff7f8cd23216d189599b
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 3dab2ce521faff7f8cd23216d189599b
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 3dab2ce521faff7f8cd23216d189599b
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
  restored:
    messages:
    - id: 10485761
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: old-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413960993
    - id: 10485762
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485763
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485764
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413960993
- method: Accounts.ListSessions
  request: {username: old-worker}
  answer:
    sessions:
    - id: 3dab2ce521faff7f8cd23216d189599b
      username: old-worker
      held:
      - {queue: old-orders, messages: 3, vhost: /}
    total: 1
  restored: {}
- method: Queues.GetQueue
  request: {name: old-failing}
  answer:
    queue:
      name: old-failing
      routing_keys: [old-failing]
      limits: {messages: 10000, deliveries: 1}
      dead_letter_queue: old-failing-dlq
      access: {}
      counts: {}
      totals:
        published: 2
        delivered: 2
        returned: 1
        dead_lettered: {delivery_limit: 1, discarded: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 1}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 1}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-failing, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: old-failing-dlq}
  answer:
    queue:
      name: old-failing-dlq
      limits: {messages: 10000}
      dead_letters_of: old-failing
      access: {}
      counts: {ready: 2, bytes: 19, dead_letters: 2, error_text_bytes: 1529}
      totals: {moved_in: 2}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {max_messages: 10000}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-failing-dlq, page_size: 1000}
  answer:
    messages:
    - id: 19922944
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: old-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799413963221
        last_failed_ms: 1799413963221
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799413963221}
      destination: {routing_key: old-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799413963221
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799413963281
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799413963281}
      destination: {routing_key: old-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799413963281
- method: Queues.GetQueue
  request: {name: old-once}
  answer:
    queue:
      name: old-once
      routing_keys: [old-once]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 1, bytes: 11}
      totals: {published: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-once, page_size: 1000}
  answer:
    messages:
    - id: 28311552
      state: MESSAGE_STATE_READY
      body: stored once
      size: 11
      destination: {routing_key: old-once}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413962993
- method: Queues.GetQueue
  request: {name: old-allowed}
  answer:
    queue:
      name: old-allowed
      routing_keys: [old-allowed]
      limits: {messages: 10000, deliveries: 100}
      access:
        producers: [old-ann]
      counts: {}
      totals: {}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-allowed, page_size: 1000}
  answer:
    messages: []
- method: Accounts.ListUsers
  request: {prefix: old-ann, password_hashes: true}
  answer:
    users:
    - name: old-ann
      roles: [old-sender]
      sessions: 2
      password_hash: $scrypt$ln=15,r=8,p=3$/9jla484LIlly/Uw5cNXKg$X9xgken50XoroYJ7o1bNniclrft3QKROy2TXF3qUmQE
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$/9jla484LIlly/Uw5cNXKg$X9xgken50XoroYJ7o1bNniclrft3QKROy2TXF3qUmQE
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Accounts.ListRoles
  request: {prefix: old}
  answer:
    roles:
    - name: old-reader
      rights:
      - action: GetMessages
        allow: [a*]
    - name: old-sender
      rights:
      - action: SubmitMessage
        allow: [old-allowed]
      - action: ChangePassword
        allow: ['*']
      users: 1
    total: 2
- method: Queues.GetQueue
  request: {name: old-framed}
  answer:
    queue:
      name: old-framed
      routing_keys: [old-framed]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 1, delayed: 1, bytes: 28, error_text_bytes: 1522}
      totals: {published: 2, delivered: 1, returned: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-framed, page_size: 1000}
  answer:
    messages:
    - id: 45088768
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: old-framed}
      ready_at_ms: 1799500368090
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413967993
    - id: 45088769
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: old-framed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
- method: Admin.ListSettings
  answer:
    settings:
    - {name: queues.bytes, source: SETTING_SOURCE_LEADER}
    - {name: queues.deliveries, source: SETTING_SOURCE_LEADER}
    - {name: queues.lease_s, value: '3006', source: SETTING_SOURCE_ADMINISTRATOR}
    - {name: queues.messages, value: '100000', source: SETTING_SOURCE_LEADER}
    - {name: sessions.token_duration_s, value: '86400', source: SETTING_SOURCE_LEADER}
- method: Queues.GetQueue
  request: {name: old-features}
  answer:
    queue:
      name: old-features
      routing_keys: [old-features]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 4, delayed: 1, bytes: 63, scheduled: 1, blocked: 1}
      totals: {published: 6, delivered: 1, returned: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, message_ttl_ms: 777600000, max_priority: 5, retry_delay_ms: 86400000, retry_delay_max_ms: 172800000}
      definition:
        durable: true
        options: {message_ttl_ms: 777600000, max_priority: 5, retry_delay_ms: 86400000, retry_delay_max_ms: 172800000}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-features, page_size: 1000}
  answer:
    messages:
    - id: 51380224
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: old-features}
      ready_at_ms: 1799501621618
      expires_at_ms: 1800191568124
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413967993
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799586768168
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800191568178
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799673168185
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799413967993
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800191568195
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800191568202
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
- method: Exchanges.ListExchanges
  request: {prefix: old}
  answer:
    exchanges:
    - {name: old-topic, kind: EXCHANGE_KIND_TOPIC, alternate: old-unrouted, bindings: 2, effective_alternate: old-unrouted}
    - {name: old-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: old-x-delayed, kind: EXCHANGE_KIND_FANOUT, durable: true, delayed: true, messages_delayed: 1, holding_queue: amq.delayed.old-x-delayed}
    - {name: old-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: old-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    total: 5
- method: Exchanges.ListBindings
  request: {exchange: old-topic}
  answer:
    bindings:
    - {exchange: old-topic, routing_key: eu.*, queue: old-routed}
    - {exchange: old-topic, routing_key: us.#, destination_exchange: old-unrouted}
- method: Queues.GetQueue
  request: {name: old-routed}
  answer:
    queue:
      name: old-routed
      routing_keys: [old-routed]
      limits: {messages: 1}
      access: {}
      counts: {ready: 1, bytes: 15}
      totals:
        published: 2
        dead_lettered: {overflow: 1}
      options: {max_messages: 1, max_bytes: 0, max_attempts: 0, overflow: drop_oldest, dead_letter_exchange: old-unrouted}
      definition:
        durable: true
        options: {max_messages: 1, overflow: drop_oldest, dead_letter_exchange: old-unrouted}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-routed, page_size: 1000}
  answer:
    messages:
    - id: 69206016
      state: MESSAGE_STATE_READY
      body: sent to eu.kept
      size: 15
      destination: {exchange: old-topic, routing_key: eu.kept}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
- method: Queues.GetQueue
  request: {name: old-routed-dead}
  answer:
    queue:
      name: old-routed-dead
      routing_keys: [old-routed-dead]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 30, dead_letters: 1}
      totals: {published: 1, moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-routed-dead, page_size: 1000}
  answer:
    messages:
    - id: 68157440
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: old-routed
        reason: overflow
        last_failed_ms: 1799413968304
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799413968304}
      destination: {exchange: old-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413968304
    - id: 70254592
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: old-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413967993
- method: Queues.GetQueue
  request: {name: old-parking}
  answer:
    queue:
      name: old-parking
      routing_keys: [old-parking]
      limits: {messages: 100000}
      access: {}
      counts: {waiting: 1, bytes: 6}
      totals: {published: 1, delivered: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: old-missing}
      definition:
        durable: true
        options: {dead_letter_exchange: old-missing}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-parking, page_size: 1000}
  answer:
    messages:
    - id: 72351744
      state: MESSAGE_STATE_WAITING
      body: parked
      size: 6
      destination: {routing_key: old-parking}
      job_state: failed
      failed_attempts: 0
      at_ms: 1799413967993
- method: Queues.GetQueue
  request: {name: old-owned}
  answer:
    queue:
      name: old-owned
      routing_keys: [old-owned]
      limits: {messages: 100000}
      access: {}
      counts: {}
      totals: {}
      owner: {name: a controller, data: its note}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Accounts.ListUsers
  request: {prefix: old-owned}
  answer:
    users:
    - name: old-owned
      roles: [user.old-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-owned
      roles: [DENY, user.old-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Vhosts.ListClaims
  answer:
    claims:
    - name: old-owned
      owner: {name: a controller, data: its note}
    - name: recent-owned
      owner: {name: a controller, data: its note}
- method: Queues.GetQueue
  request: {name: old-amqp}
  answer:
    queue:
      name: old-amqp
      routing_keys: [old-amqp]
      limits: {messages: 50}
      access: {}
      counts: {ready: 1, bytes: 2}
      totals: {published: 1}
      options: {max_messages: 50, max_bytes: 0, max_attempts: 0, overflow: drop_oldest, limits_exclude_unacked: true}
      definition:
        type: classic
        durable: true
        arguments: '{"x-max-length":50}'
        options: {}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-amqp, page_size: 1000}
  answer:
    messages:
    - id: 83886080
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: old-amqp}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413968993
- method: Vhosts.ListVhosts
  answer:
    vhosts:
    - name: /
      is_default: true
      limits: {}
      queues: 48
      bytes: 11650
    - name: old-tenant
      description: a tenant
      tags: [eu]
      limits: {max_queues: 9}
      queues: 1
      bytes: 11
    - name: recent-tenant
      description: a tenant
      tags: [eu]
      limits: {max_queues: 9}
      queues: 1
      bytes: 11
- method: Vhosts.ListPolicies
  metadata: {syb-vhost: old-tenant}
  answer:
    policies:
    - {name: limits, pattern: ^in, apply_to: all, definition: '{"max-length": 77}'}
    - {name: limits, pattern: ^in, apply_to: all, definition: '{"max-length-bytes": 7777}', operator: true}
- method: Accounts.ListUsers
  request: {prefix: old-bob}
  metadata: {syb-vhost: old-tenant}
  answer:
    users:
    - name: old-bob
      tags: [monitoring]
      vhosts: [old-tenant]
      permissions: {configure: ^$, write: ^in, read: .*}
      topic_permissions:
      - {exchange: amq.topic, write: ^eu, read: .*}
      identities:
      - {issuer: 'https://login.invalid', subject: old-bob}
    total: 1
    pepper_ids: ['']
- method: Queues.GetQueue
  request: {name: inbox}
  metadata: {syb-vhost: old-tenant}
  answer:
    queue:
      name: inbox
      routing_keys: [inbox]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 11}
      totals: {published: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      policy: limits
      operator_policy: limits
      effective_options: {max_messages: 77, max_bytes: 7777, max_attempts: 0}
      option_sources: {max_bytes: operator policy, max_messages: policy}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: inbox, page_size: 1000}
  metadata: {syb-vhost: old-tenant}
  answer:
    messages:
    - id: 92274688
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413968993
- method: Exchanges.ListBindings
  request: {queue: old-matched}
  answer:
    bindings:
    - {exchange: old-x-hash, routing_key: '3', queue: old-matched}
    - {exchange: old-x-headers, queue: old-matched, arguments: '{"kind":"pdf","x-match":"all"}'}
- method: Queues.GetQueue
  request: {name: old-matched}
  answer:
    queue:
      name: old-matched
      routing_keys: [old-matched]
      limits: {messages: 100000}
      access: {}
      counts: {}
      totals: {}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-matched, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: old-events}
  answer:
    queue:
      name: old-events
      routing_keys: [old-events]
      limits: {messages: 4294967295}
      access: {}
      counts: {bytes: 35, retained: 5}
      totals: {published: 5}
      options: {max_messages: 4294967295, max_bytes: 0, max_attempts: 0, retention_ms: 2592000000}
      definition:
        type: stream
        durable: true
        options: {retention_ms: 2592000000}
        defaults: {}
      stream:
        next_offset: 5
        first_ms: 1799413970488
        readers: 1
        slowest_reader: {name: billing, offset: 2, lag: 3}
- method: Queues.PeekMessages
  request: {name: old-events, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: event 0
      size: 7
      headers:
        texts: {number: '0'}
      destination: {routing_key: old-events}
      at_ms: 1799413970488
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: old-events}
      at_ms: 1799413970514
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: old-events}
      at_ms: 1799413970533
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: old-events}
      at_ms: 1799413970560
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: old-events}
      at_ms: 1799413970583
- method: Queues.ListReaders
  request: {name: old-events}
  answer:
    readers:
    - {name: billing, offset: 2, lag: 3}
- method: Queues.GetQueue
  request: {name: old-paused}
  answer:
    queue:
      name: old-paused
      routing_keys: [old-paused]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 17}
      totals: {published: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 9}
      definition:
        durable: true
        options: {paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 9}
        defaults: {max_messages: 100000}
      flow: {held_by: paused}
- method: Queues.PeekMessages
  request: {name: old-paused, page_size: 1000}
  answer:
    messages:
    - id: 119537664
      state: MESSAGE_STATE_READY
      body: held by the pause
      size: 17
      destination: {routing_key: old-paused}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413969993
- method: Queues.GetQueue
  request: {name: old-limited}
  answer:
    queue:
      name: old-limited
      routing_keys: [old-limited]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 32}
      totals: {published: 3, delivered: 1, acked: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
      definition:
        durable: true
        options: {rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
        defaults: {max_messages: 100000}
      flow: {held_by: rate_limit, backlog: 1}
- method: Queues.PeekMessages
  request: {name: old-limited, page_size: 1000}
  answer:
    messages:
    - id: 123731968
      state: MESSAGE_STATE_READY
      body: gets the last token
      size: 19
      destination: {routing_key: old-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413969993
    - id: 124780544
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: old-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413969993
- method: Queues.GetQueue
  request: {name: old-unique}
  answer:
    queue:
      name: old-unique
      routing_keys: [old-unique]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 11, unique_keys: 1, max_unique_keys: 2000000}
      totals: {published: 1, duplicates: 0}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, unique_until: ack}
      definition:
        durable: true
        options: {unique_until: ack}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-unique, page_size: 1000}
  answer:
    messages:
    - id: 130023424
      state: MESSAGE_STATE_READY
      body: has the key
      size: 11
      headers:
        texts: {x-deduplication-header: invoice-7}
      destination: {routing_key: old-unique}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413969993
- method: Queues.ListGroupExceptions
  request: {name: old-tenants}
  answer:
    groups:
    - group: noisy
      options: {paused: true}
      messages: 1
    total: 1
- method: Queues.GetQueue
  request: {name: old-tenants}
  answer:
    queue:
      name: old-tenants
      routing_keys: [old-tenants]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 16, blocked: 1}
      totals: {published: 2}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, group_rate_limit: 5, group_rate_period_ms: 86400000}
      definition:
        durable: true
        options: {group_rate_limit: 5, group_rate_period_ms: 86400000}
        defaults: {max_messages: 100000}
      flow: {backlog: 1, group_exceptions: 1, paused_groups: 1}
- method: Queues.PeekMessages
  request: {name: old-tenants, page_size: 1000}
  answer:
    messages:
    - id: 135266304
      state: MESSAGE_STATE_BLOCKED
      body: of noisy
      size: 8
      destination: {routing_key: old-tenants}
      group: noisy
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413970993
    - id: 136314880
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: old-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413970993
- method: Queues.ListSchedules
  request: {name: old-periodic}
  answer:
    schedules:
    - {queue: old-periodic, name: nightly, last_run_at_ms: 1799413970188, next_run_at_ms: 1799500371188, runs: 1, status: on_time}
    - {queue: old-periodic, name: paused, last_run_at_ms: 1799413970188, next_run_at_ms: 1799500371188, runs: 1, paused: true, status: paused}
    total: 2
- method: Queues.GetQueue
  request: {name: old-periodic}
  answer:
    queue:
      name: old-periodic
      routing_keys: [old-periodic]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 13}
      totals: {published: 2}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-periodic, page_size: 1000}
  answer:
    messages:
    - id: 138412032
      state: MESSAGE_STATE_READY
      body: nightly
      size: 7
      headers:
        texts: {x-sybline-due: '1799413970188', x-sybline-next: '1799500371188', x-sybline-schedule: nightly}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413970993
    - id: 140509184
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799413970188', x-sybline-next: '1799500371188', x-sybline-schedule: paused}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413970993
- method: Queues.GetQueue
  request: {name: amq.delayed.old-x-delayed}
  answer:
    queue:
      name: amq.delayed.old-x-delayed
      limits: {messages: 10000000}
      access: {}
      counts: {bytes: 21, scheduled: 1}
      totals: {published: 1}
      options: {max_messages: 10000000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: old-x-delayed, drop_unroutable_dead_letters: true}
      definition:
        durable: true
        options: {max_messages: 10000000, dead_letter_exchange: old-x-delayed, drop_unroutable_dead_letters: true}
        defaults: {}
      delayed_exchange: old-x-delayed
- method: Queues.PeekMessages
  request: {name: amq.delayed.old-x-delayed, page_size: 1000}
  answer:
    messages:
    - id: 144703488
      state: MESSAGE_STATE_SCHEDULED
      body: routed when it is due
      size: 21
      destination: {exchange: old-x-delayed, routing_key: later}
      ready_at_ms: 1799500371310
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799413970993
- method: Queues.GetQueue
  request: {name: old-jobs}
  answer:
    queue:
      name: old-jobs
      routing_keys: [old-jobs]
      limits: {messages: 100000, deliveries: 1}
      dead_letter_queue: old-jobs-dlq
      access: {}
      counts: {}
      totals:
        published: 1
        delivered: 1
        returned: 1
        dead_lettered: {delivery_limit: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 1}
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, max_unacked: 8, group_max_unacked: 10000, job_figures: always}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, max_unacked: job defaults}
      definition:
        durable: true
        options: {max_attempts: 1}
        defaults: {max_messages: 100000}
      flow: {}
      job_defaults:
        dead_letter_queue: true
        limits: {max_unacked: 8}
- method: Queues.PeekMessages
  request: {name: old-jobs, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: old-jobs-dlq}
  answer:
    queue:
      name: old-jobs-dlq
      limits: {messages: 100000, bytes: 268435456}
      dead_letters_of: old-jobs
      access: {}
      counts: {ready: 1, bytes: 15, dead_letters: 1, error_text_bytes: 1596}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 268435456, max_attempts: 0, overflow: drop_oldest}
      definition:
        durable: true
        options: {max_messages: 100000, max_bytes: 268435456, overflow: drop_oldest}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-jobs-dlq, page_size: 1000}
  answer:
    messages:
    - id: 148897792
      state: MESSAGE_STATE_READY
      body: its worker died
      size: 15
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: old-jobs
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799413971452
        last_failed_ms: 1799413971452
        deaths:
        - {queue: old-jobs, reason: delivery_limit, count: 1, at_ms: 1799413971452}
      destination: {routing_key: old-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799413971452
- method: Queues.FindJobRuns
  request: {name: old-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799413974042, started_at_ms: 1799413974062, ended_at_ms: 1799413974073}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799413972057, started_at_ms: 1799413972083,
      ended_at_ms: 1799413972084}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799413971499, started_at_ms: 1799413971526, ended_at_ms: 1799413971544}
    enabled: true
    since_ms: 1799413971483
- method: Queues.GetQueue
  request: {name: old-bulk}
  answer:
    queue:
      name: old-bulk
      routing_keys: [old-bulk]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 6, bytes: 10400}
      totals: {published: 6}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-bulk, page_size: 1000}
  answer:
    messages:
    - id: 177209344
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413975993
    - id: 186646528
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413975993
    - id: 195035136
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413975993
    - id: 203423744
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413975993
    - id: 211812352
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413976993
    - id: 220200960
      state: MESSAGE_STATE_READY
      body: bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413976993
- method: Queues.GetQueue
  request: {name: recent-orders}
  answer:
    queue:
      name: recent-orders
      routing_keys: [recent-orders, recent-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 3, leased: 3, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
  restored:
    queue:
      name: recent-orders
      routing_keys: [recent-orders, recent-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 6, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 4}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-orders, page_size: 1000}
  answer:
    messages:
    - id: 254803969
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413999715
    - id: 254803970
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: e4b98df31e84532b18483ead32798f6f
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803971
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: e4b98df31e84532b18483ead32798f6f
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803972
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: e4b98df31e84532b18483ead32798f6f
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803973
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 256901120
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
  restored:
    messages:
    - id: 254803969
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799413999715
    - id: 254803970
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803971
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803972
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 254803973
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
    - id: 256901120
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799413999715
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: e4b98df31e84532b18483ead32798f6f
      username: recent-worker
      held:
      - {queue: recent-orders, messages: 3, vhost: /}
    total: 1
  restored: {}
- method: Queues.GetQueue
  request: {name: recent-failing}
  answer:
    queue:
      name: recent-failing
      routing_keys: [recent-failing]
      limits: {messages: 10000, deliveries: 1}
      dead_letter_queue: recent-failing-dlq
      access: {}
      counts: {}
      totals:
        published: 2
        delivered: 2
        returned: 1
        dead_lettered: {delivery_limit: 1, discarded: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 1}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 1}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-failing, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: recent-failing-dlq}
  answer:
    queue:
      name: recent-failing-dlq
      limits: {messages: 10000}
      dead_letters_of: recent-failing
      access: {}
      counts: {ready: 2, bytes: 19, dead_letters: 2, error_text_bytes: 1529}
      totals: {moved_in: 2}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {max_messages: 10000}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-failing-dlq, page_size: 1000}
  answer:
    messages:
    - id: 265289728
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799414001834
        last_failed_ms: 1799414001834
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799414001834}
      destination: {routing_key: recent-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799414001834
    - id: 269484032
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799414001890
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799414001890}
      destination: {routing_key: recent-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799414001890
- method: Queues.GetQueue
  request: {name: recent-once}
  answer:
    queue:
      name: recent-once
      routing_keys: [recent-once]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 1, bytes: 11}
      totals: {published: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-once, page_size: 1000}
  answer:
    messages:
    - id: 274726912
      state: MESSAGE_STATE_READY
      body: stored once
      size: 11
      destination: {routing_key: recent-once}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414001715
- method: Queues.GetQueue
  request: {name: recent-allowed}
  answer:
    queue:
      name: recent-allowed
      routing_keys: [recent-allowed]
      limits: {messages: 10000, deliveries: 100}
      access:
        producers: [recent-ann]
      counts: {}
      totals: {}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-allowed, page_size: 1000}
  answer:
    messages: []
- method: Accounts.ListUsers
  request: {prefix: recent-ann, password_hashes: true}
  answer:
    users:
    - name: recent-ann
      roles: [recent-sender]
      sessions: 2
      password_hash: $scrypt$ln=15,r=8,p=3$QsG4DnfOKJdSXyfe71nUPg$fR7hbSNiV+EeTZLUjIaE2NezdwH4isOAM9B4zr+daKA
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$QsG4DnfOKJdSXyfe71nUPg$fR7hbSNiV+EeTZLUjIaE2NezdwH4isOAM9B4zr+daKA
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Accounts.ListRoles
  request: {prefix: recent}
  answer:
    roles:
    - name: recent-reader
      rights:
      - action: GetMessages
        allow: [a*]
    - name: recent-sender
      rights:
      - action: SubmitMessage
        allow: [recent-allowed]
      - action: ChangePassword
        allow: ['*']
      users: 1
    total: 2
- method: Queues.GetQueue
  request: {name: recent-framed}
  answer:
    queue:
      name: recent-framed
      routing_keys: [recent-framed]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 1, delayed: 1, bytes: 28, error_text_bytes: 1522}
      totals: {published: 2, delivered: 1, returned: 1}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
      definition:
        durable: true
        options: {max_messages: 10000, max_attempts: 100}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-framed, page_size: 1000}
  answer:
    messages:
    - id: 295698432
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799500405869
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799414005715
    - id: 295698433
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
- method: Queues.GetQueue
  request: {name: recent-features}
  answer:
    queue:
      name: recent-features
      routing_keys: [recent-features]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 4, delayed: 1, bytes: 63, scheduled: 1, blocked: 1}
      totals: {published: 6, delivered: 1, returned: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, message_ttl_ms: 777600000, max_priority: 5, retry_delay_ms: 86400000, retry_delay_max_ms: 172800000}
      definition:
        durable: true
        options: {message_ttl_ms: 777600000, max_priority: 5, retry_delay_ms: 86400000, retry_delay_max_ms: 172800000}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-features, page_size: 1000}
  answer:
    messages:
    - id: 304087040
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799509897989
      expires_at_ms: 1800191605961
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799414005715
    - id: 309329920
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799586806026
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
    - id: 310378496
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800191606046
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
    - id: 311427072
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799673206061
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799414005715
    - id: 312475648
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800191606088
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
    - id: 313524224
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800191606105
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
- method: Exchanges.ListExchanges
  request: {prefix: recent}
  answer:
    exchanges:
    - {name: recent-topic, kind: EXCHANGE_KIND_TOPIC, alternate: recent-unrouted, bindings: 2, effective_alternate: recent-unrouted}
    - {name: recent-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: recent-x-delayed, kind: EXCHANGE_KIND_FANOUT, durable: true, delayed: true, messages_delayed: 1, holding_queue: amq.delayed.recent-x-delayed}
    - {name: recent-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: recent-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    total: 5
- method: Exchanges.ListBindings
  request: {exchange: recent-topic}
  answer:
    bindings:
    - {exchange: recent-topic, routing_key: eu.*, queue: recent-routed}
    - {exchange: recent-topic, routing_key: us.#, destination_exchange: recent-unrouted}
- method: Queues.GetQueue
  request: {name: recent-routed}
  answer:
    queue:
      name: recent-routed
      routing_keys: [recent-routed]
      limits: {messages: 1}
      access: {}
      counts: {ready: 1, bytes: 15}
      totals:
        published: 2
        dead_lettered: {overflow: 1}
      options: {max_messages: 1, max_bytes: 0, max_attempts: 0, overflow: drop_oldest, dead_letter_exchange: recent-unrouted}
      definition:
        durable: true
        options: {max_messages: 1, overflow: drop_oldest, dead_letter_exchange: recent-unrouted}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-routed, page_size: 1000}
  answer:
    messages:
    - id: 327155712
      state: MESSAGE_STATE_READY
      body: sent to eu.kept
      size: 15
      destination: {exchange: recent-topic, routing_key: eu.kept}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
- method: Queues.GetQueue
  request: {name: recent-routed-dead}
  answer:
    queue:
      name: recent-routed-dead
      routing_keys: [recent-routed-dead]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 30, dead_letters: 1}
      totals: {published: 1, moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-routed-dead, page_size: 1000}
  answer:
    messages:
    - id: 326107136
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799414006312
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799414006312}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414006312
    - id: 328204288
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: recent-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414005715
- method: Queues.GetQueue
  request: {name: recent-parking}
  answer:
    queue:
      name: recent-parking
      routing_keys: [recent-parking]
      limits: {messages: 100000}
      access: {}
      counts: {waiting: 1, bytes: 6}
      totals: {published: 1, delivered: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: recent-missing}
      definition:
        durable: true
        options: {dead_letter_exchange: recent-missing}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-parking, page_size: 1000}
  answer:
    messages:
    - id: 330301440
      state: MESSAGE_STATE_WAITING
      body: parked
      size: 6
      destination: {routing_key: recent-parking}
      job_state: failed
      failed_attempts: 0
      at_ms: 1799414005715
- method: Queues.GetQueue
  request: {name: recent-owned}
  answer:
    queue:
      name: recent-owned
      routing_keys: [recent-owned]
      limits: {messages: 100000}
      access: {}
      counts: {}
      totals: {}
      owner: {name: a controller, data: its note}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Accounts.ListUsers
  request: {prefix: recent-owned}
  answer:
    users:
    - name: recent-owned
      roles: [user.recent-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-owned
      roles: [DENY, user.recent-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Queues.GetQueue
  request: {name: recent-amqp}
  answer:
    queue:
      name: recent-amqp
      routing_keys: [recent-amqp]
      limits: {messages: 50}
      access: {}
      counts: {ready: 1, bytes: 2}
      totals: {published: 1}
      options: {max_messages: 50, max_bytes: 0, max_attempts: 0, overflow: drop_oldest, limits_exclude_unacked: true}
      definition:
        type: classic
        durable: true
        arguments: '{"x-max-length":50}'
        options: {}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-amqp, page_size: 1000}
  answer:
    messages:
    - id: 343932928
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414007715
- method: Vhosts.ListPolicies
  metadata: {syb-vhost: recent-tenant}
  answer:
    policies:
    - {name: limits, pattern: ^in, apply_to: all, definition: '{"max-length": 77}'}
    - {name: limits, pattern: ^in, apply_to: all, definition: '{"max-length-bytes": 7777}', operator: true}
- method: Accounts.ListUsers
  request: {prefix: recent-bob}
  metadata: {syb-vhost: recent-tenant}
  answer:
    users:
    - name: recent-bob
      tags: [monitoring]
      vhosts: [recent-tenant]
      permissions: {configure: ^$, write: ^in, read: .*}
      topic_permissions:
      - {exchange: amq.topic, write: ^eu, read: .*}
      identities:
      - {issuer: 'https://login.invalid', subject: recent-bob}
    total: 1
    pepper_ids: ['']
- method: Queues.GetQueue
  request: {name: inbox}
  metadata: {syb-vhost: recent-tenant}
  answer:
    queue:
      name: inbox
      routing_keys: [inbox]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 11}
      totals: {published: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      policy: limits
      operator_policy: limits
      effective_options: {max_messages: 77, max_bytes: 7777, max_attempts: 0}
      option_sources: {max_bytes: operator policy, max_messages: policy}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: inbox, page_size: 1000}
  metadata: {syb-vhost: recent-tenant}
  answer:
    messages:
    - id: 351272960
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414007715
- method: Exchanges.ListBindings
  request: {queue: recent-matched}
  answer:
    bindings:
    - {exchange: recent-x-hash, routing_key: '3', queue: recent-matched}
    - {exchange: recent-x-headers, queue: recent-matched, arguments: '{"kind":"pdf","x-match":"all"}'}
- method: Queues.GetQueue
  request: {name: recent-matched}
  answer:
    queue:
      name: recent-matched
      routing_keys: [recent-matched]
      limits: {messages: 100000}
      access: {}
      counts: {}
      totals: {}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-matched, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: recent-events}
  answer:
    queue:
      name: recent-events
      routing_keys: [recent-events]
      limits: {messages: 4294967295}
      access: {}
      counts: {bytes: 35, retained: 5}
      totals: {published: 5}
      options: {max_messages: 4294967295, max_bytes: 0, max_attempts: 0, retention_ms: 2592000000}
      definition:
        type: stream
        durable: true
        options: {retention_ms: 2592000000}
        defaults: {}
      stream:
        next_offset: 5
        first_ms: 1799414008841
        readers: 1
        slowest_reader: {name: billing, offset: 2, lag: 3}
- method: Queues.PeekMessages
  request: {name: recent-events, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: event 0
      size: 7
      headers:
        texts: {number: '0'}
      destination: {routing_key: recent-events}
      at_ms: 1799414008841
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: recent-events}
      at_ms: 1799414008849
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: recent-events}
      at_ms: 1799414008862
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: recent-events}
      at_ms: 1799414008874
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: recent-events}
      at_ms: 1799414008879
- method: Queues.ListReaders
  request: {name: recent-events}
  answer:
    readers:
    - {name: billing, offset: 2, lag: 3}
- method: Queues.GetQueue
  request: {name: recent-paused}
  answer:
    queue:
      name: recent-paused
      routing_keys: [recent-paused]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 17}
      totals: {published: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 9}
      definition:
        durable: true
        options: {paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 9}
        defaults: {max_messages: 100000}
      flow: {held_by: paused}
- method: Queues.PeekMessages
  request: {name: recent-paused, page_size: 1000}
  answer:
    messages:
    - id: 375390208
      state: MESSAGE_STATE_READY
      body: held by the pause
      size: 17
      destination: {routing_key: recent-paused}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.GetQueue
  request: {name: recent-limited}
  answer:
    queue:
      name: recent-limited
      routing_keys: [recent-limited]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 32}
      totals: {published: 3, delivered: 1, acked: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
      definition:
        durable: true
        options: {rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
        defaults: {max_messages: 100000}
      flow: {held_by: rate_limit, backlog: 1}
- method: Queues.PeekMessages
  request: {name: recent-limited, page_size: 1000}
  answer:
    messages:
    - id: 379584512
      state: MESSAGE_STATE_READY
      body: gets the last token
      size: 19
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
    - id: 380633088
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.GetQueue
  request: {name: recent-unique}
  answer:
    queue:
      name: recent-unique
      routing_keys: [recent-unique]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 11, unique_keys: 1, max_unique_keys: 2000000}
      totals: {published: 1, duplicates: 0}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, unique_until: ack}
      definition:
        durable: true
        options: {unique_until: ack}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-unique, page_size: 1000}
  answer:
    messages:
    - id: 386924544
      state: MESSAGE_STATE_READY
      body: has the key
      size: 11
      headers:
        texts: {x-deduplication-header: invoice-7}
      destination: {routing_key: recent-unique}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.ListGroupExceptions
  request: {name: recent-tenants}
  answer:
    groups:
    - group: noisy
      options: {paused: true}
      messages: 1
    total: 1
- method: Queues.GetQueue
  request: {name: recent-tenants}
  answer:
    queue:
      name: recent-tenants
      routing_keys: [recent-tenants]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 16, blocked: 1}
      totals: {published: 2}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, group_rate_limit: 5, group_rate_period_ms: 86400000}
      definition:
        durable: true
        options: {group_rate_limit: 5, group_rate_period_ms: 86400000}
        defaults: {max_messages: 100000}
      flow: {backlog: 1, group_exceptions: 1, paused_groups: 1}
- method: Queues.PeekMessages
  request: {name: recent-tenants, page_size: 1000}
  answer:
    messages:
    - id: 391118848
      state: MESSAGE_STATE_BLOCKED
      body: of noisy
      size: 8
      destination: {routing_key: recent-tenants}
      group: noisy
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
    - id: 392167424
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: recent-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.ListSchedules
  request: {name: recent-periodic}
  answer:
    schedules:
    - {queue: recent-periodic, name: nightly, last_run_at_ms: 1799414008112, next_run_at_ms: 1799500409112, runs: 1, status: on_time}
    - {queue: recent-periodic, name: paused, last_run_at_ms: 1799414008112, next_run_at_ms: 1799500409112, runs: 1, paused: true, status: paused}
    total: 2
- method: Queues.GetQueue
  request: {name: recent-periodic}
  answer:
    queue:
      name: recent-periodic
      routing_keys: [recent-periodic]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 2, bytes: 13}
      totals: {published: 2}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-periodic, page_size: 1000}
  answer:
    messages:
    - id: 394264576
      state: MESSAGE_STATE_READY
      body: nightly
      size: 7
      headers:
        texts: {x-sybline-due: '1799414008112', x-sybline-next: '1799500409112', x-sybline-schedule: nightly}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
    - id: 395313152
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799414008112', x-sybline-next: '1799500409112', x-sybline-schedule: paused}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.GetQueue
  request: {name: amq.delayed.recent-x-delayed}
  answer:
    queue:
      name: amq.delayed.recent-x-delayed
      limits: {messages: 10000000}
      access: {}
      counts: {bytes: 21, scheduled: 1}
      totals: {published: 1}
      options: {max_messages: 10000000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: recent-x-delayed, drop_unroutable_dead_letters: true}
      definition:
        durable: true
        options: {max_messages: 10000000, dead_letter_exchange: recent-x-delayed, drop_unroutable_dead_letters: true}
        defaults: {}
      delayed_exchange: recent-x-delayed
- method: Queues.PeekMessages
  request: {name: amq.delayed.recent-x-delayed, page_size: 1000}
  answer:
    messages:
    - id: 400556032
      state: MESSAGE_STATE_SCHEDULED
      body: routed when it is due
      size: 21
      destination: {exchange: recent-x-delayed, routing_key: later}
      ready_at_ms: 1799500409198
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799414008715
- method: Queues.GetQueue
  request: {name: recent-jobs}
  answer:
    queue:
      name: recent-jobs
      routing_keys: [recent-jobs]
      limits: {messages: 100000, deliveries: 1}
      dead_letter_queue: recent-jobs-dlq
      access: {}
      counts: {}
      totals:
        published: 1
        delivered: 1
        returned: 1
        dead_lettered: {delivery_limit: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 1}
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, max_unacked: 8, group_max_unacked: 10000, job_figures: always}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, max_unacked: job defaults}
      definition:
        durable: true
        options: {max_attempts: 1}
        defaults: {max_messages: 100000}
      flow: {}
      job_defaults:
        dead_letter_queue: true
        limits: {max_unacked: 8}
- method: Queues.PeekMessages
  request: {name: recent-jobs, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: recent-jobs-dlq}
  answer:
    queue:
      name: recent-jobs-dlq
      limits: {messages: 100000, bytes: 268435456}
      dead_letters_of: recent-jobs
      access: {}
      counts: {ready: 1, bytes: 15, dead_letters: 1, error_text_bytes: 1596}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 268435456, max_attempts: 0, overflow: drop_oldest}
      definition:
        durable: true
        options: {max_messages: 100000, max_bytes: 268435456, overflow: drop_oldest}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-jobs-dlq, page_size: 1000}
  answer:
    messages:
    - id: 404750336
      state: MESSAGE_STATE_READY
      body: its worker died
      size: 15
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: recent-jobs
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799414009304
        last_failed_ms: 1799414009304
        deaths:
        - {queue: recent-jobs, reason: delivery_limit, count: 1, at_ms: 1799414009304}
      destination: {routing_key: recent-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799414009304
- method: Queues.FindJobRuns
  request: {name: recent-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799414012798, started_at_ms: 1799414012823, ended_at_ms: 1799414012839}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799414010871, started_at_ms: 1799414010896,
      ended_at_ms: 1799414010898}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799414009352, started_at_ms: 1799414009386, ended_at_ms: 1799414009403}
    enabled: true
    since_ms: 1799414009341
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: 10bf83a7-f09b-4781-83c7-4fef2325d865}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: 10bf83a7-f09b-4781-83c7-4fef2325d865}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: old-second-key, data: by the stored key}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-orders, amount: 1000}
  answer:
    messages:
    - {data: order 1}
    - {data: order 3}
    - {data: order 5}
    - {data: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"}
    - {data: by the stored key}
  restored:
    messages:
    - {data: order 1}
    - {data: order 2}
    - {data: order 3}
    - {data: order 4}
    - {data: order 5}
    - {data: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"}
    - {data: by the stored key}
- method: GetMessages
  request: {queueName: old-failing, amount: 1000}
  answer:
    messages: []
- method: GetMessages
  request: {queueName: old-failing-dlq, amount: 1000}
  answer:
    messages:
    - {data: failed once}
    - {data: rejected}
- method: SubmitMessage
  request: {routingKey: old-once, data: stored once}
  metadata: {syb-idempotency-key: old-once}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-once, amount: 1000}
  answer:
    messages:
    - {data: stored once}
- method: Login
  request: {username: old-ann, password: a password of the tests}
  answer: {status: true}
- method: SubmitMessage
  request: {routingKey: old-allowed, data: allowed by the role}
  metadata: {username: old-ann, syb-token: 057f3f22-fd4b-4bf1-b5db-2992475bd75e}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: 057f3f22-fd4b-4bf1-b5db-2992475bd75e}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-deleted, amount: 1}
  answer: {error: NOT_FOUND}
- method: Login
  request: {username: old-deleted, password: the first password}
  answer: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1000}
  answer:
    messages:
    - {data: allowed by the role}
  restored:
    messages: []
- method: GetMessages
  request: {queueName: old-framed, amount: 1000}
  answer:
    messages:
    - {data: with headers}
- method: GetMessages
  request: {queueName: old-features, amount: 1000}
  answer:
    messages:
    - {data: high}
    - {data: low}
    - {data: first of its group}
- method: Messaging.PublishMessage
  request: {exchange: old-topic, routing_key: us.east, body: by the stored bindings}
- method: GetMessages
  request: {queueName: old-routed, amount: 1000}
  answer:
    messages:
    - {data: sent to eu.kept}
- method: GetMessages
  request: {queueName: old-routed-dead, amount: 1000}
  answer:
    messages:
    - {data: sent to eu.dropped}
    - {data: sent to asia}
    - {data: by the stored bindings}
- method: GetMessages
  request: {queueName: old-amqp, amount: 1000}
  answer:
    messages:
    - {data: '{}'}
- method: GetMessages
  request: {queueName: inbox, amount: 1000}
  metadata: {syb-vhost: old-tenant}
  answer:
    messages:
    - {data: of a tenant}
- method: Messaging.PublishMessage
  request:
    exchange: old-x-headers
    routing_key: any
    body: old-x-headers
    headers:
      texts: {kind: pdf, user: ann}
- method: Messaging.PublishMessage
  request:
    exchange: old-x-hash
    routing_key: any
    body: old-x-hash
    headers:
      texts: {kind: pdf, user: ann}
- method: GetMessages
  request: {queueName: old-matched, amount: 1000}
  answer:
    messages:
    - {data: old-x-headers}
    - {data: old-x-hash}
- method: Messaging.FetchMessages
  request:
    queue: old-events
    max_messages: 2
    stream: {reader: billing, start: first}
  answer:
    messages:
    - body: event 2
      headers:
        texts: {number: '2'}
      routing_key: old-events
      published_ms: 1799413970533
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: old-events
      published_ms: 1799413970560
      deliveries: 1
      offset: 3
    missed: 0
- method: GetMessages
  request: {queueName: old-paused, amount: 1000}
  answer:
    messages: []
- method: GetMessages
  request: {queueName: old-limited, amount: 1000}
  answer:
    messages:
    - {data: gets the last token}
- method: Messaging.PublishMessage
  request:
    routing_key: old-unique
    body: a duplicate
    headers:
      texts: {x-deduplication-header: invoice-7}
  answer:
    duplicate_in: [old-unique]
- method: GetMessages
  request: {queueName: old-unique, amount: 1000}
  answer:
    messages:
    - {data: has the key}
- method: GetMessages
  request: {queueName: old-tenants, amount: 1000}
  answer:
    messages:
    - {data: of quiet}
- method: Messaging.PublishMessage
  request:
    routing_key: old-periodic
    body: the same occurrence
    headers:
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799413970188', x-sybline-next: '1799500371188'}
  answer:
    duplicate_in: [old-periodic]
- method: GetMessages
  request: {queueName: old-periodic, amount: 1000}
  answer:
    messages:
    - {data: nightly}
    - {data: paused}
- method: Queues.ClaimOrphan
  request: {name: old-jobs}
  answer: {id: 148897792, body: its worker died, unstored: ''}
- method: GetMessages
  request: {queueName: old-bulk, amount: 1000}
  answer:
    messages:
    - {data: 'bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3'}
    - {data: 'bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2'}
    - {data: 'bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2'}
    - {data: 'bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa'}
    - {data: 'bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3'}
    - {data: 'bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909'}
- method: Ack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x0F0\0\x02"}
  metadata: {username: recent-worker, syb-token: 461afdad-0a13-4c7b-847f-481bb29e5c5c}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x0F0\0\x03"}
  metadata: {username: recent-worker, syb-token: 461afdad-0a13-4c7b-847f-481bb29e5c5c}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: recent-second-key, data: by the stored key}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-orders, amount: 1000}
  answer:
    messages:
    - {data: order 1}
    - {data: order 3}
    - {data: order 5}
    - {data: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"}
    - {data: by the stored key}
  restored:
    messages:
    - {data: order 1}
    - {data: order 2}
    - {data: order 3}
    - {data: order 4}
    - {data: order 5}
    - {data: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"}
    - {data: by the stored key}
- method: GetMessages
  request: {queueName: recent-failing, amount: 1000}
  answer:
    messages: []
- method: GetMessages
  request: {queueName: recent-failing-dlq, amount: 1000}
  answer:
    messages:
    - {data: failed once}
    - {data: rejected}
- method: SubmitMessage
  request: {routingKey: recent-once, data: stored once}
  metadata: {syb-idempotency-key: recent-once}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-once, amount: 1000}
  answer:
    messages:
    - {data: stored once}
- method: Login
  request: {username: recent-ann, password: a password of the tests}
  answer: {status: true}
- method: SubmitMessage
  request: {routingKey: recent-allowed, data: allowed by the role}
  metadata: {username: recent-ann, syb-token: cc9abb35-ae2b-4e26-8e90-467e76a7ca8c}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: cc9abb35-ae2b-4e26-8e90-467e76a7ca8c}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-deleted, amount: 1}
  answer: {error: NOT_FOUND}
- method: Login
  request: {username: recent-deleted, password: the first password}
  answer: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1000}
  answer:
    messages:
    - {data: allowed by the role}
  restored:
    messages: []
- method: GetMessages
  request: {queueName: recent-framed, amount: 1000}
  answer:
    messages:
    - {data: with headers}
- method: GetMessages
  request: {queueName: recent-features, amount: 1000}
  answer:
    messages:
    - {data: high}
    - {data: low}
    - {data: first of its group}
- method: Messaging.PublishMessage
  request: {exchange: recent-topic, routing_key: us.east, body: by the stored bindings}
- method: GetMessages
  request: {queueName: recent-routed, amount: 1000}
  answer:
    messages:
    - {data: sent to eu.kept}
- method: GetMessages
  request: {queueName: recent-routed-dead, amount: 1000}
  answer:
    messages:
    - {data: sent to eu.dropped}
    - {data: sent to asia}
    - {data: by the stored bindings}
- method: GetMessages
  request: {queueName: recent-amqp, amount: 1000}
  answer:
    messages:
    - {data: '{}'}
- method: GetMessages
  request: {queueName: inbox, amount: 1000}
  metadata: {syb-vhost: recent-tenant}
  answer:
    messages:
    - {data: of a tenant}
- method: Messaging.PublishMessage
  request:
    exchange: recent-x-headers
    routing_key: any
    body: recent-x-headers
    headers:
      texts: {kind: pdf, user: ann}
- method: Messaging.PublishMessage
  request:
    exchange: recent-x-hash
    routing_key: any
    body: recent-x-hash
    headers:
      texts: {kind: pdf, user: ann}
- method: GetMessages
  request: {queueName: recent-matched, amount: 1000}
  answer:
    messages:
    - {data: recent-x-headers}
    - {data: recent-x-hash}
- method: Messaging.FetchMessages
  request:
    queue: recent-events
    max_messages: 2
    stream: {reader: billing, start: first}
  answer:
    messages:
    - body: event 2
      headers:
        texts: {number: '2'}
      routing_key: recent-events
      published_ms: 1799414008862
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: recent-events
      published_ms: 1799414008874
      deliveries: 1
      offset: 3
    missed: 0
- method: GetMessages
  request: {queueName: recent-paused, amount: 1000}
  answer:
    messages: []
- method: GetMessages
  request: {queueName: recent-limited, amount: 1000}
  answer:
    messages:
    - {data: gets the last token}
- method: Messaging.PublishMessage
  request:
    routing_key: recent-unique
    body: a duplicate
    headers:
      texts: {x-deduplication-header: invoice-7}
  answer:
    duplicate_in: [recent-unique]
- method: GetMessages
  request: {queueName: recent-unique, amount: 1000}
  answer:
    messages:
    - {data: has the key}
- method: GetMessages
  request: {queueName: recent-tenants, amount: 1000}
  answer:
    messages:
    - {data: of quiet}
- method: Messaging.PublishMessage
  request:
    routing_key: recent-periodic
    body: the same occurrence
    headers:
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799414008112', x-sybline-next: '1799500409112'}
  answer:
    duplicate_in: [recent-periodic]
- method: GetMessages
  request: {queueName: recent-periodic, amount: 1000}
  answer:
    messages:
    - {data: nightly}
    - {data: paused}
- method: Queues.ClaimOrphan
  request: {name: recent-jobs}
  answer: {id: 404750336, body: its worker died, unstored: ''}
