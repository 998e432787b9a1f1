# Written by `python -m tests.upgrades.stored d3358dd7`.
release: 0.3.0
commit: d3358dd7
state_version: 3
written_ms: 1799413543519
members:
  1:
    checkpoint_index: 137
    last_index: 214
    digest: b0b6d7dc62d0e9445bb7b4ff3fbf2d9e7ff6faff2e111d6f3000d5512de1eb30
    files: [cold-0000000001-0000000006-0000000002, log-0000000008, log-0000000009]
  2:
    checkpoint_index: 137
    last_index: 214
    digest: b0b6d7dc62d0e9445bb7b4ff3fbf2d9e7ff6faff2e111d6f3000d5512de1eb30
    files: [cold-0000000001-0000000006-0000000002, log-0000000008, log-0000000009]
  3:
    checkpoint_index: 137
    last_index: 214
    digest: b0b6d7dc62d0e9445bb7b4ff3fbf2d9e7ff6faff2e111d6f3000d5512de1eb30
    files: [cold-0000000001-0000000001-0000000001, cold-0000000002-0000000006-0000000002, log-0000000008, log-0000000009]
backups:
  plain: [20270108T130440Z-217]
  corrupt: [20270108T130447Z-254, 20270108T130454Z-262]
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
  restored:
    queue:
      name: old-orders
      routing_keys: [old-orders, old-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 6, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 4}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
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
      session: 6b90425dc032d3e692b9da7a940fa535
      destination: {routing_key: old-orders}
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 6b90425dc032d3e692b9da7a940fa535
      destination: {routing_key: old-orders}
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 6b90425dc032d3e692b9da7a940fa535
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
    - id: 6b90425dc032d3e692b9da7a940fa535
      username: old-worker
      held:
      - {queue: old-orders, messages: 3}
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
      counts: {ready: 2, bytes: 19}
      totals: {moved_in: 2}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 0}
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
        first_failed_ms: 1799413428397
        last_failed_ms: 1799413428397
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799413428397}
      destination: {routing_key: old-failing}
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799413428447
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799413428447}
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
      password_hash: $scrypt$ln=15,r=8,p=3$Di0E+s1sq2kvoqN9UfU+yw$0NW8KK51E6rSkgaI8JmhyfFnMiUDRtjmoDUl1tfTAm4
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$Di0E+s1sq2kvoqN9UfU+yw$0NW8KK51E6rSkgaI8JmhyfFnMiUDRtjmoDUl1tfTAm4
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
      ready_at_ms: 1799499832989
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
      ready_at_ms: 1799501086642
      expires_at_ms: 1800191033088
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799586233232
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800191033258
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799672633300
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800191033331
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800191033360
- method: Exchanges.ListExchanges
  request: {prefix: old}
  answer:
    exchanges:
    - {name: old-topic, kind: EXCHANGE_KIND_TOPIC, alternate: old-unrouted, bindings: 2}
    - {name: old-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    total: 2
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
      counts: {ready: 2, bytes: 30}
      totals: {published: 1, moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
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
        last_failed_ms: 1799413433619
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799413433619}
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
- method: Accounts.ListUsers
  request: {prefix: old-owned}
  answer:
    users:
    - name: old-owned
      roles: [user.old-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
    total: 1
    pepper_ids: ['']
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
- method: Queues.PeekMessages
  request: {name: old-amqp, page_size: 1000}
  answer:
    messages:
    - id: 81788928
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: old-amqp}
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
- method: Queues.PeekMessages
  request: {name: old-bulk, page_size: 1000}
  answer:
    messages:
    - id: 85983232
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 94371840
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 102760448
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 111149056
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 119537664
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 127926272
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
  restored:
    queue:
      name: recent-orders
      routing_keys: [recent-orders, recent-second-key]
      limits: {messages: 10000, deliveries: 100}
      access: {}
      counts: {ready: 6, bytes: 291}
      totals: {published: 7, delivered: 5, acked: 1, returned: 4}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 100}
