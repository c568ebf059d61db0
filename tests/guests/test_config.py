"""Files of Proxmox VE work, or are refused with the key that does not."""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.client import ConfigRefused, Failed
from guests.config import jobs
from guests.config.guest_file import snapshot_names
from guests.config.ha_settings import HaSettings, parse_ha_settings
from guests.config.machine import Startup, parse_machine
from guests.config.options import Route, choose_address, read_mac_prefix, read_route, read_vmid_range, read_workers
from guests.config.storage import Storage, Storages
from guests.qemu.command_line import Descriptors, guest_arguments
from guests.qemu.tap import Tap
from guests.qemu.volumes import Image

TYPICAL = """\
#The%20web%20server
agent: 1,fstrim_cloned_disks=1
balloon: 1024
boot: order=scsi0;ide2;net0
cores: 2
cpu: x86-64-v2-AES,flags=+pcid
cpuunits: 200
ide2: local:iso/debian-12.5.0-amd64-netinst.iso,media=cdrom,size=629M
machine: pc-i440fx-7.2+pve0
memory: 4096
meta: creation-qemu=8.1.5,ctime=1712345678
name: web-1
net0: virtio=BC:24:11:12:34:56,bridge=vmbr0,firewall=1,tag=20
numa: 0
onboot: 1
ostype: l26
parent: before
scsi0: local-lvm:vm-100-disk-0,discard=on,iothread=1,size=32G,ssd=1
scsi1: nas:100/vm-100-disk-1.qcow2,cache=writeback,size=1T
scsihw: virtio-scsi-single
smbios1: uuid=0f3c59c7-a1a6-4d0f-8c57-6b7c8d9e0f12
sockets: 1
startup: order=2,up=30,down=60
tags: prod;web
unused0: nas:100/vm-100-disk-2.raw
vmgenid: 8a2c5b9e-1d34-4c57-9f0a-6b7c8d9e0f12

[before]
hostpci0: 01:00
memory: 512
"""
STORAGES = """\
dir: local
\tpath /var/lib/vz
\tcontent iso,vztmpl,backup

lvmthin: local-lvm
\tthinpool data
\tvgname pve

nfs: nas
\texport /export
\tserver 10.0.0.9

lvm: san
\tvgname san
\tshared
\tnodes n1,n2

zfspool: tank
\tpool rpool/data

dir: off
\tpath /off
\tdisable

rbd: ceph
\tpool rbd
"""


def test_a_typical_file_works() -> None:
    """Its snapshot does not count, and what only tunes the guest is reported."""
    machine = parse_machine(100, TYPICAL)
    assert (machine.name, machine.memory, machine.chipset) == ("web-1", 4096, "pc-i440fx-7.2")
    assert machine.cpu[0] == "qemu64" and {"+aes", "+sse4.2", "+pcid"} < set(machine.cpu)
    assert machine.startup == Startup(2, 30, 60) and machine.boot == ("scsi0", "ide2", "net0")
    assert machine.ignored == ("cpuunits", "firewall of net0")
    assert snapshot_names(TYPICAL + "[PENDING]\n") == ["before"]
    local = Storages(STORAGES, "n1").local_volumes(machine.disks)
    assert {key: str(volume) for key, volume in local.items()} == {"scsi0": "local-lvm:vm-100-disk-0"}


@pytest.mark.parametrize(("bios", "ending"), [("ovmf", "id=disk-ide2,bootindex=101"), ("seabios", "id=disk-ide2")])
def test_ovmf_is_made_to_enable_the_channel_of_the_seed(bios: str, ending: str) -> None:
    text = f"bios: {bios}\nboot: order=scsi0\nscsi0: local:100/vm-100-disk-0.raw\nide2: local:cloudinit\n"
    images = {key: Image((7, 8), "raw", False, True) for key in ("ide2", "scsi0", "firmware", "efidisk0")}
    given = Descriptors(dict.fromkeys(("monitor", "power"), 5), images, {})
    assert any(word.endswith(ending) for word in guest_arguments(parse_machine(100, text), given, incoming=False))


