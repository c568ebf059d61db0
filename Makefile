# Build, test and install clusterd. `make help` lists the targets. Each target creates the .venv it needs.
# Variables, also listed by `make help`:
#   PYTHON=python3.12        the Python that creates .venv
#   PREFIX, DESTDIR, WHEEL, COMPAT   install (WHEEL, COMPAT: not install-qnetd)
#   RELEASE                  deb
#   DIR                      repo
#   RUNS, NODES, SEED, PLAN, TRACE, COMPILED   sim
#   SUITES, FULL, BUDGET, COMPARE, INTERPRETED, AWAKE   bench
#   MINUTES                  fuzz, torture
#   STEPS                    ci
#   AREA, SEED               test-full

PY := .venv/bin/python
PYTEST := $(PY) -m pytest
# Tests with real processes share them within a file, so each file stays on one worker.
BY_FILE := --numprocesses 2 --dist loadfile --no-loadscope-reorder
BY_TEST := --numprocesses 2 --dist worksteal
CHILD := setpriv --pdeathsig TERM
ISOLATED := $(CHILD) env PIP_NO_INDEX=1 PIP_FIND_LINKS="$(CURDIR)/build/wheels" tests/harness/isolate.sh
FULL_SEED := $(or $(SEED),$(shell od -An -N4 -tx4 /dev/urandom | tr -d ' '))
export PATH := $(PATH):/usr/sbin:/sbin
# Ends a recipe that root may run in a user's checkout: what root has created there goes to that user.
GIVE_BACK = status=$$?; [ -O . ] || [ -z "$(IS_ROOT)" ] || find . -xdev -user root -exec chown -h --reference=. {} +; \
	exit $$status
IS_ROOT := $(filter 0,$(shell id -u))
MAKEFLAGS += --no-print-directory
# Without bytecode, every process of the tests would compile the sources again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo assets install install-qnetd uninstall uninstall-qnetd docs check test test-slow test-deps test-system \
	test-full ci system-tier coverage sim speed stories mutants bench bench-peers wheel deb repo fuzz torture audit lock clean linux venv venv-dev venv-docs venv-fuzz

help:
	@echo "make demo         start a three-node cluster on loopback and show how it survives failures (KEEP=1: leave it running)"
	@echo "make assets       fetch noVNC and xterm.js with npm, for VM consoles and terminals in the browser"
	@echo "make install      install commands, services, users and manual pages, as root (PREFIX=/usr/local DESTDIR= WHEEL= COMPAT=)"
	@echo "make uninstall    remove them; configuration and data stay"
	@echo "make install-qnetd  install only the arbiter, on a host outside the cluster; make uninstall-qnetd removes it"
	@echo "make docs         build the documentation as a website in build/site, and check its links"
	@echo "make check        run lint, format, type and layer checks"
	@echo "make test         run the checks and the fast tests, as any user, in about five minutes"
	@echo "make test-slow    run the tests that take longer than half a second, as any user"
	@echo "make test-deps    install the Debian packages that the next three need, as root, without starting services"
	@echo "make test-system  run every feature once for real, as root, in namespaces of its own, in about twelve minutes"
	@echo "make test-full    run everything, as root, for hours (AREA= SEED=HEX; make areas lists the areas)"
	@echo "make ci           run the gate: test and test-slow as an ordinary user, test-system compiled; as root (STEPS=)"
	@echo "make coverage     measure the branch coverage of the fast tests"
	@echo "make sim          simulate whole clusters under faults in virtual time (RUNS=200 NODES= SEED= PLAN= TRACE= COMPILED=1)"
	@echo "make speed        measure the simulator's speed, interpreted and compiled"
	@echo "make stories      run scripted scenarios, and lose each message and crash at each step of a membership change (NAMES=)"
	@echo "make mutants      insert known bugs and check that the tests find each of them (NAMES= REFRESH=1 EVERY=1)"
	@echo "make bench        measure clusterd beside corosync and etcd, if installed; twelve minutes (SUITES= FULL=1 BUDGET=1 COMPARE=FILE INTERPRETED=1 AWAKE=1)"
	@echo "make bench-peers  install Debian's corosync and etcd for the benchmark, without starting them"
	@echo "make wheel        build a wheel with compiled cores in dist/, about twice as fast (PYTHON=)"
	@echo "make deb          build Debian packages in dist/, as root (RELEASE=12 or 13; default: both)"
	@echo "make repo         create a signed apt repository of the packages in dist/ (DIR=)"
	@echo "make fuzz         fuzz every decoder and core, then run the property tests 100 times longer (MINUTES=5 TARGETS=)"
	@echo "make torture      run five real daemons under faults and load, then programs on mounts (MINUTES=10 for each)"
	@echo "make audit        look up known vulnerabilities in the runtime requirements"
	@echo "make lock         update the locked requirements"
	@echo "make clean        remove .venv, caches, builds and benchmark results"

linux:
	@[ "$$(uname -s)" = Linux ] || { echo "clusterd and its tests run only on Linux; use a virtual machine" >&2; exit 1; }

venv: linux
	@packaging/venv.sh base

venv-dev: linux
	@packaging/venv.sh dev

venv-docs: linux
	@packaging/venv.sh docs

venv-fuzz: linux
	@packaging/venv.sh fuzz

demo: venv
	@$(PY) -m demo $(if $(KEEP),--keep)

assets:
	@packaging/assets.sh

install:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" WHEEL="$(WHEEL)" COMPAT="$(COMPAT)" packaging/install.sh

uninstall:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" packaging/install.sh --remove

install-qnetd:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" packaging/install-qnetd.sh

