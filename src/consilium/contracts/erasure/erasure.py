"""Erasure: requests to erase data, what legal holds retain, and who has attested its destruction.

A request's outcome is `carried-out` (nothing is released from this block on), `partly` (the holds in `kept` retain
the rest), `refused` (holds retain everything), or `pending` (an author requested it, and the notified patient may
contest it for CONTEST_MS). Retained data can be requested again after its holds end.

When records are erased individually, each one that a hold covers is retained. When a compartment or patient is
erased, authors with a hold are *spared*: their records remain, although an erased patient's records cannot be read.
An authority's hold blocks the whole erasure. A record with several categories is erased with any of them. An erased
epoch accepts no new records, so writing needs a new epoch, and an erased patient accepts none at all. One erasure
covers at most EPOCHS_PER_ERASURE_MAX epochs; a longer compartment is erased in steps.

Execution blanks the records' commitments in state, writes tombstones, and lists the *holders*: the institutions
that may have copies or key shares. Each attests destruction with its own key. The erasure is complete when all have
attested, and until then it shows which have not.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.contracts.erasure.erasure_types import (
    ATTESTED,
    CARRIED,
    CONTESTED,
    ERASURES,
    HOLDERS_MAX,
    REQUESTED,
    Attested,
    AttestErasure,
    CarryOutErasure,
    ContestErasure,
    Erased,
    Erasure,
    ErasureAsked,
    ErasureVerdict,
    KeptBack,
    RequestErasure,
)
from consilium.contracts.erasure.retention import (
    covers,
    holds_on,
)
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import (
    Contract,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import representation, vital_status
from consilium.contracts.records import (
    records,
    sharings,
    tombstones,
)
from consilium.contracts.records.keepers import (
    KEEPERS,
    keepers_of,
)
from consilium.contracts.records.tombstones import (
    BLANK,
    ERASED_COMPARTMENTS,
    ERASED_PATIENTS,
    TOMBSTONES_MAX,
    Tombstone,
    Tombstones,
)
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.weight import Weight

EPOCHS_PER_ERASURE_MAX: Final = 512
"""The maximum number of epochs that one erasure scans for holders. More must be erased in steps."""
EPOCHS_PER_TRANSACTION_MAX: Final = 4_096
"""The maximum number of epochs that all erasures in one transaction scan, which bounds every node's work."""
CONTEST_MS: Final = 30 * DAY_MS
"""How long a patient may contest an erasure that an institution requested."""
PENDING: Final = "pending"


# --- queries ----------------------------------------------------------------------------------------------------------


def holders_of(state: StateReader, record: records.Record) -> list[bytes]:
    """Return the institutions that store a record's envelope: its author and its past or present custodians."""
    epoch = records.EPOCHS.get(state, record.compartment, records.epoch_bytes(record.epoch))
    former = sharings.former_custodians(state, record.compartment, record.epoch)
    return [record.author, *(epoch.custodians if epoch is not None else []), *former]


def holders_in(state: StateReader, compartment: bytes, epoch: int) -> list[bytes]:
    """Return the institutions that store envelopes or key shares of a compartment's epoch."""
    number = records.epoch_bytes(epoch)
    known = records.EPOCHS.get(state, compartment, number)
    keepers = KEEPERS.get(state, compartment, number)
    return [
        *(known.custodians if known is not None else []),
        *(keepers.institutions if keepers else []),
        *sharings.former_custodians(state, compartment, epoch),
    ]


# --- requesting -------------------------------------------------------------------------------------------------------


