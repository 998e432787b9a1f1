# Written by `python -m tests.upgrades.stored f907183`.
release: 0.1.0
commit: f907183
state_version: 1
written_ms: 1799415340319
members:
  1:
    checkpoint_index: 108
    last_index: 157
    digest: b0d3d8691914881b55e11e7313550a51b56264d41bd6a85a20a2f7c26f1bc115
    files: [cold-0000000001-0000000006-0000000001, log-0000000008, log-0000000009]
  2:
    checkpoint_index: 108
    last_index: 157
    digest: b0d3d8691914881b55e11e7313550a51b56264d41bd6a85a20a2f7c26f1bc115
    files: [cold-0000000001-0000000006-0000000002, log-0000000008, log-0000000009]
  3:
    checkpoint_index: 114
    last_index: 157
    digest: b0d3d8691914881b55e11e7313550a51b56264d41bd6a85a20a2f7c26f1bc115
    files: [cold-0000000001-0000000006-0000000001, log-0000000007, log-0000000008, log-0000000009]
restored: {}
backups: {}
reads: []
changes:
- method: Ack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0p\0\x02"}
  metadata: {username: old-worker, syb-token: 522dba6d-1318-4e6e-84a5-c6fb8d34be24}
  answer: {status: true}
- method: Nack
  request: {queueName: old-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\0p\0\x03"}
  metadata: {username: old-worker, syb-token: 522dba6d-1318-4e6e-84a5-c6fb8d34be24}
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
  metadata: {username: old-ann, syb-token: 91976630-5fd2-43fc-89d6-790ab5c5f048}
  answer: {status: true}
- method: GetMessages
  request: {queueName: old-allowed, amount: 1}
  metadata: {username: old-ann, syb-token: 91976630-5fd2-43fc-89d6-790ab5c5f048}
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
- method: SubmitMessage
  request: {routingKey: old-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: bddc1ab2-9162-48c0-9888-ab819213c783}
  answer: {error: PERMISSION_DENIED}
- method: GetMessages
  request: {queueName: old-withdrawn, amount: 1}
  metadata: {username: old-carl, syb-token: 2958a899-769d-4b10-b007-0c4a37d620ea}
  answer: {error: UNAUTHENTICATED}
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
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\a\x90\0\x02"}
  metadata: {username: recent-worker, syb-token: 8c978100-4e7f-40ef-b5aa-a00aef5a2955}
  answer: {status: true}
- method: Nack
  request: {queueName: recent-orders, id: "\xC0.vU\x05\xD0\xC2\x8C\0\0\0\0\a\x90\0\x03"}
  metadata: {username: recent-worker, syb-token: 8c978100-4e7f-40ef-b5aa-a00aef5a2955}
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
  metadata: {username: recent-ann, syb-token: 2c5568af-a966-4340-8c90-a91f11343967}
  answer: {status: true}
- method: GetMessages
  request: {queueName: recent-allowed, amount: 1}
  metadata: {username: recent-ann, syb-token: 2c5568af-a966-4340-8c90-a91f11343967}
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
- method: SubmitMessage
  request: {routingKey: recent-former-key, data: by a deleted key}
  answer: {error: NOT_FOUND}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: e3e0d5eb-5fe5-49e3-a8ba-24e0e330df66}
  answer: {error: PERMISSION_DENIED}
- method: GetMessages
  request: {queueName: recent-withdrawn, amount: 1}
  metadata: {username: recent-carl, syb-token: e46318fc-b607-4efb-89f6-3d4ca4874304}
  answer: {error: UNAUTHENTICATED}
