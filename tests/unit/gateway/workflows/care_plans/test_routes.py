"""The routes with which staff draft plans and follow them."""

import json
from dataclasses import replace
from types import SimpleNamespace
from unittest import mock

import pytest
from aiohttp.test_utils import make_mocked_request

from consilium.client.linking.person import Person
from consilium.database import care_plans
from consilium.formats.decision_support import checks
from consilium.gateway.protocols.cds.charts import ChartSource, ReadableChart
from consilium.gateway.protocols.cds.routes import PAGE_PATIENTS
from consilium.gateway.protocols.rest.responses import decode
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.care_plans import apply_routes, progress_routes
from consilium.gateway.workflows.care_plans.charts import GENERAL_ONLY, PlanCharts
from consilium.gateway.workflows.care_plans.library import FOLDER, Library
from consilium.ledger.errors import Refused
from tests.unit.formats.care_plans.examples import definition_of, repeating, schedule_of
from tests.unit.formats.decision_support.examples import concept
from tests.unit.gateway.workflows.care_plans.clinic import ADA, OTHER_ACCOUNT, clinic as clinic


@pytest.fixture
def scope():
    return SimpleNamespace(has_general_consent=True)


@pytest.fixture
def get(clinic, scope, tmp_path):
    """Return a function that calls the first GET route whose path contains a text."""
    charts, library = PlanCharts(clinic.services, None), Library(tmp_path)
    routes = apply_routes.routes(None, library, charts)
    routes += progress_routes.ProgressRoutes(clinic.services, None, library, charts).routes()

    async def get(path, query="", **match_info):
        route = next(route for route in routes if path in route.path and route.method == "GET")
        response = await route.handler(make_mocked_request("GET", f"/?{query}", match_info=match_info))
        return decode(response.body)

    clinic.go_to(0)
    requester = FhirRequester(clinic.session)
    with (
        mock.patch.object(apply_routes, "authenticate_request", return_value=requester),
        mock.patch.object(progress_routes, "authenticate_request", return_value=requester),
        mock.patch.object(progress_routes, "scope_of", return_value=scope),
        mock.patch.object(ChartSource, "find", return_value=ADA),
        mock.patch.object(ReadableChart, "declare_records"),
    ):
        yield get


async def test_a_yearly_activity_is_due_again_on_the_plans_anniversary(get):
    plan = await get("$apply", "subject=Patient/ada", id="type-2-diabetes")
    assert schedule_of(plan)["Review visit"] == ["2027-01-31", "2028-01-31"]
    assert plan["period"] == {"start": "2027-01-31", "end": "2028-01-31"}


async def test_the_portal_can_name_every_action_that_the_clinician_has_not_chosen(get):
    query = "subject=Patient/ada&omit=collect-ramipril&omit=collect-amlodipine"
    assert "Collect ramipril" not in schedule_of(await get("$apply", query, id="hypertension"))
    with pytest.raises(Refused, match="no action surgery"):
        await get("$apply", f"{query}&omit=surgery", id="hypertension")


async def test_every_parameter_of_apply_is_used_or_named(get):
    context = "userType=nurse&userLanguage=de&userTaskContext=review&setting=IMP&settingContext=ward"
    query = f"subject=Patient/ada&practitioner=7&organization=Organization/8&encounter=9&{context}"
    plan = await get("$apply", query, id="hypertension")
    assert plan["contributor"] == [{"reference": "Practitioner/7"}, {"reference": "Organization/8"}]
    assert plan["encounter"] == {"reference": "Encounter/9"}
    assert (
        "no effect: userType, userLanguage, userTaskContext, setting, settingContext"
        in plan["note"][-1]["text"]
    )
    with pytest.raises(Refused, match="_count: the parameters are"):
        await get("$apply", "subject=Patient/ada&_count=1", id="hypertension")


async def test_hourly_doses_count_from_the_time_of_the_start(get, tmp_path):
    (tmp_path / FOLDER).mkdir()
    definition = definition_of(repeating("Dose", period=8, periodUnit="h", count=2.0), {"title": "Visit"})
    (tmp_path / FOLDER / "doses.json").write_text(json.dumps(definition))
    plan = await get("$apply", "subject=Patient/ada&periodStart=2027-02-01T19:00:00%2B01:00", id="doses")
    doses = ["2027-02-01T18:00:00+00:00", "2027-02-02T02:00:00+00:00"]
    assert schedule_of(plan) == {"Dose": doses, "Visit": ["2027-02-01"]}


