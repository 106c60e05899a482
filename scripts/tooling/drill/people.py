"""The institutions that read each other's records during the drill. The writers are in `tests.cluster.load`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster

RAW: Final = b'{"resourceType": "Observation", "status": "final"}'
PAUSE_S: Final = 0.5
READ_TIMEOUT_S: Final = 5.0
HOUR_MS: Final = 3_600_000


@dataclass
class Reader:
    """An async context manager in which one institution repeatedly reads a record that another stores."""

    cluster: LocalCluster
    custodian_index: int
    reader_index: int
    record_ids: Sequence[bytes] = ()
    reads_s: list[float] = field(default_factory=list)
    """The monotonic time of each successful read, in seconds."""
    refused: list[tuple[float, str]] = field(default_factory=list)
    """The time and the error code of each failed read."""

    async def __aenter__(self) -> Reader:
        author, patient = self.cluster.session(self.custodian_index), Wallet.create("patient", "patient")
        await sdk.recording.enrol(author, "patient", patient)
        owner = self.cluster.session(self.custodian_index, patient)
        patient = await sdk.recording.open_compartments(owner, patient, author.identity, lambda wallet: None)
        fields = sdk.recording.HeaderFields("Observation", "1", "application/fhir+json")
        payload = sdk.recording.Payload(RAW, fields)
        self.record_ids = (await sdk.recording.import_records(author, patient.identity, [payload])).records
        now_ms = time.time_ns() // 1_000_000
        await sdk.consenting.grant(
            owner,
            self.cluster.session(self.reader_index).identity,
            ["TREAT"],
            not_before_ms=now_ms - HOUR_MS,
            not_after_ms=now_ms + 30 * 24 * HOUR_MS,
        )
        self._task = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        (outcome,) = await asyncio.gather(self._task, return_exceptions=True)
        if isinstance(outcome, Exception):
            raise outcome

    async def read_once(self) -> None:
        """Request access and read the record. Raises Refused, TimeoutError, or ValueError if the content is wrong."""
        session = self.cluster.session(self.reader_index)
        async with asyncio.timeout(READ_TIMEOUT_S):
            access_request = await sdk.reading.request(session, "TREAT", record_ids=self.record_ids)
            (record,) = await sdk.reading.fetch(
                session, access_request, self.cluster.clients[self.custodian_index]
            )
        if record.payload != RAW:
            raise ValueError(f"node-{self.custodian_index} returned a record with the wrong content")

    async def _read(self) -> None:
        while True:
            try:
                await self.read_once()
                self.reads_s.append(time.monotonic())
            except Refused as refusal:
                self.refused.append((time.monotonic(), refusal.code))
            except TimeoutError:
                self.refused.append((time.monotonic(), "no answer in time"))
            await asyncio.sleep(PAUSE_S)
