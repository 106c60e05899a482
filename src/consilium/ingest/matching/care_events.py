"""Derive care relationships, following and deaths from the records that an import writes, whatever their route.

For example, an ADT^A01 becomes an Encounter in progress, which starts a relationship, and the ADT^A11 that cancels it
ends the relationship. Duplicates and outdated versions never arrive here, because the import has dropped them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.operations.records.records import Payload
from consilium.client.rpc.disclosure_log import CareKind
from consilium.client.session import Session
from consilium.config.result_rules import result_rules_of
from consilium.config.sections import Config
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import DatabaseTransaction, care_plans, care_relationships, recorded_deaths
from consilium.database.care_relationships import Care
from consilium.formats import strict
from consilium.formats.fhir.orders import is_referral
from consilium.formats.fhir.patient_details import is_deceased
from consilium.formats.fhir.values import parts, text
from consilium.formats.results.ranking import may_need_person
from consilium.ingest.matching import following_events
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage, parse
from consilium.ingest.validation.periods import interval, moment
from consilium.ingest.validation.sender_addresses import base_in

Resource = Mapping[str, Any]

RECORDING_MS: Final = 5 * 60_000
"""How long the reminders of a patient whose death was corrected wait for the correction to reach the chart."""

_ACTIVE_STATUSES: Final = {
    "Appointment": ("booked", "arrived", "checked-in"),
    "Encounter": ("planned", "arrived", "triaged", "in-progress", "onleave"),
    "MedicationRequest": ("active", "on-hold"),
    "ServiceRequest": ("active", "on-hold"),
}
_FINISHED_STATUSES: Final = ("finished", "fulfilled", "completed", "stopped")
CARE_TYPES: Final = frozenset(_ACTIVE_STATUSES)
_FOLLOWED_TYPES: Final = CARE_TYPES | {"CarePlan", "Patient"}
INPATIENT_CLASSES: Final = ("IMP", "ACUTE", "NONAC", "OBSENC", "SS")


class Version(NamedTuple):
    """A record that an import is about to write. `payload` is None if the import withdraws the resource."""

    fingerprint: RecordFingerprint
    earlier: Sequence[RecordFingerprint]
    payload: Payload | None
    names: following_events.Names = following_events.Names()
    """Whom the record names as responsible. `with_names` sets it."""
    is_tentative: bool = False
    """True if no queue will repeat a failed write, so that the version must not end a death yet."""

    @property
    def reports_death(self) -> bool:
        """Whether this is a Patient that says that the patient has died."""
        return self.fingerprint.kind == "Patient" and is_deceased(_resource_of(self))

    @property
    def denies_death(self) -> bool:
        """Whether this is a Patient that expressly says that the patient is alive."""
        return self.fingerprint.kind == "Patient" and _resource_of(self).get("deceasedBoolean") is False


def followed_versions(
    changes: DeduplicationResult, config: Config | None = None, *, is_tentative: bool = False
) -> list[Version]:
    """Return the changes that can affect a care relationship, a follower, the inbox or a recorded death."""
    rules = result_rules_of(config)
    withdrawn = {fingerprint.record: fingerprint for fingerprint in changes.withdrawn}
    written = [
        (fingerprint, payload)
        for fingerprint, payload in zip(changes.fingerprints, changes.payloads, strict=True)
        if not fingerprint.withdrawal and fingerprint.record not in withdrawn
    ]
    return [
        Version(fingerprint, changes.history.get(fingerprint.record, ()), payload, is_tentative=is_tentative)
        for fingerprint, payload in (*written, *((fingerprint, None) for fingerprint in withdrawn.values()))
        if fingerprint.kind in _FOLLOWED_TYPES
        or (payload and may_need_person(fingerprint.kind, payload.raw, rules))
    ]


async def with_names(session: Session, versions: Sequence[Version]) -> list[Version]:
    """Add whom the ledger knows each record's responsible person to be. Raises Refused `rpc.*`."""
    resources = await asyncio.to_thread(lambda: list(map(_resource_of, versions)))
    names = await following_events.names_in(session, resources)
    return [version._replace(names=named) for version, named in zip(versions, names, strict=True)]


