"""Query a subject's records, consents and access log from the chain's events.

Events come from the node unverified. Use a receipt if proof is needed.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import astuple, dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.content_ids import is_content, is_listing, listing_id
from consilium.client.continuations import chain_links, standings
from consilium.client.events import EventCursor, events_of as events_of
from consilium.client.rpc import BEFORE_ALL, Committed, Cursor, EventAt, RpcClient
from consilium.contracts.access import (
    accounting,
    consent,
    delegation,
)
from consilium.contracts.erasure import erasure_types
from consilium.contracts.kernel.operation import EventKind
from consilium.contracts.records import (
    records,
    takeover,
    tombstones,
)
from consilium.contracts.writing import corrections, writing
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.ledger.state import StateReader

READS_AT_ONCE: Final = 16
"""The maximum number of concurrent requests to a node."""
BLOCK_EVENTS_PER_PAGE: Final = 256

_WRITE_BASIS_EVENTS: Final = (
    writing.RECORDED.name,
    writing.WITHOUT_REASON.name,
    writing.CONFIRMED_BY.name,
    writing.HIDDEN_BY.name,
)


async def transaction_events(
    fetch: Callable[[Cursor, int, None, None], Awaitable[list[EventAt]]], committed: Committed
) -> list[EventAt]:
    """Return the events of a committed transaction. `fetch` is a node's `events`, and reads at most one block."""
    rows: list[EventAt] = []
    after = Cursor(committed.height, -1)
    while page := await fetch(after, BLOCK_EVENTS_PER_PAGE, None, None):
        rows += [row for row in page if row.event.transaction == committed.id]
        after = page[-1].cursor
        if after.height > committed.height or (rows and rows[-1].cursor != after):
            break
    return rows


@dataclass(frozen=True, slots=True)
class RecordLine:
    """A summary of an anchored record.

    It is `visible` once all `count` records of its bundle are anchored, unless it is `erased` individually, with
    its compartment or with the patient. `kept` means that the author's legal hold retained it when the patient was
    erased; it then cannot be read. `written` is the basis for writing it, or None if the network did not yet
    require one or the bundle is incomplete. `later` is the record that corrects it, if any. `also` lists the
    compartments of its further categories. `is_placeholder` means that it is not a real version, and only links
    the version before it to `later`. `has_listing` means that a small record describes this large one.
    `is_in_segment` means that one operation anchored it with others, so that a reader can decrypt them together.
    """

    record: bytes
    compartment: bytes
    bundle: bytes
    position: int
    count: int
    author: bytes
    anchored_ms: int
    transaction: bytes
    visible: bool
    erased: bool = False
    kept: bool = False
    written: writing.Written | None = None
    later: bytes | None = None
    also: tuple[bytes, ...] = ()
    is_placeholder: bool = False
    has_listing: bool = False
    is_in_segment: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class ConsentLine:
    """A summary of a granted consent, with the fields of its root provision. `revoked_ms` is None unless it was
    revoked.

    `grantee` is the first actor, or None for everyone. `provisions` is the number of provisions, and
    `is_conditional` says whether it has encrypted conditions. `parent` is the consent it was delegated from, with
    which it ends. `stands` is False if it lapsed because the patient claimed the account or the delegator is
    suspended.
    """

    consent: bytes
    patient: bytes
    grantee: bytes | None
    purposes: tuple[str, ...]
    effect: str
    compartments: tuple[bytes, ...] | None
    not_before_ms: int
    not_after_ms: int
    granted_ms: int
    revoked_ms: int | None
    transaction: bytes
    provisions: int = 1
    is_conditional: bool = False
    parent: bytes | None = None
    stands: bool = True

    def standing(self, time_ms: int) -> str:
        """Return the status at a block time: `revoked` (also if lapsed), `expired`, `pending` or `active`.

        After a loss of keys, a permit is `suspended` until the patient confirms it.
        """
        if self.revoked_ms is not None or not self.stands:
            return "revoked"
        if time_ms >= self.not_after_ms:
            return "expired"
        return "pending" if time_ms < self.not_before_ms else "active"


