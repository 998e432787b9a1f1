# Written by `python -m tests.upgrades.stored 89f4142b9`.
release: 0.11.0
commit: 89f4142b9
state_version: 11
written_ms: 1799416425220
members:
  1:
    checkpoint_index: 437
    last_index: 826
    digest: 82edd23107429922f3c9ff50ccd816affab235f1e11c50f894405fd51d32c0d0
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000005, log-0000000011, log-0000000012, log-0000000013, log-0000000014, log-0000000015,
      log-0000000016]
  2:
    checkpoint_index: 437
    last_index: 826
    digest: 82edd23107429922f3c9ff50ccd816affab235f1e11c50f894405fd51d32c0d0
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000004, log-0000000011, log-0000000012, log-0000000013, log-0000000014, log-0000000015,
      log-0000000016]
  3:
    checkpoint_index: 440
    last_index: 826
    digest: 82edd23107429922f3c9ff50ccd816affab235f1e11c50f894405fd51d32c0d0
    files: [cold-0000000001-0000000002-0000000005, cold-0000000003-0000000004-0000000002, cold-0000000005-0000000008-0000000003, cold-0000000009-0000000009-0000000004,
      log-0000000012, log-0000000013, log-0000000014, log-0000000015, log-0000000016]
restored:
  logged:
    checkpoint_index: 831
    last_index: 835
    digest: e700a7f1ff1de200e7d80f6afbb4afab11828c193b69faae7113e93d9df09026
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000009-0000000005, log-0000000012, log-0000000013, log-0000000014, log-0000000015, log-0000000016,
      log-0000000017]
  checkpointed:
    checkpoint_index: 896
    last_index: 903
    digest: 72c62e23f8467d78779068c2c900b85573cf43424968e86e0c6cf056b3a6366b
    files: [cold-0000000001-0000000003-0000000002, cold-0000000004-0000000013-0000000006, cold-0000000014-0000000015-0000000007, cold-0000000016-0000000021-0000000009,
      log-0000000022, log-0000000023]
