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
from consilium.contracts.people import foreign, identity, representation, teams, vital_status
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

Consents = tuple[tuple[bytes, Consent], ...]


# --- queries ----------------------------------------------------------------------------------------------------------


def names(value: Consent, reader: bytes) -> bool:
    """Return whether any provision of a consent names the reader."""
    return any(reader in (one.actors or ()) for one in value.provisions)


def consents_for(state: StateReader, reader: bytes, patient: bytes, time_ms: int) -> Consents:
    """Return the consents in force for another patient or a foreign practitioner.

    Only the permits that name this reader, or a foreign reader's institution, stay valid.
    """
    # A team may have taken the id before the reader enrolled. Its consents must not pass to the reader.
    is_eligible = teams.TEAMS.get(state, reader) is None
    parties = foreign.actors(state, reader) or (reader,)
    found = {}
    for party in (*parties, EVERYBODY) if is_eligible else (EVERYBODY,):
        for identifier, value in consent.consents_between(state, patient, party):
            if not consent.stands(state, value):
                continue
            is_named = is_eligible and any(names(value, one) for one in parties)
            is_valid = is_named and consent.opens(state, value) and _grantor_remains(state, value, time_ms)
            found[identifier] = (
                _permitting_only(value, parties) if is_valid else consent.without_permits(value)
            )
    return tuple(found.items())


def guest_consents(state: StateReader, guest: bytes, patient: bytes, time_ms: int) -> Consents:
    """Return the consents in force that name a guest. A guardian's link ends with the guardianship."""
    known = identity.IDENTITIES.get(state, guest)
    found = []
    for identifier, value in consent.consents_between(state, patient, guest):
        if not consent.stands(state, value):
            continue
        is_grantors = known is not None and known.sponsor == value.granted_by
        is_valid = consent.opens(state, value) and (
            not is_grantors or _grantor_remains(state, value, time_ms)
        )
        found.append((identifier, value if is_valid else consent.without_permits(value)))
    return tuple(found)


def is_permitted(state: StateReader, reader: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether a current permit names a relative or a guest. Denials and deaths may still prevent reading."""
    return any(
        one.effect == PERMIT and one.not_before <= time_ms < one.not_after
        for _, value in consents_for(state, reader, patient, time_ms)
        for one in value.provisions
    )


def _grantor_remains(state: StateReader, value: Consent, time_ms: int) -> bool:
    """Return whether the grantor is the patient, or is still a guardian and has not been blocked since."""
    capacity = representation.capacity_of(state, value.granted_by, value.patient, time_ms)
    if capacity != representation.GUARDIAN:
        return capacity == representation.PATIENT
    return not _is_blocked(state, value.granted_by, value.patient, time_ms)


def _permitting_only(value: Consent, parties: tuple[bytes, ...]) -> Consent:
    """Return a copy of a consent in which the permits that name none of the parties have expired."""
    expired = consent.without_permits(value).provisions
    provisions = [
        one if any(party in (one.actors or ()) for party in parties) else other
        for one, other in zip(value.provisions, expired, strict=True)
    ]
    return msgspec.structs.replace(value, provisions=provisions)


# --- handlers -------------------------------------------------------------------------------------------------------


def _grant(body: GrantConsent, context: OperationContext) -> None:
    vital_status.require_living(context, body.patient)
    personal = [
        (one.effect, actor)
        for one in body.provisions
        for actor in one.actors or ()
        if _is_personal(actor, body.patient, context)
    ]
    may_share = not any(effect == PERMIT for effect, _ in personal) or _may_share(body.patient, context)
    consent.grant(body, context, [actor for _, actor in personal])
    if not may_share:
        raise Refused("consent.relative_not_allowed", body.patient.hex())


def _is_personal(actor: bytes, patient: bytes, context: OperationContext) -> bool:
    """Return whether an actor is another patient, a guest whom a representative invited, or a foreign party."""
    known = identity.IDENTITIES.get(context.state, actor)
    if known is None or actor == patient:
        return False
    is_senders_guest = known.kind == identity.GUEST and known.sponsor == context.sender != patient
    return known.kind == identity.PATIENT or is_senders_guest or bool(foreign.actors(context.state, actor))


def _may_share(patient: bytes, context: OperationContext) -> bool:
    """Return whether the sender may permit relatives and guests.

    Anyone who may do so can read through them, so delegates and blocked guardians may not.
    """
    capacity = representation.speaks_as(context, patient)
    if capacity != representation.GUARDIAN:
        return capacity == representation.PATIENT
    return not _is_blocked(context.state, context.sender, patient, context.time_ms)


def _is_blocked(state: StateReader, guardian: bytes, patient: bytes, time_ms: int) -> bool:
    return any(
        one.effect == DENY and guardian in (one.actors or ()) and time_ms < one.not_after
        for _, value in consent.consents_between(state, patient, guardian)
        if consent.stands(state, value)
        for one in value.provisions
    )


def _revoke(body: RevokeConsent, context: OperationContext) -> None:
    known = consent.CONSENTS.get(context.state, body.consent)
    if known is not None and any(one.effect == DENY for one in known.provisions):
        vital_status.require_living(context, known.patient)
    consent.revoke(body, context)


_HANDLERS: Final[Mapping[str, Callable[[Any, OperationContext], None]]] = {
    "consent.grant": _grant,
    "consent.revoke": _revoke,
}
CONSENT: Final = replace(
    consent.CONTRACT,
    operations=tuple(replace(one, handler=_HANDLERS[one.name]) for one in consent.CONTRACT.operations),
)
