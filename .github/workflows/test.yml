# Runs the same commands that developers run locally; see CONTRIBUTING.md. The lint suite checks
# this workflow with actionlint, but it has never run on GitHub.
name: test

on:
  push:
    branches: ['**'] # for a tag, the release workflow calls this one
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    name: PostgreSQL ${{ matrix.version }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    # jobq has never run on ARM hardware, so a failure there doesn't block a release.
    continue-on-error: ${{ github.workflow == 'release' && endsWith(matrix.runner, '-arm') }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        version: [15, 16, 17, 18, 19]
        runner: [ubuntu-latest, ubuntu-24.04-arm]
    container:
      image: postgres:${{ matrix.version }}
      # The disk-full tests need to mount a small file system.
      options: --init --privileged
    steps:
      # check.sh uses whichever PostgreSQL version has its server headers installed.
      - run: apt-get update && apt-get install -y git "postgresql-server-dev-$PG_MAJOR"
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the update test starts from the latest tag
      # setup-python has no builds for Debian.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-name: python
          create-args: python=3.15
      - run: echo "$MAMBA_ROOT_PREFIX/envs/python/bin" >>"$GITHUB_PATH"
      - run: bash test/check.sh quick tap-long sql-long
      # ARM has weaker memory ordering than x86-64, and ordering bugs show up only under load.
      - if: runner.arch == 'ARM64'
        run: bash test/check.sh stress groups-stress order workflows

  more:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: debian:12
      # The PostgreSQL 17 suite needs privileges to set up a chroot.
      options: --init --privileged
    steps:
      - run: apt-get update && apt-get install -y git
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the releases suite builds earlier commits
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.27' # upgrade together with the linters in scripts/lint/go/go.mod
          check-latest: true
          cache: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: '26'
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-name: python
          create-args: python=3.15
      - run: echo "$MAMBA_ROOT_PREFIX/envs/python/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-java@d1374f8ac74474200d16ef8ecee22c7ae7a51880 # v6.3.0
        with:
          distribution: temurin
          java-version: '25'
      - run: git config --global --add safe.directory "$PWD"
      - run: bash test/check.sh more long spin

  cassert:
    name: PostgreSQL with --enable-cassert
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: debian:12
      options: --init --privileged
    steps:
      - run: apt-get update && apt-get install -y git
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the update test starts from the latest tag
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-name: python
          create-args: python=3.15
      - run: echo "$MAMBA_ROOT_PREFIX/envs/python/bin" >>"$GITHUB_PATH"
      - run: git config --global --add safe.directory "$PWD"
      - run: bash test/cassert.sh

  citus:
    runs-on: ubuntu-latest
    # This job has never run, so a failure doesn't block a release.
    continue-on-error: ${{ github.workflow == 'release' }}
    timeout-minutes: 30
    container:
      image: citusdata/citus:13.2.0 # the postgres image, plus Citus's own packages
      options: --init
    steps:
      - run: apt-get update && apt-get install -y git "postgresql-server-dev-$PG_MAJOR"
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.27'
          cache: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: '26'
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-name: python
          create-args: python=3.15
      - run: echo "$MAMBA_ROOT_PREFIX/envs/python/bin" >>"$GITHUB_PATH"
      # A skipped suite passes no tests, so this fails if the image lacks Citus.
      - run: bash test/check.sh citus

  macos:
    runs-on: macos-latest
    continue-on-error: ${{ github.workflow == 'release' }} # this runner is ARM, too
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: |
          brew install postgresql@17 libmicrohttpd
          echo "PG_CONFIG=$(brew --prefix postgresql@17)/bin/pg_config" >>"$GITHUB_ENV"
      - run: make
      - run: |
          make -C tools/web \
            CPPFLAGS="-I$(brew --prefix)/include" LDFLAGS="-L$(brew --prefix)/lib"