backups:
  plain: [20270108T135317Z-831]
  encrypted: [20270108T135319Z-835]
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
      at_ms: 1799416328992
    - id: 10485762
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: ecb11756af093d72c1553f3e1799f843
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: ecb11756af093d72c1553f3e1799f843
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: ecb11756af093d72c1553f3e1799f843
      destination: {routing_key: old-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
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
      at_ms: 1799416328992
    - id: 10485762
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485763
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485764
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 10485765
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: old-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
    - id: 11534336
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: old-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416328992
- method: Accounts.ListSessions
  request: {username: old-worker}
  answer:
    sessions:
    - id: ecb11756af093d72c1553f3e1799f843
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
        first_failed_ms: 1799416329928
        last_failed_ms: 1799416329928
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799416329928}
      destination: {routing_key: old-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416329928
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799416329943
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799416329943}
      destination: {routing_key: old-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416329943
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
      at_ms: 1799416328992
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
      password_hash: $scrypt$ln=15,r=8,p=3$yEAM0atKiCr1TPvTo5D7gg$l/uKM++zrOC2lDWHmljbY1IG6slTGPYN+QKdoYE8/9w
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$yEAM0atKiCr1TPvTo5D7gg$l/uKM++zrOC2lDWHmljbY1IG6slTGPYN+QKdoYE8/9w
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
      ready_at_ms: 1799502732593
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416331992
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
      at_ms: 1799416331992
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
      ready_at_ms: 1799503986114
      expires_at_ms: 1800193932626
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416331992
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799589132649
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416331992
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800193932654
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416331992
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799675532660
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416331992
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193932664
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416331992
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800193932668
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416331992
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
      at_ms: 1799416331992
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
        last_failed_ms: 1799416332732
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799416332732}
      destination: {exchange: old-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332732
    - id: 70254592
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: old-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416331992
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
      at_ms: 1799416331992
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
      at_ms: 1799416332992
- method: Vhosts.ListVhosts
  answer:
    vhosts:
    - name: /
      is_default: true
      limits: {}
      queues: 84
      bytes: 12205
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
    - id: 93323264
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332992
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
        first_ms: 1799416333743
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
      at_ms: 1799416333743
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: old-events}
      at_ms: 1799416333750
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: old-events}
      at_ms: 1799416333761
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: old-events}
      at_ms: 1799416333770
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: old-events}
      at_ms: 1799416333778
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
      at_ms: 1799416332992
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
      at_ms: 1799416332992
    - id: 124780544
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: old-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332992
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
      at_ms: 1799416332992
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
      at_ms: 1799416332992
    - id: 136314880
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: old-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332992
- method: Queues.ListSchedules
  request: {name: old-periodic}
  answer:
    schedules:
    - {queue: old-periodic, name: nightly, last_run_at_ms: 1799416332949, next_run_at_ms: 1799502733949, runs: 1, status: on_time}
    - {queue: old-periodic, name: paused, last_run_at_ms: 1799416332949, next_run_at_ms: 1799502733949, runs: 1, paused: true, status: paused}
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
        texts: {x-sybline-due: '1799416332949', x-sybline-next: '1799502733949', x-sybline-schedule: nightly}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332992
    - id: 140509184
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799416332949', x-sybline-next: '1799502733949', x-sybline-schedule: paused}
      destination: {routing_key: old-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416332992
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
      ready_at_ms: 1799502733986
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416332992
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
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, max_unacked: 8, group_max_unacked: 10000, job_figures: always, job_history_ms: 2592000000}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, job_history_ms: job defaults, max_unacked: job defaults}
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
        first_failed_ms: 1799416334040
        last_failed_ms: 1799416334040
        deaths:
        - {queue: old-jobs, reason: delivery_limit, count: 1, at_ms: 1799416334040}
      destination: {routing_key: old-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416334040
- method: Queues.FindJobRuns
  request: {name: old-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416338070, started_at_ms: 1799416338083, ended_at_ms: 1799416338095}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799416336159, started_at_ms: 1799416336173,
      ended_at_ms: 1799416336174}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416334057, started_at_ms: 1799416334066, ended_at_ms: 1799416334068}
    enabled: true
    since_ms: 1799416334047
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
    - id: 200278016
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: old-repaired}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416342992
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
    - id: 233832448
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: old-predating}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416343992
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
        last_failed_ms: 1799416344536
        deaths:
        - {queue: old-predating, reason: discarded, count: 1, at_ms: 1799416344536}
      destination: {routing_key: old-predating}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416344536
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
        first_ms: 1799416345357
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
      at_ms: 1799416345357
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
    - id: 257949696
      state: MESSAGE_STATE_READY
      body: an event of old-trimmed
      size: 23
      destination: {routing_key: old-trimmed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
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
    - id: 275775488
      state: MESSAGE_STATE_SCHEDULED
      body: freed
      size: 5
      headers:
        texts: {x-deduplication-header: freed, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      ready_at_ms: 1799589145453
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 277872640
      state: MESSAGE_STATE_SCHEDULED
      body: rescheduled
      size: 11
      headers:
        texts: {x-deduplication-header: rescheduled, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      ready_at_ms: 1799848345493
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 276824064
      state: MESSAGE_STATE_READY
      body: run-early
      size: 9
      headers:
        texts: {x-deduplication-header: run-early, x-unique-until: ack}
      destination: {routing_key: old-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 283115520
      state: MESSAGE_STATE_READY
      body: keeps its key for a time
      size: 24
      headers:
        texts: {x-deduplication-header: timed, x-unique-for: '86400000', x-unique-until: none}
      destination: {routing_key: old-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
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
      flow: {backlog: 2, suspects: 2}
- method: Queues.PeekMessages
  request: {name: old-suspected, page_size: 1000}
  answer:
    messages:
    - id: 286261248
      state: MESSAGE_STATE_READY
      body: suspected
      size: 9
      destination: {routing_key: old-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 287309824
      state: MESSAGE_STATE_READY
      body: suspected too
      size: 13
      destination: {routing_key: old-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
- method: Queues.ListSchedules
  request: {name: old-claimed}
  answer:
    schedules:
    - {queue: old-claimed, name: missed, next_run_at_ms: 1799502745592, gaps: 1, status: missed, missed_at_ms: 1799416344592, job: shop.report}
    - {queue: old-claimed, name: open, status: no_next_run, job: shop.report}
    total: 2
- method: Queues.GetQueue
  request: {name: old-produced}
  answer:
    queue:
      name: old-produced
      routing_keys: [old-produced]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 4, bytes: 96}
      totals: {published: 4}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-produced, page_size: 1000}
  answer:
    messages:
    - id: 305135616
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: old-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 306184192
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: old-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 308281344
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: old-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 309329920
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: old-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
- method: Queues.GetQueue
  request: {name: old-ended}
  answer:
    queue:
      name: old-ended
      routing_keys: [old-ended]
      limits: {messages: 100000}
      dead_letter_queue: old-ended-dlq
      access: {}
      counts: {ready: 2, bytes: 4}
      totals:
        published: 4
        delivered: 2
        acked: 1
        dead_lettered: {discarded: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 5, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2, group_max_unacked: 10000,
        job_figures: always}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, max_attempts: job defaults}
      definition:
        durable: true
        options: {rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
        defaults: {max_messages: 100000}
      flow: {held_by: rate_limit, backlog: 1}
      job_defaults: {}
- method: Queues.PeekMessages
  request: {name: old-ended, page_size: 1000}
  answer:
    messages:
    - id: 314572800
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-2, task: shop.charge}
      destination: {routing_key: old-ended}
      job: shop.charge
      job_id: job-2
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
    - id: 316669952
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-3, task: shop.charge}
      destination: {routing_key: old-ended}
      job: shop.charge
      job_id: job-3
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416344992
- method: Queues.GetQueue
  request: {name: old-ended-dlq}
  answer:
    queue:
      name: old-ended-dlq
      limits: {messages: 100000}
      dead_letters_of: old-ended
      access: {}
      counts: {ready: 1, bytes: 2, dead_letters: 1}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: old-ended-dlq, page_size: 1000}
  answer:
    messages:
    - id: 313524224
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: old-ended
        reason: discarded
        last_failed_ms: 1799416345743
        deaths:
        - {queue: old-ended, reason: discarded, count: 1, at_ms: 1799416345743}
      destination: {routing_key: old-ended}
      job: shop.charge
      job_id: job-1
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416345743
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
    - id: 390070272
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416345992
    - id: 399507456
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416345992
    - id: 407896064
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416345992
    - id: 416284672
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416345992
    - id: 424673280
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416346992
    - id: 433061888
      state: MESSAGE_STATE_READY
      body: bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909
      size: 1800
      destination: {routing_key: old-bulk}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416346992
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
    - id: 473956353
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416359307
    - id: 473956354
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: 2612e3936808342bbf145acc6ab10cd9
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956355
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 2612e3936808342bbf145acc6ab10cd9
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956356
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 2612e3936808342bbf145acc6ab10cd9
      destination: {routing_key: recent-orders}
      job_state: running
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956357
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 475004928
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
  restored:
    messages:
    - id: 473956353
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416359307
    - id: 473956354
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956355
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956356
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 473956357
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
    - id: 475004928
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416359307
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: 2612e3936808342bbf145acc6ab10cd9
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
    - id: 483393536
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416360842
        last_failed_ms: 1799416360842
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799416360842}
      destination: {routing_key: recent-failing}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416360842
    - id: 487587840
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799416360869
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799416360869}
      destination: {routing_key: recent-failing}
      error: 'ValueError: no such order'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416360869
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
    - id: 492830720
      state: MESSAGE_STATE_READY
      body: stored once
      size: 11
      destination: {routing_key: recent-once}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416360307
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
      password_hash: $scrypt$ln=15,r=8,p=3$0ZI7CHgKjuX4cQMQsXOFKw$dbU6tW5t5zu2s9hCuDHLBh1XEgVpzH6b2SK3GZ6VGZQ
      vhosts: [/]
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$0ZI7CHgKjuX4cQMQsXOFKw$dbU6tW5t5zu2s9hCuDHLBh1XEgVpzH6b2SK3GZ6VGZQ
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
    - id: 513802240
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799502763504
      error: 'OSError: try later'
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416363307
    - id: 513802241
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 520093696
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799515784225
      expires_at_ms: 1800193963539
      job_state: retrying
      failed_attempts: 1
      at_ms: 1799416363307
    - id: 525336576
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799589163577
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
    - id: 526385152
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800193963584
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
    - id: 527433728
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799675563597
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416363307
    - id: 528482304
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193963609
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
    - id: 529530880
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800193963616
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 542113792
      state: MESSAGE_STATE_READY
      body: sent to eu.kept
      size: 15
      destination: {exchange: recent-topic, routing_key: eu.kept}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 541065216
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799416363730
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799416363730}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363730
    - id: 543162368
      state: MESSAGE_STATE_READY
      body: sent to asia
      size: 12
      destination: {exchange: recent-topic, routing_key: asia}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 545259520
      state: MESSAGE_STATE_WAITING
      body: parked
      size: 6
      destination: {routing_key: recent-parking}
      job_state: failed
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 557842432
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416363307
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
    - id: 565182464
      state: MESSAGE_STATE_READY
      body: of a tenant
      size: 11
      destination: {routing_key: inbox}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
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
        first_ms: 1799416364809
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
      at_ms: 1799416364809
    - id: 1
      state: MESSAGE_STATE_RETAINED
      body: event 1
      size: 7
      headers:
        texts: {number: '1'}
      destination: {routing_key: recent-events}
      at_ms: 1799416364821
    - id: 2
      state: MESSAGE_STATE_RETAINED
      body: event 2
      size: 7
      headers:
        texts: {number: '2'}
      destination: {routing_key: recent-events}
      at_ms: 1799416364831
    - id: 3
      state: MESSAGE_STATE_RETAINED
      body: event 3
      size: 7
      headers:
        texts: {number: '3'}
      destination: {routing_key: recent-events}
      at_ms: 1799416364838
    - id: 4
      state: MESSAGE_STATE_RETAINED
      body: event 4
      size: 7
      headers:
        texts: {number: '4'}
      destination: {routing_key: recent-events}
      at_ms: 1799416364845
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
    - id: 590348288
      state: MESSAGE_STATE_READY
      body: held by the pause
      size: 17
      destination: {routing_key: recent-paused}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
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
    - id: 595591168
      state: MESSAGE_STATE_READY
      body: gets the last token
      size: 19
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
    - id: 597688320
      state: MESSAGE_STATE_READY
      body: gets no token
      size: 13
      destination: {routing_key: recent-limited}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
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
    - id: 602931200
      state: MESSAGE_STATE_READY
      body: has the key
      size: 11
      headers:
        texts: {x-deduplication-header: invoice-7}
      destination: {routing_key: recent-unique}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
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
    - id: 608174080
      state: MESSAGE_STATE_BLOCKED
      body: of noisy
      size: 8
      destination: {routing_key: recent-tenants}
      group: noisy
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
    - id: 609222656
      state: MESSAGE_STATE_READY
      body: of quiet
      size: 8
      destination: {routing_key: recent-tenants}
      group: quiet
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
- method: Queues.ListSchedules
  request: {name: recent-periodic}
  answer:
    schedules:
    - {queue: recent-periodic, name: nightly, last_run_at_ms: 1799416364057, next_run_at_ms: 1799502765057, runs: 1, status: on_time}
    - {queue: recent-periodic, name: paused, last_run_at_ms: 1799416364057, next_run_at_ms: 1799502765057, runs: 1, paused: true, status: paused}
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
    - id: 612368384
      state: MESSAGE_STATE_READY
      body: nightly
      size: 7
      headers:
        texts: {x-sybline-due: '1799416364057', x-sybline-next: '1799502765057', x-sybline-schedule: nightly}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
    - id: 613416960
      state: MESSAGE_STATE_READY
      body: paused
      size: 6
      headers:
        texts: {x-sybline-due: '1799416364057', x-sybline-next: '1799502765057', x-sybline-schedule: paused}
      destination: {routing_key: recent-periodic}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416364307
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
    - id: 616562688
      state: MESSAGE_STATE_SCHEDULED
      body: routed when it is due
      size: 21
      destination: {exchange: recent-x-delayed, routing_key: later}
      ready_at_ms: 1799502765076
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416364307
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
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 1, max_unacked: 8, group_max_unacked: 10000, job_figures: always, job_history_ms: 2592000000}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, job_history_ms: job defaults, max_unacked: job defaults}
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
    - id: 620756992
      state: MESSAGE_STATE_READY
      body: its worker died
      size: 15
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: recent-jobs
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416365144
        last_failed_ms: 1799416365144
        deaths:
        - {queue: recent-jobs, reason: delivery_limit, count: 1, at_ms: 1799416365144}
      destination: {routing_key: recent-jobs}
      job: shop.charge
      job_id: job-1
      error: 'WorkerLost: its worker died, lost its connection or timed out while it had only this message'
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416365144
- method: Queues.FindJobRuns
  request: {name: recent-recorded}
  answer:
    runs:
    - {job: shop.invoice, job_id: job-3, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416369407, started_at_ms: 1799416369416, ended_at_ms: 1799416369428}
    - {job: shop.invoice, job_id: job-2, group: bakery, outcome: failed, error: 'KeyError: ''id''', attempt: 1, due_at_ms: 1799416367489, started_at_ms: 1799416367500,
      ended_at_ms: 1799416367501}
    - {job: shop.invoice, job_id: job-1, group: bakery, outcome: done, attempt: 1, due_at_ms: 1799416365168, started_at_ms: 1799416365182, ended_at_ms: 1799416365204}
    enabled: true
    since_ms: 1799416365159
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
    - id: 674234368
      state: MESSAGE_STATE_READY
      body: redriven
      size: 8
      destination: {routing_key: recent-repaired}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416375307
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
    - id: 708837376
      state: MESSAGE_STATE_READY
      body: stays
      size: 5
      destination: {routing_key: recent-predating}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416375307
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
    - id: 707788800
      state: MESSAGE_STATE_READY
      body: routed by its key
      size: 17
      dead_letter:
        queue: recent-predating
        reason: discarded
        last_failed_ms: 1799416376125
        deaths:
        - {queue: recent-predating, reason: discarded, count: 1, at_ms: 1799416376125}
      destination: {routing_key: recent-predating}
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416376125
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
        first_ms: 1799416376813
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
      at_ms: 1799416376813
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
    - id: 731906048
      state: MESSAGE_STATE_READY
      body: an event of recent-trimmed
      size: 26
      destination: {routing_key: recent-trimmed}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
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
    - id: 749731840
      state: MESSAGE_STATE_SCHEDULED
      body: freed
      size: 5
      headers:
        texts: {x-deduplication-header: freed, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      ready_at_ms: 1799589176938
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 752877568
      state: MESSAGE_STATE_SCHEDULED
      body: rescheduled
      size: 11
      headers:
        texts: {x-deduplication-header: rescheduled, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      ready_at_ms: 1799848376991
      job_state: scheduled
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 751828992
      state: MESSAGE_STATE_READY
      body: run-early
      size: 9
      headers:
        texts: {x-deduplication-header: run-early, x-unique-until: ack}
      destination: {routing_key: recent-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 758120448
      state: MESSAGE_STATE_READY
      body: keeps its key for a time
      size: 24
      headers:
        texts: {x-deduplication-header: timed, x-unique-for: '86400000', x-unique-until: none}
      destination: {routing_key: recent-changed-jobs}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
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
      flow: {backlog: 2, suspects: 2}
- method: Queues.PeekMessages
  request: {name: recent-suspected, page_size: 1000}
  answer:
    messages:
    - id: 762314752
      state: MESSAGE_STATE_READY
      body: suspected
      size: 9
      destination: {routing_key: recent-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 763363328
      state: MESSAGE_STATE_READY
      body: suspected too
      size: 13
      destination: {routing_key: recent-suspected}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
- method: Queues.ListSchedules
  request: {name: recent-claimed}
  answer:
    schedules:
    - {queue: recent-claimed, name: missed, next_run_at_ms: 1799502777125, gaps: 1, status: missed, missed_at_ms: 1799416376125, job: shop.report}
    - {queue: recent-claimed, name: open, status: no_next_run, job: shop.report}
    total: 2
- method: Queues.GetQueue
  request: {name: recent-produced}
  answer:
    queue:
      name: recent-produced
      routing_keys: [recent-produced]
      limits: {messages: 100000}
      access: {}
      counts: {ready: 4, bytes: 96}
      totals: {published: 4}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-produced, page_size: 1000}
  answer:
    messages:
    - id: 780140544
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: recent-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 782237696
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: recent-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 783286272
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: recent-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 784334848
      state: MESSAGE_STATE_READY
      body: of one of many producers
      size: 24
      destination: {routing_key: recent-produced}
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
- method: Queues.GetQueue
  request: {name: recent-ended}
  answer:
    queue:
      name: recent-ended
      routing_keys: [recent-ended]
      limits: {messages: 100000}
      dead_letter_queue: recent-ended-dlq
      access: {}
      counts: {ready: 2, bytes: 4}
      totals:
        published: 4
        delivered: 2
        acked: 1
        dead_lettered: {discarded: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
      effective_options: {max_messages: 100000, max_bytes: 0, max_attempts: 5, rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2, group_max_unacked: 10000,
        job_figures: always}
      option_sources: {group_max_unacked: job defaults, job_figures: job defaults, max_attempts: job defaults}
      definition:
        durable: true
        options: {rate_limit: 2, rate_period_ms: 2592000000, rate_burst: 2}
        defaults: {max_messages: 100000}
      flow: {held_by: rate_limit, backlog: 1}
      job_defaults: {}
- method: Queues.PeekMessages
  request: {name: recent-ended, page_size: 1000}
  answer:
    messages:
    - id: 790626304
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-2, task: shop.charge}
      destination: {routing_key: recent-ended}
      job: shop.charge
      job_id: job-2
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
    - id: 791674880
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-3, task: shop.charge}
      destination: {routing_key: recent-ended}
      job: shop.charge
      job_id: job-3
      job_state: waiting
      failed_attempts: 0
      at_ms: 1799416376307
- method: Queues.GetQueue
  request: {name: recent-ended-dlq}
  answer:
    queue:
      name: recent-ended-dlq
      limits: {messages: 100000}
      dead_letters_of: recent-ended
      access: {}
      counts: {ready: 1, bytes: 2, dead_letters: 1}
      totals: {moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
      definition:
        durable: true
        options: {}
        defaults: {max_messages: 100000}
- method: Queues.PeekMessages
  request: {name: recent-ended-dlq, page_size: 1000}
  answer:
    messages:
    - id: 789577728
      state: MESSAGE_STATE_READY
      body: '[]'
      size: 2
      headers:
        texts: {id: job-1, task: shop.charge}
      dead_letter:
        queue: recent-ended
        reason: discarded
        last_failed_ms: 1799416377279
        deaths:
        - {queue: recent-ended, reason: discarded, count: 1, at_ms: 1799416377279}
      destination: {routing_key: recent-ended}
      job: shop.charge
      job_id: job-1
      job_state: failed
      failed_attempts: 1
      at_ms: 1799416377279
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: f9831d20-bb45-4fae-bf61-be802b3c8a15}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: f9831d20-bb45-4fae-bf61-be802b3c8a15}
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
  metadata: {username: old-ann, syb-token: d7ed61c3-6a81-4b55-b05c-92f79116eae3}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: d7ed61c3-6a81-4b55-b05c-92f79116eae3}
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
      published_ms: 1799416333761
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: old-events
      published_ms: 1799416333770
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
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799416332949', x-sybline-next: '1799502733949'}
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
  answer: {id: 147849216, body: its worker died, unstored: ''}
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: aedf802c-a48e-4d87-9f4c-e5bc47221bf3}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: 3bd2ea87-251b-4ae9-87d4-bb837647a213}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: old-dora, syb-token: 66e12ffd-2a43-4f54-9efc-4c7476d2a227}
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
  metadata: {username: old-bound, syb-token: 37c5584b-56ec-4e29-a2de-8e80f30bec4b}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: old-by-token, data: of old-with-scopes}
  metadata: {username: 'oidc:old-with-scopes', syb-token: cd430fc5-e5a7-4dd3-9794-2161e28b97b4}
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
  request: {queueName: old-produced, amount: 1000}
  answer:
    messages:
    - {data: of one of many producers}
    - {data: of one of many producers}
    - {data: of one of many producers}
    - {data: of one of many producers}
