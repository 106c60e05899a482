"""The rules for allergies, duplicate therapy and interactions."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from consilium.formats.decision_support.cards import NAME_CHARS_MAX, Card, ChartRecord, Indicator, one_line
from consilium.formats.decision_support.chart import Allergy, Chart, Medication
from consilium.formats.decision_support.substances import DrugClass, Identified, Substance, display, words
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ATC, Concept, Truth, match

SOURCES_MAX: Final = 5
"""A card names at most this many records."""
_ATC_SUBSTANCE_CHARS: Final = 7
_CRITICAL: Final = re.compile(r"contraindicated|critical|high|major|serious|severe", re.IGNORECASE)
_MINOR: Final = re.compile(r"info|low|mild|minor", re.IGNORECASE)


class Comparison(NamedTuple):
    """Whether an allergy applies to a medication, and why. A cross-reaction is possible, and not expected."""

    truth: Truth
    reason: str = ""
    is_cross_reaction: bool = False


def compare(allergen: Identified, drug: Identified) -> Comparison:
    """Return whether an allergy to a substance or a class applies to a medication."""
    if shared := allergen.substances & drug.substances:
        return Comparison(Truth.YES, f"contains {_names(shared)}")
    applicable = allergen.named_classes.union(one for one in allergen.classes if one.shares_allergy)
    if classes := applicable & drug.classes:
        return Comparison(Truth.YES, f"belongs to the {_narrowest(classes)}")
    coded = [code for code in allergen.concept.codes if code.system]
    is_named = any(not drug.unknown_names.isdisjoint(words(name)) for name in allergen.concept.names)
    if not drug.is_complete:
        is_named |= any(not allergen.unknown_names.isdisjoint(words(name)) for name in drug.concept.names)
    if is_named or match((code for code in drug.concept.codes if code.system), coded) is Truth.YES:
        return Comparison(Truth.YES, "matches the allergy's name or code")
    related = {name for one in allergen.classes for name in one.cross_reacts}
    if classes := frozenset(one for one in drug.classes if one.name in related):
        return Comparison(Truth.YES, f"belongs to the {_narrowest(classes)}, which may cross-react", True)
    return Comparison(Truth.NO if allergen.is_complete and drug.is_complete else Truth.UNKNOWN)


def allergy_cards(chart: Chart, medication: Medication) -> Iterator[Card]:
    """Yield one card for all the allergies that apply to a medication."""
    compared = ((one, compare(one.allergen, medication.drug)) for one in chart.allergies)
    found = [(allergy, result) for allergy, result in compared if result.truth is Truth.YES]
    if not found:
        return
    found.sort(key=lambda pair: (pair[1].is_cross_reaction, not pair[0].is_certain))
    (allergy, result), name = found[0], medication.drug.name
    title = "Possible cross-reaction" if result.is_cross_reaction else "Allergy"
    if not allergy.is_certain:
        title = f"Unconfirmed {title.lower()}"
    paragraphs = (f"{name} {result.reason}. {describe(one)}" for one, result in found[:SOURCES_MAX])
    yield Card(
        "allergy",
        "critical" if allergy.is_certain and not result.is_cross_reaction else "warning",
        f"{title}: {one_line(name, 50)} ({allergy.allergen.name})",
        tuple(dict.fromkeys(paragraphs)),
        chart.rules.built_in("allergy check"),
        (*distinct(one.record for one, _ in found), *medication.records),
        medication.order,
    )


def describe(allergy: Allergy) -> str:
    """Return a sentence with an allergy's substance, criticality and reactions."""
    resource = allergy.record.resource
    reactions = values.parts(resource.get("reaction"))
    signs = [
        display(Concept.of(one), "") for each in reactions for one in values.parts(each.get("manifestation"))
    ]
    facts = {
        "type": "intolerance" if resource.get("type") == "intolerance" else "",
        "criticality": values.text(resource.get("criticality")),
        "reaction": ", ".join(filter(None, dict.fromkeys(signs))),
    }
    details = "".join(f"; {name}: {one_line(text, NAME_CHARS_MAX)}" for name, text in facts.items() if text)
    unconfirmed = "" if allergy.is_certain else " This record is not confirmed."
    return f"The chart records: {allergy.allergen.name}{details}.{unconfirmed}"


