name: test
on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
jobs:
  test-all:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 90
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests build earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
  # As a newcomer runs it: an unpacked archive, in a container without privileges.
  test:
    if: github.event_name != 'schedule'
    strategy:
      matrix:
        image: ["debian:13", "ubuntu:24.04"]
    runs-on: ubuntu-latest
    container: ${{ matrix.image }}
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates make
      - uses: actions/checkout@v4
      - run: make test
  test-long:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 360
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make test-long
  tarball:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
      - run: make sdist && tar -C /tmp -xf dist/srpnode-*.tar.gz
      - run: make -C /tmp/srpnode-*/ lint docs