async def test_opening_a_plan_that_a_restore_has_forgotten_resumes_its_reminders(clinic, get):
    care_plans.reschedule(clinic.database, care_plans.find(clinic.database, ADA), None, 0)
    assert (await get("worklist"))["patients"] == []
    await get("Patient", id="ada")
    assert len((await get("worklist"))["patients"]) == 1
    assert ADA in await clinic.recipients_on(0)


async def test_the_worklist_marks_a_plan_after_its_last_date(clinic, get):
    for day, has_run_out in ((60, False), (61, True)):
        clinic.go_to(day)
        (report,) = (await get("worklist"))["patients"]
        assert [plan["run_out"] for plan in report["plans"]] == [has_run_out]


async def test_staff_learn_when_the_institution_lacks_the_consent_for_reminders(get, scope):
    assert (await get("Patient", id="ada"))["reminder_limits"] == []
    scope.has_general_consent = False
    assert (await get("Patient", id="ada"))["reminder_limits"] == [progress_routes.NO_CONSENT]


async def test_the_worklist_has_whole_pages_that_do_not_count_hidden_patients(clinic, get):
    clinic.gate.hidden_patients.side_effect = lambda requester, patients: set(patients)
    for number in range(PAGE_PATIENTS):
        assert await get("worklist") == await get("worklist", "page=1") == {"patients": [], "unchecked": 0}
        care_plans.change(clinic.database, number.to_bytes(16), 0, has_plan=True)
    assert (await get("worklist"))["next_page"] == 1
    assert "next_page" not in await get("worklist", "page=1")
    for query in ("offset=1", "page=-1"):
        with pytest.raises(Refused, match="bad_request"):
            await get("worklist", query)


@pytest.mark.parametrize(
    ("detail", "status"),
    [
        ({"code": concept("loinc|9318-7|Urine albumin/creatinine ratio")}, "overdue"),
        (
            {"kind": "MedicationRequest", "productCodeableConcept": concept("Amlodipine 5 mg")},
            "not-prescribed",
        ),
        ({"kind": "Appointment", "code": None, "description": "Review visit"}, "overdue"),
        ({"code": concept("loinc|20447-9")}, "unknown"),
        ({"kind": "MedicationRequest", "productCodeableConcept": concept("Sertraline 50 mg")}, "unknown"),
        ({"kind": "Appointment", "code": None, "description": "Psychotherapy"}, "unknown"),
        ({"reasonCode": [concept("HIV infection")]}, "unknown"),
    ],
)
async def test_the_ordinary_consent_decides_about_all_but_sensitive_activities(clinic, get, detail, status):
    async def current_status():
        report = await get("Patient", id="ada")
        assert report["limits"] == (clinic.gaps or [GENERAL_ONLY])
        return report["plans"][0]["activities"][0]["current"]["status"]

    clinic.plan["activity"][0]["detail"] |= detail
    clinic.go_to(20)
    assert await current_status() == status
    clinic.gaps = ["No consent."]
    assert await current_status() == "unknown"


async def test_the_worklist_reads_only_the_types_that_a_plan_asks_for(clinic, get):
    requested_types = []

    async def open_excerpt(source, requester, account):
        requested_types.append(requester.searched_types if requester.accepts_excerpt else None)
        return replace(await clinic.open_account(requester, account), is_excerpt=True)

    for activity in clinic.plan["activity"]:
        if "detail" in activity:
            activity["detail"]["kind"] = "Appointment"
    with mock.patch.object(ChartSource, "_open", open_excerpt):
        assert len((await get("worklist"))["patients"]) == 1
    assert requested_types == [{"Patient", "CarePlan"}, {"Patient", "CarePlan", "Encounter"}]


async def test_a_withheld_record_does_not_change_a_plans_answer(clinic, get):
    clinic.go_to(20)
    report = await get("Patient", id="ada")
    clinic.gaps, clinic.has_general_consent = [checks.OWN_RECORDS_ONLY], True
    assert await get("Patient", id="ada") == report


async def test_the_worklist_has_one_row_with_the_plans_of_merged_accounts(clinic, get):
    clinic.linked_resources[OTHER_ACCOUNT] = [
        clinic.patient,
        clinic.plan | {"id": "second", "title": "Asthma"},
    ]
    care_plans.change(clinic.database, OTHER_ACCOUNT, 0, has_plan=True)
    assert len((await get("worklist"))["patients"]) == 2
    clinic.gate.person.side_effect = lambda account, requester: Person((account,), (), (ADA, OTHER_ACCOUNT))
    (report,) = (await get("worklist"))["patients"]
    assert [plan["own"] for plan in report["plans"]] == [True, True]
