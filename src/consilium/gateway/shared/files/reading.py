"""Open a set of records for a requester once, and stream their plaintext in later requests.

For example, a viewer requests a study's images one by one. The first request obtains one access decision for all of
them. The keys are kept like an open chart: until the decision expires, or an event may have ended it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Hashable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Final
from weakref import WeakSet

from consilium.client.crypto.envelope import ENVELOPE_BYTES_MAX, Context, SignedHeader
from consilium.client.crypto.record_streams import BEGINNING_BYTES
from consilium.client.custody.record_keys import RangeSource, RecordKey
from consilium.client.operations.charts import access, files, own_records
from consilium.client.operations.charts.decisions import ENDED
from consilium.client.rpc import RpcClient
from consilium.contracts.access.access import RECORDS_PER_REQUEST_MAX, RELEASE_WINDOW_MS
from consilium.contracts.records import records
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.file_entries import is_plain_file, with_original
from consilium.gateway.shared.charts.foreign import ForeignCharts
from consilium.gateway.shared.core.requester import NETWORK_BYTES, FhirRequester, is_foreign
from consilium.gateway.shared.gate.token_limits import require_patient
from consilium.ledger.errors import Refused
from consilium.runtime.cache import BoundedCache

OPEN_RECORDS_MAX: Final = 8_192
"""The number of records whose keys are kept. The least recently used sets are closed first."""
_DENIALS: Final = (*ENDED, "access.not_allowed", "readings.denied", "credential.lapsed")

_Unlocked = tuple[RecordKey, list[RangeSource]]


class OpenContents:
    """Records that one requester has opened together. Its methods raise Refused `gateway.*`."""

    def __init__(
        self,
        requester: FhirRequester,
        patient: bytes,
        institution: bytes,
        entries: dict[bytes, records.Record],
        custodians: Sequence[RpcClient],
    ) -> None:
        self.parties: Final = (patient, requester.session.identity, institution)
        self.entries: Final = entries
        self.requester = requester
        self.until_ms = 0
        self._patient = patient
        self._own_ids = [record_id for record_id, entry in entries.items() if entry.author == institution]
        self._other_ids = [record_id for record_id, entry in entries.items() if entry.author != institution]
        self._has_vault = bool(institution)
        self._custodians = custodians
        self._lock = asyncio.Lock()
        self._data_keys: dict[bytes, bytes] = {}
        self._decisions: dict[bytes, access.Asked] = {}
        self._unlocked: dict[bytes, _Unlocked] = {}
        self._close_count = 0

    @property
    def has_others(self) -> bool:
        """Whether another institution wrote some of the records."""
        return bool(self._other_ids)

    def close(self) -> None:
        """Make every further piece, also of a running download, wait for a new decision."""
        self.until_ms = 0
        self._close_count += 1

    async def authorise(self) -> None:
        """Obtain a decision and log the read, unless the last decision is still valid."""
        async with self._lock:
            if self.until_ms > self.requester.session.clock_ms:
                return
            close_count = self._close_count
            try:
                until_ms = await self._decide()
            except Refused as refusal:
                raise _gateway_error(refusal) from None
            self.until_ms = until_ms if close_count == self._close_count else 0

    async def header(self, record_id: bytes) -> SignedHeader:
        """Return a record's header, which has its size."""
        return (await self._unlock(record_id))[0].header

    async def stream(self, record_id: bytes) -> AsyncGenerator[bytes]:
        """Yield a record's plaintext in pieces of about 2 MiB. A caller that stops early must close the generator."""
        key, sources = await self._unlock(record_id)

        async def read_range(source_index: int, start: int, end: int) -> bytes:
            _, current_sources = await self._unlock(record_id)  # A download may outlast its decision.
            return await current_sources[source_index % len(current_sources)](start, end)

        try:
            async with aclosing(
                key.plaintext([partial(read_range, index) for index in range(len(sources))])
            ) as pieces:
                async for piece in pieces:
                    yield piece
        except Refused as refusal:
            raise _gateway_error(refusal) from None

    async def _decide(self) -> int:
        requester, session = self.requester, self.requester.session
        until_ms = session.clock_ms + RELEASE_WINDOW_MS
        self._unlocked = {}
        if self._own_ids:
            self._data_keys = await own_records.data_keys_of(
                session, requester.purpose, self._patient, self._own_ids
            )
        for start in range(0, len(self._other_ids), RECORDS_PER_REQUEST_MAX):
            record_ids = self._other_ids[start : start + RECORDS_PER_REQUEST_MAX]
            asked = await access.request(
                session,
                requester.purpose,
                record_ids=record_ids,
                application=requester.application,
                automated=requester.automated,
            )
            if not asked.allowed:
                raise Refused("gateway.denied")
            self._decisions |= dict.fromkeys(record_ids, asked)
            until_ms = min(until_ms, *(verdict.valid_until for verdict in asked.decision.verdicts))
        return until_ms

    async def _unlock(self, record_id: bytes) -> _Unlocked:
        await self.authorise()
        unlocked = self._unlocked
        if record_id not in unlocked:
            try:
                unlocked[record_id] = await self._fetch_key(record_id)
            except Refused as refusal:
                raise _gateway_error(refusal) from None
        return unlocked[record_id]

    async def _fetch_key(self, record_id: bytes) -> _Unlocked:
        session, entry = self.requester.session, self.entries[record_id]
        own_vault = partial(session.rpc.envelope_range, entry.envelope)
        if record_id in self._data_keys:
            context = Context(session.chain_id, record_id, entry.compartment, entry.epoch, entry.author)
            beginning = await own_vault(0, BEGINNING_BYTES)
            return RecordKey.of(context, entry, self._data_keys[record_id], beginning), [own_vault]
        asked = self._decisions[record_id]
        released = await files.release(session, asked, self._custodians, record_id)
        # If this institution is a custodian, its own copy saves the transfer between nodes.
        sources: list[RangeSource] = [own_vault] if self._has_vault else []
        sources += released.sources(asked)
        return replace(released.key, beginning=released.key.beginning[:BEGINNING_BYTES]), sources


