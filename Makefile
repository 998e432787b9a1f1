# The habits of this repository. `make help-all` lists them; two of them are all a newcomer needs: `make run`, `make test`.
SHELL := /bin/bash
.DEFAULT_GOAL := help
PYTHON ?= python3
BIN := .venv/bin
sum_of = $(shell cat $(1) pyproject.toml 2>/dev/null | cksum | cut -d' ' -f1)
RUN_NEEDS := requirements/build.txt requirements/broker.txt
RUNS := .venv/.runs-$(call sum_of,$(RUN_NEEDS))
STAMP := .venv/.synced-$(call sum_of,requirements/build.txt requirements/dev.txt)
WORKERS ?= 2
# Where it is set, as in many containers, each process of pytest compiles all tests again: 9 s of a core, for each of seven.
unexport PYTHONDONTWRITEBYTECODE
COMPILE = .venv-tools/bin/uv pip compile -q --universal --python-version 3.11 --generate-hashes --no-emit-index-url \
  $(if $(UPGRADE),--upgrade-package $(UPGRADE))

.PHONY: help help-all sync run test test-all slow-timed slow-clockless slow-beside docs check fmt lint types imports proto proto-check lock unit lowest newest test-celery test-jobs shop test-amqp fuzz-amqp fuzz-grpc test-grpcio integration explore sim mutations chaos chaos-members power bench examples pictures e2e manifest image operator-image base release release-sign workflows test-containers test-release clean

# The groups of `make help-all`, as patterns of targets. Every other target that has a description is among "More tests".
HELP_START := run|shop|test|test-all|check|fmt|bench|docs|clean
HELP_CODE := sync|lock|proto|manifest|references|pictures|rule-logs
HELP_KUBERNETES := e2e[^ ]*
HELP_RELEASE := image|operator-image|release|release-sign|release-upload|workflows
# $(call help_group,title,pattern,option of grep)
help_group = echo '$(1)'; sed -nE 's/^([a-z0-9-]+):.*\#\# /\1 /p' $(MAKEFILE_LIST) | grep -E $(3) '^($(2)) ' \
  | while read -r target text; do printf '  make %-$(HELP_WIDTH)s %s\n' "$$target" "$$text"; done

help: HELP_WIDTH = 9
help:
	@$(call help_group,Start here,$(HELP_START))
	@echo; $(call help_group,Dependencies and generated files,$(HELP_CODE))
	@echo; echo '`make help-all` also lists the other tests, Kubernetes, images and releases.'

help-all: HELP_WIDTH = 24
help-all:
	@$(call help_group,Start here,$(HELP_START))
	@echo; $(call help_group,Dependencies and generated files,$(HELP_CODE))
	@echo; $(call help_group,More tests,$(HELP_START)|$(HELP_CODE)|$(HELP_KUBERNETES)|$(HELP_RELEASE),-v)
	@echo; $(call help_group,Tests on Kubernetes,$(HELP_KUBERNETES))
	@echo; $(call help_group,Images and releases,$(HELP_RELEASE))

# An existing environment keeps its Python. Another one would leave it with a mixture of both.
define create_venv
@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
  || { echo "Sybline needs Python 3.11 or newer; $$($(PYTHON) --version) is too old. Set PYTHON=…"; exit 1; }
@[ -x $(1)/bin/python -a -x $(1)/bin/pip ] || $(PYTHON) -m venv $(1)
endef

# $(call install,installer,requirements): into .venv, and the project itself. Packages without a wheel are built with the hashed tools.
define install
$(call create_venv,.venv)
@echo "installing the locked requirements into .venv; this takes up to a minute"
@$(1) --require-hashes -r requirements/build.txt
@$(1) --require-hashes --no-build-isolation -r $(2)
@$(1) --no-deps --no-build-isolation -e .
endef

$(RUNS):
	$(call install,$(BIN)/python -m pip install -q --disable-pip-version-check,requirements/broker.txt)
	@rm -f .venv/.runs-* && touch $@

# pip takes minutes for this many packages.
$(STAMP): | .venv-tools/.synced
	$(call install,.venv-tools/bin/uv pip install -q --link-mode copy --python $(BIN)/python,requirements/dev.txt)
	@rm -f .venv/.synced-* .venv/.runs-* && touch $@ $(RUNS)

sync: $(STAMP)  ## install everything into .venv, from the hashed lock

