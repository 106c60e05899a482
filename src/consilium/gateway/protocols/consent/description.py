"""Describe a consent in plain sentences for the person who signs it.

Ids appear in full, so that the terminal output can replace them with names.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.contracts.kernel.conditions import CONFIDENTIALITY, Condition
from consilium.contracts.kernel.purposes import PARENT
from consilium.ingest.consent.fhir_import import Draft

WITHOUT_END_MS: Final = 253_370_764_800_000
"""The start of the year 9999. Later end dates are shown as open-ended."""
PERSONAL_DENIAL: Final = (
    "This also applies at the institution that wrote a record, but not in a declared emergency."
)
OTHER_DENIAL: Final = (
    "Staff of the institution that wrote a record can still read it, unless you deny one of them by name."
)

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_DAY_MS: Final = 86_400_000
_PURPOSES: Final[Mapping[str, str]] = {
    "BTG": "emergencies in which they break the glass",
    "CLINTRCH": "clinical trials",
    "COC": "coordinating care",
    "COVERAGE": "questions of insurance cover",
    "ETREAT": "emergency treatment",
    "FAMRQT": "a request of the family",
    "HMARKT": "marketing",
    "HOPERAT": "running a hospital or practice",
    "HPAYMT": "payment",
    "HQUALIMP": "improving quality",
    "HRESCH": "research",
    "HSYSADMIN": "running computer systems",
    "PATRQT": "requests of the patient",
    "POPHLTH": "the health of a population",
    "PUBHLTH": "public health",
    "SYSDEV": "developing computer systems",
    "TRAIN": "training staff",
    "TREAT": "treatment",
}
_LEVELS: Final = ("unrestricted", "low", "moderate", "normal", "restricted", "very restricted")
"""The confidentiality levels, in the order of their codes."""


def sentences(draft: Draft, classes: ClassMap, references: Mapping[bytes, str] | None = None) -> list[str]:
    """Return a sentence for each provision. `references` maps condition tags to the references that they hash."""
    conditions = {condition.provision: condition for condition in draft.conditions}
    possessive = "your" if draft.patient == draft.performer else f"{draft.patient.hex()}'s"
    descriptions = []
    for index, provision in enumerate(draft.provisions):
        sentence = _rule_text(provision, classes, possessive)
        limits = list(_limits(conditions.get(index), provision, references or {}))
        if limits:
            sentence += f" This applies only to records {_join_with_and(limits)}."
        descriptions.append(f"But, as an exception: {sentence}" if provision.depth else sentence)
    return (
        [*descriptions, "Each recipient may pass on this permission once."]
        if draft.transferable
        else descriptions
    )


def purpose_words(code: str) -> str:
    """Describe a purpose in plain words. A code without its own text gets its parent's, followed by the code."""
    if code in _PURPOSES:
        return _PURPOSES[code]
    return f"{purpose_words(PARENT[code])} ({code})" if code in PARENT else code


def _rule_text(provision: Provision, classes: ClassMap, possessive: str) -> str:
    actors_text = (
        "everybody"
        if provision.actors is None
        else _join_with_and([actor_id.hex() for actor_id in provision.actors])
    )
    purposes = "any purpose"
    if provision.purposes is not None:
        purposes = _join_with_and([purpose_words(purpose) for purpose in provision.purposes])
    end_text = "without end, until it is revoked"
    if provision.not_after < WITHOUT_END_MS:
        end_text = f"until {_end_text(provision.not_after)}"
    start_text = f"from {_time_text(provision.not_before)} " if provision.not_before else ""
    records_text = _records_text(provision, classes, possessive)
    subject_and_verb = (
        f"{actors_text} may read" if provision.effect == "permit" else f"{actors_text} may not read"
    )
    if provision.effect == "deny" and provision.actors is None:
        subject_and_verb = "nobody may read"
    return f"{subject_and_verb} {records_text} for {purposes}, {start_text}{end_text}."


def _records_text(provision: Provision, classes: ClassMap, possessive: str) -> str:
    if provision.compartments is None:
        return f"all {possessive} records, the sensitive ones too,"
    codes = [classes.class_of(compartment) for compartment in provision.compartments]
    names = _join_with_and([NAMES.get(-1 if code is None else code, "unknown") for code in codes])
    exclusion_text = ", and no sensitive ones," if codes == [GENERAL] and provision.effect == "permit" else ""
    return f"{possessive} {names} records{exclusion_text}"


def _limits(
    condition: Condition | None, provision: Provision, references: Mapping[bytes, str]
) -> Iterator[str]:
    if condition is None:
        return

    def references_text(tags: Sequence[bytes]) -> str:
        return _join_with_or([references.get(tag, tag.hex()) for tag in tags])

    if condition.resource_types is not None:
        yield f"of the type {_join_with_or(condition.resource_types)}"
    if condition.instances is not None:
        yield f"that are {references_text(condition.instances)}"
    if condition.authors is not None:
        yield f"written by {references_text(condition.authors)}"
    if condition.institutions is not None:
        yield f"recorded by {_join_with_or([institution.hex() for institution in condition.institutions])}"
    if condition.related is not None:
        yield f"that are {references_text(condition.related)} or belong to it"
    if condition.labels is not None:
        yield f"with the label {_join_with_or(condition.labels)}"
    if condition.level_max is not None:
        yield f"with confidentiality {_LEVELS[condition.level_max]} ({CONFIDENTIALITY[condition.level_max]}) or lower"
    if condition.level_min is not None:
        yield f"with confidentiality {_LEVELS[condition.level_min]} ({CONFIDENTIALITY[condition.level_min]}) or higher"
    if condition.period_start_ms is not None:
        yield f"from {_time_text(condition.period_start_ms)} on"
    if condition.period_end_ms is not None:
        yield f"from no later than {_end_text(condition.period_end_ms)}"


def _time_text(time_ms: int) -> str:
    """Format a time in UTC, as a date alone if it is midnight."""
    moment = _EPOCH + timedelta(milliseconds=min(time_ms, WITHOUT_END_MS))
    return (
        moment.date().isoformat()
        if time_ms % _DAY_MS == 0
        else f"{moment.isoformat(' ', 'minutes')[:16]} UTC"
    )


def _end_text(time_ms: int) -> str:
    """Format an exclusive end time. Midnight is shown as the end of the previous day."""
    return f"the end of {_time_text(time_ms - _DAY_MS)}" if time_ms % _DAY_MS == 0 else _time_text(time_ms)


def _join_with_and(words: Sequence[str]) -> str:
    return " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)


def _join_with_or(words: Sequence[str]) -> str:
    return " or ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)
