# The part of the Makefile that searches for new faults: with a new seed, all combinations
# and the newest dependencies. `make test-long-PART` runs one of these parts.
LONG_PARTS := basic builds browser compat debian history network packaging platforms rooms other small-server alone

.PHONY: test-long $(LONG_PARTS:%=test-long-%)

# All other parts run their share of `make test-rest`.
GOALS_basic  := test
GOALS_builds := test-builds
GOALS_debian := test-debian

SHARED := -m 'not alone'
TESTS_small-server := $(SHARED) tests/packaging/test_small_server.py
TESTS_browser      := $(SHARED) tests/browser
TESTS_compat       := $(SHARED) tests/compat
TESTS_history      := $(SHARED) tests/history tests/service
TESTS_network      := $(SHARED) tests/hostile tests/interop tests/lab
TESTS_packaging    := $(SHARED) tests/packaging --ignore=tests/packaging/test_small_server.py
TESTS_platforms    := $(SHARED) tests/bench tests/platforms
TESTS_rooms        := $(SHARED) tests/manual tests/rooms tests/socket
NAMED_TESTS        := $(filter tests/%,$(foreach part,$(LONG_PARTS),$(TESTS_$(part))))
TESTS_other        := $(SHARED) tests $(NAMED_TESTS:%=--ignore=%)
TESTS_alone        := -m alone tests

# A test with browsers, emulators or a framework's compiler keeps a core busy by itself.
WORKERS_browser   := --maxprocesses=$$(nproc)
WORKERS_platforms := --maxprocesses=$$(nproc)
WORKERS_alone     := --maxprocesses=1

# These steps run anew each time, so only the part that needs one runs it.
STEPS_other        := docs
STEPS_platforms    := $(if $(IS_PRIVILEGED),minimal-systems)
STEPS_small-server := $(if $(IS_PRIVILEGED),small-server)
ifdef SRPNODE_LONG
prepared: bench-tools platforms $(STAMPS)/uwsgi $(foreach part,$(or $(LONG_PART),$(LONG_PARTS)),$(STEPS_$(part)))
endif

CHOOSE_SEED := export SRPNODE_SEED=$${SRPNODE_SEED:-$(NEW_SEED)}

$(LONG_PARTS:%=test-long-%): test-long-%:
	@$(CHOOSE_SEED); echo "SRPNODE_SEED=$$SRPNODE_SEED make $@"; \
	SRPNODE_LONG=1 $(MAKE) $(or $(GOALS_$*),test-rest) LONG_PART=$* PACKAGES=newest

ifdef ARGS
# The chosen tests run once, with all that any part prepares.
test-long:
	@$(CHOOSE_SEED); echo "SRPNODE_SEED=$$SRPNODE_SEED make $@"; \
	SRPNODE_LONG=1 $(MAKE) test-all PACKAGES=newest
else
# A part that fails does not stop the later ones.
test-long:
	@$(CHOOSE_SEED); failed=; \
	for part in $(LONG_PARTS:%=test-long-%); do $(MAKE) $$part || failed="$$failed $$part"; done; \
	[ -z "$$failed" ] || { echo "Repeat the parts that failed: $${CI:+CI=$$CI }SRPNODE_SEED=$$SRPNODE_SEED make$$failed" >&2; exit 1; }
endif
