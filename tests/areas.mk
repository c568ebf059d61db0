# The areas of `make test-full`. Every test is in exactly one (tests/harness/test_tiers.py checks that).
#
# NAME.tests    the paths for pytest
# NAME.then     further commands
# NAME.online   set if it downloads packages, and therefore cannot run in a network of its own

AREAS := project transport quorum store daemon simulator mutants node joining arbiter mount guests web network \
	install compat importing torture fuzz stories device bench pacemaker compiled documented packages cloud vm kvm
project.tests := $(wildcard tests/test_*.py) tests/harness tests/systemd
project.then = $(MAKE) check && for version in 3.12 3.13 3.14; do $(PY) -m mypy --python-version $$version || exit; done

transport.tests := tests/transport

quorum.tests := $(wildcard tests/quorum/test_*.py) tests/quorum/io

store.tests := tests/cfs tests/live/store

daemon.tests := tests/clusterd

simulator.tests := tests/sim
simulator.then = $(PY) -m tests.sim.sweep --known --first $(SEED)000 --count 200 --nice 0 --file "$$(mktemp)"

stories.then = $(PY) -m tests.sim.stories.play --exhaustive --seed $(SEED)

mutants.tests := tests/mutants
mutants.then = $(PY) -m tests.mutants --known

fuzz.tests := tests/fuzz
fuzz.then = $(PY) -m tests.fuzz --minutes 2 --seed $(SEED)

node.tests := tests/live/node

network.tests := tests/live/network

joining.tests := tests/live/joining

device.tests := tests/quorum/device

arbiter.tests := tests/live/arbiter

mount.tests := tests/mounted tests/live/mount

guests.tests := tests/guests

web.tests := tests/live/web

install.tests := tests/live/install

compat.tests := tests/live/compat

importing.tests := tests/live/importing

pacemaker.tests := tests/live/pacemaker

torture.tests := tests/torture

bench.tests := bench/tests

compiled.tests := tests/packaging tests/live/packages/test_compiled.py

documented.tests := tests/live/packages/test_documented_installations.py
documented.online := yes

packages.tests := tests/live/packages/test_debian_package.py
packages.online := yes

cloud.tests := tests/live/packages/test_cloud_image.py
cloud.online := yes

# Run it on an idle machine: the emulated hosts miss their deadlines beside other work.
vm.then = place=$$(mktemp -d) && $(PY) -m tests.vm $$place/storage && $(PY) -m tests.vm.guests $$place/guests && rm -r $$place
vm.online := yes

kvm.tests := tests/kvm
kvm.online := yes

.PHONY: areas $(addprefix area-,$(AREAS))

areas:
	@printf '%s\n' $(AREAS)

# Root runs an area in namespaces of its own, and may skip nothing. Other users skip the tests that need root.
area_pytest = $(if $(IS_ROOT),$(if $($*.online),,$(ISOLATED))) $(PYTEST) $(if $(IS_ROOT),--no-skips) --seed $(SEED) $($*.tests)

# Some tests run after the others, and alone. pytest exits with 5 if all of them lack their hardware.
area-fuzz: venv-fuzz
area-guests area-web area-compiled: assets
area-guests area-kvm: build/linux/guest.qcow2
$(addprefix area-,$(AREAS)): area-%: build/wheels/stamp
	@echo "== $*"
	@$(if $($*.tests),$(area_pytest) $(BY_FILE) -m "not alone")
	@$(if $($*.tests),$(if $(shell grep -rl --include='test_*.py' 'mark\.alone' $($*.tests)),$(area_pytest) -m alone || [ $$? = 5 ]))
	@$($*.then)
