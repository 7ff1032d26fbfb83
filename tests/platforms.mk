# The part of the Makefile that installs other systems and runtimes for `make test-long` and a release.

.PHONY: test-wheels minimal-systems platforms

# Runs this machine's wheel in a Debian with only Python, pip and Node.js, and on the newest of
# these. It also emulates the arm64 one.
test-wheels: basic-tools minimal-systems
	SRPNODE_LONG=1 $(PYTEST) --numprocesses=2 tests/platforms/test_wheels.py

minimal-systems: wheelhouse $(STAMPS)/newest $(STAMPS)/wheel-arm64 | $(STAMPS)/mmdebstrap
	$(call install,iproute2 qemu-user-static)
	packaging/debian-root build/minimal/native trixie $(ARCH) base-files,coreutils,dash,python3-pip --variant=extract
	packaging/debian-root build/minimal/arm64 bookworm arm64 python3 --variant=extract
	@rm -rf build/minimal/arm64-packages
	$(PIP) install $(FOR_OTHER_PYTHON) --python-version 3.11 --no-warn-conflicts --target build/minimal/arm64-packages \
	  $(foreach glibc,17 28 34,--platform manylinux_2_$(glibc)_aarch64) dist/srpnode-*_aarch64.whl

# The wheel on the newest Python and Node.js.
$(STAMPS)/newest: $(STAMPS)/wheel-$(ARCH)
	$(call conda,build/newest,python pip nodejs)
	build/newest/bin/pip --quiet install dist/srpnode-*_$(CPU_$(ARCH)).whl
	@touch $@

# What `make test-long` runs the clients on: Python and Node.js for Windows in Wine, Bun, Deno,
# WebKitGTK and the Socket runtime.
platforms: $(STAMPS)/windows-wheelhouse $(STAMPS)/wine $(STAMPS)/runtimes $(STAMPS)/webkit

# pip evaluates the markers of dependencies for Linux here, so ifaddr has to be named.
$(STAMPS)/windows-wheelhouse: $(STAMPS)/windows-wheel
	@rm -rf build/windows/wheelhouse
	$(PIP) download $(FOR_OTHER_PYTHON) --platform win_amd64 --python-version 3.11 \
	  --dest build/windows/wheelhouse pip ifaddr "$$(echo dist/windows/*.whl)[lan]"
	@touch $@

$(STAMPS)/wine: tests/platforms.mk | $(STAMPS)/windows-python
	$(call install,wine wine64)
	$(call conda,build/windows/nodejs,--platform=win-64 nodejs)
	@touch $@

# Their makers publish both on npm.
$(STAMPS)/runtimes: tests/platforms.mk | $(STAMPS)/nodejs
	npm install --silent --no-audit --no-fund --prefix build/runtimes bun@latest deno@latest
	@touch $@

platforms: $(STAMPS)/node-frameworks

# Next.js, Express, Vitest and Vite, with a Node.js that is new enough for them.
$(STAMPS)/node-frameworks: tests/platforms.mk | $(STAMPS)
	$(call conda,build/frameworks/nodejs,nodejs=26)
	PATH="$(CURDIR)/build/frameworks/nodejs/bin:$$PATH" npm install --silent --ignore-scripts --no-audit --no-fund \
	  --prefix build/frameworks next react react-dom typescript @types/node @types/react express compression vitest jsdom \
	  vite vite-plugin-pwa
	@touch $@

# The Socket runtime links with WebKitGTK. It knows public servers, so none of its code runs here.
# Vite 6 builds an application for it.
$(STAMPS)/webkit: tests/platforms.mk | $(STAMPS)/nodejs
	$(call install,dbus-daemon libwebkit2gtk-4.1-dev xvfb)
	npm install --silent --ignore-scripts --no-audit --no-fund --prefix build/socket @socketsupply/socket@0.5.4 vite@6
	@touch $@