def test_devices_are_where_proxmox_puts_them() -> None:
    """So the first network card keeps the name ens18. QEMU gets no path, and starts paused in its sandbox."""
    images = {key: Image((7, 8), "raw", False, True) for key in ("ide2", "scsi0", "scsi1")}
    sockets = dict.fromkeys(("monitor", "power", "agent"), 5)
    words = guest_arguments(
        parse_machine(100, TYPICAL), Descriptors(sockets, images, {"net0": Tap("tap", 9, 1500)}), incoming=False
    )
    assert "virtio-net-pci,netdev=net0,mac=BC:24:11:12:34:56,bus=pci.0,addr=0x12,bootindex=102" in words
    assert "-S" in words and "spawn=deny" in words[words.index("-sandbox") + 1]
    assert "/" not in " ".join(words).replace("/dev/fdset/", "")


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("hostpci0: 01:00", "hostpci0: passthrough is not supported"),
        ("usb0: host=1-2", "usb0: USB devices are not supported"),
        ("efidisk0: local:100/e.raw,efitype=8m", "efidisk0: '8m'"),
        ("args: -drive file=/etc/shadow", "args: arguments for QEMU"),
        ("hookscript: local:snippets/x", "hookscript: this key"),
        ("rng0: source=/dev/hwrng", "rng0: '/dev/hwrng' is not supported"),
        ("scsi0: /dev/sda", "scsi0: '/dev/sda' is not a volume"),
        ("ipconfig0: ip=192.0.2.1", "ipconfig0: expected dhcp, or an address with its prefix"),
        ("scsi0: local:100/a.raw\nscsi1: local:100/a.raw", "scsi1: scsi0 has the same volume"),
        ("scsi0: local:100/a.raw,serial=a,b", "scsi0: unexpected 'b'"),
        ("scsi0: local:100/a.raw,snapshot=1", "scsi0: the property snapshot"),
        ("net0: virtio=BC:24:11:12:34:56,bridge=vmbr0,trunks=1", "net0: the property trunks"),
        ("net0: virtio=BC:24:11:12:34:56,bridge=-x", "net0: '-x'"),
        ("net0: virtio,bridge=vmbr0", "net0: expected MODEL=MAC"),
        ("name: a,process=b", "name: "),
        ("cpu: custom-mine", "cpu: "),
        ("cpu: host,phys-bits=40", "cpu: the property phys-bits"),
        ("serial0: /dev/ttyS0", "serial0: "),
        ("memory: lots", "memory: expected a whole number"),
        ("vcpus: 3", "vcpus: "),
    ],
)
def test_a_line_that_cannot_work_is_named(line: str, reason: str) -> None:
    with pytest.raises(ConfigRefused) as refused:
        parse_machine(100, f"cores: 4\n{line}\n")
    assert refused.value.message.startswith(f"100.conf: {reason}")


def test_the_older_boot_order_works() -> None:
    text = "boot: dc\nbootdisk: virtio1\nvirtio0: a:1/a.raw\nvirtio1: a:1/b.raw\nide2: none,media=cdrom\n"
    assert parse_machine(1, text).boot == ("ide2", "virtio1")


@pytest.mark.slow
@given(st.sampled_from([line.partition(":")[0] for line in TYPICAL.splitlines()]), st.text(max_size=60))
def test_any_value_is_accepted_or_refused(key: str, value: str) -> None:
    with suppress(ConfigRefused):
        Storages(f"dir: a\n\t{value}\n", "n1").volumes(parse_machine(1, f"{key}: {value}\n").disks)


def test_storages_of_all_supported_types() -> None:
    storages = Storages(STORAGES, "n1")
    assert list(map(storages.find, ("local", "local-lvm", "nas", "san", "tank"))) == [
        Storage("local", "dir", "/var/lib/vz"),
        Storage("local-lvm", "lvmthin", "pve", pool="data"),
        Storage("nas", "dir", "/mnt/pve/nas", shared=True, mount="/mnt/pve/nas"),
        Storage("san", "lvm", "san", shared=True),
        Storage("tank", "zfspool", "rpool/data"),
    ]
    assert Storages("", "n1").find("local").location == "/var/lib/vz"


