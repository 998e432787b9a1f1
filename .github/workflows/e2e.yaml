# End-to-end tests on kind: the core for every change, and all scenarios, the crash matrix and the workers every night.
name: e2e
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:  # A release waits for the core.
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
env:
  KIND: v0.33.0
  TESTS_MUST_RUN: "1"
jobs:
  e2e:
    runs-on: ubuntu-24.04  # Later runners have no conda.
    timeout-minutes: ${{ matrix.suite == 'core' && 60 || 270 }}
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(contains(fromJSON('["schedule", "workflow_dispatch"]'), github.event_name) && '["long", "crash", "workers"]' || '["core"]') }}
        kubernetes: [v1.34.11, v1.37.0]  # the oldest and the newest that this release of kind has an image for
        include:
          - kubernetes: v1.34.11
            digest: sha256:44e222ee2132dab25ff87301682f89eb82c7880ea3a1bf543bfe9708fd08d67d
            helm: helm.sh/helm/v3/cmd/helm@v3.22.0
          - kubernetes: v1.37.0
            digest: sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
            helm: helm.sh/helm/v4/cmd/helm@v4.3.1
    name: ${{ matrix.suite == 'core' && 'e2e' || matrix.suite }} (${{ matrix.kubernetes }})
    env:
      SYBLINE_E2E_NODE_IMAGE: kindest/node:${{ matrix.kubernetes }}@${{ matrix.digest }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0  # for tests that run an earlier release
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97  # v7.0.0
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: requirements/dev.txt
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5  # v7.1.0
        with:
          go-version: "1.27"
          cache: false
      - name: Install kind, Helm and the kubectl of the node image
        env:
          GOBIN: ${{ runner.temp }}/bin
          HELM: ${{ matrix.helm }}
        run: |
          go install "sigs.k8s.io/kind@$KIND"
          go install "$HELM"
          docker run --rm --entrypoint cat "$SYBLINE_E2E_NODE_IMAGE" /usr/bin/kubectl >"$GOBIN/kubectl"
          chmod +x "$GOBIN/kubectl"
          echo "$GOBIN" >>"$GITHUB_PATH"
      - run: make sync
      - run: .venv-tools/bin/uv python install --no-config 3.12  # for the last release
      - run: make base  # so that the images are tested on what releases are built on
      - if: matrix.suite != 'workers'
        name: Install SeaweedFS, the S3 server of the backup scenarios
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/s3" --override-channels -c conda-forge seaweedfs
          echo "$RUNNER_TEMP/s3/bin" >>"$GITHUB_PATH"
      - if: matrix.suite == 'core'
        run: make e2e LIMIT_S=2700  # a private repository's runner has two cores
      - if: matrix.suite == 'long'
        name: Test backups in S3, which the container of the job `test` skips
        run: >-
          .venv/bin/pytest -m "" tests/unit/broker/backup tests/integration/backups/test_backup.py
          tests/integration/backups/test_backup_interference.py
      - if: matrix.suite == 'long'
        run: make e2e LONG=1
        env:
          SYBLINE_E2E_REDIS_IMAGE: redis:7.4  # The nodes pull it.
      - if: matrix.suite == 'crash' || matrix.suite == 'workers'
        name: Route to the pods, because these suites run the operator on this machine
        run: |
          .venv/bin/python -m tests.e2e.cluster run --keep true
          kubectl --kubeconfig build/e2e/kind-kubeconfig get nodes \
            -o jsonpath='{range .items[*]}{.spec.podCIDR} {.status.addresses[?(@.type=="InternalIP")].address}{"\n"}{end}' |
            while read -r pods node; do sudo ip route replace "$pods" via "$node"; done
      # KEEP, because the routes would not fit the nodes of a new cluster.
      - if: matrix.suite == 'crash'
        run: make test SUITE="e2e-crash e2e-tenants e2e-operations e2e-uninstall" KEEP=1
      - if: matrix.suite == 'workers'
        run: make test SUITE="e2e-workers e2e-shop" KEEP=1
      - name: Show the report
        if: always() && hashFiles('build/e2e/report.md') != ''
        run: cat build/e2e/report.md >>"$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f  # v7.0.0
        if: failure()
        with:
          name: logs-${{ matrix.suite }}-${{ matrix.kubernetes }}
          path: build/e2e/logs
