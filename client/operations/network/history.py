"""What the chain's events tell of somebody: which records there are, which consents, who asked to read.

Events are found by subject. They are the node's word: what must be proved is proved by a receipt.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple, TypeVar

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.events import EventCursor, events_of as events_of
from consilium.client.rpc import BEFORE_ALL, Cursor, EventAt, RpcClient
from consilium.contracts.access import (
    accounting,
    consent,
    delegation,
)
from consilium.contracts.erasure import forgetting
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
"""Questions that are asked of a node at the same time."""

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
    """A record that was anchored. It is visible once the last of its bundle's `count` records is, and while it is not
    `erased`: by itself, with a compartment, or with the patient. `kept` is what a hold of its author spared when the
    patient was erased: it is not destroyed, and nobody reads it. `written` says why its author wrote it; None where the
    network did not ask yet, or the bundle is not complete. `later` is the record that corrects this one, if any."""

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


@dataclass(frozen=True, slots=True)
class ConsentLine:
    """A consent that was granted; `revoked_ms` is None while it was not revoked.

    The fields are those of its root provision; `grantee` is its first actor, or None where it names nobody in
    particular. `provisions` is how many it has, `is_conditional` whether conditions are sealed beside it. `parent` is
    the consent that it was passed on from: it ends with that. `stands` is False where nobody is behind it any more, by
    the contract's own rule: a take-over came since, or whoever passed it on is suspended.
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
        """`revoked` (also where it does not stand), `expired`, `pending` or `active` at a block time."""
        if self.revoked_ms is not None or not self.stands:
            return "revoked"
        if time_ms >= self.not_after_ms:
            return "expired"
        return "pending" if time_ms < self.not_before_ms else "active"


@dataclass(frozen=True, slots=True)
class ReleasedLine:
    """What one custodian attests to have released on a verdict so far: how many records, and when the last of them (its
    own clock). `height` is where the ledger has it."""

    custodian: bytes
    records: int
    released_ms: int
    attested_ms: int
    height: int
    transaction: bytes


