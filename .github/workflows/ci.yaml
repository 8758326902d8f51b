name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yaml

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # make verify-api reads the released commits
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
      # Root, because the end-to-end suite starts a cluster on this machine. No part of it can be skipped.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - name: Show the table of the cases
        if: always()
        run: if [ -f bin/e2e/cases/cases.md ]; then cat bin/e2e/cases/cases.md >>"$GITHUB_STEP_SUMMARY"; fi
      # Releases include programs for these systems.
      - run: sudo --preserve-env env "PATH=$PATH" sh -c 'GOOS=windows go build ./cmd/... && GOOS=darwin go build ./cmd/...'
