"""Creates or joins a cluster on behalf of the setup page.

The whole setup request arrives in `Order.secret`. The page's root process has already validated it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from clusterd.admin.cluster import create, join, join_info
from clusterd.admin.cluster.membership import NodeOptions
from clusterd.admin.shared.names import LinkAddress
from clusterd.auth import tokens
from clusterd.auth.password import find_weakness
from clusterd.client import Denied, UsageError
from clusterd.state.node_paths import node_paths
from clusterd.web.new_host.host_requests import Create, Join, read_request

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterd.admin.shared.report import Changes
    from clusterd.web.worker.job import Job


def set_up_host(job: Job) -> Changes:
    """Create or join a cluster as the setup page has requested, using this host's default file paths."""
    request, paths = read_request(job.order.secret.encode()), node_paths(None, None, job.client.path)
    assert isinstance(request, Create | Join)
    links = {link: LinkAddress(own.address, own.priority) for link, own in request.links.items()}
    node, dry_run = NodeOptions(links, None, None), request.dry_run
    if isinstance(request, Join):
        paths.check_permission()
        member = join_info.decode(request.member)
        member = member._replace(fingerprint=request.fingerprint or member.fingerprint)
        answers = _Answers(request)
        joined = join.join_cluster(paths, member, node, answers, force=request.force, dry_run=dry_run, report=job)
        state = "is already in" if not joined["changed"] else "would join" if dry_run else "is now a member of"
        job.note(f"{joined['node']['name']} {state} cluster {joined['cluster']}")
        return joined

    def get_password(known_names: Collection[str], is_new: bool) -> str:
        if request.password and (weakness := find_weakness(request.password, known_names)):
            raise UsageError(weakness, "use several random words or random characters")
        return request.password

    result = create.create_cluster(
        paths, request.name, node, get_password=get_password, choose_address=None, dry_run=dry_run, report=job
    )
    if result.get("exists"):
        del result["text"]  # the page's user may not read the configuration
    job.note(result.get("text") or f"Cluster {request.name} is running on {result['node']['name']}.")
    return result


@dataclass(frozen=True)
class _Answers:
    """Answers the prompts for joining a cluster (new_node.JoinQuestions) with the values from the setup form."""

    request: Join

    def get_secret(self, member: join_info.JoinInfo) -> tuple[str, str]:
        token = self.request.secret.strip().upper()
        return token if tokens.is_token(token) else self.request.secret, self.request.code

    def get_code(self, refusal: Denied) -> str:
        raise Denied(refusal.message, "enter the code from the authenticator app of `admin`") from None

    def trust_fingerprint(self, member: join_info.JoinInfo, fingerprint: str) -> bool:
        raise Denied(
            f"cannot verify the certificate of {member.address}: its fingerprint is {fingerprint}",
            "use an invitation, or enter the fingerprint that `clusterctl join-info` prints on that host",
        )
