"""The doctor and the status line report a shortfall of replication once it is overdue."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.cli.doctor import examination, network, records
from consilium.cli.doctor.finding import Check, Finding
from consilium.cli.node.commands import summary

NOTE = "2 envelopes are missing or damaged on this node"


@pytest.mark.parametrize("overdue", [False, True])
def test_under_replication_is_reported_only_once_it_is_overdue(overdue: bool) -> None:
    status = {"name": "west", "height": 3, "validators": [], "healthy": True}
    node: Any = SimpleNamespace(status=status | {"replication": {"overdue": overdue, "note": NOTE}})
    found = [(one.code, one.detail) for one in records.replication(node)]
    assert found == [("records.under_replicated", NOTE)] * overdue
    assert summary(node.status).endswith(NOTE) == overdue


def test_the_status_line_reports_missing_key_shares() -> None:
    status = {"name": "west", "height": 3, "validators": [], "healthy": True}
    warning = "9 key shares are missing"
    assert summary(status | {"repair": {"warning": warning}}).endswith(f"healthy; {warning}")


def test_doctor_reports_both_a_pending_key_share_repair_and_an_unreachable_peer(monkeypatch) -> None:
    def peer_is_away(_):
        yield Finding("peer.away", "south")

    kept = [one for one in examination.CHECKS if one.function in (network.components, records.shares)]
    stand_ins = [
        replace(one, after=tuple(peer_is_away if look is network.peers else look for look in one.after))
        for one in kept
    ]
    monkeypatch.setattr(examination, "CHECKS", [Check(peer_is_away, ()), *stand_ins])
    warning = "9 key shares are missing: too few custodians are connected"
    config = SimpleNamespace(node=SimpleNamespace(is_remote=False))
    node: Any = SimpleNamespace(folder=Path(), config=config, status={"repair": {"warning": warning}})
    found = [(one.code, one.detail) for one in examination.examine(node)]
    assert found == [("peer.away", "south"), ("custody.repair_pending", warning)]


@pytest.mark.parametrize(
    ("section", "count"),
    [
        ({"migrating": ["vault"], "old_versions": 0}, 0),
        ({"problems": {"vault": "store.full"}}, 1),
        ({"old_versions": 3, "damaged_objects": 1, "damaged_rows": 1}, 3),
    ],
)
def test_a_blocked_encryption_and_old_copies_are_reported(section: dict[str, Any], count: int) -> None:
    node: Any = SimpleNamespace(status={"storage_encryption": section})
    assert [finding.code for finding in records.encryption(node)] == ["vault.exposed"] * count
