"""The searches of US Core 6.1.0 and IPA 1.0, and an invented chart on which each has a known result.

The combinations are the SHALL and SHOULD searches of the guides. ONC's Inferno test kits list them as metadata
(inferno-framework/us-core-test-kit and ipa-test-kit, Apache-2.0).

Each type has one example that matches every parameter. For each parameter, it also has a variant that differs from the
example only in that parameter's element.
"""

import json
from typing import Any, NamedTuple

LOINC, SNOMED = "http://loinc.org", "http://snomed.info/sct"
HL7, TERMS = "http://hl7.org/fhir", "http://terminology.hl7.org/CodeSystem"
US_CORE = f"{HL7}/us/core"
RXNORM = "http://www.nlm.nih.gov/research/umls/rxnorm"
DAY, EARLIER_DAY, BETWEEN = "2020-06-15", "2010-06-15", "2015-01-01T00:00:00+00:00"


class Parameter(NamedTuple):
    """A parameter's element, its value in the example and in the variant, and the search values for both."""

    element: str
    value: Any
    other: Any
    text: str
    other_text: str = ""
    system: str = ""
    is_date: bool = False


class Requirement(NamedTuple):
    """A type's combinations, such as `patient+code`, and the elements of its example that no parameter sets."""

    searches: str
    fixed: dict[str, Any]
    parameters: dict[str, Parameter]
    includes: tuple[str, ...] = ()


def concept(system, code):
    return {"coding": [{"system": system, "code": code}]}


def to(target):
    return {"reference": target if "/" in target else f"{target}/example"}


def token(element, system, code, other, wrap=lambda value: value):
    return Parameter(element, wrap(concept(system, code)), wrap(concept(system, other)), code, other, system)


def tokens(element, system, code, other):
    return token(element, system, code, other, lambda value: [value])


def code(element, system, value, other):
    return Parameter(element, value, other, value, other, f"{HL7}/{system}")


def date(element, wrap=lambda day: f"{day}T12:00:00Z"):
    return Parameter(element, wrap(DAY), wrap(EARLIER_DAY), DAY, EARLIER_DAY, is_date=True)


def period(day):
    return {"start": f"{day}T08:00:00Z", "end": f"{day}T09:00:00Z"}


def identifier(system, value, other):
    return Parameter(
        "identifier",
        [{"system": system, "value": value}],
        [{"system": system, "value": other}],
        value,
        other,
        system,
    )


def address(member, value, other):
    whole = {"line": ["1 Elm Road"], "city": "Salem", "state": "MA", "postalCode": "01970"}
    return Parameter("address", whole, whole | {member: other}, value, other)


PATIENT = to("Patient")
NAME = Parameter("name", [{"family": "Okafor", "given": ["Ada"]}], [{"family": "Lind"}], "Okafor", "Lind")
ENCOUNTER = Parameter("encounter", to("Encounter"), to("Encounter/status"), "Encounter/example")
NPI = identifier(f"{HL7}/sid/us-npi", "1234567893", "1245319599")
MEDICATION = {"subject": PATIENT, "medicationReference": to("Medication")}
ASSERTED = f"{HL7}/StructureDefinition/condition-assertedDate"

