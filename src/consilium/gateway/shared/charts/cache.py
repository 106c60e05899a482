"""The in-memory cache of open charts, each valid until its access decisions expire.

Concurrent requests share one read (`records`). Requests do not extend a chart's lifetime (`polling`). A chart is
evicted as soon as an event may have ended one of its decisions (`watcher`), and when a block begins or ends
(`scheduled_changes`). Each eviction by an event also reaches the listeners and every `DecisionCache`.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

from consilium.client.linking.document import VerifiedLink
from consilium.client.operations.charts.decisions import ENDED
from consilium.client.rpc import RpcClient
from consilium.contracts.access.access import RELEASE_WINDOW_MS
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.foreign import ForeignCharts
from consilium.gateway.shared.charts.links import active_links
from consilium.gateway.shared.charts.polling import PollingDetector
from consilium.gateway.shared.charts.records import ChartReader, Fingerprints, ReadChart
from consilium.gateway.shared.charts.scoped_views import scoped, scoped_view
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.gate.token_limits import (
    covers_patient,
    require_patient,
)
from consilium.ledger.errors import Refused
from consilium.runtime.decision_cache import Computations, evict_everywhere
from consilium.runtime.retry import Retry
from consilium.runtime.shared_lookups import wait_shared
from consilium.runtime.transient_errors import is_node_error

MEMORY_BYTES_MAX: Final = 512 * 1024 * 1024
PATIENTS_AT_ONCE: Final = 8
OPEN_RETRY: Final = Retry(attempts=6, first_s=0.05, max_s=0.5)
"""Moving a few misfiled records evicts a chart in several consecutive blocks, so the attempts are spread out."""

_RequesterKey = tuple[bytes, str, bytes | None]
_Key = tuple[_RequesterKey, bytes]
"""A cache key: the requester's key and the patient."""
_Needs = tuple[frozenset[str], bool, bool]
"""The types that a request needs, and whether it accepts an excerpt and an incomplete chart."""


@dataclass(slots=True)
class _CachedChart:
    """A cached chart, with its reader and the reader's institution."""

    read: ReadChart
    reader: bytes
    institution: bytes
    is_behind: bool
    """Whether newer records may be missing from the chart."""
    has_news: bool = False
    """Whether an event has announced changes since the chart was read, or events stopped while it was behind."""
    is_listed: bool = True
    """Whether `opened` returns the chart. It does not if only a subscription or a hidden id has opened the chart."""
    resource_ids: Sequence[str] = ()
    """The chart's keys in the cache's index of resources."""
    has_tried_reload: bool = False
    """Whether a reload has begun since the news, so that the portal need not be told again."""

    def note_news(self) -> None:
        """Make the next request update the chart."""
        self.is_behind, self.has_news, self.has_tried_reload = True, True, False


class EvictionListener(Protocol):
    """A holder of data derived from open charts, such as exports. `OpenCharts` forwards its evictions to it."""

    @property
    def has_others(self) -> bool:
        """Whether the listener holds other institutions' records."""
        ...

    def close_ended(self) -> None:
        """Discard expired data."""
        ...

    def close_of(self, ledger_id: bytes, *, erased: bool) -> None:
        """Discard other institutions' records that involve a patient, reader or institution.

        If `erased` is true, discard all of that patient's records. A listener need not know grantors, because
        `OpenCharts` also passes the patients for whom a grantor has acted.
        """
        ...

    def close_others(self) -> None:
        """Discard all records of other institutions."""
        ...


