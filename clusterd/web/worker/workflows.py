"""Calls the workflows of clusterd/admin/ with the values of a dialog, and reports a summary.

Each function imports its workflow when it runs, so that a worker starts quickly.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any

from clusterd.admin.shared import names
from clusterd.client import UsageError
from clusterd.host import extensions

if TYPE_CHECKING:
    from clusterd.admin.shared.report import Changes
    from clusterd.auth.credentials import Role
    from clusterd.web.worker.job import Job

Result = Mapping[str, Any] | None
WORKFLOWS: dict[str, Callable[[Job], Result]] = {}
"""The words of a command -> the function that does the same for a page."""
_MAX_REVISION = 2**63 - 1


def run_workflow(job: Job) -> Result:
    """Run the function for a job's command, which may belong to another package (clusterd/host/extensions.py)."""
    command = job.order.workflow
    table = (
        WORKFLOWS if command in WORKFLOWS else extensions.load(extensions.entry_points("workflows")[command.split()[0]])
    )
    return table[command](job)


def _workflow(*commands: str) -> Callable[[Callable[[Job], Result]], None]:
    """Return a decorator that registers a function in WORKFLOWS under each of these command names."""
    return lambda function: WORKFLOWS.update(dict.fromkeys(commands, function))


def _summarize(job: Job, result: Result, summary: str) -> Result:
    job.note(summary)
    return result


# --- this host -------------------------------------------------------------------------------------------------------


@_workflow("create", "join")
def _set_up_host(job: Job) -> Result:
    from clusterd.web.worker.new_host import set_up_host

    return set_up_host(job)


@_workflow("doctor")
def _examine(job: Job) -> Result:
    from clusterd.web.worker.doctor import examine_node

    return examine_node(job)


# --- nodes, links and settings ---------------------------------------------------------------------------------------


@_workflow("node invite")
def _invite(job: Job) -> Result:
    """Create an invitation token for a new node, and return it together with the cluster's connection details."""
    from clusterd.admin.node import invite

    token = invite.create_token(job.client, None, dry_run=False)
    return {**invite.describe_connection(job.client, None, job.number("--port", 1, 65535)), **token}


@_workflow("node remove")
def _remove_node(job: Job) -> Result:
    from clusterd.admin.node import remove
    from clusterd.admin.shared import summaries

    node, online, force = job.text("NODE"), job.has("--leave"), job.has("--force")
    result = remove.remove_node(
        job.client, node, even_online=online, force=force, confirm=job.confirm, dry_run=job.dry_run, report=job
    )
    return _summarize(job, result, summaries.describe_removal(job.client, result))


@_workflow("node set")
def _set_node(job: Job) -> Result:
    from clusterd.admin.node.set import set_address, set_votes

    if job.has("--votes"):
        return set_votes(job.client, job.text("NODE"), job.number("--votes", 0, 65535), dry_run=job.dry_run, report=job)
    link = job.optional_number("--link", 0, 7) or 0
    return set_address(job.client, job.text("NODE"), job.text("--address"), link, dry_run=job.dry_run, report=job)


@_workflow("node maintenance")
def _maintain_node(job: Job) -> Result:
    from clusterd.admin.node.maintenance import describe_remaining, set_maintenance

    on = job.text("on|off") == "on"
    result = set_maintenance(job.client, job.text("NODE"), on=on, dry_run=job.dry_run, report=job)
    if remaining := describe_remaining(result):
        job.note(remaining)
        job.status = 1
    return result


@_workflow("node rename")
def _rename_node(job: Job) -> Result:
    from clusterd.admin.node.rename import rename_node

    return rename_node(job.client, job.text("NODE"), job.parse("NEW", names.node_name), dry_run=job.dry_run, report=job)


@_workflow("rename")
def _rename_cluster(job: Job) -> Result:
    from clusterd.admin.cluster.rename import rename_cluster

    return rename_cluster(job.client, job.parse("--cluster", names.cluster_name), dry_run=job.dry_run, report=job)


