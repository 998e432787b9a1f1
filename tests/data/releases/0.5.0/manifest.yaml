# Written by `python -m tests.upgrades.stored da3cbe44`.
release: 0.5.0
commit: da3cbe44
state_version: 5
written_ms: 1799415713483
members:
  1:
    checkpoint_index: 296
    last_index: 539
    digest: 3226065ad3bbceba9db28820288d053601655afa059c95d99e17fec04021f147
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000008-0000000003, log-0000000010, log-0000000011, log-0000000012, log-0000000013]
  2:
    checkpoint_index: 291
    last_index: 539
    digest: 3226065ad3bbceba9db28820288d053601655afa059c95d99e17fec04021f147
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000008-0000000004, log-0000000010, log-0000000011, log-0000000012, log-0000000013]
  3:
    checkpoint_index: 295
    last_index: 539
    digest: 3226065ad3bbceba9db28820288d053601655afa059c95d99e17fec04021f147
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000007-0000000003, cold-0000000008-0000000008-0000000004, log-0000000010, log-0000000011, log-0000000012,
      log-0000000013]
restored:
  logged:
    checkpoint_index: 544
    last_index: 547
    digest: 964043131ffc5e59cf89f38364f227f7a9d33929b3f98655089fcb3271ef7514
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000008-0000000003, log-0000000011, log-0000000012, log-0000000013, log-0000000014]
  checkpointed:
    checkpoint_index: 614
    last_index: 616
    digest: ede9bcc857e64c4a9358d526d1dbeda60d8754b5334157f6252505f165860e05
    files: [cold-0000000001-0000000002-0000000002, cold-0000000003-0000000012-0000000004, cold-0000000013-0000000018-0000000006, log-0000000019, log-0000000021]
backups:
  plain: [20270108T134115Z-544]
  encrypted: [20270108T134117Z-548]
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
    - id: 10485762
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: 94c5ded5685e599600d715864c016191
      destination: {routing_key: old-orders}
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 94c5ded5685e599600d715864c016191
      destination: {routing_key: old-orders}
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 94c5ded5685e599600d715864c016191
      destination: {routing_key: old-orders}
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
  restored:
    messages:
    - id: 10485761
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: old-orders}
    - id: 10485762
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: old-orders}
    - id: 10485763
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: old-orders}
    - id: 10485764
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: old-orders}
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
- method: Accounts.ListSessions
  request: {username: old-worker}
  answer:
    sessions:
    - id: 94c5ded5685e599600d715864c016191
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
      counts: {ready: 2, bytes: 19, dead_letters: 2}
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
        first_failed_ms: 1799415613865
        last_failed_ms: 1799415613865
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799415613865}
      destination: {routing_key: old-failing}
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799415613882
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799415613882}
      destination: {routing_key: old-failing}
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
      password_hash: $scrypt$ln=15,r=8,p=3$cGpAxBI3oMqBUFZ9p4CIng$RlX3BhKrgcjoz6Qx85E3hiCsNBu/040pxQz7QB9wH08
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$cGpAxBI3oMqBUFZ9p4CIng$RlX3BhKrgcjoz6Qx85E3hiCsNBu/040pxQz7QB9wH08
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
      counts: {ready: 1, delayed: 1, bytes: 28}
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
      ready_at_ms: 1799502016411
    - id: 45088769
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: old-framed}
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
      ready_at_ms: 1799503269923
      expires_at_ms: 1800193216434
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799588416460
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800193216464
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799674816472
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193216481
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193216486
- method: Exchanges.ListExchanges
  request: {prefix: old}
  answer:
    exchanges:
    - {name: old-topic, kind: EXCHANGE_KIND_TOPIC, alternate: old-unrouted, bindings: 2, effective_alternate: old-unrouted}
    - {name: old-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: old-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout, effective_alternate: amq.fanout}
    - {name: old-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: old-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    - {name: old-x-later, kind: EXCHANGE_KIND_TOPIC, bindings: 1}
    total: 6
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
        last_failed_ms: 1799415616566
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799415616566}
      destination: {exchange: old-topic, routing_key: eu.dropped}
    - id: 70254592
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: old-topic, routing_key: asia}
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
- method: Vhosts.ListVhosts
  answer:
    vhosts:
    - name: /
      is_default: true
      limits: {}
      queues: 50
      bytes: 11609
    - name: old-tenant
      description: a tenant
      tags: [eu]
      limits: {max_queues: 9, max_share: 50}
      queues: 1
      bytes: 11
    - name: recent-tenant
      description: a tenant
      tags: [eu]
      limits: {max_queues: 9, max_share: 50}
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
      stream: {next_offset: 5, first_ms: 1799415617762, readers: 1}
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
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: old-events}
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: old-events}
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: old-events}
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: old-events}
- method: Queues.ListReaders
  request: {name: old-events}
  answer:
    readers:
    - {name: billing, offset: 2, lag: 3}
