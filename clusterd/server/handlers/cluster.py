"""Carries out cluster changes for local clients: expected votes, configuration, keys and manual recovery.

All changes are refused in local mode, while this node is leaving the cluster, and after its removal from the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cfs.errors import Conflict
from clusterd.config.outdated import REWRITE, why_outdated
from clusterd.config.reload import compare_configs
from clusterd.control.errors import ConfigRefused
from clusterd.control.responses.cluster import Confirmed, Reloaded, Rewritten
from clusterd.control.responses.recovery import Recovered, Recovery
from clusterd.control.responses.status import LogWritten, Quorum, Verification
from clusterd.reconfig.agreement import ChangeKind as ConfigKind
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.pending_changes import NO_TRIAL
from clusterd.server.handlers.recovery import ManualRecovery
from transport.errors import Refused

REFUSED = "this node runs in local mode, separate from its cluster: restart clusterd without --local first"
_POLL = 0.02
"""Polling interval in seconds while this node is not ready to validate a configuration."""


class Administration:
    """Carries out cluster changes for local clients.

    write_log: adds an entry to the cluster log.
    """

    def __init__(self, context: HandlerContext, write_log: Callable[[str, str, str, int, int], LogWritten]) -> None:
        self._context = context
        self._node = context.node
        self._driver = context.driver
        self._views = context.views
        self._pending = context.pending
        self._recovering = ManualRecovery(context, write_log)

    async def set_expected(self, votes: int, dry_run: bool = False) -> Quorum:
        """Set the expected votes and return the resulting quorum verdict.

        dry_run: only check the value, and return the current verdict.
        Raises BadArgument, NoQuorum, Refused, OutcomeUnknown.
        """
        self._in_cluster()
        if dry_run:
            self._node.votequorum.check_expected(votes)
            return self._views.quorum()
        expected = self._views.quorum()["votes"]["expected"]
        await self._pending.change_expected(
            votes, expected, lambda: self._driver.call_core(self._node.set_expected_votes, votes)
        )
        return self._views.quorum()

    def cancel_wait(self) -> None:
        """Stop waiting for the absent nodes that `wait_for_all` requires, so that the cluster can continue.

        Raises Refused.
        """
        self._in_cluster()
        self._driver.call_core(self._node.cancel_wait_for_all)

    async def reload(self, dry_run: bool = False) -> Reloaded:
        """Read the configuration file, and activate it on all members or on none.

        Raises ConfigRefused, listing all problems, if the configuration is rejected. Raises NoQuorum if this node has
        no quorum, and OutcomeUnknown if the result is uncertain.
        """
        self._in_cluster()
        text = self._context.host.read_config()
        if reason := why_outdated(text, self._node.active_config.config):
            refusal = f"{self._context.host.config_name} is outdated: {reason}; run `{REWRITE}` before you edit it"
            raise ConfigRefused(refusal, (refusal,))
        self._check_edit(text)
        return await self._preview(text) if dry_run else await self.activate(text)

    async def rewrite_config(self, dry_run: bool = False) -> Rewritten:
        """Replace this node's configuration file with the active configuration.

        This changes only the node's own file, so it also works without quorum and after a removal.
        Raises Refused in local mode, and ClusterError if the file cannot be written.
        """
        self._context.require_staying()
        if self._context.host.local:
            raise Refused(REFUSED)
        return await self._context.host.rewrite_config(dry_run)

    def _check_edit(self, text: bytes, rename: bool = False) -> None:
        """Check a configuration that a user has edited (see ActiveConfig.check_edit)."""
        if text != self._node.active_config.config.text:
            self._node.active_config.check_edit(text, self._context.host.config_name, rename)

    async def configure(self, text: bytes, version: int, dry_run: bool) -> Reloaded:
        """Activate a new configuration text that was derived from configuration `version`.

        dry_run: if True, only return what the text would change.
        Raises Conflict if `version` is no longer active. Can also raise the same errors as `reload`.
        """
        self._in_cluster()
        present = self._node.active_config.config
        if version != present.config_version:
            now = f"configuration version {present.config_version} is active now"
            raise Conflict(f"{now}, but this change is based on version {version}")
        # Clients received the text with invalid UTF-8 replaced, for example in comments. Restore the original lines.
        kept = {line.decode("utf-8", "replace").encode(): line for line in present.text.split(b"\n")}
        text = b"\n".join(kept.get(line, line) for line in text.split(b"\n"))
        self._check_edit(text, rename=True)
        return await self._preview(text) if dry_run else await self.activate(text)

    async def _preview(self, text: bytes) -> Reloaded:
        """Return the changes that this configuration would make.

        Raises NoQuorum if this node has no quorum.
        Raises ConfigRefused, listing all objections, if the configuration would be rejected.
        """
        if text == self._node.active_config.config.text:
            version = self._node.active_config.config.config_version
            return {"config_version": version, "changed": [], "needs_restart": [], **NO_TRIAL}
        self._driver.call_core(self._node.require_quorum)
        while (reasons := self._node.agreement.find_objections(ConfigKind.CONFIG, text)) is None:
            await asyncio.sleep(_POLL)  # host names are being looked up, or a trial is ending
        if reasons:
            raise ConfigRefused(reasons[0], tuple(reasons))
        difference = self._node.active_config.compare_text(text)
        return {
            "config_version": self._node.active_config.config.config_version,
            "changed": list(difference.changed),
            "needs_restart": list(difference.needs_restart),
            **NO_TRIAL,
            "warnings": self._node.active_config.warnings(text),
        }

    async def activate(self, text: bytes) -> Reloaded:
        """Activate this configuration on all members. Raises ConfigRefused, NoQuorum, OutcomeUnknown."""
        before = self._node.active_config.config
        if text == before.text and self._node.agreement.is_active:
            return {"config_version": before.config_version, "changed": [], "needs_restart": [], **NO_TRIAL}
        difference = self._node.active_config.compare_text(text)
        warnings = self._node.active_config.warnings(text)
        await self._pending.run(lambda: self._driver.call_core(self._node.change_config, text))
        config = self._node.active_config.config
        if config is not before:  # `difference` may predate the lookup of its host names
            difference = compare_configs(before, config)
        spread = ["the other members now use this node's configuration"] if text == before.text else []
        return {
            "config_version": config.config_version,
            "changed": [*difference.changed, *spread],
            "needs_restart": list(difference.needs_restart),
            **self._pending.new_trial(),
            "warnings": warnings,
        }

    async def config_confirmed(self) -> Confirmed:
        """Wait until the configuration on trial, if any, is kept or rolled back. Raises NoQuorum."""
        self._context.require_staying()
        return await self._pending.trial_end()

    async def config_back(self, dry_run: bool = False) -> Reloaded:
        """Roll back the configuration change that is still unconfirmed.

        Raises Refused if there is no such change. Can also raise the same errors as `reload`.
        """
        self._in_cluster()
        text = self._node.trial_coordinator.rollback_text()
        return await self._preview(text) if dry_run else await self.activate(text)

    async def recovery(self) -> Recovery:
        """Return the information that an operator needs before recovering the cluster without a majority."""
        self._in_cluster()
        return await self._recovering.survey()

    async def recover(self, members: list[int], revision: int, who: str, pid: int) -> Recovered:
        """Recover the cluster with only the given members, abandoning all other nodes.

        The recovered cluster uses this node's tree, which must be at `revision`.
        Raises Conflict if the members or the revision have changed. Raises Refused if recovery is not allowed, and
        OutcomeUnknown if the result is uncertain.
        """
        self._in_cluster()
        return await self._recovering.run(members, revision, who, pid)

    async def verify_store(self) -> Verification:
        """Read this node's store back from disk, and repair it if necessary. Raises Refused."""
        return await self._context.host.verify_store()

    def stop_node(self, node: int, reason: str) -> None:
        """Ask a member to leave the cluster cleanly and stop its daemon. The member may be this node."""
        self._in_cluster()
        self._driver.call_core(self._node.request_stop, node, reason)

    async def rotate_key(self, dry_run: bool = False) -> Reloaded:
        """Replace the cluster key. Raises NoQuorum, Refused, OutcomeUnknown."""
        self._in_cluster()
        if dry_run:
            self._driver.call_core(self._node.require_quorum)
            try:
                self._node.active_config.check_rotation()
            except Refused as error:  # the same error as for a real rotation
                raise ConfigRefused(str(error), (str(error),)) from None
            key = self._node.endpoint.security.current_key
            version = self._node.active_config.config.config_version
            text = f"cluster key: generation {key.generation} would be replaced"
            return {"config_version": version, "changed": [text], "needs_restart": [], **NO_TRIAL}
        await self._pending.run(lambda: self._driver.call_core(self._node.rotate_key))
        key = self._node.endpoint.security.current_key
        return {
            "config_version": self._node.active_config.config.config_version,
            "changed": [f"cluster key: generation {key.generation} (fingerprint {key.fingerprint}) is in use"],
            "needs_restart": [],
            **NO_TRIAL,
        }

    def _in_cluster(self) -> None:
        self._context.require_staying()
        if self._context.host.local:
            raise Refused(REFUSED)
        if removed := self._views.removed:
            text = f"{removed['by']} removed this node from the cluster"
            raise Refused(f"{text}: run `clusterctl leave` to use this host on its own and keep its files")
