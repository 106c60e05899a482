"""HL7's validator accepts a RiskAssessment, with and without a prediction."""

import pytest

from consilium.applications.questions.formats.risk import risk_assessment
from consilium.applications.questions.tests.risk_examples import assessment_of
from consilium.gateway.protocols.rest.responses import encode

pytestmark = pytest.mark.extended


async def test_computed_and_uncomputed_assessments_are_valid(fhir_validator):
    for assessment in (assessment_of(), assessment_of({"glucose": None}), assessment_of(has_died=True)):
        await fhir_validator.check(encode(risk_assessment(assessment, bytes(16), 10**12, bytes.decode)))
