"""Compartments and records: the keys to which a patient's records are encrypted, and the records' anchors.

A compartment holds one patient's records of one sensitivity category; it is unrelated to a FHIR Compartment. All
categories are created together under random ids in id order, so the existence of a compartment reveals nothing.
Except for the general one, a compartment's category is concealed in a commitment that only the patient's class map
opens. Its public key belongs to an epoch, and new records use only the current epoch. A record with several
categories is encrypted to one compartment and lists the others, and reading it needs a permit for each.

On the chain, a record is only a commitment. `anchor` binds the author to the header, ciphertext and key commitment,
and `envelope` is the digest under which vaults store it. Records come in bundles that may span several
transactions. They become visible when the bundle is complete, so no reader sees a partial clinical entry.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import (
    fields,
    keys,
    weights,
)
from consilium.contracts.kernel.classes import (
    CLASSES,
    CLASSES_MAX,
)
from consilium.contracts.kernel.compartments import (
    COMPARTMENTS as COMPARTMENTS,
    Compartment as Compartment,
    EpochNumber as EpochNumber,
)
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Slot,
)
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import (
    identity,
    representation,
)
from consilium.contracts.records import quiet_epochs, tombstones
from consilium.contracts.records.keepers import (
    KEEPERS,
    note_keepers,
)
from consilium.contracts.records.rekeying import (
    OWN_KEYS,
    note_own_key,
    require_may_rekey,
    require_sharing,
)
from consilium.ledger import codec
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import Event, OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.weight import Weight

BUNDLE_RECORDS_MAX: Final = 8_192
CUSTODIANS_MAX: Final = 16
EPOCH_MAX: Final = tombstones.EPOCH_MAX
EPOCH_BYTES: Final = 2

Position = Annotated[int, msgspec.Meta(ge=0, lt=BUNDLE_RECORDS_MAX)]
Count = Annotated[int, msgspec.Meta(ge=1, le=BUNDLE_RECORDS_MAX)]
Commitments = Annotated[list[codec.Bytes32], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
"""Feldman commitments, starting with the compartment's public point. Their count is the threshold k."""
Custodians = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
"""The n institutions that hold key shares. The one at position i has share index i + 1."""
FurtherCompartments = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=CLASSES_MAX)]
"""The additional compartments of a record with several categories, in ascending order."""


# --- bodies, results and event data ---------------------------------------------------------------------------------


class NewCompartment(codec.Wire, frozen=True):
    """One compartment to create.

    Its creator chooses the random id, and `client.wallet.classes` computes `class_commitment`.
    """

    compartment: fields.Id
    general: Annotated[bool, fields.GENERAL]
    class_commitment: Annotated[codec.Bytes32, fields.CLASS]
    commitments: Annotated[Commitments, fields.SHARING]
    custodians: Annotated[Custodians, fields.CUSTODIANS]


class OpenCompartments(codec.Wire, frozen=True):
    """`records.open_compartments`: the patient, the managing organisation or (before protocol version 7) a guardian
    creates a patient's compartments, once. `compartments` has one per sensitivity category, sorted by id.

    Each has Feldman `commitments`, starting with the public point, whose count is the decryption threshold. For a
    sensitive category that must be at least the network's `sensitive_threshold_min`. `custodians` are the share
    holders, at most CUSTODIANS_MAX; the one at position i has share index i + 1. Clients validate the commitments
    before they encrypt, so an invalid one only makes the compartment unusable.
    """

    patient: fields.Patient
    compartments: Annotated[
        list[NewCompartment],
        msgspec.Meta(min_length=1, max_length=CLASSES_MAX),
        fields.Why("one for every sensitivity category, all created together"),
    ]


