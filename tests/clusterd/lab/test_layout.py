"""Directories, names and addresses of labs."""

from __future__ import annotations

import json
import os
import socket
import threading
from pathlib import Path

import pytest

from clusterd.client import Conflict, Denied, Failed, NotFound, Timeout, UsageError
from clusterd.config.schema import NodeSelector, load_config
from clusterd.lab import actions, addresses, cuts, files, layout, process
from clusterd.lab.layout import Lab


class Handle:
    """A running process that exits, but never pauses."""

    pid = 7

    def __init__(self, directory: str) -> None:
        self.directory = directory

    def send(self, _: int) -> None: ...

    def wait_end(self, _: float) -> bool:
        return True

    def wait_paused(self, _: bool, __: float) -> bool:
        return False

    def close(self) -> None: ...


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    """A lab of four nodes with two links, which exists on disk but is not running."""
    monkeypatch.setattr(layout, "labs_directory", lambda: str(tmp_path))
    shape = {"base": 77, "nodes": 4, "links": 2, "votes": [1, 1, 1, 2], "set": []}
    (tmp_path / "four").mkdir()
    layout.write_json(f"{tmp_path}/four/lab.json", shape)
    found = layout.load("four")
    assert found is not None
    return found


def test_a_lab_is_found_again_with_its_shape(lab: Lab, tmp_path: Path):
    """lab.json contains the whole shape of a lab."""
    assert (lab.name, lab.directory, lab.ids, lab.votes) == ("four", f"{tmp_path}/four", [1, 2, 3, 4], [1, 1, 1, 2])
    assert lab.addresses(3) == ["127.77.0.3", "127.77.1.3"]
    assert layout.lab_names() == ["four"]
    assert layout.load("five") is None
    with pytest.raises(NotFound, match="lab 'five' does not exist"):
        layout.load_existing("five")


def test_a_node_that_was_renamed_starts_again(lab: Lab):
    """A daemon is started with its node id, which never changes."""
    command = actions.daemon_command(lab, 3)
    assert command[command.index("--node") + 1] == "3"


def test_damaged_lab_raises_failed(lab: Lab):
    """A damaged lab.json raises Failed."""
    Path(f"{lab.directory}/lab.json").write_text('{"base": 77')
    with pytest.raises(Failed, match="cannot be read"):
        layout.load("four")