def note(
    transaction: DatabaseTransaction,
    patient: bytes,
    versions: Sequence[Version],
    creator: bytes,
    now_ms: int,
    *,
    is_new_chart: bool,
) -> None:
    """Store what the versions say about a patient's care and death. Repeating it is harmless. This blocks.

    `creator` is the staff member who wrote them, or empty if a system of the institution did.
    """
    for version in versions:
        if version.fingerprint.kind == "Patient":
            _note_death(transaction, patient, version, now_ms, is_new_chart=is_new_chart)
        elif version.fingerprint.kind in CARE_TYPES:
            _note_care(transaction, patient, version, creator, now_ms)
        _note_following(transaction, patient, version, creator, now_ms)


def care_of(resource: Resource, reported_ms: int | None, creator: bytes = b"") -> Care | None:
    """Return the care that a resource describes, or None if it is cancelled or only proposed.

    `reported_ms` is when the source issued the resource. Active care without a time of its own begins then.
    """
    status, resource_type = resource.get("status"), resource["resourceType"]
    is_finished = status in _FINISHED_STATUSES
    if not is_finished and status not in _ACTIVE_STATUSES[resource_type]:
        return None
    is_order = resource_type.endswith("Request")
    if is_order and (not text(resource.get("intent")).endswith("order") or resource.get("doNotPerform")):
        return None
    start_ms, end_ms = next(_times(resource), (None, None))
    if start_ms is None and not is_finished:
        start_ms = reported_ms
    if is_order and is_finished:
        end_ms = None  # The stated end is the planned one.
    creators = {creator, *following_events.responsible_ids(resource)} - {b""}
    return Care(_kind(resource), start_ms, end_ms, is_finished, tuple(sorted(creators)))


def _note_care(
    transaction: DatabaseTransaction, patient: bytes, version: Version, creator: bytes, now_ms: int
) -> None:
    fingerprint, payload = version.fingerprint, version.payload
    first = version.earlier[0] if version.earlier else fingerprint
    name, is_from_gateway = (first.key or first.name).hex(), base_in(first.reference) is not None
    # An application notes its care at once, under the id of the resource that it files later.
    filed_name = first.reference.rpartition("/")[2]
    is_filed = is_from_gateway and care_relationships.find(transaction, patient, filed_name) is not None
    name = filed_name if is_filed else name
    if payload is None or (creator and fingerprint.stage is Stage.RETRACTED):
        care_relationships.note(transaction, patient, name, None, now_ms)
    elif not is_filed:
        resource = parse(payload.raw)
        reported_ms = fingerprint.sent_ms or fingerprint.updated_ms or (now_ms if creator else None)
        care = care_of(resource, reported_ms, creator)
        # An export may stamp all of its history with today's time, so that time counts only for a changed resource.
        confirmed_ms = reported_ms if version.earlier or creator else fingerprint.sent_ms
        if care and confirmed_ms and confirmed_ms >= now_ms - care_relationships.LATE_REPORT_MS_MAX:
            care = care._replace(is_news=True)
        # A person at the gateway has caused a filed entry, and could use it to cover their own reads.
        is_creator_unknown = base_in(fingerprint.reference) is not None and not creator
        if resource.get("status") != "unknown" and not (care and is_creator_unknown):
            care_relationships.note(transaction, patient, name, care, now_ms)
    if payload is not None:
        is_sensitive = set(payload.classes) != {GENERAL}
        care_relationships.link_record(
            transaction, patient, name, fingerprint.record, is_sensitive=is_sensitive
        )


def _note_following(
    transaction: DatabaseTransaction, patient: bytes, version: Version, creator: bytes, now_ms: int
) -> None:
    fingerprint, payload = version.fingerprint, version.payload
    if fingerprint.kind in CARE_TYPES - {"ServiceRequest"}:
        return
    first, resource = version.earlier[0] if version.earlier else fingerprint, _resource_of(version)
    record = following_events.OwnRecord(
        patient,
        (first.key or first.name).hex(),
        (*(earlier.record for earlier in version.earlier if earlier.record), fingerprint.record),
        resource,
        payload is not None and set(payload.classes) != {GENERAL},
        version.names,
        creator,
        tuple(
            filter(
                None, (fingerprint.reference, resource.get("id") and f"{fingerprint.kind}/{resource['id']}")
            )
        ),
    )
    if fingerprint.kind == "Patient":
        following_events.note_patient(transaction, record, now_ms)
    elif fingerprint.kind == "CarePlan":
        following_events.note_plan(transaction, record, now_ms)
    elif fingerprint.kind != "ServiceRequest":
        following_events.note_result(transaction, record, now_ms)
    elif resource.get("status") != "unknown":
        reported_ms = fingerprint.sent_ms or (now_ms if creator else None)
        following_events.note_order(
            transaction, record, care_of(resource, reported_ms) if resource else None, now_ms
        )


