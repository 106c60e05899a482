"""IHE MHD: provide (ITI-65), find (ITI-66 and ITI-67) and retrieve (ITI-68)."""

import base64
import hashlib
import json
import uuid

import pytest

from consilium.contracts.records.records import RECORDS
from tests.unit.gateway.protocols.writes.desk import MRN, entry, person

pytestmark = [pytest.mark.integration, pytest.mark.extended]

MHD = "https://profiles.ihe.net/ITI/MHD/StructureDefinition"
NORMAL = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}
CONTENT = b"<note>Knee is healing.</note>"
AUTHOR = {"resourceType": "Practitioner", "id": "a", "name": [{"family": "Welby", "given": ["Marcus"]}]}


def concept(code):
    return {"coding": [{"system": "urn:oid:2.999.9", "code": code}]}


def submission(number=1, subject="Patient/p1", attachment=(), **elements):
    """Return the entries of a SubmissionSet, a DocumentReference and its Binary."""
    urls = [uuid.uuid5(uuid.NAMESPACE_OID, f"2.999.{number}.{one}").urn for one in range(3)]
    common = {"status": "current", "subject": {"reference": subject}, "contained": [AUTHOR]}
    submission_set = {
        "resourceType": "List",
        **common,
        "extension": [
            {"url": f"{MHD}/ihe-sourceId", "valueIdentifier": {"value": "urn:oid:2.999.4"}},
            {"url": f"{MHD}/ihe-designationType", "valueCodeableConcept": concept("visit")},
        ],
        "identifier": [{"system": "urn:ietf:rfc:3986", "value": f"urn:oid:2.999.5.{number}"}],
        "mode": "working",
        "code": {
            "coding": [
                {
                    "system": "https://profiles.ihe.net/ITI/MHD/CodeSystem/MHDlistTypes",
                    "code": "submissionset",
                }
            ]
        },
        "date": "2024-03-02T10:00:00Z",
        "source": {"reference": "#a"},
        "entry": [{"item": {"reference": urls[1]}}],
    }
    attached = {
        "contentType": "text/xml",
        "url": urls[2],
        "size": len(CONTENT),
        "hash": base64.b64encode(hashlib.sha1(CONTENT, usedforsecurity=False).digest()).decode(),
        "creation": "2024-03-01T09:00:00Z",
        **dict(attachment),
    }
    document = {
        "resourceType": "DocumentReference",
        **common,
        "masterIdentifier": {"system": "urn:ietf:rfc:3986", "value": f"urn:oid:2.999.6.{number}"},
        "type": concept("note"),
        "category": [concept("report")],
        "date": "2024-03-02T10:00:00Z",
        "author": [{"reference": "#a"}],
        "securityLabel": [{"coding": [NORMAL]}],
        "content": [{"attachment": attached, "format": concept("plain")["coding"][0]}],
        "context": {
            "event": [concept("surgery")],
            "period": {"start": "2024-02-01", "end": "2024-02-03"},
            "facilityType": concept("hospital"),
            "practiceSetting": concept("orthopaedics"),
            "related": [{"identifier": {"system": "urn:oid:2.999.8", "value": "order-1"}}],
        },
        **elements,
    }
    binary = {"resourceType": "Binary", "contentType": "text/xml", "data": base64.b64encode(CONTENT).decode()}
    resources = (submission_set, {name: part for name, part in document.items() if part}, binary)
    return [entry("POST", one["resourceType"], one, url) for one, url in zip(resources, urls, strict=True)]


async def provide(desk, entries, status=200):
    bundle = {"resourceType": "Bundle", "meta": {"profile": [f"{MHD}/IHE.MHD.Minimal.ProvideBundle"]}}
    return (await desk.send("POST", "", {**bundle, "type": "transaction", "entry": entries}, status))[1]


def locations(response):
    return [one["response"]["location"].partition("/_history")[0] for one in response["entry"]]


def replacing(target):
    return [{"code": "replaces", "target": {"reference": target}}]


def xds_code(outcome):
    return outcome["issue"][0]["details"]["coding"][-1]["code"]


