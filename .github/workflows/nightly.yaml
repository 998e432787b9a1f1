# The checks that take too long for every change. Those on Kubernetes are in e2e.yaml.
name: nightly
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  TESTS_MUST_RUN: "1"
jobs:
  nightly:
    name: ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-amqp ONLY="sequences differential py-amqp go kombu aio-pika programs" N=2000
          - test-amqp ONLY="queues permissions streams" N=1000
          - test-amqp ONLY=management
          - test-amqp ONLY=migration
          - test-celery
          - test-celery SETUP=1
          - test-jobs
          - test-logins
          - test-permissions
          - test-rollback
          - test-guards
          - fuzz-amqp fuzz-grpc SECONDS=1200
          - sim N=5000 JOBS=4
          - mutations
          - explore
          - chaos chaos-members
          - chaos STREAMS=1
          - power
          - test-backup-interference
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683  # v4.2.2
        with:
          persist-credentials: false
          fetch-depth: 0  # for tests that run an earlier release
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065  # v5.6.0
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: requirements/dev.txt
      - name: Install Redis, jq, the Nagios checks, and a libnghttp2 with the fixes that the gRPC engine requires
        run: |
          sudo apt-get update -qq
          sudo apt-get install -qq --no-install-recommends redis-server jq nagios-plugins-rabbitmq libnghttp2-14
          echo "$CONDA/condabin" >>"$GITHUB_PATH"  # installs RabbitMQ
      - name: make ${{ matrix.target }}
        env:
          TARGET: ${{ matrix.target }}
        run: xargs make <<<"$TARGET"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02  # v4.6.2
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: |
            build/amqp-suites/work
            build/fuzz
            !build/fuzz/packages
          if-no-files-found: ignore
