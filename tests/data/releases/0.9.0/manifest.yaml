# Written by `python -m tests.upgrades.stored 3406f906`.
release: 0.9.0
commit: 3406f906
state_version: 9
written_ms: 1799416220451
members:
  1:
    checkpoint_index: 410
    last_index: 767
    digest: 3a38c3b6e65fc9add73535aa6ee9adf626fe82771971bebe0247b1a18dba6c09
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000003, log-0000000011, log-0000000012, log-0000000013, log-0000000014, log-0000000015]
  2:
    checkpoint_index: 410
    last_index: 767
    digest: 3a38c3b6e65fc9add73535aa6ee9adf626fe82771971bebe0247b1a18dba6c09
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000003, log-0000000011, log-0000000012, log-0000000013, log-0000000014, log-0000000015]
  3:
    checkpoint_index: 415
    last_index: 767
    digest: 3a38c3b6e65fc9add73535aa6ee9adf626fe82771971bebe0247b1a18dba6c09
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000003, log-0000000011, log-0000000012, log-0000000013, log-0000000014, log-0000000015]
restored:
  logged:
    checkpoint_index: 772
    last_index: 776
    digest: fd25a3e357d4c6ae3c2881ecf0e396278d5bcf8f498abc34e72d917b3147af50
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000003, log-0000000012, log-0000000013, log-0000000014, log-0000000015, log-0000000016]
  checkpointed:
    checkpoint_index: 834
    last_index: 840
    digest: d64225b931afbd8068cc03d55fdbaba51cacc54f253c8135276a1d886af960b9
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000012-0000000004, cold-0000000013-0000000014-0000000005, cold-0000000015-0000000015-0000000006,
      log-0000000016, log-0000000017, log-0000000018, log-0000000019, log-0000000020, log-0000000021, log-0000000022]
backups:
  plain: [20270108T134959Z-772]
  encrypted: [20270108T135000Z-776]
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
      at_ms: 1799416134992
    - id: 10485762
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: ec0e26a5dbe12a1c9cf64331b269900d
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: ec0e26a5dbe12a1c9cf64331b269900d
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: ec0e26a5dbe12a1c9cf64331b269900d
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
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
      at_ms: 1799416134992
    - id: 10485762
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485763
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485764
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416134992
- method: Accounts.ListSessions
  request: {username: old-worker}
  answer:
    sessions:
    - id: ec0e26a5dbe12a1c9cf64331b269900d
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
        first_failed_ms: 1799416136220
        last_failed_ms: 1799416136220
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799416136220}
      destination: {routing_key: old-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416136220
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799416136235
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799416136235}
      destination: {routing_key: old-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416136235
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
      at_ms: 1799416135992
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
      password_hash: $scrypt$ln=15,r=8,p=3$lUv3pIIbw/y68O0COaqZlw$My3IZHGTTFwRTlJrOmV4D4qc60keoZEV3lfmLJoeB2g
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$lUv3pIIbw/y68O0COaqZlw$My3IZHGTTFwRTlJrOmV4D4qc60keoZEV3lfmLJoeB2g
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
      ready_at_ms: 1799502538571
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416137992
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
      at_ms: 1799416137992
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
      ready_at_ms: 1799503792095
      expires_at_ms: 1800193738612
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416137992
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799588938637
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416137992
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800193738640
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416137992
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799675338645
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416137992
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193738653
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416137992
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193738659
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416137992
- method: Exchanges.ListExchanges
  request: {prefix: old}
  answer:
    exchanges:
    - {name: old-topic, kind: EXCHANGE_KIND_TOPIC, alternate: old-unrouted, bindings: 2, effective_alternate: old-unrouted}
    - {name: old-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: old-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout, effective_alternate: amq.fanout}
    - {name: old-x-delayed, kind: EXCHANGE_KIND_FANOUT, durable: true, delayed: true, messages_delayed: 1, holding_queue: amq.delayed.old-x-delayed}
    - {name: old-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: old-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    - {name: old-x-later, kind: EXCHANGE_KIND_TOPIC, bindings: 1}
    total: 7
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
      at_ms: 1799416137992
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
        last_failed_ms: 1799416138723
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799416138723}
      destination: {exchange: old-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138723
    - id: 70254592
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: old-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416137992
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
      at_ms: 1799416137992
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
      at_ms: 1799416138992
- method: Vhosts.ListVhosts
  answer:
    vhosts:
    - name: /
      is_default: true
      limits: {}
      queues: 78
      bytes: 12001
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
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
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
        first_ms: 1799416139847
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
      at_ms: 1799416139847
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: old-events}
      at_ms: 1799416139851
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: old-events}
      at_ms: 1799416139856
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: old-events}
      at_ms: 1799416139864
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: old-events}
      at_ms: 1799416139868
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
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 8}
      definition:
        durable: true
        options: {paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 8}
        defaults: {max_messages: 100000}
      flow: {held_by: paused}
