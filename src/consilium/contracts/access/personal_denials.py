"""Decide where a patient's denial of a named person holds inside the institution that wrote the records.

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
from consilium.contracts.records import records
from consilium.ledger.state import StateReader

OVERRIDING_BASES: Final = ("break-glass", "legal-mandate")
"""The bases that precede a denial in the decision table."""
NO_CHART: Final = bytes(16)
"""A placeholder for the compartments of a patient who has none. Only a denial of everything covers it."""


def denied_compartments(
    state: StateReader,
    reader: bytes,
    patient: bytes,
    purpose: str,
    time_ms: int,
    *,
    even_without_chart: bool = False,
) -> frozenset[bytes]:
    """Return the compartments that the patient has denied to this person by name.

    The author may not have a denial's encrypted conditions, so a conditional denial covers its whole compartments.
    With `even_without_chart`, the result can be `NO_CHART`, because applications hold data about such patients too.
    """
    denials = [
        _naming(one, reader)
        for _, one in consent.consents_between(state, patient, reader)
        if any(_denies_by_name(provision, reader) for provision in one.provisions)
        and consent.stands(state, one)
    ]
    if not denials:
        return frozenset()
    known = records.PATIENTS.get(state, patient)
    if known is None and not even_without_chart:
        return frozenset()
    facts = gather(state, reader, patient, time_ms)
    denied = []
    for compartment in (NO_CHART,) if known is None else known.compartments:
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
