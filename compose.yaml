# Three members and the console, for development and CI. It has no TLS, so its ports are published on loopback only.
#   docker compose up --wait         then open http://localhost:8080 and log in as sybline
#   docker compose down --volumes    removes everything, including the messages
# The password is $SYB_PASSWORD at the first start, or "development". In a clone, `make image` builds the image.
name: sybline

x-member: &member
  image: &image sybline:0.12.0
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:  # readiness instead of the image's liveness check, so that `up --wait` returns when there is a leader
    test: [CMD, bash, -c, 'exec 3<>/dev/tcp/127.0.0.1/7878 && printf "GET /readyz HTTP/1.0\r\n\r\n" >&3 && head -1 <&3 | grep " 200"']
    interval: 10s
    start_period: 3m

x-settings: &settings
  SYBLINE_DEVELOPMENT: "true"  # members need no shared secret
  SYBLINE_MEMBER__BOOTSTRAP: "true"
  SYBLINE_AMQP__ENABLED: "true"
  SYBLINE_ADMIN__PASSWORD: ${SYB_PASSWORD:-development}

services:
  member-1:
    <<: *member
    environment:
      <<: *settings
      SYBLINE_MEMBER__ID: "1"
      SYBLINE_MEMBER__NAME: member-1
      SYBLINE_MEMBER__ADDRESS: member-1:1111
      SYBLINE_MEMBER__PEERS: 2=member-2,3=member-3
    ports: ["127.0.0.1:2221:2221", "127.0.0.1:5672:5672", "127.0.0.1:7878:7878"]  # gRPC; AMQP; REST, health and metrics
    volumes: ["member-1:/data"]
  member-2:
    <<: *member
    environment:
      <<: *settings
      SYBLINE_MEMBER__ID: "2"
      SYBLINE_MEMBER__NAME: member-2
      SYBLINE_MEMBER__ADDRESS: member-2:1111
      SYBLINE_MEMBER__PEERS: 1=member-1,3=member-3
    ports: ["127.0.0.1:2222:2221", "127.0.0.1:5673:5672", "127.0.0.1:7879:7878"]
    volumes: ["member-2:/data"]
  member-3:
    <<: *member
    environment:
      <<: *settings
      SYBLINE_MEMBER__ID: "3"
      SYBLINE_MEMBER__NAME: member-3
      SYBLINE_MEMBER__ADDRESS: member-3:1111
      SYBLINE_MEMBER__PEERS: 1=member-1,2=member-2
    ports: ["127.0.0.1:2223:2221", "127.0.0.1:5674:5672", "127.0.0.1:7880:7878"]
    volumes: ["member-3:/data"]
  console:
    image: *image
    restart: unless-stopped
    command: [console, "--listen=0.0.0.0:8080", "--server=member-1", "--server=member-2", "--server=member-3"]
    healthcheck:
      test: [CMD, bash, -c, 'exec 3<>/dev/tcp/127.0.0.1/8080']
      interval: 10s
      start_period: 3m
    ports: ["127.0.0.1:8080:8080"]

volumes:
  member-1:
  member-2:
  member-3:
