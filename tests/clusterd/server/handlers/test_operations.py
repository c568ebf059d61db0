"""The table of operations: every request, every answer, every error code."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from pydantic import ValidationError

from cfs import errors as cfs
from cfs.tree.operations import Code, Flag, Kind, Operation, Result
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.paths import normalize
from clusterd.control.codes import EXIT_STATUS
from clusterd.control.errors import CODES, ConfigRefused, describe
from clusterd.control.requests import OPERATIONS as DECLARED
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.fake import FakeBackend, FakeClient
from transport import errors

IDENT = "0" * 32

NEWCOMER = {
    "address": "10.0.0.4",
    "secret": "s",
    "name": "n4",
    "links": {"0": "10.0.0.4"},
    "version": "0.1.0",
    "skew": 0.1,
}
REQUESTS: dict[str, dict[str, Any]] = {
    "expected": {"votes": 3},
    "shutdown": {"within": 60.0},
    "configure": {"text": "totem {\n}\n", "version": 1},
    "join_check": NEWCOMER,
    "join_measure": NEWCOMER | {"probe": "ab" * 16},
    "join": NEWCOMER | {"identity": "ab" * 32, "ticket": "t" * 32, "by": "root", "force": True},
    "join_back": {"name": "n4", "ticket": "t"},
    "web_login": {"address": "10.0.0.9", "user": "admin", "secret": "s"},
    "web_totp": {"address": "10.0.0.9", "ticket": "admin:0:signed", "secret": "s", "code": "1", "key": ""},
    "web_renew": {"ticket": "admin:0:signed"},
    "web_logout": {"ticket": "admin:0:signed"},
    "recover": {"members": [1], "revision": 0, "who": "root"},
    "fs_put": {"path": "a", "data": b"x", "operation_id": IDENT},
    "fs_cas": {"path": "b", "data": b"x", "operation_id": "1" * 32, "revision": 0},
    "fs_write": {"path": "a", "offset": 1, "data": b"y", "operation_id": "2" * 32},
    "fs_mkdir": {"path": "d", "operation_id": "3" * 32},
    "fs_mv": {"path": "b", "to": "d/b", "operation_id": "4" * 32},
    "fs_transaction": {
        "operation_id": "6" * 32,
        "conditions": {"a": 3},
        "parts": [{"op": "mkdir", "path": "t"}, {"op": "mv", "path": "d/b", "to": "t/b"}],
    },
    "fs_cat": {"path": "a"},
    "fs_files": {"paths": ["a", "d", "no"], "linearizable": True},
    "fs_stat": {"path": "/a/"},
    "fs_ls": {"recursive": True},
    "fs_log": {},
    "fs_at": {"path": "a", "revision": 1},
    "fs_rm": {"path": "d", "recursive": True, "operation_id": "5" * 32},
    "fs_discarded_read": {"id": "1.1a4"},
    "fs_outcome": {"operation_id": IDENT},
    "group_join": {"group": "g"},
    "group_send": {"group": "g", "messages": [b"x", b""]},
    "lease": {"name": "a"},
    "lease_release": {"name": "a", "operation_id": "7" * 32},
    "task_get": {"id": "1-" + "a" * 12},
    "task_report": {
        "id": "1-" + "a" * 12,
        "user": "admin@pve",
        "command": "clusterctl ha resume",
        "state": "succeeded",
        "guest": None,
        "created": 1.0,
        "started": 2.0,
        "ended": 3.0,
        "error": None,
    },
    "value_set": {"key": "a", "data": b"x"},
    "value_get": {"key": "a"},
    "value_list": {"key": "a"},
    "log_write": {"text": "hello", "priority": 3},
    "special": {"name": ".members"},
    "qdevice_check": {"host": "10.0.0.9", "port": 5403},
    "probe": {
        "targets": [{"name": "n4", "address": "10.0.0.4", "port": 5405, "link": 0}],
        "secret": b"not to be guessed",
    },
    "probe_listen": {"secret": b"not to be guessed", "seconds": 1.0},
    "debug": {"on": True},
    "lab_cuts": {"cuts": [{"from": 1, "to": 2, "link": 0}]},
}


def test_every_declared_operation_has_a_handler():
    assert sorted(OPERATIONS) == sorted(DECLARED)


def test_every_answer_has_its_documented_type():
    """File operations run in the order of REQUESTS, because later ones need the entries that earlier ones create."""

    async def all_of_them() -> None:
        backend, client = FakeBackend(), FakeClient()
        events: list[Any] = []
        backend.join_group(b"g", 7, events.append)
        leased: list[Any] = []
        backend.lease("a", "", True, leased.append)
        order = [name for name in REQUESTS if name.startswith("fs_")]
        rest = [name for name in OPERATIONS if name not in order]
        for name in [*order, *rest]:
            operation = OPERATIONS[name]
            if operation.stream:
                continue
            request = operation.request.model_validate(REQUESTS.get(name, {}))
            answer = operation.run(backend, request, client, 1)
            if asyncio.iscoroutine(answer):
                answer = await answer
            operation.answer.validate_python(answer, strict=True, extra="forbid")
        assert len(events) == 2
        for event in events:
            OPERATIONS["group_join"].answer.validate_python(event, strict=True, extra="forbid")
        assert [event["state"] for event in leased] == ["held", "lost"]
        for event in leased:
            OPERATIONS["lease"].answer.validate_python(event, strict=True, extra="forbid")

    asyncio.run(all_of_them())


@pytest.mark.parametrize(
    "name, request_",
    [
        ("status", {"verbose": True}),  # an unknown field
        ("expected", {"votes": 0}),
        ("expected", {"votes": "3"}),
        ("expected", {}),
        ("fs_put", {"path": "a", "data": "text", "operation_id": IDENT}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": "short"}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": IDENT + "-"}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": IDENT + "-" + "1" * 17}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": IDENT + "-1F"}),
        ("fs_put", {"path": "", "data": b"", "operation_id": IDENT}),
        ("fs_put", {"path": "//", "data": b"", "operation_id": IDENT}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": IDENT, "timeout": 0.0}),
        ("fs_put", {"path": "a", "data": b"", "operation_id": IDENT, "timeout": float("nan")}),
        ("fs_put", {"path": "x" * 10_000, "data": b"", "operation_id": IDENT}),
        ("fs_cas", {"path": "a", "data": b"", "operation_id": IDENT, "revision": -1}),
        ("fs_stat", {"path": "../etc/passwd"}),
        ("fs_stat", {"path": "a/./b"}),
        ("fs_stat", {"path": "a\0b"}),
        ("fs_ls", {"limit": 100_000}),
        ("group_join", {"group": ""}),
        ("group_join", {"group": "\u00e4" * 65}),  # 130 bytes
        ("group_join", {"group": b"g"}),
        ("group_send", {"group": "g", "messages": [b""] * 1001}),
        ("group_send", {"group": "g", "messages": [bytes((1 << 20) + 1)]}),
        ("group_send", {"group": "g", "messages": ["text"]}),
        ("group_send", {"group": "g", "messages": b"text"}),
        ("value_set", {"key": "a", "data": "text"}),
        ("log_write", {"text": "a", "priority": 8}),
        ("log_write", {"text": "a", "pid": -1}),
        ("log_read", {"limit": 1001}),
        ("log_watch", {"limit": 201}),
        ("probe_members", {"seconds": 61.0}),
        ("probe", {"targets": [], "secret": b"not to be guessed"}),
        ("probe", {"targets": [{"name": "a", "address": "hp4", "port": 1, "link": 0}], "secret": b"not to be guessed"}),
        ("probe_listen", {"secret": b"short", "seconds": 1.0}),
        ("debug", {"on": 1}),
        ("lab_cuts", {"cuts": [{"from": 1, "to": 2, "link": 8}]}),
    ],
)
def test_invalid_requests_are_refused_by_their_model(name: str, request_: dict[str, Any]):
    """Values are never guessed or converted."""
    with pytest.raises(ValidationError):
        OPERATIONS[name].request.model_validate(request_)


def test_a_leading_slash_is_allowed():
    """Paths are relative to the tree's root, with or without a leading slash."""
    assert [normalize(path) for path in ("/a/b", "a//b/", "a/b", "/")] == ["a/b", "a/b", "a/b", ""]