run: $(RUNS)  ## three members on loopback: shows a failover, then serves until Ctrl-C
	@exec $(BIN)/sybline dev --members 3 --data-dir dev_data --demo --restart

shop: sync  ## a Django shop with a broker, Celery workers and traffic, to look at in the console
	@exec $(BIN)/python examples/django-shop/run.py

QUICK := $(wildcard tests/integration/test_smoke.py tests/repository/test_*.py tests/unit tests/behaviour/features \
  tests/behaviour/promises tests/simulation/test_*.py tests/repository/release/test_inputs.py)
test: sync  ## the quick tests; they need only Python and make
	$(BIN)/pytest -q -n $(WORKERS) --dist worksteal -m "not slow" --durations=10 $(QUICK)

test-all:  ## all tests but those on Kubernetes; CONTRIBUTING.md lists their tools
	@$(MAKE) --no-print-directory test
	@$(MAKE) --no-print-directory -j2 slow-timed slow-beside

# The API tests that depend most on the gRPC engine. Those in tests/unit/broker/api/engines always run on both.
PORTABLE_TESTS := -m 'not slow' $(patsubst %,tests/unit/broker/api/test_%.py,server preauth publish_streams consume_streams)
test-grpcio: sync  ## tests on the portable gRPC engine; TESTS=… instead of tests/unit/broker/api
	TESTS_GRPC_ENGINE=grpcio $(BIN)/pytest -q -n $(WORKERS) $(or $(TESTS),tests/unit/broker/api)

# What `test` leaves out, in two parts. The first often waits for processes and timers. The second never looks at a
# clock, so it can run in those pauses, with a low priority.
AFTER_QUICK := $(QUICK:%=--except-quick=%)
CLOCKLESS := tests/simulation tests/unit/broker/state_machine $(wildcard tests/unit/broker/storage/test_journal_*.py)
slow-timed:
	@$(MAKE) --no-print-directory integration TESTS="$(AFTER_QUICK)"
	@$(MAKE) --no-print-directory unit WORKERS=$$(($(WORKERS) + 1)) TESTS="--dist worksteal $(AFTER_QUICK) $(CLOCKLESS:%=--ignore=%)"
	@$(MAKE) --no-print-directory test-grpcio TESTS="$(PORTABLE_TESTS)"

slow-clockless:
	@$(MAKE) --no-print-directory unit TESTS="--dist worksteal --timeout=1800 $(AFTER_QUICK) $(CLOCKLESS)"

slow-beside:
	@set -o pipefail; nice -n 10 $(MAKE) --no-print-directory slow-clockless 2>&1 | sed -u 's/^/beside | /'

check: lint proto-check  ## formatting, lint, types, import contracts, generated code
	@$(MAKE) --no-print-directory -j2 types imports

fmt: sync  ## format the code and correct lint errors where that is possible
	$(BIN)/ruff check --fix-only . && $(BIN)/ruff format .

lint: sync
	$(BIN)/ruff check . && $(BIN)/ruff format --check .
	$(BIN)/python -m tests.repository.complexity
	$(BIN)/oxlint broker/src/sybline/console/static

types: sync
	$(BIN)/mypy

imports: sync
	$(BIN)/lint-imports

proto: sync  ## regenerate the code of the wire contracts
	$(BIN)/python proto/generate.py
	$(BIN)/python -m tests.unit.broker.test_contract

PROTO_MADE := broker/src/sybline/v1 operator/src/sybline_operator/scaler/keda_pb2* tests/data/contract.txt
proto-check: proto
	@git diff --exit-code -- $(PROTO_MADE) || { echo "What is made from proto/ was not up to date. It is now: commit $(PROTO_MADE)."; exit 1; }

.venv-tools/.synced: requirements/lock.txt
	$(call create_venv,.venv-tools)
	@.venv-tools/bin/python -m pip install -q --disable-pip-version-check --require-hashes -r requirements/lock.txt
	@touch $@

