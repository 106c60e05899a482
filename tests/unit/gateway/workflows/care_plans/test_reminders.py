"""The background job reminds patients of their plans, and of screening and vaccinations."""

from datetime import timedelta

import pytest

from consilium.database import care_plans, recorded_deaths
from consilium.formats.decision_support import checks
from consilium.gateway.protocols.cds.person_charts import PersonCharts
from consilium.gateway.shared.core.requester import FhirRequester
from tests.unit.formats.care_plans.examples import START
from tests.unit.formats.decision_support.examples import concept
from tests.unit.gateway.workflows.care_plans.clinic import (
    ADA,
    GUARDIAN,
    HBA1C,
    OTHER_ACCOUNT,
    clinic as clinic,
)

COLONOSCOPY = {"resourceType": "Procedure", "status": "completed", "performedDateTime": "2027-03-10"}
COLONOSCOPY |= {"code": concept("snomed|73761001|Colonoscopy")}


async def test_an_open_activity_gives_two_reminders_and_a_completed_one_gives_none(clinic):
    assert await clinic.reminded_days(range(-9, 50)) == [-7, 8]
    result = {"resourceType": "Observation", "status": "final", "code": HBA1C}
    clinic.resources.append(result | {"effectiveDateTime": (START + timedelta(days=50)).isoformat()})
    assert await clinic.reminded_days(range(50, 70)) == []


@pytest.mark.parametrize(("is_general", "recipients"), [(True, [ADA, GUARDIAN]), (False, [ADA])])
async def test_only_those_who_can_read_the_plan_are_notified(clinic, is_general, recipients):
    clinic.sensitive_resources = [] if is_general else [clinic.plan]
    assert await clinic.recipients_on(0) == recipients


async def test_a_reminder_waits_for_the_chart_and_for_the_patients_node(clinic):
    clinic.gaps = [checks.MISSING_RECORDS]
    clinic.resources.remove(clinic.plan)
    assert await clinic.recipients_on(0) == []
    clinic.gaps, clinic.notify.return_value = [], False
    clinic.resources.append(clinic.plan)
    assert await clinic.recipients_on(1) == [ADA]
    clinic.notify.return_value = True
    assert await clinic.reminded_days([2, 3]) == [2]


async def test_a_plan_stays_on_the_worklist_while_the_node_is_catching_up(clinic):
    clinic.change(awaited_record=b"")
    clinic.resources.remove(clinic.plan)
    clinic.tip_age_ms = 3_600_000
    assert (await clinic.recipients_on(0), clinic.followed_patients()) == ([], [ADA])


async def test_reminders_end_with_a_death_an_erasure_or_the_plan(clinic):
    clinic.deaths = {ADA: "deceased"}
    assert await clinic.recipients_on(0) == []
    clinic.deaths, clinic.plan["status"] = {}, "revoked"
    assert await clinic.reminded_days([30, 31]) == []
    assert clinic.followed_patients() == []
    clinic.plan["status"] = "active"
    clinic.change(has_plan=True)
    clinic.database.erase(ADA, [care_plans.SCHEMA])
    assert await clinic.recipients_on(60) == []


async def test_screening_is_proposed_from_a_shared_chart_and_closed_when_it_is_done(clinic):
    clinic.resources[1] = {"resourceType": "Condition", "code": concept("icd-10|E11.9|Type 2 diabetes")}
    clinic.change(has_screening=True, awaited_record=b"")
    clinic.gaps = [checks.OWN_RECORDS_ONLY]
    assert (await clinic.recipients_on(0), clinic.record_proposals()) == ([], {})
    clinic.gaps = []
    assert ADA in await clinic.recipients_on(30)
    assert clinic.record_proposals() == {"Colonoscopy": ("active", False), "HbA1c": ("active", True)}
    clinic.resources.append(COLONOSCOPY)
    assert await clinic.recipients_on(60) == []
    assert clinic.record_proposals() == {"Colonoscopy": ("completed", False)}


@pytest.fixture
def screened(clinic):
    """Ada has no plan, and her colonoscopy is due."""
    clinic.resources.remove(clinic.plan)
    clinic.change(has_plan=False, has_screening=True, awaited_record=b"")
    return clinic


@pytest.mark.parametrize("code", ["73761001|Colonoscopy", "26390003|Total colectomy"])
async def test_a_sensitive_record_changes_no_general_proposal(screened, code):
    procedure = COLONOSCOPY | {"code": concept(f"snomed|{code}")}
    screened.resources.append(procedure)
    screened.sensitive_resources.append(procedure)
    assert await screened.recipients_on(60) == [ADA, GUARDIAN]
    assert screened.record_proposals() == {"Colonoscopy": ("active", False)}
    assert (await screened.recipients_on(90), screened.record_proposals()) == ([], {})


@pytest.mark.parametrize("change", [{"deceasedBoolean": True}, {"birthDate": "1940-01-01"}])
async def test_a_proposal_that_ends_without_its_test_is_revoked(screened, change):
    await screened.recipients_on(0)
    screened.record_proposals()
    screened.patient |= change
    assert await screened.recipients_on(30) == []
    assert screened.record_proposals() == {"Colonoscopy": ("revoked", False)}


