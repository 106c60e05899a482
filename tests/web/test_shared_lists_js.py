"""A patient's lists always fit in her order, and the pharmacy learns if a line is missing."""

import json

import msgspec
import pytest

from consilium.applications.prescription.model.delivery import SharedChart
from consilium.client.patient_calls import RELAYED_DATA_BYTES_MAX


@pytest.mark.parametrize(("count", "is_incomplete"), [(3, False), (50, False), (300, True)])
def test_long_lists_lose_details_before_lines(run_node, count, is_incomplete):
    medicine = {
        "name": "Metformin hydrochloride 500 MG Extended Release Oral Tablet",
        "codes": [["http://www.nlm.nih.gov/research/umls/rxnorm", "860975"]] * 6,
        "details": "Täglich eine Tablette. " * 30,
    }
    chart = {"allergens": [{"name": "💊" * 200}], "medicines": [medicine] * count, "is_incomplete": False}
    output = run_node("shared_lists.mjs", given=json.dumps({"allergies": ["Latex"], "chart": chart}))
    shared_chart = msgspec.convert(json.loads(output)["chart"], SharedChart)
    assert len(output.encode()) < RELAYED_DATA_BYTES_MAX
    assert shared_chart.is_incomplete == (len(shared_chart.medicines) < count) == is_incomplete
    assert len(shared_chart.allergens) == 1
