"""Tries DLM, GFS2, OCFS2, lvmlockd and sbd on clusterd in two virtual machines: python -m tests.vm DIR

Run it as root on Debian 12, after `make test-deps`. It is part of `make test-full AREA=vm`. DIR must not
exist yet; it gets the disks and the console logs. The output shows every command that has run on the machines.
"""

from __future__ import annotations

import sys
from pathlib import Path

from tests.harness.examples import command_lines, example
from tests.harness.hosts import run_parallel
from tests.vm.agent import TIMEOUT
from tests.vm.machines import Machine, build_cluster, build_system, two_machines


def run_on_both(one: Machine, two: Machine, line: str) -> list[str]:
    return run_parallel(lambda: one.run(line), lambda: two.run(line))


def follow(one: Machine, two: Machine, lines: list[str]) -> None:
    """Run lines of an example on the nodes that their comments name, by default on both. mkfs gets its confirmation."""
    for line in lines:
        command, _, where = (part.strip() for part in line.partition(" # "))
        machines = {"on one node": [one], "on the same node": [one], "on the other nodes": [two]}.get(where, [one, two])
        for machine in machines:
            machine.run(f"echo y | {command}" if command.startswith("mkfs") else command)


def start_cluster(one: Machine, two: Machine) -> None:
    run_on_both(one, two, "systemctl start corosync")
    one.wait_for("corosync-quorumtool -s")


def start_dlm(one: Machine, two: Machine) -> None:
    """The cluster changes to corosync's token timeout when dlm_controld connects."""
    assert "= 600\n" in one.run("corosync-cmapctl -g runtime.config.totem.token")
    # The only fence agent always fails, so DLM waits for `dlm_tool fence_ack`.
    run_on_both(one, two, "mkdir -p /etc/dlm && echo 'fence_all /bin/false' >/etc/dlm/dlm.conf")
    _, *start = example("docs/how-to/use-shared-storage.md", "apt install").splitlines()  # the image has the packages
    follow(one, two, start)
    two.wait_for("corosync-cmapctl -g runtime.config.totem.token | grep '= 3000'")
    run_on_both(one, two, "dlm_tool join trial")
    one.wait_for("dlm_tool ls trial | grep 'members *1 2'")
    run_on_both(one, two, "dlm_tool leave trial")


def share_volumes(one: Machine, two: Machine) -> None:
    """With lvmlockd, only one node can activate a volume exclusively."""
    run_on_both(one, two, "echo 'global { use_lvmlockd = 1 }' >/etc/lvm/lvmlocal.conf")
    *create, activate = example("docs/how-to/use-shared-storage.md", "vgcreate").splitlines()
    follow(one, two, create)
    one.run("lvcreate -n ocfs2 -L 512M shared && lvchange -aey shared/gfs2")
    status, output = two.attempt("lvchange -aey shared/gfs2")
    assert status != 0 and "locked by other host" in output, output
    one.run("vgchange -an shared")
    follow(one, two, [activate])


def share_files(one: Machine, two: Machine, kind: str) -> None:
    """Both nodes see the same files, and flock excludes the other node. Node 2 keeps the lock."""
    one.run(f"echo from n1 >/mnt/{kind}/file")
    assert two.run(f"cat /mnt/{kind}/file") == "from n1\n"
    one.run(f"flock -n /mnt/{kind}/file true")
    two.run(f"systemd-run flock /mnt/{kind}/file sh -c 'echo from n2 >/mnt/{kind}/held; sync; sleep infinity'")
    one.wait_for(f"grep n2 /mnt/{kind}/held")
    one.run(f"! flock -n /mnt/{kind}/file true")


def use_gfs2(one: Machine, two: Machine) -> None:
    follow(one, two, example("docs/how-to/use-shared-storage.md", "mkfs.gfs2").splitlines())
    share_files(one, two, "gfs2")


def use_ocfs2(one: Machine, two: Machine) -> None:
    follow(one, two, example("docs/how-to/use-shared-storage.md", "mkfs.ocfs2").splitlines())
    share_files(one, two, "ocfs2")


def recover(one: Machine, two: Machine) -> None:
    """The locks of a dead node are released after it has been fenced, and not before."""
    two.power_off()
    one.wait_for("dlm_tool ls | grep 'wait.*fencing'")
    one.run("systemd-run flock /mnt/gfs2/file touch /run/locked && sleep 5 && test ! -e /run/locked")
    one.run("dlm_tool fence_ack 2")
    one.wait_for("test -e /run/locked")
    for kind in ("gfs2", "ocfs2"):
        assert one.run(f"flock /mnt/{kind}/file cat /mnt/{kind}/held") == "from n2\n"
        one.run(f"echo alone >/mnt/{kind}/file && sync")


def rejoin(one: Machine, two: Machine) -> None:
    """The fenced node mounts the file system again."""
    two.power_on()
    two.run("systemctl start dlm lvmlockd && vgchange --lock-start shared && vgchange -asy shared")
    assert two.run("mount /dev/shared/gfs2 /mnt/gfs2 && cat /mnt/gfs2/file") == "alone\n"


def restart_clusterd(one: Machine, two: Machine) -> None:
    """A restart is refused while DLM runs. Without DLM, the node restarts and is not fenced."""
    assert "dlm_controld does not survive" in two.run("! clusterctl node restart")
    for line in command_lines(example("docs/how-to/use-shared-storage.md", "node restart")):
        two.run(line)
    assert two.run("cat /mnt/gfs2/file") == "alone\n"


def start_sbd(one: Machine, two: Machine) -> None:
    """sbd starts with corosync.service, and counts as a program that fences."""
    follow(one, two, example("docs/how-to/use-shared-storage.md", "softdog").splitlines())
    for machine in (one, two):
        machine.wait_for("journalctl -u sbd | grep 'Servant cluster is healthy'")
    one.wait_for("clusterctl status --verbose | grep 'sbd can fence'")


def reset_by_sbd(one: Machine, two: Machine) -> None:
    """sbd resets a node whose clusterd has stopped."""
    assert two.process is not None and two.process.poll() is None
    two.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl stop clusterd")
    two.process.wait(TIMEOUT)


STEPS = (
    start_cluster,
    start_dlm,
    share_volumes,
    use_gfs2,
    use_ocfs2,
    recover,
    rejoin,
    restart_clusterd,
    start_sbd,
    reset_by_sbd,
)


def main(place: Path) -> None:
    place.mkdir()
    build_system(place)
    build_cluster(place, ("set", "quorum.two_node", "1"))
    with two_machines(place) as machines:
        for step in STEPS:
            step(*machines)
            print(f"ok  {step.__name__}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve())