class BeginEpoch(codec.Wire, frozen=True):
    """`records.begin_epoch`: the patient, a guardian or the managing organisation rotates a compartment's key. From
    this block on, new records use the new key. Earlier epochs stay in state, and their custodians still release their
    records.

    The creator of a key knows its secret, so only the patient can replace a key that the patient made. Epoch
    numbers are finite, so representatives can start at most EPOCHS_OF_OTHERS_MAX within EPOCHS_OF_OTHERS_MS.
    """

    compartment: fields.Compartment
    commitments: Annotated[Commitments, fields.SHARING]
    custodians: Annotated[Custodians, fields.CUSTODIANS]


class AnchorRecord(codec.Wire, frozen=True):
    """`records.anchor`: an institution with the role `author`, or one of its practitioners, anchors a new record. The
    record is encrypted to the current `epoch` of `compartment`, and `also` lists its additional compartments in
    ascending order.

    It has the 0-based `position` among the `count` records of the author's `bundle`, which has at most
    BUNDLE_RECORDS_MAX. `anchor` comes from `client.crypto.envelope.anchor_of`, and `envelope` from
    `envelope_digest` in the same module.
    """

    record: fields.Id
    compartment: fields.Compartment
    also: Annotated[FurtherCompartments, fields.ALSO]
    epoch: Annotated[EpochNumber, fields.EPOCH]
    bundle: fields.Id
    position: Annotated[Position, fields.BUNDLE]
    count: Annotated[Count, fields.BUNDLE]
    anchor: fields.Anchor
    envelope: Annotated[codec.Bytes32, fields.ENVELOPE]


class Anchored(codec.Wire, frozen=True):
    """The data of `records.anchored`."""

    record: fields.Id
    compartment: fields.Compartment
    also: Annotated[FurtherCompartments, fields.ALSO]
    bundle: fields.Id
    position: Annotated[Position, fields.BUNDLE]
    count: Annotated[Count, fields.BUNDLE]


class Completed(codec.Wire, frozen=True):
    """The data of `records.completed`, after which the bundle's records are visible."""

    bundle: fields.Id
    count: Annotated[Count, fields.BUNDLE]


class EpochBegun(codec.Wire, frozen=True):
    """The data of `records.epoch_begun`, and the result of `records.begin_epoch`."""

    compartment: fields.Compartment
    epoch: Annotated[EpochNumber, fields.EPOCH]


# --- state ----------------------------------------------------------------------------------------------------------


class Epoch(codec.Wire, frozen=True):
    """The public key material and custodians of one epoch.

    Ended epochs stay in state, so that their records remain readable.
    """

    commitments: Annotated[Commitments, fields.SHARING]
    custodians: Annotated[Custodians, fields.CUSTODIANS]
    begun_ms: fields.Time

    @property
    def point(self) -> bytes:
        """The 32-byte public key to which records are encrypted."""
        return self.commitments[0]

    @property
    def threshold(self) -> int:
        """The number of custodians needed to decrypt a record."""
        return len(self.commitments)


class PatientCompartments(codec.Wire, frozen=True):
    """A patient's compartments, in the order of their ids."""

    compartments: Annotated[
        list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLASSES_MAX), fields.SCOPE
    ]


class Record(codec.Wire, frozen=True):
    """The on-chain commitment to one encrypted record."""

    compartment: fields.Compartment
    also: Annotated[FurtherCompartments, fields.ALSO]
    epoch: Annotated[EpochNumber, fields.EPOCH]
    author: Annotated[
        codec.Bytes16, fields.Impersonal("the institution that is accountable for the record and stores it")
    ]
    bundle: fields.Id
    position: Annotated[Position, fields.BUNDLE]
    anchor: fields.Anchor
    envelope: Annotated[codec.Bytes32, fields.ENVELOPE]
    anchored_ms: fields.Time


