# The benchmarks and soak tests, each below its description. `make bench ONLY=name` runs one.
SHELL := /bin/bash

## the requests and the memory of a backup with 50 and with 8,640 kept ones, also in a write-once bucket
BENCH.backup-history = tests.bench.backup_history
## the time of a backup that also deletes the oldest one, with 1 GB and with 10 GB stored (needs 23 GB)
BENCH.backups = tests.bench.frequent_backups
## what a member needs to join and to catch up, beside a plain copy; GB=size of the backlog (default 1)
BENCH.catch-up = tests.bench.catch_up $(if $(GB),--gigabytes $(GB))
## replace and cancel among a million jobs, and what a million replacements leave behind; parts: changes replacements
BENCH.changed-jobs = tests.bench --only $(or $(PARTS),changes replacements)
## the CPU time for each part of a Celery chord with results in the cluster; N=parts (default: 1,000, and then 10,000)
BENCH.chord = tests.bench.chord $(N)
## function calls, frames and system calls per commit, beside the last release (needs perf); RELEASE=commit
BENCH.commits = tests.bench.peers.commits $(RELEASE)
## the longest pause of a leader while 5,000 TLS clients connect at once, and then vanish; CLIENTS=n
BENCH.connections = tests.bench.connection_storm $(if $(CLIENTS),--clients $(CLIENTS))
## the wait of short Celery tasks beside long ones in a rolling restart, with one drain turn and with three; about 7 minutes
BENCH.drain = tests.bench.drain
## each feature through each interface at two sizes, beside RabbitMQ, about 5 minutes (needs Chromium); takes parts, SEED=n, RELEASE=commit
BENCH.features = tests.bench.features $(if $(SEED),--seed $(SEED)) $(if $(RELEASE),--commit $(RELEASE)) $(if $(PARTS),--only $(PARTS))
## the accuracy and the cost of flow control and unique jobs, about 12 minutes (needs Go and micromamba); parts: rates idle fairness fleet million unique keys tenants held
BENCH.flow = tests.bench.flow_control $(PARTS)
## the confirms of one virtual host while another one floods, beside RabbitMQ
BENCH.neighbour = tests.bench.neighbour
## Sybline beside NATS JetStream and RabbitMQ, about 10 minutes; PLAN=network-disk: 8, PLAN=celery: 41, PLAN=dramatiq: 8, PLAN=taskiq: 8, PLAN=all: over 120; takes parts, RELEASE=commit, SECONDS=n
BENCH.peers = tests.bench.peers $(if $(PLAN),--plan $(PLAN)) $(if $(RELEASE),--release $(RELEASE)) $(if $(SECONDS),--seconds $(SECONDS)) $(if $(PARTS),--only $(PARTS))
## a restart beside the last release, and the repair of one record; GB=size of the backlog (default 1)
BENCH.repair = tests.bench.repair $(if $(GB),--gigabytes $(GB))
## the cost of a message with each feature at 100,000 and a million jobs, and beside 1,000 and 10,000 consumers, about 45 minutes; takes parts, N=jobs
BENCH.scaling = tests.bench.scaling $(if $(PARTS),--only $(PARTS)) $(if $(N),--jobs $(N))
## 1,000 periodic jobs that three schedulers send in the same minute
BENCH.schedules = tests.bench.schedules
## 1,000 entries of django-celery-beat that are due together, with and without `setup` (needs PostgreSQL); takes parts
BENCH.due-schedules = tests.bench.due_schedules $(PARTS)
## a frequent periodic job beside 10,000 idle ones, with and without `setup`; takes parts
BENCH.idle-schedules = tests.bench.idle_schedules $(PARTS)
## the CPU time of a job history under Celery, and a search among a million records
BENCH.job-history = tests.bench.job_history
## the members' CPU time for a Celery task, beside the last release; RELEASE=commit
BENCH.task-cost = tests.bench.task_cost $(RELEASE)
## the memory of a Celery sender during a batch of a million tasks
BENCH.batch-memory = tests.bench.batch_memory
## the memory of a program that lists, counts and deletes a million jobs
BENCH.listing-memory = tests.bench.listing_memory
## the memory of members with a limit of 256 MiB while all caches are full, through several compactions; LIMIT=MiB
BENCH.plateau = tests.bench.plateau $(if $(LIMIT),--limit $(LIMIT))
## workers and readers through shortened timers, restarts and rotating credentials; MINUTES=n
BENCH.soak = tests.faults.soak.run $(if $(MINUTES),--minutes $(MINUTES))
## the memory of three members while connections come and go, for an hour; MINUTES=n
BENCH.soak-connections = tests.bench.connection_soak $(if $(MINUTES),--minutes $(MINUTES))
## a member's disk use with 1 to 1,000 streams, and the cost of idle readers; MILLIONS=n messages
BENCH.stream-background = tests.bench.stream_background --millions $(or $(MILLIONS),1)
## throughput, latency, failover and memory beside raw limits of the same run; takes parts
BENCH.suite = tests.bench $(if $(PARTS),--only $(PARTS))
## the CPU time of compaction's survey with 1 to 1,000 streams; MILLIONS=n messages
BENCH.survey = tests.bench.survey $(or $(MILLIONS),1)

BENCH = BENCH.$(firstword $(ONLY))
PARTS = $(wordlist 2,$(words $(ONLY)),$(ONLY))
.PHONY: bench
bench:
ifeq ($(strip $(ONLY)),)
	@echo 'make bench ONLY=name runs one of these, and ONLY="name part…" only some of its parts:'
	@awk '/^BENCH\./ { printf "  %-18s %s\n", substr($$1, 7), text } { text = substr($$0, 4) }' $(MAKEFILE_LIST)
else
	$(if $($(BENCH)),,$(error there is no benchmark $(firstword $(ONLY)); `make bench` lists them))
	$(if $(PARTS),$(if $(findstring PARTS,$(value $(BENCH))),,$(error $(firstword $(ONLY)) has no parts such as $(PARTS))))
	$(BIN)/python -m $($(BENCH))
endif