lock: .venv-tools/.synced  ## resolve the requirements again, keeping versions that fit; UPGRADE=name raises one
	$(COMPILE) --all-extras --group dev pyproject.toml -o requirements/dev.txt
	for extra in broker operator; do \
	  $(COMPILE) --extra $$extra -c requirements/dev.txt pyproject.toml -o requirements/$$extra.txt || exit 1; done
	for group in build lock peers fuzz; do $(COMPILE) --group $$group -o requirements/$$group.txt || exit 1; done
	$(COMPILE) --extra celery --extra dramatiq --group comparison pyproject.toml -o requirements/comparison/base.txt
	for group in celery-5.{3..6} celery-batches django-outboxes sentry-2.53 time-machine; do \
	  $(COMPILE) --no-deps --group $$group -o requirements/comparison/$$group.txt || exit 1; done

unit: sync  ## tests without processes: unit, property, replay, simulation
	$(BIN)/pytest -n $(WORKERS) -m "not integration and not kubernetes" --durations=10 $(TESTS)

# Of the quick tests, those that call other packages most.
LOWEST_TESTS := tests/unit/broker/api tests/unit/broker/auth tests/unit/broker/celery tests/unit/broker/config tests/unit/broker/http \
  tests/unit/broker/service tests/unit/broker/telemetry tests/unit/broker/tls tests/unit/operator
lowest: .venv-tools/.synced  ## quick tests with the oldest packages that pyproject.toml allows, in build/lowest
	@mkdir -p build
	.venv-tools/bin/uv venv -q --clear --python $(PYTHON) build/lowest
	.venv-tools/bin/uv pip compile -q --resolution lowest-direct --python build/lowest/bin/python --all-extras pyproject.toml \
	  -c <(printf '%s>=5.5\n' celery kombu) -o build/lowest.txt  # These tests use sybline://, which needs 5.5.
	.venv-tools/bin/uv pip install -q --python build/lowest/bin/python -r build/lowest.txt \
	  $$(sed -nE 's/^((hypothesis|pytest|pika|pamqp|cronsim|greenlet|promql-parser)[a-z-]*==[^ ;]+).*/\1/p' requirements/dev.txt)
	.venv-tools/bin/uv pip install -q --python build/lowest/bin/python --no-deps -e .
	build/lowest/bin/python -m pytest -n $(WORKERS) -m "not integration and not kubernetes" $(LOWEST_TESTS)

.PHONY: test-installs
test-installs: sync .venv-tools/.synced  ## the wheel alone and with each extra, and the client on its lowest dependencies; K=expression
	$(BIN)/pytest --durations=5 -o tmp_path_retention_policy=failed -k '$(K)' tests/repository/release/installs.py

# Those that start the most: members by `sybline dev`, commands, the client, the operator.
NEWEST_TESTS := tests/integration/commands/test_dev.py tests/unit/broker/cli tests/unit/broker/client tests/unit/operator
newest: .venv-tools/.synced  ## tests with a newer Python, in build/newest (NEWEST=version or path, default 3.14)
	@mkdir -p build
	.venv-tools/bin/uv venv -q --clear --python $(or $(NEWEST),3.14) build/newest
	.venv-tools/bin/uv pip install -q --python build/newest/bin/python -r requirements/dev.txt
	.venv-tools/bin/uv pip install -q --python build/newest/bin/python --no-deps -e .
	build/newest/bin/python -m pytest -n $$(($(WORKERS) + 1)) -m "not kubernetes" --durations=10 $(NEWEST_TESTS)

test-celery: sync .venv-tools/.synced  ## the integration suites of kombu and Celery, in build/celery-suites (needs redis-server); ONLY="kombu tasks", SETUP=1, AMQP=1
	.venv-tools/bin/uv venv -q --clear --python $(BIN)/python build/celery-suites/venv
	.venv-tools/bin/uv pip install -q --python build/celery-suites/venv/bin/python -c requirements/dev.txt \
	  -e '.[celery]' --group celery-suites
	$(BIN)/python -m tests.frameworks.celery_suites $(ONLY)