- method: GetMessages
  request: {queueName: old-ended, amount: 1000}
  answer:
    messages:
    - {data: '[]'}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x1C@\0\x02"}
  metadata: {username: recent-worker, syb-token: 39749f1c-a6f7-4f51-97c4-9b47227c5dec}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\x1C@\0\x03"}
  metadata: {username: recent-worker, syb-token: 39749f1c-a6f7-4f51-97c4-9b47227c5dec}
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
  metadata: {username: recent-ann, syb-token: 38e09ac3-8398-4b00-9f06-2095ca32b239}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: 38e09ac3-8398-4b00-9f06-2095ca32b239}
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
      published_ms: 1799416364831
      deliveries: 1
      offset: 2
    - body: event 3
      headers:
        texts: {number: '3'}
      routing_key: recent-events
      published_ms: 1799416364838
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
      texts: {x-sybline-schedule: nightly, x-sybline-due: '1799416364057', x-sybline-next: '1799502765057'}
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
  answer: {id: 620756992, body: its worker died, unstored: ''}
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 488e3fc0-d857-42e1-8d8f-930a4c3c5cad}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 6b7b6a7a-5195-4e1d-8b80-730384484d40}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: recent-dora, syb-token: adfcb4ff-1916-4583-8380-bd14e15f9eae}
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
  metadata: {username: recent-bound, syb-token: 25e696aa-78cd-4524-8671-f0cbd4028b93}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: SubmitMessage
  request: {routingKey: recent-by-token, data: of recent-with-scopes}
  metadata: {username: 'oidc:recent-with-scopes', syb-token: 9e745640-8c3a-4e83-907d-7aac5cb3c514}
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
- method: GetMessages
  request: {queueName: recent-produced, amount: 1000}
  answer:
    messages:
    - {data: of one of many producers}
    - {data: of one of many producers}
    - {data: of one of many producers}
    - {data: of one of many producers}
- method: GetMessages
  request: {queueName: recent-ended, amount: 1000}
  answer:
    messages:
    - {data: '[]'}
