"""Sends generated requests to every operation, and compares the responses with the published description."""

from __future__ import annotations

from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis import Case, GenerationMode
from schemathesis.specs.openapi.checks import positive_data_acceptance

from clusterd.control.requests import OPERATIONS
from clusterd.web.api.openapi import BASE, describe
from tests.clusterd.web.api.conftest import Program
from tests.clusterd.web.browser import ORIGIN

DESCRIPTION = describe()
ANSWERED = [operation.http for operation in OPERATIONS.values() if operation.http and not operation.stream]
GENERATED = settings(
    max_examples=8,
    phases=[Phase.generate],
    derandomize=True,
    database=None,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)


@pytest.mark.full
@pytest.mark.parametrize("http", ANSWERED)
def test_generated_requests(admin: Program, http: str):
    """Valid requests can be refused for reasons that a schema cannot express, such as a missing directory."""
    method, path = http.split()
    schema = schemathesis.openapi.from_dict(DESCRIPTION)
    schema.app = admin.app
    operation = schema[path][method]
    valid, invalid = (operation.as_strategy(generation_mode=mode) for mode in GenerationMode)

    @GENERATED
    @given(valid | invalid)
    def check(case: Case) -> None:
        for arguments in (case.query, case.body):
            _wait_long_enough(arguments)
        case.call_and_validate(
            f"{ORIGIN}{BASE}",
            headers={"Authorization": "Bearer admin:secret"},
            excluded_checks=[positive_data_acceptance],
        )

    check()


def _wait_long_enough(arguments: Any) -> None:
    """Replace a timeout that is too short for any answer."""
    if isinstance(arguments, dict) and isinstance(arguments.get("timeout"), float) and 0 < arguments["timeout"] < 1:
        arguments["timeout"] = 1.0
