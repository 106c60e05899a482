"""Decision support reads the same medication list as the chart and the patient summary."""

from datetime import UTC, datetime
from pathlib import Path

from consilium.formats import decision_support as cds, list_medications
from consilium.formats.clinical.reconcile import INCOMPLETE_NOTICE
from consilium.formats.fhir.display import recorded_name
from tests.support.clinical_vectors import LISTS, NOW_MS
from tests.support.tables import for_each
from tests.unit.formats.decision_support.examples import (
    INTERACTIONS,
    check,
    concept,
    kinds,
    order,
    rules,
    taken,
)

MEDICATION_LISTS = {row["name"]: row for row in LISTS if row["list"] == "medications"}
ENDED_EARLIER_TODAY = {"a period lasts through its last day, month or year": ["D"]}
"""Decision support works by the day, so it still checks these medications."""
FIRST, SECOND = ({"system": "urn:orders", "value": value} for value in "12")


def dispense(name, day="2026-06-10"):
    return {
        "resourceType": "MedicationDispense",
        "status": "completed",
        "medicationCodeableConcept": concept(name),
        "whenHandedOver": day,
        "authorizingPrescription": [{"identifier": FIRST}],
    }


@for_each("name", sorted(MEDICATION_LISTS))
def test_the_checked_medications_match_the_shared_vectors(name):
    row = MEDICATION_LISTS[name]
    records = [cds.ChartRecord(resource) for resource in row["resources"]]
    records += [cds.ChartRecord(resource, is_confirmed=False) for resource in row.get("unconfirmed", ())]
    chart = cds.Chart(records, rules(), datetime.fromtimestamp(NOW_MS / 1000, UTC).date())
    listed = [
        medication for medication in list_medications(row["resources"], NOW_MS) if medication.is_current
    ]
    assert len(listed) >= len(row["current"])
    if all("medicationCodeableConcept" in resource for resource in row["resources"]):
        listed_names = {
            recorded_name(medication.resource["medicationCodeableConcept"]) for medication in listed
        }
        assert listed_names == set(row["current"])
        certain_names = {medication.drug.name for medication in chart.medications if medication.is_certain}
        assert certain_names <= {*row["current"], *ENDED_EARLIER_TODAY.get(name, ())}
        assert set(row["current"]) <= {medication.drug.name for medication in chart.medications}
    assert len(chart.medications) >= len(row["current"])


def test_an_order_its_dispenses_and_its_refill_raise_one_alert():
    refill = taken("Warfarin 3 mg", identifier=[SECOND], priorPrescription={"identifier": FIRST})
    unconfirmed = cds.ChartRecord(
        dispense("Warfarin 3 mg") | {"authorizingPrescription": [{"identifier": SECOND}]}, is_confirmed=False
    )
    records = [taken("Warfarin 5 mg", identifier=[FIRST]), dispense("Coumadin 5 mg"), refill, unconfirmed]
    (card,) = check(records, ["Ibuprofen 600 mg"], INTERACTIONS)
    assert (card.indicator, card.paragraphs[1:]) == ("critical", ("The patient takes Warfarin 3 mg.",))
    assert INCOMPLETE_NOTICE in card.limits[-1]
    next_refill = order("Warfarin 3 mg", priorPrescription={"identifier": SECOND})
    assert kinds(check(records, [next_refill])) == ["info no-alerts"]
    repeated_refill = order("Warfarin 3 mg", priorPrescription={"identifier": FIRST})
    assert kinds(check(records, [repeated_refill])) == ["warning duplicate"]


def test_a_substitute_with_another_substance_is_checked():
    records = [taken("Paracetamol", identifier=[FIRST]), dispense("Ibuprofen")]
    assert kinds(check(records, ["Warfarin"], INTERACTIONS)) == ["critical interaction"]


def test_a_supply_that_has_just_run_out_still_raises_a_warning():
    lapsed = dispense("Warfarin", "2026-05-01") | {"daysSupply": {"value": 30, "unit": "d"}}
    assert kinds(check([lapsed], ["Ibuprofen"], INTERACTIONS)) == ["warning interaction"]


def test_the_portal_has_the_same_notice():
    texts = Path(__file__).parents[4] / "web" / "portal" / "records" / "texts" / "en.ts"
    assert INCOMPLETE_NOTICE in texts.read_text("utf-8")