@dataclass(frozen=True, slots=True)
class _SuspendedConsentLine(ConsentLine):
    """A permit that waits for confirmation after a loss of keys."""

    def standing(self, time_ms: int) -> str:
        """Return the status at a block time: `expired` or `suspended`."""
        return "expired" if time_ms >= self.not_after_ms else "suspended"


@dataclass(frozen=True, slots=True)
class ReleasedLine:
    """A custodian's attestation of how many records it has released under a verdict so far.

    `released_ms` is the last release by the custodian's clock, and `height` is the attestation's block.
    """

    custodian: bytes
    records: int
    released_ms: int
    attested_ms: int
    height: int
    transaction: bytes


@dataclass(frozen=True, slots=True)
class AccessLine:
    """An access log entry: one verdict on one compartment. If `records` is None, it covers the whole compartment.

    `released` has an entry for each custodian that attested a release.
    """

    time_ms: int
    height: int
    transaction: bytes
    patient: bytes | None
    reader: bytes
    institution: bytes | None
    purpose: str
    allow: bool
    basis: str
    ground: bytes | None
    compartment: bytes | None
    records: int | None
    operation: int = 0
    verdict: int = 0
    application: bytes | None = None
    automated: bool = False
    released: tuple[ReleasedLine, ...] = ()


async def in_parts[T, R](items: Iterable[T], ask: Callable[[T], Awaitable[R]]) -> list[R]:
    """Await `ask` for each item, READS_AT_ONCE at a time, and return the results in order.

    Args:
        items: The items.
        ask: The asynchronous function to call with each item.

    Returns:
        One result for each item.
    """
    all_items, results = list(items), []
    for start in range(0, len(all_items), READS_AT_ONCE):
        results += await asyncio.gather(*(ask(item) for item in all_items[start : start + READS_AT_ONCE]))
    return results


async def certified_events_of(
    rpc: RpcClient, kinds: Sequence[str], subject: bytes | None, after: Cursor = BEFORE_ALL
) -> AsyncIterator[EventAt]:
    """Yield the certified events after a position. This is an alias of `EventCursor.read` that earlier releases
    published.

    Args:
        rpc: The client for a node.
        kinds: The names of the event kinds.
        subject: The id that the events must concern. None means any.
        after: The position to resume after. The default is the start of the chain.

    Yields:
        Each event with its position.
    """
    async for event_entry in EventCursor(rpc, kinds, subject, after=after).read():
        yield event_entry


async def certified_height(rpc: RpcClient) -> int:
    """Return the height of certified state. This is an alias of `RpcClient.certified_height` that earlier releases
    published.

    Args:
        rpc: The client for a node.

    Returns:
        The block height.
    """
    return await rpc.certified_height()


async def said_last[W: codec.Wire](
    rpc: RpcClient,
    told: EventKind,
    kind: type[W],
    height: int,
    subject: bytes | None = None,
    before: bytes | None = None,
) -> W | None:
    """Return the payload of the last event of a kind above `height` (and before transaction `before`), or None.

    Certified state lags by one block. A read-modify-write based only on it would overwrite a change in the newest
    block.

    Args:
        rpc: The client for a node.
        told: The event kind.
        kind: The payload's type.
        height: The height at which state was read.
        subject: The id that the event must concern. None means any.
        before: The id of the transaction at which to stop. None reads to the end.

    Returns:
        The decoded payload, or None if there is no such event.
    """
    last_payload = None
    async for event_entry in events_of(rpc, (told.name,), subject, Cursor(height + 1, -1)):
        if event_entry.event.transaction == before:
            break
        last_payload = codec.decode(event_entry.event.data, kind, EVENT_BYTES_MAX)
    return last_payload


