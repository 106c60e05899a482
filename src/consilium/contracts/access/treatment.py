"""Treatment relationships: attestations that an institution is treating a patient, on which the default access policy
relies.

The institution attests, with an outside witness unless the network waives it. The relationship ends with the
encounter, when the patient ends it, or automatically after at most thirty days. While it is active, the policy lets
the institution or the named practitioners read the general category for the network's configured purposes.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import (
    fields,
    keys,
    settings,
)
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import identity, vital_status
from consilium.contracts.people.attestation import (
    Attestation,
    institution_of,
    require_attested,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

RELATIONSHIP_MS_MAX: Final = 30 * 24 * 60 * 60 * 1000
PRACTITIONERS_MAX: Final = 16
RELATIONSHIPS_PER_PAIR_MAX: Final = 4

Practitioners = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=PRACTITIONERS_MAX)]


class AttestTreatment(codec.Wire, frozen=True):
    """`treatment.attest`: an institution attests that it treats a patient.

    `practitioners` are members of its staff, or None for all. `not_after` is at most RELATIONSHIP_MS_MAX ahead.
    `witness` is a co-signature over the rest of the body by the patient or another institution's employee, required
    unless the network waives it. From protocol version 10, only a provider attests, and the witness's institution must
    hold the account or be its custodian.
    """

    relationship: fields.Id
    patient: fields.Patient
    practitioners: Annotated[Practitioners | None, fields.WHO]
    not_after: fields.Instant
    witness: Annotated[Attestation | None, fields.SECOND]


class EndTreatment(codec.Wire, frozen=True):
    """`treatment.end`: the institution or the patient ends a treatment relationship.

    From protocol version 10, the account's holder can too.
    """

    relationship: fields.Id


class Relationship(codec.Wire, frozen=True):
    """A treatment relationship in state. `ended_ms` is None unless a party ended it."""

    patient: fields.Patient
    institution: fields.Who
    practitioners: Annotated[Practitioners | None, fields.WHO]
    begun_ms: fields.Time
    not_after: fields.Instant
    ended_ms: fields.Time | None
    witness: Annotated[codec.Bytes16 | None, fields.SECOND]


class Current(codec.Wire, frozen=True):
    """The ids of the possibly active treatment relationships between one patient and one institution."""

    relationships: Annotated[
        list[codec.Bytes16], msgspec.Meta(max_length=RELATIONSHIPS_PER_PAIR_MAX), fields.LIST
    ]


class TreatmentChanged(codec.Wire, frozen=True):
    """The data of `treatment.attested` and `treatment.ended`."""

    relationship: fields.Id
    not_after: fields.Instant


RELATIONSHIPS: Final = Slot(keys.RELATIONSHIP, (ID_BYTES,), Relationship, 512)
TREATING: Final = Slot(keys.TREATING, (ID_BYTES, ID_BYTES), Current, 128)
ATTESTED: Final = EventKind("treatment.attested", TreatmentChanged)
ENDED: Final = EventKind("treatment.ended", TreatmentChanged)


def relationships_between(
    state: StateReader, patient: bytes, institution: bytes
) -> list[tuple[bytes, Relationship]]:
    """Return the possibly active relationships between a patient and an institution with their ids, oldest first."""
    relationship_index = TREATING.get(state, patient, institution)
    if relationship_index is None:
        return []
    relationships = [
        (relationship_id, RELATIONSHIPS.get(state, relationship_id))
        for relationship_id in relationship_index.relationships
    ]
    return [
        (relationship_id, relationship)
        for relationship_id, relationship in relationships
        if relationship is not None
    ]


def _attest(body: AttestTreatment, context: OperationContext) -> None:
    """Execute `treatment.attest`: check the witness, and store and index the relationship."""
    state, institution = context.state, context.sender
    if identity.require(state, institution).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", institution.hex())
    if identity.require(state, body.patient).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", body.patient.hex())
    vital_status.require_living(context, body.patient)
    if RELATIONSHIPS.get(state, body.relationship) is not None:
        raise Refused("treatment.id_taken", body.relationship.hex())
    if not context.time_ms < body.not_after <= context.time_ms + RELATIONSHIP_MS_MAX:
        raise Refused(
            "treatment.bad_period",
            f"a treatment relationship must end in the future, at most {RELATIONSHIP_MS_MAX} ms from now",
        )
    for practitioner in body.practitioners or []:
        if institution_of(state, practitioner) != institution or practitioner == institution:
            raise Refused("treatment.not_employed", practitioner.hex())
    _require_witness(body, context)
    active_relationships = [
        (relationship_id, existing_relationship)
        for relationship_id, existing_relationship in relationships_between(state, body.patient, institution)
        if context.time_ms < existing_relationship.not_after
    ]
    if len(active_relationships) >= RELATIONSHIPS_PER_PAIR_MAX:
        raise Refused(
            "treatment.too_many",
            f"the limit is {RELATIONSHIPS_PER_PAIR_MAX} active relationships per patient and institution",
        )
    relationship = Relationship(
        patient=body.patient,
        institution=institution,
        practitioners=body.practitioners,
        begun_ms=context.time_ms,
        not_after=body.not_after,
        ended_ms=None,
        witness=body.witness.identity if body.witness is not None else None,
    )
    RELATIONSHIPS.put(state, relationship, body.relationship)
    active_ids = [relationship_id for relationship_id, _ in active_relationships]
    TREATING.put(state, Current([*active_ids, body.relationship]), body.patient, institution)
    event = TreatmentChanged(body.relationship, body.not_after)
    ATTESTED.emit(context, [body.patient, institution], event)


def _require_witness(body: AttestTreatment, context: OperationContext) -> None:
    if body.witness is None:
        if settings.current(context.state).witness_required:
            raise Refused("attestation.missing", "treatment.attest")
        return
    unsigned_body = msgspec.structs.replace(body, witness=None)
    require_attested(body.witness, "treatment.attest", unsigned_body, context)
    # Another patient cannot witness, because an institution can create any number of patients and hold their keys.
    witness_institution = institution_of(context.state, body.witness.identity)
    if body.witness.identity != body.patient and witness_institution in (None, context.sender):
        raise Refused("attestation.not_independent", body.witness.identity.hex())


def end_treatment(body: EndTreatment, context: OperationContext, holder: bytes | None = None) -> None:
    """Execute `treatment.end`: mark the relationship as ended and remove it from the active index.

    `holder` is a further institution that may end it.
    """
    state = context.state
    relationship = RELATIONSHIPS.get(state, body.relationship)
    if relationship is None:
        raise Refused("treatment.unknown", body.relationship.hex())
    if context.sender not in (relationship.institution, relationship.patient, holder):
        raise Refused("treatment.not_yours", body.relationship.hex())
    if relationship.ended_ms is not None:
        raise Refused("treatment.ended_already", body.relationship.hex())
    ended_relationship = msgspec.structs.replace(relationship, ended_ms=context.time_ms)
    RELATIONSHIPS.put(state, ended_relationship, body.relationship)
    remaining_ids = [
        relationship_id
        for relationship_id, _ in relationships_between(state, relationship.patient, relationship.institution)
        if relationship_id != body.relationship
    ]
    TREATING.put(state, Current(remaining_ids), relationship.patient, relationship.institution)
    event = TreatmentChanged(body.relationship, context.time_ms)
    ENDED.emit(context, [relationship.patient, relationship.institution], event)


attest: Final = _attest
"""The public name of a handler whose own name `tests/released/frozen.json` records."""

CONTRACT: Final = Contract(
    name="treatment",
    operations=(
        OperationSpec("treatment.attest", AttestTreatment, _attest, quota=Quota.CARE),
        OperationSpec(
            "treatment.end", EndTreatment, end_treatment, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(RELATIONSHIPS, TREATING),
    events=(ATTESTED, ENDED),
)
