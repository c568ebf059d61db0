"""JSON allows numbers that Python cannot convert. They count as damage, like any other invalid field."""

from __future__ import annotations

import base64
import json

import pytest

from cfs.node_status.service import ValueChanged
from clusterd.admin.cluster import join_info
from clusterd.auth import password, tokens, web_users
from clusterd.client import UsageError
from clusterd.control.codes import JOIN_DEADLINE
from clusterd.paths import JOINING_FOLDER, LEAVING_FOLDER
from clusterd.server.admission.ended_sessions import KEY
from tests.clusterd.server.admission.test_admission import NOW, World
from tests.clusterd.server.admission.test_ended_sessions import Cluster, session

NO_FLOAT, NO_INTEGER = 10**400, float("inf")


def encode(**fields: object) -> bytes:
    return json.dumps(fields).encode()


async def test_a_list_of_ended_sessions_is_ignored():
    """The daemon reads status values outside a request, so an exception would end it."""
    cluster = Cluster()
    cluster.values[2][KEY] = encode(anna={session(0): NO_FLOAT})
    cluster.nodes[1].on_value_changed(ValueChanged(2, KEY))
    assert not cluster.nodes[1].has_ended("anna", session(0))


@pytest.mark.parametrize("folder", [JOINING_FOLDER, LEAVING_FOLDER])
async def test_a_record_is_removed(folder: str):
    world = World()
    await world.put(f"{folder}/hp4", encode(identity="", nodeid=NO_INTEGER, node=NO_INTEGER))
    for world.now in (0.0, JOIN_DEADLINE):
        await world.admission.remove_unfinished_joins()
    assert not world.there(f"{folder}/hp4")


def test_a_token_has_expired():
    assert tokens.expired(encode(expires=NO_FLOAT), NOW)


def test_a_password_file_matches_nothing():
    assert not password.matches("", encode(n=NO_INTEGER))


def test_the_last_use_of_an_api_token_is_ignored():
    assert web_users.decode_token_uses(encode(a=NO_FLOAT, b=7, c="7")) == {"b": 7}


def test_a_join_info_string_is_refused():
    text = base64.b64encode(encode(ipAddress="10.0.0.1", fingerprint="AB" * 32, totem={}, port=NO_INTEGER)).decode()
    with pytest.raises(UsageError):
        join_info.decode(text)
