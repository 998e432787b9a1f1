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
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04  # Later runners have no conda.
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        suite:
          - amqp ONLY="sequences differential py-amqp go kombu aio-pika programs" N=2000
          - amqp ONLY="queues permissions streams" N=1000
          - amqp ONLY=management
          - amqp ONLY=migration
          - celery
          - celery SETUP=1
          - comparison FORM=long
          - comparison FORM=pre
          - jobs
          - integration TESTS="-k 'test_celery_batches or test_poison_jobs or test_beats'" GROUP_TASKS=10000 POISON_ATTEMPTS=5 BEAT_ROUNDS=20
          - examples
          - workers
          - flow
          - logins
          - permissions
          - rollback
          - fuzz-amqp SECONDS=1200
          - fuzz-grpc SECONDS=1200
          - sim N=5000 JOBS=4
          - mutations
          - explore
          - chaos
          - chaos-members
          - chaos STREAMS=1
          - chaos-jobs N=20
          - power
          - backup-interference
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0  # for tests that run an earlier release
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version: |  # that of the last release, the oldest supported one, and the default
            3.12
            3.14
            3.15
          cache: pip
          cache-dependency-path: requirements/dev.txt
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5  # v7.1.0
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@d1374f8ac74474200d16ef8ecee22c7ae7a51880  # v6.3.0
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce  # v7.2.0
        with:
          node-version: "26"
      - name: Install Redis, PostgreSQL, jq, the Nagios checks, and a libnghttp2 with the fixes that the gRPC engine requires
        run: |
          sudo apt-get update -qq
          sudo apt-get install -qq --no-install-recommends redis-server postgresql jq nagios-plugins-rabbitmq libnghttp2-14
          echo "$CONDA/condabin" >>"$GITHUB_PATH"  # installs RabbitMQ
      - name: Install Maven 3.10
        run: |
          mvn -q dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory="$RUNNER_TEMP"
          echo "$RUNNER_TEMP/apache-maven-3.10.3/bin" >>"$GITHUB_PATH"
      - if: matrix.suite == 'examples'
        name: Install grpcurl
        run: |
          conda create -y -q -p "$RUNNER_TEMP/grpcurl" --override-channels -c conda-forge grpcurl
          echo "$RUNNER_TEMP/grpcurl/bin" >>"$GITHUB_PATH"
      - name: make test SUITE=${{ matrix.suite }}
        env:
          ARGUMENTS: ${{ matrix.suite }}
        run: xargs make test <<<"SUITE=$ARGUMENTS"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f  # v7.0.0
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: |
            build/amqp-suites/work
            build/fuzz
            !build/fuzz/venv
          if-no-files-found: ignore
