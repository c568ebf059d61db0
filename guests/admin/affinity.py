"""Sets and lists the rules for where guests run (guests/config/affinity.py)."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import TypedDict

from clusterd.client import AsyncClient, Conflict, NotFound, UsageError
from clusterd.paths import PLACEMENT_RULES, rule_path
from clusterd.text import label_list
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Change, File
from guests.config.affinity import Rule, Rules, parse_rule


class RuleRow(TypedDict):
    """The rules of a guest. broken: a sentence for each one that does not hold now."""

    id: int
    nodes: list[str]
    sites: list[str]
    together: list[int]
    apart: list[int]
    broken: list[str]


async def list_rules(cluster: AsyncClient, guests: Collection[int] = ()) -> list[RuleRow]:
    """Return the rules of these guests, or of all that have any."""
    rules, owners = await tree.read_rules(cluster), await tree.read_owners(cluster)
    by_name, rows = {node["name"]: node for node in (await cluster.nodes())["nodes"]}, list[RuleRow]()
    for vmid in sorted(rules.keys() & owners.keys() & set(guests or rules)):
        rule, owner = rules[vmid], owners[vmid]
        broken = [text for _, text in rules.objections(vmid, owner, owners)]
        if owner in by_name and not rule.allows(by_name[owner]):
            broken.insert(0, f"VM {vmid} is on {owner}, where its affinity rule does not allow it to start")
        together, apart = rules.partners(vmid, "together"), rules.partners(vmid, "apart")
        rows.append(
            {
                "id": vmid,
                "nodes": list(rule.nodes),
                "sites": list(rule.sites),
                "together": together,
                "apart": apart,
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
    """Add rules for guests, and warn of those that do not hold yet. No guest moves. Return True if any has changed.

    nodes, sites: replace the guests' restriction, unless both are empty.
    kind:         `together`, `apart` or ""; or `remove` to first remove all their rules.
    """
    cluster = session.cluster
    if len(set(guests)) < (least := 2 if kind in ("together", "apart") else 1):
        raise UsageError(
            f"name at least {'two guests' if least > 1 else 'one guest'}", "see `clusterctl guest rule --help`"
        )
    names = tuple(sorted({(await tree.require_node(cluster, name))["name"] for name in nodes}))
    if unknown := sorted(set(sites) - {node["site"] for node in (await cluster.nodes())["nodes"]}):
        raise NotFound(f"no node belongs to the site {unknown[0][:40]}", "run `clusterctl node set NODE --site NAME`")
    while True:
        for vmid in guests if kind != "remove" else ():
            await tree.require_guest(cluster, vmid)
        files, change = await tree.read_by_vmid(cluster, PLACEMENT_RULES), Change()
        rules = Rules({vmid: parse_rule(file.text) for vmid, file in files.items()})
        for vmid, rule in _edit(rules, guests, Rule(names, tuple(sites)), kind).items():
            if rule != rules[vmid] or vmid in guests:
                change.write(rule_path(vmid), files.get(vmid, File()), rule.text)
        with suppress(Conflict):
            await change.commit(cluster)
            break
        await tree.catch_up(cluster)
    outcome = "were changed" if change.parts else "are already set this way; nothing was changed"
    session.report(f"the affinity rules of {label_list('VM', guests)} {outcome}")
    for text in [text for row in await list_rules(cluster, guests) for text in row["broken"]][:10]:
        session.report.warn(text)
    return bool(change.parts)


def _edit(rules: Rules, guests: Collection[int], restriction: Rule, kind: str) -> Rules:
    edited = Rules()
    for vmid in {*rules, *guests}:
        others = set(guests) - {vmid} if vmid in guests else set()
        pairs = {name: set(rules.partners(vmid, name)) for name in ("together", "apart")}
        for name in pairs:
            if kind == "remove":
                pairs[name] = set() if vmid in guests else pairs[name] - set(guests)
            elif kind:
                pairs[name] = pairs[name] | others if name == kind else pairs[name] - others
        is_replaced = vmid in guests and (kind == "remove" or restriction != Rule())
        edited[vmid] = Rule(
            *(restriction if is_replaced else rules[vmid])[:2], *(tuple(sorted(one)) for one in pairs.values())
        )
    return edited
