"""Query a subject's records, consents and access log from the chain's events.

Events come from the node unverified. Use a receipt if proof is needed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple, TypeVar

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import chain_links
from consilium.client.events import EventCursor, events_of as events_of
from consilium.client.rpc import BEFORE_ALL, Cursor, EventAt, RpcClient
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

_OF_REASONS: Final = (
    writing.RECORDED.name,
    writing.WITHOUT_REASON.name,
    writing.CONFIRMED_BY.name,
    writing.HIDDEN_BY.name,
)

_T = TypeVar("_T")
_R = TypeVar("_R")
_W = TypeVar("_W", bound=codec.Wire)


@dataclass(frozen=True, slots=True)
class RecordLine:
    """A summary of an anchored record.

    It is `visible` once all `count` records of its bundle are anchored, unless it is `erased` individually, with
    its compartment or with the patient. `kept` means that the author's legal hold retained it when the patient was
    erased; it then cannot be read. `written` is the basis for writing it, or None if the network did not yet
    require one or the bundle is incomplete. `later` is the record that corrects it, if any. `also` lists the
    compartments of its further categories. `is_placeholder` means that it is no version of its own, and only joins
    the version before it to `later`.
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
        """Return the status at a block time: `revoked` (also if lapsed), `expired`, `pending` or `active`."""
        if self.revoked_ms is not None or not self.stands:
            return "revoked"
        if time_ms >= self.not_after_ms:
            return "expired"
        return "pending" if time_ms < self.not_before_ms else "active"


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


async def in_parts(items: Iterable[_T], ask: Callable[[_T], Awaitable[_R]]) -> list[_R]:
    """Await `ask` for each item, READS_AT_ONCE at a time, and return the results in order.

    Args:
        items: The items.
        ask: The asynchronous function to call with each item.

    Returns:
        One result for each item.
    """
    waiting, found = list(items), []
    for start in range(0, len(waiting), READS_AT_ONCE):
        found += await asyncio.gather(*(ask(one) for one in waiting[start : start + READS_AT_ONCE]))
    return found


async def certified_events_of(
    rpc: RpcClient, kinds: Sequence[str], subject: bytes | None, after: Cursor = BEFORE_ALL
) -> AsyncIterator[EventAt]:
    """Yield the certified events after a position. This is the released name of `EventCursor.read`.

    Args:
        rpc: The client for a node.
        kinds: The names of the event kinds.
        subject: The id that the events must concern. None means any.
        after: The position to resume after. The default is the start of the chain.

    Yields:
        Each event with its position.
    """
    async for item in EventCursor(rpc, kinds, subject, after=after).read():
        yield item


async def certified_height(rpc: RpcClient) -> int:
    """Return the height of certified state. This is the released name of `RpcClient.certified_height`.

    Args:
        rpc: The client for a node.

    Returns:
        The block height.
    """
    return await rpc.certified_height()


async def said_last(
    rpc: RpcClient,
    told: EventKind,
    kind: type[_W],
    height: int,
    subject: bytes | None = None,
    before: bytes | None = None,
) -> _W | None:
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
    said = None
    async for item in events_of(rpc, (told.name,), subject, Cursor(height + 1, -1)):
        if item.event.transaction == before:
            break
        said = codec.decode(item.event.data, kind, EVENT_BYTES_MAX)
    return said


