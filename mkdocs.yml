site_name: Sybline
site_description: Sybline is a replicated message broker for background jobs.
site_dir: build/site
strict: true
use_directory_urls: false  # so that the site also opens from the file system
exclude_docs: |
  /adr/
  /internals/
  generate/
  hooks/
  examples/**/node_modules/
  examples/**/target/
validation:
  omitted_files: warn
  anchors: warn
theme:
  name: material
  font: false  # no request leaves for another host
  features: [content.code.copy, navigation.sections, navigation.tabs, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
hooks:
  - docs/hooks/repository_links.py
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [broker/src]
          options:
            heading_level: 3
            inherited_members: true
            filters: ["!^_", "!^(wait_for_room|put|publish_checked|keep_error)$"]  # internals
            members_order: source
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
markdown_extensions:
  - pymdownx.snippets: {check_paths: true}
  - pymdownx.superfences
  - pymdownx.highlight
  - toc: {permalink: true, slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}}
nav:
  - Jobs:
      - Getting started: index.md
      - Your framework:
          - celery.md
          - dramatiq.md
          - django.md
          - taskiq.md
      - limits.md
      - results.md
      - failed-jobs.md
      - periodic-jobs.md
      - testing.md
      - kubernetes.md
      - production.md
      - on-call.md
  - Look up:
      - Choosing Sybline:
          - comparison.md
          - stability.md
          - docker.md
      - More about jobs:
          - celery-from-redis.md
          - celery-batches.md
          - celery-advanced.md
          - long-jobs.md
          - job-history.md
          - autoscaling.md
  - Operate:
      - operations/README.md
      - Install:
          - tutorials/kubernetes.md
          - kubernetes-clusters.md
          - kubernetes-resources.md
          - kubectl-plugin.md
          - operations/gitops.md
          - operations/operator.md
          - operations/uninstall.md
          - operations/without-kubernetes.md
          - configuration.md
          - sizing.md
      - Administer:
          - administration.md
          - console.md
          - security.md
          - login.md
          - permissions.md
          - virtual-hosts.md
          - policies.md
          - tls.md
      - Find a problem:
          - operations/monitoring.md
          - operations/queue-trouble.md
          - operations/troubleshooting.md
          - operations/clocks.md
      - Change a cluster:
          - operations/upgrade.md
          - operations/scale.md
          - operations/storage.md
          - operations/cluster-per-vhost.md
          - operations/certificates.md
          - operations/proxies.md
          - operations/redis.md
      - Recover:
          - operations/failover.md
          - operations/replace-a-node.md
          - operations/damaged-data.md
          - operations/quorum-loss.md
          - operations/backup.md
          - operations/move.md
          - operations/lost-access.md
          - operations/disk-snapshots.md
  - Messaging:
      - Queues and messages:
          - messaging.md
          - queues.md
          - publishing.md
          - routing.md
          - consuming.md
          - dead-letters.md
          - flow-control.md
          - unique-jobs.md
          - streams.md
          - delayed-messages.md
          - ordering.md
          - request-reply.md
      - Clients:
          - clients.md
          - tracing.md
          - amqp.md
          - clients/go.md
          - clients/java.md
          - clients/node.md
          - clients/streaming.md
          - clients/calls.md
          - rest.md
      - Migration:
          - rabbitmq-migration.md
          - rabbitmq-import.md
          - moving-messages.md
          - rabbitmq-tools.md
          - operations/rabbitmq-metrics.md
          - clients/migration.md
  - Reference:
      - Interfaces:
          - reference/python.md
          - reference/commands.md
          - reference/api.md
          - management-api.md
          - reference/queue-options.md
          - reference/settings.md
          - reference/metrics.md
          - reference/crd.md
          - reference/resources.md
      - Exact rules:
          - reference/queues.md
          - reference/filters.md
          - reference/routing.md
          - reference/delivery.md
          - reference/dead-letters.md
          - reference/flow-control.md
          - reference/unique-jobs.md
          - reference/schedules.md
          - reference/streams.md
          - reference/amqp.md
          - amqp-differences.md
          - reference/jobs.md
          - reference/celery.md
          - reference/setup-differences.md
          - reference/definitions.md
          - reference/login.md
          - reference/permissions.md
          - reference/tls.md
          - reference/console.md
          - reference/storage.md
          - reference/backups.md
          - reference/clusters.md
          - reference/operator.md
          - reference/autoscaling.md
      - Figures and names:
          - reference/limits.md
          - performance.md
          - glossary.md
      - Release notes: releases/0.12.0.md
