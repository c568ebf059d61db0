"""Programs manage VMs through the HTTP API of a real cluster."""

from __future__ import annotations

import json
import os
import signal
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx2
import pytest
from pydantic import TypeAdapter

from clusterd.web.commands import MAX_LONG
from clusterd.web.offered.table import api_commands
from tests.guests.site import Site, needs_qemu
from tests.harness.examples import example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.timeout(300)]


class Api:
    """A program with an administrator's token. It compares each result with the type that the API has published."""

    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.name = name
        self.token = site.cluster.ctl(3, "api-token", "create", name, "--role", "admin")[1]["token"]
        headers = {"authorization": f"Bearer {self.token}"}
        self.http = httpx2.Client(headers=headers, verify=ssl._create_unverified_context(), timeout=90)

    def close(self) -> None:
        self.http.close()

    def address(self, path: str, node: int = 3) -> str:
        return self.site.cluster.lab.web_address(node) + path.removeprefix("/")

    def read(self, words: str, **query: Any) -> Any:
        answer = self.http.get(self.address(f"/api/v1/commands/{words.replace(' ', '/')}"), params=query)
        assert answer.status_code == 200, answer.text
        return check_type(words, answer.json())

    def begin(self, words: str, fields: dict[str, Any], node: int = 3) -> str:
        """Start a task, and return its ID."""
        answer = self.http.post(self.address(f"/api/v1/commands/{words.replace(' ', '/')}", node), json=fields)
        assert answer.status_code == 202, answer.text
        return str(answer.json()["id"])

    def wait(self, ident: str, node: int = 3) -> Any:
        return self.http.get(self.address(f"/api/v1/tasks/{ident}", node), params={"wait": 60}).json()

    def run(self, words: str, **fields: Any) -> Any:
        task = self.wait(self.begin(words, fields))
        assert task["state"] == "succeeded", task["error"]
        return check_type(words, task["result"])


def check_type(words: str, result: Any) -> Any:
    """Check that a result has exactly the fields of its published type, and return it."""
    assert TypeAdapter(api_commands()[words].result_type).validate_python(result, strict=True) == result
    return result


@pytest.fixture
def api(site: Site) -> Iterator[Api]:
    with closing(Api(site, f"test-{site.next_vmid()}")) as made:
        yield made


def show_task(site: Site, ident: str, node: int) -> Any:
    return site.cluster.ctl(node, "task", "show", ident)[1]


