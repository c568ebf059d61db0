"""Sets and lists the affinity rules, which say where guests run (guests/config/affinity.py)."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, Conflict, NotFound, UsageError
from clusterd.paths import AFFINITY_RULES, rule_path
from clusterd.text import label_list
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Change, File
from guests.config.affinity import Rule, Rules, parse_rule

_PARTNER_KINDS = ("together", "apart")
_MAX_WARNINGS = 10  # about broken rules


class RuleRow(TypedDict):
    """The affinity rules of a guest. broken: a sentence for each rule that does not hold now."""

    id: int
    nodes: list[str]
    sites: list[str]
    together: list[int]
    apart: list[int]
    broken: list[str]


async def list_rules(cluster: AsyncClient, guests: Collection[int] = ()) -> list[RuleRow]:
    """Return the affinity rules of these guests, or of all guests that have any."""
    rules = await tree.read_rules(cluster)
    owners = await tree.read_owners(cluster)
    nodes = {node["name"]: node for node in (await cluster.nodes())["nodes"]}
    wanted = set(guests or rules)

    rows: list[RuleRow] = []
    for vmid in sorted(rules.keys() & owners.keys() & wanted):
        rule = rules[vmid]
        owner = owners[vmid]
        broken = [text for _, text in rules.objections(vmid, owner, owners)]
        if owner in nodes and not rule.allows(nodes[owner]):
            broken.insert(0, f"VM {vmid} is on {owner}, where its affinity rule does not allow it to start")
        rows.append(
            {
                "id": vmid,
                "nodes": list(rule.nodes),
                "sites": list(rule.sites),
                "together": rules.partners(vmid, "together"),
                "apart": rules.partners(vmid, "apart"),
                "broken": broken,
            }
        )
    return rows


async def set_rule(
    session: Session,
    guests: Sequence[int],
    nodes: Sequence[str],
    sites: Sequence[str],
    kind: str,
) -> bool:
    """Add affinity rules for guests, and warn of those that do not hold yet. Return True if any rule has changed.

    No guest is migrated. Raises UsageError for too few guests, and NotFound for an unknown guest, node or site.

    nodes, sites: replace the guests' restriction, unless both are empty.
    kind:         `together`, `apart` or ""; or `remove` to first remove all their rules.
    """
    min_guests = 2 if kind in _PARTNER_KINDS else 1
    if len(set(guests)) < min_guests:
        needed = "two guests" if min_guests > 1 else "one guest"
        raise UsageError(f"name at least {needed}", "see `clusterctl guest rule --help`")

    restriction = await _build_restriction(session.cluster, nodes, sites)
    changed = await _write_rules(session.cluster, guests, restriction, kind)
    outcome = "were changed" if changed else "are already set this way; nothing was changed"
    session.report(f"the affinity rules of {label_list('VM', guests)} {outcome}")

    rows = await list_rules(session.cluster, guests)
    broken = [text for row in rows for text in row["broken"]]
    for text in broken[:_MAX_WARNINGS]:
        session.report.warn(text)
    return changed


async def _build_restriction(cluster: AsyncClient, nodes: Sequence[str], sites: Sequence[str]) -> Rule:
    """Return a rule that allows only these nodes and sites. Raises NotFound if one of them does not exist."""
    names = set()
    for name in nodes:
        node = await tree.require_node(cluster, name)
        names.add(node["name"])

    known_sites = {node["site"] for node in (await cluster.nodes())["nodes"]}
    if unknown := sorted(set(sites) - known_sites):
        raise NotFound(f"no node belongs to the site {unknown[0][:40]}", "run `clusterctl node set NODE --site NAME`")
    return Rule(nodes=tuple(sorted(names)), sites=tuple(sites))


async def _write_rules(cluster: AsyncClient, guests: Sequence[int], restriction: Rule, kind: str) -> bool:
    """Store the result of `_edit` in one transaction. Return True if any file has changed."""
    while True:
        if kind != "remove":
            for vmid in guests:
                await tree.require_guest(cluster, vmid)

        files = await tree.read_by_vmid(cluster, AFFINITY_RULES)
        rules = Rules({vmid: parse_rule(file.text) for vmid, file in files.items()})
        change = Change()
        for vmid, rule in _edit(rules, guests, restriction, kind).items():
            if rule != rules[vmid] or vmid in guests:
                change.write(rule_path(vmid), files.get(vmid, File()), rule.text)

        with suppress(Conflict):
            await change.commit(cluster)
            return bool(change.parts)
        await tree.catch_up(cluster)


def _edit(rules: Rules, guests: Collection[int], restriction: Rule, kind: str) -> Rules:
    """Return the rules of all guests as they are after `set_rule`."""
    replaces_restriction = kind == "remove" or restriction != Rule()
    edited = Rules()
    for vmid in {*rules, *guests}:
        allowed = restriction if vmid in guests and replaces_restriction else rules[vmid]
        together = _edit_partners(rules, vmid, "together", guests, kind)
        apart = _edit_partners(rules, vmid, "apart", guests, kind)
        edited[vmid] = Rule(allowed.nodes, allowed.sites, tuple(sorted(together)), tuple(sorted(apart)))
    return edited


def _edit_partners(rules: Rules, vmid: int, partner_kind: str, guests: Collection[int], kind: str) -> set[int]:
    """Return a guest's partners of `partner_kind`, after a rule of `kind` has been set for `guests`."""
    partners = set(rules.partners(vmid, partner_kind))
    if kind == "remove":
        return set() if vmid in guests else partners - set(guests)
    if not kind or vmid not in guests:
        return partners

    # Two guests cannot be both together and apart, so the new rule replaces the opposite one.
    others = set(guests) - {vmid}
    return partners | others if partner_kind == kind else partners - others