- method: Queues.GetQueue
  request: {name: old-repaired}
  answer:
    queue:
      name: old-repaired
      routing_keys: [old-repaired]
      limits: {messages: 77, bytes: 7777}
      dead_letter_queue: old-repaired-dlq
      access:
        consumers: [sybline]
      counts: {ready: 1, bytes: 8}
      totals:
        published: 2
        moved_in: 1
        delivered: 1
        dead_lettered: {discarded: 1}
        removed: {purged: 1}
      options: {max_messages: 77, max_bytes: 7777, max_attempts: 0, message_ttl_ms: 777600000}
      definition:
        durable: true
        options: {max_messages: 77, max_bytes: 7777, message_ttl_ms: 777600000}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: old-repaired, page_size: 1000}
  answer:
    messages:
    - id: 139460608
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: old-repaired}
- method: Exchanges.ListBindings
  request: {queue: old-unbound}
- method: Accounts.ListUsers
  request: {prefix: old-released}
  answer:
    users:
    - name: old-released
      roles: [user.old-released]
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Queues.GetQueue
  request: {name: old-predating}
  answer:
    queue:
      name: old-predating
      routing_keys: [old-predating]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 5}
      totals:
        published: 2
        delivered: 1
        dead_lettered: {discarded: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: old-x-later}
      definition:
        durable: true
        options: {dead_letter_exchange: old-x-later}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-predating, page_size: 1000}
  answer:
    messages:
    - id: 173015040
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: old-predating}
- method: Queues.GetQueue
  request: {name: old-predating-dead}
  answer:
    queue:
      name: old-predating-dead
      routing_keys: [old-predating-dead]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 17, dead_letters: 1}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-predating-dead, page_size: 1000}
  answer:
    messages:
    - id: 171966464
      state: MESSAGE_STATE_READY
      body: routed by its key
      size: 17
      dead_letter:
        queue: old-predating
        reason: discarded
        last_failed_ms: 1799415624012
        deaths:
        - {queue: old-predating, reason: discarded, count: 1, at_ms: 1799415624012}
      destination: {routing_key: old-predating}
- {method: Vhosts.ListPolicies}
- method: Queues.GetQueue
  request: {name: old-by-token}
  answer:
    queue:
      name: old-by-token
      routing_keys: [old-by-token]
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
  request: {name: old-by-token, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: old-trimmed}
  answer:
    queue:
      name: old-trimmed
      routing_keys: [old-trimmed]
      limits: {messages: 4294967295}
      access: {}
      counts: {bytes: 23, retained: 1}
      totals: {published: 1}
      options: {max_messages: 4294967295, max_bytes: 0, max_attempts: 0, retention_ms: 1728000000}
      definition:
        type: stream
        durable: true
        options: {retention_ms: 1728000000}
        defaults: {}
      stream: {next_offset: 1, first_ms: 1799415624935, readers: 1}
