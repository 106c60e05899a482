"""Evaluate whether a reader may read one compartment of a patient, for a purpose, at a given time.

`decision_table.json` defines the policy: the first row whose condition holds decides. This module implements the
conditions. `decide` is a pure function of the facts from `facts.gather`.

The contract evaluates without the record and the encrypted conditions, so a consent whose effect depends on the
record is *open*. A possible permit allows, only a certain denial denies, and the ruling lists the conditions
(*obligations*) still to be checked. A custodian then evaluates the same table with the record and the decrypted
conditions, which leaves nothing open.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from importlib import resources
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.contracts.access.consent import (
    DENY,
    Consent,
    Provision,
)
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.contracts.access.facts import (
    Facts,
    gather,
)
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.conditions import (
    Conditions,
    RecordFacts,
    Truth,
    meets,
)
from consilium.contracts.kernel.purposes import (
    covers,
    with_ancestors,
)
from consilium.contracts.people.blocks import REPRESENTATIVE_PURPOSE as REPRESENTATIVE_PURPOSE
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext

BASIS_CHARS_MAX: Final = 16
TABLE_VERSION: Final = 5
CONSENTS_WEIGHED_MAX: Final = 4_096
"""The limit on consent evaluations per transaction, counted once per compartment, which bounds every node's work."""
OBLIGATIONS_MAX: Final = 64
"""The maximum number of encrypted conditions in one verdict. A reader's consents may have more."""