DOCUMENT_SEARCHES = {
    "author.given": ("Marcus", "Ada"),
    "author.family": ("Welby", "Udall"),
    "category": ("report", "x"),
    "creation": ("2024-03-01", "ge2024-03-02"),
    "date": ("2024-03-02", "lt2024-03-02"),
    "event": ("surgery", "x"),
    "facility": ("hospital", "x"),
    "format": ("urn:oid:2.999.9|plain", "x"),
    "identifier": ("urn:ietf:rfc:3986|urn:oid:2.999.6.1", "x"),
    "period": ("ge2024-02-02", "ge2024-02-05"),
    "related:identifier": ("urn:oid:2.999.8|order-1", "x"),
    "security-label": ("N", "R"),
    "setting": ("orthopaedics", "x"),
    "status": ("current", "superseded"),
    "type": ("note", "x"),
}
LIST_SEARCHES = {
    "code": ("submissionset", "folder"),
    "date": ("ge2024-03", "lt2024-03"),
    "designationType": ("urn:oid:2.999.9|visit", "x"),
    "identifier": ("urn:oid:2.999.5.1", "x"),
    "source.given": ("Marcus", "Ada"),
    "source.family": ("Welby", "Udall"),
    "sourceId": ("urn:oid:2.999.4", "x"),
    "status": ("current", "retired"),
}


async def test_a_consumer_finds_and_retrieves_a_provided_document(desk, fhir_validator):
    await desk.put(person("p1", "81221"))
    response = await provide(desk, submission())
    assert [one["response"]["status"] for one in response["entry"]] == ["201 Created"] * 3
    assert locations(await provide(desk, submission())) == locations(response)
    submission_set, document, binary = locations(response)
    await desk.record()
    desk.log_in("consumer", "user/*.rs")
    patient = f"patient.identifier={MRN}|81221"
    for kind, searches in (("DocumentReference", DOCUMENT_SEARCHES), ("List", LIST_SEARCHES)):
        for name, values in searches.items():
            counts = [len(await desk.search(f"{kind}?{patient}&{name}={one}")) for one in values]
            assert counts == [1, 0], (kind, name)
    assert await desk.search(f"DocumentReference?patient.identifier={MRN}|5&status=current") == []
    assert (await desk.endpoint.get(submission_set))["entry"] == [{"item": {"reference": document}}]
    assert (await desk.endpoint.get(document))["content"][0]["attachment"]["url"] == binary
    for accept in ("text/xml", "text/*", "*/*"):
        answer, raw = await desk.endpoint.ask("GET", binary, {"Accept": accept})
        assert (answer.status, answer.content_type, raw) == (200, "text/xml", CONTENT)
    wrapped = await desk.endpoint.get(binary, Accept="application/fhir+json")
    assert (wrapped["securityContext"], wrapped["meta"]["security"]) == ({"reference": document}, [NORMAL])
    unacceptable = await desk.endpoint.get(binary, 406, Accept="application/pdf")
    await desk.endpoint.get(f"Binary/{'0' * 32}", 404)
    found = [await desk.endpoint.get(f"{kind}?{patient}") for kind in ("DocumentReference", "List")]
    for resource in (response, wrapped, unacceptable, *found):
        await fhir_validator.check(resource)


async def test_a_document_gets_the_sensitivity_categories_of_its_document_reference(desk):
    hiv = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
    cases = [
        {},
        {"securityLabel": [{"coding": [NORMAL, hiv]}]},
        {"description": "Schizophrenia"},
        {"securityLabel": None},
    ]
    await desk.put(person("p1", "81221"))
    created = [locations(await provide(desk, submission(n, **one)))[1:] for n, one in enumerate(cases)]
    await desk.record()
    categories = []
    for pair in created:
        stored = await desk.care.north.states(RECORDS, [bytes.fromhex(one[-32:]) for one in pair])
        (same,) = {frozenset((one.compartment, *one.also)) for one in stored}
        categories.append(same)
    assert len(set(categories)) == len(cases)


@pytest.mark.parametrize("has_update", [False, True])
async def test_a_replacement_supersedes_the_earlier_document(desk, has_update):
    await desk.put(person("p1", "81221"))
    await desk.put(person("p2", "70115", "Voss"))
    _, first, first_binary = locations(await provide(desk, submission()))
    await desk.record()
    parts = [
        {"name": "type", "valueCode": "replace"},
        {"name": "path", "valueString": "DocumentReference.status"},
        {"name": "value", "valueCode": "superseded"},
    ]
    patch = {"resourceType": "Parameters", "parameter": [{"name": "operation", "part": parts}]}
    entries = submission(2, relatesTo=replacing(first)) + [entry("PATCH", first, patch)] * has_update
    refused = await provide(desk, submission(3, "Patient/p2", relatesTo=replacing(first)), 422)
    assert xds_code(refused) == "XDSPatientIdDoesNotMatch"
    response = await provide(desk, entries)
    assert len(response["entry"]) == len(entries)
    for _ in ("queued", "recorded"):
        assert locations(await provide(desk, entries)) == locations(response)
        for status, location in (("superseded", first), ("current", locations(response)[1])):
            (found,) = await desk.search(f"DocumentReference?patient=p1&status={status}")
            assert location.endswith(found["id"])
        await desk.endpoint.get(first_binary, 410)
        assert (await desk.endpoint.ask("GET", locations(response)[2]))[1] == CONTENT
        refused = await provide(desk, submission(4, relatesTo=replacing(first)), 422)
        assert xds_code(refused) == "XDSRegistryDeprecatedDocumentError"
        await desk.record()


