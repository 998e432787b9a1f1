# The suites of tests. `make test SUITE=name` runs one, after it has installed .venv and .venv-tools.
SHELL := /bin/bash
SUITES := $(lastword $(MAKEFILE_LIST))
RUN = $(MAKE) --no-print-directory -f $(SUITES)
WORKERS ?= 2
# $(call oldest_venv,directory): an empty environment on the oldest Python that the package supports.
oldest_venv = .venv-tools/bin/uv venv -q --clear --python $(shell sed -nE 's/^requires-python = ">=([0-9.]+)".*/\1/p' pyproject.toml) $(1)
.PHONY: $(shell sed -nE 's/^([a-z0-9-]+):.*/\1/p' $(SUITES))

help:
	@echo 'make test SUITE=name runs one of these:'
	@sed -nE 's/^([a-z0-9-]+):.*## /\1 /p' $(SUITES) | while read -r name text; do printf '  %-20s %s\n' "$$name" "$$text"; done

.DEFAULT:
	$(error there is no suite $@; `make test SUITE=help` lists them)

QUICK := $(wildcard tests/integration/test_smoke.py tests/repository/test_*.py tests/unit tests/behaviour/features \
  tests/behaviour/promises tests/simulation/test_*.py tests/repository/release/test_inputs.py)
quick:  ## the quick tests; they need only Python and make
	$(BIN)/pytest -q -n $(WORKERS) --dist worksteal -m "not slow" --durations=10 $(QUICK)

# The API tests that depend most on the gRPC engine. Those in tests/unit/broker/api/engines always run on both.
PORTABLE_TESTS := -m 'not slow' $(patsubst %,tests/unit/broker/api/test_%.py,server preauth publish_streams consume_streams)
grpcio:  ## tests on the portable gRPC engine; TESTS=… instead of tests/unit/broker/api
	TESTS_GRPC_ENGINE=grpcio $(BIN)/pytest -q -n $(WORKERS) $(or $(TESTS),tests/unit/broker/api)

# What `quick` leaves out, in two parts. The first often waits for processes and timers. The second never looks at a
# clock, so it can run in those pauses, with a low priority.
AFTER_QUICK := $(QUICK:%=--except-quick=%)
CLOCKLESS := tests/simulation tests/unit/broker/state_machine $(wildcard tests/unit/broker/storage/test_journal_*.py)
slow:  ## the unit, simulation and integration tests that `quick` leaves out
	@$(RUN) -j2 slow-timed slow-beside

slow-timed:
	@$(RUN) integration TESTS="$(AFTER_QUICK)"
	@$(RUN) unit WORKERS=$$(($(WORKERS) + 1)) TESTS="--dist worksteal $(AFTER_QUICK) $(CLOCKLESS:%=--ignore=%)"
	@$(RUN) grpcio TESTS="$(PORTABLE_TESTS)"

slow-clockless:
	@$(RUN) unit TESTS="--dist worksteal --timeout=1800 $(AFTER_QUICK) $(CLOCKLESS)"

slow-beside:
	@set -o pipefail; nice -n 10 $(RUN) slow-clockless 2>&1 | sed -u 's/^/beside | /'

unit:  ## tests without processes: unit, property, replay, simulation
	$(BIN)/pytest -n $(WORKERS) -m "not integration and not kubernetes" --durations=10 $(TESTS)

# Of the quick tests, those that call other packages most.
LOWEST_TESTS := tests/unit/broker/api tests/unit/broker/auth tests/unit/broker/celery tests/unit/broker/config tests/unit/broker/http \
  tests/unit/broker/service tests/unit/broker/telemetry tests/unit/broker/tls tests/unit/operator
lowest:  ## quick tests with the oldest Python and packages that pyproject.toml allows, in build/lowest
	$(call oldest_venv,build/lowest)
	.venv-tools/bin/uv pip compile -q --resolution lowest-direct --python build/lowest/bin/python --all-extras pyproject.toml \
	  >build/lowest.txt
	.venv-tools/bin/uv pip install -q --python build/lowest/bin/python -r build/lowest.txt \
	  $$(sed -nE 's/^((django|hypothesis|pytest|pika|pamqp|cronsim|gevent|promql-parser)[a-z-]*==[^ ;]+).*/\1/p' requirements/dev.txt)
	.venv-tools/bin/uv pip install -q --python build/lowest/bin/python --no-deps -e .
	build/lowest/bin/python -m pytest -n $(WORKERS) -m "not integration and not kubernetes" $(LOWEST_TESTS)

