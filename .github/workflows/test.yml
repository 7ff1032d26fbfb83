name: test
on: [push, pull_request]
jobs:
  test:
    strategy:
      matrix:
        packages: [oldest, newest]
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 90
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests build the previous release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run PACKAGES=${{ matrix.packages }}
  quick:
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The container may not create network namespaces, which the tests do as root.
      - run: make lint && useradd --create-home tester && chown -R tester .
      - run: runuser -u tester -- env CI= make quick
  tarball:
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes git make
      - uses: actions/checkout@v4
      - run: make sdist && tar -C /tmp -xf dist/srpnode-*.tar.gz
      - run: make -C /tmp/srpnode-*/ lint docs
