"""Determine which compartments a patient has denied to a named person at the institution that wrote the records.

An institution reads its own records without a ledger decision, so its node and its gateways apply this rule. A denial
of a team, an institution or everybody does not count, because an institution must be able to use its own records.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec

from consilium.contracts.access import consent
from consilium.contracts.access.decision import Question, decide, opinion_of
from consilium.contracts.access.facts import gather
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger.state import StateReader

OVERRIDING_BASES: Final = ("break-glass", "legal-mandate")
"""The grounds for access that override a patient's denial, because the access decision checks them first."""
NO_CHART: Final = bytes(16)
"""A placeholder for the compartments of a patient who has none. Only a denial of everything covers it."""


def has_personal_denials(reader: bytes, state: StateReader) -> bool:
    """Return whether a denial that names this reader also covers the records of the reader's own institution.

    It does not if the reader is an institution. For example, a blocked hospital's gateway reads as the hospital, and
    must still pass the hospital's own critical results to its staff.
    """
    reader_identity = identity.IDENTITIES.get(state, reader)
    return reader_identity is None or reader_identity.kind != identity.INSTITUTION


def denials_naming(state: StateReader, reader: bytes, patient: bytes) -> list[consent.Consent]:
    """Return the patient's consents in force that deny this person something by name."""
    # A consent is indexed only under EVERYBODY if one of its provisions names no actor.
    return [
        denial
        for actor in (reader, consent.EVERYBODY)
        for _, denial in consent.consents_between(state, patient, actor)
        if any(_denies_by_name(provision, reader) for provision in denial.provisions)
        and consent.stands(state, denial)
    ]


def denied_compartments(
    state: StateReader,
    reader: bytes,
    patient: bytes,
    purpose: str,
    time_ms: int,
    *,
    even_without_chart: bool = False,
) -> frozenset[bytes]:
    """Return the compartments in which the reader may not even read their own institution's records.

    These are a person's `blocked_compartments`. An institution has none.
    """
    blocked_ids = blocked_compartments(
        state, reader, patient, purpose, time_ms, even_without_chart=even_without_chart
    )
    return blocked_ids if blocked_ids and has_personal_denials(reader, state) else frozenset()


def blocked_compartments(
    state: StateReader,
    reader: bytes,
    patient: bytes,
    purpose: str,
    time_ms: int,
    *,
    even_without_chart: bool = False,
) -> frozenset[bytes]:
    """Return the compartments that the patient has denied to this person or institution by name.

    The author may not have a denial's encrypted conditions, so a conditional denial covers its whole compartments.
    With `even_without_chart`, the result can be `NO_CHART`, because applications hold data about such patients too.
    """
    denials = [
        _keep_personal_denials(
            denial if consent.opens(state, denial) else consent.without_permits(denial), reader
        )
        for denial in denials_naming(state, reader, patient)
    ]
    if not denials:
        return frozenset()
    patient_entry = records.PATIENTS.get(state, patient)
    if patient_entry is None and not even_without_chart:
        return frozenset()
    facts = gather(state, reader, patient, time_ms)
    denied_ids = []
    for compartment_id in (NO_CHART,) if patient_entry is None else patient_entry.compartments:
        # Neither a denial nor an overriding basis depends on whether the compartment is the general one.
        access_query = Question(facts, compartment_id, False, purpose, time_ms)
        personal_query = replace(access_query, facts=replace(facts, parties=(reader,)))
        is_denied = any(opinion_of(denial, personal_query).may_deny for denial in denials)
        if is_denied and decide(access_query).basis not in OVERRIDING_BASES:
            denied_ids.append(compartment_id)
    return frozenset(denied_ids)


def _denies_by_name(provision: consent.Provision, reader: bytes) -> bool:
    return provision.effect == consent.DENY and reader in (provision.actors or ())


def _keep_personal_denials(full_consent: consent.Consent, reader: bytes) -> consent.Consent:
    """Return a copy of a consent from which the denials that do not name this reader are removed."""
    provisions = [
        provision
        for provision in full_consent.provisions
        if provision.effect != consent.DENY or _denies_by_name(provision, reader)
    ]
    return msgspec.structs.replace(full_consent, provisions=provisions)
