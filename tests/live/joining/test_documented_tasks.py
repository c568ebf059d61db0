"""Runs the examples of the documentation on hosts, at a terminal. Only addresses and placeholders are replaced."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator

import pytest

from tests.harness.corosync_peers import start_arbiter
from tests.harness.examples import command_lines, example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(600),
    pytest.mark.needs("root", "curl", "openssl"),
]
HOME = "/var/lib/home"
PASSWORD = "vT8kq3-Lmz9x-w4Rb"
Pair = list[NamespaceHost]


def follow(host: NamespaceHost, code: str, secret: str = PASSWORD, **replaced: str) -> str:
    """Run each line of an example, confirm its question, and enter `secret` at its prompts. Return the screen."""
    for old, new in {"10.0.0.": "10.100.0.", "10.1.0.": "10.101.0.", "/root/": f"{HOME}/", **replaced}.items():
        code = code.replace(old, new)
    screens = []
    for line in command_lines(code):
        prompt = "Token from" if "setup" in line else "assphrase" if ".age" in line else "assword"
        answers = {"(yes/no)": "yes", prompt: secret, "Repeat": secret}
        status, screen = host.run_interactively(f"mkdir -p {HOME}; cd {HOME}; {line}", answers, timeout=120)
        assert status == 0, (line, screen)
        screens.append(screen)
    return "".join(screens)


def write(host: NamespaceHost, path: str, text: str) -> int:
    """Write a file of the tree, and return its revision."""
    return json.loads(host.ctl("fs", "put", path, "--json", stdin=text).stdout)["revision"]


def find_token(name: str, screen: str) -> str:
    return re.findall(rf"\b{name}:\S{{20,}}", screen)[0]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Yield hp1 and hp2 in the cluster of README.md, and the hosts hp3 and pi without a cluster."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["hp1", "hp2", "hp3", "pi"]) as made:
        by_name = {host.name: host for host in made}
        screen = ""
        for line in example("README.md", "hp1# ").splitlines():
            name, _, command = line.partition("# ")
            token = re.findall(r"\b[A-Z2-7]{20,}\.[A-Z2-7]+", screen)
            screen = follow(by_name[name], command, secret="".join(token[:1]))
        assert "2 of 2" in screen
        yield made


def test_looking_at_a_cluster(pair: Pair) -> None:
    status, doctor = command_lines(example("docs/failures/when-something-fails.md", "doctor"))
    assert "Quorate" in follow(pair[0], status)
    assert "arbiter" in follow(pair[0], f"{doctor} || test $? = 1")  # these hosts have problems, such as no systemd
    assert "hp2" in follow(pair[0], example("docs/how-to/update-a-cluster.md", "clusterctl update status"))
    assert "https://" in follow(pair[0], example("docs/how-to/manage-users.md", "clusterctl web"))


def test_files_and_locks(pair: Pair) -> None:
    one, two, *_ = pair
    assert "notes.txt" in follow(one, example("docs/how-to/work-with-files.md", "fs put"))
    assert two.ctl("fs", "cat", "notes.txt", "--linearizable").stdout == "hello\n"
    one.run_line("mkdir -p /usr/local/sbin; ln -s /bin/echo /usr/local/sbin/back-up")
    assert "--all" in follow(one, example("docs/how-to/run-a-command-with-a-lock.md", "lock run"))
    good = write(one, "storage.cfg", "good\n")
    write(one, "storage.cfg", "bad\n")
    one.ctl("fs", "rm", "notes.txt")
    follow(one, example("docs/how-to/undo-a-change-to-a-file.md", "fs diff"), **{"4711": str(good)})
    assert [one.ctl("fs", "cat", path).stdout for path in ("storage.cfg", "notes.txt")] == ["good\n", "hello\n"]


def test_changing_the_configuration(pair: Pair) -> None:
    one, two, *_ = pair
    follow(one, example("docs/how-to/change-the-configuration.md", "totem.token"))
    follow(one, example("docs/how-to/use-the-web-interface.md", "web.terminal"))
    edit = "sed -i -e 's/config_version: .*/config_version: 50/' -e 's/token: 3000/token: 4000/'"
    follow(one, example("docs/how-to/change-the-configuration.md", "corosync.conf.new"), editor=edit)
    active = two.ctl("fs", "cat", "corosync.conf", "--linearizable").stdout
    assert "token: 4000" in active and "terminal: on" in active
    wait_until(lambda: "version 50 confirmed" in one.ctl("events").stdout, timeout=60)
    before = two.run("sha256sum", "/etc/clusterd/authkey").stdout
    follow(one, example("docs/how-to/replace-keys.md", "rotate"))
    wait_until(lambda: two.run("sha256sum", "/etc/clusterd/authkey").stdout != before)


def test_allowing_storages(pair: Pair) -> None:
    pair[0].run_line("mount -t tmpfs tmpfs /mnt; mkdir -p /mnt/pve/nas; clusterctl storage allow zfs:rpool/data")
    follow(pair[0], example("docs/reference/security.md", "storage allow"))
    allowed = pair[0].run("cat", "/etc/clusterd-storages").stdout
    assert "/mnt/pve/nas" in allowed and "lvm:pve" in allowed and "zfs:rpool/data" not in allowed


def test_users_and_tokens(pair: Pair) -> None:
    one = pair[0]
    assert "bernd" in follow(one, example("docs/how-to/manage-users.md", "user add"))
    assert find_token("prometheus", follow(one, example("docs/how-to/monitor-a-cluster.md", "api-token create")))
    create, request = command_lines(example("docs/how-to/manage-users.md", "api-token create"))
    token = find_token("grafana", follow(one, create))
    assert "clusterd_quorate 1" in follow(one, request, **{"grafana:SECRET": token})


def test_the_http_api(pair: Pair) -> None:
    one = pair[0]
    create, export = command_lines(example("docs/reference/http-api.md", "api-token create"))
    export = export.replace("backup:SECRET", find_token("backup", follow(one, create)))
    revision = write(one, "storage.cfg", "old\n")
    follow(one, "cp /etc/pve/pve-root-ca.pem .; echo new > storage.cfg")

    def request(code: str) -> str:
        return follow(one, "\n".join(f"{export}; {line}" for line in command_lines(code)), **{"1042": str(revision)})

    assert json.loads(request(example("docs/reference/http-api.md", "/status")))["quorum"]["quorate"]
    assert f'"{revision}"' in request(example("docs/reference/http-api.md", "If-Match"))
    assert one.ctl("fs", "cat", "storage.cfg").stdout == "new\n"
    (watch,) = command_lines(example("docs/reference/http-api.md", "/watch"))
    changing = "(for n in $(seq 100); do mkdir /etc/pve/nodes/hp1/d$n; sleep 0.3; done) &"
    assert "nodes/hp1/d" in request(f"{changing} {watch} -s | grep -m1 nodes/hp1/d; kill $!")


def test_an_own_certificate(pair: Pair) -> None:
    request = "-subj /CN=hp1.example.com -addext subjectAltName=DNS:hp1.example.com -keyout privkey.pem"
    follow(pair[0], f"openssl req -x509 -newkey rsa:2048 -nodes -days 90 {request} -out fullchain.pem")
    assert "hp1.example.com" in follow(pair[0], example("docs/how-to/use-your-own-certificate.md", "certificate show"))
    assert "pveproxy-ssl" not in pair[0].ctl("fs", "ls", "nodes/hp1").stdout


def test_the_python_client(pair: Pair) -> None:
    """The first example needs nothing but a cluster. The others run with its client."""
    one = pair[0]
    first = example("docs/reference/python-client.md", "notes/today")
    assert one.run(sys.executable, "-c", first).stdout == "b'hello'\n"
    write(one, "storage.cfg", "old")
    write(one, "backup.cfg", "old")
    program = [
        "from clusterd.client import Client\ncluster, new = Client(), b'new'",
        example("docs/reference/python-client.md", "backup.old"),
        example("docs/reference/python-client.md", "def put_after_a_crash"),
        "put_after_a_crash(cluster, 'once', b'x', cluster.new_operation_id())",
        example("docs/reference/python-client.md", "def back_up"),
        "back_up(cluster, [lambda: print('step')])",
        example("docs/reference/python-client.md", "set_value").replace('"n2"', '"hp1"'),
        example("docs/reference/python-client.md", "cluster.watch(")
        .replace("for change", "Client().put('watched', b'')\nfor change")
        .replace("...", "print(change['path']); break"),
    ]
    assert one.run(sys.executable, "-c", "\n".join(program)).stdout == "step\nwatched\n"
    assert {"backup.old", "once", "last-backup"} <= set(one.run("ls", "/etc/pve").stdout.split())
    *imports, body = example("docs/reference/python-client.md", "async with").split("\n\n")
    lines = [*imports, "import asyncio", "async def main():", *(f"  {line}" for line in body.splitlines())]
    watcher = "\n".join([*lines, "          break", "asyncio.run(main())"])
    assert one.run(sys.executable, "-c", watcher).stdout.startswith("True")


def test_backups(pair: Pair) -> None:
    one, _, spare, _ = pair
    write(one, "storage.cfg", "saved\n")
    follow(one, example("docs/how-to/make-a-backup.md", "clusterctl backup"))
    write(one, "storage.cfg", "broken\n")
    follow(one, example("docs/how-to/restore-files.md", "restore cluster.age"))
    assert one.ctl("fs", "cat", "storage.cfg").stdout == "saved\n"
    follow(spare, f"cp {one.place}/var-lib/upper/home/cluster.age .")
    follow(spare, example("docs/failures/all-nodes-are-lost.md", "restore"), **{"cluster.age": "cluster.age --as hp1"})
    assert spare.ctl("fs", "cat", "storage.cfg").stdout == "saved\n"


def test_an_arbiter(pair: Pair) -> None:
    one, _, _, pi = pair
    start_arbiter(pi)
    token = pi.run("clusterd-qnetd", "invite").stdout.split()[0]
    follow(one, example("docs/how-to/set-up-an-arbiter.md", "setup").replace("10.0.0.9", pi.address()), secret=token)
    wait_until(lambda: "Quorate: 2 of 2 nodes and the arbiter. Any one of them may fail." in one.ctl("status").stdout)
    follow(pi, "openssl req -new -newkey rsa:2048 -nodes -subj /CN=old -outform DER -out qdevice-net-node.crq")
    follow(pi, example("docs/how-to/install-an-arbiter.md", "authority"), CLUSTER="old")
    assert "OK" in follow(pi, "openssl verify -CAfile qnetd-cacert.crt cluster.crt")
