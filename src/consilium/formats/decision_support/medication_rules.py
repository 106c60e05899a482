"""The rules for allergies, duplicate therapy and interactions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from consilium.formats.clinical.order_links import identifiers_of
from consilium.formats.decision_support.cards import NAME_CHARS_MAX, Card, ChartRecord, Rule, one_line
from consilium.formats.decision_support.chart import Allergy, Chart, Medication
from consilium.formats.decision_support.rule_cells import indicator_of
from consilium.formats.decision_support.substances import IdentifiedDrug, display
from consilium.formats.decision_support.vocabulary import DrugClass, Substance, words
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ATC, Concept, Truth, match

SOURCES_MAX: Final = 5
"""A card names at most this many records."""
_ATC_SUBSTANCE_CHARS: Final = 7


class Comparison(NamedTuple):
    """Whether an allergy applies to a medication, and why. `is_cross_reaction` marks a reaction that is only
    possible.
    """

    truth: Truth
    reason: str = ""
    is_cross_reaction: bool = False


def compare(allergen: IdentifiedDrug, drug: IdentifiedDrug) -> Comparison:
    """Return whether an allergy to a substance or a class applies to a medication."""
    if shared_substances := allergen.substances & drug.substances:
        return Comparison(Truth.YES, f"contains {_substance_names(shared_substances)}")
    if shared_moieties := allergen.moieties & drug.moieties:
        return Comparison(Truth.YES, f"and the allergen are both forms of {min(shared_moieties)}")
    applicable_classes = allergen.named_classes.union(
        drug_class for drug_class in allergen.classes if drug_class.shares_allergy
    )
    if classes := applicable_classes & drug.classes:
        return Comparison(Truth.YES, f"belongs to the {_narrowest_class_name(classes)}")
    allergen_codes = [code for code in allergen.concept.codes if code.system]
    is_named = any(not drug.unknown_names.isdisjoint(words(name)) for name in allergen.concept.names)
    is_named |= not set(map(str.casefold, allergen.concept.names)).isdisjoint(
        map(str.casefold, drug.concept.names)
    )
    if not drug.is_complete:
        is_named |= any(not allergen.unknown_names.isdisjoint(words(name)) for name in drug.concept.names)
    if is_named or match((code for code in drug.concept.codes if code.system), allergen_codes) is Truth.YES:
        return Comparison(Truth.YES, "matches the allergy's name or code")
    if classes := frozenset(
        drug_class
        for drug_class in drug.classes
        if any(_may_cross_react(drug_class, allergen_class) for allergen_class in allergen.classes)
    ):
        return Comparison(
            Truth.YES, f"belongs to the {_narrowest_class_name(classes)}, which may cross-react", True
        )
    return Comparison(Truth.NO if allergen.is_complete and drug.is_complete else Truth.UNKNOWN)


def _may_cross_react(first: DrugClass, second: DrugClass) -> bool:
    if first == second:
        return not first.is_broad
    return first.name in second.cross_reacts or second.name in first.cross_reacts


def allergy_cards(chart: Chart, medication: Medication) -> Iterator[Card]:
    """Yield one card for all the allergies that apply to a medication."""
    comparisons = ((allergy, compare(allergy.allergen, medication.drug)) for allergy in chart.allergies)
    matches = [(allergy, comparison) for allergy, comparison in comparisons if comparison.truth is Truth.YES]
    if not matches:
        return
    matches.sort(key=lambda pair: (pair[1].is_cross_reaction, not pair[0].is_certain))
    (allergy, comparison), drug_name = matches[0], medication.drug.name
    title = "Possible cross-reaction" if comparison.is_cross_reaction else "Allergy"
    if allergy.record.is_patient_supplied:
        title += " reported by the patient"
    elif not allergy.is_certain:
        title = f"Unconfirmed {title.lower()}"
    paragraphs = (
        f"{drug_name} {comparison.reason}. {describe(allergy)}"
        for allergy, comparison in matches[:SOURCES_MAX]
    )
    yield Card(
        "allergy",
        "critical" if allergy.is_certain and not comparison.is_cross_reaction else "warning",
        f"{title}: {one_line(drug_name, 50)} ({allergy.allergen.name})",
        tuple(dict.fromkeys(paragraphs)),
        chart.rules.built_in("allergy check"),
        (*distinct(allergy.record for allergy, _ in matches), *medication.records),
        medication.order,
    )


def describe(allergy: Allergy) -> str:
    """Return a sentence with an allergy's substance, criticality and reactions."""
    resource = allergy.record.resource
    reactions = values.parts(resource.get("reaction"))
    signs = [
        display(Concept.of(manifestation), "")
        for reaction in reactions
        for manifestation in values.parts(reaction.get("manifestation"))
    ]
    facts = {
        "type": "intolerance" if resource.get("type") == "intolerance" else "",
        "criticality": values.text(resource.get("criticality")),
        "reaction": ", ".join(filter(None, dict.fromkeys(signs))),
    }
    details = "".join(f"; {name}: {one_line(text, NAME_CHARS_MAX)}" for name, text in facts.items() if text)
    if allergy.record.is_patient_supplied:
        return f"The patient reported: {allergy.allergen.name}{details}."
    unconfirmed_note = "" if allergy.is_certain else " This record is not confirmed."
    return f"The chart records: {allergy.allergen.name}{details}.{unconfirmed_note}"


