"""The validator finds errors, so its silence in the other tests has a meaning."""

import pytest

from tests.conformance.validator import IPS_BUNDLE

pytestmark = pytest.mark.extended

PATIENT = {"resourceType": "Patient", "gender": "female"}


async def test_the_validator_accepts_valid_json_and_xml(fhir_validator):
    await fhir_validator.check(PATIENT)
    await fhir_validator.check('<Patient xmlns="http://hl7.org/fhir"><gender value="male"/></Patient>')


async def test_the_validator_checks_elements_codes_and_bundle_rules(fhir_validator):
    assert await fhir_validator.errors({**PATIENT, "colour": "blue"})
    assert await fhir_validator.errors({**PATIENT, "gender": "blue"})
    entry = {"resource": {**PATIENT, "id": "a"}, "search": {"mode": "match"}}
    errors = await fhir_validator.errors({"resourceType": "Bundle", "type": "searchset", "entry": [entry]})
    assert any("fullUrl" in error for error in errors)


async def test_the_validator_applies_the_requested_profile(fhir_validator):
    collection = {"resourceType": "Bundle", "type": "collection"}
    await fhir_validator.check(collection)
    assert any("'document'" in error for error in await fhir_validator.errors(collection, IPS_BUNDLE))


async def test_an_unloaded_profile_is_an_error_only_if_the_test_requests_it(fhir_validator):
    unloaded = "http://hl7.org/fhir/us/core/StructureDefinition/us-core-patient"
    await fhir_validator.check({**PATIENT, "meta": {"profile": [unloaded]}})
    assert await fhir_validator.errors(PATIENT, unloaded)
