"""`restore`: restores a backup into the running cluster, or on a host without one."""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from clusterd.cli.cluster.backup_origin import Origin, check_origin, confirm_origin
from clusterd.cli.context import CommandContext
from clusterd.cli.files.files import read_content
from clusterd.cli.output import printable
from clusterd.cli.steps import Steps, check_may_change, confirm, is_interactive, prompt_secret, read_secret
from clusterd.client import Conflict, Failed, NoDaemon, NotFound, UsageError
from clusterd.paths import HELD_GUESTS, hold_path
from clusterd.text import join_first

if TYPE_CHECKING:
    from cfs.tree.entries import StateImage
    from clusterd.admin.backup.access import Revived
    from clusterd.admin.backup.archive import Backup
    from clusterd.admin.backup.new_host import NewHost, OldArbiter
    from clusterd.client import Client
    from clusterd.state.node_paths import NodePaths

_SHOWN = 30
_PROXMOX_STARTS = (
    "Proxmox VE ignores the hold; if the original may be running, first run: "
    "systemctl mask pve-guests pve-ha-lrm pve-ha-crm pvescheduler"
)


def restore(context: CommandContext) -> int:
    from clusterd.admin import create
    from clusterd.state.node_paths import node_paths

    backup, by_passphrase = _read(context)
    into_cluster = bool(context["PATH"])
    try:
        with context.client() as client:
            into_cluster = into_cluster or not client.status()["cluster"].get("standalone")
            if into_cluster:
                return _restore_files(context, client, backup, check_origin(context, backup, by_passphrase, client))
    except NoDaemon as error:
        if into_cluster or error.reason == "silent" or any(context.options[name] for name in ("node", "lab")):
            raise
    place = node_paths(context["config"], context["state"], context.socket())
    place.check_permission()
    if (present := create.cluster_config(place)) is not None:
        text = f"this host is in the cluster {present.cluster_name}, but clusterd is not running"
        raise Conflict(text, "run clusterctl start, or clusterctl leave to give up this host's cluster")
    return _restore_cluster(context, place, backup, check_origin(context, backup, by_passphrase, None))


def _read(context: CommandContext) -> tuple[Backup, bool]:
    """Return the backup, and whether a passphrase has opened it."""
    from clusterd.admin.backup import archive, encryption

    if context["FILE"] == "-" and context["passphrase-file"] == "-":
        raise UsageError("standard input cannot contain both the backup and the passphrase")
    data = read_content(context["FILE"], archive.MAX_BYTES)
    if encryption.needs_passphrase(data):
        file = context["passphrase-file"]
        instead = "clusterctl restore BACKUP --passphrase-file"
        passphrase = read_secret(file) if file else prompt_secret("Passphrase of the backup", instead)
        if not passphrase:  # a forger could have used it
            raise UsageError("the passphrase is empty, but that of a backup never is")
        return archive.unpack(encryption.decrypt_with_passphrase(data, passphrase)), True
    if not context["identity"]:
        raise UsageError("the backup is encrypted for public keys", "add --identity FILE with one of the private keys")
    return archive.unpack(encryption.decrypt_with_key(data, context["identity"])), False


def _date(backup: Backup) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(backup.time))


# --- into the running cluster ----------------------------------------------------------------------------------------