class Bundle(codec.Wire, frozen=True):
    """A bundle's anchoring progress.

    Bit p of `positions` (little-endian) marks position p; the bitmap is cleared on completion.
    """

    patient: fields.Patient
    count: Annotated[Count, fields.BUNDLE]
    anchored: Annotated[int, msgspec.Meta(ge=0, le=BUNDLE_RECORDS_MAX), fields.BUNDLE]
    positions: Annotated[
        bytes,
        msgspec.Meta(max_length=BUNDLE_RECORDS_MAX // 8),
        fields.Impersonal("the positions anchored so far, until the bundle is complete"),
    ]

    @property
    def complete(self) -> bool:
        """Whether all the bundle's records are anchored, which makes them visible."""
        return self.anchored == self.count


EPOCHS: Final = Slot(keys.EPOCH, (ID_BYTES, EPOCH_BYTES), Epoch, 1_024)
PATIENTS: Final = Slot(keys.PATIENT, (ID_BYTES,), PatientCompartments, 1_024)
RECORDS: Final = Slot(keys.RECORD, (ID_BYTES,), Record, 1_024)
BUNDLES: Final = Slot(keys.BUNDLE, (ID_BYTES, ID_BYTES), Bundle, 2_048)

OPENED: Final = EventKind("records.compartments_opened", PatientCompartments)
EPOCH_BEGUN: Final = EventKind("records.epoch_begun", EpochBegun)
ANCHORED: Final = EventKind("records.anchored", Anchored)
COMPLETED: Final = EventKind("records.completed", Completed)


# --- queries ----------------------------------------------------------------------------------------------------------


def epoch_bytes(epoch: int) -> bytes:
    """Encode an epoch number as part of a state key."""
    return epoch.to_bytes(EPOCH_BYTES, "big")


def visible_record(state: StateReader, record_id: bytes) -> Record | None:
    """Return a record if its bundle is complete and it was not erased, otherwise None."""
    stored_record, was_erased = known_record(state, record_id)
    return None if was_erased else stored_record


def known_record(state: StateReader, record_id: bytes) -> tuple[Record | None, bool]:
    """Return a record (None unless it is anchored and its bundle is complete) and whether it was erased."""
    stored_record = RECORDS.get(state, record_id)
    bundle = (
        BUNDLES.get(state, stored_record.author, stored_record.bundle) if stored_record is not None else None
    )
    if stored_record is None or bundle is None or not bundle.complete:
        return None, False
    return stored_record, is_erased(state, stored_record)


def is_erased(state: StateReader, record: Record) -> bool:
    """Return whether a record was erased, individually or with its compartment or patient."""
    is_blanked = record.envelope == tombstones.BLANK
    return is_blanked or tombstones.covered(state, patient_of(state, record), record)


def patient_of(state: StateReader, record: Record) -> bytes:
    """Return the id of a record's patient."""
    compartment = COMPARTMENTS.get(state, record.compartment)
    if compartment is None:
        raise InvariantBroken("a record is in a compartment that was never created")
    return compartment.patient


# --- handlers -------------------------------------------------------------------------------------------------------


def _open_compartments(body: OpenCompartments, context: OperationContext) -> None:
    state = context.state
    capacity = _require_acts_for_patient(body.patient, context)
    if capacity == representation.GUARDIAN and has_strict_powers(state, context.time_ms):
        raise Refused("records.not_yours", "a guardian cannot generate the keys of sensitive categories")
    if PATIENTS.get(state, body.patient) is not None:
        raise Refused("records.already_open", body.patient.hex())
    _require_every_class(body.compartments)
    for new_compartment in body.compartments:
        if COMPARTMENTS.get(state, new_compartment.compartment) is not None:
            raise Refused("records.id_taken", new_compartment.compartment.hex())
        require_sharing(
            new_compartment.commitments, new_compartment.custodians, new_compartment.general, context
        )
        compartment = Compartment(body.patient, new_compartment.general, new_compartment.class_commitment, 0)
        COMPARTMENTS.put(state, compartment, new_compartment.compartment)
        epoch = Epoch(new_compartment.commitments, new_compartment.custodians, context.time_ms)
        EPOCHS.put(state, epoch, new_compartment.compartment, epoch_bytes(0))
        note_own_key(new_compartment.compartment, body.patient, context)
    patient_entry = PatientCompartments(
        [new_compartment.compartment for new_compartment in body.compartments]
    )
    PATIENTS.put(state, patient_entry, body.patient)
    OPENED.emit(context, [body.patient, context.sender], patient_entry)


def _require_every_class(new_compartments: list[NewCompartment]) -> None:
    if (
        len(new_compartments) != len(CLASSES)
        or [compartment.general for compartment in new_compartments].count(True) != 1
    ):
        raise Refused(
            "records.classes_incomplete", f"expected {len(CLASSES)} compartments, exactly one of them general"
        )
    if len({compartment.class_commitment for compartment in new_compartments}) != len(new_compartments):
        raise Refused("records.classes_incomplete", "two compartments have the same category commitment")
    compartment_ids = [compartment.compartment for compartment in new_compartments]
    if compartment_ids != sorted({*compartment_ids}):
        raise Refused("records.order_says_something", "the compartments must be sorted by id")


def _begin_epoch(body: BeginEpoch, context: OperationContext) -> EpochBegun:
    compartment = COMPARTMENTS.get(context.state, body.compartment)
    if compartment is None:
        raise Refused("records.unknown_compartment", body.compartment.hex())
    capacity = _require_acts_for_patient(compartment.patient, context)
    # The sender generates the new key, so a guardian would hold the secret of records that they may not read.
    is_beyond_rights = capacity == representation.GUARDIAN and not compartment.general
    if is_beyond_rights and has_strict_powers(context.state, context.time_ms):
        raise Refused("records.not_yours", "a guardian can replace only the key of the general category")

    def begun_ms(epoch_number: int) -> int:
        epoch = EPOCHS.get(context.state, body.compartment, epoch_bytes(epoch_number))
        return epoch.begun_ms if epoch is not None else 0

    require_may_rekey(body.compartment, compartment.patient, compartment.epoch, begun_ms, context)
    return begin_epoch(body, context)


def begin_epoch(body: BeginEpoch, context: OperationContext) -> EpochBegun:
    """Start a compartment's next epoch. The caller must authorise this. Raises Refused `records.*`."""
    state = context.state
    compartment = COMPARTMENTS.get(state, body.compartment)
    if compartment is None:
        raise Refused("records.unknown_compartment", body.compartment.hex())
    if compartment.epoch >= EPOCH_MAX:
        raise Refused("records.last_epoch", body.compartment.hex())
    current_epoch = EPOCHS.get(state, body.compartment, epoch_bytes(compartment.epoch))
    if current_epoch is not None and current_epoch.point == body.commitments[0]:
        raise Refused("records.key_unchanged", body.compartment.hex())
    require_sharing(body.commitments, body.custodians, compartment.general, context)
    epoch_number = compartment.epoch + 1
    COMPARTMENTS.put(state, msgspec.structs.replace(compartment, epoch=epoch_number), body.compartment)
    epoch = Epoch(body.commitments, body.custodians, context.time_ms)
    EPOCHS.put(state, epoch, body.compartment, epoch_bytes(epoch_number))
    note_own_key(body.compartment, compartment.patient, context)
    event = EpochBegun(body.compartment, epoch_number)
    EPOCH_BEGUN.emit(context, [compartment.patient, context.sender], event)
    return event


def hide_class(compartment_id: bytes, class_commitment: bytes, context: OperationContext) -> None:
    """Replace a compartment's category commitment. The caller must authorise this.

    The `general` flag is unchanged. The ledger cannot verify the commitment's content.
    """
    stored_compartment = COMPARTMENTS.get(context.state, compartment_id)
    if stored_compartment is None:
        raise Refused("records.unknown_compartment", compartment_id.hex())
    updated_compartment = msgspec.structs.replace(stored_compartment, class_commitment=class_commitment)
    COMPARTMENTS.put(context.state, updated_compartment, compartment_id)


def _require_acts_for_patient(patient: bytes, context: OperationContext) -> str:
    """Check that the sender is the patient, a guardian or the managing organisation, and that the patient is not
    erased. Return the sender's capacity.
    """
    representation.require_patient(context.state, patient)
    if tombstones.patient_erased(context.state, patient):
        raise Refused("erasure.erased", patient.hex())
    capacity = representation.capacity_of(context.state, context.sender, patient, context.time_ms)
    if capacity is None or capacity == representation.DELEGATE:
        raise Refused("records.not_yours", patient.hex())
    return capacity


class Destination(msgspec.Struct, frozen=True, gc=False):
    """The values that are common to all records that one author anchors in one epoch of a compartment.

    They are computed once per block.
    """

    author: bytes
    patient: bytes
    is_erased: bool
    subjects: list[bytes]
    """The ids under which the records' events are indexed. All these events share this list."""
    single_bundle: bytes
    """The encoded state of a complete bundle of one record."""


def destination_of(
    state: StateReader, author: bytes, compartment_id: bytes, epoch_number: int
) -> Destination:
    """Validate an author's target compartment. Raises Refused `records.*` or `identity.*`."""
    identity.require_role(state, author, identity.AUTHOR)
    stored_compartment = COMPARTMENTS.get(state, compartment_id)
    if stored_compartment is None:
        raise Refused("records.unknown_compartment", compartment_id.hex())
    if epoch_number != stored_compartment.epoch:
        raise Refused(
            "records.epoch_ended", f"the current epoch is {stored_compartment.epoch}, not {epoch_number}"
        )
    patient = stored_compartment.patient
    target_erased = tombstones.patient_erased(state, patient) or tombstones.epoch_erased(
        state, compartment_id, epoch_number
    )
    single_bundle = codec.encode(Bundle(patient, 1, 1, b""))
    return Destination(author, patient, target_erased, [patient, author], single_bundle)


def _anchor(body: AnchorRecord, context: OperationContext) -> None:
    anchor(body, context.state.recall(destination_of, context.sender, body.compartment, body.epoch), context)


def anchor(body: AnchorRecord, destination: Destination, context: OperationContext) -> bool:
    """Anchor a record, and return whether its bundle is now complete. The caller must check that the sender may act
    for the author. Raises Refused `records.*` or `erasure.erased`.
    """
    state, author = context.state, destination.author
    store(body, destination, context)
    quiet_epochs.note_record(state, body.compartment, body.epoch)
    if body.also:
        _note_additional_compartments(body, destination.patient, author, context)
    bundle_key = keys.BUNDLE + author + body.bundle
    if body.count == 1 and body.position == 0 and state.get(bundle_key) is None:
        is_complete = True
        state.put(bundle_key, destination.single_bundle)
    else:
        is_complete = take_positions(body, (body.position,), destination, context)
    if not state.recall(_is_keeper, author, body.compartment, body.epoch):
        note_keepers(state, [author], body.compartment, epoch_bytes(body.epoch))
    if is_complete:
        event_data = codec.encode(Completed(body.bundle, body.count))
        context.events.append(
            Event(
                COMPLETED.name,
                destination.subjects,
                context.transaction,
                context.operation,
                context.time_ms,
                event_data,
            )
        )
    return is_complete


def store(body: AnchorRecord, destination: Destination, context: OperationContext) -> None:
    """Write a new record's entry and event. Raises Refused `records.id_taken` or `erasure.erased`.

    This is the most frequent step, so it skips the checks of `Slot.put` and `EventKind.emit`. They cannot fail
    here, because every field comes from the decoded body, the state or the block.
    """
    record_key, time_ms = keys.RECORD + body.record, context.time_ms
    if context.state.get(record_key) is not None:
        raise Refused("records.id_taken", body.record.hex())
    if destination.is_erased:
        raise Refused("erasure.erased", body.compartment.hex())
    stored_record = Record(
        body.compartment,
        body.also,
        body.epoch,
        destination.author,
        body.bundle,
        body.position,
        body.anchor,
        body.envelope,
        time_ms,
    )
    context.state.put(record_key, codec.encode(stored_record))
    event_data = codec.encode(
        Anchored(body.record, body.compartment, body.also, body.bundle, body.position, body.count)
    )
    context.events.append(
        Event(
            ANCHORED.name, destination.subjects, context.transaction, context.operation, time_ms, event_data
        )
    )


def _is_keeper(state: StateReader, author: bytes, compartment_id: bytes, epoch_number: int) -> bool:
    keepers = KEEPERS.get(state, compartment_id, epoch_bytes(epoch_number))
    return keepers is not None and author in keepers.institutions


def _note_additional_compartments(
    body: AnchorRecord, patient: bytes, author: bytes, context: OperationContext
) -> None:
    """Validate a record's additional compartments, and register the record's replica holders in each of them.

    This is needed because erasing any of these compartments also erases the record.
    """
    context.charge(weights.FURTHER_CLASS * len(body.also))
    if body.also != sorted({*body.also} - {body.compartment}):
        raise Refused(
            "records.bad_classes",
            "a record's additional compartments must be sorted, unique and different from its main "
            "compartment",
        )
    epoch = EPOCHS.get(context.state, body.compartment, epoch_bytes(body.epoch))
    replica_holders = [author, *(epoch.custodians if epoch is not None else [])]
    for compartment_id in body.also:
        compartment = COMPARTMENTS.get(context.state, compartment_id)
        if compartment is None or compartment.patient != patient:
            raise Refused("records.bad_classes", compartment_id.hex())
        note_keepers(context.state, replica_holders, compartment_id, epoch_bytes(compartment.epoch))
        quiet_epochs.note_record(context.state, compartment_id, compartment.epoch)


def take_positions(
    body: AnchorRecord, positions: Sequence[int], destination: Destination, context: OperationContext
) -> bool:
    """Mark positions in the bundle that `body` names, and return whether it is now complete.

    Raises Refused if a position, the count or the patient conflicts.
    """
    patient, author = destination.patient, destination.author
    bundle = BUNDLES.get(context.state, author, body.bundle) or Bundle(patient, body.count, 0, b"")
    if bundle.patient != patient or bundle.count != body.count:
        raise Refused("records.bundle_mismatch", body.bundle.hex())
    position_bits = int.from_bytes(bundle.positions, "little")
    for position in positions:
        if position >= body.count or bundle.complete or position_bits >> position & 1:
            raise Refused(
                "records.position_taken",
                f"position {position} of {body.count} in the bundle is taken or out of range",
            )
        position_bits |= 1 << position
    anchored_count = bundle.anchored + len(positions)
    is_complete = anchored_count == body.count
    bitmap = b"" if is_complete else position_bits.to_bytes((position_bits.bit_length() + 7) // 8, "little")
    context.state.put(
        keys.BUNDLE + author + body.bundle, codec.encode(Bundle(patient, body.count, anchored_count, bitmap))
    )
    return is_complete


CONTRACT: Final = Contract(
    name="records",
    operations=(
        OperationSpec(
            "records.open_compartments",
            OpenCompartments,
            _open_compartments,
            weight=Weight(fixed=200, each=30),
        ),
        OperationSpec(
            "records.begin_epoch",
            BeginEpoch,
            _begin_epoch,
            EpochBegun,
            weight=Weight(fixed=200, each=30),
        ),
        OperationSpec(
            "records.anchor",
            AnchorRecord,
            _anchor,
            weight=Weight(fixed=60, each=1),
        ),
    ),
    slots=(COMPARTMENTS, EPOCHS, PATIENTS, RECORDS, KEEPERS, BUNDLES, OWN_KEYS),
    events=(OPENED, EPOCH_BEGUN, ANCHORED, COMPLETED),
)
