"""Checks the password for adding nodes."""

from __future__ import annotations

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, ok, skipped, warning
from clusterd.control.hints import after_quorum
from clusterd.paths import JOIN_PASSWORD


def join_password(facts: NodeFacts) -> Result:
    """Check that the password was not set by an older version, which accepted weak ones.

    Only privileged users can check this.
    """
    from clusterd.auth import password
    from clusterd.client import ClientError, Denied, NotFound

    if facts.status is None:
        return skipped("no daemon")
    try:
        with facts.client() as client:
            file = client.cat(JOIN_PASSWORD)["data"]
    except NotFound:
        return ok("none; adding a node requires a one-time token")
    except Denied:
        return skipped("only root may read the password file")
    except ClientError as error:
        return skipped(error.message)
    if not password.was_checked(file):
        text = "the password for adding nodes was set by an older version, which accepted weak ones"
        advice = "Run `clusterctl password` to set a new one, or add --remove to use only one-time tokens"
        return warning(text, after_quorum(advice, facts.status))
    return ok("the password for adding nodes is not easy to guess")