installs:  ## the wheel alone and with each extra, and the client on its lowest dependencies; K=expression
	$(BIN)/pytest --durations=5 -o tmp_path_retention_policy=failed -k '$(K)' tests/repository/release/installs.py

# What runs inside applications: the clients, the frameworks' extensions, and the broker for users' tests.
OLDEST_TESTS := tests/integration/clients/forking_servers.py $(wildcard tests/unit/broker/test_dramatiq*.py) \
  $(addprefix tests/unit/broker/,client celery testing test_annotations.py) tests/integration/clients/test_*client.py \
  tests/frameworks/jobs$(if $(SHORT),/test_celery_pools.py tests/frameworks/jobs/test_dramatiq.py)
oldest:  ## the tests of clients and frameworks on the oldest supported Python, also under uWSGI and Gunicorn (needs a C compiler); SHORT=1: few real workers
	$(call oldest_venv,build/oldest)
	.venv-tools/bin/uv pip install -q --python build/oldest/bin/python -r requirements/dev.txt -r requirements/uwsgi.txt
	.venv-tools/bin/uv pip install -q --python build/oldest/bin/python --no-deps -e .
	build/oldest/bin/python -m pytest -n $$(($(WORKERS) + 1)) --durations=10 -o tmp_path_retention_policy=failed $(OLDEST_TESTS)

celery:  ## the integration suite of Celery, in build/celery-suites (needs redis-server); ONLY="tasks canvas", SETUP=1, RESULTS=1
	.venv-tools/bin/uv venv -q --clear --python $(BIN)/python build/celery-suites/venv
	.venv-tools/bin/uv pip install -q --python build/celery-suites/venv/bin/python -c requirements/dev.txt \
	  -e '.[celery]' --group celery-suites
	$(BIN)/python -m tests.frameworks.celery_suites $(ONLY)

jobs:  ## real workers: each shape of a task against each outcome on the newest and the oldest Celery, taskiq, and Django's tasks
	JOBS_PYTHON=$(abspath $(BIN))/python $(BIN)/pytest tests/frameworks/jobs
	.venv-tools/bin/uv venv -q --clear --python $(BIN)/python build/jobs
	.venv-tools/bin/uv pip install -q --python build/jobs/bin/python -e . 'celery==5.6.*' gevent 'taskiq==0.13.*' taskiq-aio-pika
	JOBS_PYTHON=$(abspath build/jobs)/bin/python $(BIN)/pytest tests/frameworks/jobs/taskiq_column.py \
	  tests/frameworks/jobs/test_celery_workers.py tests/frameworks/jobs/test_celery_pools.py tests/frameworks/jobs/test_celery_slots.py
	.venv-tools/bin/uv venv -q --clear --python $(BIN)/python build/django
	.venv-tools/bin/uv pip install -q --no-config --python build/django/bin/python -e . celery 'django==6.0.*' pytest
	JOBS_PYTHON=$(abspath build/django)/bin/python $(BIN)/pytest tests/frameworks/jobs/test_django.py -k 'not further'

django:  ## Django's own tests of tasks, in build/django-suite
	$(BIN)/python -m tests.frameworks.django_suite

comparison:  ## applications with and without `setup`, on real workers (needs redis-server); FORM=long or pre, K=expression
	COMPARISON_FORM=$(FORM) $(BIN)/pytest -n $(WORKERS) --dist worksteal --durations=5 \
	  -o tmp_path_retention_policy=failed -k '$(K)' tests/frameworks/comparison

released:  ## the last release's own tests of public behaviour, against this program; K=expression
	$(BIN)/python -m tests.upgrades.released -q -n $$(($(WORKERS) + 1)) --dist loadfile --durations=5 \
	  -o tmp_path_retention_policy=failed -k '$(K)'

# A test that has passed runs again once the product has changed.
LONG_PARTS := unit integration installs examples comparison e2e-api
PRODUCT_SUM = $(shell git ls-files -co --exclude-standard broker operator charts requirements | xargs cat | cksum | cut -d' ' -f1)
long:  ## the long forms, of which CI runs a share; it resumes where it stopped; ONLY=parts, such as "unit integration"
	$(if $(filter-out $(LONG_PARTS),$(ONLY)),$(error the parts are $(LONG_PARTS); not $(ONLY)))
	TESTS_LONG_PASSED=$(CURDIR)/build/long/$(PRODUCT_SUM).txt $(RUN) -k ONLY= FORM=long $(or $(ONLY),$(LONG_PARTS))