def test_a_damaged_lab_can_be_removed(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """`lab down` finds the daemons of a damaged lab by their directories and stops them. The damaged lab does not block
    other labs."""
    for ident in (1, 2):
        Path(lab.node_dir(ident)).mkdir()
    Path(f"{lab.directory}/lab.json").write_text("")
    assert layout.reserved_bases() == set()
    stopped: list[str] = []
    monkeypatch.setattr(actions.process, "ProcessHandle", lambda place: stopped.append(place) or Handle(place))
    assert actions.down("four", keep=False)
    assert stopped == [lab.node_dir(1), lab.node_dir(2)]
    assert list(tmp_path.iterdir()) == []


def test_a_daemon_that_does_not_pause_is_an_error(lab: Lab, monkeypatch: pytest.MonkeyPatch):
    """A process that waits for a disk does not stop until the disk answers."""
    monkeypatch.setattr(actions.process, "read_state", lambda _: process.ProcessState("running", 7, None))
    monkeypatch.setattr(actions.process, "ProcessHandle", Handle)
    with pytest.raises(Failed, match="node 2 is still running 5 s after SIGSTOP"):
        actions.pause(lab, [2])


def test_nodes_are_named_by_id_or_name_lists_or_all(lab: Lab):
    """Nodes are given by id, name, comma list or `all`."""
    assert lab.nodes(["3", "n1"]) == [1, 3]
    assert lab.nodes(["2,n4,2"]) == [2, 4]
    assert lab.nodes(["all"]) == [1, 2, 3, 4]
    for wrong in ("5", "0", "nn1", "", "-1", "\uff11"):
        with pytest.raises(NotFound):
            lab.nodes([wrong])


@pytest.mark.parametrize("name", ["", "../x", "a/b", ".hidden", "-x", "ü", "a" * 33, "a b"])
def test_invalid_names_are_refused(name: str):
    """Names that are not valid as directory names are refused."""
    with pytest.raises(UsageError):
        layout.path_of_lab(name) if name else layout.path_of_lab(" ")


def test_a_root_that_others_can_write_to_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The directory of labs must belong to the user, because anyone can write to /var/tmp."""
    place = tmp_path / "labs"
    monkeypatch.setattr(layout, "labs_directory", lambda: str(place))
    assert layout.make_labs_directory() == str(place)
    assert place.stat().st_mode & 0o777 == 0o700
    place.chmod(0o777)
    with pytest.raises(Denied):
        layout.make_labs_directory()
    place.rmdir()
    place.symlink_to(tmp_path)
    with pytest.raises(Denied):
        layout.make_labs_directory()


def test_commands_on_one_lab_take_turns(lab: Lab):
    """A second command on the same lab waits for the first."""
    order: list[str] = []
    entered = threading.Event()

    def second() -> None:
        entered.set()
        with layout.locked("four"):
            order.append("second")

    with layout.locked("four"):
        other = threading.Thread(target=second)
        other.start()
        entered.wait()
        order.append("first")
    other.join(10)
    assert order == ["first", "second"]


def test_the_lock_goes_with_the_lab(lab: Lab, tmp_path: Path):
    """`lab down` also removes the lock file."""
    with layout.locked("four"):
        Path(f"{lab.directory}/lab.json").unlink()
        Path(lab.directory).rmdir()
    assert list(tmp_path.iterdir()) == []


def test_files_of_a_node(lab: Lab):
    """All nodes have the same cluster key and configuration, and an identity of their own; secrets have mode 0600."""
    files.write_node_files(lab)
    for ident in lab.ids:
        place = Path(lab.node_dir(ident))
        assert {entry.name for entry in place.iterdir()} == {"corosync.conf", "authkey", "identity.key", "state"}
        for secret in ("authkey", "identity.key"):
            assert (place / secret).stat().st_mode & 0o777 == 0o600
        assert (place / "authkey").read_bytes() == Path(lab.node_dir(1), "authkey").read_bytes()
        assert (place / "corosync.conf").read_bytes() == Path(lab.node_dir(1), "corosync.conf").read_bytes()
    assert len({Path(lab.node_dir(ident), "identity.key").read_bytes() for ident in lab.ids}) == 4
    assert len(Path(lab.node_dir(1), "authkey").read_bytes()) == files.AUTHKEY_BYTES


def test_configuration_is_valid(lab: Lab):
    """The configuration is valid, with the lab's votes, addresses, identities, ports and MTU."""
    lab.settings = ["totem.token=1500", "totem.interface.1.knet_link_priority=7", "quorum.wait_for_all=1"]
    identities = {ident: bytes([ident]) * 32 for ident in lab.ids}
    config = load_config(files.configuration(lab, identities).encode(), NodeSelector(node="n2"), "corosync.conf")
    transport = config.transport
    assert (transport.me, transport.cluster_name, transport.mtu_cap) == (2, "four", 1500)
    assert {ident: node.votes for ident, node in transport.nodes.items()} == {1: 1, 2: 1, 3: 1, 4: 2}
    assert transport.nodes[3].addresses == {0: "127.77.0.3", 1: "127.77.1.3"}
    assert transport.nodes[3].identity == identities[3]
    assert {link: one.port for link, one in transport.links.items()} == {0: 5405, 1: 5406}
    assert (transport.totem.token, transport.links[1].priority) == (1.5, 7)


def test_settings_override_the_defaults(lab: Lab):
    """--set overrides the lab's own keys, and also sets keys of interfaces and other sections."""
    lab.settings = [
        "totem.link_mode=active",
        "totem.interface.0.knet_pong_count=3",
        "system.sched_rr=no",
        "logging.debug=on",
    ]
    text = files.configuration(lab, {ident: bytes(32) for ident in lab.ids})
    assert "    link_mode: active\n" in text
    assert "link_mode: passive" not in text
    assert "        mcastport: 5405\n        knet_pong_count: 3\n    }" in text
    assert "system {\n    sched_rr: no\n}" in text
    assert "logging {\n    to_stderr: yes\n    debug: on\n}" in text


@pytest.mark.parametrize(
    "line", ["token=1", "totem.token", ".token=1", "totem.=1", "totem.x={", "a.b=c\nd", "nodelist.x=1"]
)
def test_invalid_settings_are_refused(line: str):
    """An invalid --set is refused before anything is written."""
    with pytest.raises(UsageError):
        files.Settings([line])


def test_ways_between_nodes(lab: Lab):
    """There is one row for each direction and link."""
    assert cuts.directions_between(lab, "1", "2", None, False) == [(1, 2, 0), (1, 2, 1), (2, 1, 0), (2, 1, 1)]
    assert cuts.directions_between(lab, "1", "2,3", 1, True) == [(1, 2, 1), (1, 3, 1)]
    assert len(cuts.directions_between(lab, "all", "all", 0, False)) == 12
    assert cuts.directions_between(lab, "1,2", "all", 0, True) == [
        (1, 2, 0),
        (1, 3, 0),
        (1, 4, 0),
        (2, 1, 0),
        (2, 3, 0),
        (2, 4, 0),
    ]
    with pytest.raises(NotFound):
        cuts.directions_between(lab, "1", "2", 2, False)
    with pytest.raises(UsageError):
        cuts.directions_between(lab, "1", "1", None, False)


def test_cuts_are_kept_in_a_file_and_healed_in_part(lab: Lab):
    """Cuts are stored while no node runs, and can be healed in part."""
    cuts.update_cuts(lab, cuts.directions_between(lab, "1", "2", None, False), cut=True)
    cuts.update_cuts(lab, cuts.directions_between(lab, "all", "all", 0, False), cut=False)
    assert cuts.read_cuts(lab.cuts_file) == [{"from": 1, "to": 2, "link": 1}, {"from": 2, "to": 1, "link": 1}]
    assert json.loads(Path(lab.cuts_file).read_text()) == cuts.read_cuts(lab.cuts_file)


def test_reachability_needs_one_link_both_ways(lab: Lab):
    """Two nodes reach each other if one link is open in both directions."""
    cuts.update_cuts(lab, [(1, 2, 0), (2, 1, 1), (1, 3, 0)], cut=True)
    reach = cuts.reachable_nodes(lab, [1, 2, 3])
    assert reach == {1: {1, 3}, 2: {2, 3}, 3: {1, 2, 3}}


def test_the_first_free_base_is_taken():
    """Addresses in use, those of stopped labs and those being reserved are skipped."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as used:
        used.bind(("127.240.1.2", 5406))
        with addresses.reserve_base(None, 3, 2, set(range(77, 240))) as base:
            assert base == 241
            with addresses.reserve_base(None, 3, 2, set(range(77, 240))) as other:
                assert other == 242
        with pytest.raises(Conflict), addresses.reserve_base(240, 3, 2, set()):
            pass
        with (
            pytest.raises(Failed, match="no free addresses"),
            addresses.reserve_base(None, 3, 2, {*range(77, 240), *range(241, 255)}),
        ):
            pass
    with pytest.raises(Conflict), addresses.reserve_base(241, 3, 2, {241}):
        pass


def test_labs_belong_to_their_user():
    """Each user's labs have a directory of their own."""
    assert layout.path_of_lab("default") == f"/var/tmp/clusterd-lab-{os.geteuid()}/default"


def test_a_command_gives_up_on_a_lab_that_stays_locked(lab: Lab, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(layout, "LOCK_TIMEOUT", 0.0)
    with layout.locked("busy"), pytest.raises(Timeout, match="another command"), layout.locked("busy"):
        pass


@pytest.mark.parametrize(
    ("nodes", "settings", "token", "is_realtime"),
    [(32, [], 0.6, True), (33, [], 20.0, False), (64, ["totem.token=5000", "system.sched_rr=yes"], 5.0, True)],
)
def test_a_crowded_lab_has_other_defaults(nodes: int, settings: list[str], token: float, is_realtime: bool):
    lab = Lab("big", "/nowhere", {"base": 77, "nodes": nodes, "links": 2, "votes": [1] * nodes, "set": settings})
    text = files.configuration(lab, {ident: bytes([ident]) * 32 for ident in lab.ids})
    config = load_config(text.encode(), NodeSelector(id=1))
    assert (config.transport.totem.token, config.realtime) == (token, is_realtime)