class OpenCharts:
    """The cache that implements `chart.Charts`, limited to `memory_bytes_max`.

    `custodians` are the nodes that decrypt other institutions' records, including this institution's node. `foreign`
    reads the charts of other networks. `require_reason` runs before each use of a chart in strict mode.
    """

    def __init__(
        self,
        custodians: Sequence[RpcClient],
        *,
        memory_bytes_max: int = MEMORY_BYTES_MAX,
        clock_ms: Callable[[], int],
        foreign: ForeignCharts | None = None,
        fingerprints_of: Fingerprints | None = None,
        require_reason: Callable[[FhirRequester, bytes], Awaitable[None]] | None = None,
    ) -> None:
        self._require_reason = require_reason
        self._foreign = foreign
        self._reader = ChartReader(custodians, clock_ms, fingerprints_of)
        self._memory_bytes_max = memory_bytes_max
        self._clock_ms = clock_ms
        self._charts_by_key: OrderedDict[_Key, _CachedChart] = OrderedDict()
        self._open_tasks: dict[_Key, asyncio.Task[ReadChart]] = {}
        self._partial_opens: dict[_Key, _Needs] = {}
        """The needs of each open task whose chart may lack some types or be incomplete."""
        self._patients_by_resource: dict[_RequesterKey, dict[str, bytes]] = {}
        """For each requester, the patient of every resource id in their charts of this network."""
        self._outdated_keys: set[_Key] = set()
        """The charts that got new records while they were being opened."""
        self._polls: PollingDetector[_Key] = PollingDetector()
        self._reader.openings.on_progress = self.mark_outdated
        self.listeners: list[EvictionListener] = [self._reader.openings]
        self.on_link: Callable[[VerifiedLink], Awaitable[None]] | None = None
        """Receives each link to another account that is found in a chart."""
        self.is_receiving_events = True
        """Whether revocation events are arriving. If not, other institutions' records are neither opened nor kept."""
        self._computations = Computations()
        self._grants: dict[tuple[bytes, bytes], int] = {}
        """Each grantor with a patient for whom they have acted, and the time until which a listener may hold data under
        that grant. A listener's data can outlive the chart from which it came.
        """

    # --- opening ----------------------------------------------------------------------------------------------------

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Open a patient's chart within the token's granular scopes. Concurrent requests share one access decision.

        Raises:
            Refused: `gateway.ended`, `gateway.reason_required`, or the errors of `Charts.open`.
        """
        return await scoped(await self._whole_chart(requester, patient), requester.scopes)

    async def _whole_chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        await self._admit(requester, patient)
        require_patient(requester, patient)
        key = (requester.cache_key, patient)
        cached_chart = self._get_cached(key)
        if cached_chart is not None:
            self._polls.count_request(key)
            cached_chart.is_listed |= _lists_charts(requester)
            is_shown_early = requester.accepts_incomplete and cached_chart.read.chart.is_loading
            # Without events, a chart stays behind other institutions' records, but can still gain the own ones.
            can_catch_up = self.is_receiving_events and not is_shown_early
            needs_update = cached_chart.is_behind if can_catch_up else cached_chart.has_news
            if cached_chart.read.serves(requester) and not needs_update:
                return _logged(cached_chart.read).chart
        elif not requester.is_patient_app:  # The patient has allowed such an application to read unattended.
            self._polls.reject_polling(key)
        chart = (await self._shared_read(requester, patient, key)).chart
        if cached_chart is None and key in self._charts_by_key:
            self._polls.count_request(key)
        return chart

    async def reload(self, requester: FhirRequester, patient: bytes, *, permitted_only: bool) -> ReadChart:
        """Open a chart, or refresh it with the records that are new, newly permitted or previously failed to load.
        Return the chart with its source records.

        With `permitted_only`, nothing is requested that the ledger would refuse.

        Raises:
            Refused: as `Charts.open`.
        """
        await self._admit(requester, patient)
        key = (requester.cache_key, patient)
        if (open_task := self._open_tasks.get(key)) is not None:
            await asyncio.wait([open_task])  # It may have begun before the change that the caller knows of.
        if (cached_chart := self._get_cached(key)) is not None:
            cached_chart.read = replace(cached_chart.read, denied=frozenset())
            cached_chart.has_tried_reload = True
        return await self._shared_read(requester, patient, key, permitted_only=permitted_only)

    async def _admit(self, requester: FhirRequester, patient: bytes) -> None:
        """Require a reason, and then report the patient. The access log therefore shows no refusal for the question."""
        if self._require_reason is not None and covers_patient(requester, patient):
            await self._require_reason(requester, patient)
        request_facts.report(requester=requester, patients=[patient])

    async def _shared_read(
        self, requester: FhirRequester, patient: bytes, key: _Key, *, permitted_only: bool = False
    ) -> ReadChart:
        if key in self._outdated_keys:  # The running read can miss a change that preceded this request.
            await asyncio.wait([self._open_tasks[key]])
        needs = (requester.searched_types, requester.accepts_excerpt, requester.accepts_incomplete)
        while self._partial_opens.get(key, needs) != needs:
            await asyncio.wait([self._open_tasks[key]])
        task = self._open_tasks.get(key)
        if task is None:
            if (cached_chart := self._get_cached(key)) is not None:
                requester = _widened(requester, cached_chart.read)
            if requester.searched_types or requester.accepts_incomplete:
                self._partial_opens[key] = needs
            task = self._open_tasks[key] = asyncio.create_task(
                self._open(requester, patient, key, permitted_only or requester.permitted_only)
            )
            task.add_done_callback(lambda _: self._finish_opening(key))
        try:
            read_chart = await wait_shared(task)
        except Refused as refusal:
            request_facts.report_access(refused=[patient] if refusal.code == "gateway.denied" else ())
            raise
        await self.keep(requester, patient)  # Another request may have started the shared read.
        return _logged(read_chart)

    async def keep(self, requester: FhirRequester, patient: bytes) -> OpenChart | None:
        """Make a cached chart one of the requester's open charts and return it, or return None if there is none."""
        cached_chart = self._charts_by_key.get((requester.cache_key, patient))
        if cached_chart is None or not _lists_charts(requester):
            return None
        cached_chart.is_listed = True
        return cached_chart.read.chart

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts, each with its own logged access decision. Denied patients are omitted."""
        semaphore = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def open_if_allowed(patient: bytes) -> OpenChart | None:
            async with semaphore:
                try:
                    return await self.open(requester, patient)
                except Refused as refusal:
                    if refusal.code != "gateway.denied":
                        raise
                    return None

        charts = await asyncio.gather(*(open_if_allowed(patient) for patient in dict.fromkeys(patients)))
        return [chart for chart in charts if chart is not None]

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return the requester's cached charts, most recently used first, without contacting the network."""
        requester_key = requester.cache_key
        requester_keys = [key for key in reversed(self._charts_by_key) if key[0] == requester_key]
        cached_charts = [self._get_cached(key) for key in requester_keys if covers_patient(requester, key[1])]
        return [
            scoped_view(cached_chart.read.chart, requester.scopes)
            for cached_chart in cached_charts
            if cached_chart is not None and cached_chart.is_listed
        ]

    def holding(self, requester: FhirRequester, resource_type: str, resource_id: str) -> OpenChart | None:
        """Return the requester's cached chart of this network that `holds` a resource, without searching the others."""
        requester_key = requester.cache_key
        patient = self._patients_by_resource.get(requester_key, {}).get(resource_id)
        if patient is None or not covers_patient(requester, patient):
            return None
        if (cached_chart := self._get_cached((requester_key, patient))) is None or not cached_chart.is_listed:
            return None
        chart = scoped_view(cached_chart.read.chart, requester.scopes)
        return chart if chart.holds(resource_type, resource_id) else None

    def _finish_opening(self, key: _Key) -> None:
        del self._open_tasks[key]
        self._partial_opens.pop(key, None)
        self._outdated_keys.discard(key)

    async def _open(
        self, requester: FhirRequester, patient: bytes, key: _Key, permitted_only: bool
    ) -> ReadChart:
        session = requester.session
        try:
            institution = (await session.identity_of(session.identity)).sponsor or session.identity
            async for _ in OPEN_RETRY.schedule():
                cached_chart = self._get_cached(key)
                with self._computations.begin() as computation:
                    try:
                        read_chart = await self._read(
                            requester,
                            patient,
                            institution,
                            cached_chart.read if cached_chart else None,
                            permitted_only,
                        )
                    except Refused as refusal:
                        if refusal.code not in ENDED:
                            raise
                        continue  # A custodian saw the revocation first, so request a new decision.
                    for link in await active_links(session, read_chart.chart):
                        if self.on_link is not None:
                            await self.on_link(link)
                if computation.is_valid_for(
                    (patient, session.identity, institution, *read_chart.scope.grantors)
                ):
                    has_news = key in self._outdated_keys
                    is_behind = read_chart.is_behind or has_news
                    is_listed = _lists_charts(requester) or bool(cached_chart and cached_chart.is_listed)
                    self._store(
                        key,
                        _CachedChart(
                            read_chart, session.identity, institution, is_behind, has_news, is_listed
                        ),
                    )
                    return read_chart
        except Refused as refusal:
            if not is_node_error(refusal):
                raise
            fallback = self._get_cached(key)
            # Fall back to the cached chart, which may lack newer records, unless it has deferred the needed ones.
            if fallback is not None and fallback.read.serves(requester):
                chart = replace(fallback.read.chart, is_incomplete=True)
                return replace(fallback.read, chart=chart, is_behind=True)
            raise Refused("gateway.unreachable", str(refusal)) from None
        raise Refused(
            "gateway.unreachable", "the patient's permissions kept changing while the chart was opened"
        )

    async def _read(
        self,
        requester: FhirRequester,
        patient: bytes,
        institution: bytes,
        previous_chart: ReadChart | None,
        permitted_only: bool,
    ) -> ReadChart:
        if not is_foreign(patient):
            return await self._reader.read(
                requester,
                patient,
                institution,
                previous_chart,
                is_receiving_events=self.is_receiving_events,
                permitted_only=permitted_only,
                only_types=requester.searched_types,
            )
        if self._foreign is None:
            raise Refused("gateway.denied")
        return await self._foreign.read(requester, patient, previous_chart)

    async def is_permitted_abroad(self, requester: FhirRequester, patient: bytes) -> bool:
        """Ask a foreign patient's network whether the requester may still read the chart, and evict it if it changed.

        Raises:
            Refused: `gateway.unreachable`.
        """
        try:
            permitted_compartments = (
                frozenset() if self._foreign is None else await self._foreign.permitted(requester, patient)
            )
        except Refused as refusal:
            if refusal.code != "gateway.denied":
                self.close_of(
                    patient
                )  # Otherwise the outage would also fail searches across all open charts.
                raise
            permitted_compartments = frozenset()
        cached_chart = self._charts_by_key.get(key := (requester.cache_key, patient))
        previous_compartments = (
            permitted_compartments if cached_chart is None else cached_chart.read.scope.permitted
        )
        if previous_compartments != permitted_compartments:
            self._evict(key)
        return bool(permitted_compartments) and previous_compartments <= permitted_compartments

    # --- caching ------------------------------------------------------------------------------------------------------

    def _get_cached(self, key: _Key) -> _CachedChart | None:
        """Return an unexpired cached chart and mark it as most recently used."""
        cached_chart = self._charts_by_key.get(key)
        if cached_chart is None or self._close_if_ended(key, self._clock_ms()):
            return None
        self._charts_by_key.move_to_end(key)
        return cached_chart

    def _store(self, key: _Key, cached_chart: _CachedChart) -> None:
        if key in self._charts_by_key:
            self._remove(key)
        self._charts_by_key[key] = cached_chart
        requester_key, patient = key
        for grantor in cached_chart.read.scope.grantors - {patient}:
            # A listener may obtain a decision of its own until the chart expires.
            self._grants[grantor, patient] = self._clock_ms() + 2 * RELEASE_WINDOW_MS
        if not is_foreign(patient):
            chart = cached_chart.read.chart
            older_ids = (resource_id for _, resource_id in chart.older)
            cached_chart.resource_ids = [*(entry.id for entry in chart), *older_ids, *chart.deferred]
            index = self._patients_by_resource.setdefault(requester_key, {})
            index.update(dict.fromkeys(cached_chart.resource_ids, patient))
        while len(self._charts_by_key) > 1 and self.memory_bytes > self._memory_bytes_max:
            self._evict(self._eviction_candidate())

    def _remove(self, key: _Key) -> None:
        index = self._patients_by_resource.get(key[0], {})
        for resource_id in self._charts_by_key.pop(key).resource_ids:
            index.pop(resource_id, None)
        if not index:
            self._patients_by_resource.pop(key[0], None)

    def _eviction_candidate(self) -> _Key:
        """Choose the least recently used chart of the requester who uses the most memory.

        An export therefore evicts only its own charts.
        """
        bytes_by_requester: Counter[object] = Counter()
        for (requester_key, _), cached_chart in self._charts_by_key.items():
            bytes_by_requester[requester_key] += cached_chart.read.bytes
        *older_keys, _ = self._charts_by_key  # Never evict the chart that was just opened.
        largest_bytes = max(bytes_by_requester[requester_key] for requester_key, _ in older_keys)
        return next(key for key in older_keys if bytes_by_requester[key[0]] == largest_bytes)

    @property
    def memory_bytes(self) -> int:
        """The estimated memory use of all cached charts."""
        return sum(cached_chart.read.bytes for cached_chart in self._charts_by_key.values())

    def __len__(self) -> int:
        return len(self._charts_by_key)

    @property
    def has_others(self) -> bool:
        """Whether any chart or listener holds other institutions' records."""
        return any(cached_chart.read.has_others for cached_chart in self._charts_by_key.values()) or any(
            listener.has_others for listener in self.listeners
        )

    # --- closing ----------------------------------------------------------------------------------------------------

    def close_ended(self) -> None:
        """Evict the charts whose decisions have expired, or whose reader's permissions have changed with time."""
        now_ms = self._clock_ms()
        for key in list(self._charts_by_key):
            self._close_if_ended(key, now_ms)
        self._grants = {grant: until_ms for grant, until_ms in self._grants.items() if until_ms > now_ms}
        for listener in self.listeners:
            listener.close_ended()

    def _close_if_ended(self, key: _Key, now_ms: int) -> bool:
        read_chart = self._charts_by_key[key].read
        if read_chart.chart.until_ms <= now_ms:
            self._remove(key)
            self._polls.record_expiry(key)
        elif read_chart.changes_ms is not None and read_chart.changes_ms <= now_ms:
            self._evict(key)
        return key not in self._charts_by_key

    def close_of(self, ledger_id: bytes, *, erased: bool = False) -> None:
        """Evict every decision that depends on a patient, reader, institution or grantor, or is being made for one."""
        self._computations.close_of(ledger_id)
        evict_everywhere(ledger_id)
        for key, cached_chart in list(self._charts_by_key.items()):
            grantors = cached_chart.read.scope.grantors
            if ledger_id in (key[1], cached_chart.reader, cached_chart.institution, *grantors):
                self._evict(key)
        granted_patients = [patient for grantor, patient in self._grants if grantor == ledger_id]
        for listener in self.listeners:
            listener.close_of(ledger_id, erased=erased)
            for patient in granted_patients:
                listener.close_of(patient, erased=False)

    def close_all(self) -> None:
        """Evict all charts, and invalidate those being opened."""
        self._computations.close_all()
        evict_everywhere(None)
        for key in list(self._charts_by_key):
            self._evict(key)
        for listener in self.listeners:
            listener.close_others()

    def close_others(self) -> None:
        """Keep only the institution's own records, because revocations can no longer be detected."""
        self._computations.close_all()
        for key, cached_chart in list(self._charts_by_key.items()):
            if cached_chart.is_behind:  # It may also lack own records.
                cached_chart.note_news()
            own_chart = cached_chart.read.without_others()
            if own_chart is None:
                self._evict(key)
            elif own_chart is not cached_chart.read:
                cached_chart.read, cached_chart.is_behind = own_chart, True
        for listener in self.listeners:
            listener.close_others()

    def mark_outdated(self, ledger_id: bytes) -> None:
        """Mark the charts of a patient or reader as outdated, because more records may be readable."""
        self._outdated_keys.update(key for key in self._open_tasks if ledger_id in (key[1], key[0][0]))
        for key, cached_chart in self._charts_by_key.items():
            if ledger_id in (key[1], cached_chart.reader):
                cached_chart.note_news()

    def details(self, requester: FhirRequester, patient: bytes) -> ReadChart | None:
        """Return the requester's cached chart with its scope and source records, or None."""
        cached_chart = self._charts_by_key.get((requester.cache_key, patient))
        return None if cached_chart is None else cached_chart.read

    def has_news(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether an event has announced changes to the requester's cached chart since its last reload."""
        cached_chart = self._charts_by_key.get((requester.cache_key, patient))
        return cached_chart is not None and cached_chart.has_news and not cached_chart.has_tried_reload

    def is_behind(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether the requester's cached chart is absent or may lack records."""
        cached_chart = self._charts_by_key.get((requester.cache_key, patient))
        return cached_chart is None or cached_chart.is_behind or bool(cached_chart.read.chart.only_types)

    def _evict(self, key: _Key) -> None:
        self._remove(key)
        self._polls.forget(key)


def _lists_charts(requester: FhirRequester) -> bool:
    return not (requester.subscription_reason or requester.is_locating)


def _widened(requester: FhirRequester, cached_chart: ReadChart) -> FhirRequester:
    """Add the types that a cached chart has to those that a request needs. A search for a further type opens the whole
    chart, because more searches usually follow.
    """
    types, cached_types = requester.searched_types, cached_chart.chart.only_types
    stays_partial = requester.accepts_excerpt or types <= cached_types | {"Patient"}
    return replace(
        requester,
        searched_types=types | cached_types if types and cached_types and stays_partial else frozenset(),
    )


def _logged(read_chart: ReadChart) -> ReadChart:
    """Report an opened chart to the patient's log of reads, and return it."""
    chart = read_chart.chart
    has_general_records = any(entry.record and entry.record not in read_chart.sensitive for entry in chart)
    request_facts.report_chart(chart.patient, has_general_records=has_general_records)
    return read_chart