async def records_of(
    rpc: RpcClient, subject: bytes, *, with_parts: bool = False, after: Cursor = BEFORE_ALL
) -> list[RecordLine]:
    """Return a patient's records, or those that an institution authored.

    Confirmed records come first, then unconfirmed ones, then those that the patient hid. Each group is oldest first.

    Args:
        rpc: The client for a node.
        subject: The id of the patient or the authoring institution.
        with_parts: Whether to include listings and content records, which belong to other records.
        after: The position after which the records were anchored. Their earlier versions are then unknown.

    Returns:
        One entry for each record, including erased and incomplete ones, whose `visible` is False.
    """
    anchors: list[tuple[records.Anchored, Event]] = []
    records_by_patient: dict[bytes, list[bytes]] = {}
    complete_bundles: set[tuple[bytes, bytes]] = set()
    erasures: list[erasure_types.Erased] = []
    reasons_by_bundle: dict[tuple[bytes, bytes], writing.Written] = {}
    corrections_by_record: dict[bytes, bytes] = {}
    kinds = (records.ANCHORED.name, records.COMPLETED.name, erasure_types.CARRIED.name, *_WRITE_BASIS_EVENTS)
    async for event_entry in events_of(rpc, (*kinds, corrections.CORRECTED.name), subject, after):
        event = event_entry.event
        if event.kind == corrections.CORRECTED.name:
            correction = codec.decode(event.data, corrections.Corrected, EVENT_BYTES_MAX)
            corrections_by_record[correction.outdated] = correction.record
            continue
        if event.kind in _WRITE_BASIS_EVENTS:
            _record_write_basis(event, reasons_by_bundle)
            continue
        if event.kind == erasure_types.CARRIED.name:
            erasures.append(codec.decode(event.data, erasure_types.Erased, EVENT_BYTES_MAX))
            continue
        patient, author = event.subjects[:2]
        if event.kind == records.COMPLETED.name:
            completion = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
            complete_bundles.add((author, completion.bundle))
            continue
        anchored_record = codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX)
        records_by_patient.setdefault(patient, []).append(anchored_record.record)
        anchors.append((anchored_record, event))

    async def erasure_statuses_of(patient: bytes) -> dict[bytes, _Fate]:
        # An author's events include only the erasures that it requested.
        patient_erasures = erasures if patient == subject else await _erasures(rpc, patient)
        return await _erasure_outcomes(rpc, patient, patient_erasures, records_by_patient[patient])

    erasure_status_by_record: dict[bytes, _Fate] = {}
    for patient_statuses in await in_parts(records_by_patient, erasure_statuses_of):
        erasure_status_by_record |= patient_statuses
    summaries = []
    for anchor, event, is_in_segment in _in_authors_order(anchors):
        bundle_key = event.subjects[1], anchor.bundle
        status = erasure_status_by_record[anchor.record]
        summaries.append(
            RecordLine(
                anchor.record,
                anchor.compartment,
                anchor.bundle,
                anchor.position,
                anchor.count,
                event.subjects[1],
                event.time_ms,
                event.transaction,
                visible=bundle_key in complete_bundles and not any(status),
                erased=status.erased,
                kept=status.kept,
                written=reasons_by_bundle.get(bundle_key),
                later=corrections_by_record.get(anchor.record),
                also=tuple(anchor.also),
                is_in_segment=is_in_segment,
            )
        )
    if len(corrections_by_record) >= corrections.VERSIONS_MAX - 1:
        summaries = _with_chains_joined(summaries, corrections_by_record, records_by_patient)
    if corrections_by_record:
        summaries = _with_inherited_standing(summaries)
    summaries = summaries if with_parts else without_parts(summaries)
    return sorted(summaries, key=lambda record_summary: writing.confirmation_rank(record_summary.written))


def _in_authors_order(
    anchors: Sequence[tuple[records.Anchored, Event]],
) -> list[tuple[records.Anchored, Event, bool]]:
    """Sort each bundle that has segments within the places of its events, and say which records are in a segment."""
    operation_sizes = Counter((event.transaction, event.operation) for _, event in anchors)
    rows = [
        (anchor, event, operation_sizes[event.transaction, event.operation] > 1) for anchor, event in anchors
    ]
    places_by_bundle: dict[tuple[bytes, bytes], list[int]] = {}
    for place, (anchor, event) in enumerate(anchors):
        places_by_bundle.setdefault((event.subjects[1], anchor.bundle), []).append(place)
    for places in places_by_bundle.values():
        bundle_rows = [rows[place] for place in places]
        if any(is_in_segment for _, _, is_in_segment in bundle_rows):
            for place, row in zip(places, sorted(bundle_rows, key=lambda row: row[0].position), strict=True):
                rows[place] = row
    return rows


