"""The consent rules of protocol version 7, under which a representative cannot exceed their own rights.

For example, a guardian cannot lift the patient's block, and cannot share a sensitive category with a relative or a link
of their own, even with a countersignature.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.access import consent, relatives
from consilium.contracts.access.consent import DENY, PERMIT, Consent, GrantConsent, Provision, RevokeConsent
from consilium.contracts.kernel.operation import amended
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import blocks, foreign, identity, representation
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def _grant(body: GrantConsent, context: OperationContext) -> None:
    """Execute `consent.grant` as in version 6, and keep a representative within their own rights."""
    relatives.grant(body, context)
    if context.sender == body.patient or not has_strict_powers(context.state, context.time_ms):
        return
    capacity = representation.speaks_as(context, body.patient)
    is_manager = capacity == representation.MANAGER
    if is_manager and blocks.is_blocked(context.state, context.sender, body.patient, context.time_ms):
        raise Refused("consent.not_the_patient", "the patient has blocked this institution")
    for provision in body.provisions:
        if provision.effect == PERMIT and _exceeds_own_rights(provision, capacity, context):
            raise Refused(
                "consent.relative_not_allowed",
                "a representative cannot pass on records that they may not read",
            )


def _exceeds_own_rights(provision: Provision, capacity: str | None, context: OperationContext) -> bool:
    """Return whether a permit lets the sender, a relative or a link read more than the sender may read."""
    state = context.state
    if capacity == representation.GUARDIAN and not consent.reaches_beyond_general(state, provision):
        return False
    return any(
        not _is_institution(state, actor) if actor == context.sender else _is_private_reader(state, actor)
        for actor in provision.actors or ()
    )


def _is_private_reader(state: StateReader, actor: bytes) -> bool:
    """Return whether an actor is a relative or the guest of a link."""
    actor_identity = identity.IDENTITIES.get(state, actor)
    if actor_identity is None or foreign.actors(state, actor):
        return False
    return actor_identity.kind in (identity.PATIENT, identity.GUEST)


def _is_institution(state: StateReader, actor: bytes) -> bool:
    actor_identity = identity.IDENTITIES.get(state, actor)
    return actor_identity is not None and actor_identity.kind == identity.INSTITUTION


def _revoke(body: RevokeConsent, context: OperationContext) -> None:
    stored_consent = consent.CONSENTS.get(context.state, body.consent)
    may_revoke = stored_consent is None or _may_revoke(stored_consent, context)
    relatives.revoke(body, context)
    if not may_revoke:
        raise Refused("consent.not_the_patient", body.consent.hex())


def _may_revoke(stored_consent: Consent, context: OperationContext) -> bool:
    """Return whether the sender passes the checks that this version adds to those of `consent.revoke`."""
    state, sender, patient = context.state, context.sender, stored_consent.patient
    if sender == patient or not has_strict_powers(state, context.time_ms):
        return True
    if sender == stored_consent.granted_by:
        # A blocked or former representative has no say even in the consents that they granted.
        is_delegation = stored_consent.parent is not None
        powers = representation.powers_of(state, sender, patient, context.time_ms)
        is_unblocked_institution = _is_institution(state, sender) and not powers.is_blocked
        return is_delegation or powers.capacity is not None or is_unblocked_institution
    if stored_consent.granted_by == patient:
        return all(provision.effect != DENY for provision in stored_consent.provisions)
    is_restricted = blocks.restricts(stored_consent, sender, context.time_ms)
    return not (is_restricted and blocks.binds(state, stored_consent, sender))


grant: Final = _grant
"""The public name of a handler whose own name `tests/released/frozen.json` records."""

CONSENT: Final = amended(relatives.CONSENT, {"consent.grant": _grant, "consent.revoke": _revoke})
