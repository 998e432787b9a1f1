# Sections and pages of earlier releases that have moved. Installed programs, alerts and bookmarks link to them.
# Under each page are its former anchors, with their targets below docs/. "" means that the whole page has moved.
# A page must link to each of its targets, and gets the former anchor at that link. Run `make references` after a change.
# A page that has moved is only a redirect on the site. But programs and alerts name files of the repository, so if a
# release names the page, keep its file: `make references` fills it with links to the targets.

administration.md:
  entries: reference/definitions.md#entries
  file-format: reference/definitions.md#file-format
  dead-letters: dead-letters.md
adr/0054-slow-disks.md:
  "": adr/0013-commands-gather-while-the-loop-is-busy.md
  context: adr/0013-commands-gather-while-the-loop-is-busy.md
  decision: adr/0013-commands-gather-while-the-loop-is-busy.md
  not-chosen: adr/0013-commands-gather-while-the-loop-is-busy.md
aliases.md:
  "": releases/0.12.0.md#upgrade-steps
  aliases: releases/0.12.0.md#upgrade-steps
  python-client-and-celery: releases/0.12.0.md#python-client
  queue-options: reference/definitions.md#file-format
  commands: releases/0.12.0.md#scripts-and-other-clients
  variables-of-the-original-sybline: clients/migration.md#variables-of-the-original-sybline
amqp.md:
  headers-across-protocols: reference/amqp.md#headers-across-protocols
celery.md:
  using-sybline: reference/celery.md#tasks-from-sybline
  debouncing: unique-jobs.md#debouncing
  differences-from-rabbitmq: reference/celery.md#tasks-from-sybline
  sending-tasks: reference/celery.md#tasks-from-sybline
  delivery-guarantees: reference/celery.md#tasks-from-sybline
  countdown-and-eta: reference/celery.md#tasks-from-sybline
  priorities: reference/celery.md#tasks-from-sybline
  expiry: reference/celery.md#tasks-from-sybline
  topic-exchanges: reference/celery.md#tasks-from-sybline
  temporary-queues: reference/celery.md#tasks-from-sybline
clients.md:
  publish-options-in-the-streaming-rpc: reference/api.md#publish-options-in-the-streaming-rpc
comparison.md:
  comparison-with-rabbitmq-and-jetstream: comparison.md#message-brokers
configuration.md:
  variables-of-the-original-sybline: clients/migration.md#variables-of-the-original-sybline
console.md:
  architecture: reference/console.md#architecture
consuming.md:
  long-jobs-through-restarts: long-jobs.md
getting-started.md:
  "": index.md
  start-a-cluster: index.md#start-a-cluster
  publish-and-consume-from-a-shell: index.md#publish-and-consume-from-a-shell
  publish-and-consume-from-python: index.md#publish-and-consume-from-python
  open-the-console: index.md#open-the-console
  running-the-examples: index.md#running-the-examples
  next-steps: index.md#next-steps
identity-providers.md:
  "": login.md#keycloak
  keycloak: login.md#keycloak
  other-providers: login.md#other-providers
  when-a-sign-on-fails: login.md#when-a-sign-on-fails
index.md:
  running-background-jobs: index.md#next-steps
  coming-from-rabbitmq: index.md#next-steps
  starting-with-python: index.md#next-steps
  running-on-kubernetes: index.md#next-steps
  all-topics: index.md#next-steps
job-figures.md:
  "": job-history.md#figures
  job-figures: job-history.md#figures
  warnings: job-history.md#warnings
job-history.md:
  job-history: job-history.md#history
job-page.md:
  "": finding-jobs.md#a-jobs-page
  a-jobs-page: finding-jobs.md#a-jobs-page
  four-questions: finding-jobs.md#more-questions
  states: finding-jobs.md#states
  why-it-failed: finding-jobs.md#why-did-these-fail
  where-it-runs: finding-jobs.md#where-it-runs
  actions: finding-jobs.md#actions
kubernetes-resources.md:
  conditions: reference/operator.md#conditions
kubernetes.md:
  labels-and-annotations: reference/clusters.md#labels
  common-tasks: operations/README.md
login.md:
  login-rate: performance.md#login-rate
  rules: reference/login.md#validation-of-tokens
methods.md:
  "": reference/api.md#methods
moving.md:
  "": clients/migration.md#from-the-original-sybline
names.md:
  "": glossary.md
on-call.md:
  a-queue-has-no-consumer: on-call.md#a-queue-has-no-worker
