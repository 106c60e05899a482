"""Determine an institution's basis (reason) for writing to a patient's chart, by key lookups in a fixed order.

Ended relationships leave the active indexes, so one entry per patient and institution remembers the last treatment,
the last emergency and the longest-lasting orders. Treatments and emergencies remain a basis for REASON_MS, because
results and letters arrive late. Enrolment is a basis for the same period, because a newborn is enrolled before any
treatment is attested. From protocol version 8, a consent to the institution for treatment is a basis while it stands.
Once the members have listed the providers (version 10), a provider's enrolment stays a basis. Otherwise the first
records of an admission would be unconfirmed after a claim, because they precede the attested treatment.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from consilium.contracts.access import consent, decision, emergency, facts, treatment
from consilium.contracts.access.treatment import Relationship
from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.kernel.switches import has_care_rules
from consilium.contracts.people import choices, identity, representation
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.state import Overlay, StateReader

REASON_MS: Final = 365 * 24 * 60 * 60 * 1000
TREATMENT_PURPOSE: Final = "TREAT"

Kind = Literal["birth", "emergency", "none", "order", "patient", "representative", "treatment"]
NONE: Final = "none"


class Reason(NamedTuple):
    """The reason why an institution may write to a chart, with the id that supports it: an order, treatment
    relationship or emergency, or the represented or enrolled patient. The ground of a treatment is also the patient
    if it rests on her consent, so that the ledger does not say which consent that is.
    """

    kind: Kind
    ground: bytes | None


NO_REASON: Final = Reason("none", None)


class Order(codec.Wire, frozen=True):
    """An authorisation to write to a chart, in state.

    `by_patient` means that the patient, a guardian or a delegate placed it.
    """

    patient: fields.Patient
    author: fields.Who
    ordered_by: fields.Who
    by_patient: Annotated[bool, fields.CLOSED]
    not_after: fields.Instant


class Ties(codec.Wire, frozen=True):
    """The past events that may entitle an institution to write to a patient's chart: the last ended treatment
    relationship, the last emergency, and the longest-lasting orders by the patient (`invitation`) and by others.
    """

    treatment: fields.Id | None = None
    emergency: fields.Id | None = None
    invitation: fields.Id | None = None
    order: fields.Id | None = None


ORDERS: Final = Slot(keys.ORDER, (ID_BYTES,), Order, 128)
TIES: Final = Slot(keys.TIES, (ID_BYTES, ID_BYTES), Ties, 128)


def reason_of(state: StateReader, author: bytes, patient: bytes, time_ms: int) -> Reason:
    """Return the first basis on which an institution may write to a patient's chart at `time_ms`."""
    ties = TIES.get(state, patient, author) or Ties()
    if _is_order_valid(state, ties.invitation, time_ms):
        return Reason("patient", ties.invitation)
    if representation.capacity_of(state, author, patient, time_ms) is not None:
        return Reason("representative", patient)
    latest_treatment = last_treatment(state, patient, author)
    if latest_treatment is not None and time_ms < latest_treatment[0] + REASON_MS:
        return Reason("treatment", latest_treatment[1])
    if _is_order_valid(state, ties.order, time_ms):
        return Reason("order", ties.order)
    emergency_access = None if ties.emergency is None else emergency.GLASSES.get(state, ties.emergency)
    if emergency_access is not None and time_ms < emergency_access.declared_ms + REASON_MS:
        return Reason("emergency", ties.emergency)
    patient_identity = identity.IDENTITIES.get(state, patient)
    if (
        patient_identity is not None
        and patient_identity.sponsor == author
        and (time_ms < patient_identity.since_ms + REASON_MS or _is_listed_provider(state, author))
    ):
        return Reason("birth", patient)
    if has_care_rules(state, time_ms) and _consents_to_treatment(state, author, patient, time_ms):
        return Reason("treatment", patient)
    return NO_REASON


def _is_listed_provider(state: StateReader, author: bytes) -> bool:
    rule = choices.RULE.get(state)
    return rule is not None and author in rule.providers


def _consents_to_treatment(state: StateReader, author: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether a consent that names an institution now lets it read any of a patient's categories for treatment.

    The answer does not depend on the record that is written, and so reveals nothing about its category.
    """
    own_ids = {consent_id for consent_id, _ in consent.consents_between(state, patient, author)}
    if not own_ids or (chart := records.PATIENTS.get(state, patient)) is None:
        return False
    all_facts = facts.gather(state, author, patient, time_ms)
    consents = tuple(
        (consent_id, patient_consent if consent_id in own_ids else consent.without_permits(patient_consent))
        for consent_id, patient_consent in all_facts.consents
    )
    consent_facts = replace(all_facts, consents=consents, mandates=(), glasses=(), relationships=())
    return any(
        decision.decide(
            decision.Question(consent_facts, compartment_id, False, TREATMENT_PURPOSE, time_ms)
        ).allow
        for compartment_id in chart.compartments
    )


def last_treatment(state: StateReader, patient: bytes, institution: bytes) -> tuple[int, bytes] | None:
    """Return the end time and id of the latest treatment relationship between a patient and an institution, or None."""
    relationships = treatment.relationships_between(state, patient, institution)
    ties = TIES.get(state, patient, institution)
    ended_id = ties.treatment if ties is not None else None
    ended_relationship = None if ended_id is None else treatment.RELATIONSHIPS.get(state, ended_id)
    if ended_id is not None and ended_relationship is not None:
        relationships.append((ended_id, ended_relationship))
    return max(
        ((end_of(relationship), relationship_id) for relationship_id, relationship in relationships),
        default=None,
    )


def end_of(relationship: Relationship) -> int:
    """Return when a treatment relationship expires, or when it was ended if that is earlier."""
    if relationship.ended_ms is None:
        return relationship.not_after
    return min(relationship.not_after, relationship.ended_ms)


def tie(state: Overlay, patient: bytes, institution: bytes, **new_ties: bytes) -> None:
    """Store the id of a treatment, emergency or order that links an institution to a patient."""
    ties = TIES.get(state, patient, institution) or Ties()
    TIES.put(state, msgspec.structs.replace(ties, **new_ties), patient, institution)


def order_end(state: StateReader, order_id: bytes | None) -> int:
    """Return an order's expiry time, or 0 if there is no order."""
    stored_order = None if order_id is None else ORDERS.get(state, order_id)
    return 0 if stored_order is None else stored_order.not_after


def _is_order_valid(state: StateReader, order_id: bytes | None, time_ms: int) -> bool:
    return time_ms < order_end(state, order_id)
