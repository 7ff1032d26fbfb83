# The part of the Makefile that runs benchmarks, attacks, fuzzers, mutants and the NAT laboratory.

.PHONY: hostile soak fuzz mutants memcheck lab bench pictures bench-tools

# Long measurements run in a network namespace of their own, as root.
ALONE = unshare --net sh -ec 'ip link set lo up; exec python -m "$$@"' sh

hostile: build test-tools reference
	$(ALONE) tests.hostile.weapon
	$(ALONE) tests.hostile.weapon --reference
	$(ALONE) tests.hostile.flood $(ARGS)
	$(ALONE) tests.hostile.attacks
	$(ALONE) tests.hostile.archive

soak: build test-tools
	$(ALONE) tests.hostile.soak $(ARGS)

# atheris has no build for Python 3.15, so it runs on the system's.
FUZZ_VENV := build/fuzz-venv
$(STAMPS)/fuzz-venv: requirements/fuzz.txt requirements/lock.txt $(wildcard $(SYSTEM_PYTHON)) | $(STAMPS)/venv
	$(SYSTEM_PYTHON) -m venv --clear $(FUZZ_VENV)
	$(call pip,$(FUZZ_VENV)) install $(LOCK) $$(python requirements/project.py build node) -r requirements/test.txt -r requirements/fuzz.txt
	@touch $@

# libFuzzer on each C file, then the whole core, then the parsers in Python: docs/internals/reliability.md.
fuzz: build test-tools $(STAMPS)/fuzz-venv
	$(call install,clang libclang-rt-dev)
	fuzz/run $(or $(SECONDS),60)
	python -m fuzz.core $(or $(SEED),0) 500 1000
	python -m fuzz.refill $(or $(SEED),0) 200
	@mkdir -p build/fuzz/peer/corpus
	$(FUZZ_VENV)/bin/python -m fuzz.peer build/fuzz/peer/corpus -max_total_time=$(or $(SECONDS),60) \
	  -len_control=0 -max_len=1000 -artifact_prefix=build/fuzz/peer/
	for target in ticket files peers sessions history rooms stored exchange settings; do \
	  $(FUZZ_VENV)/bin/python -m fuzz.parsers $$target build/fuzz/$$target -max_total_time=$(or $(SECONDS),60) || exit; \
	done

# Lists the conditions of the core's guards whose removal no test notices. It works in build/mutants.
mutants: basic-tools
	python -m tools.mutants $(if $(TEST_SECONDS),--seconds=$(TEST_SECONDS))

# One life of the node under valgrind.
memcheck: build test-tools
	$(call install,valgrind)
	python -m tests.hostile.memcheck

# Peers behind real NATs of the kernel, all pairs of kinds: docs/internals/paths.md.
lab: build test-tools web
	python -m tests.lab $(ARGS)
	$(if $(ARGS),,python -m tests.browser.recovery)

# coturn and valgrind take part where they are installed. With ARGS, only the node is measured.
bench: bench-tools
	python bench/run.py $(ARGS)
ifeq ($(ARGS),)
	python -m bench.rooms
	python -m bench.layout
	python -m bench.turnover
	python -m bench.slow_disk
	python -m bench.jetstream
	python -m bench.access_lists
	python -m bench.federation
	python -m bench.reference
	python -m bench.silence
	python -m bench.transfers
	python -m bench.calls
	python -m bench.files
	python -m bench.history
	python -m bench.service
	python -m bench.join
	python -m bench.values
	python -m bench.growth
	python -m bench.nodejs
	python -m bench.standby
	python -m bench.crowd class
	python -m bench.crowd drivers
	python -m bench.feeds
	python -m bench.durability
	python -m bench.aging python
	python -m bench.aging node
	python -m bench.documents
	python -m bench.websocket
	python -m bench.refill
	python -m bench.link
	python -m bench.delivery
	python -m bench.memory
	python -m bench.pages stream
	python -m bench.pages yjs
	python -m bench.pages messages
	python -m bench.pages megabyte
	python -m bench.pages pairings
	python -m bench.visits
	python -m bench.answers
endif

# The programs that the benchmarks compare with.
bench-tools: build released web test-tools old-nats proxies $(STAMPS)/mosquitto
	$(call install,magic-wormhole python3-magic-wormhole-mailbox-server)
	python -c 'from tools.node import install_for_bench; install_for_bench()'

# The pictures of the manual, from real runs. ARGS=--measure repeats the long measurements, too.
pictures: build test-tools $(STAMPS)/coturn
	PATH="$$PATH:$(CURDIR)/build/coturn/usr/bin" python -m tools.pictures $(ARGS)

$(STAMPS)/mosquitto: requirements/bench.txt $(STAMPS)/venv | $(STAMPS)/test-packages
	$(PIP_INSTALL) -r requirements/bench.txt
	$(call unpack,build/mosquitto,mosquitto)
	@touch $@

$(STAMPS)/coturn: | $(STAMPS)/test-packages
	$(call unpack,build/coturn,coturn)
	@touch $@