- method: Queues.PeekMessages
  request: {name: old-paused, page_size: 1000}
  answer:
    messages:
    - id: 117440512
      state: MESSAGE_STATE_READY
      body: held by the pause
      size: 17
      destination: {routing_key: old-paused}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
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
    - id: 122683392
      state: MESSAGE_STATE_READY
      body: gets the last token
      size: 19
      destination: {routing_key: old-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
    - id: 123731968
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: old-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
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
      at_ms: 1799416138992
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
    - id: 134217728
      state: MESSAGE_STATE_BLOCKED
      body: of noisy
      size: 8
      destination: {routing_key: old-tenants}
      group: noisy
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
    - id: 135266304
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: old-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416138992
- method: Queues.ListSchedules
  request: {name: old-periodic}
  answer:
    schedules:
    - {queue: old-periodic, name: nightly, last_run_at_ms: 1799416139014, next_run_at_ms: 1799502540014, runs: 1, status: on_time}
    - {queue: old-periodic, name: paused, last_run_at_ms: 1799416139014, next_run_at_ms: 1799502540014, runs: 1, paused: true, status: paused}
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
        texts: {x-sybline-due: '1799416139014', x-sybline-next: '1799502540014', x-sybline-schedule: nightly}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416139992
    - id: 139460608
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799416139014', x-sybline-next: '1799502540014', x-sybline-schedule: paused}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416139992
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
    - id: 143654912
      state: MESSAGE_STATE_SCHEDULED
      body: routed when it is due
      size: 21
      destination: {exchange: old-x-delayed, routing_key: later}
      ready_at_ms: 1799502540027
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416139992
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
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, group_max_unacked: 10000, job_figures: always, job_history_ms: 2592000000}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, job_history_ms: job defaults}
      definition:
        durable: true
        options: {max_attempts: 1}
        defaults: {max_messages: 100000}
      flow: {}
      job_defaults: {dead_letter_queue: true}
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
    - id: 147849216
      state: MESSAGE_STATE_READY
      body: its worker died
      size: 15
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: old-jobs
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416140068
        last_failed_ms: 1799416140068
        deaths:
        - {queue: old-jobs, reason: delivery_limit, count: 1, at_ms: 1799416140068}
      destination: {routing_key: old-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416140068
- method: Queues.FindJobRuns
  request: {name: old-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416144086, started_at_ms: 1799416144102, ended_at_ms: 1799416144114}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799416142172, started_at_ms: 1799416142184,
      ended_at_ms: 1799416142185}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416140082, started_at_ms: 1799416140090, ended_at_ms: 1799416140105}
    enabled: true
    since_ms: 1799416140076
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
    - id: 199229440
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: old-repaired}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416148992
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
    - id: 234881024
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: old-predating}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416149992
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
    - id: 232783872
      state: MESSAGE_STATE_READY
      body: routed by its key
      size: 17
      dead_letter:
        queue: old-predating
        reason: discarded
        last_failed_ms: 1799416150270
        deaths:
        - {queue: old-predating, reason: discarded, count: 1, at_ms: 1799416150270}
      destination: {routing_key: old-predating}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416150270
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
      stream:
        next_offset: 1
        first_ms: 1799416150966
        readers: 1
        slowest_reader: {name: reset, offset: 1}