def without_parts(lines: Sequence[RecordLine]) -> list[RecordLine]:
    """Leave out the listings and content records.

    Args:
        lines: Some of a patient's records.

    Returns:
        The other records, with `has_listing` set.
    """
    listings = {line.record: line for line in lines if is_listing(line.record)}

    def has_listing(line: RecordLine) -> bool:
        listing = listings.get(listing_id(line.record))
        return (
            listing is not None
            and listing.visible
            and (listing.author, listing.bundle) == (line.author, line.bundle)
        )

    return [
        replace(line, has_listing=True) if listings and has_listing(line) else line
        for line in lines
        if line.record not in listings and not is_content(line.record)
    ]


def _with_inherited_standing(record_summaries: Sequence[RecordLine]) -> list[RecordLine]:
    """Give each correction that has no basis for writing the standing of the version that it replaces."""
    standing_by_record = standings(
        {summary.record: summary.written for summary in record_summaries},
        {summary.record: summary.later for summary in record_summaries if summary.later is not None},
    )
    return [
        summary
        if standing_by_record[summary.record] is summary.written
        else replace(summary, written=standing_by_record[summary.record])
        for summary in record_summaries
    ]


def _with_chains_joined(
    record_summaries: Sequence[RecordLine],
    corrections_by_record: Mapping[bytes, bytes],
    records_by_patient: Mapping[bytes, Sequence[bytes]],
) -> list[RecordLine]:
    """Link the versions of a record across version chains. The ledger limits the length of a chain, so the last record
    of a full chain gets the first record of the next chain as its `later` version.
    """
    summaries_by_id = {record_summary.record: record_summary for record_summary in record_summaries}
    owners = {
        record_id: (patient, summaries_by_id[record_id].author)
        for patient, patient_records in records_by_patient.items()
        for record_id in patient_records
        if summaries_by_id[record_id].visible
    }
    for last_version_id, continuation_id in chain_links(corrections_by_record, owners).items():
        is_placeholder = summaries_by_id[last_version_id].bundle == summaries_by_id[continuation_id].bundle
        summaries_by_id[last_version_id] = replace(
            summaries_by_id[last_version_id], later=continuation_id, is_placeholder=is_placeholder
        )
    return list(summaries_by_id.values())


def _record_write_basis(event: Event, reasons_by_bundle: dict[tuple[bytes, bytes], writing.Written]) -> None:
    """Update `reasons_by_bundle` from an event that says on what authority a bundle of records was written, or that the
    bundle was confirmed or hidden.
    """
    if event.kind in (writing.RECORDED.name, writing.WITHOUT_REASON.name):
        payload = codec.decode(event.data, writing.Recorded, EVENT_BYTES_MAX)
        write_basis = writing.Written(payload.reason, payload.ground, payload.practitioner, event.time_ms)
        reasons_by_bundle[event.subjects[1], payload.bundle] = write_basis
        return
    decision = codec.decode(event.data, writing.Decided, EVENT_BYTES_MAX)
    earlier_basis = reasons_by_bundle.get((decision.author, decision.bundle))
    if earlier_basis is not None:
        outcome: writing.Outcome = "hidden" if event.kind == writing.HIDDEN_BY.name else "confirmed"
        # The subjects are the patient, the author and, if it is a third party, the decider.
        decider = event.subjects[2] if len(event.subjects) > 2 else event.subjects[0]
        updated_basis = msgspec.structs.replace(earlier_basis, outcome=outcome, decided_by=decider)
        reasons_by_bundle[decision.author, decision.bundle] = updated_basis


async def _erasures(rpc: RpcClient, patient: bytes) -> list[erasure_types.Erased]:
    """Return a patient's completed erasures, oldest first."""
    events = events_of(rpc, (erasure_types.CARRIED.name,), patient)
    return [
        codec.decode(event_entry.event.data, erasure_types.Erased, EVENT_BYTES_MAX)
        async for event_entry in events
    ]


