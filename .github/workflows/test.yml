# After the tests, a push runs scripts/check --fast, a release all of scripts/check, and each night scripts/check --long.
# Each night the tests also run on arm64, with the newest stable Go, and on macOS.
name: test

on:
  push:
    branches: ['**']
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    # The tests compare with Debian 12's tools, and need root for their namespaces and mounts.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init
    defaults:
      run:
        shell: bash
    env:
      CGO_ENABLED: 0
      WORKMANAGER_E2E_SKIP: fail
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests build earlier releases
          persist-credentials: false
      - name: Prepare the container
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          rm -f /etc/dpkg/dpkg.cfg.d/docker # it may exclude manuals, and a test reads that of GNU parallel
      - name: Allow user namespaces # Ubuntu's AppArmor rule denies a worker that is not root its sandbox
        run: |
          rule=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$rule" ]; then echo 0 >"$rule"; fi
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - name: Install the tools
        run: .ci/install | .ci/github-env
      - name: Install the soak's tools
        if: github.event_name == 'schedule'
        run: WORKMANAGER_TOOLS=.ci/soak-tools .ci/install | .ci/github-env
      - name: go test ./...
        run: go test -json -timeout 40m ./... | go run ./scripts/testlog -slow 5m
        env: # scripts/check runs the slow tests itself, except with --fast
          WORKMANAGER_E2E_LONG: ${{ github.event_name != 'schedule' && github.ref_type != 'tag' && 'slow' || '' }}
      - if: github.event_name != 'schedule' && github.ref_type != 'tag'
        run: scripts/check --fast
      - if: github.ref_type == 'tag'
        run: scripts/check
      - if: github.event_name == 'schedule'
        run: scripts/check --long

  # Tests that need a tool which the image lacks are skipped.
  linux:
    if: github.event_name == 'schedule'
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: ubuntu-24.04-arm # the default nodes on AWS are arm64
            image: golang:1.27-bookworm
          - runner: ubuntu-24.04
            image: golang:latest # the newest stable Go, which a newcomer installs
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: ${{ matrix.image }}
      options: --privileged --init
    defaults:
      run:
        shell: bash
    env:
      CGO_ENABLED: 0
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Allow user namespaces # Ubuntu's AppArmor rule denies a worker that is not root its sandbox
        run: |
          rule=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$rule" ]; then echo 0 >"$rule"; fi
      - name: go test ./...
        run: go test -json -timeout 40m ./... | go run ./scripts/testlog

  macos:
    if: github.event_name == 'schedule'
    runs-on: macos-latest
    timeout-minutes: 90
    defaults:
      run:
        shell: bash # with pipefail
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - name: go test ./...
        run: go test -json -timeout 40m ./... | go run ./scripts/testlog