class ContentReader:
    """Keeps the opened sets of records. It registers itself as an `EvictionListener` of `charts`."""

    def __init__(
        self,
        institution: bytes,
        custodians: Sequence[RpcClient],
        charts: OpenCharts,
        foreign: ForeignCharts | None = None,
    ) -> None:
        self._institution = institution
        self._custodians = custodians
        self._charts = charts
        self._foreign = foreign
        self._sets: BoundedCache[Hashable, OpenContents] = BoundedCache(
            OPEN_RECORDS_MAX, lambda contents: min(max(len(contents.entries), 1), OPEN_RECORDS_MAX)
        )
        self._in_use: WeakSet[OpenContents] = WeakSet()
        """Also the sets that only a running download still holds."""
        charts.listeners.append(self)

    async def open(
        self, requester: FhirRequester, patient: bytes, author: bytes, record_ids: Sequence[bytes]
    ) -> OpenContents:
        """Open the records that an entry by `author` in the requester's chart names.

        The caller must declare that entry to the gate, which applies roles, scopes and blocks to it.

        Raises:
            Refused: `gateway.denied`, `gateway.not_found` or `gateway.unreachable`.
        """
        require_patient(requester, patient)
        key = (requester.cache_key, patient, author, frozenset(record_ids))
        try:
            if is_foreign(patient) and self._foreign is not None:
                session = await self._foreign.session_of(requester, patient)
                requester = replace(requester, session=session, application=None)
            contents = self._sets.get(key) or await self._new_set(requester, patient, author, record_ids)
        except Refused as refusal:
            raise _gateway_error(refusal) from None
        if contents.has_others and not self._charts.is_receiving_events:
            raise Refused("gateway.unreachable", "revocations cannot be detected at present")
        self._sets[key] = contents = self._sets.get(key, contents)
        self._in_use.add(contents)
        if contents.requester.session.wallet.signing.public != requester.session.wallet.signing.public:
            contents.close()  # A decision serves only the login that asked for it.
        contents.requester = requester
        try:
            await contents.authorise()
        except Refused:
            self._sets.pop(key, None)
            raise
        return contents

    async def whole(self, requester: FhirRequester, entry: Entry) -> Entry:
        """Return a listed resource with its files inline. Any other entry is returned unchanged. Raises as `open`."""
        if not entry.is_listed or is_plain_file(entry):
            return entry
        contents = await self.open(requester, entry.patient, entry.author, [entry.record])
        if (await contents.header(entry.record)).payload_bytes > ENVELOPE_BYTES_MAX:
            raise Refused("gateway.too_costly", f"read Binary/{entry.record.hex()}, which is streamed")
        original = b"".join([piece async for piece in contents.stream(entry.record)])
        return await asyncio.to_thread(with_original, entry, original)

    async def _new_set(
        self, requester: FhirRequester, patient: bytes, author: bytes, record_ids: Sequence[bytes]
    ) -> OpenContents:
        session, account = requester.session, patient[-NETWORK_BYTES:]
        patient_state = await session.state(records.PATIENTS, account)
        compartments = patient_state.compartments if patient_state else []
        entries = {}
        for record_id, entry in zip(
            record_ids, await session.states(records.RECORDS, record_ids), strict=True
        ):
            if entry is None or entry.author != author or entry.compartment not in compartments:
                raise Refused("gateway.not_found", f"this chart has no content {record_id.hex()}")
            entries[record_id] = entry
        if not requester.access.reads_sensitive_records:
            states = await session.states(
                records.COMPARTMENTS, list({entry.compartment for entry in entries.values()})
            )
            if not all(state and state.general for state in states):
                raise Refused("gateway.denied")
        if is_foreign(patient):
            return OpenContents(requester, account, b"", entries, [session.rpc])
        # A patient's app is no employee, so it asks the custodians even for this institution's records.
        institution = b"" if requester.is_patient_app else self._institution
        return OpenContents(requester, patient, institution, entries, self._custodians)

    @property
    def has_others(self) -> bool:
        """Whether keys of other institutions' records are valid."""
        return any(contents.has_others and contents.until_ms for contents in self._in_use)

    def close_ended(self) -> None:
        """Discard the keys whose decisions have expired."""
        self._close(lambda contents: 0 < contents.until_ms <= contents.requester.session.clock_ms)

    def close_of(self, ledger_id: bytes, *, erased: bool) -> None:
        """Discard the keys of a patient, reader or institution."""
        self._close(lambda contents: ledger_id in contents.parties)

    def close_others(self) -> None:
        """Discard the keys of other institutions' records."""
        self._close(lambda contents: contents.has_others)

    def _close(self, is_affected: Callable[[OpenContents], bool]) -> None:
        self._sets.discard_if(lambda _, contents: is_affected(contents))
        for contents in list(filter(is_affected, self._in_use)):
            contents.close()


def _gateway_error(refusal: Refused) -> Refused:
    if refusal.code.startswith("gateway."):
        return refusal
    if refusal.code in _DENIALS:
        return Refused("gateway.denied")
    if refusal.code in ("erasure.erased", "vault.deleted"):
        return Refused("gateway.not_found", "the content has been erased")
    if refusal.code in access.LOST:
        return Refused(
            "gateway.unreachable", "too few custodians have the content; they may still be copying it"
        )
    return Refused("gateway.unreachable", str(refusal))
