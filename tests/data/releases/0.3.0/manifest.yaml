# Written by `python -m tests.upgrades.stored d3358dd7`.
release: 0.3.0
commit: d3358dd7
state_version: 3
written_ms: 1799416493104
members:
  1:
    checkpoint_index: 200
    last_index: 336
    digest: 2a90cef1cb14be4419dfd53c9f41612276d0615d15c485d55eb27808e7c1620a
    files: [cold-0000000001-0000000008-0000000003, log-0000000009, log-0000000010]
  2:
    checkpoint_index: 199
    last_index: 336
    digest: 2a90cef1cb14be4419dfd53c9f41612276d0615d15c485d55eb27808e7c1620a
    files: [cold-0000000001-0000000007-0000000002, log-0000000009, log-0000000010]
  3:
    checkpoint_index: 199
    last_index: 336
    digest: 2a90cef1cb14be4419dfd53c9f41612276d0615d15c485d55eb27808e7c1620a
    files: [cold-0000000001-0000000007-0000000002, log-0000000009, log-0000000010]
restored:
  logged:
    checkpoint_index: 339
    last_index: 342
    digest: d55732f525b80e2e69a65cacefcd6051736285b738e4b47d56303045e6a68c2d
    files: [cold-0000000001-0000000008-0000000003, log-0000000009, log-0000000010, log-0000000011]
  checkpointed:
    checkpoint_index: 402
    last_index: 405
    digest: 55110d66a9cfb39a5d54e9b88512ecdb9e3220904d7f34d4a067ac40cd73abca
    files: [cold-0000000001-0000000009-0000000004, cold-0000000010-0000000015-0000000006, log-0000000016, log-0000000017]
backups:
  plain: [20270108T135437Z-339]
  corrupt: [20270108T135441Z-384, 20270108T135441Z-391]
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
      session: 9735f535ad9f67b2229cdaa3a35b39b9
      destination: {routing_key: old-orders}
    - id: 10485763
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 9735f535ad9f67b2229cdaa3a35b39b9
      destination: {routing_key: old-orders}
    - id: 10485764
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 9735f535ad9f67b2229cdaa3a35b39b9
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
    - id: 9735f535ad9f67b2229cdaa3a35b39b9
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
        first_failed_ms: 1799416437499
        last_failed_ms: 1799416437499
        deaths:
        - {queue: old-failing, reason: delivery_limit, count: 1, at_ms: 1799416437499}
      destination: {routing_key: old-failing}
    - id: 23068672
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: old-failing
        reason: discarded
        last_failed_ms: 1799416437514
        deaths:
        - {queue: old-failing, reason: discarded, count: 1, at_ms: 1799416437514}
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
      password_hash: $scrypt$ln=15,r=8,p=3$0teAwpe/oTmv031E3Vftfw$aCEcSpcxQqg1h6ECeEK9bU8gemoGg6MsTc0LOFCLcU4
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: old-ann
      roles: [old-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$0teAwpe/oTmv031E3Vftfw$aCEcSpcxQqg1h6ECeEK9bU8gemoGg6MsTc0LOFCLcU4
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
      ready_at_ms: 1799502839554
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
      ready_at_ms: 1799504093061
      expires_at_ms: 1800194039576
    - id: 55574528
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: old-features}
      priority: 1
      expires_at_ms: 1799589239599
    - id: 56623104
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: old-features}
      priority: 4
      expires_at_ms: 1800194039602
    - id: 57671680
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: old-features}
      ready_at_ms: 1799675639612
    - id: 58720256
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800194039617
    - id: 59768832
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: old-features}
      group: bakery
      expires_at_ms: 1800194039625
