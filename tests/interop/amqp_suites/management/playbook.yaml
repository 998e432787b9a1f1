# The modules of community.rabbitmq that use the management API.
- hosts: localhost
  gather_facts: false
  vars:
    login: &login {login_host: 127.0.0.1, login_port: "{{ api_port }}", login_user: guest, login_password: guest}
  tasks:
    - community.rabbitmq.rabbitmq_vhost: {<<: *login, name: shop}
    - community.rabbitmq.rabbitmq_user:
        <<: *login
        user: shop
        password: secret
        tags: management
        permissions:
          - {vhost: shop, configure_priv: '^shop\..*', write_priv: '^shop\..*', read_priv: .*}
    - community.rabbitmq.rabbitmq_exchange: {<<: *login, vhost: shop, name: shop.events, type: topic}
    - community.rabbitmq.rabbitmq_queue:
        {<<: *login, vhost: shop, name: shop.orders, message_ttl: 60000, dead_letter_exchange: shop.events}
    - community.rabbitmq.rabbitmq_binding:
        {<<: *login, vhost: shop, name: shop.events, destination: shop.orders, type: queue, routing_key: orders.#}
    - community.rabbitmq.rabbitmq_policy:
        {<<: *login, vhost: shop, name: bounded, pattern: '^shop\.', apply_to: queues, tags: {max-length: 1000}}
