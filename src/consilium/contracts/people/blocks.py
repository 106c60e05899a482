"""Determine what a patient's denials mean for one of the patient's representatives.

For example, Ada denies her guardian all records. That is a *block*, which suspends his powers
(`representation.powers_of`). If she denies him only research, or only a sensitive category, he keeps his powers.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.kernel.consents import DENY, EVERYBODY, Consent, Provision, consents_between
from consilium.contracts.kernel.purposes import covers
from consilium.contracts.people import identity
from consilium.ledger.state import StateReader

REPRESENTATIVE_PURPOSE: Final = "PATRQT"
"""The purpose code (patient request) with which a patient or representative reads."""


def is_blocked(state: StateReader, person: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether the patient has signed a denial that names this person and closes the general records to them."""
    # A consent is indexed only under EVERYBODY if one of its provisions names no actor.
    return any(
        _blocks(state, consent, person, time_ms)
        for actor in (person, EVERYBODY)
        for _, consent in consents_between(state, patient, actor)
        if consent.granted_by == patient and consent.revoked_ms is None
    )


def binds(state: StateReader, consent: Consent, guardian: bytes) -> bool:
    """Return whether a consent's denials apply to a guardian. They do not if another private person, such as the other
    parent, signed them.
    """
    if consent.granted_by in (consent.patient, guardian):
        return True
    grantor = identity.IDENTITIES.get(state, consent.granted_by)
    return grantor is not None and grantor.kind == identity.INSTITUTION


def restricts(consent: Consent, person: bytes, time_ms: int) -> bool:
    """Return whether a consent denies this person, by name, anything that a representative might read now or later."""
    return any(
        provision.effect == DENY
        and person in (provision.actors or ())
        and time_ms < provision.not_after
        and any(
            covers(purpose, REPRESENTATIVE_PURPOSE) or covers(REPRESENTATIVE_PURPOSE, purpose)
            for purpose in provision.purposes or (REPRESENTATIVE_PURPOSE,)
        )
        for provision in consent.provisions
    )


def _blocks(state: StateReader, consent: Consent, person: bytes, time_ms: int) -> bool:
    """Return whether a denial wins among the provisions that cover all of this person's general reads."""
    provisions = [
        provision
        for provision in consent.provisions
        if _covers_general_reads(state, provision, person, time_ms)
    ]
    deepest = max((provision.depth for provision in provisions), default=None)
    return any(provision.effect == DENY and provision.depth == deepest for provision in provisions)


def _covers_general_reads(state: StateReader, provision: Provision, person: bytes, time_ms: int) -> bool:
    return (
        person in (provision.actors or ())
        and not provision.conditional
        and provision.not_before <= time_ms < provision.not_after
        and (
            provision.purposes is None
            or any(covers(purpose, REPRESENTATIVE_PURPOSE) for purpose in provision.purposes)
        )
        and (
            provision.compartments is None
            or any(is_general(state, compartment_id) for compartment_id in provision.compartments)
        )
    )
