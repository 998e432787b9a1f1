# Sybline's figures under the names of RabbitMQ's Prometheus plugin. See docs/operations/rabbitmq-metrics.md.
groups:
  - name: sybline-rabbitmq-metrics
    rules:
      # Every member reports every queue, but RabbitMQ reports each once. So only the leader's series are recorded.
      - record: instance:sybline_raft_term:leader
        expr: topk by (namespace, sybline_io_cluster) (1, sybline_raft_term and sybline_raft_is_leader == 1)
      - record: rabbitmq_identity_info
        expr: >-
          label_replace(label_replace(max without (version, python) (sybline_build_info),
          "rabbitmq_cluster", "$1", "sybline_io_cluster", "(.*)"), "rabbitmq_node", "$1", "pod", "(.*)")

      # Queues. Sybline's default virtual host has no label.
      - record: rabbitmq_queue_messages
        expr: >-
          label_replace(sum without (state) (sybline_queue_messages{state=~"ready|leased|parked"})
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queue_messages_ready
        expr: >-
          label_replace(sum without (state) (sybline_queue_messages{state="ready"})
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queue_messages_unacked
        expr: >-
          label_replace(sum without (state) (sybline_queue_messages{state="leased"})
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queue_messages_bytes
        expr: >-
          label_replace(sybline_queue_bytes
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queue_consumers
        expr: >-
          label_replace(0 * sybline_queue_push_consumers + on (namespace, sybline_io_cluster, vhost, queue) group_left ()
          sum by (namespace, sybline_io_cluster, vhost, queue) (sybline_queue_push_consumers)
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queues
        expr: sum without (vhost) (sybline_vhost_queues) and on (job, instance) instance:sybline_raft_term:leader

      # Rates. They stay apart by queue, because a sum would fall when a queue is deleted, and look like a restart.
      - record: rabbitmq_global_messages_routed_total
        expr: >-
          label_replace(sybline_messages_published_total
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_queue_messages_published_total
        expr: >-
          label_replace(rabbitmq_global_messages_routed_total
          and on (job, instance) instance:sybline_raft_term:leader, "queue_vhost", "$1", "vhost", "(.*)")
      - record: rabbitmq_global_messages_delivered_total
        expr: >-
          label_replace(sybline_messages_delivered_total
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")
      - record: rabbitmq_global_messages_redelivered_total
        expr: >-
          label_replace(sybline_messages_redelivered_total
          and on (job, instance) instance:sybline_raft_term:leader, "vhost", "/", "vhost", "")

      # The clients of each member.
      - record: rabbitmq_connections
        expr: sybline_amqp_connections
      - record: rabbitmq_channels
        expr: sybline_amqp_channels
      - record: rabbitmq_consumers
        expr: sum without (vhost, queue) (sybline_queue_push_consumers)
      - record: rabbitmq_global_consumers
        expr: sum without (vhost, queue) (sybline_queue_push_consumers)

      # Alarms and resources.
      - record: rabbitmq_alarms_free_disk_space_watermark
        expr: max without (resource) (sybline_resource_short{resource="disk"})
      - record: rabbitmq_alarms_memory_used_watermark
        expr: max without (resource) (sybline_resource_short{resource="memory"})
      - record: rabbitmq_disk_space_available_bytes
        expr: sybline_disk_free_bytes
      - record: rabbitmq_disk_space_available_limit_bytes
        expr: sybline_disk_low_mark_bytes
      - record: rabbitmq_process_resident_memory_bytes
        expr: sybline_memory_used_bytes
      - record: rabbitmq_resident_memory_limit_bytes
        expr: sybline_memory_high_mark_bytes > 0
      - record: rabbitmq_process_open_fds
        expr: process_open_fds and on (job, instance) sybline_build_info
      - record: rabbitmq_process_max_fds
        expr: process_max_fds and on (job, instance) sybline_build_info
