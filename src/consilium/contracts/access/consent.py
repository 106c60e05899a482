"""Consent: who may read a patient's records, for which purposes and during which period.

A consent is a list of self-contained provisions, each with a depth: the root at 0 and exceptions below it. The
deepest matching provisions decide, and at equal depth a denial wins. If none matches, the consent has no effect. A
provision names actors (institutions including their staff, practitioners, teams) or everyone; purposes, which
include their descendants and which only a denial may omit; compartments or all of them, including sensitive ones;
and a period.

*Conditions* must stay off the chain: resource types, single records, authors, related resources, labels,
confidentiality and data period. They are stored in one document per consent, encrypted to the patient's custodians
and referenced by digest. The contract allows if a permit may apply, and denies only if a denial certainly applies.
The verdict lists the digests still to be checked, and each custodian re-evaluates the decision table per record
with the decrypted conditions. Anything that a record's header leaves unknown counts against the reader.

*Bounds* limit representatives. A managing organisation or delegate may permit care (`TREAT` and below) in the
general category, to named actors, for at most the network's `managed_consent_ms_max`. A guardian may permit any
purpose in the general category, to named actors, within the appointment's term. Anything more, and any transferable
consent not granted by the patient, needs the countersignature of an institution that is not the sender or an actor,
employs none of them and created none of their teams. Denials are unrestricted. A managing organisation may act only
if the patient appointed it as a delegate. A session key cannot act as a representative, because employers can
create session keys for all their staff.

From protocol version 6, an actor may be a *relative*: another patient, who reads with their own account. A guardian may
name a relative, or a guest whom the guardian invited, and those permits end with the guardianship. No other
representative may permit a relative.

To avoid searching, `GRANTS` indexes up to CONSENTS_PER_GRANTEE_MAX live consents per patient and actor. At most
CONSENTS_OF_OTHERS_MAX of them come from representatives or delegation, which leaves space for the patient's own
denial. Revoked consents leave the index immediately, and expired or lapsed ones at the next grant. All remain in
state, so their history can be proved.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import (
    fields,
    settings,
)
from consilium.contracts.kernel.consents import (
    ACTORS_PER_CONSENT_MAX as ACTORS_PER_CONSENT_MAX,
    COMPARTMENTS_PER_CONSENT_MAX as COMPARTMENTS_PER_CONSENT_MAX,
    CONSENTS as CONSENTS,
    CONSENTS_PER_GRANTEE_MAX as CONSENTS_PER_GRANTEE_MAX,
    DENY as DENY,
    DEPTH_MAX as DEPTH_MAX,
    EVERYBODY as EVERYBODY,
    GRANTS as GRANTS,
    PERMIT as PERMIT,
    PURPOSES_PER_CONSENT_MAX as PURPOSES_PER_CONSENT_MAX,
    Actors as Actors,
    CompartmentIds as CompartmentIds,
    Consent as Consent,
    Depth as Depth,
    Effect as Effect,
    Grants as Grants,
    Provision as Provision,
    Provisions as Provisions,
    Purposes as Purposes,
    consents_between as consents_between,
)
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
)
from consilium.contracts.kernel.purposes import (
    covers,
    require_purpose,
)
from consilium.contracts.people import (
    choices,
    identity,
    representation,
    suspensions,
    teams,
)
from consilium.contracts.people.attestation import (
    Attestation,
    require_other_institution,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

CONSENTS_OF_OTHERS_MAX: Final = 8
"""The maximum number of live consents per patient and grantee that come from representatives or delegation.