- method: Queues.PeekMessages
  request: {name: old-trimmed, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: an event of old-trimmed
      size: 23
      destination: {routing_key: old-trimmed}
      at_ms: 1799416150966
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
    - id: 258998272
      state: MESSAGE_STATE_READY
      body: an event of old-trimmed
      size: 23
      destination: {routing_key: old-trimmed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416150992
- method: Queues.GetQueue
  request: {name: old-changed-jobs}
  answer:
    queue:
      name: old-changed-jobs
      routing_keys: [old-changed-jobs]
      limits: {messages: 100000}
      dead_letter_queue: old-changed-jobs-dlq
      access: {}
      counts: {ready: 2, bytes: 49, scheduled: 2, unique_keys: 2, max_unique_keys: 2000000}
      totals:
        published: 5
        removed: {cancelled: 1}
        duplicates: 0
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-changed-jobs, page_size: 1000}
  answer:
    messages:
    - id: 276824064
      state: MESSAGE_STATE_SCHEDULED
      body: freed
      size: 5
      headers:
        texts: {x-deduplication-header: freed, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      ready_at_ms: 1799588951075
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416150992
    - id: 279969792
      state: MESSAGE_STATE_SCHEDULED
      body: rescheduled
      size: 11
      headers:
        texts: {x-deduplication-header: rescheduled, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      ready_at_ms: 1799848151113
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416150992
    - id: 278921216
      state: MESSAGE_STATE_READY
      body: run-early
      size: 9
      headers:
        texts: {x-deduplication-header: run-early, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416150992
    - id: 285212672
      state: MESSAGE_STATE_READY
      body: keeps its key for a time
      size: 24
      headers:
        texts: {x-deduplication-header: timed, x-unique-for: '86400000', x-unique-until: none}
      destination: {routing_key: old-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416150992
- method: Queues.GetQueue
  request: {name: old-suspected}
  answer:
    queue:
      name: old-suspected
      routing_keys: [old-suspected]
      limits: {messages: 100000, deliveries: 9}
      dead_letter_queue: old-suspected-dlq
      access: {}
      counts: {ready: 2, bytes: 22}
      totals: {published: 3, delivered: 7, redelivered: 4, acked: 1, returned: 6}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 9}
      definition:
        durable: true
        options: {max_attempts: 9}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-suspected, page_size: 1000}
  answer:
    messages:
    - id: 289406976
      state: MESSAGE_STATE_READY
      body: suspected
      size: 9
      destination: {routing_key: old-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416150992
    - id: 290455552
      state: MESSAGE_STATE_READY
      body: suspected too
      size: 13
      destination: {routing_key: old-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416150992
- method: Queues.ListSchedules
  request: {name: old-claimed}
  answer:
    schedules:
    - {queue: old-claimed, name: missed, next_run_at_ms: 1799502551250, gaps: 1, status: missed, missed_at_ms: 1799416150250, job: shop.report}
    - {queue: old-claimed, name: open, status: no_next_run, job: shop.report}
    total: 2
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
    - id: 363855872
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
    - id: 372244480
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
    - id: 380633088
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
    - id: 389021696
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
    - id: 397410304
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
    - id: 405798912
      state: MESSAGE_STATE_READY
      body: bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416151992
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
    - id: 447741953
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416162410
    - id: 447741954
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: fb54721f76a02d953d637ced0584940d
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741955
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: fb54721f76a02d953d637ced0584940d
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741956
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: fb54721f76a02d953d637ced0584940d
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741957
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 448790528
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
  restored:
    messages:
    - id: 447741953
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416162410
    - id: 447741954
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741955
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741956
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 447741957
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
    - id: 448790528
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416162410
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: fb54721f76a02d953d637ced0584940d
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
    - id: 459276288
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416164080
        last_failed_ms: 1799416164080
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799416164080}
      destination: {routing_key: recent-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416164080
    - id: 462422016
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799416164097
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799416164097}
      destination: {routing_key: recent-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416164097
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
    - id: 467664896
      state: MESSAGE_STATE_READY
      body: stored once
      size: 11
      destination: {routing_key: recent-once}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416163410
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
      password_hash: $scrypt$ln=15,r=8,p=3$uceoorBHX7c7uEUQYPP9oQ$W7mOK64hTgtaJEFWaP/dT+lkEcPDnvGLeckvP5bSGAo
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$uceoorBHX7c7uEUQYPP9oQ$W7mOK64hTgtaJEFWaP/dT+lkEcPDnvGLeckvP5bSGAo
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
    - id: 487587840
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799502565984
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416165410
    - id: 487587841
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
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
    - id: 494927872
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799505445094
      expires_at_ms: 1800193766009
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416165410
    - id: 499122176
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799588966024
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
    - id: 500170752
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800193766026
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
    - id: 502267904
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799675366034
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416165410
    - id: 503316480
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193766041
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
    - id: 504365056
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193766044
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
- method: Exchanges.ListExchanges
  request: {prefix: recent}
  answer:
    exchanges:
    - {name: recent-topic, kind: EXCHANGE_KIND_TOPIC, alternate: recent-unrouted, bindings: 2, effective_alternate: recent-unrouted}
    - {name: recent-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: recent-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout, effective_alternate: amq.fanout}
    - {name: recent-x-delayed, kind: EXCHANGE_KIND_FANOUT, durable: true, delayed: true, messages_delayed: 1, holding_queue: amq.delayed.recent-x-delayed}
    - {name: recent-x-hash, kind: EXCHANGE_KIND_CONSISTENT_HASH, bindings: 1, hash_header: user, durable: true}
    - {name: recent-x-headers, kind: EXCHANGE_KIND_HEADERS, bindings: 1}
    - {name: recent-x-later, kind: EXCHANGE_KIND_TOPIC, bindings: 1}
    total: 7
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
    - id: 515899392
      state: MESSAGE_STATE_READY
      body: sent to eu.kept
      size: 15
      destination: {exchange: recent-topic, routing_key: eu.kept}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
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
    - id: 514850816
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799416166122
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799416166122}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166122
    - id: 517996544
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: recent-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416165410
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
    - id: 521142272
      state: MESSAGE_STATE_WAITING
      body: parked
      size: 6
      destination: {routing_key: recent-parking}
      job_state: failed
      failed_attempts: 0
      at_ms: 1799416165410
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
    - id: 532676608
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166410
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
    - id: 541065216
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166410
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
        first_ms: 1799416167323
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
      at_ms: 1799416167323
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: recent-events}
      at_ms: 1799416167326
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: recent-events}
      at_ms: 1799416167332
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: recent-events}
      at_ms: 1799416167336
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: recent-events}
      at_ms: 1799416167344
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
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 8}
      definition:
        durable: true
        options: {paused: true, rate_limit: 3, rate_period_ms: 86400000, max_unacked: 8}
        defaults: {max_messages: 100000}
      flow: {held_by: paused}
