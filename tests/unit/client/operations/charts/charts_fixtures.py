"""Fixtures and sample data that `test_charts.py` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from consilium.client.operations.charts import access
from consilium.client.operations.charts.access import Asked, Fetched, Opened, Withheld
from consilium.contracts.access.access import Decision, Verdict
from consilium.ledger.errors import Refused

IDS = [number.to_bytes(16, "big") for number in range(600)]


class Custody:
    """Decides and releases as a test wants: `releases_max` records at a time, none of `denied`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[int] = []
        self.compartments_asked = 0
        self.askers: list[tuple[bytes | None, bool]] = []
        self.releases_max = 1_000
        self.denied: frozenset[bytes] = frozenset()
        self.broken: dict[bytes, str] = {}
        """Records that cannot be opened, with the code that a custodian or the reader's own check gives for them."""
        monkeypatch.setattr(access, "request", self._request)
        monkeypatch.setattr(access, "collect", self._collect)

    async def _request(
        self,
        session: Any,
        purpose: str,
        *,
        record_ids: Sequence[bytes] | None = None,
        compartments: Sequence[bytes] | None = None,
        application: bytes | None = None,
        automated: bool = False,
    ) -> Asked:
        self.askers.append((application, automated))
        named = list(record_ids or [])
        self.asked.append(len(named))
        self.compartments_asked += len(compartments or [])
        allow = not self.denied & {*named} and bool(named)
        verdict = Verdict(
            patient=bytes(16),
            compartment=bytes(16),
            also=[],
            epoch=0,
            records=named or None,
            allow=allow,
            basis="consent",
            ground=None,
            obligations=[],
            valid_until=0,
        )
        decision = Decision(1, bytes(16), None, bytes(32), purpose, 0, bytes(32), [verdict])
        return Asked(bytes(32), 1, decision, None)  # type: ignore[arg-type]

    async def _collect(
        self,
        session: Any,
        asked: Asked,
        custodian: Any,
        *,
        envelope_bytes_max: int | None,
    ) -> Fetched:
        await asyncio.sleep(0)
        named = asked.decision.verdicts[0].records or []
        if len(named) > self.releases_max:
            raise Refused("custodian.release_too_large")
        for record in named:
            if self.broken.get(record, "").startswith("whole "):
                raise Refused(self.broken[record].removeprefix("whole "), record.hex())
        opened = [Opened(record, record, None) for record in named if record not in self.broken]  # type: ignore[arg-type]
        withheld = [
            Withheld(0, record, Refused(self.broken[record])) for record in named if record in self.broken
        ]
        return Fetched(tuple(opened), tuple(withheld))