The lower limit ensures that the patient can always add a denial.
"""
CARE_PURPOSES: Final = ("TREAT",)
"""The purposes, with their descendants, that a managing organisation or delegate may permit without a
countersignature.
"""


class GrantConsent(codec.Wire, frozen=True):
    """`consent.grant`: grants a consent, sent by the patient or, within bounds, by a representative. It has at most
    PROVISIONS_MAX `provisions`, the root first, and at most ACTORS_PER_CONSENT_MAX actors in total.

    `obligations` is the digest of the encrypted conditions if a provision is conditional. `source` is the record
    that holds the signed consent form. `transferable` lets the actors delegate it, one level deep.
    `countersignature` is another institution's signature, needed to exceed the bounds.
    """

    consent: fields.Id
    patient: fields.Patient
    provisions: Annotated[Provisions, fields.PARTS]
    obligations: Annotated[codec.Bytes32 | None, fields.SEALED] = None
    source: fields.Id | None = None
    transferable: Annotated[bool, fields.FLAG] = False
    countersignature: Annotated[Attestation | None, fields.SECOND] = None


class RevokeConsent(codec.Wire, frozen=True):
    """`consent.revoke`: revokes a consent, sent by the patient, its grantor or a guardian.

    A guardian cannot revoke the patient's own denial of anything beyond the general category. From protocol version 7,
    only the patient can revoke a denial that the patient signed.
    """

    consent: fields.Id


GRANTED: Final = EventKind("consent.granted", GrantConsent)
REVOKED: Final = EventKind("consent.revoked", RevokeConsent)


# --- queries ----------------------------------------------------------------------------------------------------------


def actors_of(provisions: list[Provision]) -> list[bytes]:
    """Return the actors under which a consent is indexed: EVERYBODY if any provision names none."""
    if any(provision.actors is None for provision in provisions):
        return [EVERYBODY]
    return list(dict.fromkeys(actor for provision in provisions for actor in provision.actors or []))


def stands(state: StateReader, consent: Consent) -> bool:
    """Return whether a consent is in force: not revoked, from a grantor who is still authorised, and with a live
    parent.

    After an account claim, only denials signed with the patient's own key stay in force (see `opens`).
    """
    if consent.revoked_ms is not None:
        return False
    if consent.parent is not None:
        parent = CONSENTS.get(state, consent.parent)
        is_parent_in_force = parent is not None and parent.parent is None and stands(state, parent)
        return (
            is_parent_in_force
            and _is_of_this_generation(state, consent)
            and identity.standing(state, consent.granted_by) is None
        )
    has_denial = any(provision.effect == DENY for provision in consent.provisions)
    return _is_of_this_generation(state, consent) or (has_denial and consent.granted_by == consent.patient)


def opens(state: StateReader, consent: Consent) -> bool:
    """Return whether a consent's permit provisions are still valid. They end when the patient takes control of an
    account that an organisation created.

    That organisation may have signed permits with the patient's first key, so the patient must grant them again.
    Denials expose nothing and remain until revoked. Permits are also invalid while they are suspended, and after
    the patient has ended them by refusing to share.
    """
    return (
        _is_of_this_generation(state, consent)
        and not is_suspended(state, consent)
        and not is_ended_by_refusal(state, consent)
    )


def is_ended_by_refusal(state: StateReader, consent: Consent) -> bool:
    """Return whether a consent predates a refusal that ended the permits. A delegated consent follows its parent."""
    original = consent if consent.parent is None else CONSENTS.get(state, consent.parent) or consent
    return original.granted_ms < choices.choices_of(state, consent.patient).permits_ended_ms


def is_suspended(state: StateReader, consent: Consent) -> bool:
    """Return whether a consent's permits wait for confirmation, because the patient or the grantor has replaced lost
    keys since (`lost_keys`). A delegated consent follows its parent.
    """
    original = consent if consent.parent is None else CONSENTS.get(state, consent.parent) or consent
    return any(
        suspensions.predates_loss(state, party, original.granted_ms)
        for party in dict.fromkeys((original.patient, original.granted_by))
    ) and _is_of_this_generation(state, consent)


def _is_of_this_generation(state: StateReader, consent: Consent) -> bool:
    return consent.generation == representation.account_of(state, consent.patient).generation


def permits_still(state: StateReader, consent: Consent, time_ms: int) -> bool:
    """Return whether a consent's permits are in force and unexpired at `time_ms`."""
    return stands(state, consent) and opens(state, consent) and time_ms < consent.not_after


def without_permits(consent: Consent) -> Consent:
    """Return a copy of a consent with its permits expired.

    Provisions keep their indexes, to which conditions refer.
    """
    return msgspec.structs.replace(
        consent,
        provisions=[
            provision
            if provision.effect == DENY
            else msgspec.structs.replace(provision, not_before=0, not_after=0)
            for provision in consent.provisions
        ],
    )


# --- handlers -------------------------------------------------------------------------------------------------------


def grant(body: GrantConsent, context: OperationContext, prechecked_actors: Collection[bytes] = ()) -> None:
    """Execute `consent.grant` with the checks of protocol version 1, and also reject a managing organisation that the
    patient has not appointed.

    `prechecked_actors` are the actors whose eligibility the caller has already checked.
    """
    _grant_released(body, context, prechecked_actors)
    if representation.speaks_as(context, body.patient) != representation.MANAGER:
        return
    if (
        representation.appointment_end_ms(context.state, context.sender, body.patient, context.time_ms)
        is None
    ):
        raise Refused("consent.not_appointed", body.patient.hex())


