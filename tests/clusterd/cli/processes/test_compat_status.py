"""`compat status`: connected programs, refused ones, and other processes that hold the sockets."""

from __future__ import annotations

import os
import socket
import time
from typing import Any

from clusterd.admin.processes import compat_problems
from clusterd.control.responses.programs import Programs
from tests.clusterd.cli.conftest import Ctl, shaped
from tests.clusterd.conftest import ServedNode

FIX = "printf 'uidgid {}' >/etc/corosync/uidgid.d/101"
WHY = {"reason": "any words", "outcome": "refused", "cause": "no permission", "fix": FIX}


def connected(service: str, name: str, pid: int, group: str = "") -> Any:
    since = time.time() - 180
    return {"service": service, "name": name, "pid": pid, "uid": 0, "gid": 0, "group": group, "since": since}


def refused(name: str, age: float = 1.0) -> Any:
    at = time.time() - age
    return {"service": "cpg", "name": name, "pid": 9, "uid": 101, "gid": 101, **WHY, "time": at}


def test_a_program_is_one_row(ctl: Ctl, node: ServedNode):
    """All connections of a process are in its row. Refused users are listed first, with the command that helps."""
    node.backend.programs["connected"] = [
        connected("cpg", "pacemaker-based", 7, "cib"),
        connected("cmap", "pacemakerd", 6),
        connected("cfg", "pacemakerd", 6),
    ]
    node.backend.programs["refused"] = [refused("attrd"), refused("attrd"), refused("crm_mon")]
    lines = [line.split() for line in ctl("compat", "status").out.splitlines()]
    assert lines == [
        ["warning", "cpg", "refused", "attrd", "(pid", "9,", "uid", "101):", "no", "permission"],
        [">", "printf", "'uidgid", "{}'", ">/etc/corosync/uidgid.d/101"],
        [],
        ["Program", "Pid", "Services", "Group", "Since"],
        ["pacemaker-based", "7", "cpg", "cib", "3", "min"],
        ["pacemakerd", "6", "cfg,", "cmap", "-", "3", "min"],
    ]
    answer = ctl("compat", "status", "--json").json
    assert [one["fix"] for one in answer.pop("problems")] == ["printf 'uidgid {}' >/etc/corosync/uidgid.d/101"]
    shaped("programs", answer)


def test_without_programs_it_says_so(ctl: Ctl, node: ServedNode):
    assert "No program for corosync or pmxcfs is connected" in ctl("compat", "status").out


def test_refusals_that_no_longer_matter_are_no_problems():
    """A program that has connected since, and one that has not tried again for an hour, need no attention."""
    rows: Programs = {"connected": [{**connected("cpg", "attrd", 10), "uid": 101}], "refused": [refused("attrd")]}
    rows["refused"].append(refused("crmd", age=7200))
    assert list(compat_problems.find_problems(rows, own_host=False)) == []


def test_the_process_that_holds_a_socket_is_found():
    """The name is padded to the full length, as libqb does."""
    name = f"clusterd-test-{os.getpid()}"
    assert compat_problems.find_holder(name) is None
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(b"\0" + name.encode().ljust(107, b"\0"))
        listener.listen()
        assert compat_problems.find_holder(name) == (os.getpid(), os.geteuid())