test-jobs: sync .venv-tools/.synced  ## real workers: each shape of a task against each outcome on the newest and the oldest Celery, taskiq, and Django's tasks; DJANGO_PYTHON=version or path (default 3.12)
	JOBS_PYTHON=$(abspath $(BIN))/python $(BIN)/pytest tests/frameworks/jobs
	.venv-tools/bin/uv venv -q --clear --python $(BIN)/python build/jobs
	.venv-tools/bin/uv pip install -q --python build/jobs/bin/python -e . celery==5.5.0 gevent 'taskiq==0.13.*' taskiq-aio-pika
	JOBS_PYTHON=$(abspath build/jobs)/bin/python $(BIN)/pytest tests/frameworks/jobs/taskiq_column.py \
	  tests/frameworks/jobs/test_celery_workers.py tests/frameworks/jobs/test_celery_pools.py tests/frameworks/jobs/test_celery_slots.py
	.venv-tools/bin/uv venv -q --clear --python $(or $(DJANGO_PYTHON),3.12) build/django
	.venv-tools/bin/uv pip install -q --python build/django/bin/python -e . celery 'django==6.*' django-tasks-celery==0.1.1
	JOBS_PYTHON=$(abspath build/django)/bin/python $(BIN)/pytest tests/frameworks/jobs/django_tasks.py

.PHONY: test-comparison
test-comparison: sync .venv-tools/.synced  ## applications with and without `setup`, on real workers (needs redis-server); FORM=long or pre, K=expression, RELEASE=commit, ORACLE=commit
	COMPARISON_FORM=$(FORM) COMPARISON_ORACLE=$(ORACLE) COMPARISON_RELEASE=$(RELEASE) $(BIN)/pytest -n $(WORKERS) --dist worksteal --durations=5 \
	  -o tmp_path_retention_policy=failed -k '$(K)' tests/frameworks/comparison

.PHONY: test-released
test-released: sync .venv-tools/.synced  ## the last release's own tests of public behaviour, against this program; RELEASE=commit, K=expression
	$(BIN)/python -m tests.upgrades.released $(RELEASE:%=--release %) -q -n $$(($(WORKERS) + 1)) --dist loadfile --durations=5 \
	  -o tmp_path_retention_policy=failed -k '$(K)'

# A test that has passed runs again once the product has changed.
LONG_PARTS := unit integration test-installs examples test-comparison e2e-api
PRODUCT_SUM = $(shell git ls-files -co --exclude-standard broker operator charts requirements | xargs cat | cksum | cut -d' ' -f1)
.PHONY: test-long e2e-api
test-long:  ## the long forms, of which CI runs a share; it resumes where it stopped; ONLY=parts, such as "unit integration"
	$(if $(filter-out $(LONG_PARTS),$(ONLY)),$(error the parts are $(LONG_PARTS); not $(ONLY)))
	TESTS_LONG_PASSED=$(CURDIR)/build/long/$(PRODUCT_SUM).txt $(MAKE) --no-print-directory -k ONLY= FORM=long $(or $(ONLY),$(LONG_PARTS))

test-permissions: sync  ## random permissions on all interfaces, and beside release 0.5.0; SEED=first, N=verdicts (default 10000)
	PERMISSIONS_SEED=$(SEED) PERMISSIONS_N=$(or $(N),10000) $(BIN)/pytest -rP --timeout 3600 tests/unit/broker/permissions/test_properties.py

test-logins: sync  ## token logins with Keycloak, oidc-provider, Chromium, RabbitMQ and its Java client (needs Maven, npm and micromamba); SEED=n, N=tokens
	SEED=$(SEED) N=$(N) $(BIN)/pytest -rP --show-capture stdout --timeout 900 tests/interop/logins/keycloak.py tests/interop/logins/real_provider.py tests/interop/logins/rabbitmq_scopes.py

.PHONY: test-flow
test-flow: sync .venv-tools/.synced  ## the model of queues; flow control's tutorial, and Celery, dramatiq and Go through a failover (needs Go); K=expression, SEED=first, N=sequences for each of five focuses (default 2000)
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/flow $$(grep -o 'dramatiq==[0-9.]*' pyproject.toml)
	FLOW_SEED=$(SEED) FLOW_N=$(or $(N),2000) $(BIN)/pytest -rP --show-capture stdout --timeout 3600 -k '$(K)' \
	  tests/unit/broker/state_machine/queues/test_model.py tests/frameworks/flow_control/clients.py

.PHONY: test-workers e2e-workers e2e-shop
test-workers: sync .venv-tools/.synced  ## real workers through stops, crashes and outages, against the table in docs/long-jobs.md; K=events, ONLY=workers (a regular expression)
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/workers -c requirements/dev.txt \
	  $$(grep -oE '(dramatiq|nameko)==[0-9.]*' pyproject.toml)
	WORKERS_ONLY='$(ONLY)' $(BIN)/pytest -n $$(($(WORKERS) + 1)) --dist load --maxschedchunk 1 -rPf --show-capture stdout \
	  --timeout 900 -k '$(K)' tests/frameworks/workers/matrix.py