- method: Exchanges.ListExchanges
  request: {prefix: old}
  answer:
    exchanges:
    - {name: old-topic, kind: EXCHANGE_KIND_TOPIC, alternate: old-unrouted, bindings: 2}
    - {name: old-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: old-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout}
    total: 3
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
        last_failed_ms: 1799416439692
        deaths:
        - {queue: old-routed, reason: overflow, count: 1, at_ms: 1799416439692}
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
- method: Queues.PeekMessages
  request: {name: old-repaired, page_size: 1000}
  answer:
    messages:
    - id: 105906176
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
    total: 1
    pepper_ids: ['']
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
    - id: 145752064
      state: MESSAGE_STATE_READY
      body: bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 154140672
      state: MESSAGE_STATE_READY
      body: bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2
      size: 1600
      destination: {routing_key: old-bulk}
    - id: 162529280
      state: MESSAGE_STATE_READY
      body: bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 170917888
      state: MESSAGE_STATE_READY
      body: bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 179306496
      state: MESSAGE_STATE_READY
      body: bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3
      size: 1800
      destination: {routing_key: old-bulk}
    - id: 187695104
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
    - id: 218103809
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 218103810
      state: MESSAGE_STATE_LEASED
      body: order 2
      size: 7
      session: 8775d9114bb594db3f502e95e5d2329d
      destination: {routing_key: recent-orders}
    - id: 218103811
      state: MESSAGE_STATE_LEASED
      body: order 3
      size: 7
      session: 8775d9114bb594db3f502e95e5d2329d
      destination: {routing_key: recent-orders}
    - id: 218103812
      state: MESSAGE_STATE_LEASED
      body: order 4
      size: 7
      session: 8775d9114bb594db3f502e95e5d2329d
      destination: {routing_key: recent-orders}
    - id: 218103813
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 219152384
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
  restored:
    messages:
    - id: 218103809
      state: MESSAGE_STATE_READY
      body: order 1
      size: 7
      failures: 1
      destination: {routing_key: recent-orders}
    - id: 218103810
      state: MESSAGE_STATE_READY
      body: order 2
      size: 7
      destination: {routing_key: recent-orders}
    - id: 218103811
      state: MESSAGE_STATE_READY
      body: order 3
      size: 7
      destination: {routing_key: recent-orders}
    - id: 218103812
      state: MESSAGE_STATE_READY
      body: order 4
      size: 7
      destination: {routing_key: recent-orders}
    - id: 218103813
      state: MESSAGE_STATE_READY
      body: order 5
      size: 7
      destination: {routing_key: recent-orders}
    - id: 219152384
      state: MESSAGE_STATE_READY
      body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e"
      size: 256
      destination: {routing_key: recent-second-key}
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: 8775d9114bb594db3f502e95e5d2329d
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
    - id: 227540992
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter:
        queue: recent-failing
        reason: delivery_limit
        failures: 1
        first_failed_ms: 1799416457282
        last_failed_ms: 1799416457282
        deaths:
        - {queue: recent-failing, reason: delivery_limit, count: 1, at_ms: 1799416457282}
      destination: {routing_key: recent-failing}
    - id: 230686720
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter:
        queue: recent-failing
        reason: discarded
        last_failed_ms: 1799416457302
        deaths:
        - {queue: recent-failing, reason: discarded, count: 1, at_ms: 1799416457302}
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
    - id: 235929600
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
      password_hash: $scrypt$ln=15,r=8,p=3$GjSNW2pG48eNOrBKgwD16A$nNW/0ait6q+SKo02aylVFhnTHKBFjhbz1JNFQGRrCcw
    total: 1
    pepper_ids: ['']
  restored:
    users:
    - name: recent-ann
      roles: [recent-sender]
      password_hash: $scrypt$ln=15,r=8,p=3$GjSNW2pG48eNOrBKgwD16A$nNW/0ait6q+SKo02aylVFhnTHKBFjhbz1JNFQGRrCcw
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
    - id: 252706816
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
      destination: {routing_key: recent-framed}
      ready_at_ms: 1799502859158
    - id: 252706817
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
    - id: 258998272
      state: MESSAGE_STATE_DELAYED
      body: in a backoff
      size: 12
      failures: 1
      destination: {routing_key: recent-features}
      ready_at_ms: 1799510020843
      expires_at_ms: 1800194059189
    - id: 263192576
      state: MESSAGE_STATE_READY
      body: low
      size: 3
      destination: {routing_key: recent-features}
      priority: 1
      expires_at_ms: 1799589259225
    - id: 264241152
      state: MESSAGE_STATE_READY
      body: high
      size: 4
      headers:
        texts: {trace: '7'}
      destination: {routing_key: recent-features}
      priority: 4
      expires_at_ms: 1800194059231
    - id: 265289728
      state: MESSAGE_STATE_SCHEDULED
      body: delayed
      size: 7
      destination: {routing_key: recent-features}
      ready_at_ms: 1799675659238
    - id: 266338304
      state: MESSAGE_STATE_READY
      body: first of its group
      size: 18
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800194059245
    - id: 267386880
      state: MESSAGE_STATE_BLOCKED
      body: second of its group
      size: 19
      destination: {routing_key: recent-features}
      group: bakery
      expires_at_ms: 1800194059251
