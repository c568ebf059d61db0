"""`doctor` tells clusters with a group in `uidgid` what it can no longer do."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from clusterd.admin.doctor import group
from tests.clusterd.admin.doctor.rows import shown
from tests.clusterd.config.samples import three


def test_only_a_cluster_with_a_group_gets_the_finding():
    configs = three(), three() + "uidgid {\n gid: admins\n}\n"
    without, found = (group.rights(cast(Any, SimpleNamespace(active_text=config))) for config in configs)
    assert without is None
    assert found is not None and "members of admins" in shown(found)["message"] and "sudo" in shown(found)["advice"]
