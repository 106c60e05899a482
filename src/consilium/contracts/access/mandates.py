"""Legal mandates: a court's or authority's order that grants access regardless of the patient's consent.

An institution with the *authority* role issues a mandate, another institution countersigns it, and the patient is
notified. A mandate names one reader, purposes, compartments (or all) and a period. Only its issuer can withdraw it.
It has no effect while the issuer is suspended or no longer an authority, because the issuer could not withdraw it
then.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.classes import CLASSES_MAX
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.kernel.purposes import (
    Purpose,
    require_purpose,
)
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import (
    Attestation,
    institution_of,
    require_other_institution,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

MANDATES_PER_PAIR_MAX: Final = 8
PURPOSES_PER_MANDATE_MAX: Final = 8

MandatePurposes = Annotated[list[Purpose], msgspec.Meta(min_length=1, max_length=PURPOSES_PER_MANDATE_MAX)]
MandateCompartments = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLASSES_MAX)]


class IssueMandate(codec.Wire, frozen=True):
    """`mandate.issue`: an institution with the role `authority` issues a mandate.

    `reader` is a practitioner, or an institution including its staff. `countersignature` must come from another
    institution that is not the reader's.
    """

    mandate: fields.Id
    patient: fields.Patient
    reader: fields.Who
    purposes: Annotated[MandatePurposes, fields.PURPOSE]
    compartments: Annotated[MandateCompartments | None, fields.SCOPE]
    not_before: fields.Instant
    not_after: fields.Instant
    countersignature: Annotated[Attestation | None, fields.SECOND]


class WithdrawMandate(codec.Wire, frozen=True):
    """`mandate.withdraw`: the issuer withdraws a mandate."""

    mandate: fields.Id


class Mandate(codec.Wire, frozen=True):
    """The permanent state entry of a legal mandate. `withdrawn_ms` is None unless it was withdrawn."""

    patient: fields.Patient
    reader: fields.Who
    purposes: Annotated[MandatePurposes, fields.PURPOSE]
    compartments: Annotated[MandateCompartments | None, fields.SCOPE]
    not_before: fields.Instant
    not_after: fields.Instant
    issuer: fields.Who
    countersigner: fields.Who
    issued_ms: fields.Time
    withdrawn_ms: fields.Time | None


class Mandated(codec.Wire, frozen=True):
    """The index of the legal mandates that may still give one reader access to one patient's records."""

    mandates: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MANDATES_PER_PAIR_MAX), fields.LIST]


class MandateIssued(codec.Wire, frozen=True):
    """The data of the `mandate.issued` event."""

    mandate: fields.Id
    not_after: fields.Instant


MANDATES: Final = Slot(keys.MANDATE, (ID_BYTES,), Mandate, 1_024)
MANDATED: Final = Slot(keys.MANDATED, (ID_BYTES, ID_BYTES), Mandated, 256)
ISSUED: Final = EventKind("mandate.issued", MandateIssued)
WITHDRAWN: Final = EventKind("mandate.withdrawn", WithdrawMandate)


def mandates_between(state: StateReader, patient: bytes, reader: bytes) -> list[tuple[bytes, Mandate]]:
    """Return the possibly active mandates for a patient and a reader with their ids, oldest first."""
    mandate_index = MANDATED.get(state, patient, reader)
    if mandate_index is None:
        return []
    mandates = [(mandate_id, MANDATES.get(state, mandate_id)) for mandate_id in mandate_index.mandates]
    return [(mandate_id, mandate) for mandate_id, mandate in mandates if mandate is not None]


def is_accredited(state: StateReader, mandate: Mandate) -> bool:
    """Return whether the mandate's issuer is active and still has the authority role."""
    issuer = identity.IDENTITIES.get(state, mandate.issuer)
    return (
        issuer is not None
        and identity.standing(state, mandate.issuer) is None
        and identity.AUTHORITY in issuer.roles
    )


def _issue(body: IssueMandate, context: OperationContext) -> None:
    state, issuer = context.state, context.sender
    identity.require_role(state, issuer, identity.AUTHORITY)
    if MANDATES.get(state, body.mandate) is not None:
        raise Refused("mandate.id_taken", body.mandate.hex())
    if identity.require(state, body.patient).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", body.patient.hex())
    reader_institution = institution_of(state, body.reader)
    if reader_institution is None:
        raise Refused("consent.unknown_grantee", body.reader.hex())
    for purpose in body.purposes:
        require_purpose(purpose)
    for compartment_id in body.compartments or []:
        stored_compartment = records.COMPARTMENTS.get(state, compartment_id)
        if stored_compartment is None or stored_compartment.patient != body.patient:
            raise Refused("consent.foreign_compartment", compartment_id.hex())
    if not body.not_before < body.not_after or body.not_after <= context.time_ms:
        raise Refused(
            "consent.bad_period", f"the period from {body.not_before} to {body.not_after} ms is empty or past"
        )
    unsigned_body = msgspec.structs.replace(body, countersignature=None)
    involved_parties = (issuer, body.reader, reader_institution)
    countersigner_id = require_other_institution(
        body.countersignature, "mandate.issue", unsigned_body, involved_parties, context
    )
    active_ids = [
        mandate_id
        for mandate_id, mandate in mandates_between(state, body.patient, body.reader)
        if context.time_ms < mandate.not_after
    ]
    if len(active_ids) >= MANDATES_PER_PAIR_MAX:
        raise Refused(
            "mandate.too_many", f"the limit is {MANDATES_PER_PAIR_MAX} active mandates per patient and reader"
        )
    new_mandate = Mandate(
        patient=body.patient,
        reader=body.reader,
        purposes=body.purposes,
        compartments=body.compartments,
        not_before=body.not_before,
        not_after=body.not_after,
        issuer=issuer,
        countersigner=countersigner_id,
        issued_ms=context.time_ms,
        withdrawn_ms=None,
    )
    MANDATES.put(state, new_mandate, body.mandate)
    MANDATED.put(state, Mandated([*active_ids, body.mandate]), body.patient, body.reader)
    subjects = [body.patient, issuer, body.reader, countersigner_id]
    ISSUED.emit(context, subjects, MandateIssued(body.mandate, body.not_after))


def _withdraw(body: WithdrawMandate, context: OperationContext) -> None:
    state = context.state
    mandate = MANDATES.get(state, body.mandate)
    if mandate is None:
        raise Refused("mandate.unknown", body.mandate.hex())
    if mandate.issuer != context.sender:
        raise Refused("mandate.not_yours", body.mandate.hex())
    if mandate.withdrawn_ms is not None:
        raise Refused("mandate.withdrawn_already", body.mandate.hex())
    MANDATES.put(state, msgspec.structs.replace(mandate, withdrawn_ms=context.time_ms), body.mandate)
    remaining_ids = [
        mandate_id
        for mandate_id, _ in mandates_between(state, mandate.patient, mandate.reader)
        if mandate_id != body.mandate
    ]
    MANDATED.put(state, Mandated(remaining_ids), mandate.patient, mandate.reader)
    WITHDRAWN.emit(context, [mandate.patient, mandate.issuer, mandate.reader], body)


CONTRACT: Final = Contract(
    name="mandate",
    operations=(
        OperationSpec("mandate.issue", IssueMandate, _issue),
        OperationSpec(
            "mandate.withdraw", WithdrawMandate, _withdraw, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(MANDATES, MANDATED),
    events=(ISSUED, WITHDRAWN),
)
