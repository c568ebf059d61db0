"""Sends generated requests to a real cluster's commands and tasks, and compares the answers with their schemas."""

from __future__ import annotations

from contextlib import closing

import pytest
import schemathesis
from hypothesis import given, settings
from schemathesis import Case, GenerationMode
from schemathesis.specs.openapi.checks import positive_data_acceptance

from clusterd.web.api.openapi import describe
from tests.clusterd.web.api.test_schemathesis import GENERATED
from tests.guests.site import Site, needs_qemu
from tests.guests.test_api import Api

pytestmark = [
    pytest.mark.full,
    needs_qemu,
    pytest.mark.timeout(1200),
    pytest.mark.filterwarnings("ignore:Unverified HTTPS request"),
]


def test_generated_requests(site: Site) -> None:
    """A valid request can be refused for reasons that a schema cannot express. No task may end in a traceback."""
    described = describe()
    schema = schemathesis.openapi.from_dict(described)
    with closing(Api(site, "generated")) as api:
        for path, methods in described["paths"].items():
            if path.startswith(("/commands/", "/tasks")):
                check_operation(api, schema[path][next(iter(methods))])


def check_operation(api: Api, operation: schemathesis.APIOperation) -> None:
    valid, invalid = (operation.as_strategy(generation_mode=mode) for mode in GenerationMode)

    @settings(GENERATED, max_examples=12)
    @given(valid | invalid)
    def check(case: Case) -> None:
        answer = case.call_and_validate(
            api.address("/api/v1"),
            headers={"Authorization": f"Bearer {api.token}"},
            excluded_checks=[positive_data_acceptance],
            verify=False,
        )
        if answer.status_code == 202:
            task = api.wait(answer.json()["id"])
            assert task["state"] in ("succeeded", "failed") and "Traceback" not in repr(task["log"]), task

    check()