- method: Queues.PeekMessages
  request: {name: old-trimmed, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: an event of old-trimmed
      size: 23
      destination: {routing_key: old-trimmed}
- method: Queues.ListReaders
  request: {name: old-trimmed}
  answer:
    readers:
    - {name: reset, offset: 1}
- method: Queues.GetQueue
  request: {name: old-replayed}
  answer:
    queue:
      name: old-replayed
      routing_keys: [old-replayed]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 23}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-replayed, page_size: 1000}
  answer:
    messages:
    - id: 197132288
      state: MESSAGE_STATE_READY
      body: an event of old-trimmed
      size: 23
      destination: {routing_key: old-trimmed}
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
    - id: 236978176
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 246415360
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 254803968
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 263192576
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 271581184
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 279969792
      state: MESSAGE_STATE_READY
      body: bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909
      size: 1800
      destination: {routing_key: old-bulk}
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
    - id: 322961409
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 322961410
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: abfa32fc0d9a4ff6efc5f22deb443634
      destination: {routing_key: recent-orders}
    - id: 322961411
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: abfa32fc0d9a4ff6efc5f22deb443634
      destination: {routing_key: recent-orders}
    - id: 322961412
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: abfa32fc0d9a4ff6efc5f22deb443634
      destination: {routing_key: recent-orders}
    - id: 322961413
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 324009984
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
  restored:
    messages:
    - id: 322961409
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 322961410
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
    - id: 322961411
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
    - id: 322961412
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
    - id: 322961413
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 324009984
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: abfa32fc0d9a4ff6efc5f22deb443634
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
      counts: {ready: 2, bytes: 19, dead_letters: 2}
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
    - id: 332398592
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799415639980
        last_failed_ms: 1799415639980
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799415639980}
      destination: {routing_key: recent-failing}
    - id: 336592896
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799415640009
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799415640009}
      destination: {routing_key: recent-failing}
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
    - id: 341835776
      state: MESSAGE_STATE_READY
      body: stored once
      size: 11
      destination: {routing_key: recent-once}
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
      password_hash: $scrypt$ln=15,r=8,p=3$T7xEHZwPRaJYmp7kWAKOZw$oefdhYFYeQDY9qEYKYQm+eI15e7mWr/fzLykXOr4bBs
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$T7xEHZwPRaJYmp7kWAKOZw$oefdhYFYeQDY9qEYKYQm+eI15e7mWr/fzLykXOr4bBs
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
      counts: {ready: 1, delayed: 1, bytes: 28}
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
    - id: 362807296
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799502043871
    - id: 362807297
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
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
    - id: 369098752
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799506055040
      expires_at_ms: 1800193243906
    - id: 374341632
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799588443950
    - id: 375390208
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800193243957
    - id: 376438784
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799674843964
    - id: 377487360
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193243969
    - id: 378535936
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193243973
- method: Exchanges.ListExchanges
  request: {prefix: recent}
  answer:
    exchanges:
    - {name: recent-topic, kind: EXCHANGE_KIND_TOPIC, alternate: recent-unrouted, bindings: 2, effective_alternate: recent-unrouted}
    - {name: recent-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: recent-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout, effective_alternate: amq.fanout}
    - {name: recent-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: recent-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    - {name: recent-x-later, kind: EXCHANGE_KIND_TOPIC, bindings: 1}
    total: 6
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
    - id: 392167424
      state: MESSAGE_STATE_READY
      body: sent to eu.kept
      size: 15
      destination: {exchange: recent-topic, routing_key: eu.kept}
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
    - id: 390070272
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799415644092
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799415644092}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
    - id: 393216000
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: recent-topic, routing_key: asia}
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
    - id: 395313152
      state: MESSAGE_STATE_WAITING
      body: parked
      size: 6
      destination: {routing_key: recent-parking}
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
    - id: 407896064
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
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
    - id: 417333248
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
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
      stream: {next_offset: 5, first_ms: 1799415646124, readers: 1}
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
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: recent-events}
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: recent-events}
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: recent-events}
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: recent-events}
- method: Queues.ListReaders
  request: {name: recent-events}
  answer:
    readers:
    - {name: billing, offset: 2, lag: 3}
