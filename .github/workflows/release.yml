# A tag of `make release` becomes a release. packaging/README.md says how to turn on PyPI and npm.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-latest
    container:
      image: python:3.15-bookworm
      options: --privileged
    timeout-minutes: 90
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3 # the Makefile installs from conda-forge
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      # In the other order, the tests would get a second build of the wheels.
      - run: make test-wheels
      - run: make release-files TAG="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist/release/
          if-no-files-found: error
  attach:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --verify-tag --title "srpnode ${GITHUB_REF_NAME#v}"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
  pypi:
    if: vars.PUBLISH_TO_PYPI == 'true'
    needs: attach
    runs-on: ubuntu-latest
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - run: mkdir dist && mv ./*.whl ./*.tar.gz dist
      - uses: pypa/gh-action-pypi-publish@release/v1
  npm:
    if: vars.PUBLISH_TO_NPM == 'true'
    needs: attach
    runs-on: ubuntu-latest
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          check-latest: true
      # npm rejects a package that does not name the repository of its trusted publisher.
      - run: |
          tar -xzf srpnode-*.tgz
          cd package
          npm pkg set repository.type=git repository.directory=web \
            repository.url="git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm publish --ignore-scripts