async def records_of(rpc: RpcClient, subject: bytes) -> list[RecordLine]:
    """Return a patient's records, or those that an institution authored.

    Confirmed records come first, then unconfirmed ones, then those that the patient hid. Each group is oldest first.

    Args:
        rpc: The client for a node.
        subject: The id of the patient or the authoring institution.

    Returns:
        One entry for each record, including erased and incomplete ones, whose `visible` is False.
    """
    lines: list[RecordLine] = []
    of_patient: dict[bytes, list[bytes]] = {}
    complete: set[tuple[bytes, bytes]] = set()
    carried_out: list[erasure_types.Erased] = []
    reasons: dict[tuple[bytes, bytes], writing.Written] = {}
    later: dict[bytes, bytes] = {}
    kinds = (records.ANCHORED.name, records.COMPLETED.name, erasure_types.CARRIED.name, *_OF_REASONS)
    async for item in events_of(rpc, (*kinds, corrections.CORRECTED.name), subject):
        event = item.event
        if event.kind == corrections.CORRECTED.name:
            corrected = codec.decode(event.data, corrections.Corrected, EVENT_BYTES_MAX)
            later[corrected.outdated] = corrected.record
            continue
        if event.kind in _OF_REASONS:
            _note_reason(event, reasons)
            continue
        if event.kind == erasure_types.CARRIED.name:
            carried_out.append(codec.decode(event.data, erasure_types.Erased, EVENT_BYTES_MAX))
            continue
        patient, author = event.subjects[:2]
        if event.kind == records.COMPLETED.name:
            completed = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
            complete.add((author, completed.bundle))
            continue
        data = codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX)
        of_patient.setdefault(patient, []).append(data.record)
        lines.append(
            RecordLine(
                data.record,
                data.compartment,
                data.bundle,
                data.position,
                data.count,
                author,
                event.time_ms,
                event.transaction,
                visible=False,
                also=tuple(data.also),
            )
        )

    async def fates_of(patient: bytes) -> dict[bytes, _Fate]:
        # An author's events include only the erasures that it requested.
        told = carried_out if patient == subject else await _erasures(rpc, patient)
        return await _fates(rpc, patient, told, of_patient[patient])

    fates: dict[bytes, _Fate] = {}
    for part in await in_parts(of_patient, fates_of):
        fates |= part
    found = [
        replace(
            line,
            visible=(line.author, line.bundle) in complete and not any(fates[line.record]),
            erased=fates[line.record].erased,
            kept=fates[line.record].kept,
            written=reasons.get((line.author, line.bundle)),
            later=later.get(line.record),
        )
        for line in lines
    ]
    if len(later) >= corrections.VERSIONS_MAX - 1:
        found = _with_chains_joined(found, later, of_patient)
    return sorted(found, key=lambda line: writing.confirmation_rank(line.written))


def _with_chains_joined(
    lines: Sequence[RecordLine], later: Mapping[bytes, bytes], of_patient: Mapping[bytes, Sequence[bytes]]
) -> list[RecordLine]:
    """Link each full chain of versions to the record that continues it."""
    by_id = {one.record: one for one in lines}
    owners = {
        record: (patient, by_id[record].author)
        for patient, theirs in of_patient.items()
        for record in theirs
        if by_id[record].visible
    }
    for last, first in chain_links(later, owners).items():
        is_placeholder = by_id[last].bundle == by_id[first].bundle
        by_id[last] = replace(by_id[last], later=first, is_placeholder=is_placeholder)
    return list(by_id.values())


def _note_reason(event: Event, reasons: dict[tuple[bytes, bytes], writing.Written]) -> None:
    """Update `reasons` from an event about a bundle's basis for writing, or about its confirmation or hiding."""
    if event.kind in (writing.RECORDED.name, writing.WITHOUT_REASON.name):
        told = codec.decode(event.data, writing.Recorded, EVENT_BYTES_MAX)
        found = writing.Written(told.reason, told.ground, told.practitioner, event.time_ms)
        reasons[event.subjects[1], told.bundle] = found
        return
    decided = codec.decode(event.data, writing.Decided, EVENT_BYTES_MAX)
    known = reasons.get((decided.author, decided.bundle))
    if known is not None:
        outcome: writing.Outcome = "hidden" if event.kind == writing.HIDDEN_BY.name else "confirmed"
        # The subjects are the patient, the author and, if it is a third party, the decider.
        by = event.subjects[2] if len(event.subjects) > 2 else event.subjects[0]
        changed = msgspec.structs.replace(known, outcome=outcome, decided_by=by)
        reasons[decided.author, decided.bundle] = changed


async def _erasures(rpc: RpcClient, patient: bytes) -> list[erasure_types.Erased]:
    """Return a patient's completed erasures, oldest first."""
    found = events_of(rpc, (erasure_types.CARRIED.name,), patient)
    return [codec.decode(item.event.data, erasure_types.Erased, EVENT_BYTES_MAX) async for item in found]


class _Fate(NamedTuple):
    erased: bool
    kept: bool


async def _fates(
    rpc: RpcClient, patient: bytes, told: Sequence[erasure_types.Erased], named: Sequence[bytes]
) -> dict[bytes, _Fate]:
    """Determine which of a patient's records these erasures removed or a legal hold retained.

    Events list individually erased records. For compartment and patient erasures, the contract is evaluated on
    certified state.
    """
    gone = {record for one in told for record in one.records or []}
    if all(one.records is not None for one in told):
        return {record: _Fate(record in gone, False) for record in named}
    state = CertifiedState(rpc)
    whole = await state.judge(lambda reader: tombstones.ERASED_PATIENTS.get(reader, patient))
    if tombstones.nobody_spared(whole):
        return dict.fromkeys(named, _Fate(True, False))

    async def judged(record: bytes) -> _Fate:
        erased = record in gone or await state.judge(partial(_is_erased, record=record))
        return _Fate(erased, whole is not None and not erased)

    return dict(zip(named, await in_parts(named, judged), strict=True))


