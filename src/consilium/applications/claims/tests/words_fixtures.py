"""Fixtures and sample data that `test_words.py` shares with other test modules."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from consilium.applications.claims.contract import Claim
from consilium.contracts.kernel.calendar import DAY_MS

SENT_MS = int(datetime(2026, 3, 2, 15, tzinfo=UTC).timestamp() * 1000)


def state(now: str = "open", **other: Any) -> Claim:
    """What the ledger says of a claim that was sent on 2 March."""
    known: dict[str, Any] = {
        "provider": b"c" * 16,
        "payer": b"p" * 16,
        "use": "claim",
        "state": now,
        "owed": False,
        "key": b"k" * 32,
        "text": b"t" * 32,
        "reply": None,
        "appeal": None,
        "submitted_ms": SENT_MS,
        "answer_by": SENT_MS + 30 * DAY_MS,
        "appealed": None,
        "lines": [],
        "uses": [],
        "granted": [],
        "used": [],
        "evidence": None,
        "until_ms": SENT_MS + 400 * DAY_MS,
    }
    return Claim(**known | other)