def _resource_of(version: Version) -> Resource:
    return {} if version.payload is None else parse(version.payload.raw)


def _note_death(
    transaction: DatabaseTransaction, patient: bytes, version: Version, now_ms: int, *, is_new_chart: bool
) -> None:
    stored_ids = recorded_deaths.records_of(transaction, patient)
    record_ids = set(stored_ids or ())
    if version.reports_death:  # The earlier reports stay, because this version may never be recorded.
        record_ids.add(version.fingerprint.record)
    elif not version.is_tentative:
        record_ids -= ended_reports([version])
    if stored_ids is None and not record_ids and not is_new_chart:
        return  # Another record of an earlier release may report a death, and the backfill will read it.
    _store_deaths(transaction, patient, stored_ids, record_ids, now_ms)


def ended_reports(versions: Sequence[Version]) -> set[bytes]:
    """Return the ids of the records that a Patient without a death replaces."""
    return {
        earlier.record
        for version in versions
        if version.fingerprint.kind == "Patient" and not version.reports_death
        for earlier in version.earlier
    }


def forget_unwritten_deaths(
    transaction: DatabaseTransaction, patient: bytes, is_kept: Callable[[bytes], bool], now_ms: int
) -> None:
    """Forget the reports of death whose import has failed, because no correction could replace them. This blocks."""
    if stored_ids := recorded_deaths.records_of(transaction, patient):
        _store_deaths(transaction, patient, stored_ids, set(filter(is_kept, stored_ids)), now_ms)


def change_deaths(
    transaction: DatabaseTransaction,
    patient: bytes,
    added_ids: Collection[bytes],
    removed_ids: Collection[bytes],
    now_ms: int,
) -> None:
    """Change which records report a death, unless the backfill has yet to read the chart. This blocks."""
    if (stored_ids := recorded_deaths.records_of(transaction, patient)) is not None:
        _store_deaths(
            transaction, patient, stored_ids, stored_ids.difference(removed_ids).union(added_ids), now_ms
        )


def _store_deaths(
    transaction: DatabaseTransaction,
    patient: bytes,
    stored_ids: frozenset[bytes] | None,
    record_ids: Collection[bytes],
    now_ms: int,
) -> None:
    if frozenset(record_ids) != stored_ids:
        recorded_deaths.put(transaction, patient, record_ids)
    if stored_ids and not record_ids:
        care_plans.check_at(transaction, patient, now_ms + RECORDING_MS)


def _kind(resource: Resource) -> CareKind:
    if resource["resourceType"] == "Appointment" or resource["status"] == "planned":
        return "booking"
    if resource["resourceType"] == "Encounter":
        return "admission" if resource.get("class", {}).get("code") in INPATIENT_CLASSES else "visit"
    return "referral" if is_referral(resource) else "order"


def _times(resource: Resource) -> Iterator[tuple[int | None, int | None]]:
    """Yield the start and the end of the care, from the resource's elements in order of preference."""
    zone = strict.date_zone()
    periods = [
        {name: resource[name] for name in ("start", "end") if name in resource},
        *parts(resource.get("requestedPeriod")),
        resource.get("period"),
        resource.get("occurrencePeriod"),
        resource.get("occurrenceTiming", {}).get("repeat", {}).get("boundsPeriod"),
        {"start": resource.get("occurrenceDateTime")},
        {"start": resource.get("authoredOn")},
    ]
    for period in parts(periods):
        try:
            if period.get("start"):
                yield interval(period, zone)
            elif period.get("end"):
                authored_ms = moment(resource.get("authoredOn", period["end"]), zone).start_ms
                yield authored_ms, interval(period, zone).end_ms
        except ValueError, OverflowError:
            continue