def _grant_released(
    body: GrantConsent, context: OperationContext, prechecked_actors: Collection[bytes] = ()
) -> None:
    state = context.state
    representation.require_patient(state, body.patient)
    _require_may_grant(body, context)
    check_provisions(body.provisions, body.patient, context, prechecked_actors)
    if (body.obligations is not None) != any(provision.conditional for provision in body.provisions):
        raise Refused("consent.conditions_incomplete", body.consent.hex())
    if body.source is not None:
        _require_source(body.source, body.patient, state)
    new_consent = Consent(
        patient=body.patient,
        provisions=body.provisions,
        obligations=body.obligations,
        source=body.source,
        transferable=body.transferable,
        granted_by=context.sender,
        generation=representation.account_of(state, body.patient).generation,
        parent=None,
        granted_ms=context.time_ms,
        revoked_ms=None,
    )
    keep(body.consent, new_consent, context)
    GRANTED.emit(context, subjects_of(new_consent), body)


def subjects_of(consent: Consent) -> list[bytes]:
    """Return a consent event's subjects: the patient, as many actors as fit, and the grantor."""
    subjects = [consent.patient, *actors_of(consent.provisions)[:6], consent.granted_by]
    return list(dict.fromkeys(subjects))


def keep(consent_id: bytes, consent: Consent, context: OperationContext) -> None:
    """Store and index a new consent. Raises Refused `consent.id_taken` or `consent.too_many`."""
    state = context.state
    if CONSENTS.get(state, consent_id) is not None:
        raise Refused("consent.id_taken", consent_id.hex())
    CONSENTS.put(state, consent, consent_id)
    for actor in actors_of(consent.provisions):
        live_consents = [
            (indexed_id, indexed_consent)
            for indexed_id, indexed_consent in consents_between(state, consent.patient, actor)
            if indexed_consent.not_after > context.time_ms
            and indexed_id != consent_id
            and stands(state, indexed_consent)
        ]
        if len(live_consents) >= CONSENTS_PER_GRANTEE_MAX:
            raise Refused(
                "consent.too_many",
                f"the limit is {CONSENTS_PER_GRANTEE_MAX} consents per patient and grantee",
            )
        granted_by_others = sum(
            indexed_consent.granted_by != indexed_consent.patient for _, indexed_consent in live_consents
        )
        if consent.granted_by != consent.patient and granted_by_others >= CONSENTS_OF_OTHERS_MAX:
            raise Refused(
                "consent.too_many",
                f"the limit is {CONSENTS_OF_OTHERS_MAX} consents per grantee that the patient did not "
                "grant personally",
            )
        GRANTS.put(
            state,
            Grants([*(indexed_id for indexed_id, _ in live_consents), consent_id]),
            consent.patient,
            actor,
        )


def check_provisions(
    provisions: list[Provision],
    patient: bytes,
    context: OperationContext,
    prechecked_actors: Collection[bytes] = (),
) -> None:
    """Validate the provisions' depths, actors, purposes, compartments and periods. Raises Refused `consent.*`."""
    state = context.state
    depths = [provision.depth for provision in provisions]
    if depths[0] != 0 or depths.count(0) != 1 or sorted(depths) != depths:
        raise Refused("consent.bad_depths", str(depths))
    if len(actors_of(provisions)) > ACTORS_PER_CONSENT_MAX:
        raise Refused("consent.too_many_actors", f"the limit is {ACTORS_PER_CONSENT_MAX} actors per consent")
    for provision in provisions:
        for actor in provision.actors or []:
            if actor not in prechecked_actors and not _is_actor(state, actor, patient):
                raise Refused("consent.unknown_grantee", actor.hex())
        for purpose in provision.purposes or []:
            require_purpose(purpose)
        if provision.purposes is None and provision.effect == PERMIT:
            raise Refused("consent.purpose_missing")
        for compartment_id in provision.compartments or []:
            compartment = records.COMPARTMENTS.get(state, compartment_id)
            if compartment is None or compartment.patient != patient:
                raise Refused("consent.foreign_compartment", compartment_id.hex())
        if not provision.not_before < provision.not_after or provision.not_after <= context.time_ms:
            raise Refused(
                "consent.bad_period",
                f"the period from {provision.not_before} to {provision.not_after} ms is empty or past",
            )


def _is_actor(state: StateReader, actor_id: bytes, patient: bytes) -> bool:
    actor_identity = identity.IDENTITIES.get(state, actor_id)
    if actor_identity is not None and actor_identity.kind == identity.GUEST:
        return actor_identity.sponsor == patient
    if actor_identity is not None:
        return actor_identity.kind in (identity.INSTITUTION, identity.PRACTITIONER)
    return teams.TEAMS.get(state, actor_id) is not None


def _require_source(source_record_id: bytes, patient: bytes, state: StateReader) -> None:
    record = records.RECORDS.get(state, source_record_id)
    compartment = records.COMPARTMENTS.get(state, record.compartment) if record is not None else None
    if compartment is None or compartment.patient != patient:
        raise Refused("consent.unknown_source", source_record_id.hex())


