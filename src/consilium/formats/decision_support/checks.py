"""Run the decision support rules, and report what they could not check.

There are three answers: an alert, `no-alerts` for what was checked, and `not-checked`. A *gap* is something in this
chart or order that could not be evaluated, and it gets a `not-checked` warning. A *limit* is a check for which there is
no table or no readable result. Limits are listed on one card, so that they add no alert. A *standing limit* is a
gap that comes from the reader's access and is the same for every order, so it gets one quiet card.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from consilium.formats.clinical.reconcile import INCOMPLETE_NOTICE
from consilium.formats.decision_support import built_in, medication_rules as medications
from consilium.formats.decision_support.built_in_checks import built_in_cards, needed_tests, washout_cards
from consilium.formats.decision_support.cards import INDICATORS, Card, ChartRecord, Rule
from consilium.formats.decision_support.chart import Chart, Medication
from consilium.formats.decision_support.gene_rules import gene_cards, has_gene_result
from consilium.formats.decision_support.results import AGE, TESTS
from consilium.formats.decision_support.rules import TermIndex
from consilium.formats.decision_support.schedule_rules import overdue_cards
from consilium.formats.decision_support.substances import IdentifiedDrug
from consilium.formats.fhir.values import Resource

ORDER_TYPES: Final = ("MedicationRequest", "MedicationOrder")
CARDS_MAX: Final = 100
LISTED_MAX: Final = 10
NOTICE: Final = (
    "Only coded records that you may read were checked. Others may exist, such as sensitive medications and "
    f"genetic results. The checks used the chart's medication list. {INCOMPLETE_NOTICE} Doses and excipients were "
    "not checked. This is not a certified medical device, and the decision is yours."
)
"""The disclaimer about what decision support did not check. It is the same for every patient, so that it does not
reveal whether a record is withheld.
"""
OWN_RECORDS_ONLY: Final = (
    "The patient has not shared all general records with you, so other institutions' records may be missing."
)
NO_SENSITIVE_RECORDS: Final = "Your roles or the application's scopes exclude sensitive records."
MISSING_RECORDS: Final = "Some records that you may read could not be retrieved."
NO_ACCESS: Final = "The patient is not known here, or you may not read the chart."
_COVERAGE: Final = Rule("coverage check")
_NO_SCHEDULE: Final = "Not checked: screening and vaccinations, because no schedule is loaded."


def check_orders(
    chart: Chart,
    resources: Sequence[Resource],
    gaps: Iterable[str] = (),
    selected: Collection[str] | None = None,
    context: Iterable[Resource] = (),
) -> list[Card]:
    """Check draft orders against the chart and against each other.

    Args:
        chart: The records that the prescriber may read.
        resources: The draft orders, and the Medication resources to which they refer.
        gaps: Sentences that say which parts of the chart are missing.
        selected: The references of the orders to check. By default, all are checked.
        context: Bundles and further resources in which references are resolved.
    """
    orders = [
        resource
        for resource in resources
        if resource.get("resourceType") in ORDER_TYPES and not _is_void(resource)
    ]
    drafts = chart.drafts(orders, [*resources, *context])
    selected_drafts = [draft for draft in drafts if selected is None or draft.order in selected]
    unselected_drafts = [draft for draft in drafts if selected is not None and draft.order not in selected]
    current_medications = [
        medication
        for medication in chart.medications
        if not any(medications.is_replaced_by(medication, order) for order in orders)
    ]
    current_records = {medication.record for medication in current_medications}
    replaced_medications = [
        medication for medication in chart.medications if medication.record not in current_records
    ]
    cards, limits = list[Card](), list[str]()
    for position, order in enumerate(selected_drafts):
        other_medications = [*current_medications, *unselected_drafts, *selected_drafts[:position]]
        cards += medications.allergy_cards(chart, order)
        cards += medications.duplicate_cards(chart, order, other_medications)
        cards += medications.interaction_cards(chart, order, other_medications)
        cards += built_in_cards(chart, order, other_medications)
        cards += washout_cards(chart, order, replaced_medications)
        cards += gene_cards(chart, order, limits)
    unchecked_types = {str(resource.get("resourceType")) for resource in resources} - {
        *ORDER_TYPES,
        "Medication",
        "Patient",
    }
    if unchecked_types:
        limits.append(
            f"Not checked: {_format_names(sorted(unchecked_types))}. Only medication orders are checked."
        )
    gaps, standing_cards = _separate_standing_limits(gaps)
    if not selected_drafts:
        summary = "Not checked: there is no medication order"
        return (
            _finalise_cards([Card("not-checked", "info", summary, (), _COVERAGE)], gaps, limits, [])
            + standing_cards
        )
    identification_gaps, sources = _identification_gaps(
        chart, selected_drafts, [*current_medications, *unselected_drafts]
    )
    limits += _limits(chart, selected_drafts)
    tests = needed_tests(chart, selected_drafts)
    for result in (
        result for test in tests for result in chart.results.get(test, ()) if result.quantity is None
    ):
        gaps.append(
            f"This result was not checked, because its value or unit is not understood: {result.description}."
        )
        sources.append(result.record)
    cards = _finalise_cards(cards, [*gaps, *identification_gaps], limits, sources)
    return [*(_with_coverage(card, chart, selected_drafts, tests) for card in cards), *standing_cards]


def check_patient(chart: Chart, gaps: Iterable[str] = ()) -> list[Card]:
    """List the drug allergies, check the current medications, and report overdue screening and vaccinations."""
    cards, limits = list[Card](), list[str]()
    gaps, standing_cards = _separate_standing_limits(gaps)
    medications_by_drug: dict[object, Medication] = {}
    for medication in chart.medications:
        if medication.is_certain:
            drug = medication.drug
            medications_by_drug.setdefault(
                (drug.substances if drug.is_complete else drug.name, medication.site), medication
            )
    current_medications = list(medications_by_drug.values())
    for position, medication in enumerate(current_medications):
        cards += medications.allergy_cards(chart, medication)
        cards += medications.interaction_cards(chart, medication, current_medications[:position])
        cards += built_in_cards(chart, medication, current_medications[:position])
        cards += [card for card in gene_cards(chart, medication, limits) if card.indicator != "info"]
    if allergies := [allergy for allergy in chart.allergies if allergy.may_be_drug]:
        names = (
            f"{allergy.allergen.name}{'' if allergy.is_certain else ' (unconfirmed)'}"
            f"{' (reported by the patient)' if allergy.record.is_patient_supplied else ''}"
            for allergy in allergies
        )
        cards.append(
            Card(
                "allergy",
                "info",
                f"Drug allergies in the chart: {_format_names(names)}",
                tuple(dict.fromkeys(map(medications.describe, allergies))),
                chart.rules.built_in("allergy check"),
                tuple(dict.fromkeys(allergy.record for allergy in allergies)),
            )
        )
    identification_gaps, sources = (
        _identification_gaps(chart, current_medications, []) if current_medications else ([], [])
    )
    limits += _limits(chart, current_medications)
    cards += _check_overdue(chart, gaps, limits)
    return _finalise_cards(cards, [*gaps, *identification_gaps], limits, sources) + standing_cards


def check_schedule(chart: Chart, gaps: Iterable[str] = ()) -> list[Card]:
    """Report overdue screening and vaccinations."""
    gaps = list(gaps)
    return _finalise_cards(_check_overdue(chart, gaps, gaps), gaps, [], [])


def not_checked(reason: str) -> list[Card]:
    """Return the card for a chart that could not be checked at all."""
    advice = "Ask the patient about allergies and current medications."
    summary = "Not checked: the patient's chart is not available"
    return [Card("not-checked", "warning", summary, (reason, advice), _COVERAGE)]


def unreadable(error_code: str) -> list[Card]:
    """Return the card for a chart that could not be read because of an error."""
    return not_checked(f"The chart cannot be read at present ({error_code}).")


def _separate_standing_limits(gaps: Iterable[str]) -> tuple[list[str], list[Card]]:
    """Return the gaps that deserve a warning, and at most one quiet card for the others."""
    gaps = list(gaps)
    standing_limits = tuple(gap for gap in gaps if gap.endswith((OWN_RECORDS_ONLY, NO_SENSITIVE_RECORDS)))
    summary = "Only the records that you may read were checked"
    card = Card("not-checked", "info", summary, standing_limits, _COVERAGE, coverage="standing-limit")
    return [gap for gap in gaps if gap not in standing_limits], [card] if standing_limits else []


def _with_coverage(card: Card, chart: Chart, drafts: Sequence[Medication], tests: Sequence[str]) -> Card:
    """Make the warning about gaps name an unknown ordered drug, and make `no-alerts` say what was checked."""
    if card.kind == "not-checked" and (
        unknown_drafts := [draft for draft in drafts if not draft.drug.is_complete]
    ):
        summary = f"Drug not checked: {_format_names(draft.drug.name for draft in unknown_drafts)}"
        if any(draft.drug.classes or draft.drug.substances for draft in unknown_drafts):
            summary = summary.replace("not checked", "only partly checked", 1)
        return replace(card, summary=summary, order=unknown_drafts[0].order, coverage="unchecked-drug")
    if card.kind != "no-alerts":
        return card
    rules, order_names = chart.rules, _format_names(draft.drug.name for draft in drafts)
    notes = [
        f"Checked for drug allergies and duplicate therapy, including classes and prodrugs: {order_names}."
    ]
    if rules.built_in_rules:
        notes.append(
            "The built-in rules checked the current medications and diagnoses for the best-known interactions and "
            f"contraindications. {built_in.NOT_REVIEWED}"
        )
    if rules.interactions:
        notes.append("The institution's interaction tables were applied.")
    tests = [test for test in tests if test != AGE]
    results = [chart.results[test][0] for test in tests if test in chart.results]
    if results:
        notes.append(
            f"These results were checked: {_format_names(result.description for result in results)}."
        )
    if missing_tests := [
        f"{test} ({TESTS[test].recent_days} days)" for test in tests if test not in chart.results
    ]:
        notes.append(f"No recent result was found for: {_format_names(missing_tests)}.")
    if not tests:
        notes.append("No rule about results applies to this order, so no result was checked.")
    records = tuple(dict.fromkeys(result.record for result in results))
    return replace(card, paragraphs=(*notes, *card.paragraphs), records=records)


def _check_overdue(chart: Chart, gap_notes: list[str], limit_notes: list[str]) -> list[Card]:
    rules = chart.rules
    if not rules.schedule:
        limit_notes.append(_NO_SCHEDULE)
        return []
    gap_notes += _missing_value_sets(rules.done, rules.only_if, rules.unless)
    return list(overdue_cards(chart, gap_notes))


def _is_void(order: Resource) -> bool:
    return order.get("doNotPerform") is True or order.get("status") in (
        "cancelled",
        "entered-in-error",
        "stopped",
    )


def _identification_gaps(
    chart: Chart, checked_medications: Sequence[Medication], other_medications: Sequence[Medication]
) -> tuple[list[str], list[ChartRecord]]:
    """Return a warning about each medication and allergen that could not be ruled out, and their chart records.

    An ingredient without a known class matters only if there is something to compare it with.
    """
    all_medications = [*checked_medications, *other_medications]
    allergies = [allergy for allergy in chart.allergies if allergy.may_be_drug]
    has_comparison = bool(allergies) or len(all_medications) > 1 or has_gene_result(chart)
    drugs_by_group: dict[str, list[tuple[IdentifiedDrug, ChartRecord | None]]] = {
        "ordered medications": [(draft.drug, None) for draft in all_medications if draft.record is None],
        "current medications": [(taken.drug, taken.record) for taken in all_medications if taken.record],
        "allergies": [(allergy.allergen, allergy.record) for allergy in allergies],
    }
    gaps, sources = list[str](), list[ChartRecord]()
    for group, drugs in drugs_by_group.items():
        unidentified_names = [drug.name for drug, _ in drugs if not drug.is_identified]
        unclassified_names = [name for drug, _ in drugs if drug.is_identified for name in drug.unclassified]
        if unidentified_names:
            gaps.append(
                f"The substances of these {group} are not known, so an alert may be missing: "
                f"{_format_names(unidentified_names)}."
            )
        if unclassified_names and has_comparison:
            gaps.append(
                f"The classes, prodrugs and enantiomers of these substances in the {group} are not known, so an "
                f"alert may be missing: {_format_names(unclassified_names)}."
            )
        sources += [record for drug, record in drugs if record and not drug.is_complete]
    # The unconverted text may name a further allergen, even if the record is resolved or denies all allergies.
    if partial_records := [record for record in chart.of_types("AllergyIntolerance") if record.unconverted]:
        gaps.append("An allergy record is only partly converted, and the rest of its source was not checked.")
    gaps += _missing_value_sets(chart.rules.first, chart.rules.second, chart.rules.drugs)
    return gaps, [*partial_records, *sources]


def _missing_value_sets(*indexes: TermIndex) -> list[str]:
    names = sorted({name for term_index in indexes for name in term_index.missing_value_sets})
    return [f"Some rules need value sets that are not loaded: {_format_names(names)}."] if names else []


def _limits(chart: Chart, checked_medications: Sequence[Medication]) -> list[str]:
    rules, limit_notes = chart.rules, []
    if not checked_medications:
        return []
    if any(record.unconverted for medication in chart.medications for record in medication.records):
        limit_notes.append(
            "Not checked: the source text of a current medication that is only partly converted. Read it in the chart."
        )
    if not rules.built_in_rules:
        limit_notes.append("Not checked: results and diagnoses, because the built-in rules are turned off.")
    if not (rules.interactions or rules.built_in_rules):
        limit_notes.append("Not checked: interactions, because no interaction table is loaded.")
    elif unlisted_names := [
        medication.drug.name
        for medication in checked_medications
        if not any(rules.interaction_rows(medication.drug))
        and not (rules.built_in_rules and built_in.has_interactions(medication.drug))
    ]:
        limit_notes.append(
            f"Not checked: interactions of {_format_names(unlisted_names)}, which no interaction table lists."
        )
    if not rules.drug_genes:
        limit_notes.append("Not checked: drug-gene recommendations, because no drug-gene table is loaded.")
    return limit_notes


def _finalise_cards(
    cards: list[Card],
    gap_notes: list[str],
    limit_notes: list[str],
    source_records: Sequence[ChartRecord],
) -> list[Card]:
    """Sort the cards by urgency, and add a warning card for the data that could not be evaluated (gaps). The checks
    that were not run (limits) are listed on that card, or on the first card if there are no gaps.
    """
    cards = sorted(cards, key=lambda card: INDICATORS.index(card.indicator))
    if len(cards) > CARDS_MAX:
        gap_notes = [*gap_notes, f"Only the {CARDS_MAX} most urgent of {len(cards)} alerts are shown."]
        del cards[CARDS_MAX:]
    stated_limits = (*dict.fromkeys(limit_notes), NOTICE)
    if gap_notes:
        summary = "Not fully checked: an alert may be missing"
        records = medications.distinct(source_records)
        gap_card = Card(
            "not-checked", "warning", summary, tuple(gap_notes), _COVERAGE, records, limits=stated_limits
        )
        cards.insert(sum(card.indicator != "info" for card in cards), gap_card)
        return cards
    if not cards:
        summary = (
            "No alerts, but some checks were not possible"
            if limit_notes
            else "No alerts in the checked records"
        )
        paragraphs = ("This does not mean that there is no risk.",)
        cards = [Card("no-alerts", "info", summary, paragraphs, _COVERAGE, coverage="checked")]
    return [replace(cards[0], limits=stated_limits), *cards[1:]]


def _format_names(names: Iterable[str]) -> str:
    distinct_names = list(dict.fromkeys(names))
    suffix = f" and {len(distinct_names) - LISTED_MAX} more" if len(distinct_names) > LISTED_MAX else ""
    return "; ".join(distinct_names[:LISTED_MAX]) + suffix
