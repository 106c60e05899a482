"""The SDK, the command and the browser erase the same files with a document, and report the same ones as kept."""

import asyncio
import json

import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.documents import listings
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.session import new_id
from consilium.client.wallet.file import LOCAL_COST, save

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

PASSPHRASE = "a sentence of several words"
URN = "urn:uuid:6f1c1a52-0000-4000-8000-000000000001"
LARGE_CHARS = 5 * 2**20


def record(resource_type, full_url="", name="", **elements):
    header = HeaderFields(resource_type, name, "application/fhir+json", full_url)
    return Payload(json.dumps({"resourceType": resource_type, **elements}).encode(), header, record=new_id())


def binary(full_url="", name="", chars=4):
    return record("Binary", full_url, name, contentType="text/plain", data="A" * chars)


def document(url, full_url=""):
    return record("DocumentReference", full_url, content=[{"attachment": {"url": url}}])


def url_of(file):
    return f"Binary/{file.record.hex()}"


async def store(cluster, *payloads, node=0):
    await import_records(cluster.session(node), cluster.patient.identity, payloads, vaults=cluster.clients)
    await cluster.wait_level()


@pytest.fixture(params=["sdk", "command", "browser"])
def erase(request, consilium_cluster, client, tmp_path):
    """Return a function that erases records, and returns the kept files and all remaining records."""
    cluster, wallet_path = consilium_cluster, tmp_path / "ada.wallet"
    save(cluster.patient.wallet, wallet_path, PASSPHRASE, LOCAL_COST)

    def as_user(hex_ids):
        if request.param == "browser":
            network = {"genesis": cluster.genesis_path.read_text(), "nodes": [cluster.clients[0].urls[0]]}
            return client(
                "erase",
                records=hex_ids,
                file=wallet_path.read_bytes().hex(),
                passphrase=PASSPHRASE,
                **network,
            )
        command = f"erasure request --node {cluster.nodes[0].path} --wallet {wallet_path} --basis objected --yes --json"
        arguments = [*command.split(), *(f"--record={hex_id}" for hex_id in hex_ids)]
        outcome = CliRunner().invoke(app, arguments, env={"CONSILIUM_PASSPHRASE": PASSPHRASE})
        assert outcome.exit_code == 0, outcome.output
        return json.loads(outcome.stdout)

    async def run(*payloads):
        record_ids = [payload.record for payload in payloads]
        if request.param == "sdk":
            result = await sdk.erasure.request(cluster.patient, "objected", record_ids=record_ids)
            kept_ids, unread_ids = result.kept_files, result.unread_records
        else:
            result = await asyncio.to_thread(as_user, [record_id.hex() for record_id in record_ids])
            kept_ids, unread_ids = (
                map(bytes.fromhex, result.get("kept_files", ())),
                result.get("unread_records"),
            )
        assert not unread_ids
        await cluster.wait_level()
        lines = await records_of(cluster.clients[0], cluster.patient.identity, with_parts=True)
        return set(kept_ids), {line.record for line in lines if line.visible}

    return run


def ids(*payloads):
    return {payload.record for payload in payloads}


async def test_a_file_goes_with_the_last_record_that_needs_it(consilium_cluster, erase, monkeypatch):
    cluster = consilium_cluster
    shared, shown_elsewhere = binary(name="shared", chars=LARGE_CHARS), binary()
    own_files = [binary(), binary(URN), binary("https://a.example/Binary/1", "1")]
    documents = [
        *map(
            document,
            (
                f"{url_of(own_files[0])}/_history/1",
                URN,
                "Binary/old",
                url_of(shared),
                url_of(shown_elsewhere),
            ),
        ),
        document("Binary/1", "https://a.example/DocumentReference/1"),
    ]
    report = record("DiagnosticReport", presentedForm=[{"url": "Binary/shared"}])
    unrelated = [
        binary(URN),
        document(URN),
        binary("https://b.example/Binary/1", "1"),
        record("Provenance", target=[{"reference": url_of(own_files[0])}]),
    ]
    await store(cluster, *own_files, *documents, shared, shown_elsewhere)
    await store(cluster, report, *unrelated)
    await store(cluster, foreign := document(url_of(shown_elsewhere)), node=1)
    monkeypatch.setattr(listings, "is_large", lambda size: False)  # Release 0.4.0 wrote no listings.
    await store(cluster, binary(name="old", chars=LARGE_CHARS))

    kept_ids, remaining_ids = await erase(*documents)
    assert kept_ids == ids(shared, shown_elsewhere) <= remaining_ids
    assert await erase(report) == (set(), ids(*unrelated, foreign, shown_elsewhere))
    assert await erase(shown_elsewhere) == (set(), ids(*unrelated, foreign))


async def test_a_file_stays_if_a_narrative_shows_it(consilium_cluster, erase):
    file = binary(name="wound")
    note = record("Composition", text={"div": '<div><img src="Binary/wound"/></div>'})
    await store(consilium_cluster, file, note, photo := record("Media", content={"url": url_of(file)}))
    assert await erase(photo) == (ids(file), ids(file, note))


async def test_an_authors_request_includes_only_the_unshared_file(consilium_cluster):
    cluster, own, shared = consilium_cluster, binary(), binary()
    documents = [document(url_of(own)), document(url_of(shared))]
    await store(cluster, own, shared, *documents, document(url_of(shared)))
    author, patient = cluster.session(0), cluster.patient.identity
    result = await sdk.erasure.request(
        author, "recorded-in-error", patient=patient, record_ids=sorted(ids(*documents))
    )
    assert result.kept_files == (shared.record,)
    requests = await sdk.erasure.erasures_of(author, patient)
    assert [set(request.records) for _, request in requests] == [ids(own), ids(*documents)]


async def test_an_outage_of_the_custodians_erases_no_document_without_its_file(
    consilium_cluster, monkeypatch
):
    cluster, file = consilium_cluster, binary()
    await store(cluster, file, letter := document(url_of(file)))

    async def fail(*arguments, **options):
        raise sdk.Refused("vault.unavailable")

    monkeypatch.setattr("consilium.client.operations.charts.access.collect", fail)
    with pytest.raises(sdk.Refused, match=r"vault\.unavailable"):
        await sdk.erasure.request(cluster.patient, "objected", record_ids=[letter.record])
    assert await sdk.erasure.erasures_of(cluster.patient, cluster.patient.identity) == []
