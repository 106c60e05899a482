"""The in-memory cache of open charts, each valid until its access decisions expire.

Concurrent requests share one read (`records`). Requests do not extend a chart's lifetime (`polling`). A chart is
evicted as soon as an event may have ended one of its decisions (`watcher`).
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

from consilium.client.operations.charts.decisions import ENDED
from consilium.client.rpc import RpcClient
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.foreign import ForeignCharts
from consilium.gateway.charts.polling import PollingDetector
from consilium.gateway.charts.records import ChartReader, ReadChart
from consilium.gateway.charts.scoped_views import scoped, scoped_view
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester, is_foreign
from consilium.gateway.gate.token_limits import (
    covers_patient,
    require_patient,
)
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_transient_error

MEMORY_BYTES_MAX: Final = 512 * 1024 * 1024
PATIENTS_AT_ONCE: Final = 8
OPEN_RETRY: Final = Retry(attempts=3)

_Key = tuple[tuple[bytes, str, bytes | None], bytes]
"""A cache key: the requester's key and the patient."""


@dataclass(slots=True)
class _CachedChart:
    """A cached chart, with its reader and the reader's institution."""

    read: ReadChart
    reader: bytes
    institution: bytes
    is_behind: bool
    """Whether newer records may be missing from the chart."""
    has_news: bool = False
    """Whether an event has announced changes since the chart was read."""


class EvictionListener(Protocol):
    """A holder of data derived from open charts, such as exports. `OpenCharts` forwards its evictions to it."""

    @property
    def has_others(self) -> bool:
        """Whether it holds other institutions' records."""
        ...

    def close_ended(self) -> None:
        """Discard expired data."""
        ...

    def close_of(self, concerned: bytes, *, erased: bool) -> None:
        """Discard other institutions' records that involve a patient, reader or institution, or all records if
        `erased`.
        """
        ...

    def close_others(self) -> None:
        """Discard all records of other institutions."""
        ...


