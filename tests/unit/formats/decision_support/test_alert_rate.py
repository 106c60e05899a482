"""At most 10 of 200 ordinary prescriptions interrupt the prescriber on a new installation."""

import json
from datetime import date
from itertools import product

import pytest

from consilium.formats import decision_support as cds
from consilium.formats.decision_support.checks import OWN_RECORDS_ONLY
from tests.unit.formats.decision_support.examples import chart, order, result, taken

COMMON_DRUGS = """
atorvastatin, levothyroxine, metformin, lisinopril, amlodipine, metoprolol succinate, albuterol inhaler,
omeprazole, losartan potassium, gabapentin, hydrochlorothiazide, sertraline, simvastatin, montelukast, escitalopram,
acetaminophen / hydrocodone, rosuvastatin, bupropion, furosemide, pantoprazole, trazodone, fluticasone nasal spray,
tamsulosin, fluoxetine, carvedilol, duloxetine, meloxicam, clopidogrel, prednisone, citalopram, insulin glargine,
potassium chloride, pravastatin, tramadol, aspirin, alprazolam, ibuprofen, cyclobenzaprine, amoxicillin, allopurinol,
venlafaxine, zolpidem, apixaban, cetirizine, cephalexin, azithromycin, doxycycline, famotidine, naproxen,
nitrofurantoin"""


def interruptions_per_200(charts):
    """Order every drug for every patient, also if she already takes it, and count all warnings."""
    answers = [
        cds.check_orders(patient_chart, [order(name.strip())], [OWN_RECORDS_ONLY])
        for patient_chart, name in product(charts, COMMON_DRUGS.split(","))
    ]
    assert len(answers) >= 200
    summaries = [cards[0].summary for cards in answers if any(card.indicator != "info" for card in cards)]
    print(f"{len(summaries)} of {len(answers)} orders interrupt:", *summaries, sep="\n")
    return 200 * len(summaries) / len(answers)


@pytest.mark.extended
def test_few_orders_for_syntheas_patients_interrupt(test_data):
    charts = []
    for path in sorted((test_data / "synthea").glob("*.json")):
        resources = [entry["resource"] for entry in json.loads(path.read_bytes())["entry"]]
        # On the day of the last visit, the results are still recent.
        last_day = date.fromisoformat(
            max(resource.get("effectiveDateTime", "") for resource in resources)[:10]
        )
        charts.append(cds.Chart(map(cds.ChartRecord, resources), cds.Rules(), last_day))
    assert interruptions_per_200(charts) <= 10


def test_few_orders_for_generated_patients_interrupt():
    results = [result(4.4), result(0.9, "mg/dL", "loinc|2160-0")]
    treatments = product(([], ["hydrochlorothiazide"], ["ramipril"]), ([], ["metformin"], ["loratadine"]))
    charts = [chart([*results, *map(taken, first + second)]) for first, second in treatments]
    assert 0 < interruptions_per_200(charts) <= 10