.PHONY: test-rollback
test-rollback: sync  ## an upgrade with a held state version, and back to the last release after load, compaction and a repair
	$(BIN)/pytest -rP --show-capture stdout tests/upgrades/mixed/held_upgrade.py

# Ansible is large, and only the suite `management` needs it.
test-amqp: sync .venv-tools/.synced  ## suites of AMQP clients, and a comparison with RabbitMQ (needs Go, Maven, npm and micromamba); ONLY="go kombu", BROKER=rabbitmq, K=expression, FAILED=1, RELEASE=commit; for ONLY=sequences, queues, permissions or streams: SEED=n, N=sequences
	.venv-tools/bin/uv venv -q --allow-existing --python $(BIN)/python build/amqp-suites/venv
	.venv-tools/bin/uv pip install -q --python build/amqp-suites/venv/bin/python -c requirements/dev.txt --group amqp-suites \
	  $(if $(filter management,$(or $(ONLY),management)),,--excludes <(echo ansible))
	$(BIN)/python -m tests.interop.amqp_suites $(if $(BROKER),--broker $(BROKER)) $(if $(K),-k '$(K)') $(if $(FAILED),--failed) \
	  $(if $(RELEASE),--release $(RELEASE)) $(if $(SEED),--seed $(SEED)) $(if $(N),--sequences $(N)) $(ONLY)

fuzz-amqp: sync .venv-tools/.synced  ## fuzz the AMQP codec and whole connections, in build/fuzz; SECONDS=n for each (default 100), ONLY=codec or connection
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/fuzz/packages --require-hashes -r requirements/fuzz.txt
	for target in $(or $(ONLY),codec connection); do \
	  PYTHONPATH=build/fuzz/packages $(BIN)/python -m tests.simulation.amqp_fuzz $$target -max_total_time=$(or $(SECONDS),100) || exit 1; done

fuzz-grpc: sync .venv-tools/.synced  ## fuzz whole connections of the nghttp2 engine, in build/fuzz; SECONDS=n (default 180)
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/fuzz/packages --require-hashes -r requirements/fuzz.txt
	PYTHONPATH=build/fuzz/packages $(BIN)/python -m tests.simulation.grpc_fuzz -max_total_time=$(or $(SECONDS),180)

# One worker more than there are cores, because these tests wait for processes. The data of all would take over 25 GB.
integration: sync  ## tests with real processes on loopback
	$(BIN)/pytest -n $$(($(WORKERS) + 1)) --dist loadfile --no-loadscope-reorder -m integration --durations=10 \
	  -o tmp_path_retention_policy=failed $(TESTS) tests/integration tests/frameworks/jobs tests/upgrades/mixed tests/support

test-backup-interference: sync  ## an outage, and another command, at each request of each backup command
	BACKUP_TRIALS=1/1 $(BIN)/pytest tests/integration/backups/test_backup_interference.py

# Members that are processes may be killed before they report, and the console's tests need browsers.
.PHONY: coverage
coverage: sync  ## the lines and branches of the core that no test reaches; the pages are in build/coverage/html
	$(BIN)/coverage erase
	$(BIN)/coverage run -m pytest -q -n $(WORKERS) --dist worksteal --timeout=1800 -m "not integration" \
	  --ignore=tests/unit/broker/console $(addprefix tests/,unit behaviour/features simulation)
	$(BIN)/coverage combine -q
	$(BIN)/coverage html -q -d build/coverage/html
	$(BIN)/coverage report

.PHONY: test-guards
test-guards: sync  ## disable each version guard outside the state machine, and see that a test fails; TESTS=files
	$(BIN)/python -m tests.upgrades.version_guards $(TESTS)

.PHONY: rule-logs
rule-logs: sync  ## let the releases write the logs of new or changed scenarios of versioned rules
	$(BIN)/python -m tests.unit.broker.state_machine.releases

explore: sync  ## property tests with new random examples, ten times as many
	$(BIN)/pytest -n $(WORKERS) -m "hypothesis and not integration" --hypothesis-profile=explore --durations=5 $(TESTS)

