"""A role that excludes only sensitive categories can still judge ordinary care."""

from types import SimpleNamespace

import pytest

from consilium.appkit.policy.access import Access
from consilium.appkit.policy.roles import RoleDefinition, Rule
from consilium.gateway.shared.gate.role_limits import RoleScopes
from consilium.gateway.shared.gate.token_limits import may_read_all, may_read_general


@pytest.mark.parametrize(
    ("category", "is_token_restricted", "expected"),
    [("general", False, True), ("general", True, False), ("hiv", False, False)],
)
def test_general_records_are_complete_only_if_the_role_and_the_token_allow_them(
    category, is_token_restricted, expected
):
    role = RoleDefinition("Nurse", ("TREAT",), (Rule(("read",), categories=(category,)),))
    token = SimpleNamespace(may=lambda *_: True, restricts=lambda _: is_token_restricted)
    requester = SimpleNamespace(scopes=RoleScopes(token, Access((("nurse", role),))))
    assert not may_read_all(requester, "Observation")
    assert may_read_general(requester, "Observation") is expected