@pytest.mark.parametrize(
    "path, hint",
    [
        ("qemu-server/100.conf", "use nodes/NAME/qemu-server/100.conf"),
        ("/local", "use nodes/NAME "),
        (".members", "generated by clusterd"),
    ],
)
def test_names_hidden_by_a_mount_cannot_be_created(path: str, hint: str):
    """Names that a mount hides cannot be created, but existing ones can be removed and renamed."""
    ident: dict[str, Any] = {"operation_id": IDENT}
    for name, arguments in (
        ("fs_put", {"path": path, "data": b"x"}),
        ("fs_cas", {"path": path, "data": b"x", "revision": 0}),
        ("fs_mkdir", {"path": path}),
        ("fs_mv", {"path": "a", "to": path}),
        ("fs_transaction", {"parts": [{"op": "put", "path": path}]}),
        ("fs_transaction", {"parts": [{"op": "mkdir", "path": path}]}),
        ("fs_transaction", {"parts": [{"op": "mv", "path": "a", "to": path}]}),
    ):
        with pytest.raises(ValidationError, match=hint):
            OPERATIONS[name].request.model_validate(ident | arguments)
    OPERATIONS["fs_rm"].request.model_validate(ident | {"path": path})
    OPERATIONS["fs_mv"].request.model_validate(ident | {"path": path, "to": "a"})


