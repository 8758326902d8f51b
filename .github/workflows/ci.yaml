name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yaml

permissions:
  contents: read

# A newer commit cancels the run for the same branch or pull request. Each tag has its own group.
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash # with pipefail, so that tee hides no failure

# setup-go derives the key of its cache from cache-dependency-path, and only the first job with a key saves its
# builds. So no two jobs may list the same files.
jobs:
  # The checks that need neither root nor an API server, for an early answer.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # make verify-api and test/released read the last release
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache-dependency-path: |
            go.sum
            hack/go-env
            hack/helm/go.sum
            hack/tools/go.sum
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: "26"
      - run: make verify
      - run: make test-fast

  # Releases include programs for these systems.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache-dependency-path: |
            go.sum
            hack/go-env
      - run: GOOS=windows hack/build Rollcall ./cmd/...
      - run: GOOS=darwin hack/build Rollcall ./cmd/...

  test:
    strategy:
      fail-fast: false
      matrix:
        part: [test, e2e] # of .ci/run. The job quick runs its third part
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # make verify-api and test/released read the last release
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache-dependency-path: |
            go.sum
            hack/go-env
            hack/helm/go.sum
            hack/kube/go.sum
            ${{ matrix.part == 'e2e' && 'hack/lab/programs/go.sum' || '' }}
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: "26"
      - name: Install micromamba, for the databases and the older API servers
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
          post-cleanup: none
      - name: Install the browser, the clients, MariaDB and nftables
        run: sudo hack/test-packages
      # Root, because the end-to-end suite starts a cluster on this machine.
      - name: Run the tests
        timeout-minutes: 90 # less than the job's limit, so that a run that hangs keeps its logs
        run: |
          mkdir -p bin
          sudo --preserve-env env "PATH=$PATH" .ci/run ${{ matrix.part }} 2>&1 | tee bin/ci.log
      - name: Show the table of the cases
        if: always()
        run: if [ -f bin/e2e/cases/cases.md ]; then cat bin/e2e/cases/cases.md >>"$GITHUB_STEP_SUMMARY"; fi
      - name: Pack the logs, which belong to root
        if: failure()
        run: sudo tar --create --gzip --file logs.tar.gz --ignore-failed-read bin/ci.log bin/test.log bin/e2e /var/lib/lab/log
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: failure()
        with:
          name: logs-${{ matrix.part }}-${{ github.run_attempt }}
          path: logs.tar.gz
          retention-days: 14