sim: sync  ## simulator: N=runs (default 1000), SEED=one seed to reproduce, CONFIG=names with commas, JOBS=n
	$(BIN)/python -m tests.simulation.run $(if $(SEED),--seed $(SEED) --runs 1,--runs $(or $(N),1000)) $(if $(CONFIG),--config $(CONFIG)) \
	  $(if $(VIRTUAL_S),--seconds $(VIRTUAL_S)) $(if $(JOBS),--jobs $(JOBS))

mutations: sync  ## switch off each safety rule and see that the simulator finds it
	$(BIN)/python -m tests.simulation.mutations

chaos: sync  ## real processes under SIGKILL, SIGSTOP and partitions, with the checker; FLEET=1: under the load of a fleet; FEATURES=1: with all delivery features; AMQP=1: over AMQP; STREAMS=1: streams; CONSERVATION=1: only with random options; DAMAGES=n: only the guarantees, with n damaged files; OPERATIONS=1: only alarms, and rollbacks beside backups
	$(BIN)/python -m tests.faults.chaos $(if $(FLEET),--fleet) $(if $(FEATURES),--features) $(if $(AMQP),--amqp) $(if $(STREAMS),--streams) $(if $(CONSERVATION),--conservation) $(if $(DAMAGES),--damages $(DAMAGES)) $(if $(OPERATIONS),--operations) $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

.PHONY: chaos-jobs
chaos-jobs: sync .venv-tools/.synced  ## a Django application with Celery or dramatiq on failing members (needs PostgreSQL and redis-server); SEED=first, N=seeds, RELEASE=commit, FAULTS="hang crash", SLACK=seconds
	$(BIN)/python -m tests.faults.job_faults $(if $(SEED),--seed $(SEED)) $(if $(N),--seeds $(N)) $(if $(RELEASE),--release $(RELEASE)) \
	  $(if $(FAULTS),--faults $(FAULTS)) $(if $(SLACK),--slack $(SLACK))

chaos-members: sync  ## members come and go by the operator's commands while others are killed, with the checker
	$(BIN)/python -m tests.faults.chaos.membership $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

power: sync  ## as chaos, and a killed member loses all writes that it had not synced; every second time all members
	$(BIN)/python -m tests.faults.chaos --power-loss $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

# The benchmarks and soak tests, each below its description.
## the requests and the memory of a backup with 50 and with 8,640 kept ones, also in a write-once bucket
BENCH.backup-history = tests.bench.backup_history
## the time of a backup that also deletes the oldest one, with 1 GB and with 10 GB stored (needs 23 GB)
BENCH.backups = tests.bench.frequent_backups
## what a member needs to join and to catch up, beside a plain copy; GB=size of the backlog (default 1)
BENCH.catch-up = tests.bench.catch_up $(if $(GB),--gigabytes $(GB))
## replace and cancel among a million jobs, and what a million replacements leave behind; parts: changes replacements
BENCH.changed-jobs = tests.bench --only $(or $(PARTS),changes replacements)
## function calls, frames and system calls per commit, beside release 0.5.0 (needs perf); RELEASE=commit
BENCH.commits = tests.bench.peers.commits $(or $(RELEASE),da3cbe44)
## the longest pause of a leader while 5,000 TLS clients connect at once, and then vanish; CLIENTS=n
BENCH.connections = tests.bench.connection_storm $(if $(CLIENTS),--clients $(CLIENTS))
## the wait of short Celery tasks beside long ones in a rolling restart, with one drain turn and with three; about 7 minutes
BENCH.drain = tests.bench.drain
## the accuracy and the cost of flow control and unique jobs, about 12 minutes (needs Go and micromamba); parts: rates idle fairness fleet million unused unique keys tenants held
BENCH.flow = tests.bench.flow_control $(PARTS)
## the confirms of one virtual host while another one floods, beside RabbitMQ
BENCH.neighbour = tests.bench.neighbour
## Sybline beside NATS JetStream and RabbitMQ, about 10 minutes; PLAN=network-disk: 8, PLAN=celery: 41, PLAN=all: over 120; takes parts, RELEASE=commit, SECONDS=n
BENCH.peers = tests.bench.peers $(if $(PLAN),--plan $(PLAN)) $(if $(RELEASE),--release $(RELEASE)) $(if $(SECONDS),--seconds $(SECONDS)) $(if $(PARTS),--only $(PARTS))
## a restart beside release 0.5.0, and the repair of one record; GB=size of the backlog (default 1)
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
## the members' CPU time for a Celery task, beside the last release
BENCH.task-cost = tests.bench.task_cost
## the memory of a Celery sender during a batch of a million tasks
BENCH.batch-memory = tests.bench.batch_memory
## the memory of a program that lists, counts and deletes a million jobs
BENCH.listing-memory = tests.bench.listing_memory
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
bench: $(if $(ONLY),sync)  ## list the benchmarks and soak tests; ONLY=name runs one
ifeq ($(strip $(ONLY)),)
	@echo 'make bench ONLY=name runs one of these, and ONLY="name part…" only some of its parts:'
	@awk '/^BENCH\./ { printf "  %-18s %s\n", substr($$1, 7), text } { text = substr($$0, 4) }' $(MAKEFILE_LIST)