def duplicate_cards(
    chart: Chart, order: Medication, other_medications: Sequence[Medication]
) -> Iterator[Card]:
    """Yield one card for all the other medications with the same substance or of the same class."""
    duplicates = [
        (medication, reason)
        for medication in other_medications
        if (reason := _duplication_reason(order.drug, medication.drug))
    ]
    if not duplicates:
        return
    duplicates.sort(key=lambda pair: not _adds_to(order, pair[0]))
    first_duplicate, drug_name = duplicates[0][0], order.drug.name
    paragraphs = (
        f"{_describe_use(medication)} {drug_name} {reason}."
        for medication, reason in duplicates[:SOURCES_MAX]
    )
    title = "Duplicate therapy" if _adds_to(order, first_duplicate) else "Possible duplicate therapy"
    yield Card(
        "duplicate",
        "warning" if _adds_to(order, first_duplicate) else "info",
        f"{title}: {one_line(drug_name, 50)} and {first_duplicate.drug.name}",
        tuple(dict.fromkeys(paragraphs)),
        chart.rules.built_in("duplicate therapy check"),
        distinct(record for medication, _ in duplicates for record in medication.records),
        order.order,
    )


def interaction_cards(
    chart: Chart, medication: Medication, other_medications: Sequence[Medication]
) -> Iterator[Card]:
    """Yield one card for each row of the interaction tables that applies."""
    rules, drug = chart.rules, medication.drug
    rows_as_first, rows_as_second = rules.interaction_rows(drug)
    partners_by_row: dict[int, list[Medication]] = {}
    for partner in other_medications if rows_as_first or rows_as_second else ():
        partner_as_first, partner_as_second = rules.interaction_rows(partner.drug)
        for row_index in (rows_as_first & partner_as_second) | (rows_as_second & partner_as_first):
            partners_by_row.setdefault(row_index, []).append(partner)
    for row_index, partners in sorted(partners_by_row.items()):
        rule, cells = rules.interactions[row_index]
        yield interaction_card(medication, partners, rule, cells["severity"], cells["sentence"])


def interaction_card(
    medication: Medication,
    partners: Sequence[Medication],
    rule: Rule,
    severity: str,
    sentence: str,
    *notes: str,
) -> Card:
    """Return the card for one rule. It is at most a warning if the patient may not be taking any of the partners."""
    partners = sorted(partners, key=lambda partner: not partner.is_certain)
    first_partner, indicator = partners[0], indicator_of(severity)
    described_medications = [*([medication] if medication.is_reported else ()), *partners[:SOURCES_MAX]]
    return Card(
        "interaction",
        "warning" if indicator == "critical" and not first_partner.is_certain else indicator,
        f"{'Interaction' if first_partner.is_certain else 'Possible interaction'} "
        f"({one_line(severity, 20)}): {one_line(medication.drug.name, 45)} and {first_partner.drug.name}",
        (sentence, *dict.fromkeys(map(_describe_use, described_medications)), *notes),
        rule,
        distinct(
            record
            for involved_medication in (medication, *partners)
            for record in involved_medication.records
        ),
        medication.order,
    )


def is_replaced_by(medication: Medication, order: Resource) -> bool:
    """Return whether a draft order copies or replaces a record's order, or one of its refills.

    The check of a change or a resumption may name the record itself, which need not be an order.
    """
    prior_prescription = next(iter(values.parts(order.get("priorPrescription"))), {})
    if medication.record and medication.record.reference == prior_prescription.get("reference"):
        return True
    references = (prior_prescription.get("reference"), f"MedicationRequest/{order.get('id') or ''}")
    identifiers = {*identifiers_of(order), *identifiers_of(prior_prescription)}
    return any(
        f"MedicationRequest/{earlier_order.get('id')}" in references
        or not identifiers.isdisjoint(identifiers_of(earlier_order))
        for earlier_order in medication.orders
        if earlier_order.get("resourceType") == "MedicationRequest"
    )


def distinct(records: Iterable[ChartRecord]) -> tuple[ChartRecord, ...]:
    """Return the first SOURCES_MAX distinct records."""
    return tuple(dict.fromkeys(records))[:SOURCES_MAX]


def _adds_to(order: Medication, medication: Medication) -> bool:
    """Return whether two related medications certainly add up, which a gel and a tablet do not."""
    return medication.is_certain and (order.acts_on_surface == medication.acts_on_surface)


def _duplication_reason(drug: IdentifiedDrug, other_drug: IdentifiedDrug) -> str:
    if shared_substances := drug.substances & other_drug.substances:
        return f"also contains {_substance_names(shared_substances)}"
    if shared_moieties := drug.moieties & other_drug.moieties:
        return f"is also a form of {min(shared_moieties)}"
    shared_codes = set(drug.concept.codes).intersection(other_drug.concept.codes)
    is_same = any(
        code.system and (code.system != ATC or len(code.code) == _ATC_SUBSTANCE_CHARS)
        for code in shared_codes
    )
    if is_same or (
        drug.unknown_names & other_drug.unknown_names and not (drug.is_complete and other_drug.is_complete)
    ):
        return "has the same name or code"
    if classes := frozenset(
        drug_class for drug_class in drug.classes & other_drug.classes if drug_class.is_duplicate
    ):
        return f"also belongs to the {_narrowest_class_name(classes)}"
    return ""


def _describe_use(medication: Medication) -> str:
    drug_name = medication.drug.name
    if medication.record is None:
        return f"{drug_name} is also being ordered."
    if medication.is_reported:
        return f"The patient reported taking {drug_name}."
    if medication.is_certain:
        return f"The patient takes {drug_name}."
    return f"The patient may be taking {drug_name}: the record is unconfirmed, paused or not recent."


def _substance_names(substances: Iterable[Substance]) -> str:
    return " and ".join(sorted(substance.name for substance in substances))


def _narrowest_class_name(classes: Iterable[DrugClass]) -> str:
    return min(
        classes, key=lambda drug_class: (drug_class.is_broad, not drug_class.shares_allergy, drug_class.name)
    ).name
