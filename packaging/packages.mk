# The part of the Makefile that builds the tarball, the Debian packages, the wheels and a release.

.PHONY: build-root sdist deb deb-relay lint-deb emulate-arm64 repo image release release-files version wheel wheelhouse windows-wheel

# Releases are made from one source: the tarball, from it the Debian package, and with that the wheel.
deb: $(STAMPS)/deb-$(ARCH)
deb-relay: $(STAMPS)/relay-$(ARCH)
lint-deb: $(STAMPS)/lintian-$(ARCH)
wheel: $(STAMPS)/wheel-$(ARCH)

# make does not notice a removed source, or a package that has left dist. So a package's stamp
# lists such files, and is outdated when one of them is gone.
missing = $(filter-out $(wildcard $(1)),$(1))
PACKAGE_STAMPS := $(wildcard $(addprefix $(STAMPS)/,sdist deb-* relay-* wheel-* windows-wheel))
$(foreach stamp,$(PACKAGE_STAMPS),$(if $(call missing,$(file <$(stamp))),$(stamp))): always

# The build's peak, and a margin of about 20 MB.
DEB_MEMORY_MB := 360
ifneq ($(and $(filter deb deb-relay image wheel,$(MAKECMDGOALS)),$(shell [ $(FREE_MB) -ge $(DEB_MEMORY_MB) ] || echo yes)),)
$(info Warning: the build needs $(DEB_MEMORY_MB) MB of memory, but only $(FREE_MB) MB are free, so the kernel may kill it or another program.)
$(info Add swap, or build on another machine and copy the package, as docs/server/relay.md shows.)
endif
# The build starts a compiler for each core that it may use.
ONE_CORE := taskset --cpu-list $$(awk -F '[\t,-]' '/^Cpus_allowed_list/ { print $$2 }' /proc/self/status)

# The stamp follows only what the packages contain, and the tarball also has the tests.
sdist: $(STAMPS)/sdist
	packaging/build-sdist python

$(STAMPS)/sdist: requirements/release.txt $(PACKAGE_SOURCES) $(STAMPS)/docs-tools
	$(PIP_INSTALL) $$(grep ^shtab requirements/release.txt)
	packaging/build-sdist python
	@echo $(PACKAGE_SOURCES) dist/srpnode-*.tar.gz >$@

build-root: | $(STAMPS)/mmdebstrap
	@packaging/build-root $(ARCH)

# The build root has no network. It gets the NATS client, and a Cython that is compiled for its Python.
$(STAMPS)/vendor: requirements/nats.txt $(STAMPS)/bare-venv
	@rm -rf build/vendor build/deb-cython
	$(PIP_INSTALL) --no-deps --target build/vendor -r requirements/nats.txt
	$(PIP_INSTALL) --no-deps --target build/deb-cython --only-binary=:all: --python-version 3.11 \
	  $$(python requirements/project.py build | grep ^cython)
	@touch $@

DEB_INPUTS := $(STAMPS)/sdist $(STAMPS)/ngtcp2-source $(STAMPS)/vendor
BUILD_DEB   = $(if $(IS_SMALL),$(ONE_CORE) )packaging/build-deb $* build/deb-cython

# For the other architecture: make deb ARCH=arm64
$(STAMPS)/deb-%: $(DEB_INPUTS) web/dist.built | build-root
	$(BUILD_DEB)
	@echo dist/srpnode_*_$*.deb dist/srpnode-web_*_$*.deb >$@

# Only the package srpnode, which needs neither Node.js nor npm. It replaces the results of `make deb`.
$(STAMPS)/relay-%: $(DEB_INPUTS) | build-root
	@rm -f $(STAMPS)/deb-$*
	$(BUILD_DEB) pkg.srpnode.noweb
	@echo dist/srpnode_*_$*.deb >$@

$(STAMPS)/lintian-amd64 $(STAMPS)/lintian-arm64: $(STAMPS)/lintian-%: $(STAMPS)/deb-% | $(STAMPS)/lintian
	lintian --pedantic --fail-on error,warning --allow-root dist/srpnode_*_$*.deb dist/srpnode-web_*_$*.deb
	@touch $@

# A signed apt repository of the packages in dist/. KEY names the secret key of gpg.
repo: | $(STAMPS)/gnupg
	KEY="$(KEY)" packaging/build-repo dist/apt dist/srpnode_*.deb dist/srpnode-web_*.deb

# An image of the package for podman or docker.
image: deb
	podman build --format=docker --tag srpnode --file packaging/Containerfile $(ARGS) dist

version:
	packaging/set-version $(VERSION)

release:
	packaging/release $(VERSION)

# The files of a release, in dist/release. With TAG, they must have its version.
release-files: $(foreach arch,amd64 arm64,$(STAMPS)/lintian-$(arch) $(STAMPS)/wheel-$(arch)) windows-wheel
	packaging/build-sdist python
	packaging/collect-release $(TAG)

# Runs the arm64 package on this machine, emulated.
emulate-arm64: $(STAMPS)/deb-arm64
	$(call install,arch-test qemu-user-static)
	packaging/run-emulated arm64 aarch64 $(MACHINE_PACKAGES)

$(STAMPS)/wheel-amd64 $(STAMPS)/wheel-arm64: $(STAMPS)/wheel-%: $(STAMPS)/deb-%
	$(PIP_INSTALL) -r requirements/release.txt
	packaging/fetch-libraries $* build/libraries/$*
	packaging/build-wheel $* $(CPU_$*)
	@echo dist/srpnode-*_$(CPU_$*).whl >$@

# pip evaluates the markers of dependencies for its own Python, so it would miss what older ones need.
FOR_OTHER_PYTHON := $(LOCK) --only-binary=:all: typing-extensions

# The wheel with pip and all that it needs, for both releases of Debian: the tests install it without network.
wheelhouse: $(STAMPS)/wheelhouse

$(STAMPS)/wheelhouse: $(STAMPS)/wheel-$(ARCH) requirements/lock.txt $(STAMPS)/packages-$(PACKAGES)
	@rm -rf build/wheelhouse
	for version in 3.11 3.13; do \
	  $(PIP) download $(FOR_OTHER_PYTHON) --python-version $$version --dest build/wheelhouse \
	    pip dist/srpnode-*_$(CPU_$(ARCH)).whl || exit; \
	done
	@touch $@

# The wheel of the Python client for 64-bit Windows: dist/windows/.
windows-wheel: $(STAMPS)/windows-wheel

$(STAMPS)/windows-python: | $(STAMPS)
	$(call conda,build/windows/python,--platform=win-64 python=3.11 openssl=3)
	@touch $@

# It waits for the extensions, because both builds use the same generated C.
$(STAMPS)/windows-wheel: $(PACKAGE_SOURCES) $(STAMPS)/windows-python | $(STAMPS)/extensions
	$(call install,gcc-mingw-w64-x86-64-win32)
	packaging/build-windows-wheel build/windows/python
	@echo $(PACKAGE_SOURCES) dist/windows/*.whl >$@