class OpenCharts:
    """The cache that implements `chart.Charts`, limited to `memory_bytes_max`.

    `custodians` are the nodes that decrypt other institutions' records, including this institution's node. `foreign`
    reads the charts of other networks.
    """

    def __init__(
        self,
        custodians: Sequence[RpcClient],
        *,
        memory_bytes_max: int = MEMORY_BYTES_MAX,
        clock_ms: Callable[[], int],
        foreign: ForeignCharts | None = None,
    ) -> None:
        self._foreign = foreign
        self._reader = ChartReader(custodians, clock_ms)
        self._memory_bytes_max = memory_bytes_max
        self._clock_ms = clock_ms
        self._kept: OrderedDict[_Key, _CachedChart] = OrderedDict()
        self._opening: dict[_Key, asyncio.Task[ReadChart]] = {}
        self._outdated: set[_Key] = set()
        """The charts that got new records while they were being opened."""
        self._polls: PollingDetector[_Key] = PollingDetector()
        self.followers: list[EvictionListener] = []
        self.is_told = True
        """Whether revocation events are arriving. If not, other institutions' records are neither opened nor kept."""
        self._closed: Counter[bytes] = Counter()
        """Counts evictions by patient, reader or institution while reads are in progress, to detect races."""

    # --- opening ----------------------------------------------------------------------------------------------------

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Open a patient's chart within the token's granular scopes. Concurrent requests share one access decision.

        Raises:
            Refused: `gateway.ended`, or the errors of `Charts.open`.
        """
        return await scoped(await self._whole_chart(asker, patient), asker.scopes)

    async def _whole_chart(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        request_facts.report(requester=asker, patients=[patient])
        require_patient(asker, patient)
        key = (asker.whose, patient)
        kept = self._cached(key)
        if kept is not None:
            self._polls.note(key)
            if not (kept.is_behind and self.is_told):
                return kept.read.chart
        elif not asker.is_patient_app:  # The patient has allowed such an application to read unattended.
            self._polls.require_hand(key)
        chart = (await self._shared_read(asker, patient, key)).chart
        if kept is None and key in self._kept:
            self._polls.note(key)
        return chart

    async def reload(self, asker: FhirRequester, patient: bytes, *, permitted_only: bool) -> ReadChart:
        """Open a chart, or add what is new, newly permitted or failed before, and return it with its details.

        With `permitted_only`, nothing is requested that the ledger would refuse.

        Raises:
            Refused: as `Charts.open`.
        """
        request_facts.report(requester=asker, patients=[patient])
        key = (asker.whose, patient)
        if (running := self._opening.get(key)) is not None:
            await asyncio.wait([running])  # It may have begun before the change that the caller knows of.
        if (kept := self._cached(key)) is not None:
            kept.read, kept.has_news = replace(kept.read, denied=frozenset()), False
        return await self._shared_read(asker, patient, key, permitted_only=permitted_only)

    async def _shared_read(
        self, asker: FhirRequester, patient: bytes, key: _Key, *, permitted_only: bool = False
    ) -> ReadChart:
        task = self._opening.get(key)
        if task is None:
            task = self._opening[key] = asyncio.create_task(self._open(asker, patient, key, permitted_only))
            task.add_done_callback(lambda _: self._done(key))
        return await asyncio.shield(task)

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts, each with its own logged access decision. Denied patients are omitted."""
        room = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def one(patient: bytes) -> OpenChart | None:
            async with room:
                try:
                    return await self.open(asker, patient)
                except Refused as refusal:
                    if refusal.code != "gateway.denied":
                        raise
                    return None

        found = await asyncio.gather(*(one(patient) for patient in dict.fromkeys(patients)))
        return [chart for chart in found if chart is not None]

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        """Return the requester's cached charts, most recently used first, without contacting the network."""
        mine = [key for key in reversed(self._kept) if key[0] == asker.whose]
        found = [self._cached(key) for key in mine if covers_patient(asker, key[1])]
        return [scoped_view(kept.read.chart, asker.scopes) for kept in found if kept is not None]

    def _done(self, key: _Key) -> None:
        del self._opening[key]
        self._outdated.discard(key)
        if not self._opening:
            self._closed.clear()

    async def _open(self, asker: FhirRequester, patient: bytes, key: _Key, permitted_only: bool) -> ReadChart:
        session = asker.session
        try:
            institution = (await session.identity_of(session.identity)).sponsor or session.identity
            async for _ in OPEN_RETRY.schedule():
                concerned = (patient, session.identity, institution)
                before = [self._closed[one] for one in concerned]
                known = self._cached(key)
                try:
                    read = await self._read(
                        asker, patient, institution, known.read if known else None, permitted_only
                    )
                except Refused as refusal:
                    if refusal.code not in ENDED:
                        raise
                    continue  # A custodian saw the revocation first, so request a new decision.
                if before == [self._closed[one] for one in concerned]:
                    has_news = key in self._outdated
                    is_behind = read.is_behind or has_news
                    self._keep(key, _CachedChart(read, session.identity, institution, is_behind, has_news))
                    return read
        except Refused as refusal:
            if not is_transient_error(refusal):
                raise
            before_it = self._cached(key)
            if before_it is not None:  # Fall back to the cached chart, which may lack newer records.
                chart = replace(before_it.read.chart, is_incomplete=True)
                return replace(before_it.read, chart=chart, is_behind=True)
            raise Refused("gateway.unreachable", str(refusal)) from None
        raise Refused(
            "gateway.unreachable", "the patient's permissions kept changing while the chart was opened"
        )

    async def _read(
        self,
        asker: FhirRequester,
        patient: bytes,
        institution: bytes,
        before: ReadChart | None,
        permitted_only: bool,
    ) -> ReadChart:
        if not is_foreign(patient):
            return await self._reader.read(
                asker, patient, institution, before, is_told=self.is_told, permitted_only=permitted_only
            )
        if self._foreign is None:
            raise Refused("gateway.denied")
        return await self._foreign.read(asker, patient, before)

    async def is_permitted_abroad(self, asker: FhirRequester, patient: bytes) -> bool:
        """Ask a foreign patient's network whether the requester may still read the chart, and evict it if it changed.

        Raises:
            Refused: `gateway.unreachable`.
        """
        try:
            permitted = (
                frozenset() if self._foreign is None else await self._foreign.permitted(asker, patient)
            )
        except Refused as refusal:
            if refusal.code != "gateway.denied":
                self.close_of(
                    patient
                )  # Otherwise the outage would also fail searches across all open charts.
                raise
            permitted = frozenset()
        kept = self._kept.get(key := (asker.whose, patient))
        before = permitted if kept is None else kept.read.scope.permitted
        if before != permitted:
            self._forget(key)
        return bool(permitted) and before <= permitted

    # --- caching ------------------------------------------------------------------------------------------------------

    def _cached(self, key: _Key) -> _CachedChart | None:
        """Return an unexpired cached chart and mark it as most recently used."""
        kept = self._kept.get(key)
        if kept is None:
            return None
        if kept.read.chart.until_ms <= self._clock_ms():
            self._end(key)
            return None
        self._kept.move_to_end(key)
        return kept

    def _keep(self, key: _Key, kept: _CachedChart) -> None:
        self._kept[key] = kept
        self._kept.move_to_end(key)
        while len(self._kept) > 1 and self.memory_bytes > self._memory_bytes_max:
            self._forget(self._eviction_candidate())

    def _eviction_candidate(self) -> _Key:
        """Choose the least recently used chart of the requester who uses most memory, so that an export evicts only
        its own.
        """
        held: Counter[object] = Counter()
        for (whose, _), one in self._kept.items():
            held[whose] += one.read.bytes
        *others, _ = self._kept  # Never evict the chart that was just opened.
        most = max(held[whose] for whose, _ in others)
        return next(key for key in others if held[key[0]] == most)

    @property
    def memory_bytes(self) -> int:
        """The estimated memory use of all cached charts."""
        return sum(one.read.bytes for one in self._kept.values())

    def __len__(self) -> int:
        return len(self._kept)

    @property
    def has_others(self) -> bool:
        """Whether any chart or listener holds other institutions' records."""
        return any(one.read.has_others for one in self._kept.values()) or any(
            one.has_others for one in self.followers
        )

    # --- closing ----------------------------------------------------------------------------------------------------

    def close_ended(self) -> None:
        """Evict the charts whose decisions have expired."""
        now_ms = self._clock_ms()
        for key in [key for key, one in self._kept.items() if one.read.chart.until_ms <= now_ms]:
            self._end(key)
        for follower in self.followers:
            follower.close_ended()

    def _end(self, key: _Key) -> None:
        del self._kept[key]
        self._polls.ended(key)

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Evict the charts of a patient, reader or institution, and invalidate those being opened."""
        if self._opening:
            self._closed[concerned] += 1
        for key, one in list(self._kept.items()):
            if concerned in (key[1], one.reader, one.institution):
                self._forget(key)
        for follower in self.followers:
            follower.close_of(concerned, erased=erased)

    def close_all(self) -> None:
        """Evict all charts, and invalidate those being opened."""
        self._closed.update(key[1] for key in self._opening)
        for key in list(self._kept):
            self._forget(key)
        for follower in self.followers:
            follower.close_others()

    def close_others(self) -> None:
        """Keep only the institution's own records, because revocations can no longer be detected."""
        self._closed.update(key[1] for key in self._opening)
        for key, one in list(self._kept.items()):
            own = one.read.without_others()
            if own is None:
                self._forget(key)
            elif own is not one.read:
                one.read, one.is_behind = own, True
        for follower in self.followers:
            follower.close_others()

    def note_news(self, patient: bytes) -> None:
        """Mark a patient's cached charts as outdated after new records were committed."""
        self._outdated.update(key for key in self._opening if key[1] == patient)
        for key, one in self._kept.items():
            if key[1] == patient:
                one.is_behind = one.has_news = True

    def details(self, asker: FhirRequester, patient: bytes) -> ReadChart | None:
        """Return the requester's cached chart with its scope and source records, or None."""
        kept = self._kept.get((asker.whose, patient))
        return None if kept is None else kept.read

    def has_news(self, asker: FhirRequester, patient: bytes) -> bool:
        """Return whether an event has announced changes to the requester's cached chart."""
        kept = self._kept.get((asker.whose, patient))
        return kept is not None and kept.has_news

    def is_behind(self, asker: FhirRequester, patient: bytes) -> bool:
        """Return whether the requester's cached chart is absent or may lack new records."""
        kept = self._kept.get((asker.whose, patient))
        return kept is None or kept.is_behind

    def _forget(self, key: _Key) -> None:
        del self._kept[key]
        self._polls.forget(key)