- method: Queues.PeekMessages
  request: {name: recent-orders, page_size: 1000}
  answer:
    messages:
    - id: 152043521
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 152043522
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: ede4c8357d6f327ae7ab2fea97439f56
      destination: {routing_key: recent-orders}
    - id: 152043523
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: ede4c8357d6f327ae7ab2fea97439f56
      destination: {routing_key: recent-orders}
    - id: 152043524
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: ede4c8357d6f327ae7ab2fea97439f56
      destination: {routing_key: recent-orders}
    - id: 152043525
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 153092096
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
  restored:
    messages:
    - id: 152043521
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 152043522
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
    - id: 152043523
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
    - id: 152043524
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
    - id: 152043525
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 153092096
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: ede4c8357d6f327ae7ab2fea97439f56
      username: recent-worker
      held:
      - {queue: recent-orders, messages: 3}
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
      counts: {ready: 2, bytes: 19}
      totals: {moved_in: 2}
      options: {max_messages: 10000, max_bytes: 0, max_attempts: 0}
- method: Queues.PeekMessages
  request: {name: recent-failing-dlq, page_size: 1000}
  answer:
    messages:
    - id: 161480704
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799413454105
        last_failed_ms: 1799413454105
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799413454105}
      destination: {routing_key: recent-failing}
    - id: 164626432
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799413454144
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799413454144}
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
- method: Queues.PeekMessages
  request: {name: recent-once, page_size: 1000}
  answer:
    messages:
    - id: 169869312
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
      password_hash: $scrypt$ln=15,r=8,p=3$pgGkqGzT6eCrur0ElcNkhg$CymnaG9m0yhCsX/znX6vTvKZLIqjStlntqk6kH/isW0
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$pgGkqGzT6eCrur0ElcNkhg$CymnaG9m0yhCsX/znX6vTvKZLIqjStlntqk6kH/isW0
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
- method: Queues.PeekMessages
  request: {name: recent-framed, page_size: 1000}
  answer:
    messages:
    - id: 186646528
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799499858375
    - id: 186646529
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
- method: Queues.PeekMessages
  request: {name: recent-features, page_size: 1000}
  answer:
    messages:
    - id: 192937984
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799501998448
      expires_at_ms: 1800191058464
    - id: 197132288
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799586258528
    - id: 198180864
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800191058543
    - id: 199229440
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799672658562
    - id: 200278016
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800191058577
    - id: 201326592
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800191058586
- method: Exchanges.ListExchanges
  request: {prefix: recent}
  answer:
    exchanges:
    - {name: recent-topic, kind: EXCHANGE_KIND_TOPIC, alternate: recent-unrouted, bindings: 2}
    - {name: recent-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    total: 2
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
- method: Queues.PeekMessages
  request: {name: recent-routed, page_size: 1000}
  answer:
    messages:
    - id: 210763776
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
      counts: {ready: 2, bytes: 30}
      totals: {published: 1, moved_in: 1}
      options: {max_messages: 100000, max_bytes: 0, max_attempts: 0}
- method: Queues.PeekMessages
  request: {name: recent-routed-dead, page_size: 1000}
  answer:
    messages:
    - id: 209715200
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799413458717
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799413458717}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
    - id: 211812352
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
- method: Queues.PeekMessages
  request: {name: recent-parking, page_size: 1000}
  answer:
    messages:
    - id: 213909504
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
- method: Accounts.ListUsers
  request: {prefix: recent-owned}
  answer:
    users:
    - name: recent-owned
      roles: [user.recent-owned]
      owner: {name: a controller, data: its note}
      password_version: '1'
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
- method: Queues.PeekMessages
  request: {name: recent-amqp, page_size: 1000}
  answer:
    messages:
    - id: 223346688
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: d261d373-ddc3-4621-9ed9-d4de2c26ea60}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: d261d373-ddc3-4621-9ed9-d4de2c26ea60}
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
  metadata: {username: old-ann, syb-token: 33b0285f-7e1a-4541-9711-191cebd509c2}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: 33b0285f-7e1a-4541-9711-191cebd509c2}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\t\x10\0\x02"}
  metadata: {username: recent-worker, syb-token: a39104dd-c282-432d-b2f0-d540b8ab8d8e}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\t\x10\0\x03"}
  metadata: {username: recent-worker, syb-token: a39104dd-c282-432d-b2f0-d540b8ab8d8e}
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
  metadata: {username: recent-ann, syb-token: 6b22af05-202c-40c2-93da-d49a89643d38}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: 6b22af05-202c-40c2-93da-d49a89643d38}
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