else
	$(if $($(BENCH)),,$(error there is no benchmark $(firstword $(ONLY)); `make bench` lists them))
	$(if $(PARTS),$(if $(findstring PARTS,$(value $(BENCH))),,$(error $(firstword $(ONLY)) has no parts such as $(PARTS))))
	$(BIN)/python -m $($(BENCH))
endif

examples: sync  ## the programs of docs/examples: built and run against a member
	$(BIN)/pytest --durations=3 tests/behaviour/examples

.PHONY: references
references: sync  ## write the generated parts of the manual: references, the index of ADRs, redirects
	$(BIN)/python -m docs.generate.pages

docs: sync  ## build the manual into build/site; a broken link is an error
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

pictures: sync  ## the pictures in docs/console.md (needs chromium)
	$(BIN)/python -m tests.repository.pictures

E2E = $(BIN)/python -m tests.e2e.cluster run $(if $(KEEP),--keep) $(EXTRA_IMAGE:%=--extra-image %) --limit-s $(or $(LIMIT_S),$(if $(LONG),14400,1800)) -- $(MAKE) --no-print-directory

e2e: sync  ## on a kind cluster of its own, or that of SYBLINE_E2E_KUBECONFIG; LONG=1: all of it, KEEP=1: leaves it running
	$(E2E) e2e-here

e2e-crash: LONG = 1
e2e-crash: sync  ## the operator killed at every step of every workflow; as e2e, ONLY=regular expression
	$(E2E) e2e-crash-here

e2e-tenants: LONG = 1
e2e-tenants: sync  ## queues and users across namespaces, 1,000 of them, and without an operator; as e2e-crash
	$(E2E) e2e-tenants-here

e2e-operations: LONG = 1
e2e-operations: EXTRA_IMAGE = without-backups
e2e-operations: sync  ## backups, restores and Helm with sidecars, quotas and revoked logins; as e2e-crash
	$(E2E) e2e-operations-here

e2e-workers: LONG = 1
e2e-workers: EXTRA_IMAGE = release
e2e-workers: sync .venv-tools/.synced  ## eight Celery workers with tasks of 60 s through an upgrade from the last release and a node drain; as e2e-crash
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/e2e/celery -c requirements/dev.txt celery
	$(E2E) e2e-workers-here

e2e-shop: LONG = 1
e2e-shop: EXTRA_IMAGE = shop release
e2e-shop: sync  ## the Django shop through an upgrade, a deployment with a new periodic task, and a restart of its members; as e2e-crash
	$(E2E) e2e-shop-here

e2e-move: sync  ## a cluster moves to another namespace under a Celery load; LONG=1: a node dies with a backup's pod first
	$(E2E) e2e-move-here

e2e-api: sync
	$(E2E) e2e-api-here

e2e-down: sync  ## end what e2e with KEEP=1 left running
	$(BIN)/python -m tests.e2e.cluster down

e2e-here:  # with SYBLINE_E2E_… set
	$(if $(LONG),$(BIN)/python -m tests.e2e.downgrade)
	$(BIN)/python -m tests.e2e.readme $(if $(LONG),--long)
	@$(MAKE) --no-print-directory -j2 e2e-api-here e2e-scenarios-here
	$(if $(LONG),$(BIN)/python -m tests.e2e.gitops)
	$(if $(WITHOUT_S3),,@$(MAKE) --no-print-directory e2e-move-here)