@_workflow("link add")
def _add_link(job: Job) -> Result:
    from clusterd.admin.link.add import add_link

    network = str(job.parse("--network", ip_network)) if job.has("--network") else None
    return add_link(job.client, **_read_link(job), network=network, dry_run=job.dry_run, report=job)


@_workflow("link set")
def _set_link(job: Job) -> Result:
    from clusterd.admin.link.set import set_link

    return set_link(job.client, **_read_link(job), dry_run=job.dry_run, report=job)


def _read_link(job: Job) -> dict[str, Any]:
    def parse_pairs(text: str) -> list[tuple[str, str]]:
        return [names.node_address(word) for word in text.split()]

    return {
        "link": job.number("K", 0, 7),
        "addresses": job.parse("NODE=ADDR", parse_pairs) if job.has("NODE=ADDR") else [],
        "priority": job.optional_number("--priority", 0, 255),
        "port": job.optional_number("--port", 1, 65535),
    }


@_workflow("link remove")
def _remove_link(job: Job) -> Result:
    from clusterd.admin.link.remove import remove_link

    return remove_link(job.client, job.number("K", 0, 7), dry_run=job.dry_run, report=job)


@_workflow("config set")
def _set_key(job: Job) -> Result:
    from clusterd.admin.config.set import set_key

    value = None if job.has("--unset") else job.text("VALUE")
    return set_key(job.client, job.parse("KEY", names.config_key), value, dry_run=job.dry_run, report=job)


@_workflow("config undo")
def _undo(job: Job) -> Result:
    from clusterd.admin.shared.summaries import describe_undo

    result = job.client.config_back(dry_run=job.dry_run)
    return _summarize(job, result, describe_undo(result, job.dry_run))


@_workflow("expected")
def _set_expected(job: Job) -> Result:
    from clusterd.admin.cluster.expected import set_expected

    verdict, differs = set_expected(job.client, votes := job.number("N", 1, 0xFFFFFFFF), job.dry_run)
    done = "are already" if not differs else "can be set to" if job.dry_run else "were set to"
    state = "quorate" if verdict["quorate"] else "not quorate"
    return _summarize(job, verdict, f"expected votes {done} {votes}. Now: {state}: {verdict['reason']}")


@_workflow("arbiter setup")
def _set_up_arbiter(job: Job) -> Result:
    from clusterd.admin.arbiter.setup import set_up_arbiter
    from clusterd.admin.arbiter.setup_steps import Arbiter
    from quorum.device.types import DEFAULT_PORT

    def read_token() -> str:
        if not (token := job.read_secret()):
            raise UsageError("this arbiter needs a token", "run `clusterd-qnetd invite` on its host")
        return token

    port, given = job.optional_number("--port", 1, 65535) or DEFAULT_PORT, job.order.values
    arbiter = Arbiter(job.text("ADDR"), port, given.get("--algorithm"), given.get("--tie-breaker"))  # both from lists
    outcome = set_up_arbiter(
        job.client, arbiter, read_token=read_token, confirm=job.confirm, dry_run=job.dry_run, report=job
    )
    return _summarize(job, *outcome)


@_workflow("arbiter remove")
def _remove_arbiter(job: Job) -> Result:
    from clusterd.admin.arbiter.remove import remove_arbiter

    return _summarize(job, *remove_arbiter(job.client, confirm=job.confirm, dry_run=job.dry_run, report=job))


# --- secrets and accounts --------------------------------------------------------------------------------------------


@_workflow("password")
def _set_password(job: Job) -> Result:
    from clusterd.admin.node import invite
    from clusterd.admin.shared import summaries

    result = invite.set_password(job.client, job.read_new_password, dry_run=job.dry_run)
    return _summarize(job, result, summaries.describe_password(result, job.dry_run))


@_workflow("key rotate")
def _rotate_key(job: Job) -> Result:
    from clusterd.admin.shared.summaries import describe_reload

    result = job.client.rotate_key(dry_run=job.dry_run)
    return _summarize(job, result, describe_reload(result, job.dry_run))