def duplicate_cards(chart: Chart, order: Medication, others: Sequence[Medication]) -> Iterator[Card]:
    """Yield one card for all the other medications with the same substance or of the same class."""
    found = [(other, reason) for other in others if (reason := _duplication(order.drug, other.drug))]
    if not found:
        return
    found.sort(key=lambda pair: not pair[0].is_certain)
    other, name = found[0][0], order.drug.name
    paragraphs = (f"{_taking(one)} {name} {reason}." for one, reason in found[:SOURCES_MAX])
    title = "Duplicate therapy" if other.is_certain else "Possible duplicate therapy"
    yield Card(
        "duplicate",
        "warning" if other.is_certain else "info",
        f"{title}: {one_line(name, 50)} and {other.drug.name}",
        tuple(dict.fromkeys(paragraphs)),
        chart.rules.built_in("duplicate therapy check"),
        distinct(record for one, _ in found for record in one.records),
        order.order,
    )


def interaction_cards(chart: Chart, medication: Medication, others: Sequence[Medication]) -> Iterator[Card]:
    """Yield one card for each row of the interaction tables that applies."""
    rules, drug = chart.rules, medication.drug
    first, second = rules.first.rows_of_drug(drug), rules.second.rows_of_drug(drug)
    found: dict[int, list[Medication]] = {}
    for other in others if first or second else ():
        rows = first & rules.second.rows_of_drug(other.drug) | second & rules.first.rows_of_drug(other.drug)
        for number in rows:
            found.setdefault(number, []).append(other)
    for number, partners in sorted(found.items()):
        partners.sort(key=lambda one: not one.is_certain)
        (rule, cells), other = rules.interactions[number], partners[0]
        yield Card(
            "interaction",
            _indicator(cells["severity"], is_certain=other.is_certain),
            f"{'Interaction' if other.is_certain else 'Possible interaction'} ({one_line(cells['severity'], 20)}): "
            f"{one_line(drug.name, 45)} and {other.drug.name}",
            (cells["sentence"], *dict.fromkeys(map(_taking, partners[:SOURCES_MAX]))),
            rule,
            distinct(record for one in (medication, *partners) for record in one.records),
            medication.order,
        )


def is_replaced_by(current: Medication, order: Resource) -> bool:
    """Return whether a record is an earlier copy of a draft order, or the prescription that the order replaces."""
    if current.resource.get("resourceType") != "MedicationRequest":
        return False
    prior = next(iter(values.parts(order.get("priorPrescription"))), {})
    reference = f"MedicationRequest/{current.resource.get('id')}"
    is_referenced = reference in (prior.get("reference"), f"MedicationRequest/{order.get('id') or ''}")
    return is_referenced or not _identifiers(current.resource).isdisjoint(
        _identifiers(order) | _identifiers(prior)
    )


def distinct(records: Iterable[ChartRecord]) -> tuple[ChartRecord, ...]:
    """Return the first few different records."""
    return tuple(dict.fromkeys(records))[:SOURCES_MAX]


def _identifiers(element: Resource) -> set[tuple[str, str]]:
    found = values.parts(element.get("identifier"))
    pairs = {(values.text(one.get("system")), values.text(one.get("value"))) for one in found}
    return set(filter(all, pairs))


def _duplication(drug: Identified, other: Identified) -> str:
    if shared := drug.substances & other.substances:
        return f"also contains {_names(shared)}"
    codes = set(drug.concept.codes).intersection(other.concept.codes)
    is_same = any(
        code.system and (code.system != ATC or len(code.code) == _ATC_SUBSTANCE_CHARS) for code in codes
    )
    if is_same or (drug.unknown_names & other.unknown_names and not (drug.is_complete and other.is_complete)):
        return "has the same name or code"
    if classes := frozenset(one for one in drug.classes & other.classes if one.is_duplicate):
        return f"also belongs to the {_narrowest(classes)}"
    return ""


def _taking(medication: Medication) -> str:
    name = medication.drug.name
    if medication.record is None:
        return f"{name} is also being ordered."
    if medication.is_certain:
        return f"The patient takes {name}."
    return f"The patient may be taking {name}: the record is unconfirmed, paused or not recent."


def _indicator(severity: str, *, is_certain: bool) -> Indicator:
    if _CRITICAL.match(severity) and is_certain:
        return "critical"
    return "info" if _MINOR.match(severity) else "warning"


def _names(substances: Iterable[Substance]) -> str:
    return " and ".join(sorted(one.name for one in substances))


def _narrowest(classes: Iterable[DrugClass]) -> str:
    return min(classes, key=lambda one: (not one.shares_allergy, one.name)).name
