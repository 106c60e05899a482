"""Each route that takes a patient includes the data of her other accounts, or declares here why it does not."""

import json
import re
import subprocess
import sys

import pytest

from tests.scale import person_routes
from tests.support.suites import PROJECT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("person"),
]

INCLUDED_PERCENT_MIN = 90
"""An answer keeps the name and the birth date of the account that the caller asked for."""
EXCLUDED_PERCENT_MAX = 1
"""Two unrelated charts can share a word or a number."""

MERGED_ONLY = {
    "The institution keeps these records under its own registrations, which staff join with a merge.": """
        /fhir/Patient/{patient}/$explanation-of-benefit /fhir/Patient/{patient}/$balance
        /apps/devices/patients/{patient}/trends /apps/messages/threads/search /apps/visit/appointments
        /staff/desk/visit/appointments /fhir/Patient/{patient}/$health-cards-issue
        /apps/vaccination/patients/{patient}/cards /apps/vaccination/patients/{patient}/cards/file
        /apps/vaccination/patients/{patient}/doses /apps/prescription/refills /staff/sharing/{patient}/letters
        /apps/audit/accesses
    """,
}
ONE_ACCOUNT = {
    "Each account has its own consents and its own access log.": """
        /fhir/AuditEvent /fhir/AuditEvent/$proof /fhir/Consent
    """,
    "The answer describes the registration, and contains no clinical record.": """
        /staff/merges/{patient}/{other} /apps/recovery/details /apps/audit/patient-names
        /fhir/DocumentReference/summary-{patient} GET:/staff/charts/{patient}
    """,
    "An unfinished note stays in the account for which its author began it.": "/staff/unfinished/{patient}",
}
UNOBSERVED = {
    "The sample data gives both accounts the same answer.": """
        /apps/visit/encounters/open /fhir/Patient/{patient}/Condition /fhir/PlanDefinition/hypertension/$apply
        /fhir/CoverageEligibilityRequest/$submit /staff/sharing/{patient} /staff/copies/{patient}
    """,
}
NOT_CALLED = {
    "The samples have no successful call.": "/fhir/Patient/{id}/$risk",
    "The same operation is called with GET.": """
        /fhir/Patient/{id}/$balance /fhir/Patient/{id}/$everything /fhir/Patient/{id}/$explanation-of-benefit
        /fhir/Patient/{id}/$health-cards-issue /fhir/Patient/{id}/$summary
    """,
    "Keys and permissions belong to one account, and never spread.": """
        /apps/recovery/approvals /apps/recovery/cancellations /apps/recovery/guardian-endings
        /apps/recovery/guardian-requests /apps/recovery/handovers /apps/recovery/invitation-withdrawals
        /apps/recovery/invitations /apps/recovery/linked-claims /apps/recovery/recoveries
        /fhir/Patient/{id}/$break-the-glass
    """,
    "The route writes, and lists no data.": """
        /staff/following/{patient} /apps/claims/coverages /apps/devices/assignments /apps/messages/messages
        /apps/prescription/cancellations /apps/prescription/decisions /apps/prescription/reviews
        /apps/recovery/corrections /apps/trials/trials/{id}/participants /apps/vaccination/doses
        /apps/visit/appointments /apps/visit/appointments/{id}/check-in /apps/visit/visits /apps/visit/walk-ins
        /staff/deaths/{patient}/attestation /staff/deaths/{patient}/reversal /staff/moves/{patient}
        /cds-services/care-plans/Patient/{id}/reminders /staff/filing/{patient}
        /staff/sharing/{patient}/choice /staff/sharing/{patient}/answers /staff/sharing/{patient}/letters/{letter}
        /staff/matches/{patient}/{other} /staff/matches/{patient}/{other}/undo
    """,
}
GROWING_LOG = "GET /fhir/AuditEvent?patient={patient}"
"""The test's own reads extend both accounts' logs, so only the stages before the link can be compared."""


def is_declared(name, paths_by_reason):
    method, path = name.partition("?")[0].split()
    return not {path, f"{method}:{path}"}.isdisjoint(" ".join(paths_by_reason.values()).split())


@pytest.fixture(scope="module")
def report():
    command = [sys.executable, "-m", person_routes.__name__]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


def test_every_route_that_takes_a_patient_is_called_or_declared(report):
    def is_called(route):
        pattern = "[^/]+".join(map(re.escape, re.split(r"\{\w+\}", route)))
        return any(re.fullmatch(pattern, name.partition("?")[0]) for name in person_routes.REQUESTS)

    assert report["errors"] == []
    assert [
        route for route in report["routes"] if not is_called(route) and not is_declared(route, NOT_CALLED)
    ] == []


@pytest.mark.parametrize("name", person_routes.REQUESTS)
def test_a_route_follows_merges_links_restarts_and_undoing(report, name):
    percentages = report["percentages"][name]
    assert bool(percentages) != is_declared(name, UNOBSERVED)
    relations = ("merged",) if is_declared(name, MERGED_ONLY) else ("merged", "linked")
    for stage, percentage in percentages.items():
        if stage.startswith(relations) and not is_declared(name, ONE_ACCOUNT):
            assert percentage >= INCLUDED_PERCENT_MIN, stage
        elif name != GROWING_LOG or "merged" in stage:
            assert percentage <= EXCLUDED_PERCENT_MAX, stage