- method: Queues.GetQueue
  request: {name: recent-repaired}
  answer:
    queue:
      name: recent-repaired
      routing_keys: [recent-repaired]
      limits: {messages: 77, bytes: 7777}
      dead_letter_queue: recent-repaired-dlq
      access:
        consumers: [sybline]
      counts: {ready: 1, bytes: 8}
      totals:
        published: 2
        moved_in: 1
        delivered: 1
        dead_lettered: {discarded: 1}
        removed: {purged: 1}
      options: {max_messages: 77, max_bytes: 7777, max_attempts: 0, message_ttl_ms: 777600000}
      definition:
        durable: true
        options: {max_messages: 77, max_bytes: 7777, message_ttl_ms: 777600000}
        defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-repaired, page_size: 1000}
  answer:
    messages:
    - id: 465567744
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: recent-repaired}
- method: Exchanges.ListBindings
  request: {queue: recent-unbound}
- method: Accounts.ListUsers
  request: {prefix: recent-released}
  answer:
    users:
    - name: recent-released
      roles: [user.recent-released]
      vhosts: [/]
    total: 1
    pepper_ids: ['']
- method: Queues.GetQueue
  request: {name: recent-predating}
  answer:
    queue:
      name: recent-predating
      routing_keys: [recent-predating]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 5}
      totals:
        published: 2
        delivered: 1
        dead_lettered: {discarded: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, dead_letter_exchange: recent-x-later}
      definition:
        durable: true
        options: {dead_letter_exchange: recent-x-later}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-predating, page_size: 1000}
  answer:
    messages:
    - id: 502267904
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: recent-predating}
- method: Queues.GetQueue
  request: {name: recent-predating-dead}
  answer:
    queue:
      name: recent-predating-dead
      routing_keys: [recent-predating-dead]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 17, dead_letters: 1}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-predating-dead, page_size: 1000}
  answer:
    messages:
    - id: 501219328
      state: MESSAGE_STATE_READY
      body: routed by its key
      size: 17
      dead_letter:
        queue: recent-predating
        reason: discarded
        last_failed_ms: 1799415653532
        deaths:
        - {queue: recent-predating, reason: discarded, count: 1, at_ms: 1799415653532}
      destination: {routing_key: recent-predating}
- method: Queues.GetQueue
  request: {name: recent-by-token}
  answer:
    queue:
      name: recent-by-token
      routing_keys: [recent-by-token]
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
  request: {name: recent-by-token, page_size: 1000}
  answer:
    messages: []
- method: Queues.GetQueue
  request: {name: recent-trimmed}
  answer:
    queue:
      name: recent-trimmed
      routing_keys: [recent-trimmed]
      limits: {messages: 4294967295}
      access: {}
      counts: {bytes: 26, retained: 1}
      totals: {published: 1}
      options: {max_messages: 4294967295, max_bytes: 0, max_attempts: 0, retention_ms: 1728000000}
      definition:
        type: stream
        durable: true
        options: {retention_ms: 1728000000}
        defaults: {}
      stream: {next_offset: 1, first_ms: 1799415654544, readers: 1}
- method: Queues.PeekMessages
  request: {name: recent-trimmed, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: an event of recent-trimmed
      size: 26
      destination: {routing_key: recent-trimmed}
- method: Queues.ListReaders
  request: {name: recent-trimmed}
  answer:
    readers:
    - {name: reset, offset: 1}
- method: Queues.GetQueue
  request: {name: recent-replayed}
  answer:
    queue:
      name: recent-replayed
      routing_keys: [recent-replayed]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 1, bytes: 26}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-replayed, page_size: 1000}
  answer:
    messages:
    - id: 526385152
      state: MESSAGE_STATE_READY
      body: an event of recent-trimmed
      size: 26
      destination: {routing_key: recent-trimmed}
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: b86eb464-ab8c-425b-b7f9-22b462ea14f5}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: b86eb464-ab8c-425b-b7f9-22b462ea14f5}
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
  metadata: {username: old-ann, syb-token: 8a8527ca-0d9b-461b-8b93-732b42cbcf72}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: 8a8527ca-0d9b-461b-8b93-732b42cbcf72}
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
      published_ms: 1799415617769
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: old-events
      published_ms: 1799415617772
      deliveries: 1
      offset: 3
    missed: 0
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: e9f31e7d-5664-4ff9-9fac-8a9184a041c6}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: b96a878d-665c-41bb-9123-41d73356ac1f}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: old-dora, syb-token: d283cb7c-7d41-4e75-b46a-ce13b58637fa}
  answer: {error: UNAUTHENTICATED}