REQUIREMENTS = {
    "AllergyIntolerance": Requirement(
        "patient patient+clinical-status",
        {"patient": PATIENT, "code": concept(RXNORM, "7980")},
        {
            "clinical-status": token(
                "clinicalStatus", f"{TERMS}/allergyintolerance-clinical", "active", "resolved"
            )
        },
    ),
    "CarePlan": Requirement(
        "patient+category patient+category+date patient+category+status patient+category+status+date",
        {"subject": PATIENT, "intent": "plan"},
        {
            "category": tokens("category", f"{US_CORE}/CodeSystem/careplan-category", "assess-plan", "other"),
            "date": date("period", period),
            "status": code("status", "request-status", "active", "completed"),
        },
    ),
    "CareTeam": Requirement(
        "patient+status patient+role role",
        {"subject": PATIENT},
        {
            "status": code("status", "care-team-status", "active", "inactive"),
            "role": token(
                "participant",
                SNOMED,
                "17561000",
                "46255001",
                lambda role: [
                    {"role": [role], "member": to(kind)}
                    for kind in ("Patient", "Practitioner", "PractitionerRole", "RelatedPerson")
                ],
            ),
        },
        tuple(
            f"participant:{kind}" for kind in ("Patient", "Practitioner", "PractitionerRole", "RelatedPerson")
        ),
    ),
    "Condition": Requirement(
        "patient patient+category patient+category+clinical-status patient+category+encounter patient+code "
        "patient+clinical-status patient+onset-date patient+asserted-date patient+recorded-date "
        "patient+abatement-date",
        {"subject": PATIENT},
        {
            "category": tokens(
                "category", f"{TERMS}/condition-category", "problem-list-item", "encounter-diagnosis"
            ),
            "clinical-status": token("clinicalStatus", f"{TERMS}/condition-clinical", "resolved", "inactive"),
            "code": token("code", SNOMED, "195967001", "38341003"),
            "encounter": ENCOUNTER,
            "onset-date": date("onsetDateTime"),
            "asserted-date": date("extension", lambda day: [{"url": ASSERTED, "valueDateTime": day}]),
            "recorded-date": date("recordedDate"),
            "abatement-date": date("abatementDateTime"),
        },
    ),
    "Coverage": Requirement(
        "patient", {"status": "active", "beneficiary": PATIENT, "payor": [to("Organization")]}, {}
    ),
    "Device": Requirement(
        "patient patient+type patient+status",
        {"patient": PATIENT},
        {
            "type": token("type", SNOMED, "14106009", "72506001"),
            "status": code("status", "device-status", "active", "inactive"),
        },
    ),
    "DiagnosticReport": Requirement(
        "patient patient+category patient+code patient+category+date patient+status patient+code+date",
        {"subject": PATIENT, "performer": [to("Organization")], "result": [to("Observation")]},
        {
            "category": tokens("category", f"{TERMS}/v2-0074", "LAB", "RAD"),
            "code": token("code", LOINC, "24323-8", "58410-2"),
            "date": date("effectiveDateTime"),
            "status": code("status", "diagnostic-report-status", "final", "preliminary"),
        },
    ),
    "DocumentReference": Requirement(
        "_id patient patient+category patient+category+date patient+type patient+status patient+type+period "
        "patient+type+date patient+contenttype",
        {"subject": PATIENT, "author": [to("Practitioner")]},
        {
            "category": tokens(
                "category",
                f"{US_CORE}/CodeSystem/us-core-documentreference-category",
                "clinical-note",
                "other",
            ),
            "type": token("type", LOINC, "34133-9", "18842-5"),
            "date": date("date"),
            "period": date("context", lambda day: {"period": period(day)}),
            "status": code("status", "document-reference-status", "current", "superseded"),
            "contenttype": Parameter(
                "content",
                [{"attachment": {"contentType": "text/plain", "data": "Tm90ZQ=="}}],
                [{"attachment": {"contentType": "text/html", "data": "Tm90ZQ=="}}],
                "text/plain",
                "text/html",
            ),
        },
    ),
    "Encounter": Requirement(
        "_id identifier patient patient+date patient+class patient+type patient+status patient+location "
        "patient+discharge-disposition",
        {
            "subject": PATIENT,
            "serviceProvider": to("Organization"),
            "participant": [{"individual": to("Practitioner")}],
        },
        {
            "identifier": identifier("urn:oid:2.999.7.3", "V-1", "V-2"),
            "date": date("period", period),
            "class": token("class", f"{TERMS}/v3-ActCode", "IMP", "AMB", lambda value: value["coding"][0]),
            "type": tokens("type", SNOMED, "32485007", "185349003"),
            "status": code("status", "encounter-status", "finished", "planned"),
            "location": Parameter(
                "location",
                [{"location": to("Location")}],
                [{"location": to("Location/name")}],
                "Location/example",
            ),
            "discharge-disposition": token(
                "hospitalization",
                f"{TERMS}/discharge-disposition",
                "home",
                "rehab",
                lambda value: {"dischargeDisposition": value},
            ),
        },
    ),
    "Endpoint": Requirement(
        "",
        {
            "status": "active",
            "connectionType": {"system": f"{TERMS}/endpoint-connection-type", "code": "direct-project"},
            "payloadType": [{"text": "Any"}],
            "address": "mailto:okafor@direct.example",
        },
        {},
    ),
    "Goal": Requirement(
        "patient patient+lifecycle-status patient+target-date patient+description",
        {"subject": PATIENT},
        {
            "lifecycle-status": code("lifecycleStatus", "goal-status", "active", "completed"),
            "target-date": date("target", lambda day: [{"dueDate": day}]),
            "description": token("description", SNOMED, "289169006", "160617001"),
        },
    ),
    "Immunization": Requirement(
        "patient patient+date patient+status",
        {"patient": PATIENT, "vaccineCode": concept(f"{HL7}/sid/cvx", "140"), "location": to("Location")},
        {
            "date": date("occurrenceDateTime"),
            "status": code("status", "event-status", "completed", "not-done"),
        },
    ),
    "Location": Requirement(
        "name address address-city address-state address-postalcode",
        {"managingOrganization": to("Organization")},
        {
            "name": Parameter("name", "North Ward", "South Ward", "North", "South"),
            "address": address("line", "1 Elm", "2 Oak")._replace(
                other={"line": ["2 Oak Road"], "city": "Salem", "state": "MA", "postalCode": "01970"}
            ),
            "address-city": address("city", "Salem", "Dover"),
            "address-state": address("state", "MA", "NH"),
            "address-postalcode": address("postalCode", "01970", "03820"),
        },
    ),
    "Medication": Requirement("", {"code": concept(RXNORM, "197361")}, {}),
    "MedicationDispense": Requirement(
        "patient patient+status patient+status+type",
        MEDICATION | {"authorizingPrescription": [to("MedicationRequest")]},
        {
            "status": code("status", "", "completed", "stopped")._replace(
                system=f"{TERMS}/medicationdispense-status"
            ),
            "type": token("type", f"{TERMS}/v3-ActCode", "FF", "RF"),
        },
        ("medication",),
    ),
    "MedicationRequest": Requirement(
        "patient category patient+intent patient+intent+status patient+intent+encounter patient+intent+authoredon",
        MEDICATION | {"requester": to("Practitioner")},
        {
            "intent": code("intent", "CodeSystem/medicationrequest-intent", "order", "plan"),
            "status": code("status", "CodeSystem/medicationrequest-status", "active", "stopped"),
            "category": tokens("category", f"{TERMS}/medicationrequest-category", "community", "inpatient"),
            "encounter": ENCOUNTER,
            "authoredon": date("authoredOn"),
        },
        ("medication",),
    ),
    "MedicationStatement": Requirement(
        "patient patient+status",
        MEDICATION,
        {"status": code("status", "CodeSystem/medication-statement-status", "active", "stopped")},
        ("medication",),
    ),
    "Observation": Requirement(
        "patient+category patient+code patient+category+date patient+category+status patient+code+date",
        {"subject": PATIENT, "specimen": to("Specimen"), "valueString": "Normal"},
        {
            "category": tokens("category", f"{TERMS}/observation-category", "laboratory", "survey"),
            "code": token("code", LOINC, "2339-0", "2951-2"),
            "date": date("effectiveDateTime"),
            "status": code("status", "observation-status", "final", "amended"),
        },
    ),
    "Organization": Requirement(
        "name address",
        {"active": True},
        {
            "name": Parameter("name", "Harbor Laboratory", "Valley Clinic", "Harbor", "Valley"),
            "address": Parameter("address", [{"city": "Salem"}], [{"city": "Dover"}], "Salem", "Dover"),
        },
    ),
    "Practitioner": Requirement("_id name identifier", {}, {"name": NAME, "identifier": NPI}),
    "PractitionerRole": Requirement(
        "specialty practitioner",
        {"organization": to("Organization"), "endpoint": [to("Endpoint")]},
        {
            "specialty": tokens("specialty", "http://nucc.org/provider-taxonomy", "208D00000X", "207RC0000X"),
            "practitioner": Parameter(
                "practitioner", to("Practitioner"), to("Practitioner/name"), "Practitioner/example"
            ),
        },
        ("endpoint", "practitioner"),
    ),
    "Procedure": Requirement(
        "patient patient+date patient+status patient+code+date",
        {"subject": PATIENT, "basedOn": [to("ServiceRequest")]},
        {
            "date": date("performedPeriod", period),
            "status": code("status", "event-status", "completed", "stopped"),
            "code": token("code", SNOMED, "80146002", "73761001"),
        },
    ),
    "QuestionnaireResponse": Requirement(
        "_id patient patient+status patient+authored patient+questionnaire",
        {"subject": PATIENT},
        {
            "status": code("status", "questionnaire-answers-status", "completed", "amended"),
            "authored": date("authored"),
            "questionnaire": Parameter(
                "questionnaire",
                f"{LOINC}/q/44249-1",
                f"{LOINC}/q/69737-5",
                f"{LOINC}/q/44249-1",
                f"{LOINC}/q/69737-5",
            ),
        },
    ),
    "RelatedPerson": Requirement(
        "_id patient name patient+name", {"active": True, "patient": PATIENT}, {"name": NAME}
    ),
    "ServiceRequest": Requirement(
        "_id patient patient+category patient+code patient+category+authored patient+status patient+code+authored",
        {"subject": PATIENT, "intent": "order", "requester": to("Practitioner")},
        {
            "category": tokens("category", SNOMED, "108252007", "363679005"),
            "code": token("code", LOINC, "24323-8", "58410-2"),
            "authored": date("authoredOn"),
            "status": code("status", "request-status", "active", "revoked"),
        },
    ),
    "Specimen": Requirement("_id patient", {"subject": PATIENT, "type": concept(SNOMED, "119297000")}, {}),
}