- method: Queues.PeekMessages
  request: {name: recent-paused, page_size: 1000}
  answer:
    messages:
    - id: 565182464
      state: MESSAGE_STATE_READY
      body: held by the pause
      size: 17
      destination: {routing_key: recent-paused}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166410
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
    - id: 570425344
      state: MESSAGE_STATE_READY
      body: gets the last token
      size: 19
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166410
    - id: 572522496
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416166410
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
    - id: 577765376
      state: MESSAGE_STATE_READY
      body: has the key
      size: 11
      headers:
        texts: {x-deduplication-header: invoice-7}
      destination: {routing_key: recent-unique}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416167410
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
    - id: 580911104
      state: MESSAGE_STATE_BLOCKED
      body: of noisy
      size: 8
      destination: {routing_key: recent-tenants}
      group: noisy
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416167410
    - id: 581959680
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: recent-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416167410
- method: Queues.ListSchedules
  request: {name: recent-periodic}
  answer:
    schedules:
    - {queue: recent-periodic, name: nightly, last_run_at_ms: 1799416166489, next_run_at_ms: 1799502567489, runs: 1, status: on_time}
    - {queue: recent-periodic, name: paused, last_run_at_ms: 1799416166489, next_run_at_ms: 1799502567489, runs: 1, paused: true, status: paused}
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
    - id: 585105408
      state: MESSAGE_STATE_READY
      body: nightly
      size: 7
      headers:
        texts: {x-sybline-due: '1799416166489', x-sybline-next: '1799502567489', x-sybline-schedule: nightly}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416167410
    - id: 586153984
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799416166489', x-sybline-next: '1799502567489', x-sybline-schedule: paused}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416167410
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
    - id: 590348288
      state: MESSAGE_STATE_SCHEDULED
      body: routed when it is due
      size: 21
      destination: {exchange: recent-x-delayed, routing_key: later}
      ready_at_ms: 1799502567524
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416167410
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
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, group_max_unacked: 10000, job_figures: always, job_history_ms: 2592000000}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, job_history_ms: job defaults}
      definition:
        durable: true
        options: {max_attempts: 1}
        defaults: {max_messages: 100000}
      flow: {}
      job_defaults: {dead_letter_queue: true}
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
    - id: 595591168
      state: MESSAGE_STATE_READY
      body: its worker died
      size: 15
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: recent-jobs
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416167617
        last_failed_ms: 1799416167617
        deaths:
        - {queue: recent-jobs, reason: delivery_limit, count: 1, at_ms: 1799416167617}
      destination: {routing_key: recent-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416167617
- method: Queues.FindJobRuns
  request: {name: recent-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416171612, started_at_ms: 1799416171624, ended_at_ms: 1799416171636}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799416169513, started_at_ms: 1799416169522,
      ended_at_ms: 1799416169524}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416167637, started_at_ms: 1799416167647, ended_at_ms: 1799416167659}
    enabled: true
    since_ms: 1799416167626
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
    - id: 648019968
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: recent-repaired}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416177410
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
    - id: 681574400
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: recent-predating}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416177410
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
    - id: 680525824
      state: MESSAGE_STATE_READY
      body: routed by its key
      size: 17
      dead_letter:
        queue: recent-predating
        reason: discarded
        last_failed_ms: 1799416178060
        deaths:
        - {queue: recent-predating, reason: discarded, count: 1, at_ms: 1799416178060}
      destination: {routing_key: recent-predating}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416178060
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
      stream:
        next_offset: 1
        first_ms: 1799416179282
        readers: 1
        slowest_reader: {name: reset, offset: 1}
