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
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import Charts, OpenChart, keep_open
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import OPEN_CHARTS, SCHEMA
from consilium.ledger.errors import Refused

RECALLED_MAX: Final = 64
"""The maximum number of charts that one request reopens here because the requester has them open at another gateway.
The newest come first.
"""
RECORD_TIMEOUT_S: Final = 2.0
NOT_OPENED: Final = frozenset(
    {"accounting.denied", "gateway.denied", "gateway.ended", "gateway.reason_required"}
)

_log = structlog.get_logger("gateway")


class SharedCharts:
    """Implements `Charts` with a gateway's own cache, and records what it opens. The constructor blocks.

    `cache_name` separates the caches of one gateway, such as those of charts and of accountings.
    """

    def __init__(
        self, database: Database, cache_name: str, cache: Charts, clock_ms: Callable[[], int]
    ) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._cache_name = cache_name
        self._cache = cache
        self._clock_ms = clock_ms
        self._gateway = new_holder()
        self._handled_until_ms: dict[tuple[bytes, bytes], int] = {}
        """For each requester and patient, the expiry of the newest chart that this gateway has registered in the
        database, or has reopened from another gateway's entry.
        """

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Open a chart through the cache, and record in the database that this gateway has it open."""
        chart = await self._cache.open(requester, patient)
        await self.record(requester, [chart])
        return chart

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts through the cache, and record in the database that this gateway has them open."""
        charts = await self._cache.open_many(requester, patients)
        await self.record(requester, charts)
        return charts

    async def keep(self, requester: FhirRequester, patient: bytes) -> OpenChart | None:
        """Apply `keep_open` to the cache, and record in the database that this gateway has the chart open."""
        if (chart := await keep_open(self._cache, requester, patient)) is not None:
            await self.record(requester, [chart])
        return chart

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return the requester's charts at this gateway."""
        return self._cache.opened(requester)

    def holding(self, requester: FhirRequester, resource_type: str, resource_id: str) -> OpenChart | None:
        """Return the requester's chart at this gateway that holds a resource, or None."""
        return chart_holding(self._cache, requester, resource_type, resource_id)

    async def recall(self, requester: FhirRequester, is_enough: Callable[[OpenChart], bool]) -> None:
        """Open the charts that the requester has open at other gateways, until `is_enough` accepts one of them.

        Each chart is tried only once. A denial is therefore logged once, and two gateways cannot keep renewing a chart
        for each other.
        """
        requester_key = self._requester_key(requester)
        for patient, until_ms in await self._database.query(
            self._find_open_elsewhere, requester_key, requester.patient
        ):
            if self._handled_until_ms.get((requester_key, patient), 0) >= until_ms:
                continue
            chart = None
            try:
                chart = await self._cache.open(requester, patient)
            except Refused as refusal:
                if refusal.code not in NOT_OPENED:
                    raise
            self._handled_until_ms[requester_key, patient] = until_ms
            if chart is not None and is_enough(chart):
                return

    async def sweep(self) -> None:
        """Forget the charts that have expired."""
        now_ms = self._clock_ms()
        self._handled_until_ms = {
            key: until_ms for key, until_ms in self._handled_until_ms.items() if until_ms > now_ms
        }
        await self._database.run(rows.delete_expired, self._database, OPEN_CHARTS, now_ms)

    async def record(self, requester: FhirRequester, charts: Sequence[OpenChart]) -> None:
        """Register newly opened charts in the database for the other gateways. A failure does not fail the read,
        because this gateway has the chart.
        """
        requester_key = self._requester_key(requester)
        expiry_by_patient = {
            chart.patient: chart.until_ms
            for chart in charts
            if self._handled_until_ms.get((requester_key, chart.patient), 0) < chart.until_ms
        }
        if not expiry_by_patient or requester.is_locating:
            return
        with contextlib.suppress(TimeoutError):
            try:
                async with asyncio.timeout(RECORD_TIMEOUT_S):
                    await self._database.run(self._save, requester_key, expiry_by_patient)
            except Refused as refusal:
                _log.warning("gateway.refused", code=refusal.code, detail=refusal.detail)
            else:
                self._handled_until_ms.update(
                    {(requester_key, patient): until_ms for patient, until_ms in expiry_by_patient.items()}
                )

    def _save(self, requester_key: bytes, expiry_by_patient: dict[bytes, int]) -> None:
        with self._database.write() as transaction:
            for patient in transaction.without_erased(OPEN_CHARTS, expiry_by_patient):
                patient_ref = self._database.patient_ref(patient)
                row = {
                    "requester": requester_key,
                    "patient": patient_ref,
                    "gateway": self._gateway,
                    "value": transaction.encrypt(patient_ref, patient),
                    "until_ms": expiry_by_patient[patient],
                }
                transaction.upsert(OPEN_CHARTS, row)

    def _find_open_elsewhere(
        self, requester_key: bytes, only_patient: bytes | None
    ) -> list[tuple[bytes, int]]:
        statement = OPEN_CHARTS.select().where(
            OPEN_CHARTS.c.requester == requester_key,
            OPEN_CHARTS.c.gateway != self._gateway,
            OPEN_CHARTS.c.until_ms > self._clock_ms(),
        )
        if only_patient is not None:
            statement = statement.where(OPEN_CHARTS.c.patient == self._database.patient_ref(only_patient))
        with self._database.read() as transaction:
            chart_rows = transaction.execute(
                statement.order_by(OPEN_CHARTS.c.until_ms.desc()).limit(RECALLED_MAX)
            ).all()
            transaction.load_keys([row.patient for row in chart_rows])
            return [(transaction.decrypt(row.value), row.until_ms) for row in chart_rows]

    def _requester_key(self, requester: FhirRequester) -> bytes:
        identity, purpose, application = requester.cache_key
        return self._database.lookup(
            "gateway.requester", self._cache_name, identity, purpose, application or b""
        )


def containing(resource_type: str, identifier: str) -> Callable[[OpenChart], bool]:
    """Return a predicate that tests whether a chart contains a resource."""
    return lambda chart: chart.find(resource_type, identifier) is not None


def chart_holding(
    charts: Charts, requester: FhirRequester, resource_type: str, resource_id: str
) -> OpenChart | None:
    """Return the requester's open chart of this network that `holds` a resource, or None."""
    if isinstance(charts, OpenCharts | SharedCharts):
        return charts.holding(requester, resource_type, resource_id)
    local_charts = (chart for chart in charts.opened(requester) if not is_foreign(chart.patient))
    return next((chart for chart in local_charts if chart.holds(resource_type, resource_id)), None)


async def opened_anywhere(
    charts: Charts, requester: FhirRequester, is_enough: Callable[[OpenChart], bool] = lambda chart: False
) -> list[OpenChart]:
    """Return the requester's open charts. Unless one of them `is_enough`, first read their deferred and arriving
    records, and add the charts that are open at other gateways.
    """
    open_charts = charts.opened(requester)
    if any(map(is_enough, open_charts)):
        return open_charts
    partial_patients = [chart.patient for chart in open_charts if chart.only_types or chart.is_loading]
    if partial_patients and requester.searched_types != {"Patient"}:  # Every chart has its Patient.
        await charts.open_many(requester, partial_patients)
    if isinstance(charts, SharedCharts) and not any(map(is_enough, charts.opened(requester))):
        await charts.recall(requester, is_enough)
    return charts.opened(requester)
