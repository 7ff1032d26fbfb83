name: test
on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
jobs:
  test-all:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        half: [gate, wide]
    runs-on: ubuntu-latest
    container:
      image: python:3.15-bookworm
      options: --privileged
    timeout-minutes: 60
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests build earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: .ci/run ${{ matrix.half }}
  # As a newcomer runs it: an unpacked archive and the system's Python, without privileges.
  test:
    if: github.event_name != 'schedule'
    strategy:
      matrix:
        image: ["debian:12", "debian:13", "ubuntu:24.04"]
    runs-on: ubuntu-latest
    container: ${{ matrix.image }}
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates make
      - uses: actions/checkout@v6
      - run: make test
  # As an operator runs it: the README's first commands, on a whole machine with Ubuntu.
  readme:
    if: github.event_name != 'schedule'
    strategy:
      matrix:
        system: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: git clone --quiet --bare . /tmp/origin && sudo cp -r /tmp/origin /srv/origin
      - run: echo 'APT::Get::Assume-Yes true;' | sudo tee /etc/apt/apt.conf.d/yes
      # `sh -e` would not stop at a failure before &&.
      - run: |
          sed -n '/^    apt update/,/^$/p' README.md \
            | sed 's, URL , /srv/origin ,; s/ && /; /g; s/editor /cat /' >"$RUNNER_TEMP/readme.sh"
          sudo -i sh -ex "$RUNNER_TEMP/readme.sh"
      - run: srpnode ping 127.0.0.1:3511 && srpnode ping 127.0.0.1:3512
  test-long:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    container:
      image: python:3.15-bookworm
      options: --privileged
    timeout-minutes: 360
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3 # the Makefile installs from conda-forge
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - name: Let the tests limit memory # cgroup v2 allows that only below a group without processes
        working-directory: /sys/fs/cgroup
        run: |
          mkdir job
          # shellcheck disable=SC2013 # the file changes while the loop runs
          for pid in $(cat cgroup.procs); do echo "$pid" >job/cgroup.procs || true; done
          echo +memory >cgroup.subtree_control
      - run: make test-long
  tarball:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    container: python:3.15-bookworm
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make
      - uses: actions/checkout@v6
      - run: make sdist && tar -C /tmp -xf dist/srpnode-*.tar.gz
      - run: make -C /tmp/srpnode-*/ lint docs
  windows-wheel:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    container: python:3.15-bookworm
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make
      - uses: actions/checkout@v6
      - uses: mamba-org/setup-micromamba@v3 # the Makefile installs from conda-forge
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: make windows-wheel
      - uses: actions/upload-artifact@v7
        with:
          name: windows-wheel
          path: dist/windows/*.whl
  # No server runs on these systems, so two clients do the main job on the LAN.
  python-windows:
    needs: windows-wheel
    strategy:
      matrix:
        python: ["3.11", "3.15"]
    runs-on: windows-latest
    timeout-minutes: 30
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@v8
        with:
          name: windows-wheel
          path: dist/windows
      - run: python -m pip install "$(echo dist/windows/*.whl)[lan]"
      - run: python tests/platforms/main_job.py
  python-macos:
    if: github.event_name != 'schedule'
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # pip clones this folder
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: brew install openssl@3
      - run: python -m pip install "srpnode[lan] @ git+file://$GITHUB_WORKSPACE@$GITHUB_SHA"
      # Only root may use the local network without asking the user.
      - run: sudo "$(command -v python)" tests/platforms/main_job.py
  nodejs:
    if: github.event_name != 'schedule'
    strategy:
      matrix:
        system: [windows-latest, macos-latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: npm ci --omit=dev --ignore-scripts
        working-directory: web
      - run: node tests/platforms/offline.mjs