- method: Queues.PeekMessages
  request: {name: recent-trimmed, page_size: 1000}
  answer:
    messages:
    - state: MESSAGE_STATE_RETAINED
      body: an event of recent-trimmed
      size: 26
      destination: {routing_key: recent-trimmed}
      at_ms: 1799416179282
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
    - id: 706740224
      state: MESSAGE_STATE_READY
      body: an event of recent-trimmed
      size: 26
      destination: {routing_key: recent-trimmed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416178410
- method: Queues.GetQueue
  request: {name: recent-changed-jobs}
  answer:
    queue:
      name: recent-changed-jobs
      routing_keys: [recent-changed-jobs]
      limits: {messages: 100000}
      dead_letter_queue: recent-changed-jobs-dlq
      access: {}
      counts: {ready: 2, bytes: 49, scheduled: 2, unique_keys: 2, max_unique_keys: 2000000}
      totals:
        published: 5
        removed: {cancelled: 1}
        duplicates: 0
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-changed-jobs, page_size: 1000}
  answer:
    messages:
    - id: 724566016
      state: MESSAGE_STATE_SCHEDULED
      body: freed
      size: 5
      headers:
        texts: {x-deduplication-header: freed, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      ready_at_ms: 1799588979408
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416178410
    - id: 726663168
      state: MESSAGE_STATE_SCHEDULED
      body: rescheduled
      size: 11
      headers:
        texts: {x-deduplication-header: rescheduled, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      ready_at_ms: 1799848179454
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416179410
    - id: 725614592
      state: MESSAGE_STATE_READY
      body: run-early
      size: 9
      headers:
        texts: {x-deduplication-header: run-early, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416179410
    - id: 731906048
      state: MESSAGE_STATE_READY
      body: keeps its key for a time
      size: 24
      headers:
        texts: {x-deduplication-header: timed, x-unique-for: '86400000', x-unique-until: none}
      destination: {routing_key: recent-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416179410
- method: Queues.GetQueue
  request: {name: recent-suspected}
  answer:
    queue:
      name: recent-suspected
      routing_keys: [recent-suspected]
      limits: {messages: 100000, deliveries: 9}
      dead_letter_queue: recent-suspected-dlq
      access: {}
      counts: {ready: 2, bytes: 22}
      totals: {published: 3, delivered: 7, redelivered: 4, acked: 1, returned: 6}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 9}
      definition:
        durable: true
        options: {max_attempts: 9}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-suspected, page_size: 1000}
  answer:
    messages:
    - id: 736100352
      state: MESSAGE_STATE_READY
      body: suspected
      size: 9
      destination: {routing_key: recent-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416179410
    - id: 737148928
      state: MESSAGE_STATE_READY
      body: suspected too
      size: 13
      destination: {routing_key: recent-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416179410
- method: Queues.ListSchedules
  request: {name: recent-claimed}
  answer:
    schedules:
    - {queue: recent-claimed, name: missed, next_run_at_ms: 1799502579605, gaps: 1, status: missed, missed_at_ms: 1799416178605, job: shop.report}
    - {queue: recent-claimed, name: open, status: no_next_run, job: shop.report}
    total: 2
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: cec96d70-7ac5-45c9-bde2-ee9d77496b7c}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: cec96d70-7ac5-45c9-bde2-ee9d77496b7c}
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
  metadata: {username: old-ann, syb-token: def4ea34-2275-4bb3-bc6f-129771331057}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: def4ea34-2275-4bb3-bc6f-129771331057}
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
      published_ms: 1799416139856
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: old-events
      published_ms: 1799416139864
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
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799416139014', x-sybline-next: '1799502540014'}
  answer:
    duplicate_in: [old-periodic]
- method: GetMessages
  request: {queueName: old-periodic, amount: 1000}
  answer:
    messages:
    - {data: nightly}
    - {data: paused}
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: 17261227-012e-44fe-848f-dfa0df68742c}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: 783966e7-5515-420e-8002-978ab5a29f7d}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: old-dora, syb-token: 8170a755-c4d9-4214-9b8d-586a956d9220}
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
  metadata: {username: old-bound, syb-token: 8bf4aa6c-6b34-43e1-875e-4ffe2674f784}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: old-by-token, data: of old-with-scopes}
  metadata: {username: 'oidc:old-with-scopes', syb-token: d05d3011-f40f-48b8-94c4-515d81a8bbaa}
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
- method: Messaging.PublishMessage
  request: {routing_key: old-changed-jobs, body: again, unique_key: cancelled, unique_until: ack}
