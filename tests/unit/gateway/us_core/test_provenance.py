"""Each record has a Provenance that names its institution and links to its receipt."""

import pytest

from consilium.contracts.records.records import RECORDS
from consilium.gateway.shared.charts.provenance import RECEIPT
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.receipt import verify_receipt
from tests.unit.gateway.endpoints import CLINIC, HOSPITAL, PATIENT
from tests.unit.gateway.protocols.writes.desk import open_desk
from tests.unit.gateway.us_core.requirements import REQUIREMENTS

pytestmark = pytest.mark.integration

PERSON = PATIENT.hex()
WITH_PROVENANCE = {"_revinclude": "Provenance:target"}


def targets(provenances):
    return sorted(target["reference"] for one in provenances for target in one["target"])


async def test_every_match_has_one_readable_provenance(client):
    client.log_in("patient/*.rs")
    for kind in ("Patient", *REQUIREMENTS):
        found = await client.search(kind, WITH_PROVENANCE | {"_count": "4"}, "include")
        assert targets(found) == sorted(one for one in client.ids.values() if one.startswith(f"{kind}/"))
        assert await client.endpoint.get(f"Provenance/{found[0]['id']}") == found[0]
        assert await client.endpoint.get(f"Provenance/{found[0]['id']}/_history/1") == found[0]
        assert check_resource(found[0]).faults == []


async def test_the_agents_are_institutions_that_can_be_read_and_searched(client):
    (found,) = await client.search("Coverage", WITH_PROVENANCE | {"patient": PERSON}, "include")
    agents = {one["type"]["coding"][0]["code"]: one for one in found["agent"]}
    assert found["recorded"] == (await client.endpoint.get(targets([found])[0]))["meta"]["lastUpdated"]
    for reference, identity, name in (
        (agents["author"]["who"], HOSPITAL, "St. Anna"),
        (agents["transmitter"]["onBehalfOf"], CLINIC, "West Clinic"),
    ):
        organization = await client.endpoint.get(reference["reference"])
        assert (organization["id"], organization["name"], reference["display"]) == (
            identity.hex(),
            name,
            name,
        )
        assert await client.search("Organization", {"name": name}) == [organization]


async def test_provenances_can_be_searched_chained_and_followed(client):
    coverage = client.ids["Coverage/example"]
    assert targets(await client.search("Provenance", {"patient": PERSON})) == [f"Patient/{PERSON}"]
    assert targets(await client.search("Provenance", {"target": coverage, "agent.name": "St."})) == [coverage]
    for author, count in ((HOSPITAL, 1), (CLINIC, 0)):
        query = {"patient": PERSON, "_has:Provenance:target:agent": f"Organization/{author.hex()}"}
        assert len(await client.search("Coverage", query)) == count
    both_charts = await client.search(
        "Coverage", WITH_PROVENANCE | {"_include:iterate": "Provenance:agent"}, "include"
    )
    assert sorted(one["resourceType"] for one in both_charts) == ["Organization", "Provenance", "Provenance"]


async def test_a_provenance_needs_the_scopes_of_both_types(client):
    (found,) = await client.search("Coverage", WITH_PROVENANCE | {"patient": PERSON}, "include")
    client.log_in("patient/Coverage.rs")
    assert await client.search("Coverage", WITH_PROVENANCE, "include") == []
    await client.endpoint.get(f"Provenance/{found['id']}", 403)
    client.log_in("patient/Provenance.rs patient/Specimen.rs")
    assert targets(await client.search("Provenance", {})) == [client.ids["Specimen/example"]]
    for path in ("", "/$receipt"):
        await client.endpoint.get(f"Provenance/{found['id']}{path}", 404)
    client.log_in("patient/*.rs", patient=b"O" * 16)
    await client.endpoint.get(f"Provenance/{found['id']}", 404)


async def test_the_receipt_proves_the_record_and_survives_a_correction(tmp_path):
    async with open_desk(tmp_path) as desk:

        async def provenance():
            bundle = await desk.endpoint.get(f"Observation?patient={desk.who}&_revinclude=Provenance:target")
            (found,) = [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == "include"]
            return found

        _, created = await desk.send("POST", "Observation", desk.pulse(), 201)
        queued = f"Provenance/{(await provenance())['id']}"
        await desk.endpoint.get(queued)
        assert "not on the ledger yet" in str(await desk.endpoint.get(f"{queued}/$receipt", 404))
        await desk.record()
        first = await provenance()
        (url,) = [one["valueUrl"] for one in first["extension"] if one["url"] == RECEIPT]
        response, receipt = await desk.endpoint.ask("GET", url.removeprefix(f"{desk.endpoint.url}/"))
        assert response.status == 200
        proved = verify_receipt(receipt, desk.care.harness.genesis)
        assert proved.key == RECORDS.key(bytes.fromhex(first["entity"][0]["what"]["identifier"]["value"]))
        assert bytes.fromhex(first["agent"][0]["who"]["identifier"]["value"]) in proved.value

        await desk.put(desk.pulse(72, id=created["id"]), 200)
        await desk.record()
        assert (await provenance())["id"] != first["id"]
        superseded = await desk.endpoint.get(f"Provenance/{first['id']}")
        assert targets([superseded]) == [f"Observation/{created['id']}/_history/1"]


@pytest.mark.extended
async def test_the_derived_resources_are_valid_r4(client, fhir_validator):
    includes = "_revinclude=Provenance:target&_include:iterate=Provenance:agent"
    bundle = await client.endpoint.get(f"Specimen?patient={PERSON}&{includes}")
    assert {"Provenance", "Organization"} <= {one["resource"]["resourceType"] for one in bundle["entry"]}
    await fhir_validator.check(bundle)
    await fhir_validator.check(
        await client.endpoint.get(f"DocumentReference/$docref?patient={PERSON}&on-demand=true")
    )
    await fhir_validator.check(
        await client.post("Specimen/$validate", {"resourceType": "Specimen", "status": "x"})
    )


async def test_docref_omits_a_summary_that_a_granular_scope_excludes(client):
    client.log_in("patient/Patient.rs patient/DocumentReference.rs?type=18842-5")
    assert await client.search("DocumentReference/$docref", {"patient": PERSON, "on-demand": "true"}) == []


async def test_a_record_outside_a_granular_scope_has_no_provenance(tmp_path):
    async with open_desk(tmp_path) as desk:
        _, pulse = await desk.send("POST", "Observation", desk.pulse(), 201)
        await desk.send("POST", "Observation", desk.pulse(code={"text": "Weight"}), 201)
        await desk.record()
        both = await desk.search(f"Patient/{desk.who}/Provenance")
        desk.log_in(
            "app", "patient/Provenance.rs patient/Observation.rs?code=http://loinc.org|8867-4", desk.who
        )
        (allowed,) = await desk.search("Provenance")
        assert targets([allowed]) == [f"Observation/{pulse['id']}"]
        (other,) = [one for one in both if one != allowed]
        for path in ("", "/$receipt"):
            await desk.endpoint.get(f"Provenance/{other['id']}{path}", 404)
