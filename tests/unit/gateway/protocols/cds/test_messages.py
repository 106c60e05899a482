"""CDS Hooks feedback in the forms that the specification and Epic's guide show."""

import msgspec
import pytest

from consilium.gateway.protocols.cds.messages import Coding, Outcome, OverrideReason

REASON = {"reason": {"code": "tolerated"}, "userComment": "Last year"}


@pytest.mark.parametrize(
    "members",
    [
        {"overrideReason": REASON},
        {"overrideReasons": REASON},
        {"overrideReasons": [{"reason": REASON["reason"]}, {"userComment": "Last year"}]},
        {"overrideReason": REASON, "overrideReasons": REASON},
    ],
)
def test_an_override_reason_is_read_under_both_names(members):
    outcome = {"card": "c", "outcome": "overridden", "outcomeTimestamp": "2026-05-04T10:00:00Z", **members}
    assert msgspec.convert(outcome, Outcome).override_reason == OverrideReason(
        Coding("tolerated"), "Last year"
    )
