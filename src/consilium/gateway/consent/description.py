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
from consilium.gateway.consent.fhir_import import Draft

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
    conditions = {one.provision: one for one in draft.conditions}
    whose = "your" if draft.patient == draft.performer else f"{draft.patient.hex()}'s"
    found = []
    for place, provision in enumerate(draft.provisions):
        told = _rule(provision, classes, whose)
        limits = list(_limits(conditions.get(place), provision, references or {}))
        if limits:
            told += f" This applies only to records {_and(limits)}."
        found.append(f"But, as an exception: {told}" if provision.depth else told)
    return [*found, "Each recipient may pass on this permission once."] if draft.transferable else found


def purpose_words(code: str) -> str:
    """Describe a purpose in plain words. A code without its own text gets its parent's, followed by the code."""
    if code in _PURPOSES:
        return _PURPOSES[code]
    return f"{purpose_words(PARENT[code])} ({code})" if code in PARENT else code


def _rule(provision: Provision, classes: ClassMap, whose: str) -> str:
    who = "everybody" if provision.actors is None else _and([one.hex() for one in provision.actors])
    purposes = "any purpose"
    if provision.purposes is not None:
        purposes = _and([purpose_words(one) for one in provision.purposes])
    until = "without end, until it is revoked"
    if provision.not_after < WITHOUT_END_MS:
        until = f"until {_end(provision.not_after)}"
    start = f"from {_when(provision.not_before)} " if provision.not_before else ""
    what = _what(provision, classes, whose)
    verb = f"{who} may read" if provision.effect == "permit" else f"{who} may not read"
    if provision.effect == "deny" and provision.actors is None:
        verb = "nobody may read"
    return f"{verb} {what} for {purposes}, {start}{until}."


def _what(provision: Provision, classes: ClassMap, whose: str) -> str:
    if provision.compartments is None:
        return f"all {whose} records, the sensitive ones too,"
    codes = [classes.class_of(one) for one in provision.compartments]
    names = _and([NAMES.get(-1 if code is None else code, "unknown") for code in codes])
    closed = ", and no sensitive ones," if codes == [GENERAL] and provision.effect == "permit" else ""
    return f"{whose} {names} records{closed}"


def _limits(
    condition: Condition | None, provision: Provision, references: Mapping[bytes, str]
) -> Iterator[str]:
    if condition is None:
        return

    def named(tags: Sequence[bytes]) -> str:
        return _or([references.get(one, one.hex()) for one in tags])

    if condition.resource_types is not None:
        yield f"of the type {_or(condition.resource_types)}"
    if condition.instances is not None:
        yield f"that are {named(condition.instances)}"
    if condition.authors is not None:
        yield f"written by {named(condition.authors)}"
    if condition.institutions is not None:
        yield f"recorded by {_or([one.hex() for one in condition.institutions])}"
    if condition.related is not None:
        yield f"that are {named(condition.related)} or belong to it"
    if condition.labels is not None:
        yield f"with the label {_or(condition.labels)}"
    if condition.level_max is not None:
        yield f"with confidentiality {_LEVELS[condition.level_max]} ({CONFIDENTIALITY[condition.level_max]}) or lower"
    if condition.level_min is not None:
        yield f"with confidentiality {_LEVELS[condition.level_min]} ({CONFIDENTIALITY[condition.level_min]}) or higher"
    if condition.period_start_ms is not None:
        yield f"from {_when(condition.period_start_ms)} on"
    if condition.period_end_ms is not None:
        yield f"from no later than {_end(condition.period_end_ms)}"


def _when(time_ms: int) -> str:
    """Format a time in UTC, as a date alone if it is midnight."""
    moment = _EPOCH + timedelta(milliseconds=min(time_ms, WITHOUT_END_MS))
    return (
        moment.date().isoformat()
        if time_ms % _DAY_MS == 0
        else f"{moment.isoformat(' ', 'minutes')[:16]} UTC"
    )


def _end(time_ms: int) -> str:
    """Format an exclusive end time. Midnight is shown as the end of the previous day."""
    return f"the end of {_when(time_ms - _DAY_MS)}" if time_ms % _DAY_MS == 0 else _when(time_ms)


def _and(words: Sequence[str]) -> str:
    return " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)


def _or(words: Sequence[str]) -> str:
    return " or ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)