@pytest.mark.system
@pytest.mark.needs("curl")
def test_the_documented_life_of_a_vm_with_curl(site: Site, api: Api, tmp_path: Path) -> None:
    assert api.read("guest list") == {"guests": []}  # a lab makes its certificates for the first visitor
    (tmp_path / "ca.pem").write_text(site.read("pve-root-ca.pem"))
    steps = (
        example("docs/how-to/manage-vms-with-the-api.md", "run guest/create")
        .replace("hp", "n")
        .replace('"memory": 512', '"memory": 32, "emulate": true')
    )
    script = (
        example("docs/how-to/manage-vms-with-the-api.md", "api()")
        + "\n"
        + steps.replace("\nrun guest/stop", "\necho\nrun guest/stop")
    )
    environment = {**os.environ, "TOKEN": api.token, "CA": str(tmp_path / "ca.pem"), "NODE": api.address("")[:-1]}
    done = subprocess.run(["sh", "-ec", script], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done

    created, _, _, migrated, status, _, destroyed = map(json.loads, done.stdout.splitlines())
    assert (created["guest"], created["result"]["node"], migrated["result"]["online"]) == (100, "n1", True)
    assert (status["node"], status["state"], status["config"]["cores"]) == ("n2", "running", "2")
    assert site.qemus(100) == [] and site.run("list")["guests"] == []

    elsewhere = api.wait(destroyed["id"], node=1)
    assert (elsewhere["state"], elsewhere["node"], elsewhere["log"]) == ("succeeded", "n3", None)
    assert show_task(site, migrated["id"], 3)["log"] == migrated["log"] != []
    assert site.cluster.ctl(2, "task", "list")[1]["tasks"][0]["command"] == "clusterctl guest destroy 100 --yes"


def test_the_commands_answer_with_their_published_types(site: Site, api: Api) -> None:
    vmid = site.add_guest(form="qcow2", ide2="none,media=cdrom")
    api.run("guest set", vmid=vmid, keys={"sshkeys": "ssh-ed25519 AAAAC3 anna\n", "cipassword": "copper-kettle"})
    api.run("guest resize", vmid=vmid, disk="ide0", size="+1M")
    api.run("guest eject", vmid=vmid)
    api.run("guest rule", guests=[vmid], nodes="n1,n2")
    api.run("guest hide-passwords")
    backup = api.run("guest backup", vmid=vmid, storage="shared", every="1d")["backup"]
    assert api.read("guest status", vmid=vmid)["config"]["sshkeys"] == "ssh-ed25519%20AAAAC3%20anna%0A"
    assert [row["backup"] for row in api.read("guest backups", vmid=vmid)["backups"]] == [backup]
    api.run("guest backup", vmid=vmid, remove=True)

    restored = api.run("guest restore", backup=backup, new=site.next_vmid())["id"]
    renumbered = api.run("guest renumber", vmid=restored, new=site.next_vmid())["id"]
    api.run("guest template", vmid=renumbered)
    clone = api.run("guest clone", vmid=renumbered, new=site.next_vmid(), full=True)["id"]
    volume = api.read("guest status", vmid=renumbered)["config"]["ide0"].partition(",")[0]
    api.run("guest import", vmid=clone, image=volume, storage="local")
    api.run("guest next-id", dry_run=True)
    api.run("guest release", dry_run=True)

    api.run("guest start", vmid=vmid)
    api.run("guest reset", vmid=vmid)
    api.run("guest replicate", vmid=vmid, node="n2", every="1d")
    api.run("ha add", vmid=vmid)
    assert [guest["id"] for guest in api.read("ha status")["guests"]] == [vmid]
    api.run("ha pause")
    api.run("ha resume")
    api.run("ha remove", vmid=vmid)
    api.run("node maintenance", node="n1", state="on")
    api.run("node maintenance", node="n1", state="off")
    api.run("guest drain", node="n1", dry_run=True)
    api.run("guest shutdown", vmid=vmid, timeout=5, force=True)
    assert api.http.get(api.address("/api/v1/commands/guest/log?vmid=99"), timeout=30).status_code == 404
    assert api.read("guest log", vmid=vmid)["lines"] and len(api.read("guest list")["guests"]) == 3


def test_a_queued_task_checks_its_credential_again(site: Site, api: Api) -> None:
    guests = [site.add_guest() for _ in range(MAX_LONG + 1)]
    with closing(Api(site, "short-lived")) as other, site.holding(1, "finish") as reached:
        running = [api.begin("guest backup", {"vmid": vmid}) for vmid in guests[:-1]]
        queued = other.begin("guest set", {"vmid": guests[-1], "keys": {"name": "changed"}})
        reached()
        assert show_task(site, queued, 2)["state"] == "queued"
        api.run("guest start", vmid=guests[-1])  # it does not wait for the copies
        assert site.cluster.ctl(3, "api-token", "remove", other.name)[0] == 0

    assert [api.wait(ident)["state"] for ident in running] == ["succeeded"] * MAX_LONG
    assert api.wait(queued)["error"]["code"] == "DENIED"
    assert "name" not in site.run("status", guests[-1])["config"]


def find_web_service(site: Site, node: int) -> int:
    pattern = f"clusterd.web --socket {site.cluster.lab.socket(node)}"
    return int(subprocess.check_output(["pgrep", "--newest", "--full", pattern]))


def test_a_lost_web_service_or_node_leaves_an_unknown_outcome(site: Site, api: Api) -> None:
    first, second = (site.add_guest(shared=True) for _ in range(2))
    third = site.add_guest(2, shared=True)
    with site.holding(1, "finish") as reached:
        of_service = api.begin("guest backup", {"vmid": first}, node=1)
        of_node = api.begin("guest backup", {"vmid": second}, node=2)
        reached()
        wait_until(lambda: {show_task(site, one, 3)["state"] for one in (of_service, of_node)} == {"running"})
        os.kill(find_web_service(site, 1), signal.SIGKILL)
        site.kill_node(2)
        assert [api.wait(ident)["state"] for ident in (of_service, of_node)] == ["unknown"] * 2

    site.cluster.wait_writable(3)
    assert api.run("guest recover", vmid=third, node_is_off=True, **{"from": "n2"})["node"] != "n2"
    site.boot(2)
    site.cluster.wait_complete()
    assert [api.wait(of_node, node)["state"] for node in (2, 3)] == ["unknown"] * 2
