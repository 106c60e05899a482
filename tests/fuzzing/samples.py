"""Valid requests for the routes whose input no schema describes. The fuzzer damages them.

A route without a sample is fuzzed too, but fewer of its requests pass the first check.
"""

from __future__ import annotations

from typing import Any, Final

from consilium.gateway.protocols.rest.dicomweb_paths import DICOMWEB_READS
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.testkit.synthetic.studies import STOW_TYPE, generate_study, stow_body, study_uid
from tests.fuzzing.client import FORM, Client
from tests.fuzzing.hospital import SERVICE, Request
from tests.unit.formats.care_plans.examples import applied, cycles

TIME: Final = "2026-01-05T09:30:00Z"
HL7_HEADER: Final = "MSH|^~\\&|LAB|KH|EHR|KH|20240502080000+0200||{}|1|P|2.5.1||||||UNICODE UTF-8"
HL7_PATIENT: Final = "PID|1||4711^^^KH^MR||Miller^Ada||19580303|F"
HL7_SEGMENTS: Final = {
    "ORU^R01^ORU_R01": (
        "OBR|1||F1|57021-8^CBC^LN|||202405020700||||||||||||||||||F",
        "OBX|1|NM|718-7^Hemoglobin^LN||13.2|g/dL^^UCUM|12-16|N|||F|||20240502",
        "OBX|2|SN|2345-7^Glucose^LN||>^100|mg/dL^^UCUM|||||F",
        "NTE|1||Fasting",
    ),
    "ADT^A01^ADT_A01": (
        "PV1|1|I|W1^2^3||||7^Lee^Kim||||||||||||V1|||||||||||||||||||||||||202405020700|202405030700",
        "AL1|1|DA|7980^Penicillin^RXNORM|SV|Rash|20200101",
        "DG1|1||J45^Asthma^I10||20200101|F",
    ),
    "ADT^A40^ADT_A39": ("MRG|4712^^^KH^MR",),
    "VXU^V04^VXU_V04": (
        "ORC|RE||D1^KH",
        "RXA|0|1|20240502|20240502|208^COVID-19^CVX|0.3|mL^^UCUM||00^New^NIP001||||||L1|20250101|PFR^Pfizer^MVX|||CP|A",
    ),
}
HL7_MESSAGES: Final = [
    "".join(f"{segment}\r" for segment in (HL7_HEADER.format(kind), HL7_PATIENT, *segments)).encode()
    for kind, segments in HL7_SEGMENTS.items()
]


def resources(patient: str) -> list[dict[str, Any]]:
    """Return resources of the types that have routes of their own."""
    reference, period = {"reference": f"Patient/{patient}"}, {"start": "2020-01-01", "end": "2090-01-01"}

    def concept(system: str, code: str) -> dict[str, Any]:
        return {"coding": [{"system": system, "code": code}]}

    return [
        {"resourceType": "Group", "id": "fuzzed", "type": "person", "actual": True, "name": "Ward"}
        | {"member": [{"entity": reference, "period": period}]},
        {"resourceType": "List", "id": "fuzzed", "status": "current", "mode": "working", "title": "Ward"}
        | {"entry": [{"item": reference, "date": TIME}]},
        {
            "resourceType": "Subscription",
            "status": "requested",
            "reason": "Pulse",
            "end": "2090-01-01T00:00:00Z",
        }
        | {"criteria": "Observation?code=8867-4&date=ge2020-01-01", "channel": {"type": "websocket"}},
        {"resourceType": "Consent", "status": "proposed", "patient": reference, "dateTime": TIME}
        | {"scope": concept("http://terminology.hl7.org/CodeSystem/consentscope", "patient-privacy")}
        | {"category": [concept("http://loinc.org", "59284-0")], "policy": [{"uri": "urn:policy"}]}
        | {"provision": {"type": "permit", "period": period, "dataPeriod": period}},
    ]


def image_paths(seed: int) -> list[str]:
    """Return a path for each reading route of DICOMweb, about the first image of a generated study."""
    uid = study_uid(seed)
    names = {"study": uid, "series": f"{uid}.1", "instance": f"{uid}.1.1", "frames": 1, "tag": "7FE00010"}
    return [route.removeprefix("GET ").format(**names) for route in DICOMWEB_READS]


