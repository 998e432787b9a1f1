# `make` lists the targets. The suites of tests are in tests/suites.mk, and the benchmarks in tests/bench/benchmarks.mk.
SHELL := /bin/bash
.DEFAULT_GOAL := help
PYTHON ?= python3
BIN := .venv/bin
sum_of = $(shell cat $(1) pyproject.toml 2>/dev/null | cksum | cut -d' ' -f1)
RUN_NEEDS := requirements/build.txt requirements/broker.txt
RUNS := .venv/.runs-$(call sum_of,$(RUN_NEEDS))
STAMP := .venv/.synced-$(call sum_of,requirements/build.txt requirements/dev.txt)
TAG ?= $(shell sed -nE 's/^version = "([^"]+)".*/\1/p' pyproject.toml)
# Where it is set, as in many containers, each process of pytest compiles all tests again: 9 s of a core, for each of seven.
unexport PYTHONDONTWRITEBYTECODE
COMPILE = .venv-tools/bin/uv pip compile -q --universal --python-version 3.14 --generate-hashes --no-emit-index-url \
  $(if $(UPGRADE),--upgrade-package $(UPGRADE))
RUN_SUITE = $(MAKE) --no-print-directory -f tests/suites.mk BIN=$(BIN) PYTHON=$(PYTHON) TAG=$(TAG)

.PHONY: $(shell sed -nE 's/^([a-z0-9 -]+):.*/\1/p' Makefile)

help:
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z].*## / { printf "  make %-15s %s\n", $$1, $$2 }' Makefile

IS_SUPPORTED := import sys; sys.exit(sys.version_info < (3, 14))
# An existing environment keeps its Python unless that is too old. Another one would leave it with a mixture of both.
define create_venv
@$(PYTHON) -c '$(IS_SUPPORTED)' \
  || { echo "Sybline needs Python 3.14 or newer; $$($(PYTHON) --version) is too old. Set PYTHON=…"; exit 1; }
@[ -x $(1)/bin/pip ] && $(1)/bin/python -c '$(IS_SUPPORTED)' || $(PYTHON) -m venv --clear $(1)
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

.venv-tools/.synced: requirements/lock.txt
	$(call create_venv,.venv-tools)
	@.venv-tools/bin/python -m pip install -q --disable-pip-version-check --require-hashes -r requirements/lock.txt
	@touch $@

##@ Every day
run: $(RUNS)  ## three members on loopback: shows a failover, then serves until Ctrl-C
	@exec $(BIN)/sybline dev --members 3 --data-dir dev_data --demo --restart

shop: sync  ## a Django shop with a broker, Celery workers and traffic, to look at in the console
	@exec $(BIN)/python examples/django-shop/run.py

sync: $(STAMP)  ## install everything into .venv, from the hashed lock

test: sync  ## the quick tests, which need only Python and make; SUITE=name runs another suite, and SUITE=help lists them
	@$(RUN_SUITE) $(or $(SUITE),quick)

test-all: sync  ## the quick and the slow tests; tests/README.md lists their tools
	@$(RUN_SUITE) quick
	@$(RUN_SUITE) slow

# The users' manual names these three.
test-amqp test-logins test-workers: sync
	@$(RUN_SUITE) $(@:test-%=%)

e2e: sync  ## the tests on Kubernetes, in a kind cluster of their own; LONG=1: all of them, KEEP=1: leaves it running
	@$(RUN_SUITE) e2e

bench: $(if $(ONLY),sync)  ## list the benchmarks and soak tests; ONLY=name runs one
	@$(MAKE) --no-print-directory -f tests/bench/benchmarks.mk BIN=$(BIN)

PROTO_MADE := broker/src/sybline/v1 operator/src/sybline_operator/scaler/keda_pb2* tests/data/contract.txt
check: proto  ## formatting, lint, types, import contracts, generated code
	$(BIN)/ruff check . && $(BIN)/ruff format --check .
	$(BIN)/python -m tests.repository.complexity
	$(BIN)/oxlint broker/src/sybline/console/static
	$(BIN)/mypy
	$(BIN)/lint-imports
	@git diff --exit-code -- $(PROTO_MADE) || { echo "What is made from proto/ was not up to date. It is now: commit $(PROTO_MADE)."; exit 1; }