@dataclass(frozen=True, slots=True)
class AccessLine:
    """One verdict on one compartment: a line of the access log. `records` None means the whole compartment.

    `released` has a line for each custodian that attested a release.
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
    """The answers for all items, in their order, READS_AT_ONCE asked for at a time."""
    waiting, found = list(items), []
    for start in range(0, len(waiting), READS_AT_ONCE):
        found += await asyncio.gather(*(ask(one) for one in waiting[start : start + READS_AT_ONCE]))
    return found


async def certified_events_of(
    rpc: RpcClient, kinds: Sequence[str], subject: bytes | None, after: Cursor = BEFORE_ALL
) -> AsyncIterator[EventAt]:
    """Yield the certified events after a position. This is the released name of `EventCursor.read`."""
    async for item in EventCursor(rpc, kinds, subject, after=after).read():
        yield item


async def certified_height(rpc: RpcClient) -> int:
    """Return the height of certified state. This is the released name of `RpcClient.certified_height`."""
    return await rpc.certified_height()


async def said_last(
    rpc: RpcClient,
    told: EventKind,
    kind: type[_W],
    height: int,
    subject: bytes | None = None,
    before: bytes | None = None,
) -> _W | None:
    """What an event that carries a whole entry said last above a height, or last before a transaction; None: nothing.

    Certified state is a block behind. Who changes one field of an entry as it was there, and puts back the others,
    takes back what was said in the newest block.
    """
    said = None
    async for item in events_of(rpc, (told.name,), subject, Cursor(height + 1, -1)):
        if item.event.transaction == before:
            break
        said = codec.decode(item.event.data, kind, EVENT_BYTES_MAX)
    return said


async def records_of(rpc: RpcClient, subject: bytes) -> list[RecordLine]:
    """The records of a patient, or those that an institution authored, oldest first; behind them what is not confirmed,
    and last what the patient hid."""
    lines: list[RecordLine] = []
    of_patient: dict[bytes, list[bytes]] = {}
    complete: set[tuple[bytes, bytes]] = set()
    carried_out: list[forgetting.Erased] = []
    reasons: dict[tuple[bytes, bytes], writing.Written] = {}
    later: dict[bytes, bytes] = {}
    kinds = (records.ANCHORED.name, records.COMPLETED.name, forgetting.CARRIED.name, *_OF_REASONS)
    async for item in events_of(rpc, (*kinds, corrections.CORRECTED.name), subject):
        event = item.event
        if event.kind == corrections.CORRECTED.name:
            corrected = codec.decode(event.data, corrections.Corrected, EVENT_BYTES_MAX)
            later[corrected.outdated] = corrected.record
            continue
        if event.kind in _OF_REASONS:
            _note_reason(event, reasons)
            continue
        if event.kind == forgetting.CARRIED.name:
            carried_out.append(codec.decode(event.data, forgetting.Erased, EVENT_BYTES_MAX))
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
            )
        )

    async def fates_of(patient: bytes) -> dict[bytes, _Fate]:
        # An author is told of the erasures that it ordered, and of no other.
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
    return sorted(found, key=lambda line: writing.apart(line.written))


def _note_reason(event: Event, reasons: dict[tuple[bytes, bytes], writing.Written]) -> None:
    """What an event tells of why a bundle was written, or of what was decided on it."""
    if event.kind in (writing.RECORDED.name, writing.WITHOUT_REASON.name):
        told = codec.decode(event.data, writing.Recorded, EVENT_BYTES_MAX)
        found = writing.Written(told.reason, told.ground, told.practitioner, event.time_ms)
        reasons[event.subjects[1], told.bundle] = found
        return
    decided = codec.decode(event.data, writing.Decided, EVENT_BYTES_MAX)
    known = reasons.get((decided.author, decided.bundle))
    if known is not None:
        outcome: writing.Outcome = "hidden" if event.kind == writing.HIDDEN_BY.name else "confirmed"
        # who is told: the patient, the author, and whoever decided, if that is nobody of these
        by = event.subjects[2] if len(event.subjects) > 2 else event.subjects[0]
        changed = msgspec.structs.replace(known, outcome=outcome, decided_by=by)
        reasons[decided.author, decided.bundle] = changed


async def _erasures(rpc: RpcClient, patient: bytes) -> list[forgetting.Erased]:
    """What was erased of a patient's, oldest first."""
    found = events_of(rpc, (forgetting.CARRIED.name,), patient)
    return [codec.decode(item.event.data, forgetting.Erased, EVENT_BYTES_MAX) async for item in found]


class _Fate(NamedTuple):
    erased: bool
    kept: bool


async def _fates(
    rpc: RpcClient, patient: bytes, told: Sequence[forgetting.Erased], named: Sequence[bytes]
) -> dict[bytes, _Fate]:
    """What became of a patient's records by these erasures. Events name those that went one by one; what went with a
    compartment or the patient, and what a hold spared, the ledger's own rules say, of certified state."""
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
    """The consents that a patient granted, or that a grantee was given or passed on, oldest first.

    One that was passed on is revoked when what it comes from is, also where only itself was told to the subject. To a
    patient, what permits and was granted before a take-over is revoked by that.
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
        # who is told: the patient first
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
    """What events did not tell the subject: that its parent was revoked, or that it stands no more."""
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
    """The access log of a patient, or of a reader or institution: every verdict, allow and deny, oldest first, with
    what custodians attest to have released on it. One gap-evident for its patient is `disclosures.consult`."""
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
    """A custodian's last word counts: its number only grows."""
    said = ReleasedLine(
        data.custodian, data.records, data.released_ms, event.time_ms, height, event.transaction
    )
    others = {one.custodian: one for one in line.released}
    return replace(line, released=tuple({**others, data.custodian: said}.values()))