operations/backup.md:
  write-once-buckets: reference/backups.md#write-once-buckets
  layout-of-the-store: reference/backups.md#layout-of-the-store
  cost: reference/backups.md#cost
  after-a-rollback-of-the-disks: reference/backups.md#after-a-rollback-of-the-disks
operations/certificates.md:
  alerts: operations/monitoring.md#alerts
  where-certificates-come-from: operations/certificates.md#certificate-sources
operations/damaged-data.md:
  how-damage-is-found: reference/storage.md#how-damage-is-found
  during-a-repair: operations/damaged-data.md#a-repair-does-not-finish
operations/damaged-log.md:
  "": operations/damaged-data.md
  what-a-member-waits-for: operations/damaged-data.md#a-member-is-recovering
  if-no-good-copy-is-left: operations/damaged-data.md#no-good-copy-is-left
  mirrors: reference/storage.md#mirrors
  the-last-write: reference/storage.md#the-last-write
operations/earlier-releases.md:
  "": operations/upgrade.md#from-an-earlier-release
  features-of-each-release: operations/upgrade.md#mixed-releases
  while-a-member-runs-0100-or-earlier: operations/upgrade.md#from-an-earlier-release
  while-a-member-runs-090-or-earlier: operations/upgrade.md#from-an-earlier-release
  while-a-member-runs-080-or-earlier: operations/upgrade.md#from-an-earlier-release
  schedulers-beside-release-080: operations/upgrade.md#data-of-earlier-releases
  while-a-member-runs-070-or-earlier: operations/upgrade.md#from-an-earlier-release
  while-a-member-runs-060-or-earlier: operations/upgrade.md#from-an-earlier-release
  while-a-member-runs-050-or-earlier: operations/upgrade.md#from-an-earlier-release
  holding-the-state-version: operations/upgrade.md#keeping-a-way-back
  while-a-member-runs-040-or-earlier: operations/upgrade.md#from-an-earlier-release
  while-a-member-runs-030-or-earlier: operations/upgrade.md#from-an-earlier-release
  clients-of-earlier-releases: stability.md#the-floor
  operators-of-earlier-releases: reference/operator.md#going-back-on-purpose
  breaks-in-090: releases/0.9.0.md#breaks
  breaks-in-0100: releases/0.10.0.md#breaks
  users-of-release-040: operations/upgrade.md#data-of-earlier-releases
  policies-of-release-040: operations/upgrade.md#data-of-earlier-releases
  repairing-queues-of-an-earlier-import: operations/upgrade.md#data-of-earlier-releases
  old-names-of-limits: reference/definitions.md#file-format
operations/failover.md:
  how-long-planned-changes-take: operations/upgrade.md
operations/install.md:
  "": kubernetes.md#install-the-operator
  the-operator: kubernetes.md#install-the-operator
  a-cluster: kubernetes.md#create-a-cluster
  external-clients: kubernetes.md#external-clients
  rest: kubernetes.md#rest
  egress: kubernetes.md#egress
operations/operator.md:
  alerts: operations/monitoring.md#alerts
operations/queues.md:
  "": on-call.md#queue-trouble
  a-consumer-gets-nothing: on-call.md#a-consumer-gets-nothing
  a-queue-is-full: on-call.md#a-queue-is-full
  a-queue-has-many-unique-keys: on-call.md#a-queue-has-many-unique-keys
  a-queue-rejects-publishes: on-call.md#a-queue-rejects-publishes
  messages-were-deleted: on-call.md#messages-were-deleted
  a-message-stays-unacked: on-call.md#a-job-hangs
  listing-consumers-and-connections: reference/delivery.md#listing-consumers
operations/redis.md:
  tls: reference/login.md#sessions-in-redis
operations/state-checks.md:
  "": operations/damaged-data.md
  a-member-differs-from-the-majority: operations/damaged-data.md#a-member-differs-from-the-majority
  no-majority-decides: operations/damaged-data.md#no-majority-decides
  evidence: reference/storage.md#evidence
  where-damage-and-repairs-show: operations/damaged-data.md
operations/storage.md:
  a-damaged-file: operations/damaged-data.md
overflow.md:
  "": queues.md#overflow
  skip: queues.md#overflow
  drop-the-oldest: queues.md#overflow
  unacked-messages: queues.md#overflow
permissions.md:
  what-each-operation-needs: reference/permissions.md#what-each-operation-needs
  actions: reference/permissions.md#actions
