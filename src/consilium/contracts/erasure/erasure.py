"""The erasure contract, which handles erasure requests, applies legal holds and tracks attestations of destruction.

A request's outcome is `carried-out` (nothing is released from this block on), `partly` (the holds in `kept` retain
the rest), `refused` (holds retain everything), or `pending` (an author requested it, and the notified patient may
contest it for CONTEST_MS). From protocol version 7, a guardian's request is pending too. Retained data can be requested
again after its holds end.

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
from consilium.contracts.kernel.switches import has_strict_powers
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
"""How long a patient may contest an erasure that an author or a guardian requested."""
PENDING: Final = "pending"


# --- queries ----------------------------------------------------------------------------------------------------------


def holders_of(state: StateReader, record: records.Record) -> list[bytes]:
    """Return the institutions that store a record's envelope: its author and its past or present custodians."""
    epoch = records.EPOCHS.get(state, record.compartment, records.epoch_bytes(record.epoch))
    former_custodians = sharings.former_custodians(state, record.compartment, record.epoch)
    return [record.author, *(epoch.custodians if epoch is not None else []), *former_custodians]


def holders_in(state: StateReader, compartment_id: bytes, epoch_number: int) -> list[bytes]:
    """Return the institutions that store envelopes or key shares of a compartment's epoch."""
    epoch_key = records.epoch_bytes(epoch_number)
    stored_epoch = records.EPOCHS.get(state, compartment_id, epoch_key)
    replica_holders = KEEPERS.get(state, compartment_id, epoch_key)
    return [
        *(stored_epoch.custodians if stored_epoch is not None else []),
        *(replica_holders.institutions if replica_holders else []),
        *sharings.former_custodians(state, compartment_id, epoch_number),
    ]


# --- requesting -------------------------------------------------------------------------------------------------------


