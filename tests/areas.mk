# The areas of `make test-full`. Every test is in exactly one (tests/harness/test_tiers.py checks that).
#
# NAME.tests    the paths for pytest
# NAME.then     further commands
# NAME.code     the product's paths whose changes make .ci/run choose the area; changes of its tests do too
# NAME.minutes  its duration on two cores, rounded up
# NAME.online   set if it downloads packages, and therefore cannot run in a network of its own

AREAS := project transport quorum store daemon simulator mutants node joining arbiter mount guests web network \
	install compat importing torture fuzz stories device bench pacemaker compiled documented packages cloud vm
project.tests := $(wildcard tests/test_*.py) tests/harness tests/systemd
project.then = $(MAKE) check && for version in 3.12 3.13 3.14; do $(PY) -m mypy --python-version $$version || exit; done
project.code := transport quorum cfs clusterd guests systemd docs pyproject.toml conftest.py Makefile .ci
project.minutes := 3

transport.tests := tests/transport
transport.code := transport
transport.minutes := 2

quorum.tests := $(wildcard tests/quorum/test_*.py) tests/quorum/io
quorum.code := quorum
quorum.minutes := 1

store.tests := tests/cfs tests/live/store
store.code := cfs clusterd/admin/backup
store.minutes := 7

daemon.tests := tests/clusterd
daemon.code := clusterd
daemon.minutes := 4

simulator.tests := tests/sim
simulator.then = $(PY) -m tests.sim.sweep --known --first $(SEED)000 --count 200 --nice 0 --file "$$(mktemp)"
simulator.code := transport quorum cfs clusterd/node clusterd/reconfig clusterd/records
simulator.minutes := 8

stories.then = $(PY) -m tests.sim.stories.play --exhaustive --seed $(SEED)
stories.code := transport quorum cfs clusterd/node clusterd/reconfig clusterd/records tests/sim/stories
stories.minutes := 10

mutants.tests := tests/mutants
mutants.then = $(PY) -m tests.mutants --known
mutants.code := transport quorum cfs clusterd/node clusterd/reconfig clusterd/records clusterd/mount
mutants.minutes := 15

fuzz.tests := tests/fuzz
fuzz.then = $(PY) -m tests.fuzz --minutes 2 --seed $(SEED)
fuzz.code := transport quorum cfs clusterd/config clusterd/control clusterd/compat clusterd/state clusterd/mount/fuse
fuzz.minutes := 3

node.tests := tests/live/node
node.code := tests/harness tests/live/conftest.py clusterd/daemon clusterd/node clusterd/reconfig clusterd/records clusterd/server clusterd/health clusterd/control clusterd/cli clusterd/lab demo
node.minutes := 6

network.tests := tests/live/network
network.code := transport/io transport/link transport/probe clusterd/netcheck clusterd/firewall clusterd/host
network.minutes := 2

joining.tests := tests/live/joining
joining.code := clusterd/admin clusterd/jobs clusterd/server/admission clusterd/cli/pvecm clusterd/cli/cluster
joining.minutes := 14

device.tests := tests/quorum/device
device.code := quorum/device
device.minutes := 16

arbiter.tests := tests/live/arbiter
arbiter.code := quorum/device clusterd/qnetd
arbiter.minutes := 13

mount.tests := tests/mounted tests/live/mount
mount.code := clusterd/mount cfs/tree
mount.minutes := 3

guests.tests := tests/guests
guests.code := guests
guests.minutes := 20

web.tests := tests/live/web
web.code := clusterd/web clusterd/auth clusterd/cli/access clusterd/admin/accounts.py
web.minutes := 6

install.tests := tests/live/install
install.code := systemd $(wildcard packaging/*.sh) packaging/locks clusterd/admin/processes clusterd/state cfs/io
install.minutes := 7

compat.tests := tests/live/compat
compat.code := clusterd/compat
compat.minutes := 3

importing.tests := tests/live/importing
importing.code := clusterd/admin/importing
importing.minutes := 16

pacemaker.tests := tests/live/pacemaker
pacemaker.code := clusterd/compat
pacemaker.minutes := 8

torture.tests := tests/torture
torture.code := transport quorum cfs clusterd/daemon
torture.minutes := 1

bench.tests := bench/tests
bench.code := bench
bench.minutes := 2

compiled.tests := tests/packaging tests/live/packages/test_compiled.py
compiled.code := packaging/compile packaging/repo.sh setup.py
compiled.minutes := 8

documented.tests := tests/live/packages/test_documented_installations.py
documented.code := packaging/debian $(wildcard packaging/*.sh) docs/start/install.md $(wildcard docs/how-to/install-*.md)
documented.minutes := 10
documented.online := yes

packages.tests := tests/live/packages/test_debian_package.py
packages.code := packaging/debian $(wildcard packaging/*.sh) packaging/locks systemd
packages.minutes := 25
packages.online := yes

cloud.tests := tests/live/packages/test_cloud_image.py
cloud.code := guests/config guests/qemu systemd packaging/debian tests/guests/linux docs/how-to/clone-a-cloud-image.md
cloud.minutes := 20
cloud.online := yes

# Run it on an idle machine: the emulated hosts miss their deadlines beside other work.
vm.then = place=$$(mktemp -d) && $(PY) -m tests.vm $$place/storage && $(PY) -m tests.vm.guests $$place/guests && rm -r $$place
vm.code := tests/vm docs/how-to/use-shared-storage.md
vm.minutes := 45
vm.online := yes

.PHONY: areas $(addprefix area-,$(AREAS))

# Prints a line for each area: its name, its minutes, and the paths of its code and tests.
areas:
	@$(foreach name,$(AREAS),printf '%-10s %3s  %s\n' $(name) $($(name).minutes) '$(strip $($(name).code) $($(name).tests))';)

# Root runs an area in namespaces of its own, and may skip nothing. Other users skip the tests that need root.
area_pytest = $(if $(IS_ROOT),$(if $($*.online),,$(ISOLATED))) $(PYTEST) $(if $(IS_ROOT),--no-skips) --seed $(SEED) $($*.tests)

# Some tests run after the others, and alone. pytest exits with 5 if all of them lack their hardware.
area-fuzz: venv-fuzz
area-guests area-web area-compiled: assets
area-guests: build/linux/guest.qcow2
$(addprefix area-,$(AREAS)): area-%: build/wheels/stamp
	@echo "== $*: about $($*.minutes) minutes"
	@$(if $($*.tests),$(area_pytest) $(BY_FILE) -m "not alone")
	@$(if $($*.tests),$(if $(shell grep -rl --include='test_*.py' 'mark\.alone' $($*.tests)),$(area_pytest) -m alone || [ $$? = 5 ]))
	@$($*.then)
