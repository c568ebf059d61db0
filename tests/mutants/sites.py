"""Mutants of the token's route between sites, and of the prediction of which site may fail."""

from __future__ import annotations

from tests.mutants.mutant import Mutant

TOLERANCE = "clusterd/node/tolerance.py"

MUTANTS: list[Mutant] = [
    Mutant(
        "route-by-own-sites",
        "transport/totem/recovery.py",
        "commit.route",
        "plan_route(ctx, commit.members)",
        "L1",
        "Each member chooses the route by its own configuration.",
        also=(
            (
                "transport/totem/recovery.py",
                "\n\nclass Recovery:",
                "from transport.totem.route import choose_route\n"
                "def plan_route(ctx, members): return choose_route(members, ctx.sites)\nclass Recovery:",
            ),
        ),
        harness="story:test_nodes_that_disagree_follow_the_lowest",
    ),
    Mutant(
        "route-stays",
        "transport/totem/srp.py",
        "            self._membership.gather_if_route_differs(now)\n",
        "            pass\n",
        "O7",
        "A changed site has no effect until the next change of the membership.",
        harness="story:test_a_changed_site_changes_the_route_without_a_loss",
    ),
    Mutant(
        "rollback-on-the-broken-route",
        "clusterd/reconfig/trial_coordinator.py",
        "self._use_sites(previous.config, now)",
        "pass",
        "A5",
        "The rollback of sites needs a ring with the route that they have made too long.",
        harness="story:test_sites_that_break_the_ring_are_rolled_back",
    ),
    Mutant(
        "route-by-id",
        "transport/totem/route.py",
        "crossings <= len(groups)",
        "crossings <= 2 * len(groups)",
        "O7",
        "The order of the ids is kept although it enters a site twice.",
        where=lambda plan: plan.sites.places.startswith("ABAB"),
    ),
    Mutant(
        "site-by-its-votes",
        TOLERANCE,
        "len(lost) <= count or self.obstacle(lost) is None",
        "len(lost) <= count or self.obstacle(lost) is not Obstacle.VOTES",
        "T1",
        "A site may fail according to `status` if enough votes remain.",
        harness="story:test_a_room_may_not_fail_if_only_it_reaches_the_arbiter",
    ),
    Mutant(
        "no-site-is-a-safe-place",
        TOLERANCE,
        "{tuple(nodes), (*nodes, *anywhere)}",
        "{tuple(nodes)}",
        "T1",
        "A node without a site is expected to survive the failure of every site.",
        harness="story:test_a_node_without_a_site_may_be_in_either_room",
    ),
]