permissions:  ## random permissions on all interfaces, and the recorded verdicts of 0.5.0; SEED=first, N=verdicts (default 10000)
	PERMISSIONS_SEED=$(SEED) PERMISSIONS_N=$(or $(N),10000) $(BIN)/pytest -rP --timeout 3600 tests/unit/broker/permissions/test_properties.py

logins:  ## token logins with Keycloak, oidc-provider, Chromium, RabbitMQ and its Java client (needs Maven, npm and micromamba); SEED=n, N=tokens
	SEED=$(SEED) N=$(N) $(BIN)/pytest -rP --show-capture stdout --timeout 900 tests/interop/logins/keycloak.py tests/interop/logins/real_provider.py tests/interop/logins/rabbitmq_scopes.py

flow:  ## the model of queues; the example of docs/limits.md, and Celery, dramatiq and Go through a failover (needs Go); K=expression, SEED=first, N=sequences for each of five focuses (default 2000)
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/flow $$(grep -o 'dramatiq==[0-9.]*' pyproject.toml)
	FLOW_SEED=$(SEED) FLOW_N=$(or $(N),2000) $(BIN)/pytest -rP --show-capture stdout --timeout 3600 -k '$(K)' \
	  tests/unit/broker/state_machine/queues/test_model.py tests/frameworks/flow_control/clients.py

workers:  ## real workers through stops, crashes and outages, against the table in docs/long-jobs.md; K=events, ONLY=workers (a regular expression)
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/workers -c requirements/dev.txt \
	  $$(grep -oE '(dramatiq|nameko)==[0-9.]*' pyproject.toml)
	WORKERS_ONLY='$(ONLY)' $(BIN)/pytest -n $$(($(WORKERS) + 1)) --dist load --maxschedchunk 1 -rPf --show-capture stdout \
	  --timeout 900 -k '$(K)' tests/frameworks/workers/matrix.py

rollback:  ## an upgrade with a held state version, and back to the last release after load, compaction and a repair
	$(BIN)/pytest -rP --show-capture stdout tests/upgrades/mixed/held_upgrade.py

# AMQPStorm needs an older pamqp than the lock has. Ansible is large, and only the suite `management` needs it.
amqp:  ## suites of AMQP clients, and a comparison with RabbitMQ (needs Go, Maven, npm and micromamba); ONLY="go kombu", BROKER=rabbitmq, K=expression, FAILED=1, RELEASE=commit; for ONLY=sequences, queues, permissions or streams: SEED=n, N=sequences
	.venv-tools/bin/uv venv -q --allow-existing --python $(BIN)/python build/amqp-suites/venv
	.venv-tools/bin/uv pip install -q --python build/amqp-suites/venv/bin/python --group amqp-suites \
	  -c <(sed -nE '/^pamqp/!s/^([a-z][^ ]+).*/\1/p' requirements/dev.txt) \
	  $(if $(filter management,$(or $(ONLY),management)),,--excludes <(echo ansible))
	$(BIN)/python -m tests.interop.amqp_suites $(if $(BROKER),--broker $(BROKER)) $(if $(K),-k '$(K)') $(if $(FAILED),--failed) \
	  $(if $(RELEASE),--release $(RELEASE)) $(if $(SEED),--seed $(SEED)) $(if $(N),--sequences $(N)) $(ONLY)

fuzz-venv:  # atheris has no build for Python 3.15.
	$(call oldest_venv,build/fuzz/venv)
	.venv-tools/bin/uv pip install -q --python build/fuzz/venv/bin/python -r requirements/dev.txt -r requirements/fuzz.txt
	.venv-tools/bin/uv pip install -q --python build/fuzz/venv/bin/python --no-deps -e .

fuzz-amqp: fuzz-venv  ## fuzz the AMQP codec and whole connections, in build/fuzz; SECONDS=n for each (default 100), ONLY=codec or connection
	for target in $(or $(ONLY),codec connection); do \
	  build/fuzz/venv/bin/python -m tests.simulation.amqp_fuzz $$target -max_total_time=$(or $(SECONDS),100) || exit 1; done

fuzz-grpc: fuzz-venv  ## fuzz whole connections of the nghttp2 engine, in build/fuzz; SECONDS=n (default 180)
	build/fuzz/venv/bin/python -m tests.simulation.grpc_fuzz -max_total_time=$(or $(SECONDS),180)

