# Written by `python -m tests.upgrades.stored c3159fd4`.
release: 0.2.0
commit: c3159fd4
state_version: 2
written_ms: 1799415500013
members:
  1:
    checkpoint_index: 148
    last_index: 232
    digest: f783d8a9e098a9ae582e2e1a76e8b0d4147d239402d355367cfe4579e8fe11e4
    files: [cold-0000000001-0000000008-0000000003, log-0000000009, log-0000000010]
  2:
    checkpoint_index: 148
    last_index: 232
    digest: f783d8a9e098a9ae582e2e1a76e8b0d4147d239402d355367cfe4579e8fe11e4
    files: [cold-0000000001-0000000006-0000000003, log-0000000009, log-0000000010]
  3:
    checkpoint_index: 144
    last_index: 232
    digest: f783d8a9e098a9ae582e2e1a76e8b0d4147d239402d355367cfe4579e8fe11e4
    files: [cold-0000000001-0000000006-0000000002, log-0000000008, log-0000000009, log-0000000010]
restored: {}
backups: {}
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
- method: Queues.PeekMessages
  request: {name: old-orders, page_size: 1000}
  answer:
    messages:
    - {id: 9437185, state: MESSAGE_STATE_READY, body: order 1, size: 7, failures: 1}
    - {id: 9437186, state: MESSAGE_STATE_LEASED, body: order 2, size: 7, session: 934eafbd792a151f64b700ce8e4eda88}
    - {id: 9437187, state: MESSAGE_STATE_LEASED, body: order 3, size: 7, session: 934eafbd792a151f64b700ce8e4eda88}
    - {id: 9437188, state: MESSAGE_STATE_LEASED, body: order 4, size: 7, session: 934eafbd792a151f64b700ce8e4eda88}
    - {id: 9437189, state: MESSAGE_STATE_READY, body: order 5, size: 7}
    - {id: 10485760, state: MESSAGE_STATE_READY, body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e",
      size: 256}
- method: Accounts.ListSessions
  request: {username: old-worker}
  answer:
    sessions:
    - id: 934eafbd792a151f64b700ce8e4eda88
      username: old-worker
      held:
      - {queue: old-orders, messages: 3}
    total: 1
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
- method: Queues.PeekMessages
  request: {name: old-failing-dlq, page_size: 1000}
  answer:
    messages:
    - id: 18874368
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter: {queue: old-failing, reason: delivery_limit, failures: 1, first_failed_ms: 1799415473427, last_failed_ms: 1799415473427}
    - id: 22020096
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter: {queue: old-failing, reason: discarded, last_failed_ms: 1799415473458}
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
- method: Queues.PeekMessages
  request: {name: old-once, page_size: 1000}
  answer:
    messages:
    - {id: 28311552, state: MESSAGE_STATE_READY, body: stored once, size: 11}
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
      password_hash: $scrypt$ln=15,r=8,p=3$2v5GmVev6Fzue/E4GaAAeQ$cCuTbcsTBC+oQEC5D5LCaRc6EXYnFuy3W38C1omXP2o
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
    - id: 45088769
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
- method: Admin.ListSettings
  answer:
    settings:
    - {name: queues.bytes, source: SETTING_SOURCE_LEADER}
    - {name: queues.deliveries, source: SETTING_SOURCE_LEADER}
    - {name: queues.lease_s, value: '3006', source: SETTING_SOURCE_ADMINISTRATOR}
    - {name: queues.messages, value: '100000', source: SETTING_SOURCE_LEADER}
    - {name: sessions.token_duration_s, value: '86400', source: SETTING_SOURCE_LEADER}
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
- method: Queues.PeekMessages
  request: {name: old-repaired, page_size: 1000}
  answer:
    messages:
    - {id: 73400320, state: MESSAGE_STATE_READY, body: redriven, size: 8}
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
- method: Queues.PeekMessages
  request: {name: old-bulk, page_size: 1000}
  answer:
    messages:
    - {id: 91226112, state: MESSAGE_STATE_READY, body: 'bulk 0, bulk 0, bulk 0, ... sha256 92c3fea38be73fe3', size: 1600}
    - {id: 99614720, state: MESSAGE_STATE_READY, body: 'bulk 8, bulk 8, bulk 8, ... sha256 c64ffc84da57dbb2', size: 1600}
    - {id: 108003328, state: MESSAGE_STATE_READY, body: 'bulk 16, bulk 16, bulk 1... sha256 b5c9cec9b94050b2', size: 1800}
    - {id: 116391936, state: MESSAGE_STATE_READY, body: 'bulk 24, bulk 24, bulk 2... sha256 f5723fe8b434acfa', size: 1800}
    - {id: 124780544, state: MESSAGE_STATE_READY, body: 'bulk 32, bulk 32, bulk 3... sha256 846546b44759faf3', size: 1800}
    - {id: 133169152, state: MESSAGE_STATE_READY, body: 'bulk 40, bulk 40, bulk 4... sha256 6a62ba9c9722b909', size: 1800}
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
- method: Queues.PeekMessages
  request: {name: recent-orders, page_size: 1000}
  answer:
    messages:
    - {id: 162529281, state: MESSAGE_STATE_READY, body: order 1, size: 7, failures: 1}
    - {id: 162529282, state: MESSAGE_STATE_LEASED, body: order 2, size: 7, session: 215351eddeee0bf8ebc1613f1fce4aa2}
    - {id: 162529283, state: MESSAGE_STATE_LEASED, body: order 3, size: 7, session: 215351eddeee0bf8ebc1613f1fce4aa2}
    - {id: 162529284, state: MESSAGE_STATE_LEASED, body: order 4, size: 7, session: 215351eddeee0bf8ebc1613f1fce4aa2}
    - {id: 162529285, state: MESSAGE_STATE_READY, body: order 5, size: 7}
    - {id: 163577856, state: MESSAGE_STATE_READY, body: "\0\x01\x02\x03\x04\x05\x06\a\b\t\n\v\f\r\x0E\x0F\x10\x11\x12\x13\x14\x15\x16\x17... sha256 40aff2e9d2d8922e",
      size: 256}