priorities.md:
  "": queues.md#priorities
queues.md:
  which-value-applies: reference/queues.md#which-value-applies
  durations-and-names: reference/queues.md#durations-and-names
  types-and-arguments: reference/queues.md#types-and-arguments
rabbitmq-import.md:
  repairing-queues-of-an-earlier-import: operations/upgrade.md#data-of-earlier-releases
  importing-over-http: reference/definitions.md#importing-over-http
  exporting: reference/definitions.md#exporting
  the-management-api: reference/definitions.md#importing-over-http
rabbitmq-tools.md:
  tested-versions: management-api.md#tested-tools
reference/celery.md:
  celery-over-sybline: reference/celery.md#tasks-from-sybline
  settings: reference/celery.md#tasks-from-sybline
  sending-tasks: reference/celery.md#tasks-from-sybline
  delivery-guarantees: reference/celery.md#tasks-from-sybline
  countdown-and-eta: reference/celery.md#tasks-from-sybline
  priorities: reference/celery.md#tasks-from-sybline
  expiry: reference/celery.md#tasks-from-sybline
  topic-exchanges: reference/celery.md#tasks-from-sybline
  temporary-queues: reference/celery.md#tasks-from-sybline
  differences-from-rabbitmq: reference/celery.md#tasks-from-sybline
reference/commands.md:
  sybline-backup-create: reference/commands.md#sybline-backup
  sybline-queues-set-limits: reference/commands.md#sybline-queues-update
  profiles: reference/commands.md#sybline-login
reference/flow-control.md:
  exceptions: reference/flow-control.md#overrides
  unacked-messages: flow-control.md#unacked-messages
reference/group-limits.md:
  "": reference/flow-control.md#limits-for-groups
reference/move.md:
  "": moving-messages.md
  options: moving-messages.md#options
  when-a-queue-moves: moving-messages.md#when-a-queue-moves
  what-a-message-keeps: moving-messages.md#what-a-message-keeps
  the-exchange-of-a-moved-task: moving-messages.md#the-exchange-of-a-moved-task
  what-stays-at-the-source: moving-messages.md#what-stays-at-the-source
  attempts-at-the-source: moving-messages.md#attempts-at-the-source
reference/original.md:
  "": clients/migration.md#from-the-original-sybline
  addresses: clients/migration.md#addresses
  certificates: clients/migration.md#certificates
  differences: clients/migration.md#differences
reference/schedules.md:
  beside-release-080: operations/upgrade.md#data-of-earlier-releases
reference/settings.md:
  ports-of-development-clusters: reference/commands.md#sybline-dev
reference/tracing.md:
  "": tracing.md#spans
  spans: tracing.md#spans
  headers: tracing.md#headers
rest.md:
  short-routes: reference/api.md#short-routes
  methods: reference/api.md#methods
  queues: reference/api.md#queues
  exchanges: reference/api.md#exchanges
  vhosts: reference/api.md#vhosts
  accounts: reference/api.md#accounts
  admin: reference/api.md#admin
  messaging: reference/api.md#messaging
  messages: reference/api.md#messages
  reference: reference/api.md
retries.md:
  "": dead-letters.md#retries-and-backoff
  exponential-backoff: dead-letters.md#exponential-backoff
  the-delay-of-a-nack: dead-letters.md#the-delay-of-a-nack
  celery: dead-letters.md#celery
routing.md:
  cc-and-bcc: reference/routing.md#cc-and-bcc
  limits: reference/routing.md#limits
security.md:
  roles-and-permissions-rbac: permissions.md
sizing.md:
  connections: reference/limits.md#connections
  large-messages: reference/limits.md#large-messages
stability.md:
  breaks-in-090: stability.md#your-programs-keep-working
  breaks-in-0100: stability.md#your-programs-keep-working
streams.md:
  size: performance.md#size
  speed: performance.md#speed
  size-and-speed: performance.md#streams
temporary-queues.md:
  "": queues.md#temporary-queues
tls.md:
  verification: reference/tls.md#verification
tracing.md:
  rules: tracing.md#headers
ttl.md:
  "": queues.md#message-ttl
tutorials/kubernetes.md:
  7-clean-up: tutorials/kubernetes.md#8-clean-up
unique-jobs.md:
  rabbitmqs-plugin: reference/unique-jobs.md#rabbitmqs-plugin
virtual-hosts.md:
  shared-resources: reference/limits.md#shared-resources
  floods: reference/limits.md#floods
