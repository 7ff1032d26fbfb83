# `make lint` runs these on all files. After `pre-commit install`, git runs them on each commit.
# They change no file: `make format` does.
repos:
  - repo: local
    hooks:
      - id: ruff
        name: ruff
        entry: .venv/bin/ruff check
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --check
        language: system
        types_or: [python, pyi]
      - id: mypy
        name: mypy
        entry: .venv/bin/mypy --strict --explicit-package-bases srpnode tools/mutants
        language: system
        types_or: [python, pyi]
        pass_filenames: false
      - id: cython-lint
        name: cython-lint
        entry: env PATH=.venv/bin .venv/bin/cython-lint --max-line-length 100
        language: system
        files: \.(pyx|pxd)$
      - id: clang-format
        name: clang-format
        entry: .venv/bin/clang-format --dry-run --Werror
        language: system
        types_or: [c, header]
      - id: gcc
        name: warnings of gcc
        entry: gcc -std=c11 -D_GNU_SOURCE -Wall -Wextra -Wshadow -Wpedantic -Werror -Icext -Isrpnode/gateway -Ibuild/ngtcp2/include -fsyntax-only
        language: system
        files: ^(cext|srpnode)/.*\.c$
      - id: eslint
        name: eslint
        entry: .venv/bin/node web/node_modules/eslint/bin/eslint.js --config web/eslint.config.js
        language: system
        files: \.m?js$
        require_serial: true
        # These files are older than the rules and do not follow them.
        exclude: ^(web/src/(browser/call|browser/gateway|core/relay|nodejs/udp)\.js|tests/(support/lab/reference_client|reference/shims/dgram|vectors/make)\.mjs)$
