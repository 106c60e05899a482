"""Decide where a patient's denial of a named person holds inside the institution that wrote the records.

An institution reads its own records without a ledger decision, so its node and its gateways apply this rule. A denial
of a team, an institution or everybody does not count, because an institution must be able to use its own records.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from consilium.contracts.access import consent
from consilium.contracts.access.decision import Question, decide, opinion_of
from consilium.contracts.access.facts import Facts, gather
from consilium.contracts.records import records
from consilium.ledger.state import StateReader

OVERRIDING_BASES: Final = ("break-glass", "legal-mandate")
"""The bases that precede a denial in the decision table."""
_ANY_COMPARTMENT: Final = bytes(16)


def denied_compartments(
    state: StateReader, reader: bytes, patient: bytes, purpose: str, time_ms: int
) -> frozenset[bytes]:
    """Return the compartments that the patient has denied to this person by name.

    The author may not have a denial's encrypted conditions, so a conditional denial covers its whole compartments.
    """
    denials = _denials(state, reader, patient)
    known = records.PATIENTS.get(state, patient) if denials else None
    if known is None:
        return frozenset()
    return _denied(
        denials, gather(state, reader, patient, time_ms), reader, known.compartments, purpose, time_ms
    )


def is_denied_without_chart(
    state: StateReader, reader: bytes, patient: bytes, purpose: str, time_ms: int
) -> bool:
    """Return whether a patient who has no compartments has denied everything to this person by name.

    Applications can hold data about such a patient, such as their insurance claims.
    """
    denials = _denials(state, reader, patient)
    if not denials or records.PATIENTS.get(state, patient) is not None:
        return False
    facts = gather(state, reader, patient, time_ms)
    return bool(_denied(denials, facts, reader, (_ANY_COMPARTMENT,), purpose, time_ms))


def _denials(state: StateReader, reader: bytes, patient: bytes) -> list[consent.Consent]:
    return [
        _naming(one, reader)
        for _, one in consent.consents_between(state, patient, reader)
        if any(_denies_by_name(provision, reader) for provision in one.provisions)
        and consent.stands(state, one)
    ]


def _denied(
    denials: Sequence[consent.Consent],
    facts: Facts,
    reader: bytes,
    compartments: Sequence[bytes],
    purpose: str,
    time_ms: int,
) -> frozenset[bytes]:
    denied = []
    for compartment in compartments:
        # Neither a denial nor an overriding basis depends on whether the compartment is the general one.
        question = Question(facts, compartment, False, purpose, time_ms)
        personal = replace(question, facts=replace(facts, parties=(reader,)))
        is_denied = any(opinion_of(one, personal).may_deny for one in denials)
        if is_denied and decide(question).basis not in OVERRIDING_BASES:
            denied.append(compartment)
    return frozenset(denied)


def _denies_by_name(provision: consent.Provision, reader: bytes) -> bool:
    return provision.effect == consent.DENY and reader in (provision.actors or ())


def _naming(whole: consent.Consent, reader: bytes) -> consent.Consent:
    """Return a consent without the denials that do not name the reader."""
    kept = [one for one in whole.provisions if one.effect != consent.DENY or _denies_by_name(one, reader)]
    return msgspec.structs.replace(whole, provisions=kept)