async def test_a_submission_can_include_its_patient_and_a_folder(desk):
    patient = uuid.UUID(int=1, version=4).urn
    entries = submission(subject=patient)
    folder = {**entries[0]["resource"], "code": concept("folder"), "identifier": [{"value": "f1"}]}
    await provide(
        desk,
        [*entries, entry("POST", "List", folder), entry("POST", "Patient", person("x", "81221"), patient)],
    )
    await desk.record()
    assert len(await desk.search(f"List?patient.identifier={MRN}|81221&code=folder&status=current")) == 1


async def test_a_faulty_submission_gets_its_xds_error_and_stores_nothing(desk, fhir_validator):
    await desk.put(person("p1", "81221"))
    good, twin = submission(), submission(2, masterIdentifier=submission()[1]["resource"]["masterIdentifier"])
    fhir_document = entry("POST", "Bundle", {"resourceType": "Bundle", "type": "collection"})
    for code, entries in [
        ("XDSRegistryMetadataError", good[1:]),
        ("XDSRegistryMetadataError", [*good, twin[0]]),
        ("XDSRegistryMetadataError", submission(masterIdentifier=None)),
        ("XDSMissingDocument", good[:2]),
        ("XDSMissingDocumentMetadata", [*good, twin[2]]),
        ("XDSRepositoryMetadataError", submission(attachment={"size": 1})),
        ("XDSRepositoryMetadataError", submission(attachment={"hash": "AAAA"})),
        ("XDSRegistryDuplicateUniqueIdInMessage", [*good, *twin[1:]]),
        ("XDSPatientIdDoesNotMatch", [good[0], *submission(subject="Patient/p2")[1:]]),
        ("XDSUnknownPatientId", submission(subject="Patient/p2")),
        ("UnresolvedReferenceException", submission(relatesTo=replacing("DocumentReference/none"))),
        ("FHIRDocumentNotSupported", [*good, fhir_document]),
    ]:
        outcome = await provide(desk, entries, 422)
        assert xds_code(outcome) == code, outcome
    await fhir_validator.check(outcome)
    assert [one["resourceType"] for one in await desk.search("Patient/p1/$everything")] == ["Patient"]


@pytest.mark.parametrize("form", ["urn", "urn and id", "absolute"])
async def test_submissions_that_reuse_the_same_entry_urls_keep_their_own_documents(desk, form):
    await desk.put(person("p1", "81221"))
    for number in (1, 2):
        entries = submission(attachment={"size": 1}, masterIdentifier={"value": str(number)})
        del entries[1]["resource"]["content"][0]["attachment"]["hash"]
        entries[2]["resource"]["data"] = base64.b64encode(b"%d" % number).decode()
        for one in entries if form == "urn and id" else ():
            one["resource"]["id"] = one["fullUrl"].removeprefix("urn:uuid:")
        if form == "absolute":
            url = "http://source.example/fhir/Binary/1"
            entries = json.loads(json.dumps(entries).replace(entries[2]["fullUrl"], url))
        await provide(desk, entries)
    await desk.record()
    retrieved = {}
    for one in await desk.search("DocumentReference?patient=p1"):
        _, content = await desk.endpoint.ask("GET", one["content"][0]["attachment"]["url"])
        retrieved[one["masterIdentifier"]["value"]] = content
    assert retrieved == {"1": b"1", "2": b"2"}


async def test_submissions_from_one_template_can_include_different_patients(desk):
    patient, accounts = uuid.UUID(int=1, version=4).urn, []
    for given, number in (("Nora", "81221"), ("Nina", "81222"), ("Nina", "81222")):
        twin = {**person("x", number), "name": [{"family": "Udall", "given": [given]}]}
        response = await provide(
            desk, [*submission(subject=patient), entry("POST", "Patient", twin, patient)]
        )
        accounts.append(locations(response)[-1])
    assert accounts[0] != accounts[1] == accounts[2]