- method: Login
  request: {username: old-dora, password: a password of the tests}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-repaired, amount: 1000}
  answer:
    messages:
    - {data: redriven}
- method: Queues.GetQueue
  request: {name: old-released}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-predating, amount: 1000}
  answer:
    messages:
    - {data: stays}
- method: GetMessages
  request: {queueName: old-predating-dead, amount: 1000}
  answer:
    messages:
    - {data: routed by its key}
- method: SubmitMessage
  request: {routingKey: old-by-token, data: of old-bound}
  metadata: {username: old-bound, syb-token: 802bb751-ee3e-4d69-992e-049f9529b4d8}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: old-by-token, data: of old-with-scopes}
  metadata: {username: 'oidc:old-with-scopes', syb-token: b0f5b233-346c-4e97-9533-f2fea5fbce2c}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-by-token, amount: 1000}
  answer:
    messages:
    - {data: of old-bound}
    - {data: of old-with-scopes}
  restored:
    messages: []
- method: GetMessages
  request: {queueName: old-replayed, amount: 1000}
  answer:
    messages:
    - {data: an event of old-trimmed}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x13@\0\x02"}
  metadata: {username: recent-worker, syb-token: b881e05c-38cd-455b-9fd2-7a0d8b86293d}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x13@\0\x03"}
  metadata: {username: recent-worker, syb-token: b881e05c-38cd-455b-9fd2-7a0d8b86293d}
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
  metadata: {username: recent-ann, syb-token: 12cebaf1-e1f7-45ae-ae9e-3dfc132d52f4}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: 12cebaf1-e1f7-45ae-ae9e-3dfc132d52f4}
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
      published_ms: 1799415646144
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: recent-events
      published_ms: 1799415646151
      deliveries: 1
      offset: 3
    missed: 0
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 0bce7397-a224-47ba-9940-6e7397daeecd}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: efd44aa8-3451-43c0-9894-44dd78fe9753}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: recent-dora, syb-token: 1c454a39-0ef7-4768-a87f-b2dee0393ef8}
  answer: {error: UNAUTHENTICATED}
- method: Login
  request: {username: recent-dora, password: a password of the tests}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-repaired, amount: 1000}
  answer:
    messages:
    - {data: redriven}
- method: Queues.GetQueue
  request: {name: recent-released}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-predating, amount: 1000}
  answer:
    messages:
    - {data: stays}
- method: GetMessages
  request: {queueName: recent-predating-dead, amount: 1000}
  answer:
    messages:
    - {data: routed by its key}
- method: SubmitMessage
  request: {routingKey: recent-by-token, data: of recent-bound}
  metadata: {username: recent-bound, syb-token: 8c7845f1-d557-4f46-a5ee-34c1aebe5d23}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: recent-by-token, data: of recent-with-scopes}
  metadata: {username: 'oidc:recent-with-scopes', syb-token: c0855203-7294-4f98-addc-8ec14049fc84}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-by-token, amount: 1000}
  answer:
    messages:
    - {data: of recent-bound}
    - {data: of recent-with-scopes}
  restored:
    messages: []
- method: GetMessages
  request: {queueName: recent-replayed, amount: 1000}
  answer:
    messages:
    - {data: an event of recent-trimmed}
