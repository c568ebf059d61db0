"""The published description of the API, for programs and people."""

from __future__ import annotations

import re

from clusterd.control.requests import OPERATIONS
from clusterd.web.api.commands import method_of, path_of
from clusterd.web.offered.table import api_commands
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.api.conftest import Program
from tests.clusterd.web.browser import Browser


def test_the_description_needs_no_login(node: ServedNode):
    """It contains nothing of this cluster, and programs that read it often cannot log in."""
    described = Program(node.path, "nobody").get("/api/v1/openapi.json").json()
    listed = {f"{method.upper()} {path}" for path, methods in described["paths"].items() for method in methods}
    commands = {f"{method_of(one)} {path_of(one)}" for one in api_commands().values()}
    assert listed == {operation.http for operation in OPERATIONS.values()} - {""} | commands


def test_fields_are_described_where_they_are_listed(admin: Program):
    schemas = admin.get("/api/v1/openapi.json").json()["components"]["schemas"]
    assert schemas["Quorum"]["properties"]["reason"]["description"] == (
        "Why the node is or is not quorate, in one sentence."
    )


def test_the_reference_shows_each_operation_with_an_example(node: ServedNode):
    page = Browser(node.path).get("/api/v1/").text
    count = len([one for one in OPERATIONS.values() if one.http]) + len(api_commands())
    assert page.count("<details") == count == page.count("<pre>curl")
    assert "-X PUT --json &#39;{&#34;votes&#34;: 3}&#39; https://10.0.0.1:8006/api/v1/expected" in page


def test_all_links_of_the_reference_lead_to_a_type(node: ServedNode):
    page = Browser(node.path).get("/api/v1/").text
    assert set(re.findall(r'href="#(\w+)"', page)) - {"main"} <= set(re.findall(r'id="(\w+)"', page))