# One worker more than there are cores, because these tests wait for processes. The data of all would take over 25 GB.
integration:  ## tests with real processes on loopback
	$(BIN)/pytest -n $$(($(WORKERS) + 1)) --dist loadfile --no-loadscope-reorder -m integration --durations=10 \
	  -o tmp_path_retention_policy=failed $(TESTS) tests/integration tests/frameworks/jobs tests/upgrades/mixed tests/upgrades/stored tests/support

backup-interference:  ## an outage, and another command, at each request of each backup command
	BACKUP_TRIALS=1/1 $(BIN)/pytest tests/integration/backups/test_backup_interference.py

# Members that are processes may be killed before they report, and the console's tests need browsers.
coverage:  ## the lines and branches of the core that no test reaches; the pages are in build/coverage/html
	$(BIN)/coverage erase
	$(BIN)/coverage run -m pytest -q -n $(WORKERS) --dist worksteal --timeout=1800 -m "not integration" \
	  --ignore=tests/unit/broker/console $(addprefix tests/,unit behaviour/features simulation)
	$(BIN)/coverage combine -q
	$(BIN)/coverage html -q -d build/coverage/html
	$(BIN)/coverage report

explore:  ## property tests with new random examples, ten times as many
	$(BIN)/pytest -n $(WORKERS) -m "hypothesis and not integration" --hypothesis-profile=explore --durations=5 $(TESTS)

sim:  ## simulator: N=runs (default 1000), SEED=one seed to reproduce, CONFIG=names with commas, JOBS=n
	$(BIN)/python -m tests.simulation.run $(if $(SEED),--seed $(SEED) --runs 1,--runs $(or $(N),1000)) $(if $(CONFIG),--config $(CONFIG)) \
	  $(if $(VIRTUAL_S),--seconds $(VIRTUAL_S)) $(if $(JOBS),--jobs $(JOBS))

mutations:  ## switch off each safety rule and see that the simulator finds it
	$(BIN)/python -m tests.simulation.mutations

chaos:  ## real processes under SIGKILL, SIGSTOP and partitions, with the checker; FLEET=1: under the load of a fleet; FEATURES=1: with all delivery features; AMQP=1: over AMQP; STREAMS=1: streams; CONSERVATION=1: only with random options; DAMAGES=n: only the guarantees, with n damaged files; OPERATIONS=1: only alarms, and rollbacks beside backups
	$(BIN)/python -m tests.faults.chaos $(if $(FLEET),--fleet) $(if $(FEATURES),--features) $(if $(AMQP),--amqp) $(if $(STREAMS),--streams) $(if $(CONSERVATION),--conservation) $(if $(DAMAGES),--damages $(DAMAGES)) $(if $(OPERATIONS),--operations) $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

chaos-jobs:  ## a Django application with Celery or dramatiq on failing members (needs PostgreSQL and redis-server); SEED=first, N=seeds, RELEASE=commit, FAULTS="hang crash", SLACK=seconds, APP=django or taskiq, BACKEND=sybline
	$(BIN)/python -m tests.faults.job_faults $(if $(SEED),--seed $(SEED)) $(if $(N),--seeds $(N)) $(if $(RELEASE),--release $(RELEASE)) \
	  $(if $(FAULTS),--faults $(FAULTS)) $(if $(SLACK),--slack $(SLACK)) $(if $(APP),--framework $(APP)) $(if $(BACKEND),--backend $(BACKEND))

chaos-members:  ## members come and go by the operator's commands while others are killed, with the checker
	$(BIN)/python -m tests.faults.chaos.membership $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

power:  ## as chaos, and a killed member loses all writes that it had not synced; every second time all members
	$(BIN)/python -m tests.faults.chaos --power-loss $(if $(SEED),--seed $(SEED)) $(if $(ROUNDS),--rounds $(ROUNDS))

examples:  ## the programs of docs/examples: built and run against a member
	$(BIN)/pytest --durations=3 tests/behaviour/examples

