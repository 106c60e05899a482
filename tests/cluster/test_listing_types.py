"""A listing has a type of its own, and consents still treat it as its document."""

import json
from types import SimpleNamespace

import pytest

from consilium import sdk
from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.crypto.obligations import facts_of
from consilium.client.documents import listings
from consilium.client.operations.records.records import Payload, import_records
from consilium.node.rpc.status import NodeStatus

HEADER = HeaderFields("DocumentReference", "scan", "application/fhir+json")
SCAN = {
    "resourceType": "DocumentReference",
    "content": [{"attachment": {"contentType": "text/plain", "data": "A" * listings.WHOLE_BYTES_MAX}}],
}


@pytest.mark.cluster
@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_a_listing_is_no_second_document_and_is_withheld_with_the_first(consilium_cluster):
    cluster, patient, clinic = consilium_cluster, consilium_cluster.patient, consilium_cluster.session(1)
    payload = Payload(json.dumps(SCAN).encode(), HEADER)
    (record_id,) = (
        await import_records(cluster.session(0), patient.identity, [payload], vaults=cluster.clients)
    ).records

    async def released_types():
        await cluster.wait_level()
        record_ids = [record_id, listing_id(record_id)]
        slices = sdk.charts.read_records(clinic, cluster.clients, "TREAT", record_ids, patience_s=60)
        return {record.header.fields.resource_type async for part in slices for record in part.opened}

    await sdk.consent.grant(patient, clinic.identity, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
    assert await released_types() == {"DocumentReference", "ListingOfDocumentReference"}
    await sdk.consent.withhold(patient, record_id, HEADER)
    assert await released_types() == set()


@pytest.mark.parametrize("has_own_type", [False, True])
def test_conditions_see_the_documents_facts_in_both_forms(has_own_type):
    assert facts_of(b"", listings.listing_header(HEADER, has_own_type=has_own_type)) == facts_of(b"", HEADER)


@pytest.mark.parametrize(
    ("peer_about", "shared"), [("calls listings", ["calls", "listings"]), ("calls", ["calls"]), ("", [])]
)
def test_an_old_or_unseen_validator_prevents_the_new_type(peer_about, shared):
    own, peer = SimpleNamespace(key=b"a"), SimpleNamespace(key=b"b", connected=False, about=peer_about)
    executor = SimpleNamespace(context=SimpleNamespace(validators=SimpleNamespace(validators=[own, peer])))
    status = SimpleNamespace(
        node=own, executor=executor, mesh=SimpleNamespace(about="shared=9:00 calls listings")
    )
    assert NodeStatus._shared_capabilities(status, [peer]) == shared