def _require_may_grant(body: GrantConsent, context: OperationContext) -> None:
    """Check that the sender is the patient, or a representative who stays within bounds or has a countersignature."""
    state = context.state
    capacity = representation.speaks_as(context, body.patient)
    if capacity is None:
        raise Refused("consent.not_the_patient", body.patient.hex())
    if capacity == representation.PATIENT:
        return
    appointment_end_ms = representation.appointment_end_ms(
        state, context.sender, body.patient, context.time_ms
    )
    consent_end_ms = max(provision.not_after for provision in body.provisions)
    if appointment_end_ms is not None and consent_end_ms > appointment_end_ms:
        raise Refused(
            "consent.beyond_lease", f"the representative's appointment ends at {appointment_end_ms} ms"
        )
    reason = _beyond_bounds(body, capacity, context)
    if reason is None:
        return
    if body.countersignature is None:
        raise Refused("consent.beyond_bounds", reason)
    unsigned_body = msgspec.structs.replace(body, countersignature=None)
    involved_parties = (context.sender, *actors_of(body.provisions))
    require_other_institution(
        body.countersignature, "consent.grant", unsigned_body, involved_parties, context
    )


def _beyond_bounds(body: GrantConsent, capacity: str, context: OperationContext) -> str | None:
    """Return why a consent exceeds what a representative may grant without a countersignature, or None."""
    latest_end_ms = context.time_ms + settings.current(context.state).managed_consent_ms_max
    if body.transferable:
        return "the consent is transferable"
    for provision in body.provisions:
        if provision.effect == DENY:
            continue
        if reaches_beyond_general(context.state, provision):
            return "the consent covers more than the general category"
        if provision.actors is None:
            return "the consent permits access for everyone"
        if capacity == representation.GUARDIAN:
            continue
        if not all(
            any(covers(care_purpose, purpose) for care_purpose in CARE_PURPOSES)
            for purpose in provision.purposes or []
        ):
            return "the consent is for purposes other than care"
        if provision.not_after > latest_end_ms:
            return "the consent lasts too long"
    return None


def revoke(body: RevokeConsent, context: OperationContext) -> None:
    """Execute `consent.revoke`: mark the consent as revoked, and remove it from the index."""
    state = context.state
    consent = CONSENTS.get(state, body.consent)
    if consent is None:
        raise Refused("consent.unknown", body.consent.hex())
    if context.sender not in (consent.patient, consent.granted_by):
        capacity = representation.speaks_as(context, consent.patient)
        if capacity != representation.GUARDIAN or _is_protected_denial(state, consent):
            raise Refused("consent.not_the_patient", body.consent.hex())
    if consent.revoked_ms is not None:
        raise Refused("consent.already_revoked", body.consent.hex())
    CONSENTS.put(state, msgspec.structs.replace(consent, revoked_ms=context.time_ms), body.consent)
    for actor in actors_of(consent.provisions):
        grants = GRANTS.get(state, consent.patient, actor)
        remaining_ids = (
            [consent_id for consent_id in grants.consents if consent_id != body.consent]
            if grants is not None
            else []
        )
        GRANTS.put(state, Grants(remaining_ids), consent.patient, actor)
    REVOKED.emit(context, subjects_of(consent), body)


def _is_protected_denial(state: StateReader, consent: Consent) -> bool:
    """Return whether the patient personally granted this consent and it denies access to a sensitive category. A
    guardian cannot revoke such a consent.
    """
    is_patients_own = consent.granted_by == consent.patient
    return is_patients_own and any(
        provision.effect == DENY and reaches_beyond_general(state, provision)
        for provision in consent.provisions
    )


def reaches_beyond_general(state: StateReader, provision: Provision) -> bool:
    """Return whether a provision covers a sensitive category."""
    compartments = [
        records.COMPARTMENTS.get(state, compartment_id)
        for compartment_id in provision.compartments or [EVERYBODY]
    ]
    return not all(compartment is not None and compartment.general for compartment in compartments)


RELEASED_CONTRACT: Final = Contract(
    name="consent",
    operations=(
        OperationSpec("consent.grant", GrantConsent, _grant_released),
        OperationSpec(
            "consent.revoke", RevokeConsent, revoke, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(CONSENTS, GRANTS),
    events=(GRANTED, REVOKED),
)
"""The contract as of protocol version 1."""

CONTRACT: Final = replace(
    RELEASED_CONTRACT,
    operations=(OperationSpec("consent.grant", GrantConsent, grant), *RELEASED_CONTRACT.operations[1:]),
)
