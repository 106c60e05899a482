"""Let a requester use the charts that they opened at another gateway.

A read by id and a search without a patient look in the requester's open charts, which are in one gateway's memory. Each
gateway therefore records in the database which charts it has opened for whom. If another gateway needs such a chart, it
opens the chart itself, with its own access decision. No record or key passes between gateways.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from consilium.database import Database
from consilium.database.leases import new_holder
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.shared import rows
from consilium.gateway.shared.schema import OPEN_CHARTS, SCHEMA
from consilium.ledger.errors import Refused

RECALLED_MAX: Final = 64
"""One request opens at most this many of the charts that are open elsewhere, newest first."""
RECORD_TIMEOUT_S: Final = 2.0
NOT_OPENED: Final = frozenset({"accounting.denied", "gateway.denied", "gateway.ended"})

_log = structlog.get_logger("gateway")


class SharedCharts:
    """Implements `Charts` with a gateway's own cache, and records what it opens. The constructor blocks.

    `kind` separates the caches of one gateway, such as those of charts and of accountings.
    """

    def __init__(self, database: Database, kind: str, cache: Charts, clock_ms: Callable[[], int]) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._kind = kind
        self._cache = cache
        self._clock_ms = clock_ms
        self._gateway = new_holder()
        self._handled: dict[tuple[bytes, bytes], int] = {}
        """For each requester and patient, the expiry of the newest chart that this gateway has recorded or recalled."""

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Open a chart as the cache does."""
        chart = await self._cache.open(asker, patient)
        await self.record(asker, [chart])
        return chart

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts as the cache does."""
        charts = await self._cache.open_many(asker, patients)
        await self.record(asker, charts)
        return charts

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        """Return the requester's charts at this gateway."""
        return self._cache.opened(asker)

    async def recall(self, asker: FhirRequester, is_enough: Callable[[OpenChart], bool]) -> None:
        """Open the charts that the requester has open at other gateways, until one of them `is_enough`.

        Each is tried once, so a refusal is logged once, and the gateways do not keep a chart open for each other.
        """
        requester = self._requester(asker)
        for patient, until_ms in await self._database.query(self._elsewhere, requester, asker.patient):
            if self._handled.get((requester, patient), 0) >= until_ms:
                continue
            chart = None
            try:
                chart = await self._cache.open(asker, patient)
            except Refused as refusal:
                if refusal.code not in NOT_OPENED:
                    raise
            self._handled[requester, patient] = until_ms
            if chart is not None and is_enough(chart):
                return

    async def sweep(self) -> None:
        """Forget the charts that have expired."""
        now_ms = self._clock_ms()
        self._handled = {key: until_ms for key, until_ms in self._handled.items() if until_ms > now_ms}
        await self._database.run(rows.delete_expired, self._database, OPEN_CHARTS, now_ms)

    async def record(self, asker: FhirRequester, charts: Sequence[OpenChart]) -> None:
        """Record newly opened charts. A failure does not fail the read, because this gateway has the chart."""
        requester = self._requester(asker)
        new = {
            one.patient: one.until_ms
            for one in charts
            if self._handled.get((requester, one.patient), 0) < one.until_ms
        }
        if not new:
            return
        with contextlib.suppress(TimeoutError):
            try:
                async with asyncio.timeout(RECORD_TIMEOUT_S):
                    await self._database.run(self._save, requester, new)
            except Refused as refusal:
                _log.warning("gateway.refused", code=refusal.code, detail=refusal.detail)
            else:
                self._handled.update({(requester, patient): until_ms for patient, until_ms in new.items()})

    def _save(self, requester: bytes, charts: dict[bytes, int]) -> None:
        with self._database.write() as transaction:
            for patient, until_ms in charts.items():
                ref = self._database.patient_ref(patient)
                row = {
                    "requester": requester,
                    "patient": ref,
                    "gateway": self._gateway,
                    "value": transaction.encrypt(ref, patient),
                    "until_ms": until_ms,
                }
                transaction.upsert(OPEN_CHARTS, row)

    def _elsewhere(self, requester: bytes, only: bytes | None) -> list[tuple[bytes, int]]:
        others = OPEN_CHARTS.select().where(
            OPEN_CHARTS.c.requester == requester,
            OPEN_CHARTS.c.gateway != self._gateway,
            OPEN_CHARTS.c.until_ms > self._clock_ms(),
        )
        if only is not None:
            others = others.where(OPEN_CHARTS.c.patient == self._database.patient_ref(only))
        with self._database.read() as transaction:
            found = transaction.execute(
                others.order_by(OPEN_CHARTS.c.until_ms.desc()).limit(RECALLED_MAX)
            ).all()
            transaction.load_keys([row.patient for row in found])
            return [(transaction.decrypt(row.value), row.until_ms) for row in found]

    def _requester(self, asker: FhirRequester) -> bytes:
        identity, purpose, application = asker.whose
        return self._database.lookup("gateway.requester", self._kind, identity, purpose, application or b"")


def containing(kind: str, identifier: str) -> Callable[[OpenChart], bool]:
    """Return the test for a chart that has a resource."""
    return lambda chart: chart.find(kind, identifier) is not None


async def opened_anywhere(
    charts: Charts, asker: FhirRequester, is_enough: Callable[[OpenChart], bool] = lambda chart: False
) -> list[OpenChart]:
    """Return the requester's open charts. Unless one of them `is_enough`, add those that are open at other gateways."""
    if isinstance(charts, SharedCharts) and not any(map(is_enough, charts.opened(asker))):
        await charts.recall(asker, is_enough)
    return charts.opened(asker)
