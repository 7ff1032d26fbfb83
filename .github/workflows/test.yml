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