- method: Accounts.ListSessions
  request: {username: recent-worker}
  answer:
    sessions:
    - id: 215351eddeee0bf8ebc1613f1fce4aa2
      username: recent-worker
      held:
      - {queue: recent-orders, messages: 3}
    total: 1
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
- method: Queues.PeekMessages
  request: {name: recent-failing-dlq, page_size: 1000}
  answer:
    messages:
    - id: 171966464
      state: MESSAGE_STATE_READY
      body: failed once
      size: 11
      dead_letter: {queue: recent-failing, reason: delivery_limit, failures: 1, first_failed_ms: 1799415485522, last_failed_ms: 1799415485522}
    - id: 175112192
      state: MESSAGE_STATE_READY
      body: rejected
      size: 8
      dead_letter: {queue: recent-failing, reason: discarded, last_failed_ms: 1799415485545}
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
- method: Queues.PeekMessages
  request: {name: recent-once, page_size: 1000}
  answer:
    messages:
    - {id: 181403648, state: MESSAGE_STATE_READY, body: stored once, size: 11}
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
      password_hash: $scrypt$ln=15,r=8,p=3$htzOn8n3VpgG2Ypjh6QmXw$LonhkwC/U7xAt82YH8MMEndHjY998/DEJNCcNXYZ91w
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
- method: Queues.PeekMessages
  request: {name: recent-framed, page_size: 1000}
  answer:
    messages:
    - id: 198180864
      state: MESSAGE_STATE_DELAYED
      body: nacked for a day
      size: 16
      failures: 1
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
    - id: 198180865
      state: MESSAGE_STATE_READY
      body: with headers
      size: 12
      headers:
        texts: {colour: "gr\xFCn"}
        data: {raw: "\0\xFF"}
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
- method: Queues.PeekMessages
  request: {name: recent-repaired, page_size: 1000}
  answer:
    messages:
    - {id: 226492416, state: MESSAGE_STATE_READY, body: redriven, size: 8}
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\x90\0\x02"}
  metadata: {username: old-worker, syb-token: 3e5c48cb-fe96-49e2-8a75-91c46c2f2b5f}
  answer: {status: true}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0\x90\0\x03"}
  metadata: {username: old-worker, syb-token: 3e5c48cb-fe96-49e2-8a75-91c46c2f2b5f}
  answer: {status: true}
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
  metadata: {username: old-ann, syb-token: 478d75fe-a16c-4588-a6a6-a5a6f521f7c9}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: 478d75fe-a16c-4588-a6a6-a5a6f521f7c9}
  answer: {error: PERMISSION_DENIED}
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
- method: GetMessages
  request: {queueName: old-framed, amount: 1000}
  answer:
    messages:
    - {data: with headers}
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: ffd7316f-0307-4d99-bc10-9a6e4bdb7e79}
  answer: {error: PERMISSION_DENIED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: 66bc23b1-3ce3-4459-8ef3-1b201d327687}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: old-dora, syb-token: 703856d2-ac22-42ef-858b-9ecc3ea7b23a}
  answer: {error: UNAUTHENTICATED}
- method: Login
  request: {username: old-dora, password: a password of the tests}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-repaired, amount: 1000}
  answer:
    messages:
    - {data: redriven}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\t\xB0\0\x02"}
  metadata: {username: recent-worker, syb-token: 597748d5-9eef-40c4-b567-c7a817bfa9c2}
  answer: {status: true}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\t\xB0\0\x03"}
  metadata: {username: recent-worker, syb-token: 597748d5-9eef-40c4-b567-c7a817bfa9c2}
  answer: {status: true}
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
  metadata: {username: recent-ann, syb-token: d62ebccf-5a49-4a7c-a2da-86f86361cfed}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: d62ebccf-5a49-4a7c-a2da-86f86361cfed}
  answer: {error: PERMISSION_DENIED}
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
- method: GetMessages
  request: {queueName: recent-framed, amount: 1000}
  answer:
    messages:
    - {data: with headers}
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 4b5f3dfd-c101-4087-806d-a28b9866584f}
  answer: {error: PERMISSION_DENIED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: 52744551-b7e5-49a5-a187-6f2d1fdee9dd}
  answer: {error: UNAUTHENTICATED}
- method: Accounts.WhoAmI
  metadata: {username: recent-dora, syb-token: abdc8b3d-547d-4db5-bbac-b3d5c8bc8ed8}
  answer: {error: UNAUTHENTICATED}
- method: Login
  request: {username: recent-dora, password: a password of the tests}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-repaired, amount: 1000}
  answer:
    messages:
    - {data: redriven}