- method: Exchanges.ListExchanges
  request: {prefix: recent}
  answer:
    exchanges:
    - {name: recent-topic, kind: EXCHANGE_KIND_TOPIC, alternate: recent-unrouted, bindings: 2}
    - {name: recent-unrouted, kind: EXCHANGE_KIND_FANOUT, bindings: 1}
    - {name: recent-x-changed, kind: EXCHANGE_KIND_FANOUT, alternate: amq.fanout}
    total: 3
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
    - id: 276824064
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
    - id: 275775488
      state: MESSAGE_STATE_READY
      body: sent to eu.dropped
      size: 18
      dead_letter:
        queue: recent-routed
        reason: overflow
        last_failed_ms: 1799416459344
        deaths:
        - {queue: recent-routed, reason: overflow, count: 1, at_ms: 1799416459344}
      destination: {exchange: recent-topic, routing_key: eu.dropped}
    - id: 277872640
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
    - id: 279969792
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
    - id: 289406976
      state: MESSAGE_STATE_READY
      body: '{}'
      size: 2
      headers:
        texts: {content-type: application/json, nested: '{"list": [true]}', number: '7'}
      destination: {routing_key: recent-amqp}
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
- method: Queues.PeekMessages
  request: {name: recent-repaired, page_size: 1000}
  answer:
    messages:
    - id: 313524224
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
    total: 1
    pepper_ids: ['']
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x02"}
  metadata: {username: old-worker, syb-token: b3de617b-f48a-44f8-b19d-4e2f15a1296a}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\_\0\x03"}
  metadata: {username: old-worker, syb-token: b3de617b-f48a-44f8-b19d-4e2f15a1296a}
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
  metadata: {username: old-ann, syb-token: c49c604f-9141-4cf0-8ca1-5839eb61d153}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: c49c604f-9141-4cf0-8ca1-5839eb61d153}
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
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: dcb76344-7a20-4830-b1c7-3fe036d60848}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: ca285ed2-354e-4b96-942e-2d89408d2b1b}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: old-dora, syb-token: c84510b7-466b-4dc5-8e5b-8201662376c0}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\r\0\0\x02"}
  metadata: {username: recent-worker, syb-token: b9c76e41-b515-431c-88f8-9401c64d0a42}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\r\0\0\x03"}
  metadata: {username: recent-worker, syb-token: b9c76e41-b515-431c-88f8-9401c64d0a42}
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
  metadata: {username: recent-ann, syb-token: c13cddba-7132-43e4-9132-644eebf1008b}
  answer: {status: true}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: c13cddba-7132-43e4-9132-644eebf1008b}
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
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 24ace09a-d754-4c87-b701-5576c2775827}
  answer: {error: PERMISSION_DENIED}
  restored: {error: UNAUTHENTICATED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 42f43830-53be-4b75-80f3-c2a6f6629b14}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: recent-dora, syb-token: 25614460-ff7d-4b00-a403-c6e5bd89e9a4}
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