class Row(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One row of the decision table: the verdict and basis that apply if the condition holds."""

    condition: str
    allow: bool
    basis: Annotated[str, msgspec.Meta(min_length=1, max_length=BASIS_CHARS_MAX)]


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The decision table as stored in its JSON file."""

    version: int
    rows: tuple[Row, ...]


@dataclass(frozen=True, slots=True)
class Question:
    """The input to one access evaluation: a compartment, a purpose and a block time in milliseconds.

    `general` says whether the compartment is the general one. Only custodians supply `record` and `conditions`
    (keyed by digest).
    """

    facts: Facts
    compartment: bytes
    general: bool
    purpose: str
    time_ms: int
    record: RecordFacts | None = None
    conditions: Mapping[bytes, Conditions] | None = None
    opinions: list[Opinion] = field(default_factory=list, init=False, repr=False, compare=False)
    """Each consent's effect on this question, in order, computed on first use."""


class Match(NamedTuple):
    """The result of a condition that holds: the id that supports it, if any, and its exclusive end time (None if
    unlimited).
    """

    ground: bytes | None = None
    until_ms: int | None = None


@dataclass(frozen=True, slots=True)
class Ruling:
    """The result of one access evaluation. `ground` is the id of the deciding consent, mandate, emergency or
    relationship.

    `until_ms` is None if only the release window limits it. `obligations` are the digests of the encrypted
    conditions to check per record.
    """

    allow: bool
    basis: str
    ground: bytes | None
    until_ms: int | None
    obligations: tuple[bytes, ...] = ()


class Opinion(NamedTuple):
    """The possible effects of one consent on an access request: a denial, a permit until a given time, or no effect.

    If several effects are possible, the outcome depends on the individual record.
    """

    may_deny: bool
    permits_until_ms: int | None
    may_be_silent: bool

    @property
    def is_open(self) -> bool:
        """Whether the effect depends on the individual record."""
        return self.may_deny + (self.permits_until_ms is not None) + self.may_be_silent > 1

    @property
    def denies(self) -> bool:
        """Whether the consent certainly denies access."""
        return self.may_deny and not self.is_open


def opinion_of(consent: Consent, question: Question) -> Opinion:
    """Evaluate one consent. The deepest matching provisions decide, and at equal depth a denial wins."""
    may_deny = False
    until_ms: int | None = None
    for depth in sorted({provision.depth for provision in consent.provisions}, reverse=True):
        provision_matches = [
            (_matches(consent, index, provision, question), provision)
            for index, provision in enumerate(consent.provisions)
            if provision.depth == depth
        ]
        applicable_provisions = [
            (match_result, provision)
            for match_result, provision in provision_matches
            if match_result != Truth.NO
        ]
        denial_matches = [
            match_result for match_result, provision in applicable_provisions if provision.effect == DENY
        ]
        if Truth.YES in denial_matches:
            return Opinion(True, until_ms, False)
        may_deny = may_deny or bool(denial_matches)
        permit_ends_ms = [
            provision.not_after for _, provision in applicable_provisions if provision.effect != DENY
        ]
        if permit_ends_ms:
            until_ms = max(*permit_ends_ms, until_ms or 0)
        if any(match_result == Truth.YES for match_result, _ in applicable_provisions):
            return Opinion(may_deny, until_ms, False)
    return Opinion(may_deny, until_ms, True)


def _matches(consent: Consent, provision_index: int, provision: Provision, question: Question) -> Truth:
    facts = question.facts
    is_applicable = (
        provision.not_before <= question.time_ms < provision.not_after
        and (provision.actors is None or any(actor in facts.parties for actor in provision.actors))
        and (provision.compartments is None or question.compartment in provision.compartments)
        and (
            provision.purposes is None
            or any(purpose in provision.purposes for purpose in with_ancestors(question.purpose))
        )
    )
    if not is_applicable:
        return Truth.NO
    if not provision.conditional:
        return Truth.YES
    if question.record is None:
        return Truth.MAYBE
    condition_result = _meets(consent, provision_index, question, question.record)
    if condition_result == Truth.MAYBE:
        # If the header leaves the condition undetermined, a denial applies and a permit does not.
        return Truth.YES if provision.effect == DENY else Truth.NO
    return condition_result


def _meets(consent: Consent, provision_index: int, question: Question, record: RecordFacts) -> Truth:
    decrypted_conditions = (question.conditions or {}).get(consent.obligations or b"")
    # A delegated consent inherits the conditions of its parent's single provision.
    condition = decrypted_conditions.of(provision_index) if decrypted_conditions is not None else None
    return Truth.MAYBE if condition is None else meets(condition, record)


# --- the conditions of the table ------------------------------------------------------------------------------------


def _erased(question: Question) -> Match | None:
    """Match if the patient was erased."""
    return Match() if question.facts.erased else None


def _suspended(question: Question) -> Match | None:
    """Match if the reader, its employer or the patient is suspended."""
    return None if question.facts.is_in_good_standing else Match()


def _unlicensed(question: Question) -> Match | None:
    """Match if the reader had a licence and every licence is revoked or expired (from protocol version 5)."""
    return Match() if question.facts.unlicensed else None


def _emergency_deny(question: Question) -> Match | None:
    """Match if the patient refuses emergency access and the purpose is `ETREAT` or one of its descendants."""
    is_refused = question.facts.emergency_deny and covers(EMERGENCY_PURPOSE, question.purpose)
    return Match() if is_refused else None


def _legal_mandate(question: Question) -> Match | None:
    """Match if a legal mandate for the reader or its employer covers this compartment and purpose.

    The mandate's issuer must still be an active authority.
    """
    matches = [
        Match(mandate_id, mandate.not_after)
        for mandate_id, mandate in question.facts.mandates
        if mandate.withdrawn_ms is None
        and mandate.not_before <= question.time_ms < mandate.not_after
        and (mandate.compartments is None or question.compartment in mandate.compartments)
        and any(covers(purpose, question.purpose) for purpose in mandate.purposes)
    ]
    return _longest(matches)


def _break_glass(question: Question) -> Match | None:
    """Match if the reader has an active emergency and a valid licence, and the purpose is `ETREAT` or a descendant."""
    if not covers(EMERGENCY_PURPOSE, question.purpose):
        return None
    return _longest(
        [
            Match(emergency_id, emergency.not_after)
            for emergency_id, emergency in question.facts.glasses
            if emergency.declared_ms <= question.time_ms < emergency.not_after
        ]
    )


def _opinions(question: Question) -> list[Opinion]:
    if not question.opinions:
        question.opinions.extend(opinion_of(consent, question) for _, consent in question.facts.consents)
    return question.opinions


def _matching_deny(question: Question) -> Match | None:
    """Match if a consent denies access regardless of the individual record."""
    for (consent_id, _), opinion in zip(question.facts.consents, _opinions(question), strict=True):
        if opinion.denies:
            return Match(consent_id)
    return None


def _executor(question: Question) -> Match | None:
    """Match if the patient has died and the reader is their executor (from protocol version 6).

    The patient's choice must cover this compartment and time, and the purpose must be `PATRQT` or a descendant.
    """
    if question.facts.executor is None or not covers(REPRESENTATIVE_PURPOSE, question.purpose):
        return None
    choice, until_ms = question.facts.executor
    is_chosen = choice.compartments is None or question.compartment in choice.compartments
    return Match(None, until_ms) if is_chosen else None


def _deceased(question: Question) -> Match | None:
    """Match if the reader is not the patient, and the death of either one is in effect (from protocol version 6)."""
    death_ms = question.facts.death_ms
    return Match() if death_ms is not None and death_ms <= question.time_ms else None


def _matching_permit(question: Question) -> Match | None:
    """Match if a consent permits access, or may permit it depending on the record.

    If several do, the one that ends last is used, and the first among equals.
    """
    return _longest(
        [
            Match(consent_id, opinion.permits_until_ms)
            for (consent_id, _), opinion in zip(question.facts.consents, _opinions(question), strict=True)
            if opinion.permits_until_ms is not None
        ]
    )


def _representative(question: Question) -> Match | None:
    """Match if the reader is the patient (any category) or a guardian (general category only).

    The purpose must be `PATRQT` or one of its descendants.
    """
    facts = question.facts
    if not covers(REPRESENTATIVE_PURPOSE, question.purpose):
        return None
    if facts.is_patient:
        return Match()
    if facts.lease_ms is not None and question.general and question.time_ms < facts.lease_ms:
        return Match(None, facts.lease_ms)
    return None


def _network_policy(question: Question) -> Match | None:
    """Match if the network's default policy allows access through an active, attested treatment relationship.

    The category must be general, the policy must cover the purpose, and the patient must not have opted out.
    """
    facts = question.facts
    is_covered = question.general and not facts.opt_out
    if not is_covered or not any(
        covers(policy_purpose, question.purpose) for policy_purpose in facts.policy_purposes
    ):
        return None
    return _longest(
        [
            Match(relationship_id, relationship.not_after)
            for relationship_id, relationship in facts.relationships
            if relationship.ended_ms is None
            and relationship.begun_ms <= question.time_ms < relationship.not_after
            and (relationship.practitioners is None or facts.reader in relationship.practitioners)
        ]
    )


def _always(_: Question) -> Match | None:
    """Match every request. The last row of the decision table uses this condition."""
    return Match()


def _longest(matches: Sequence[Match]) -> Match | None:
    return max(matches, key=lambda match: match.until_ms or 0) if matches else None


CONDITIONS: Final[Mapping[str, Callable[[Question], Match | None]]] = {
    "erased": _erased,
    "suspended": _suspended,
    "unlicensed": _unlicensed,
    "emergency_deny": _emergency_deny,
    "legal_mandate": _legal_mandate,
    "break_glass": _break_glass,
    "matching_deny": _matching_deny,
    "executor": _executor,
    "deceased": _deceased,
    "matching_permit": _matching_permit,
    "representative": _representative,
    "network_policy": _network_policy,
    "otherwise": _always,
}
ENDED_BY_DEATH: Final = ("matching_permit", "representative", "network_policy")
"""The rows of the decision table whose permission to read ends when the patient's attested death takes effect."""
AFTER_DENIALS: Final = ("executor", *ENDED_BY_DEATH)
"""The rows of the decision table that follow the row for denials. Access that they allow remains subject to the
consents' encrypted conditions.
"""


def _load_table() -> Table:
    raw = resources.files("consilium.contracts.access").joinpath("decision_table.json").read_bytes()
    table = msgspec.json.decode(raw, type=Table)
    condition_names = [row.condition for row in table.rows]
    if (
        table.version != TABLE_VERSION
        or sorted(condition_names) != sorted(CONDITIONS)
        or condition_names[-1] != "otherwise"
    ):
        raise ValueError("the decision table does not match this program's version and conditions")
    return table


TABLE: Final = _load_table()


def decide_all(questions: Sequence[Question]) -> Ruling:
    """Combine the rulings on several compartments: the first denial, or else the first allow with the earliest end."""
    return _combine_rulings([decide(question) for question in questions])


def _combine_rulings(rulings: Sequence[Ruling]) -> Ruling:
    for ruling in rulings:
        if not ruling.allow:
            return ruling
    ends_ms = [ruling.until_ms for ruling in rulings if ruling.until_ms is not None]
    obligations = tuple(dict.fromkeys(digest for ruling in rulings for digest in ruling.obligations))
    return replace(rulings[0], until_ms=min(ends_ms) if ends_ms else None, obligations=obligations)


class Weighing:
    """Evaluates one access request, caching the ruling per compartment and limiting the number of consents
    evaluated."""

    def __init__(self, context: OperationContext) -> None:
        self._rulings: dict[bytes, Ruling] = {}
        self._facts: dict[bytes, Facts] = {}
        self._context = context

    def facts(self, patient: bytes) -> Facts:
        """Return the cached inputs of an access decision for the sender and a patient, such as their consents, mandates
        and emergencies.

        Raises Refused `transaction.too_heavy`.
        """
        patient_facts = self._facts.get(patient)
        if patient_facts is None:
            context = self._context
            patient_facts = self._facts[patient] = gather(
                context.state, context.sender, patient, context.time_ms
            )
            context.charge(weights.FACT * patient_facts.count)
        return patient_facts

    def decide_all(self, questions: Sequence[Question]) -> Ruling:
        """Combine the rulings on several compartments.

        Raises Refused `access.too_many_consents` or `access.too_many_conditions`.
        """
        ruling = _combine_rulings([self._decide(question) for question in questions])
        if len(ruling.obligations) > OBLIGATIONS_MAX:
            raise Refused(
                "access.too_many_conditions",
                f"the limit is {OBLIGATIONS_MAX} conditional consents per verdict",
            )
        return ruling

    def _decide(self, question: Question) -> Ruling:
        ruling = self._rulings.get(question.compartment)
        if ruling is None:
            self._context.charge(weights.CONSENT * len(question.facts.consents))
            self._context.weighed += len(question.facts.consents)
            if self._context.weighed > CONSENTS_WEIGHED_MAX:
                raise Refused(
                    "access.too_many_consents",
                    f"the limit is {CONSENTS_WEIGHED_MAX} consent evaluations per transaction",
                )
            ruling = self._rulings[question.compartment] = decide(question)
        return ruling


def decide(question: Question) -> Ruling:
    """Return the ruling of the first decision table row whose condition holds."""
    for row in TABLE.rows:
        match = CONDITIONS[row.condition](question)
        if match is not None:
            obligations = _obligations(question) if row.condition in AFTER_DENIALS else ()
            until_ms, death_ms = match.until_ms, question.facts.death_ms
            if death_ms is not None and row.condition in ENDED_BY_DEATH:
                until_ms = min(death_ms, until_ms or death_ms)
            return Ruling(row.allow, row.basis, match.ground, until_ms, obligations)
    raise LookupError("no row of the decision table matched, although the last must always match")


def _obligations(question: Question) -> tuple[bytes, ...]:
    """Return the digests of the encrypted conditions on which the consents' effects depend."""
    digests = [
        consent.obligations
        for (_, consent), opinion in zip(question.facts.consents, _opinions(question), strict=True)
        if consent.obligations is not None and opinion.is_open
    ]
    return tuple(dict.fromkeys(digests))
