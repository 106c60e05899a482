"""HL7's validator accepts a response that approves a request under a published rule."""

import pytest
from msgspec.structs import replace

from consilium.applications.claims.formats import fhir
from consilium.applications.claims.formats.fhir_clinical import clinical_facts
from consilium.applications.claims.formats.fhir_export import write_explanation, write_reply
from consilium.applications.claims.model import adjudication, reasons
from consilium.applications.claims.tests.resources import HL7, coded, raw
from consilium.applications.claims.tests.town import TODAY, billed, covered
from consilium.applications.claims.tests.unattended_fixtures import plan_file, request

pytestmark = pytest.mark.extended


async def test_an_automatic_approval_is_valid(fhir_validator):
    plan, (cover,) = adjudication.read(plan_file()), fhir.read_covers(raw(covered()))
    claim_type = coded("professional", f"{HL7}/claim-type")
    # The validator rejects R4's own binding of `ExplanationOfBenefit.priority`, which names a code system.
    for claim in (request(type=claim_type, priority=None), billed(type=claim_type, priority=None)):
        (bill,) = fhir.read_bills(raw(claim))
        reply = adjudication.decide(plan, cover, bill, facts=clinical_facts(bill, cover))
        rules = reply.reasons or (reasons.rule(plan.name, plan.version, "Visits to a doctor"),)
        approval = replace(reply, reasons=(reasons.AUTOMATIC.name, *rules), written=TODAY)
        assert approval.outcome == "granted"
        for document in (write_reply(bill, approval), write_explanation(bill, approval)):
            assert b"North Silver v1" in document
            await fhir_validator.check(document)
