"""Read the chart of another network's patient, through an application's hook `foreign_readers`.

Such a patient's id here is the first 16 bytes of their network's chain id, followed by their id there. It cannot
collide with a local id, and tells the gateway which network to ask. That network decides and logs the access.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import chain
from typing import Final

from consilium.appkit.hooks import FOREIGN_READERS, ForeignReaders
from consilium.client.operations.charts.scope import scope_of
from consilium.client.session import Session
from consilium.gateway.shared.charts.records import ChartReader, ReadChart
from consilium.gateway.shared.core.requester import NETWORK_BYTES, FhirRequester
from consilium.gateway.shared.gate.served_ids import ServedIds
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error, is_transient_error

TIMEOUT_S: Final = 40.0


class ForeignCharts:
    """Reads other networks' charts as the requester's practitioner."""

    def __init__(self, institution: Session, clock_ms: Callable[[], int], served_ids: ServedIds) -> None:
        self._served_ids = served_ids
        self._institution = institution
        self._clock_ms = clock_ms
        self._readers: ForeignReaders | None = None

    async def read(
        self, requester: FhirRequester, patient: bytes, previous_chart: ReadChart | None
    ) -> ReadChart:
        """Read a foreign patient's chart like `ChartReader.read`. If access is permitted, first send the practitioner's
        name to the patient.
        """
        account = patient[NETWORK_BYTES:]
        async with self._session(requester, patient) as (readers, session):
            if (await scope_of(session, requester.purpose, account, wait=False)).permitted:
                await readers.introduce(session, account, requester.name)
            reader = ChartReader([session.rpc], self._clock_ms)
            foreign_requester = replace(
                requester, session=session, application=None, accepts_incomplete=False
            )
            try:
                chart = await reader.read(
                    foreign_requester,
                    account,
                    b"",
                    previous_chart,
                    is_receiving_events=True,
                    served_as=patient,
                )
            finally:
                reader.openings.close_others()  # No event would end an opening that continued in the background.
        entries = chain(chart.chart, *chart.chart.older.values())
        record_ids = (record_id for entry in entries for record_id in (entry.id, entry.record.hex()))
        await self._served_ids.save(patient, record_ids)
        return replace(chart, chart=replace(chart.chart, is_loading=False))

    async def permitted(self, requester: FhirRequester, patient: bytes) -> frozenset[bytes]:
        """Ask the patient's network which compartments the requester may read now. This must be polled, because that
        network's events do not reach this gateway.
        """
        async with self._session(requester, patient) as (_, session):
            return (await scope_of(session, requester.purpose, patient[NETWORK_BYTES:], wait=False)).permitted

    async def session_of(self, requester: FhirRequester, patient: bytes) -> Session:
        """Return the practitioner's session in the patient's network."""
        async with self._session(requester, patient) as (_, session):
            return session

    async def close(self) -> None:
        """Close the connections to other networks."""
        if self._readers is not None:
            await self._readers.close()

    @asynccontextmanager
    async def _session(
        self, requester: FhirRequester, patient: bytes
    ) -> AsyncIterator[tuple[ForeignReaders, Session]]:
        """Yield the practitioner's session, and convert the other network's errors to the gateway's.

        An error of that network, such as an expired key, must not look like a problem with the requester's login.
        """
        if requester.is_patient_app:
            raise Refused("gateway.denied")
        try:
            if self._readers is None:
                create_readers = await asyncio.to_thread(FOREIGN_READERS.provider)
                self._readers = self._readers or create_readers(self._institution)
            async with asyncio.timeout(TIMEOUT_S):
                yield (
                    self._readers,
                    await self._readers.session(patient[:NETWORK_BYTES], requester.session.identity),
                )
        except TimeoutError:
            raise Refused("gateway.unreachable", f"the patient's network took over {TIMEOUT_S:g} s") from None
        except Refused as refusal:
            if refusal.code.startswith("gateway."):
                raise
            # A carrier that declines has not asked the other network, so its answer is no decision either.
            if is_node_error(refusal) or is_transient_error(refusal) or refusal.code.startswith("carrying."):
                raise Refused("gateway.unreachable", str(refusal)) from None
            is_federation_error = refusal.code.startswith("federation.")
            raise Refused("gateway.denied", str(refusal) if is_federation_error else "") from None