def omb_extension(name, omb_code):
    coding = {"system": "urn:oid:2.16.840.1.113883.6.238", "code": omb_code}
    parts = [{"url": "ombCategory", "valueCoding": coding}, {"url": "text", "valueString": name}]
    return {"url": f"{US_CORE}/StructureDefinition/us-core-{name}", "extension": parts}


PERSON = {
    "resourceType": "Patient",
    "id": "example",
    "extension": [omb_extension("race", "2054-5"), omb_extension("ethnicity", "2186-5")],
    "identifier": [{"system": "urn:oid:2.999.7.2", "value": "A-1001"}],
    "name": [{"family": "Shaw", "given": ["Amy"]}],
    "gender": "female",
    "birthDate": "1987-02-20",
    "deceasedDateTime": "2022-07-22T10:00:00Z",
}
PATIENT_SEARCHES = (
    "identifier name birthdate+name gender+name birthdate+family family+gender "
    "death-date+family birthdate family gender given race ethnicity"
)
PATIENT_VALUES = {
    "identifier": ("urn:oid:2.999.7.2|A-1001", "urn:oid:2.999.7.2|A-1002"),
    "name": ("Shaw", "Lind"),
    "family": ("Shaw", "Amy"),
    "given": ("Amy", "Shaw"),
    "gender": ("female", "male"),
    "birthdate": ("1987-02-20", "1987-02-21"),
    "death-date": ("2022-07-22", "2022-07-23"),
    "race": ("2054-5", "2186-5"),
    "ethnicity": ("2186-5", "2054-5"),
}
"""For each parameter, a value that matches PERSON and one that does not."""


def resources():
    """Yield the chart's resources. A variant's id is the name of its parameter."""
    yield PERSON
    for kind, requirement in REQUIREMENTS.items():
        values = {one.element: one.value for one in requirement.parameters.values()}
        example = {"resourceType": kind, "id": "example", **requirement.fixed, **values}
        yield example
        for name, parameter in requirement.parameters.items():
            yield example | {"id": name, parameter.element: parameter.other}


def bundle(chosen=()):
    entries = [
        {"fullUrl": f"https://ehr.example/fhir/{one['resourceType']}/{one['id']}", "resource": one}
        for one in chosen or resources()
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