class _Fate(NamedTuple):
    erased: bool
    kept: bool


async def _erasure_outcomes(
    rpc: RpcClient, patient: bytes, erasures: Sequence[erasure_types.Erased], record_ids: Sequence[bytes]
) -> dict[bytes, _Fate]:
    """Determine which of a patient's records these erasures removed or a legal hold retained.

    Events list individually erased records. For compartment and patient erasures, the contract is evaluated on
    certified state.
    """
    erased_ids = {record_id for erasure in erasures for record_id in erasure.records or []}
    if all(erasure.records is not None for erasure in erasures):
        return {record_id: _Fate(record_id in erased_ids, False) for record_id in record_ids}
    state = CertifiedState(rpc)
    patient_tombstone = await state.judge(lambda reader: tombstones.ERASED_PATIENTS.get(reader, patient))
    if tombstones.nobody_spared(patient_tombstone):
        return dict.fromkeys(record_ids, _Fate(True, False))

    async def evaluate_record(record_id: bytes) -> _Fate:
        is_erased = record_id in erased_ids or await state.judge(partial(_is_erased, record_id=record_id))
        return _Fate(is_erased, patient_tombstone is not None and not is_erased)

    return dict(zip(record_ids, await in_parts(record_ids, evaluate_record), strict=True))


def _is_erased(state: StateReader, record_id: bytes) -> bool:
    record_state = records.RECORDS.get(state, record_id)
    return record_state is not None and records.is_erased(state, record_state)


async def consents_of(rpc: RpcClient, subject: bytes) -> list[ConsentLine]:
    """Return the consents that a patient granted, or that a grantee received or delegated, oldest first.

    A delegated consent is shown as revoked if its parent is, even if the subject got no event for that. For a
    patient, an account claim revokes all earlier permits.

    Args:
        rpc: The client for a node.
        subject: The id of the patient or the grantee.

    Returns:
        One summary for each consent, including revoked and expired ones.
    """
    summaries_by_consent: dict[bytes, ConsentLine] = {}
    kinds = (consent.GRANTED.name, consent.REVOKED.name, delegation.PASSED_ON.name, takeover.COMPLETED.name)
    async for event_entry in events_of(rpc, kinds, subject):
        event = event_entry.event
        if event.kind == takeover.COMPLETED.name:
            ended_permits = [
                consent_summary
                for consent_summary in summaries_by_consent.values()
                if consent_summary.patient == event.subjects[0] and consent_summary.effect == consent.PERMIT
            ]
            for consent_summary in ended_permits:
                summaries_by_consent[consent_summary.consent] = replace(
                    consent_summary, revoked_ms=consent_summary.revoked_ms or event.time_ms
                )
            continue
        if event.kind == delegation.PASSED_ON.name:
            consent_summary = _delegated_consent_line(event)
            summaries_by_consent[consent_summary.consent] = consent_summary
            continue
        if event.kind == consent.REVOKED.name:
            revocation = codec.decode(event.data, consent.RevokeConsent, EVENT_BYTES_MAX)
            if revocation.consent in summaries_by_consent:
                summaries_by_consent[revocation.consent] = replace(
                    summaries_by_consent[revocation.consent], revoked_ms=event.time_ms
                )
            continue
        grant = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
        root_provision = grant.provisions[0]
        summaries_by_consent[grant.consent] = ConsentLine(
            grant.consent,
            grant.patient,
            None if root_provision.actors is None else root_provision.actors[0],
            tuple(root_provision.purposes or ()),
            root_provision.effect,
            None if root_provision.compartments is None else tuple(root_provision.compartments),
            root_provision.not_before,
            max(provision.not_after for provision in grant.provisions),
            event.time_ms,
            None,
            event.transaction,
            len(grant.provisions),
            grant.obligations is not None,
        )
    state = CertifiedState(rpc)
    return await in_parts(
        summaries_by_consent.values(),
        lambda consent_summary: state.judge(partial(_refresh_consent_line, consent_summary=consent_summary)),
    )