def request(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Execute `erasure.request` as in protocol version 1."""
    state = context.state
    if ERASURES.get(state, body.erasure) is not None:
        raise Refused("erasure.id_taken", body.erasure.hex())
    representation.require_patient(state, body.patient)
    _require_scope(body, state)
    contestable = _require_may_order(body, context)
    asked = Erasure(
        patient=body.patient,
        requested_by=context.sender,
        records=body.records,
        compartment=body.compartment,
        epoch=body.epoch,
        basis=body.basis,
        outcome="pending",
        requested_ms=context.time_ms,
        due_ms=context.time_ms + (CONTEST_MS if contestable else 0),
        carried_out_ms=None,
        kept=[],
        holders=[],
        attested=[],
    )
    if contestable:
        ERASURES.put(state, asked, body.erasure)
    else:
        asked = _apply(asked, body.erasure, context)
    told = ErasureAsked(body.erasure, asked.outcome, asked.due_ms)
    REQUESTED.emit(context, [body.patient, body.erasure, *_other(context.sender, body.patient)], told)
    return ErasureVerdict(body.erasure, asked.outcome, asked.due_ms, asked.kept, asked.holders)


def _other(sender: bytes, patient: bytes) -> list[bytes]:
    return [] if sender == patient else [sender]


def _require_scope(body: RequestErasure, state: StateReader) -> None:
    """Check that the target belongs to the patient and is not yet erased. Spared data may be requested again."""
    if tombstones.nobody_spared(ERASED_PATIENTS.get(state, body.patient)):
        raise Refused("erasure.erased", body.patient.hex())
    if body.records is not None:
        if body.compartment is not None or body.epoch is not None:
            raise Refused(
                "erasure.bad_scope", "an erasure must name either records, a compartment or the whole patient"
            )
        if len({*body.records}) != len(body.records):
            raise Refused("erasure.bad_scope", "a record is named twice")
        for identifier in body.records:
            known = records.RECORDS.get(state, identifier)
            if known is None or records.patient_of(state, known) != body.patient:
                raise Refused("erasure.unknown_record", identifier.hex())
            if records.is_erased(state, known):
                raise Refused("erasure.erased", identifier.hex())
        return
    if (body.compartment is None) != (body.epoch is None):
        raise Refused("erasure.bad_scope", "a compartment and its last epoch to erase must be given together")
    if body.compartment is not None and body.epoch is not None:
        compartment = _require_compartment(body.compartment, body.patient, state)
        if body.epoch > compartment.epoch:
            raise Refused("erasure.bad_scope", f"the compartment's current epoch is {compartment.epoch}")
        if tombstones.shares_erased(state, body.patient, body.compartment, body.epoch):
            raise Refused("erasure.erased", body.compartment.hex())


def _require_compartment(compartment: bytes, patient: bytes, state: StateReader) -> records.Compartment:
    known = records.COMPARTMENTS.get(state, compartment)
    if known is None or known.patient != patient:
        raise Refused("records.unknown_compartment", compartment.hex())
    return known


def _require_may_order(body: RequestErasure, context: OperationContext) -> bool:
    """Authorise the sender, and return whether the erasure is contestable (requested by an author).

    Raises `erasure.not_yours`.
    """
    state, sender = context.state, context.sender
    capacity = representation.speaks_as(context, body.patient)
    if capacity == representation.PATIENT:
        vital_status.require_living(context, body.patient)
        return False
    named = [records.RECORDS.get(state, one) for one in body.records or []]
    if capacity == representation.GUARDIAN:
        places = [place for one in named if one is not None for place in (one.compartment, *one.also)]
        if body.compartment is not None:
            places.append(body.compartment)
        known = [records.COMPARTMENTS.get(state, place) for place in places]
        if places and all(one is not None and one.general for one in known):
            return False
    if named and all(one is not None and one.author == sender for one in named):
        return True
    raise Refused("erasure.not_yours", body.patient.hex())


def _contest(body: ContestErasure, context: OperationContext) -> None:
    asked = _pending(body.erasure, context.state)
    capacity = representation.speaks_as(context, asked.patient)
    if capacity not in (representation.PATIENT, representation.GUARDIAN):
        raise Refused("erasure.not_yours", body.erasure.hex())
    ERASURES.put(context.state, msgspec.structs.replace(asked, outcome="contested"), body.erasure)
    CONTESTED.emit(context, [asked.patient, body.erasure, asked.requested_by], body)


def _pending(erasure: bytes, state: StateReader) -> Erasure:
    known = ERASURES.get(state, erasure)
    if known is None:
        raise Refused("erasure.unknown", erasure.hex())
    if known.outcome != PENDING:
        raise Refused("erasure.not_pending", known.outcome)
    return known


def carry_out(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """Execute `erasure.carry_out` as in protocol version 1."""
    asked = _pending(body.erasure, context.state)
    if asked.requested_by != context.sender:
        raise Refused("erasure.not_yours", body.erasure.hex())
    if context.time_ms < asked.due_ms:
        raise Refused("erasure.contestable", f"the patient can contest it until {asked.due_ms} ms")
    done = _apply(asked, body.erasure, context)
    return ErasureVerdict(body.erasure, done.outcome, done.due_ms, done.kept, done.holders)


# --- execution --------------------------------------------------------------------------------------------------------


def _apply(asked: Erasure, identifier: bytes, context: OperationContext) -> Erasure:
    """Write tombstones for everything that no hold retains, and list its holders."""
    if asked.records is not None:
        done = _erase_records(asked, identifier, context)
    else:
        done = _erase_places(asked, identifier, context)
    ERASURES.put(context.state, done, identifier)
    return done


def _erase_records(asked: Erasure, identifier: bytes, context: OperationContext) -> Erasure:
    state = context.state
    standing = holds_on(state, asked.patient, context.time_ms)
    context.charge(weights.ERASED_RECORD * len(asked.records or []))
    kept: list[KeptBack] = []
    erased: list[bytes] = []
    envelopes: list[bytes] = []
    holders: dict[bytes, None] = {}
    for one in asked.records or []:
        known = records.RECORDS.get(state, one)
        if known is None or records.is_erased(state, known):
            continue  # erased by another request during the contest period
        keeping = [(hold, value) for hold, value in standing if covers(value, known)]
        if keeping:
            hold, value = keeping[0]
            kept.append(KeptBack(one, hold, value.holder, value.basis, value.not_after))
            continue
        erased.append(one)
        envelopes.append(known.envelope)
        holders.update(dict.fromkeys(holders_of(state, known)))
        blank = msgspec.structs.replace(known, anchor=BLANK, envelope=BLANK)
        records.RECORDS.put(state, blank, one)
    told = Erased(identifier, asked.patient, erased or None, envelopes, None, None)
    return _done(asked, kept, holders, told if erased else None, context)


def _erase_places(asked: Erasure, identifier: bytes, context: OperationContext) -> Erasure:
    """Erase a compartment up to an epoch, or all of a patient's compartments, sparing authors with a hold."""
    state = context.state
    standing = [
        (one, hold)
        for one, hold in holds_on(state, asked.patient, context.time_ms)
        if asked.compartment is None or hold.compartment in (None, asked.compartment)
    ]
    kept = [KeptBack(None, one, hold.holder, hold.basis, hold.not_after) for one, hold in standing]
    told = Erased(identifier, asked.patient, None, [], asked.compartment, asked.epoch)
    if any(hold.everything for _, hold in standing):
        return msgspec.structs.replace(asked, outcome="refused", kept=kept)
    spared = sorted({hold.holder for _, hold in standing})
    holders: dict[bytes, None] = {}
    places = _places(asked, state)
    epochs = sum(last + 1 - first for _, first, last in places)
    context.charge(weights.ERASED_EPOCH * epochs)
    context.weighed += epochs
    if context.weighed > EPOCHS_PER_TRANSACTION_MAX:
        raise Refused(
            "erasure.too_large", f"more than {EPOCHS_PER_TRANSACTION_MAX} epochs in one transaction"
        )
    for compartment, first, last in places:
        for epoch in range(first, last + 1):
            holders.update(dict.fromkeys(holders_in(state, compartment, epoch)))
    holders.update(dict.fromkeys(sharings.added_custodians(state, asked.patient)))
    if asked.compartment is None:
        holders.update(dict.fromkeys(keepers_of(state, asked.patient)))
    if asked.compartment is not None and asked.epoch is not None:
        number = records.epoch_bytes(min(asked.epoch + 1, records.EPOCH_MAX))
        following = records.EPOCHS.get(state, asked.compartment, number)
        ended_ms = following.begun_ms if following is not None else context.time_ms
        stone = Tombstone(identifier, asked.epoch, ended_ms, spared)
        _add_tombstone(ERASED_COMPARTMENTS, stone, asked.compartment, state)
    else:
        stone = Tombstone(identifier, records.EPOCH_MAX, context.time_ms, spared)
        _add_tombstone(ERASED_PATIENTS, stone, asked.patient, state)
    return _done(asked, kept, holders, told, context)


def _places(asked: Erasure, state: StateReader) -> list[tuple[bytes, int, int]]:
    """Return each affected compartment with the first and last epoch that earlier erasures have not fully covered."""
    if asked.compartment is not None and asked.epoch is not None:
        ends = [(asked.compartment, asked.epoch)]
    else:
        opened = records.PATIENTS.get(state, asked.patient)
        found = [
            (one, records.COMPARTMENTS.get(state, one))
            for one in (opened.compartments if opened is not None else [])
        ]
        ends = [(one, known.epoch) for one, known in found if known is not None]
    places = [(one, min(tombstones.first_unerased(state, one), last + 1), last) for one, last in ends]
    if sum(last + 1 - first for _, first, last in places) > EPOCHS_PER_ERASURE_MAX:
        raise Refused(
            "erasure.too_large",
            f"the erasure covers more than {EPOCHS_PER_ERASURE_MAX} epochs; erase in steps",
        )
    return places


def _add_tombstone(slot: Slot[Tombstones], stone: Tombstone, place: bytes, state: Overlay) -> None:
    """Add a tombstone, replacing those that it subsumes."""
    earlier = slot.get(state, place)
    left = [one for one in (earlier.stones if earlier is not None else []) if not _within(one, stone)]
    if len(left) >= TOMBSTONES_MAX:
        raise Refused("erasure.too_many", f"{len(left)} distinct tombstones already exist")
    slot.put(state, Tombstones([*left, stone]), place)


def _within(earlier: Tombstone, stone: Tombstone) -> bool:
    reached = earlier.epoch <= stone.epoch and earlier.until_ms <= stone.until_ms
    return reached and all(one in earlier.spared for one in stone.spared)


def _done(
    asked: Erasure,
    kept: list[KeptBack],
    holders: dict[bytes, None],
    told: Erased | None,
    context: OperationContext,
) -> Erasure:
    if len(holders) > HOLDERS_MAX:
        raise Refused(
            "erasure.too_many_holders", f"the erasure has {len(holders)} holders; the limit is {HOLDERS_MAX}"
        )
    if told is None and kept:
        return msgspec.structs.replace(asked, outcome="refused", kept=kept)
    if told is not None:
        subjects = [asked.patient, told.erasure, *_other(asked.requested_by, asked.patient)]
        CARRIED.emit(context, subjects, told)
    return msgspec.structs.replace(
        asked,
        outcome="partly" if kept else "carried-out",
        carried_out_ms=context.time_ms,
        kept=kept,
        holders=sorted(holders),
    )


def _attest(body: AttestErasure, context: OperationContext) -> Attested:
    known = ERASURES.get(context.state, body.erasure)
    if known is None:
        raise Refused("erasure.unknown", body.erasure.hex())
    if known.carried_out_ms is None or context.sender not in known.holders:
        raise Refused("erasure.not_a_holder", context.sender.hex())
    if context.sender in known.attested:
        raise Refused("erasure.attested_already", body.erasure.hex())
    attested = msgspec.structs.replace(known, attested=[*known.attested, context.sender])
    ERASURES.put(context.state, attested, body.erasure)
    told = Attested(body.erasure, context.sender, attested.complete, len(attested.missing))
    ATTESTED.emit(context, [known.patient, body.erasure, context.sender], told)
    return told


CONTRACT: Final = Contract(
    name="erasure",
    operations=(
        OperationSpec(
            "erasure.request",
            RequestErasure,
            request,
            ErasureVerdict,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=200, each=40),
            quota=Quota.CARE,
        ),
        OperationSpec(
            "erasure.contest", ContestErasure, _contest, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec(
            "erasure.carry_out",
            CarryOutErasure,
            carry_out,
            ErasureVerdict,
            rank=Rank.TAKES_RIGHTS,
            quota=Quota.NEVER_REFUSED,
        ),
        OperationSpec("erasure.attest", AttestErasure, _attest, Attested, quota=Quota.NEVER_REFUSED),
    ),
    slots=(ERASURES, ERASED_COMPARTMENTS, ERASED_PATIENTS),
    events=(REQUESTED, CONTESTED, CARRIED, ATTESTED),
)
