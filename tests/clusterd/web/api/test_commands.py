"""The offered commands are operations of the API. Their requests are checked before any process starts."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from clusterd.cli.terminal import Terminal
from clusterd.client import Client
from clusterd.web.api.commands import method_of, path_of
from clusterd.web.api.openapi import describe
from clusterd.web.callers import COOKIE
from clusterd.web.commands import Command, Commands
from clusterd.web.offered.command_line import parse_values
from clusterd.web.offered.json_values import from_json
from clusterd.web.offered.table import api_commands
from clusterd.web.worker.messages import Order
from guests.config.guest_file import guest_path
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.api.conftest import Program
from tests.clusterd.web.browser import Browser, FakeUsers
from tests.harness.rights import COMMANDS, is_allowed

PARAMETERS = Path(__file__).with_name("parameters.txt")
HASH = "$6$salt$" + "a" * 86


@pytest.fixture(autouse=True)
def orders(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> list[Order]:
    """Give the node the guest 100, and return the orders for which a worker would have started."""
    owners = json.dumps({"ids": {"100": {"node": "n1", "type": "qemu"}}})
    node.backend.special = lambda name: {"name": name, "text": owners}
    with Client(node.path) as client:
        client.mkdir("nodes/n1/qemu-server", parents=True)
        client.put(guest_path("n1", 100), f"name: web\ncipassword: {HASH}\n".encode())

    started: list[Order] = []

    async def run(_: Commands, command: Command, __: object, order: Order, *___: object) -> None:
        started.append(order)
        command.result = {}
        command.status = 0

    monkeypatch.setattr(Commands, "_run", run)
    return started


def try_command(program: Browser, words: str) -> int:
    """Call a command with a parameter that it does not have. Return the status, which is 400 if the call is allowed."""
    offered = api_commands()[words]
    address = f"/api/v1{path_of(offered)}"
    if method_of(offered) == "GET":
        return program.get(address, params={"unheard_of": "1"}).status_code
    return program.post(address, json={"unheard_of": 1}).status_code


def post(program: Program, words: str, **fields: Any) -> Any:
    body = json.dumps(fields)  # as ASCII, so that it can have a lone surrogate
    address = "/api/v1/commands/" + words.replace(" ", "/")
    return program.post(address, content=body, headers={"content-type": "application/json"})


def test_each_command_has_a_row_in_the_table_of_permissions() -> None:
    assert COMMANDS.keys() == api_commands().keys()


@pytest.mark.parametrize(("role", "user"), [("stranger", "nobody"), ("viewer", "anna"), ("administrator", "admin")])
def test_the_commands_follow_the_table(node: ServedNode, role: str, user: str) -> None:
    program = Program(node.path, user)
    for words, permission in COMMANDS.items():
        expected = 401 if role == "stranger" else 400 if is_allowed(role, permission) else 403
        assert (words, try_command(program, words)) == (words, expected)


def test_the_parameters_are_a_contract() -> None:
    """A new parameter needs a word in parameters.txt. First make sure that it cannot name a file of the host."""
    lines = []
    for words, offered in api_commands().items():
        names = [f"{parameter.name}:{parameter.schema['type']}" for parameter in offered.parameters.values()]
        lines.append(" ".join([f"{words}:", *names]))
    assert lines == PARAMETERS.read_text().splitlines()


@pytest.mark.parametrize(
    "words",
    ["shutdown", "recover", "node sleep", "storage allow", "arbiter allow", "guest console", "node remove", "user add"],
)
def test_other_commands_are_not_offered(node: ServedNode, admin: Program, words: str) -> None:
    assert post(admin, words).status_code == 404
    assert Browser(node.path).get(f"/change/{words.replace(' ', '-')}").status_code == 404


def test_a_viewer_reads_guests_without_a_process_and_without_passwords(viewer: Program, orders: list[Order]) -> None:
    assert [guest["name"] for guest in viewer.get("/api/v1/commands/guest/list").json()["guests"]] == ["web"]
    assert viewer.get("/api/v1/commands/ha/status").json()["guests"] == []
    status = viewer.get("/api/v1/commands/guest/status?vmid=100")
    assert status.json()["node"] == "n1" and HASH not in status.text
    assert viewer.get("/api/v1/commands/guest/status?vmid=101").status_code == 404
    assert orders == []


def test_a_change_becomes_a_task_whose_log_viewers_cannot_read(
    admin: Program, viewer: Program, orders: list[Order]
) -> None:
    answer = post(admin, "guest set", vmid=100, keys={"memory": 64, "onboot": True, "cipassword": "copper-kettle"})
    assert answer.status_code == 202 and answer.headers["location"] == answer.json()["address"]
    assert orders == [
        Order("guest set", {"ID": "100", "KEY=VALUE": ["memory=64", "onboot=1", "cipassword=copper-kettle"]})
    ]

    seen = viewer.get(answer.json()["address"])
    assert (seen.json()["guest"], seen.json()["log"]) == (100, None)
    assert "memory=64" in seen.text and "copper" not in seen.text + viewer.get("/api/v1/tasks").text
    assert admin.get(answer.json()["address"]).json()["log"] == []


@pytest.mark.parametrize(
    ("words", "fields", "parameter"),
    [
        ("guest start", {}, "vmid"),
        ("guest start", {"vmid": "100"}, "vmid"),
        ("guest start", {"vmid": True}, "vmid"),
        ("guest start", {"vmid": 0}, "vmid"),
        ("guest start", {"vmid": 100, "socket": "/x"}, "socket"),
        ("guest start", {"vmid": 100, "json": True}, "json"),
        ("guest start", {"vmid": 100, "dry_run": True}, "dry_run"),
        ("guest clone", {"new": 101}, "vmid"),
        ("guest resize", {"vmid": 100, "size": "1G"}, "disk"),
        ("guest resize", {"vmid": 100, "disk": "scsi0", "size": "++5"}, "size"),
        ("guest migrate", {"vmid": 100, "node": "n2", "online": "yes"}, "online"),
        ("guest migrate", {"vmid": 100, "node": "n2", "max_pause": -1}, "max_pause"),
        ("guest migrate", {"vmid": 100, "node": "n2\0"}, "node"),
        ("guest migrate", {"vmid": 100, "node": "\ud800"}, "node"),
        ("guest migrate", {"vmid": 100, "node": "n" * 70_000}, "node"),
        ("guest create", {"disk": "local:1"}, "disk"),
        ("guest create", {"disk": ["local:1"] * 201}, "disk"),
        ("guest backup", {"vmid": 100, "keep": "3"}, "every"),
        ("guest rule", {"guests": [100], "apart": True, "together": True}, "apart"),
        ("guest set", {"vmid": 100}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"memory": "much"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"name=a": "b"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"args": "-drive file=/etc/shadow"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"name": "a\nargs: b"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"onboot": "maybe"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"net0": "garbage"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"scsi3": "garbage"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"unused0": ""}}, "keys"),
        ("guest set", {"vmid": 100, "delete": ["cipassword=copper-kettle"]}, "delete"),
        ("guest create", {"name": "a b!"}, "name"),
        ("guest create", {"net": ["x y,,"]}, "net"),
        ("guest create", {"cdrom": "/etc/passwd"}, "cdrom"),
        ("guest clone", {"vmid": 100, "name": "a b!"}, "name"),
        ("guest import", {"vmid": 100, "image": "local:import/a", "storage": "local", "as": "name"}, "as"),
        ("guest rule", {"guests": [100], "together": True}, "guests"),
        ("node maintenance", {"node": "n2", "state": "maybe"}, "state"),
        # files of the host
        ("guest create", {"demo": True}, "demo"),
        ("guest create", {"import": "/etc/shadow"}, "import"),
        ("guest create", {"import": "local:iso/a.iso,import-from=/etc/shadow"}, "import"),
        ("guest import", {"vmid": 100, "image": "../etc/shadow", "storage": "local"}, "image"),
        ("guest set", {"vmid": 100, "keys": {"scsi0": "local:0,import-from=/etc/shadow"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"sshkeys": "/etc/ssh/ssh_host_rsa_key.pub"}}, "keys"),
        ("guest set", {"vmid": 100, "keys": {"cipassword": "-"}}, "keys"),
        # what a terminal would ask
        ("guest destroy", {"vmid": 100}, "confirm"),
        ("guest destroy", {"vmid": 100, "confirm": False}, "confirm"),
        ("guest destroy", {"vmid": 100, "yes": True}, "yes"),
        ("guest set", {"vmid": 100, "delete": ["unused0"]}, "confirm"),
        ("guest recover", {"vmid": 100, "from": "n2", "use_replica": True}, "node_is_off"),
        ("guest release", {}, "original_is_off"),
    ],
    ids=lambda value: ascii(value)[:50],
)
def test_a_wrong_parameter_is_named_and_starts_nothing(
    admin: Program, orders: list[Order], words: str, fields: dict[str, Any], parameter: str
) -> None:
    answer = post(admin, words, **fields)
    assert (answer.status_code, answer.json()["error"]["parameter"]) == (400, parameter)
    assert len(answer.content) < 1000 and orders == [] and admin.get("/api/v1/tasks").json() == {"tasks": []}


@pytest.mark.parametrize(
    ("words", "fields"),
    [
        ("guest recover", {"vmid": 100, "from": "n2", "node_is_off": True}),
        ("guest recover", {"vmid": 100, "from": "n2", "dry_run": True}),
        ("guest set", {"vmid": 100, "delete": ["onboot"]}),
        ("guest set", {"vmid": 100, "keys": {"sshkeys": "ssh-ed25519 AAAAC3 anna", "net0": "virtio,bridge=vmbr0"}}),
        ("guest set", {"vmid": 100, "keys": {"scsi0": "local:0,import-from=local:import/a.qcow2", "vmgenid": 1}}),
        ("guest set", {"vmid": 100, "keys": {"efidisk0": "local:0", "tpmstate0": "local:1", "vcpus": 4}}),
        ("guest set", {"vmid": 100, "keys": {"ide0": "local:cloudinit", "cdrom": "none", "unused": "local:1"}}),
        ("guest set", {"vmid": 100, "keys": {"scsi1": "nas:100/vm-100-disk-1.qcow2,ssd=1", "description": ""}}),
        ("guest import", {"vmid": 100, "image": "local:import/a.qcow2", "storage": "local"}),
        ("guest import", {"vmid": 100, "image": "local:import/a.qcow2", "storage": "local", "as": "scsi1"}),
        ("guest create", {"import": "local:import/a.qcow2", "disk": ["nas:32"], "net": ["vmbr0,tag=10"]}),
        ("guest create", {"name": "web", "cdrom": "local:iso/debian.iso"}),
        ("guest rule", {}),
    ],
)
def test_a_correct_request_is_accepted(admin: Program, words: str, fields: dict[str, Any]) -> None:
    assert post(admin, words, **fields).status_code == 202


@pytest.mark.parametrize("value", ["--socket=/x", "--", "--help", "--node", "-y"])
def test_no_value_becomes_an_option(value: str) -> None:
    offered = api_commands()["guest restore"]
    ui = Terminal()
    values = parse_values(offered, from_json(offered, {"backup": value, "on": value, "storage": value}), ui).params
    assert values == {"backup": value, "new": None, "on": value, "storage": value}
    assert (ui.socket_path, ui.node) == (None, None)


@pytest.mark.parametrize(
    ("method", "path"),
    [("POST", "commands/ha/resume"), ("GET", "commands/guest/list"), ("GET", "files/nodes"), ("GET", "watch")],
)
def test_an_idempotency_key_is_never_ignored(admin: Program, orders: list[Order], method: str, path: str) -> None:
    answer = admin.request(method, f"/api/v1/{path}", headers={"idempotency-key": "0" * 32})
    assert (answer.status_code, answer.json()["error"]["parameter"], orders) == (400, "Idempotency-Key", [])


def test_a_change_cannot_be_made_with_get(admin: Program) -> None:
    assert admin.get("/api/v1/commands/guest/stop?vmid=100").status_code == 405


def test_the_description_has_typed_parameters_and_results() -> None:
    described = describe()
    migrate = described["paths"]["/commands/guest/migrate"]["post"]
    body = migrate["requestBody"]["content"]["application/json"]["schema"]
    assert body["required"] == ["vmid", "node"] and body["properties"]["type"]["enum"] == ["secure", "insecure"]
    assert {"$ref": "#/components/schemas/Migrated"} in migrate["responses"]["202"]["x-result"]["anyOf"]

    # Two types with the same name would both get longer names, and break the generated clients.
    assert [name for name in described["components"]["schemas"] if "__" in name] == []


@pytest.mark.parametrize("words", [words for words, one in api_commands().items() if one.offer.kind == "task"])
def test_each_task_has_a_form(node: ServedNode, words: str) -> None:
    page = Browser(node.path).get(f"/change/{words.replace(' ', '-')}", params={"ID": "100"}, headers={"x-parts": ""})
    assert page.status_code == 200


def test_a_plain_form_runs_its_command_and_keeps_a_password_to_itself(node: ServedNode, orders: list[Order]) -> None:
    browser = Browser(node.path)
    form = {"KEY=VALUE": "'description=two words' cipassword=copper-kettle", "run": "yes"}
    answer = browser.post("/change/guest-set?ID=100", data=form)
    assert orders == [
        Order("guest set", {"ID": "100", "KEY=VALUE": ["description=two words", "cipassword=copper-kettle"]})
    ]
    assert "copper" not in browser.get(answer.headers["location"]).text + browser.get("/tasks").text


@pytest.mark.parametrize("value", ["false", ""])
def test_a_form_is_confirmed_only_by_its_checkbox(node: ServedNode, orders: list[Order], value: str) -> None:
    browser = Browser(node.path)
    browser.post("/change/guest-set?ID=100", data={"--delete": "unused0", "--yes": value, "run": "yes"})
    assert orders == [] and " checked" not in browser.get("/change/guest-set?ID=100&--yes=yes").text


def test_a_forged_cookie_shows_no_task(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Viewers know a task's ID, and the names of the sessions that have ended."""
    session = "1a-" + "a" * 16
    browser = Browser(node.path, user="")
    browser.cookies.set(COOKIE, f"admin:1a:{session}:signed")
    address = browser.post("/change/ha-resume", data={"run": "yes"}).headers["location"]

    monkeypatch.setattr(FakeUsers, "identify", lambda *_: None)  # as after a new cluster key
    assert browser.get(address).status_code == 200
    stranger = Browser(node.path, user="")
    stranger.cookies.set(COOKIE, f"x:1:{session}:x")
    assert stranger.get(address).status_code == 303