async def test_a_proposal_is_announced_after_a_failure_but_not_again_after_its_erasure(screened):
    screened.notify.return_value = False
    assert (await screened.recipients_on(0), screened.record_proposals()) == ([ADA], {})
    screened.notify.return_value = True
    assert await screened.recipients_on(1) == [ADA, GUARDIAN]
    assert screened.record_proposals() == {"Colonoscopy": ("active", False)}
    screened.resources.pop()
    assert await screened.reminded_days([31, 61]) == []


async def test_a_record_that_does_not_prove_the_activity_stops_no_reminder(clinic):
    drug = {"text": "Ramipril"}
    clinic.plan["activity"][0]["detail"] |= {"kind": "MedicationRequest", "productCodeableConcept": drug}
    dose = {
        "resourceType": "MedicationAdministration",
        "status": "completed",
        "medicationCodeableConcept": drug,
    }
    clinic.resources.append(dose | {"effectiveDateTime": START.isoformat()})
    assert await clinic.reminded_days([0, 7, 8]) == [0, 8]


async def test_the_monthly_reads_stop_after_the_last_reminder(clinic):
    assert await clinic.reminded_days([53, 68]) == [53, 68]
    clinic.read_count = 0
    assert await clinic.reminded_days([98, 128, 400]) == []
    assert (clinic.read_count, clinic.followed_patients()) == (0, [ADA])


@pytest.mark.parametrize("has_screening", [False, True])
@pytest.mark.parametrize("cause", ["block", "death"])
async def test_a_plan_that_the_job_cannot_see_stays_on_the_worklist(clinic, cause, has_screening):
    clinic.patient["birthDate"] = "2000-01-01"
    clinic.change(has_screening=has_screening, awaited_record=b"")
    if cause == "block":
        clinic.resources, clinic.gate.limited_patients.return_value = [clinic.patient], {ADA}
    else:
        clinic.resources = [clinic.patient | {"deceasedBoolean": True}, clinic.plan]
    assert (await clinic.recipients_on(0), clinic.followed_patients()) == ([], [ADA])
    clinic.resources, clinic.gate.limited_patients.return_value = [clinic.patient, clinic.plan], set()
    assert await clinic.recipients_on(30) == [ADA, GUARDIAN]


async def test_a_death_in_the_own_record_suspends_the_reminders_without_a_read(clinic):
    def record_death(record_ids):
        clinic.database.prepare(recorded_deaths.SCHEMA)
        with clinic.database.write() as transaction:
            recorded_deaths.put(transaction, ADA, record_ids)

    record_death([bytes(16)])
    assert (await clinic.recipients_on(0), clinic.read_count, clinic.followed_patients()) == ([], 0, [ADA])
    record_death([])
    assert await clinic.recipients_on(30) == [ADA, GUARDIAN]


@pytest.mark.parametrize("evidence", ["attested", "attested in an unreadable account", "recorded"])
async def test_a_death_in_a_linked_account_stops_the_reminders(clinic, evidence):
    if evidence == "recorded":
        clinic.linked_resources[OTHER_ACCOUNT] = [clinic.patient | {"deceasedDateTime": "2027-01-20"}]
    elif evidence == "attested":
        clinic.linked_resources[OTHER_ACCOUNT], clinic.deaths[OTHER_ACCOUNT] = [], "deceased"
    else:
        clinic.gate.linked_accounts.return_value, clinic.deaths[OTHER_ACCOUNT] = {OTHER_ACCOUNT}, "deceased"
    assert await clinic.reminded_days([0, 1, 8]) == []
    clinic.linked_resources, clinic.deaths = {OTHER_ACCOUNT: [clinic.patient]}, {}
    assert await clinic.recipients_on(60) == [ADA, GUARDIAN]


@pytest.mark.parametrize(("has_journal", "count"), [(True, 0), (False, 1)])
def test_a_restore_without_the_journal_warns_of_newer_plans(clinic, has_journal, count):
    (hook,) = care_plans.SCHEMA.restore_hooks
    assert care_plans.PATIENTS.info["journaled"]
    with clinic.database.write() as transaction:
        assert len(hook(transaction, has_journal)) == count


async def test_a_merged_accounts_records_neither_cause_nor_complete_a_proposal(screened):
    diabetes = {"resourceType": "Condition", "code": concept("icd-10|E11.9|Type 2 diabetes")}
    screened.linked_resources[OTHER_ACCOUNT], screened.merged_only = [diabetes], frozenset([OTHER_ACCOUNT])
    await screened.recipients_on(0)
    assert screened.record_proposals() == {"Colonoscopy": ("active", False)}
    screened.linked_resources[OTHER_ACCOUNT].append(COLONOSCOPY)
    await screened.recipients_on(60)
    assert screened.record_proposals() == {"Colonoscopy": ("revoked", False)}


@pytest.mark.parametrize("with_merged", [False, True])
async def test_an_applications_job_gets_no_records_of_a_merged_account(clinic, with_merged):
    clinic.linked_resources[OTHER_ACCOUNT], clinic.merged_only = [COLONOSCOPY], frozenset([OTHER_ACCOUNT])
    requester = FhirRequester(clinic.session, is_service=True)
    person = await PersonCharts(clinic.services, None).read(requester, ADA, ["Procedure"], with_merged)
    assert (bool(person.chart.of_types("Procedure")), person.accounts) == (with_merged, {ADA, OTHER_ACCOUNT})