def _restore_files(context: CommandContext, client: Client, backup: Backup, origin: Origin) -> int:
    from clusterd.admin.backup import access, restored_tree
    from clusterd.admin.files.restoring import Restoration, compare, current_entries, exclusion_reason, find_revived
    from clusterd.config import held_guests

    cluster = client.connect().cluster
    if backup.cluster != cluster and not context["other-cluster"]:
        text = f"the backup is from the cluster {backup.cluster}, but this is {cluster}"
        raise Conflict(text, "nothing was changed; to restore its files nevertheless, add --other-cluster")
    check_may_change(client)
    paths, entries = ["/".join(filter(None, path.split("/"))) for path in context["PATH"] or ()], backup.entries()
    for path in paths:
        if path not in entries:
            raise NotFound(f"{path} is not in the backup", "nothing was changed")
    chosen = [
        entry
        for path, entry in entries.items()
        if not paths or any(path == wanted or path.startswith(f"{wanted}/") for wanted in paths)
    ]
    current = current_entries(client)
    compared = {entry.path: compare(client, entry, current.get(entry.path)) for entry in chosen}
    skipped = {path: reason for path in compared if (reason := exclusion_reason(path, paths))}
    plan = {path: now for path, now in compared.items() if now != "same" and path not in skipped}
    rows = [{"path": path, "present": now} for path, now in plan.items()]
    held = restored_tree.find_guests(path for path, now in plan.items() if now == "missing")
    held = sorted({*held} - {*restored_tree.find_guests(current)})
    old = [path for path in skipped if compared[path] != "same"]
    revived = find_revived(entry for entry in chosen if entry.path in plan)
    answer: dict[str, Any] = {"cluster": cluster, "revision": backup.revision, "plan": rows, "entries": []}
    answer |= {"held_guests": held, "revived": revived, **origin.to_json()}
    answer["skipped"] = [{"path": path, "message": skipped[path]} for path in old]
    if not plan or context["dry-run"] or not context.json:
        lines = [f"{'replace' if now == 'other' else 'create'}  {printable(path)}" for path, now in plan.items()]
        lines += [f"skip     {printable(path)}: {skipped[path]}" for path in old]
        lines += [f"revive   {access.describe(one)}" for one in revived]
        if held:
            text = "they may be running elsewhere; if not, run `clusterctl guest release` afterwards"
            lines.append(f"hold     guests {join_first(held)}: {text}")
        lines = lines or ["the cluster has all these files already; nothing was changed"]
        context.print_answer(answer, lambda: "\n".join(lines))
        if not plan or context["dry-run"]:
            return 0
    question = f"Restore {len(plan)} of {len(chosen)} entries as of {_date(backup)}? (yes/no)"
    confirm_origin(context, origin)
    confirm(question, context["yes"])
    if held:
        client.mkdir(HELD_GUESTS, parents=True)
    for vmid in held:
        client.put(hold_path(vmid), held_guests.TEXT)
    done = Restoration([entry for entry in chosen if entry.path in plan], paths, overwrite=True)
    done.run(client, current)
    answer |= {"entries": done.rows, "revived": done.revived}
    context.print_answer(answer, lambda: "\n".join(map(printable, done.lines())))
    return done.status


# --- on a host without a cluster -------------------------------------------------------------------------------------


def _restore_cluster(context: CommandContext, place: NodePaths, backup: Backup, origin: Origin) -> int:
    from clusterd.admin import audit, discovery, leave, names, storages
    from clusterd.admin.backup import access, new_host, restored_tree
    from clusterd.admin.processes import service
    from clusterd.admin.undo import resume
    from clusterd.client import Client

    steps, held = Steps(context), restored_tree.find_guests(backup.files)
    host = new_host.plan_host(backup, _choose_node(context, backup), names.given_links(dict(context.values)))
    where = ", ".join(host.links.values())
    plan = f"this host becomes {host.name} ({where}), the only node of {backup.cluster}, as of {_date(backup)}"
    node = {"id": host.id, "name": host.name, "addresses": [*host.links.values()]}
    answer: dict[str, Any] = {"cluster": backup.cluster, "node": node, **origin.to_json()}
    revived, private = _find_access(new_host.check_restore(place, backup, host))
    answer |= {"revived": revived, "private_files": private, "omitted_settings": host.omitted}
    arbiter = new_host.old_arbiter(backup)
    answer |= {"arbiter": arbiter.host if arbiter else None, "held_guests": held, "next": _next_steps(arbiter, held)}
    _warn(steps, host, discovery.warn_of_same_name(backup.cluster, set(host.links.values())))
    for warning in (*service.find_obstacles(place), *_describe_limits(place, arbiter, held)):
        steps.warn(warning)
    for one in revived:
        steps.warn(f"the backup revives the {access.describe(one)}")
    if private:
        listed = _join_some(private)
        steps.warn(f"these private files, keys and rights return, even if they were revoked since: {listed}")
    if context["dry-run"]:
        answer |= {"dry_run": True, "text": host.config.decode(), "warnings": steps.warnings}
        context.print_answer(answer, lambda: printable(plan))
        return 0
    confirm_origin(context, origin)
    confirm(f"{plan[0].upper()}{plan[1:]}. Continue? (yes/no)", context["yes"])
    swap = resume.lock_host_files(place)  # held until this process exits
    leave.finish_leaving(place, steps)
    started = new_host.restore_host(place, swap, backup, host, steps)
    with Client(place.socket, name="clusterctl") as client:
        audit.log(client, f"cluster {backup.cluster} restored on {host.name} from a backup of {_date(backup)}")
    if origin.doubt:
        steps.warn("an unverified backup allows no storage on this host: see `clusterctl storage list`")
    else:
        storages.allow_configured(place, steps, steps.warn)
    answer |= {"pid": started.pid, "systemd": started.systemd, "warnings": steps.warnings, "steps": steps.done}
    text = "\n" + printable(f"Cluster {backup.cluster} is running with one node, {host.name}. Add the others:") + "\n"
    text += "  clusterctl join-token         on this host: create a one-time token\n"
    text += "  clusterctl add ADDR           on each other host; old members run clusterctl leave --alone first"
    if answer["next"]:
        text += "\n\nOnly when the original cluster is off for good:"
        text += "".join(f"\n  {printable(step['text'])}:\n    {printable(step['command'])}" for step in answer["next"])
    context.print_answer(answer, lambda: text)
    return 0