def image_requests(patient: str, user: str) -> list[Request]:
    """Return requests that store a study, and read it in every way."""
    body = b"".join(stow_body(generate_study({"id": patient}, size=8, seed=1)))
    search = [("StudyDate", "20200101-"), ("includefield", "Rows"), ("limit", "5")]
    picture = [("window", "40,400,linear"), ("viewport", "16,16,0,0,4,4"), ("quality", "50")]
    return [
        Request("POST", "/dicomweb/studies", body=body, content_type=STOW_TYPE, user=user),
        *(
            Request(
                "GET", path, [("PatientID", patient), *(picture if "rendered" in path else search)], user=user
            )
            for path in image_paths(1)
        ),
    ]


def requests(client: Client) -> list[Request]:
    """Return requests for the login, for decision support, and for what creates something to read later."""
    hospital = client.hospital
    patient, user = hospital.patients[0], hospital.staff[0]
    portal = {"client_id": PORTAL, "redirect_uri": client.portal}
    login = portal | {
        "response_type": "code",
        "scope": PORTAL_SCOPE,
        "state": "x",
        "aud": f"{client.origin}/fhir",
    }
    login |= {"code_challenge": "x" * 43, "code_challenge_method": "S256", "max_age": "60", "launch": "x"}
    forms = [
        ("authorize", login),
        ("token", portal | {"grant_type": "authorization_code", "code": "x", "code_verifier": "x" * 43}),
        ("token", portal | {"grant_type": "refresh_token", "refresh_token": "x", "scope": "openid"}),
        ("revoke", portal | {"token": "x", "token_type_hint": "access_token"}),
        ("patient", {"state": "x", "patient": patient}),
    ]
    orders = [{"resource": order} for order in client.resources["MedicationRequest"][:2]]
    context = {"patientId": patient, "userId": f"Practitioner/{user}"}
    context["draftOrders"] = {"resourceType": "Bundle", "type": "collection", "entry": orders}
    prefetch = {"patient": next(iter(client.resources["Patient"]), None)}
    hook = {"hookInstance": "1", "context": context, "prefetch": prefetch}
    card = {"card": "00000000-0000-4000-8000-000000000000", "outcome": "accepted", "outcomeTimestamp": TIME}
    match = {
        "resourceType": "Parameters",
        "parameter": [{"name": "resource", "resource": prefetch["patient"]}],
    }
    parameters = [
        {"name": "subject", "valueString": patient},
        {"name": "planDefinition", "resource": cycles()},
    ]
    application = {"resourceType": "Parameters", "parameter": parameters}
    plan = applied(cycles(), patient=patient) | {"status": "active", "author": {"display": "Dr Lee"}}
    plans_path = f"/cds-services/care-plans/Patient/{patient}"
    export = [("_since", TIME), ("_type", "Observation")]
    return [
        Request("GET", "/smart/authorize", [(name, login[name]) for name in login if name != "launch"]),
        *(Request("POST", f"/smart/{name}", body=form, content_type=FORM) for name, form in forms),
        *(
            Request("POST", f"/cds-services/{name}", body={"hook": name, **hook}, user=user)
            for name in ("patient-view", "order-sign")
        ),
        Request("POST", "/cds-services/order-sign/feedback", body={"feedback": [card]}, user=user),
        *(
            Request("PUT", f"/fhir/{resource['resourceType']}/{resource['id']}", body=resource, user=SERVICE)
            if "id" in resource
            else Request("POST", f"/fhir/{resource['resourceType']}", body=resource, user=user)
            for resource in resources(patient)
        ),
        Request("GET", "/fhir/PlanDefinition/hypertension/$apply", [("subject", patient)], user=user),
        Request("POST", "/fhir/PlanDefinition/$apply", body=application, user=user),
        Request("POST", "/fhir/CarePlan", body=plan, user=user),
        Request("GET", plans_path, user=user),
        Request("PUT", f"{plans_path}/reminders", body={"screening": False}, user=user),
        Request("GET", "/cds-services/care-plans/worklist", [("page", "0")], user=user),
        Request("PUT", "/apps/supply/products/09521001000031/storage", body={"min": 2, "max": 8}, user=user),
        *image_requests(patient, user),
        Request("POST", "/fhir/Patient/$match", body=match, user=user),
        Request(
            "GET", "/fhir/Group/fuzzed/$export", export, headers={"Prefer": "respond-async"}, user=SERVICE
        ),
    ]