uninstall-qnetd:
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" packaging/install-qnetd.sh --remove

docs: venv-docs
	@rm -rf build/site build/site-cache
	@.venv/bin/sphinx-build -q --fail-on-warning -c docs -d build/site-cache . build/site
	@echo "open build/site/index.html, or copy build/site to a web server"

check: venv-dev
	@$(PY) -m ruff check --quiet .
	@$(PY) -m ruff format --quiet --check .
	@report=$$($(PY) .venv/bin/lint-imports) || { echo "$$report"; exit 1; }
	@$(PY) -m compile.unasync --check
	@$(PY) -m tests.language
	@$(PY) -m mypy

test: check
	@$(PYTEST) $(BY_TEST) --no-skips --tier fast

test-slow: venv-dev
	@$(PYTEST) $(BY_TEST) --no-skips --tier slow

ci: linux
	@tests/gate.sh $(STEPS)

test-deps: linux
	@packaging/test-deps.sh

test-system: linux
	@packaging/test-deps.sh --check
	@$(CHILD) $(MAKE) system-tier; $(GIVE_BACK)

system-tier: assets build/wheels/stamp build/linux/guest.qcow2
	@$(ISOLATED) $(PYTEST) $(BY_FILE) --no-skips -m system

test-full: linux
	$(if $(filter-out $(AREAS),$(AREA)),$(error no such area: $(filter-out $(AREAS),$(AREA)); there are $(AREAS)))
	@echo '$(FULL_SEED)' | grep -qxE '[0-9a-fA-F]+' || { echo "SEED must be a hexadecimal number" >&2; exit 1; }
	$(if $(IS_ROOT),@packaging/test-deps.sh --check)
	@echo "to repeat this run: make test-full SEED=$(FULL_SEED)$(if $(AREA), AREA='$(AREA)')"
	@$(CHILD) $(MAKE) --keep-going --jobs=1 SEED=$(FULL_SEED) $(addprefix area-,$(or $(AREA),$(AREAS))); $(GIVE_BACK)

include tests/areas.mk

# The tests of `make install` have no network, so pip finds the locked packages here.
build/wheels/stamp: packaging/locks/base.lock | venv-dev
	@$(PY) -m pip download --quiet --quiet --no-cache-dir --require-hashes --only-binary :all: --dest $(@D) -r $< \
		--python-version "$$(/usr/bin/python3 -c 'import platform; print(platform.python_version())')"
	@touch $@

build/linux/guest.qcow2: $(wildcard tests/guests/linux/*.*)
	@tests/guests/linux/build.sh $(@D)

# These tests list the modules of a process, to which coverage.py adds its own.
NOT_ABOUT_IMPORTS := not imported_modules and not imports_no_daemon_code and not large_packages_are_not_loaded
PERCENTAGES := import json, sys; totals = json.load(sys.stdin)["totals"]; \
	print("{percent_branches_covered:3.0f} % of branches {percent_statements_covered:4.0f} % of lines".format(**totals))
coverage: venv-dev
	@$(PY) -m coverage erase
	@$(PY) -m coverage run -m pytest $(BY_TEST) -k '$(NOT_ABOUT_IMPORTS)'
	@$(PY) -m coverage combine --quiet
	@$(PY) -m coverage html --quiet --directory build/coverage/html
	@for package in transport quorum cfs clusterd guests guests/service guests/fencing; do printf '%-15s' $$package; \
		$(PY) -m coverage json --quiet -o - --include="$$package/*" | $(PY) -c '$(PERCENTAGES)'; done
	@echo "details: build/coverage/html/index.html"

sim: venv-dev
	@$(PY) -m tests.sim $(if $(PLAN),--plan $(PLAN)) $(if $(RUNS),--runs $(RUNS)) $(if $(NODES),--nodes $(NODES)) $(if $(SEED),--seed $(SEED)) $(if $(TRACE),--trace $(TRACE)) $(if $(COMPILED),--compiled)

speed: venv-dev
	@$(PY) -m tests.sim --speed --compiled

stories: venv-dev
	@$(PY) -m tests.sim.stories.play --exhaustive $(if $(SEED),--seed $(SEED)) $(NAMES)

mutants: venv-dev
	@$(PY) -m tests.mutants $(NAMES) $(if $(REFRESH),--refresh) $(if $(EVERY),--all-seeds)

bench:
	@packaging/bench.sh $(if $(INTERPRETED),bench,dev)
	@.venv-bench/bin/python -m bench $(SUITES) $(if $(INTERPRETED),,--compiled) $(if $(FULL),--full) \
		$(if $(BUDGET),--budget) $(if $(AWAKE),--awake) $(if $(COMPARE),--compare $(COMPARE))

wheel: venv-dev assets
	@$(PY) -m compile.wheel

deb:
	@packaging/deb.sh $(RELEASE)

repo:
	@packaging/repo.sh "$(DIR)"

bench-peers:
	@packaging/peers.sh

fuzz: venv-fuzz
	@$(PY) -m tests.fuzz --minutes $(or $(MINUTES),5) $(if $(TARGETS),$(TARGETS),--properties)

torture: venv-dev
	@$(PY) -m tests.torture --minutes $(or $(MINUTES),10) $(if $(SEED),--seed $(SEED)) $(if $(NODES),--nodes $(NODES))
	@$(PY) -m tests.mounted.load --seconds $$(($(or $(MINUTES),10) * 60))

audit: venv
	@packaging/locks/audit.sh

lock: venv
	@packaging/locks/lock.sh

clean:
	@rm -rf .venv .venv-bench .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis
	@rm -rf build dist *.egg-info bench/results
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