def request(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Execute `erasure.request` as in protocol version 1."""
    state = context.state
    if ERASURES.get(state, body.erasure) is not None:
        raise Refused("erasure.id_taken", body.erasure.hex())
    representation.require_patient(state, body.patient)
    _require_scope(body, state)
    is_contestable = require_may_order(body, context)
    erasure = Erasure(
        patient=body.patient,
        requested_by=context.sender,
        records=body.records,
        compartment=body.compartment,
        epoch=body.epoch,
        basis=body.basis,
        outcome="pending",
        requested_ms=context.time_ms,
        due_ms=context.time_ms + (CONTEST_MS if is_contestable else 0),
        carried_out_ms=None,
        kept=[],
        holders=[],
        attested=[],
    )
    if is_contestable:
        ERASURES.put(state, erasure, body.erasure)
    else:
        erasure = _apply(erasure, body.erasure, context)
    event = ErasureAsked(body.erasure, erasure.outcome, erasure.due_ms)
    REQUESTED.emit(
        context, [body.patient, body.erasure, *_sender_unless_patient(context.sender, body.patient)], event
    )
    return ErasureVerdict(body.erasure, erasure.outcome, erasure.due_ms, erasure.kept, erasure.holders)


def _sender_unless_patient(sender: bytes, patient: bytes) -> list[bytes]:
    return [] if sender == patient else [sender]


def _require_scope(body: RequestErasure, state: StateReader) -> None:
    """Check that the data to erase belongs to the patient and is not erased yet.

    Data that a legal hold retained in an earlier erasure may be requested again.
    """
    if tombstones.nobody_spared(ERASED_PATIENTS.get(state, body.patient)):
        raise Refused("erasure.erased", body.patient.hex())
    if body.records is not None:
        if body.compartment is not None or body.epoch is not None:
            raise Refused(
                "erasure.bad_scope", "an erasure must name either records, a compartment or the whole patient"
            )
        if len({*body.records}) != len(body.records):
            raise Refused("erasure.bad_scope", "the request lists a record twice")
        for record_id in body.records:
            record = records.RECORDS.get(state, record_id)
            if record is None or records.patient_of(state, record) != body.patient:
                raise Refused("erasure.unknown_record", record_id.hex())
            if records.is_erased(state, record):
                raise Refused("erasure.erased", record_id.hex())
        return
    if (body.compartment is None) != (body.epoch is None):
        raise Refused("erasure.bad_scope", "a compartment and its last epoch to erase must be given together")
    if body.compartment is not None and body.epoch is not None:
        compartment = _require_compartment(body.compartment, body.patient, state)
        if body.epoch > compartment.epoch:
            raise Refused("erasure.bad_scope", f"the compartment's current epoch is {compartment.epoch}")
        if tombstones.shares_erased(state, body.patient, body.compartment, body.epoch):
            raise Refused("erasure.erased", body.compartment.hex())


def _require_compartment(compartment_id: bytes, patient: bytes, state: StateReader) -> records.Compartment:
    stored_compartment = records.COMPARTMENTS.get(state, compartment_id)
    if stored_compartment is None or stored_compartment.patient != patient:
        raise Refused("records.unknown_compartment", compartment_id.hex())
    return stored_compartment


def require_may_order(body: RequestErasure, context: OperationContext) -> bool:
    """Check that the sender may request this erasure, and return whether the patient may contest it.

    Raises `erasure.not_yours`.
    """
    state, sender = context.state, context.sender
    capacity = representation.speaks_as(context, body.patient)
    if capacity == representation.PATIENT:
        vital_status.require_living(context, body.patient)
        return False
    requested_records = [records.RECORDS.get(state, record_id) for record_id in body.records or []]
    if capacity == representation.GUARDIAN:
        compartment_ids = [
            compartment_id
            for record in requested_records
            if record is not None
            for compartment_id in (record.compartment, *record.also)
        ]
        if body.compartment is not None:
            compartment_ids.append(body.compartment)
        compartments = [records.COMPARTMENTS.get(state, compartment_id) for compartment_id in compartment_ids]
        if compartment_ids and all(
            compartment is not None and compartment.general for compartment in compartments
        ):
            return has_strict_powers(state, context.time_ms)
    if requested_records and all(
        record is not None and record.author == sender for record in requested_records
    ):
        return True
    raise Refused("erasure.not_yours", body.patient.hex())


def _contest(body: ContestErasure, context: OperationContext) -> None:
    erasure = require_pending(body.erasure, context.state)
    capacity = representation.speaks_as(context, erasure.patient)
    if capacity not in (representation.PATIENT, representation.GUARDIAN):
        raise Refused("erasure.not_yours", body.erasure.hex())
    mark_contested(body, erasure, context)


def mark_contested(body: ContestErasure, erasure: Erasure, context: OperationContext) -> None:
    """Stop a pending erasure. The caller must authorise this."""
    ERASURES.put(context.state, msgspec.structs.replace(erasure, outcome="contested"), body.erasure)
    CONTESTED.emit(context, [erasure.patient, body.erasure, erasure.requested_by], body)


def require_pending(erasure_id: bytes, state: StateReader) -> Erasure:
    """Return a pending erasure. Raises Refused `erasure.unknown` or `erasure.not_pending`."""
    stored_erasure = ERASURES.get(state, erasure_id)
    if stored_erasure is None:
        raise Refused("erasure.unknown", erasure_id.hex())
    if stored_erasure.outcome != PENDING:
        raise Refused("erasure.not_pending", stored_erasure.outcome)
    return stored_erasure


def carry_out(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """Execute `erasure.carry_out` as in protocol version 1."""
    erasure = require_pending(body.erasure, context.state)
    if erasure.requested_by != context.sender:
        raise Refused("erasure.not_yours", body.erasure.hex())
    if context.time_ms < erasure.due_ms:
        raise Refused("erasure.contestable", f"the patient can contest the erasure until {erasure.due_ms} ms")
    executed_erasure = _apply(erasure, body.erasure, context)
    return ErasureVerdict(
        body.erasure,
        executed_erasure.outcome,
        executed_erasure.due_ms,
        executed_erasure.kept,
        executed_erasure.holders,
    )


# --- execution --------------------------------------------------------------------------------------------------------


def _apply(erasure: Erasure, erasure_id: bytes, context: OperationContext) -> Erasure:
    """Write tombstones for the data that no legal hold retains, and list the institutions that must destroy their
    copies.
    """
    if erasure.records is not None:
        executed_erasure = _erase_records(erasure, erasure_id, context)
    else:
        executed_erasure = _erase_compartments(erasure, erasure_id, context)
    ERASURES.put(context.state, executed_erasure, erasure_id)
    return executed_erasure


def _erase_records(erasure: Erasure, erasure_id: bytes, context: OperationContext) -> Erasure:
    state = context.state
    active_holds = holds_on(state, erasure.patient, context.time_ms)
    context.charge(weights.ERASED_RECORD * len(erasure.records or []))
    retained_records: list[KeptBack] = []
    erased_ids: list[bytes] = []
    envelope_digests: list[bytes] = []
    holders: dict[bytes, None] = {}
    for record_id in erasure.records or []:
        record = records.RECORDS.get(state, record_id)
        if record is None or records.is_erased(state, record):
            continue  # erased by another request during the contest period
        covering_holds = [(hold_id, hold) for hold_id, hold in active_holds if covers(hold, record)]
        if covering_holds:
            hold_id, hold = covering_holds[0]
            retained_records.append(KeptBack(record_id, hold_id, hold.holder, hold.basis, hold.not_after))
            continue
        erased_ids.append(record_id)
        envelope_digests.append(record.envelope)
        holders.update(dict.fromkeys(holders_of(state, record)))
        blanked_record = msgspec.structs.replace(record, anchor=BLANK, envelope=BLANK)
        records.RECORDS.put(state, blanked_record, record_id)
    event = Erased(erasure_id, erasure.patient, erased_ids or None, envelope_digests, None, None)
    return _finish_erasure(erasure, retained_records, holders, event if erased_ids else None, context)


def _erase_compartments(erasure: Erasure, erasure_id: bytes, context: OperationContext) -> Erasure:
    """Erase a compartment up to an epoch, or all of a patient's compartments, sparing authors with a hold."""
    state = context.state
    active_holds = [
        (hold_id, hold)
        for hold_id, hold in holds_on(state, erasure.patient, context.time_ms)
        if erasure.compartment is None or hold.compartment in (None, erasure.compartment)
    ]
    retained_data = [
        KeptBack(None, hold_id, hold.holder, hold.basis, hold.not_after) for hold_id, hold in active_holds
    ]
    event = Erased(erasure_id, erasure.patient, None, [], erasure.compartment, erasure.epoch)
    if any(hold.everything for _, hold in active_holds):
        return msgspec.structs.replace(erasure, outcome="refused", kept=retained_data)
    spared_authors = sorted({hold.holder for _, hold in active_holds})
    holders: dict[bytes, None] = {}
    epoch_ranges = _epoch_ranges(erasure, state)
    epoch_count = sum(last_epoch + 1 - first_epoch for _, first_epoch, last_epoch in epoch_ranges)
    context.charge(weights.ERASED_EPOCH * epoch_count)
    context.weighed += epoch_count
    if context.weighed > EPOCHS_PER_TRANSACTION_MAX:
        raise Refused(
            "erasure.too_large", f"the limit is {EPOCHS_PER_TRANSACTION_MAX} epochs per transaction"
        )
    for compartment_id, first_epoch, last_epoch in epoch_ranges:
        for epoch_number in range(first_epoch, last_epoch + 1):
            holders.update(dict.fromkeys(holders_in(state, compartment_id, epoch_number)))
    holders.update(dict.fromkeys(sharings.added_custodians(state, erasure.patient)))
    if erasure.compartment is None:
        holders.update(dict.fromkeys(keepers_of(state, erasure.patient)))
    if erasure.compartment is not None and erasure.epoch is not None:
        next_epoch_key = records.epoch_bytes(min(erasure.epoch + 1, records.EPOCH_MAX))
        next_epoch = records.EPOCHS.get(state, erasure.compartment, next_epoch_key)
        ended_ms = next_epoch.begun_ms if next_epoch is not None else context.time_ms
        tombstone = Tombstone(erasure_id, erasure.epoch, ended_ms, spared_authors)
        add_tombstone(ERASED_COMPARTMENTS, tombstone, erasure.compartment, state)
    else:
        tombstone = Tombstone(erasure_id, records.EPOCH_MAX, context.time_ms, spared_authors)
        add_tombstone(ERASED_PATIENTS, tombstone, erasure.patient, state)
    return _finish_erasure(erasure, retained_data, holders, event, context)


def _epoch_ranges(erasure: Erasure, state: StateReader) -> list[tuple[bytes, int, int]]:
    """Return each affected compartment with the first and last epoch that earlier erasures have not fully covered."""
    if erasure.compartment is not None and erasure.epoch is not None:
        last_epochs = [(erasure.compartment, erasure.epoch)]
    else:
        patient_entry = records.PATIENTS.get(state, erasure.patient)
        compartments = [
            (compartment_id, records.COMPARTMENTS.get(state, compartment_id))
            for compartment_id in (patient_entry.compartments if patient_entry is not None else [])
        ]
        last_epochs = [
            (compartment_id, compartment.epoch)
            for compartment_id, compartment in compartments
            if compartment is not None
        ]
    epoch_ranges = [
        (compartment_id, min(tombstones.first_unerased(state, compartment_id), last_epoch + 1), last_epoch)
        for compartment_id, last_epoch in last_epochs
    ]
    if (
        sum(last_epoch + 1 - first_epoch for _, first_epoch, last_epoch in epoch_ranges)
        > EPOCHS_PER_ERASURE_MAX
    ):
        raise Refused(
            "erasure.too_large",
            f"the erasure covers more than {EPOCHS_PER_ERASURE_MAX} epochs; erase in steps",
        )
    return epoch_ranges


def add_tombstone(slot: Slot[Tombstones], tombstone: Tombstone, target_id: bytes, state: Overlay) -> None:
    """Add a tombstone, replacing those that it subsumes."""
    stored_tombstones = slot.get(state, target_id)
    remaining_tombstones = [
        earlier_tombstone
        for earlier_tombstone in (stored_tombstones.stones if stored_tombstones is not None else [])
        if not _is_subsumed(earlier_tombstone, tombstone)
    ]
    if len(remaining_tombstones) >= TOMBSTONES_MAX:
        raise Refused("erasure.too_many", f"{len(remaining_tombstones)} distinct tombstones already exist")
    slot.put(state, Tombstones([*remaining_tombstones, tombstone]), target_id)


def _is_subsumed(earlier_tombstone: Tombstone, tombstone: Tombstone) -> bool:
    is_covered = (
        earlier_tombstone.epoch <= tombstone.epoch and earlier_tombstone.until_ms <= tombstone.until_ms
    )
    return is_covered and all(author in earlier_tombstone.spared for author in tombstone.spared)


def _finish_erasure(
    erasure: Erasure,
    retained_data: list[KeptBack],
    holders: dict[bytes, None],
    event: Erased | None,
    context: OperationContext,
) -> Erasure:
    if len(holders) > HOLDERS_MAX:
        raise Refused(
            "erasure.too_many_holders", f"the erasure has {len(holders)} holders; the limit is {HOLDERS_MAX}"
        )
    if event is None and retained_data:
        return msgspec.structs.replace(erasure, outcome="refused", kept=retained_data)
    if event is not None:
        subjects = [
            erasure.patient,
            event.erasure,
            *_sender_unless_patient(erasure.requested_by, erasure.patient),
        ]
        CARRIED.emit(context, subjects, event)
    return msgspec.structs.replace(
        erasure,
        outcome="partly" if retained_data else "carried-out",
        carried_out_ms=context.time_ms,
        kept=retained_data,
        holders=sorted(holders),
    )


def _attest(body: AttestErasure, context: OperationContext) -> Attested:
    erasure = ERASURES.get(context.state, body.erasure)
    if erasure is None:
        raise Refused("erasure.unknown", body.erasure.hex())
    if erasure.carried_out_ms is None or context.sender not in erasure.holders:
        raise Refused("erasure.not_a_holder", context.sender.hex())
    if context.sender in erasure.attested:
        raise Refused("erasure.attested_already", body.erasure.hex())
    attested_erasure = msgspec.structs.replace(erasure, attested=[*erasure.attested, context.sender])
    ERASURES.put(context.state, attested_erasure, body.erasure)
    event = Attested(body.erasure, context.sender, attested_erasure.complete, len(attested_erasure.missing))
    ATTESTED.emit(context, [erasure.patient, body.erasure, context.sender], event)
    return event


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
