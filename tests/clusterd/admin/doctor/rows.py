"""Shows the result of a single check as `doctor --json` does."""

from typing import Any

from clusterd.admin.doctor.result import Result
from clusterd.admin.doctor.run import to_row


def shown(found: Result | None) -> dict[str, Any]:
    assert found is not None
    return to_row("test", found)


def state_and_message(found: Result | None) -> tuple[str | None, str]:
    row = shown(found)
    return row["state"], row["message"]
