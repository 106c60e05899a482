"""The consent rules of protocol version 6, which let a consent name a relative, a guardian's guest or a foreign party.

Earlier versions refuse such consents, so the queries here find none in their state, and their blocks replay unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.contracts.access import consent
from consilium.contracts.access.consent import DENY, EVERYBODY, PERMIT, Consent, GrantConsent, RevokeConsent
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import blocks, foreign, identity, representation, teams, vital_status
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

Consents = tuple[tuple[bytes, Consent], ...]


# --- queries ----------------------------------------------------------------------------------------------------------


def names_reader(patient_consent: Consent, reader: bytes) -> bool:
    """Return whether any provision of a consent names the reader."""
    return any(reader in (provision.actors or ()) for provision in patient_consent.provisions)


def consents_for(state: StateReader, reader: bytes, patient: bytes, time_ms: int) -> Consents:
    """Return a patient's consents in force for a reader who is another patient or a practitioner of another network.

    Only the permits that name this reader, or a foreign reader's institution, stay valid.
    """
    # A team may have taken the id before the reader enrolled. Its consents must not pass to the reader.
    is_eligible = teams.TEAMS.get(state, reader) is None
    parties = foreign.actors(state, reader) or (reader,)
    consents_by_id = {}
    for party in (*parties, EVERYBODY) if is_eligible else (EVERYBODY,):
        for consent_id, patient_consent in consent.consents_between(state, patient, party):
            if not consent.stands(state, patient_consent):
                continue
            is_named = is_eligible and any(names_reader(patient_consent, actor) for actor in parties)
            is_valid = (
                is_named
                and consent.opens(state, patient_consent)
                and _is_grantor_authorised(state, patient_consent, time_ms)
            )
            consents_by_id[consent_id] = (
                _permitting_only(patient_consent, parties)
                if is_valid
                else consent.without_permits(patient_consent)
            )
    return tuple(consents_by_id.items())


def guest_consents(state: StateReader, guest_id: bytes, patient: bytes, time_ms: int) -> Consents:
    """Return the consents in force that name a guest. A guardian's link ends with the guardianship."""
    guest_identity = identity.IDENTITIES.get(state, guest_id)
    consents = []
    for consent_id, patient_consent in consent.consents_between(state, patient, guest_id):
        if not consent.stands(state, patient_consent):
            continue
        is_grantors_guest = (
            guest_identity is not None and guest_identity.sponsor == patient_consent.granted_by
        )
        is_valid = consent.opens(state, patient_consent) and (
            not is_grantors_guest or _is_grantor_authorised(state, patient_consent, time_ms)
        )
        consents.append(
            (consent_id, patient_consent if is_valid else consent.without_permits(patient_consent))
        )
    return tuple(consents)


def is_permitted(state: StateReader, reader: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether the patient currently permits this relative or share-link guest to read. A denial or a death may
    still prevent reading.
    """
    return any(
        provision.effect == PERMIT and provision.not_before <= time_ms < provision.not_after
        for _, patient_consent in consents_for(state, reader, patient, time_ms)
        for provision in patient_consent.provisions
    )


def _is_grantor_authorised(state: StateReader, patient_consent: Consent, time_ms: int) -> bool:
    """Return whether a consent was granted by the patient, or by a person who is still a guardian and has not been
    blocked since.
    """
    capacity = representation.capacity_of(state, patient_consent.granted_by, patient_consent.patient, time_ms)
    if capacity != representation.GUARDIAN:
        return capacity == representation.PATIENT
    return not _is_restricted(state, patient_consent.granted_by, patient_consent.patient, time_ms)


def _permitting_only(patient_consent: Consent, parties: tuple[bytes, ...]) -> Consent:
    """Return a copy of a consent in which the permits that name none of the parties have expired."""
    expired_provisions = consent.without_permits(patient_consent).provisions
    provisions = [
        provision if any(party in (provision.actors or ()) for party in parties) else expired_provision
        for provision, expired_provision in zip(patient_consent.provisions, expired_provisions, strict=True)
    ]
    return msgspec.structs.replace(patient_consent, provisions=provisions)


# --- handlers -------------------------------------------------------------------------------------------------------


def grant(body: GrantConsent, context: OperationContext) -> None:
    """Execute `consent.grant` as in protocol version 6."""
    vital_status.require_living(context, body.patient)
    personal_actors = [
        (provision.effect, actor)
        for provision in body.provisions
        for actor in provision.actors or ()
        if _is_personal(actor, body.patient, context)
    ]
    may_share = not any(effect == PERMIT for effect, _ in personal_actors) or _may_share(
        body.patient, context
    )
    consent.grant(body, context, [actor for _, actor in personal_actors])
    if not may_share:
        raise Refused("consent.relative_not_allowed", body.patient.hex())


def _is_personal(actor: bytes, patient: bytes, context: OperationContext) -> bool:
    """Return whether an actor is another patient, a guest whom a representative invited, or a foreign party."""
    actor_identity = identity.IDENTITIES.get(context.state, actor)
    if actor_identity is None or actor == patient:
        return False
    is_senders_guest = (
        actor_identity.kind == identity.GUEST and actor_identity.sponsor == context.sender != patient
    )
    return (
        actor_identity.kind == identity.PATIENT
        or is_senders_guest
        or bool(foreign.actors(context.state, actor))
    )


def _may_share(patient: bytes, context: OperationContext) -> bool:
    """Return whether the sender may grant relatives and guests access to this patient's records.

    A sender could use such a grant to read the records itself, so delegates and blocked guardians may not.
    """
    capacity = representation.speaks_as(context, patient)
    if capacity != representation.GUARDIAN:
        return capacity == representation.PATIENT
    return not _is_restricted(context.state, context.sender, patient, context.time_ms)


def _is_restricted(state: StateReader, guardian: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether a denial names the guardian, who could then read through a relative or a link instead."""
    if has_strict_powers(state, time_ms):
        return any(
            blocks.restricts(patient_consent, guardian, time_ms)
            and blocks.binds(state, patient_consent, guardian)
            for actor in (guardian, EVERYBODY)
            for _, patient_consent in consent.consents_between(state, patient, actor)
            if consent.stands(state, patient_consent)
        )
    return any(
        provision.effect == DENY and guardian in (provision.actors or ()) and time_ms < provision.not_after
        for _, patient_consent in consent.consents_between(state, patient, guardian)
        if consent.stands(state, patient_consent)
        for provision in patient_consent.provisions
    )


def revoke(body: RevokeConsent, context: OperationContext) -> None:
    """Execute `consent.revoke` as in protocol version 6."""
    stored_consent = consent.CONSENTS.get(context.state, body.consent)
    if stored_consent is not None and any(
        provision.effect == DENY for provision in stored_consent.provisions
    ):
        vital_status.require_living(context, stored_consent.patient)
    consent.revoke(body, context)


_HANDLERS: Final[Mapping[str, Callable[[Any, OperationContext], None]]] = {
    "consent.grant": grant,
    "consent.revoke": revoke,
}
CONSENT: Final = replace(
    consent.CONTRACT,
    operations=tuple(
        replace(operation, handler=_HANDLERS[operation.name]) for operation in consent.CONTRACT.operations
    ),
)
