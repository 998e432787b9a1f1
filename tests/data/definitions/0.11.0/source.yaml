queues:
  plain: {}
  orders: {max_messages: 500, max_bytes: 1MiB, max_attempts: 3, dead_letters: true, routing_keys: [a, b]}
  orders-dlq: {max_messages: 9, overflow: drop_oldest}
  unlimited: {max_messages: no limit, max_attempts: 0, overflow: reject}
  empty: {max_messages: 0, limits_exclude_unacked: true, overflow: drop_oldest}
  lazy: {type: classic, arguments: {x-queue-type: classic, x-queue-mode: lazy}}
  tuned: {type: quorum, arguments: {x-queue-type: quorum, x-max-length: 5}, max_messages: 6}
  events: {type: stream, arguments: {x-queue-type: stream}, retention_ms: 1500, retention_bytes: 1000}
exchanges:
  shop: {kind: topic, durable: true, bindings: [{routing_key: "orders.#", queue: orders}]}
policies:
  cap: {pattern: ^lazy, apply_to: queues, definition: {max-length: 3}}
roles:
  clerk: {GetMessages: {allow: ["orders*"]}}
settings: {queues.max_attempts: 7, queues.lease_s: 60}
vhosts:
  billing:
    limits: {max_queues: 100}
    queues:
      invoices: {max_messages: 40, rate_limit: 20/m}
