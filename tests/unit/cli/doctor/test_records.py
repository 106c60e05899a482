"""The doctor and the status line report a shortfall of replication once it is overdue."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from consilium.cli.doctor import records
from consilium.cli.node.commands import summary

NOTE = "2 envelopes are missing or damaged on this node"


@pytest.mark.parametrize("overdue", [False, True])
def test_only_an_overdue_shortfall_is_reported(overdue: bool) -> None:
    status = {"name": "west", "height": 3, "validators": [], "healthy": True}
    node: Any = SimpleNamespace(status=status | {"replication": {"overdue": overdue, "note": NOTE}})
    found = [(one.code, one.detail) for one in records.replication(node)]
    assert found == [("records.under_replicated", NOTE)] * overdue
    assert summary(node.status).endswith(NOTE) == overdue


def test_the_status_line_reports_missing_key_shares() -> None:
    status = {"name": "west", "height": 3, "validators": [], "healthy": True}
    warning = "9 key shares are missing"
    assert summary(status | {"repair": {"warning": warning}}).endswith(f"healthy; {warning}")