fmt: sync  ## format the code and correct lint errors where that is possible
	$(BIN)/ruff check --fix-only . && $(BIN)/ruff format .

docs: sync  ## build the manual into build/site; a broken link is an error
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

clean:  ## remove what the targets made, data of `make run` included
	rm -rf .venv .venv-tools dev_data build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache

##@ Dependencies and generated files
lock: .venv-tools/.synced  ## resolve the requirements again, keeping versions that fit; UPGRADE=name raises one
	$(COMPILE) --all-extras --group dev pyproject.toml -o requirements/dev.txt
	for extra in broker operator; do \
	  $(COMPILE) --extra $$extra -c requirements/dev.txt pyproject.toml -o requirements/$$extra.txt || exit 1; done
	for group in build lock peers fuzz uwsgi; do $(COMPILE) --group $$group -o requirements/$$group.txt || exit 1; done
	$(COMPILE) --extra celery --extra dramatiq --group comparison pyproject.toml -o requirements/comparison/base.txt
	for group in celery-5.6 celery-batches django-outboxes sentry-2.53 time-machine; do \
	  $(COMPILE) --no-config --no-deps --group $$group -o requirements/comparison/$$group.txt || exit 1; done

proto: sync  ## regenerate the code of the wire contracts
	$(BIN)/python proto/generate.py
	$(BIN)/python -m tests.unit.broker.test_contract

manifest: sync  ## write what is generated from the version, the CRDs and the charts (needs helm)
	$(BIN)/python -m charts.generate

references: sync  ## write the generated parts of the manual: references and the index of ADRs
	$(BIN)/python -m docs.generate.pages

pictures: sync  ## the pictures in docs/console.md (needs chromium)
	$(BIN)/python -m tests.repository.pictures

rule-logs: sync  ## let the last release write the logs of new or changed scenarios of versioned rules
	$(BIN)/python -m tests.unit.broker.state_machine.releases

##@ Images and releases
# python:3.15-slim for all platforms. Renew it for fixes of the system below Python; BASE=python:3.15-slim where there is no registry.
BASE ?= python@sha256:65a65fc7b30b06cb6df4930fd4650697cb23f4c2698ab81fc87e4b031bc36928

image:  ## build the broker's image (needs a Docker engine); TAG=… instead of the version
	docker build --build-arg BASE=$(BASE) -f broker/Dockerfile -t sybline:$(TAG) .

operator-image:  ## build the operator's image (needs a Docker engine); TAG=… instead of the version
	docker build --build-arg BASE=$(BASE) -f operator/Dockerfile -t sybline-operator:$(TAG) .

base:  # the pinned base under the tag that the Dockerfiles name, for builds that pass none
	docker pull -q $(BASE) && docker tag $(BASE) python:3.15-slim

DIST ?= dist
release: sync  ## push images and charts to REGISTRY=HOST[:PORT][/PATH], and write the other files into dist/
	$(BIN)/python -m release --registry '$(REGISTRY)' --base '$(BASE)' --output '$(DIST)' \
	  --repository '$(REPOSITORY)' --pypi '$(or $(PYPI),false)'

release-upload: .venv-tools/.synced  ## upload the package of `make release PYPI=true` to PyPI, or to UV_PUBLISH_URL
	.venv-tools/bin/uv publish $(UPLOAD_OPTIONS) $(UPLOAD_CHECK) '$(DIST)'/*.whl '$(DIST)'/*.tar.gz

release-sign:  ## sign what `make release` made, with Cosign; keyless unless COSIGN_OPTIONS=--key=FILE
	xargs cosign sign --yes --recursive $(COSIGN_OPTIONS) <'$(DIST)/references.txt'
	cosign sign-blob --yes $(COSIGN_OPTIONS) --bundle '$(DIST)/SHA256SUMS.sigstore.json' '$(DIST)/SHA256SUMS'
