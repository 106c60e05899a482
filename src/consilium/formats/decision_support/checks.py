"""Run the rules, and say what they could not check.

A *gap* is something in this chart or order that could not be evaluated, and it gets its own warning. A *limit* is a
check for which there is no table or no readable result. Limits are listed on one card, so that they add no alert.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from consilium.formats.decision_support import medication_rules as medications
from consilium.formats.decision_support.cards import INDICATORS, Card, ChartRecord, Rule
from consilium.formats.decision_support.chart import Chart, Medication
from consilium.formats.decision_support.gene_rules import gene_cards
from consilium.formats.decision_support.rules import TermIndex
from consilium.formats.decision_support.schedule_rules import overdue_cards
from consilium.formats.fhir.values import Resource

ORDER_TYPES: Final = ("MedicationRequest", "MedicationOrder")
CARDS_MAX: Final = 100
LISTED_MAX: Final = 10
NOTICE: Final = (
    "Only coded records that you may read were checked. Others may exist, such as sensitive medications and "
    "genetic results. Doses were not checked. This is not a certified medical device, and the decision is yours."
)
"""The text is the same for every patient, so that it does not reveal whether a record is withheld."""
OWN_RECORDS_ONLY: Final = (
    "The patient has not shared all general records with you, so other institutions' records may be missing."
)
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
    orders = [one for one in resources if one.get("resourceType") in ORDER_TYPES and not _is_void(one)]
    drafts = chart.drafts(orders, [*resources, *context])
    checked = [one for one in drafts if selected is None or one.order in selected]
    unselected = [one for one in drafts if selected is not None and one.order not in selected]
    current = [
        one
        for one in chart.medications
        if not any(medications.is_replaced_by(one, order) for order in orders)
    ]
    cards, limits = list[Card](), list[str]()
    for position, order in enumerate(checked):
        others = [*current, *unselected, *checked[:position]]
        cards += medications.allergy_cards(chart, order)
        cards += medications.duplicate_cards(chart, order, others)
        cards += medications.interaction_cards(chart, order, others)
        cards += gene_cards(chart, order, limits)
    kinds = {str(one.get("resourceType")) for one in resources} - {*ORDER_TYPES, "Medication", "Patient"}
    if kinds or not checked:
        limits.append(
            f"Not checked: {_listed(sorted(kinds)) or 'anything'}. Only medication orders are checked."
        )
    found, sources = _unidentified(chart, checked, [*current, *unselected]) if checked else ([], [])
    limits += _table_limits(chart, checked)
    return _finished(cards, [*gaps, *found], limits, sources)


def check_patient(chart: Chart, gaps: Iterable[str] = ()) -> list[Card]:
    """List the drug allergies, check the current medications, and report overdue screening and vaccinations."""
    cards, limits, gaps = list[Card](), list[str](), list(gaps)
    taken: dict[object, Medication] = {}
    for one in chart.medications:
        if one.is_certain:
            taken.setdefault(one.drug.substances or one.drug.name, one)
    checked = list(taken.values())
    for position, one in enumerate(checked):
        cards += medications.allergy_cards(chart, one)
        cards += medications.interaction_cards(chart, one, checked[:position])
        cards += [card for card in gene_cards(chart, one, limits) if card.indicator != "info"]
    if allergies := [one for one in chart.allergies if one.may_be_drug]:
        names = (f"{one.allergen.name}{'' if one.is_certain else ' (unconfirmed)'}" for one in allergies)
        cards.append(
            Card(
                "allergy",
                "info",
                f"Drug allergies in the chart: {_listed(names)}",
                tuple(dict.fromkeys(map(medications.describe, allergies))),
                chart.rules.built_in("allergy check"),
                tuple(dict.fromkeys(one.record for one in allergies)),
            )
        )
    found, sources = _unidentified(chart, checked, []) if checked else ([], [])
    limits += _table_limits(chart, checked)
    cards += _overdue(chart, gaps, limits)
    return _finished(cards, [*gaps, *found], limits, sources)


def check_schedule(chart: Chart, gaps: Iterable[str] = ()) -> list[Card]:
    """Report overdue screening and vaccinations."""
    gaps = list(gaps)
    return _finished(_overdue(chart, gaps, gaps), gaps, [], [])


def not_checked(reason: str) -> list[Card]:
    """Return the card for a chart that could not be checked at all."""
    advice = "Ask the patient about allergies and current medications."
    summary = "Not checked: the patient's chart is not available"
    return [Card("not-checked", "warning", summary, (reason, advice), _COVERAGE)]


def unreadable(error_code: str) -> list[Card]:
    """Return the card for a chart that an error kept from being read."""
    return not_checked(f"The chart cannot be read at present ({error_code}).")


def _overdue(chart: Chart, gaps: list[str], limits: list[str]) -> list[Card]:
    rules = chart.rules
    if not rules.schedule:
        limits.append(_NO_SCHEDULE)
        return []
    gaps += _missing_value_sets(rules.done, rules.only_if, rules.unless)
    return list(overdue_cards(chart, gaps))


def _is_void(order: Resource) -> bool:
    return order.get("doNotPerform") is True or order.get("status") in (
        "cancelled",
        "entered-in-error",
        "stopped",
    )


def _unidentified(
    chart: Chart, checked: Sequence[Medication], others: Sequence[Medication]
) -> tuple[list[str], list[ChartRecord]]:
    """Return a gap for the medications and allergens that could be compared only by name or code, and their records."""
    unknown = [one for one in (*checked, *others) if not one.drug.is_complete]
    allergies = [one for one in chart.allergies if one.may_be_drug and not one.allergen.is_complete]
    names = {
        "ordered medications": [one.drug.name for one in unknown if one.record is None],
        "current medications": [one.drug.name for one in unknown if one.record is not None],
        "allergies": [one.allergen.name for one in allergies],
    }
    gaps = [
        f"The substances of these {what} are not known, so an alert may be missing: {_listed(found)}."
        for what, found in names.items()
        if found
    ]
    gaps += _missing_value_sets(chart.rules.first, chart.rules.second, chart.rules.drugs)
    return gaps, [*(one.record for one in allergies), *(record for one in unknown for record in one.records)]


def _missing_value_sets(*indexes: TermIndex) -> list[str]:
    names = sorted({name for one in indexes for name in one.missing_value_sets})
    return [f"Some rules need value sets that are not loaded: {_listed(names)}."] if names else []


def _table_limits(chart: Chart, checked: Sequence[Medication]) -> list[str]:
    rules, limits = chart.rules, []
    if not checked:
        return []
    if not rules.interactions:
        limits.append("Not checked: interactions, because no interaction table is loaded.")
    elif absent := [
        one.drug.name
        for one in checked
        if not (rules.first.rows_of_drug(one.drug) | rules.second.rows_of_drug(one.drug))
    ]:
        limits.append(f"Not checked: interactions of {_listed(absent)}, which no interaction table lists.")
    if not rules.drug_genes:
        limits.append("Not checked: drug-gene recommendations, because no drug-gene table is loaded.")
    return limits


def _finished(
    cards: list[Card], gaps: list[str], limits: list[str], sources: Sequence[ChartRecord]
) -> list[Card]:
    """Sort the cards by urgency, add one for the gaps, and put the limits on that card or else on the first."""
    cards = sorted(cards, key=lambda one: INDICATORS.index(one.indicator))
    if len(cards) > CARDS_MAX:
        gaps = [*gaps, f"Only the {CARDS_MAX} most urgent of {len(cards)} alerts are shown."]
        del cards[CARDS_MAX:]
    stated = (*dict.fromkeys(limits), NOTICE)
    if gaps:
        summary = "Not fully checked: an alert may be missing"
        records = medications.distinct(sources)
        card = Card("not-checked", "warning", summary, tuple(gaps), _COVERAGE, records, limits=stated)
        cards.insert(sum(one.indicator != "info" for one in cards), card)
        return cards
    if not cards:
        summary = (
            "No alerts, but some checks were not possible" if limits else "No alerts in the checked records"
        )
        cards = [
            Card("no-alerts", "info", summary, ("This does not mean that there is no risk.",), _COVERAGE)
        ]
    return [replace(cards[0], limits=stated), *cards[1:]]


def _listed(names: Iterable[str]) -> str:
    found = list(dict.fromkeys(names))
    more = f" and {len(found) - LISTED_MAX} more" if len(found) > LISTED_MAX else ""
    return "; ".join(found[:LISTED_MAX]) + more
