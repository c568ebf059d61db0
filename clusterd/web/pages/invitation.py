"""Invites a new host: creates a one-time token, and shows the command for that host until it has joined."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.admin.cluster.join_info import format_member
from clusterd.auth.tokens import token_path
from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.status import Status
from clusterd.web.commands import Commands, caller_of
from clusterd.web.invitations import Invitation, Invitations
from clusterd.web.worker.messages import Order

FOLDER = "/invitations"


class InvitationPages:
    """Answers requests for invitations."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self._invitations = Invitations()

    async def create(self, request: Request, cluster: AsyncClient, status: Status) -> Response:
        (await cluster.connect()).check_change({})
        caller = await caller_of(request, cluster)
        port = request.scope["server"][1]  # that of this service, even if the browser uses a proxy
        made = await self._commands.ask(caller, Order("node invite", {"--port": str(port)}))
        invitation = Invitation(
            user=caller.name,
            token=made["token"],
            expires=made["expires"],
            address=format_member(made["address"], port),
            fingerprint=made["fingerprint"],
            join_info=made["join_info"],
            members=frozenset(node["id"] for node in status["nodes"]),
        )
        self._invitations.add(invitation)
        return RedirectResponse(f"{FOLDER}/{invitation.id}", 303)

    async def load(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any]:
        user = (await cluster.connect()).user
        invitation = self._invitations.find(request.path_params["id"], user)
        if invitation is None:
            return {"invitation": None, "valid": False, "new": []}
        return {
            "invitation": invitation,
            "valid": bool(invitation.token) and await _is_unused(cluster, invitation.token),
            "new": [node for node in status["nodes"] if node["id"] not in invitation.members],
        }


async def _is_unused(cluster: AsyncClient, token: str) -> bool:
    """Return True if no host has joined with this token. The change that adds a node also deletes the token."""
    try:
        await cluster.stat(token_path(token))
    except NotFound:
        return False
    return True