def _delegated_consent_line(event: Event) -> ConsentLine:
    payload = codec.decode(event.data, delegation.PassOn, EVENT_BYTES_MAX)
    return ConsentLine(
        consent=payload.consent,
        # The first subject is the patient.
        patient=event.subjects[0],
        grantee=payload.actor,
        purposes=tuple(payload.purposes or ()),
        effect="permit",
        compartments=None if payload.compartments is None else tuple(payload.compartments),
        not_before_ms=payload.not_before,
        not_after_ms=payload.not_after,
        granted_ms=event.time_ms,
        revoked_ms=None,
        transaction=event.transaction,
        parent=payload.parent,
    )


def _refresh_consent_line(state: StateReader, consent_summary: ConsentLine) -> ConsentLine:
    """Update a consent summary from state if its parent was revoked or it has lapsed, which events may not show."""
    if consent_summary.revoked_ms is not None:
        return consent_summary
    parent = None if consent_summary.parent is None else consent.CONSENTS.get(state, consent_summary.parent)
    if parent is not None and parent.revoked_ms is not None:
        return replace(consent_summary, revoked_ms=parent.revoked_ms)
    consent_state = consent.CONSENTS.get(state, consent_summary.consent)
    if consent_state is None:  # its block is not certified yet
        return consent_summary
    is_denial = consent_summary.effect == consent.DENY
    if not is_denial and consent.stands(state, consent_state) and consent.is_suspended(state, consent_state):
        return _SuspendedConsentLine(*astuple(replace(consent_summary, stands=False)))
    return replace(
        consent_summary,
        stands=consent.stands(state, consent_state) and (is_denial or consent.opens(state, consent_state)),
    )


async def accesses_of(rpc: RpcClient, subject: bytes) -> list[AccessLine]:
    """Return the access log of a patient, reader or institution, oldest first.

    It has every allow and deny verdict, with the custodians' attested releases. `disclosures.consult` returns a
    patient's log with proof of completeness.

    Args:
        rpc: The client for a node.
        subject: The id of the patient, reader or institution.

    Returns:
        One entry for each verdict.
    """
    entries_by_verdict: dict[tuple[bytes, int, int], AccessLine] = {}
    async for event_entry in events_of(rpc, (accounting.DECIDED.name, accounting.RELEASED.name), subject):
        event, height = event_entry.event, event_entry.cursor.height
        if event.kind == accounting.RELEASED.name:
            release = codec.decode(event.data, accounting.RecordsReleased, EVENT_BYTES_MAX)
            verdict_key = (release.request, release.request_operation, release.verdict)
            if verdict_key in entries_by_verdict:
                entries_by_verdict[verdict_key] = _with_release(
                    entries_by_verdict[verdict_key], release, event, height
                )
            continue
        decision = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
        for compartment_verdict in decision.lines:
            entries_by_verdict[(event.transaction, event.operation, compartment_verdict.verdict)] = (
                AccessLine(
                    time_ms=event.time_ms,
                    height=height,
                    transaction=event.transaction,
                    patient=decision.patient,
                    reader=decision.reader,
                    institution=decision.institution,
                    purpose=decision.purpose,
                    allow=compartment_verdict.allow,
                    basis=compartment_verdict.basis,
                    ground=compartment_verdict.ground,
                    compartment=compartment_verdict.compartment,
                    records=compartment_verdict.records,
                    operation=event.operation,
                    verdict=compartment_verdict.verdict,
                    application=decision.application,
                    automated=decision.automated,
                )
            )
    return list(entries_by_verdict.values())


def _with_release(
    access_entry: AccessLine, release: accounting.RecordsReleased, event: Event, height: int
) -> AccessLine:
    """Add a custodian's release attestation.

    It replaces that custodian's earlier one, because the count is cumulative.
    """
    release_summary = ReleasedLine(
        release.custodian, release.records, release.released_ms, event.time_ms, height, event.transaction
    )
    releases_by_custodian = {
        earlier_release.custodian: earlier_release for earlier_release in access_entry.released
    }
    return replace(
        access_entry, released=tuple({**releases_by_custodian, release.custodian: release_summary}.values())
    )