workflows:  ## check the GitHub workflows (needs actionlint)
	actionlint .github/workflows/*

containers:  ## compose.yaml and `docker run`, with the image of `make image` (needs Docker with Compose)
	TAG=$(TAG) $(BIN)/pytest tests/repository/release/test_containers.py

release:  ## a whole release in a registry on loopback (needs what `release` does, Cosign and docker-registry)
	$(BIN)/pytest tests/repository/release/test_release.py

# A suite on Kubernetes starts a cluster, and then runs its part `…-here` with SYBLINE_E2E_… set.
E2E = $(BIN)/python -m tests.e2e.cluster run $(if $(KEEP),--keep) $(EXTRA_IMAGE:%=--extra-image %) --limit-s $(or $(LIMIT_S),$(if $(LONG),14400,1800)) -- $(RUN)

e2e:  ## on a kind cluster of its own, or that of SYBLINE_E2E_KUBECONFIG; LONG=1: all of it, KEEP=1: leaves it running
	$(E2E) e2e-here

e2e-crash: LONG = 1
e2e-crash:  ## the operator killed at every step of every workflow; as e2e, ONLY=regular expression
	$(E2E) e2e-crash-here

e2e-tenants: LONG = 1
e2e-tenants:  ## queues and users across namespaces, 1,000 of them, and without an operator; as e2e-crash
	$(E2E) e2e-tenants-here

e2e-operations: LONG = 1
e2e-operations:  ## backups, restores and Helm with sidecars, quotas and revoked logins; as e2e-crash
	$(E2E) e2e-operations-here

e2e-workers: LONG = 1
e2e-workers: EXTRA_IMAGE = release
e2e-workers:  ## eight Celery workers with tasks of 60 s through an upgrade from the last release and a node drain; as e2e-crash
	.venv-tools/bin/uv pip install -q --python $(BIN)/python --target build/e2e/celery -c requirements/dev.txt celery
	$(E2E) e2e-workers-here

e2e-shop: LONG = 1
e2e-shop: EXTRA_IMAGE = shop release
e2e-shop:  ## the Django shop through an upgrade, a deployment with a new periodic task, and a restart of its members; as e2e-crash
	$(E2E) e2e-shop-here

e2e-move:  ## a cluster moves to another namespace under a Celery load; LONG=1: a node dies with a backup's pod first
	$(E2E) e2e-move-here

e2e-uninstall: LONG = 1
e2e-uninstall:  ## every row of docs/operations/uninstall.md under a Celery load; it deletes the CRDs; as e2e-crash
	$(E2E) e2e-uninstall-here

e2e-api:  ## the tests on a Kubernetes API server
	$(E2E) e2e-api-here

e2e-down:  ## end what KEEP=1 has left running
	$(BIN)/python -m tests.e2e.cluster down

e2e-here:
	$(if $(LONG),$(BIN)/python -m tests.e2e.downgrade)
	$(BIN)/python -m tests.e2e.readme $(if $(LONG),--long)
	@$(RUN) -j2 e2e-api-here e2e-scenarios-here
	$(if $(LONG),$(BIN)/python -m tests.e2e.gitops)
	$(if $(WITHOUT_S3),,@$(RUN) e2e-move-here)

# These two mostly wait for Kubernetes, in namespaces of their own.
e2e-api-here:
	@set -o pipefail; $(BIN)/pytest -n $$(($(WORKERS) + 2)) --dist load --maxschedchunk 1 --durations=5 \
	  $(if $(LONG),tests/e2e,$(patsubst %,tests/e2e/test_%.py,admission_api api_server network_policy packages)) \
	  -m "kubernetes$(if $(SYBLINE_E2E_NETWORK_POLICIES),, and not network_policies)" 2>&1 | sed -u 's/^/api | /'

e2e-scenarios-here:
	$(BIN)/python -m tests.e2e $(if $(SEED),--seed $(SEED)) $(if $(LONG),--long) --report build/e2e/report.md

e2e-move-here:
	$(BIN)/python -m tests.e2e.move $(if $(LONG),--long)

SCENARIO_OPTIONS = --image $(or $(SYBLINE_E2E_IMAGE),sybline:$(TAG)) $(if $(ONLY),--only '$(ONLY)')
e2e-tenants-here:
	$(BIN)/python -m tests.e2e.tenants $(SCENARIO_OPTIONS)

e2e-uninstall-here:
	$(BIN)/python -m tests.e2e.scenarios.uninstall $(SCENARIO_OPTIONS)

e2e-operations-here:
	$(BIN)/python -m tests.e2e.operations $(SCENARIO_OPTIONS)

e2e-workers-here:
	$(BIN)/python -m tests.e2e.workers $(SCENARIO_OPTIONS) --packages build/e2e/celery \
	  $(if $(OLD_IMAGE),--old-image $(OLD_IMAGE))

e2e-shop-here:
	$(BIN)/python -m tests.e2e.django_shop $(SCENARIO_OPTIONS)

e2e-crash-here:
	$(BIN)/python -m tests.e2e.crash_matrix $(SCENARIO_OPTIONS)