def _is_erased(state: StateReader, record: bytes) -> bool:
    known = records.RECORDS.get(state, record)
    return known is not None and records.is_erased(state, known)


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
    lines: dict[bytes, ConsentLine] = {}
    kinds = (consent.GRANTED.name, consent.REVOKED.name, delegation.PASSED_ON.name, takeover.COMPLETED.name)
    async for item in events_of(rpc, kinds, subject):
        event = item.event
        if event.kind == takeover.COMPLETED.name:
            ended = [
                one
                for one in lines.values()
                if one.patient == event.subjects[0] and one.effect == consent.PERMIT
            ]
            for line in ended:
                lines[line.consent] = replace(line, revoked_ms=line.revoked_ms or event.time_ms)
            continue
        if event.kind == delegation.PASSED_ON.name:
            line = _passed_on(event)
            lines[line.consent] = line
            continue
        if event.kind == consent.REVOKED.name:
            revoked = codec.decode(event.data, consent.RevokeConsent, EVENT_BYTES_MAX)
            if revoked.consent in lines:
                lines[revoked.consent] = replace(lines[revoked.consent], revoked_ms=event.time_ms)
            continue
        data = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
        root = data.provisions[0]
        lines[data.consent] = ConsentLine(
            data.consent,
            data.patient,
            None if root.actors is None else root.actors[0],
            tuple(root.purposes or ()),
            root.effect,
            None if root.compartments is None else tuple(root.compartments),
            root.not_before,
            max(provision.not_after for provision in data.provisions),
            event.time_ms,
            None,
            event.transaction,
            len(data.provisions),
            data.obligations is not None,
        )
    state = CertifiedState(rpc)
    return await in_parts(lines.values(), lambda line: state.judge(partial(_as_it_stands, line=line)))


def _passed_on(event: Event) -> ConsentLine:
    data = codec.decode(event.data, delegation.PassOn, EVENT_BYTES_MAX)
    return ConsentLine(
        consent=data.consent,
        # The first subject is the patient.
        patient=event.subjects[0],
        grantee=data.actor,
        purposes=tuple(data.purposes or ()),
        effect="permit",
        compartments=None if data.compartments is None else tuple(data.compartments),
        not_before_ms=data.not_before,
        not_after_ms=data.not_after,
        granted_ms=event.time_ms,
        revoked_ms=None,
        transaction=event.transaction,
        parent=data.parent,
    )


def _as_it_stands(state: StateReader, line: ConsentLine) -> ConsentLine:
    """Update a consent summary from state if its parent was revoked or it has lapsed, which events may not show."""
    if line.revoked_ms is not None:
        return line
    parent = None if line.parent is None else consent.CONSENTS.get(state, line.parent)
    if parent is not None and parent.revoked_ms is not None:
        return replace(line, revoked_ms=parent.revoked_ms)
    known = consent.CONSENTS.get(state, line.consent)
    if known is None:  # its block is not certified yet
        return line
    denies = line.effect == consent.DENY
    return replace(line, stands=consent.stands(state, known) and (denies or consent.opens(state, known)))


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
    lines: dict[tuple[bytes, int, int], AccessLine] = {}
    async for item in events_of(rpc, (accounting.DECIDED.name, accounting.RELEASED.name), subject):
        event, height = item.event, item.cursor.height
        if event.kind == accounting.RELEASED.name:
            data = codec.decode(event.data, accounting.RecordsReleased, EVENT_BYTES_MAX)
            place = (data.request, data.request_operation, data.verdict)
            if place in lines:
                lines[place] = _with_release(lines[place], data, event, height)
            continue
        decided = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
        for line in decided.lines:
            lines[(event.transaction, event.operation, line.verdict)] = AccessLine(
                time_ms=event.time_ms,
                height=height,
                transaction=event.transaction,
                patient=decided.patient,
                reader=decided.reader,
                institution=decided.institution,
                purpose=decided.purpose,
                allow=line.allow,
                basis=line.basis,
                ground=line.ground,
                compartment=line.compartment,
                records=line.records,
                operation=event.operation,
                verdict=line.verdict,
                application=decided.application,
                automated=decided.automated,
            )
    return list(lines.values())


def _with_release(
    line: AccessLine, data: accounting.RecordsReleased, event: Event, height: int
) -> AccessLine:
    """Add a custodian's release attestation.

    It replaces that custodian's earlier one, because the count is cumulative.
    """
    said = ReleasedLine(
        data.custodian, data.records, data.released_ms, event.time_ms, height, event.transaction
    )
    others = {one.custodian: one for one in line.released}
    return replace(line, released=tuple({**others, data.custodian: said}.values()))