# These two mostly wait for Kubernetes, in namespaces of their own.
e2e-api-here:
	@set -o pipefail; $(BIN)/pytest -n $$(($(WORKERS) + 2)) --dist load --maxschedchunk 1 --durations=5 \
	  $(if $(LONG),tests/e2e,$(patsubst %,tests/e2e/test_%.py,admission_api api_server network_policy packages)) \
	  -m "kubernetes$(if $(SYBLINE_E2E_NETWORK_POLICIES),, and not network_policies)" 2>&1 | sed -u 's/^/api | /'

e2e-scenarios-here:
	$(BIN)/python -m tests.e2e $(if $(SEED),--seed $(SEED)) $(if $(LONG),--long) --report build/e2e/report.md

e2e-move-here:
	$(BIN)/python -m tests.e2e.move $(if $(LONG),--long)

e2e-tenants-here:
	$(BIN)/python -m tests.e2e.tenants --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) $(if $(ONLY),--only '$(ONLY)')

e2e-operations-here:
	$(BIN)/python -m tests.e2e.operations --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) $(if $(ONLY),--only '$(ONLY)') $(if $(OLD_IMAGE),--old-image $(OLD_IMAGE))

e2e-workers-here:
	$(BIN)/python -m tests.e2e.workers --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) --packages build/e2e/celery \
	  $(if $(OLD_IMAGE),--old-image $(OLD_IMAGE)) $(if $(ONLY),--only '$(ONLY)')

e2e-shop-here:
	$(BIN)/python -m tests.e2e.django_shop --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) $(if $(ONLY),--only '$(ONLY)')

e2e-crash-here:
	$(BIN)/python -m tests.e2e.crash_matrix --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) $(if $(ONLY),--only '$(ONLY)')

manifest: sync  ## write what is generated from the version, the CRDs and the charts (needs helm)
	$(BIN)/python -m charts.generate

TAG ?= $(shell sed -nE 's/^version = "([^"]+)".*/\1/p' pyproject.toml)
# python:3.12-slim for all platforms. Renew it for fixes of the system below Python; BASE=python:3.12-slim where there is no registry.
BASE ?= python@sha256:aa943ce411423c7582288f18707ff66eddcbaeb510502d747a72aeb34f30d159

image:  ## build the broker's image (needs a Docker engine); TAG=… instead of the version
	docker build --build-arg BASE=$(BASE) -f broker/Dockerfile -t sybline:$(TAG) .

operator-image:  ## build the operator's image (needs a Docker engine); TAG=… instead of the version
	docker build --build-arg BASE=$(BASE) -f operator/Dockerfile -t sybline-operator:$(TAG) .

base:  # the pinned base under the tag that the Dockerfiles name, for builds that pass none
	docker pull -q $(BASE) && docker tag $(BASE) python:3.12-slim

DIST ?= dist
release: sync  ## push images and charts to REGISTRY=HOST[:PORT][/PATH], and write the other files into dist/
	$(BIN)/python -m release --registry '$(REGISTRY)' --base '$(BASE)' --output '$(DIST)' \
	  --repository '$(REPOSITORY)' --pypi '$(or $(PYPI),false)'

.PHONY: release-upload
release-upload: .venv-tools/.synced  ## upload the package of `make release PYPI=true` to PyPI, or to UV_PUBLISH_URL
	.venv-tools/bin/uv publish $(UPLOAD_OPTIONS) $(UPLOAD_CHECK) '$(DIST)'/*.whl '$(DIST)'/*.tar.gz

release-sign:  ## sign what `make release` made, with Cosign; keyless unless COSIGN_OPTIONS=--key=FILE
	xargs cosign sign --yes --recursive $(COSIGN_OPTIONS) <'$(DIST)/references.txt'
	cosign sign-blob --yes $(COSIGN_OPTIONS) --bundle '$(DIST)/SHA256SUMS.sigstore.json' '$(DIST)/SHA256SUMS'

workflows:  ## check the GitHub workflows (needs actionlint)
	actionlint .github/workflows/*

test-containers: sync  ## compose.yaml and `docker run`, with the image of `make image` (needs Docker with Compose)
	TAG=$(TAG) $(BIN)/pytest tests/repository/release/test_containers.py

test-release: sync  ## a whole release in a registry on loopback (needs what `release` does, Cosign and docker-registry)
	$(BIN)/pytest tests/repository/release/test_release.py

clean:  ## remove what the targets made, data of `make run` included
	rm -rf .venv .venv-tools dev_data build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
