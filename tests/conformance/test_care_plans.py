"""HL7's validator accepts the example definitions, and the plans that `$apply` and the reminders produce."""

from datetime import date

import pytest

from consilium.appkit.fhir_validation import fhir_problems
from consilium.formats.decision_support import Rule
from consilium.formats.decision_support.rules import RuleRow
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.workflows.care_plans import screening
from consilium.gateway.workflows.care_plans.library import EXAMPLES
from consilium.ledger.errors import Refused
from tests.conformance import tools
from tests.unit.formats.care_plans.examples import applied, cycles, read, schedule_of


@pytest.mark.extended
async def test_the_bundled_and_generated_plans_are_valid(fhir_validator):
    hypertension, diabetes = (read(EXAMPLES / f"{name}.json") for name in ("hypertension", "type-2-diabetes"))
    plans = (
        applied(hypertension, "collect-ramipril"),
        applied(diabetes),
        applied(cycles()),
    )
    row = RuleRow(Rule("schedule"), {"name": "Colonoscopy", "codes": "snomed|73761001"})
    proposal = screening.proposal_of("item", row, bytes(16), date(2027, 1, 31))
    for resource in (hypertension, diabetes, *plans, proposal):
        await fhir_validator.check(encode(resource))


@pytest.mark.extended
@pytest.mark.parametrize("name", ["KDN5", "options-example"])
async def test_the_plan_of_a_public_example_is_valid(fhir_validator, name):
    path = tools.plan_definitions() / f"PlanDefinition-{name}.json"
    await fhir_validator.check(encode(applied(read(path))))


@pytest.mark.integration
def test_the_public_examples_are_applied_unless_they_need_cql():
    paths = {path.stem.partition("-")[2]: path for path in tools.plan_definitions().glob("*.json")}
    chemotherapy, options = (applied(read(paths.pop(name))) for name in ("KDN5", "options-example"))
    gemcitabine, carboplatin = schedule_of(chemotherapy).values()
    assert (len(gemcitabine), gemcitabine[:3]) == (12, ["2027-01-31", "2027-02-07", "2027-02-21"])
    assert carboplatin == gemcitabine[::2]
    assert list(schedule_of(options)) == ["Administer Medication 1", "Administer Medication 2"]
    assert [fhir_problems(plan) for plan in (chemotherapy, options)] == [[], []]
    assert paths
    for path in paths.values():
        with pytest.raises(Refused, match="needs_cql"):
            applied(read(path))