- method: Messaging.PublishMessage
  request: {routing_key: old-changed-jobs, body: again, unique_key: freed, unique_until: ack}
- method: Messaging.PublishMessage
  request: {routing_key: old-changed-jobs, body: again, unique_key: run-early, unique_until: ack}
  answer:
    duplicate_in: [old-changed-jobs]
- method: Messaging.PublishMessage
  request: {routing_key: old-changed-jobs, body: again, unique_key: rescheduled, unique_until: ack}
  answer:
    duplicate_in: [old-changed-jobs]
- method: Messaging.PublishMessage
  request: {routing_key: old-changed-jobs, body: again, unique_key: timed, unique_until: ack}
  answer:
    duplicate_in: [old-changed-jobs]
- method: GetMessages
  request: {queueName: old-changed-jobs, amount: 1000}
  answer:
    messages:
    - {data: run-early}
    - {data: keeps its key for a time}
    - {data: again}
    - {data: again}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x1A\xB0\0\x02"}
  metadata: {username: recent-worker, syb-token: 728f20c8-3df2-4916-8237-b596ea7a1dc2}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x1A\xB0\0\x03"}
  metadata: {username: recent-worker, syb-token: 728f20c8-3df2-4916-8237-b596ea7a1dc2}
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
  metadata: {username: recent-ann, syb-token: 6272b45c-95b3-4d72-88f4-a879ad649adb}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: 6272b45c-95b3-4d72-88f4-a879ad649adb}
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
      published_ms: 1799416167332
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: recent-events
      published_ms: 1799416167336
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
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799416166489', x-sybline-next: '1799502567489'}
  answer:
    duplicate_in: [recent-periodic]
- method: GetMessages
  request: {queueName: recent-periodic, amount: 1000}
  answer:
    messages:
    - {data: nightly}
    - {data: paused}
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 81ae807b-2900-4f98-ab7a-d893262a168c}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 1fed8223-226b-4c17-8108-f4680896040b}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: recent-dora, syb-token: cea9b1f6-7870-4040-a986-1d0a3c36c6d9}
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
  metadata: {username: recent-bound, syb-token: 4565abaf-8d90-4947-857f-8707ad882a5d}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: recent-by-token, data: of recent-with-scopes}
  metadata: {username: 'oidc:recent-with-scopes', syb-token: 70b3d2e4-f42d-417a-8532-f36e0ade3f84}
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
- method: Messaging.PublishMessage
  request: {routing_key: recent-changed-jobs, body: again, unique_key: cancelled, unique_until: ack}
- method: Messaging.PublishMessage
  request: {routing_key: recent-changed-jobs, body: again, unique_key: freed, unique_until: ack}
- method: Messaging.PublishMessage
  request: {routing_key: recent-changed-jobs, body: again, unique_key: run-early, unique_until: ack}
  answer:
    duplicate_in: [recent-changed-jobs]
- method: Messaging.PublishMessage
  request: {routing_key: recent-changed-jobs, body: again, unique_key: rescheduled, unique_until: ack}
  answer:
    duplicate_in: [recent-changed-jobs]
- method: Messaging.PublishMessage
  request: {routing_key: recent-changed-jobs, body: again, unique_key: timed, unique_until: ack}
  answer:
    duplicate_in: [recent-changed-jobs]
- method: GetMessages
  request: {queueName: recent-changed-jobs, amount: 1000}
  answer:
    messages:
    - {data: run-early}
    - {data: keeps its key for a time}
    - {data: again}
    - {data: again}
