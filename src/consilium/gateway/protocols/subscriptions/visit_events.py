"""The event source of the topics `encounter` and `appointment`.

For example, a discharge today gives a notification, but the import of last year's stay does not. As in the inbox, a
record's age is judged by its clinical time, and a repair or a reclassification is no event.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.database import Database, following
from consilium.formats import strict
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.subscriptions.models import REMOVED
from consilium.gateway.protocols.subscriptions.sources import News, OpenedCharts, Records
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.matching.care_events import INPATIENT_CLASSES
from consilium.ingest.matching.following_events import is_historical
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.periods import data_period

_HOSPITAL_CLASSES: Final = frozenset({"EMER", *INPATIENT_CLASSES})
_NOT_BEGUN_STATUSES: Final = ("planned", "cancelled", "entered-in-error")


class VisitState(NamedTuple):
    """The elements of an Encounter or Appointment whose change is an event. A missing time is 0."""

    author: bytes
    status: str
    start_ms: int
    end_ms: int
    classes: frozenset[str]
    locations: tuple[str, ...]


def state_of(entry: Entry) -> VisitState:
    """Return the state that one version of a resource describes."""
    resource = entry.resource
    period = next(iter(parts(resource.get("period") or resource.get("requestedPeriod"))), {})
    places = (
        place for location in parts(resource.get("location")) for place in parts(location.get("location"))
    )
    return VisitState(
        entry.author,
        text(resource.get("status")),
        _time_ms(resource.get("start") or period.get("start")),
        _time_ms(resource.get("end") or period.get("end")),
        frozenset(text(coding.get("code")) for coding in parts(resource.get("class"))),
        tuple(text(place.get("display")) or text(place.get("reference")) for place in places),
    )


def _time_ms(value: Any) -> int:
    period = data_period({"date": value}, strict.date_zone())
    return (period and period.start_ms) or 0


def _clinical_time_ms(entry: Entry, previous: Entry | None) -> int:
    """Return the time by which a version's age is judged, or 0 if it states none."""
    state = state_of(entry)
    if entry.type == "Appointment" or state.end_ms:
        return state.end_ms or state.start_ms
    # A discharge or a transfer in a long stay may state only the time of the admission.
    has_changed = previous is not None and state_of(previous)._replace(start_ms=state.start_ms) != state
    return 0 if has_changed else state.start_ms


def _is_reported(entry: Entry) -> bool:
    """Return whether a version is a hospital stay or emergency visit that has begun, or a valid appointment."""
    state = state_of(entry)
    if entry.type == "Appointment":
        return state.status != "entered-in-error"
    return state.status not in _NOT_BEGUN_STATUSES and not state.classes.isdisjoint(_HOSPITAL_CLASSES)


def _versions_of(chart: OpenChart, entry: Entry) -> list[Entry]:
    """Return a resource's readable versions, with the newest first."""
    return [entry, *chart.older.get((entry.type, entry.id), ())]


def new_visits(
    chart: OpenChart, resource_type: str, record_ids: set[bytes], revision_ids: set[bytes]
) -> list[Entry]:
    """Return the current version of each resource for which a bundle's records are an event.

    `revision_ids` are those of the `record_ids` that have an earlier version on the ledger.
    """
    candidates = []
    for current in chart.of_types([resource_type]):
        versions = _versions_of(chart, current)
        for version, previous in zip(versions, [*versions[1:], None], strict=True):
            if version.record in record_ids:
                candidates.append((current, version, previous, _clinical_time_ms(version, previous)))
    # A repair may withdraw a resource and write the same content as another one.
    earlier_states = {state_of(previous) for _, _, previous, _ in candidates if previous is not None}
    is_history = any(
        previous is None and time_ms > 0 and is_historical(time_ms, version.recorded_ms)
        for _, version, previous, time_ms in candidates
    )
    new_states = {state_of(version) for _, version, previous, _ in candidates if previous is None}
    visits = []
    for current, version, previous, time_ms in candidates:
        is_old = is_historical(time_ms, version.recorded_ms) if time_ms else is_history
        if previous is None:
            # A reclassification can make a record readable whose earlier version was not.
            is_change = version.record not in revision_ids and state_of(version) not in earlier_states
        else:
            is_change = state_of(previous) not in (state_of(version), *new_states)
        is_reported = _is_reported(version) or (previous is not None and _is_reported(previous))
        if is_change and is_reported and not is_old and not version.is_patient_supplied:
            visits.append(current)
    return visits


class VisitEvents(Records):
    """The event source for one resource type, Encounter or Appointment. The constructor blocks."""

    def __init__(
        self,
        resource_type: str,
        charts: OpenedCharts,
        ledger: LedgerAccessPredictor,
        database: Database,
        gate: Gate,
    ) -> None:
        super().__init__(charts, ledger)
        database.prepare(following.SCHEMA)
        self._resource_type = resource_type
        self._journal = IntakeJournal(database)
        self._predictor = ledger
        self._database = database
        self._gate = gate

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return the visits that a new bundle starts or changes."""
        if await self._is_stopped(requester, patient):
            return []
        if not (record_ids := await self._readable_records(requester, patient, ledger_id)):
            return []
        if record_ids <= await self._database.query(self._other_types_in, patient, ledger_id):
            return []
        chart = await self._refresh_chart(requester, patient, record_ids)
        revision_ids = await self._predictor.revisions(patient, record_ids)
        visits = new_visits(chart, self._resource_type, record_ids, revision_ids)
        return [(visit, visit.record) for visit in visits]

    def _other_types_in(self, patient: bytes, bundle_id: bytes) -> set[bytes]:
        """Return the records of a bundle that the import journal knows to have another type. This blocks.

        A record's type is encrypted, so only a logged read reveals that of another institution's record.
        """
        fingerprints = self._journal.recorded_in(patient, bundle_id)
        return {
            fingerprint.record
            for fingerprint in fingerprints
            if fingerprint.kind not in ("", self._resource_type)
        }

    async def changes(
        self, requester: FhirRequester, patient: bytes, notified_ids_by_reference: Mapping[str, bytes]
    ) -> dict[str, bytes]:
        """Return the changes to visits that the subscriber knows, except those that leave the state as it was."""
        if await self._is_stopped(requester, patient):
            return {}
        changes = await super().changes(requester, patient, notified_ids_by_reference)
        if all(record_id == REMOVED for record_id in changes.values()):
            return changes
        chart = await self.chart(requester, patient)
        visits = list(chart.of_types([self._resource_type]))
        current_states = {state_of(visit) for visit in visits}
        unchanged_ids = {
            version.record
            for visit in visits
            for version in _versions_of(chart, visit)
            if state_of(version) in current_states
        }
        return {
            focus: record_id
            for focus, record_id in changes.items()
            if record_id == REMOVED or notified_ids_by_reference.get(focus) not in unchanged_ids
        }

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether any record of the bundle is readable, unless the patient has stopped the following."""
        is_stopped = await self._is_stopped(requester, patient)
        return not is_stopped and await super().may_be(requester, patient, ledger_id)

    async def stands(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether an earlier event may still be sent. A stop holds back everything except a removal."""
        is_stopped = ledger_id != REMOVED and await self._is_stopped(requester, patient)
        return not is_stopped and await super().stands(requester, patient, ledger_id)

    async def _is_stopped(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether the patient has stopped this institution's following. Her own application is exempt."""
        if requester.is_patient_app:
            return False
        accounts = [patient, *await self._gate.linked_accounts(patient)]

        def has_stop() -> bool:
            with self._database.read() as transaction:
                return following.stopped_ms(transaction, accounts) is not None

        return await self._database.query(has_stop)