@_workflow("updatecerts")
def _update_certificates(job: Job) -> Result:
    from clusterd.admin.access import keys
    from clusterd.admin.shared import summaries

    result = keys.update_certificates(
        job.client, force=job.has("--force"), new_authority=False, confirm_ssh_keys=None, dry_run=job.dry_run
    )
    return _summarize(job, result, summaries.describe_certificates(result["made"], job.dry_run))


@_workflow("user list")
def _list_accounts(job: Job) -> Result:
    """Return the users and the API tokens."""
    from clusterd.admin.access import accounts

    return {"users": accounts.list_users(job.client), "tokens": accounts.list_tokens(job.client)}


@_workflow("user add", "user password", "user reset-totp", "user remove", "api-token remove")
def _change_account(job: Job) -> Result:
    from clusterd.admin.access import accounts

    name = job.parse("NAME", accounts.parse_name)
    password = partial(job.read_new_password, (name,))
    changes: dict[str, Callable[..., Changes]] = {
        "user add": partial(accounts.add_user, role=_read_role(job), read_password=password),
        "user password": partial(accounts.set_password, read_password=password),
        "user reset-totp": accounts.reset_totp,
        "user remove": accounts.remove_user,
        "api-token remove": accounts.remove_token,
    }
    result = changes[job.order.workflow](job.client, name, dry_run=job.dry_run)
    return _summarize(job, result, "\n".join(result["changed"]) or "this is already done; nothing was changed")


@_workflow("api-token create")
def _create_token(job: Job) -> Result:
    from clusterd.admin.access import accounts

    name, lifetime = job.parse("NAME", accounts.parse_name), job.parse("--days", accounts.parse_lifetime)
    result = accounts.create_token(job.client, name, _read_role(job), lifetime, dry_run=job.dry_run)
    return _summarize(job, result, f"API token {name} {'would be' if job.dry_run else 'was'} created")


def _read_role(job: Job) -> Role:
    if (role := job.order.values.get("--role", "viewer")) not in ("viewer", "admin"):
        raise UsageError(f"--role: invalid value {role!r}: expected viewer or admin")
    return "admin" if role == "admin" else "viewer"


# --- files -----------------------------------------------------------------------------------------------------------


@_workflow("fs mkdir")
def _make_directory(job: Job) -> Result:
    done = job.client.mkdir(job.text("PATH"), operation_id=job.order.operation_id or None)
    return _summarize(job, done, f"{done['path']}  created at revision {done['revision']}")


@_workflow("fs mv")
def _move(job: Job) -> Result:
    from clusterd.admin.files.changes import move

    source, overwrite = job.text("FROM"), not job.has("--no-clobber")
    done = move(job.client, source, job.text("TO"), overwrite, operation_id=job.order.operation_id or None)
    return _summarize(job, done, f"{source}  moved to {done['path']} at revision {done['revision']}")


@_workflow("fs rm")
def _remove(job: Job) -> Result:
    from clusterd.admin.files.changes import remove

    recursive, revision = job.has("--recursive"), job.optional_number("--revision", 0, _MAX_REVISION)
    done = remove(job.client, job.text("PATH"), recursive, revision, operation_id=job.order.operation_id or None)
    return _summarize(job, done, f"{done['path']}  removed at revision {done['revision']}")


@_workflow("fs restore")
def _restore(job: Job) -> Result:
    from clusterd.admin.files.history import restore_version

    _, done = restore_version(job.client, job.text("PATH"), job.number("--revision", 0, _MAX_REVISION))
    job.status = done.status
    return _summarize(job, None, "\n".join(done.lines()))


@_workflow("fs diff")
def _compare(job: Job) -> Result:
    from clusterd.admin.files.history import compare_versions, format_differences

    result = compare_versions(job.client, job.text("PATH"), job.number("--revision", 0, _MAX_REVISION), None)
    job.show_diff(format_differences(result).splitlines())
    return None