@pytest.mark.parametrize(
    ("volume", "reason"),
    [
        ("ceph:vm-1-disk-0", "storage.cfg: ceph: the type rbd is not supported"),
        ("off:1/a.raw", "storage.cfg: off: it is disabled"),
        ("san:vm-1-disk-0", "storage.cfg: san: its list of nodes does not include n3"),
        ("none:1/a.raw", "storage.cfg: none: there is no such storage"),
        *((name, "cannot be used") for name in ("local:1/../../x.raw", "local:1/a.raw.copy", "local:1/a.vmdk")),
        *((name, "cannot be used") for name in ("local:1/../2/a.qcow2", "local-lvm:root")),
    ],
)
def test_a_volume_that_cannot_work_is_named(volume: str, reason: str) -> None:
    with pytest.raises(ConfigRefused, match=reason):
        Storages(STORAGES, "n3").volume(volume)


def test_r243_numbers_start_at_100() -> None:
    assert read_vmid_range("") == range(100, 1_000_000)
    assert read_vmid_range("next-id: lower=100000") == range(100_000, 1_000_000)
    assert read_vmid_range("next-id: upper=200") == range(100, 200)


@pytest.mark.parametrize(
    ("text", "route"),
    [
        ("", Route("", True, 0)),
        ("migration: secure,network=10.1.2.0/24", Route("10.1.2.0/24", True, 0)),
        ("migration: network=10.1.2.7/24,type=insecure", Route("10.1.2.0/24", False, 0)),
        ("migration: network=fd00::/64", Route("fd00::/64", True, 0)),
        ("migration_unsecure: 1\nbwlimit: default=10,migration=2000.5", Route("", False, 2000)),
    ],
)
def test_r250_migrations_are_encrypted_unless_the_file_says_otherwise(text: str, route: Route) -> None:
    assert read_route(text) == read_route(text, "replication") == route


def test_replication_can_have_its_own_network() -> None:
    text = "migration: secure,network=10.1.2.0/24\nreplication: secure,network=10.1.3.0/24"
    assert read_route(text, "replication").network == "10.1.3.0/24"


@pytest.mark.parametrize(
    "line", ["migration: fast", "migration: network=10.1.2.0", "next-id: lower=5", "max_workers: 0", "mac_prefix: 01"]
)
def test_an_invalid_option_is_named(line: str) -> None:
    with pytest.raises(ConfigRefused, match=f"^datacenter.cfg: {line.partition(':')[0]}: "):
        for read in (read_route, read_vmid_range, read_workers, read_mac_prefix):
            read(line)


def test_r256_a_node_needs_exactly_one_address_in_the_network() -> None:
    addresses = ["192.0.2.57", "10.1.1.3", "10.1.2.3", "fe80::1%eth0"]
    assert choose_address("tre", addresses, "10.1.2.0/24") == "10.1.2.3"
    with pytest.raises(Failed, match=r"tre has several addresses in 10.1.0.0/16: 10.1.1.3, 10.1.2.3"):
        choose_address("tre", addresses, "10.1.0.0/16")
    with pytest.raises(Failed, match=r"tre has no address in 10.1.3.0/24"):
        choose_address("tre", addresses, "10.1.3.0/24")


@pytest.mark.parametrize(("interval", "seconds"), [("30s", 30), ("15m", 900), ("2h", 7200), ("1d", 86400)])
def test_an_interval_becomes_a_schedule(interval: str, seconds: int) -> None:
    assert jobs.interval_of(jobs.schedule_for(interval)) == seconds


def test_editing_a_job_keeps_the_others() -> None:
    other = "local: 101-0\n\ttarget n2\n\trate 10\n\tschedule mon..fri 22:00\n"
    text = jobs.set_job(jobs.set_job(other, 100, "n1", "n2", "*/5"), 100, "n1", "n3", "daily")
    turned = jobs.read_jobs(jobs.reverse_jobs(text, 100, "n1", "n2"))
    assert [(job.name, job.target, job.every) for job in turned] == [
        ("101-0", "n2", None),
        ("100-0", "n1", 300),
        ("100-1", "n3", 86400),
    ]
    assert jobs.remove_jobs(text, 100) == other


def test_only_a_valid_mark_protects() -> None:
    assert parse_ha_settings(HaSettings(10, 2).text) == HaSettings(10, 2)
    assert parse_ha_settings("") is parse_ha_settings("patience: 0\nnode: 1") is None