@pytest.mark.parametrize(
    "error, code",
    [
        (errors.NoQuorum("x"), "NO_QUORUM"),
        (errors.OutcomeUnknown("x", IDENT), "OUTCOME_UNKNOWN"),
        (cfs.Expired("x", IDENT), "OUTCOME_UNKNOWN"),
        (cfs.StagingGone("x"), "FAILED"),
        (errors.QueueFull("x"), "LIMIT"),
        (errors.TooLarge("x"), "LIMIT"),
        (errors.BadArgument("x"), "USAGE"),
        (errors.Refused("x"), "FAILED"),
        (cfs.NoSuchEntry("x"), "NOT_FOUND"),
        (cfs.Conflict("x", 7), "CONFLICT"),
        (cfs.Exists("x"), "CONFLICT"),
        (cfs.NotEmpty("x"), "CONFLICT"),
        (cfs.IsDirectory("x"), "FAILED"),
        (cfs.TooDeep("x"), "LIMIT"),
        (cfs.NoSpace("x"), "LIMIT"),
        (cfs.DiskFailed("x"), "LIMIT"),
        (cfs.Denied("x"), "DENIED"),
        (cfs.Compacted("x", 3), "FAILED"),
        (ConfigRefused("x", ("f:1: y",)), "CONFIG"),
    ],
)
def test_errors_have_their_documented_codes(error: Exception, code: str):
    """Each error has its documented code, and each code an exit status."""
    answer = describe(error, 1)
    assert (answer["code"], answer["message"], answer["node"]) == (code, "x", 1)
    assert code in EXIT_STATUS


@pytest.mark.parametrize(
    "operation, recommended",
    [
        (Operation(b"", Kind.DELETE, "a"), True),
        (Operation(b"", Kind.RENAME, "a", to="b"), False),
        (Operation(b"", Kind.DELETE, "a", flags=Flag.ONLY_DIRECTORY), False),  # the last step of a move
    ],
)
def test_only_a_refused_removal_recommends_rm(operation: Operation, recommended: bool):
    """After a refused move, a user who followed this advice would delete the files."""
    refused = outcome_error(operation, Result(Code.NOT_EMPTY, 1))
    assert refused is not None
    answer = describe(refused, 1)
    assert ("rm -r" in answer["message"]) is recommended
    assert answer["hint"] == "nothing was changed"


def test_every_error_of_the_store_has_an_explicit_code():
    """A new class in cfs/errors.py must not silently become FAILED."""
    plain = {cfs.IsDirectory, cfs.NotDirectory}
    listed = {kind for kind, _, _ in CODES}
    for name in cfs.__all__:
        kind = getattr(cfs, name)
        assert kind in listed | plain | {errors.ClusterError, errors.Refused}, name


def test_errors_that_clients_handle_have_a_reason():
    """The reason distinguishes an expired operation id from one whose operation may have been carried out."""
    assert describe(cfs.Expired("x", IDENT), 1)["reason"] == "expired"
    assert describe(cfs.Expired("x", IDENT, never=True), 1)["reason"] == "stale"
    assert describe(cfs.StagingGone("x"), 1)["reason"] == "staging_gone"
    assert "reason" not in describe(errors.OutcomeUnknown("x", IDENT), 1)


def test_a_conflict_contains_the_current_revision():
    """A conflict contains the current revision, or None if it is unknown."""
    assert describe(cfs.Conflict("x", 7), 1)["current_revision"] == 7
    assert describe(cfs.Exists("x"), 1)["current_revision"] is None
