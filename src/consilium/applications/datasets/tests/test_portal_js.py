"""The portal tells a patient whether her consents permit an institution's research."""

import json
from pathlib import Path

import pytest

from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

PERMIT = {
    "standing": "active",
    "grantee": "north",
    "effect": "permit",
    "purposes": ["HRESCH"],
    "compartments": ["general"],
}
DENIAL = PERMIT | {"effect": "deny", "purposes": None, "compartments": None}


@pytest.mark.parametrize(
    ("changes", "is_permitted"),
    [
        ({}, False),
        ({"compartments": ["general"]}, False),
        ({"compartments": ["hiv"]}, True),
        ({"grantee": "receptionist"}, True),
        ({"purposes": ["TREAT"]}, True),
    ],
)
def test_a_denial_without_purposes_covers_research(changes, is_permitted, run_node, web_packages):
    script = str(Path(__file__).with_name("portal.mjs"))
    assert json.loads(run_node(script, given=json.dumps([PERMIT, DENIAL | changes]))) is is_permitted
