"""HL7's validator accepts `$summary` as an International Patient Summary."""

import json

import pytest

from consilium.gateway.protocols.bulk.summary.document import summarize
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.testkit.synthetic.patients import generate_bundle
from tests.conformance.validator import IPS_BUNDLE
from tests.unit.gateway.endpoints import RECORDED_MS, chart_of

pytestmark = pytest.mark.extended

BASE = "https://north.example.net/fhir"
ABOUT = {"reference": "Patient/1"}


def summary_of(*bundles):
    return encode(summarize(chart_of(*bundles), base=BASE, generated_ms=RECORDED_MS))


async def errors_in(validator, summary):
    """Return a summary's errors.

    HAPI's offline validator cannot resolve the versioned target profiles of two references in IPS's Patient. They are
    validated against base R4, and removed for the IPS profile.
    """
    bundle = decode(summary)
    patient = bundle["entry"][1]["resource"]
    errors = await validator.errors(encode(patient))
    for name in ("generalPractitioner", "managingOrganization"):
        patient.pop(name, None)
    return errors + await validator.errors(encode(bundle), IPS_BUNDLE)


def collection(*resources):
    entries = [{"resource": {"id": str(number), **one}} for number, one in enumerate(resources, 1)]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


def concept(system, code):
    return {"coding": [{"system": system, "code": code}]}


def tobacco_use(day, *other_codes):
    return {
        "resourceType": "Observation",
        "status": "final",
        "category": [concept("http://terminology.hl7.org/CodeSystem/observation-category", "social-history")],
        "code": {
            "coding": [{"system": "http://loinc.org", "code": one} for one in ("72166-2", *other_codes)]
        },
        "subject": ABOUT,
        "effectiveDateTime": day,
        "valueCodeableConcept": concept("http://snomed.info/sct", "8517006"),
    }


async def test_the_summary_of_an_empty_chart_is_valid_ips(fhir_validator):
    await fhir_validator.check(summary_of(), IPS_BUNDLE)


async def test_the_summary_of_a_generated_chart_is_valid(fhir_validator):
    assert await errors_in(fhir_validator, summary_of(generate_bundle(7, 30))) == []


@pytest.mark.parametrize(("pattern", "step"), [("synthea/*.json", 12), ("ccda/[!H]*.xml", 11)])
async def test_the_summaries_of_public_sample_charts_are_valid(fhir_validator, test_data, pattern, step):
    """HL7's own C-CDA samples are left out, because the offline validator does not know their language, `fr-CN`."""
    files = sorted(test_data.glob(pattern))[::step]
    if not files:
        pytest.skip(f"no files match {pattern} in {test_data}")
    for path in files:
        assert await errors_in(fhir_validator, summary_of(path.read_bytes())) == [], path.name


async def test_a_summary_with_an_invalid_record_does_not_claim_the_ips_profile(fhir_validator):
    status = concept("http://hl7.org/fhir/ValueSet/condition-clinical", "active")
    problem = {
        "resourceType": "Condition",
        "clinicalStatus": status,
        "code": {"text": "Gout"},
        "subject": ABOUT,
    }
    summary = summary_of(collection({"resourceType": "Patient"}, problem))
    assert any("clinicalStatus" in one for one in await errors_in(fhir_validator, summary))
    assert b'"profile"' not in summary


async def test_records_that_a_section_does_not_allow_stay_in_the_document(fhir_validator):
    prohibition = {"status": "active", "intent": "order", "doNotPerform": True, "subject": ABOUT}
    summary = summary_of(
        collection(
            {"resourceType": "Patient", "name": [{"use": "anonymous"}]},
            {
                "resourceType": "MedicationRequest",
                **prohibition,
                "medicationCodeableConcept": {"text": "Ibuprofen"},
            },
            {"resourceType": "ServiceRequest", **prohibition, "code": {"text": "Resuscitation"}},
            {"resourceType": "Device", "status": "active", "patient": ABOUT, "type": {"text": "Pacemaker"}},
            tobacco_use("2020-01-01"),
            tobacco_use("2021-01-01", "11367-0"),
        )
    )
    await fhir_validator.check(summary, IPS_BUNDLE)
    sections = {one["title"]: one for one in json.loads(summary)["entry"][0]["resource"]["section"]}
    related = [one["reference"].split("/")[-2] for one in sections["Related records"]["entry"]]
    assert related == ["MedicationRequest", "ServiceRequest", "Device", "Observation"]
    for title, name in (
        ("Alerts", "Ibuprofen"),
        ("Advance directives", "Resuscitation"),
        ("Devices", "Pacemaker"),
    ):
        assert name in sections[title]["text"]["div"]