def _find_access(tree: StateImage) -> tuple[list[Revived], list[str]]:
    """Return the users and API tokens in a tree, and its other files that are not ordinary."""
    from clusterd.admin.backup import access
    from quorum.device.credentials import FORMER_PATH

    revived, others = [], []
    for path, entry in sorted(tree.entries.items()):
        if not (entry.is_directory or access.is_ordinary(path) or path == FORMER_PATH):
            found = access.find_revived({path: bytes(entry.data)})
            revived += found
            others += [] if found else [path]
    return revived, others


def _join_some(texts: Sequence[str]) -> str:
    more = f" and {len(texts) - _SHOWN} more (see --dry-run --json)" if len(texts) > _SHOWN else ""
    return ", ".join(text[:200] for text in texts[:_SHOWN]) + more


def _next_steps(arbiter: OldArbiter | None, held: list[int]) -> list[dict[str, str]]:
    """Return the commands with which the copy takes the original's place, each with its host and its purpose."""
    rows = []
    if arbiter and not arbiter.signed_by_hand:
        rows.append((arbiter.host, "clusterd-qnetd invite", f"on {arbiter.host}, create a new token"))
    if arbiter:
        rows.append(("here", arbiter.command, "on this host, take over the arbiter"))
    if held:
        rows.append(("here", "clusterctl guest release", "start the guests (only one: clusterctl guest start ID)"))
    return [{"host": host, "command": command, "text": text} for host, command, text in rows]


def _describe_limits(place: NodePaths, arbiter: OldArbiter | None, held: list[int]) -> Iterator[str]:
    """Yield a warning for each thing that the restored cluster does not take from the backup or from this host."""
    from clusterd.admin import create, guests
    from clusterd.host import proxmox

    if arbiter:
        yield f"the arbiter {arbiter.host} is left out, because the original cluster may still use it"
    if arbiter and arbiter.heuristics:
        yield "its heuristics are left out too; set them again after `clusterctl qdevice setup`"
    if held:
        yield f"these guests are held, because the original cluster may still run them: {join_first(held)}"
    if held and proxmox.is_installed():
        yield _PROXMOX_STARTS
    if create.standalone_config(place) and (own := guests.find_guests(place, create.node_names(place)).own):
        yield f"the files of this host's own guests are quarantined, which stops them: {join_first(own)}"


def _warn(steps: Steps, host: NewHost, same_name: str | None) -> None:
    from clusterd.admin import create

    if same_name:
        steps.warn(f"{same_name}; the old cluster may still be running")
    if host.lost:
        links = ", ".join(map(str, host.lost))
        steps.warn(f"link {links} is removed: this host has no address for it; see clusterctl link add")
    if host.omitted:
        text = "these settings are left out, because they could name paths or grant rights on this host"
        steps.warn(f"{text}: {_join_some(host.omitted)}; to set one again, use `clusterctl set KEY VALUE`")
    if create.host_name() != host.name:
        steps.warn(f"this host is named {create.host_name()}; run hostnamectl set-hostname {shlex.quote(host.name)}")


def _choose_node(context: CommandContext, backup: Backup) -> str:
    """Return the old node whose place this host takes.

    This is the one given, the one with this host's name, or the only one. Otherwise, ask.
    """
    from clusterd.admin import create
    from clusterd.admin.backup import new_host

    nodes, host = [*new_host.old_nodes(backup)], create.host_name()
    listed = printable(_join_some(nodes))
    name = context["as"] or (host if host in nodes else nodes[0] if len(nodes) == 1 else "")
    if not name and is_interactive():
        sys.stderr.write(f"This host is named {host}. Whose place does it take ({listed})? ")
        sys.stderr.flush()
        name = sys.stdin.readline().strip()
    if not nodes:
        raise Failed("the backup's configuration has no nodes")
    if name not in nodes:
        text = f"{name} is not a node in the backup" if name else f"this host's name, {host}, is not in the backup"
        raise UsageError(text, f"add --as with one of {listed}")
    return name
