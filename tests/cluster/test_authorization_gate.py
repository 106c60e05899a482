"""A denial and an ended licence close every way out of the gateway of the hospital that wrote the records."""

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_endpoint_fixtures import DAY_MS, HOSPITAL, Ward, until_status
from tests.cluster.fhir_senders_fixtures import export
from tests.cluster.fhir_writing_fixtures import send

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

ISSUER, WITHIN_S = 1, 60


async def test_the_authors_gateway_enforces_a_denial_and_a_revoked_licence():
    async with LocalCluster(nodes=2) as cluster:
        ward, kim = Ward(cluster), Wallet.create("Kim", "practitioner")
        await ward.admit(10)
        await sdk.records.enrol(ward.hospital, "practitioner", kim)
        await cluster.wait_level()
        issuer, until_ms = cluster.session(ISSUER), ward.patient.clock_ms + DAY_MS
        licence, _ = await sdk.credentials.issue(issuer, kim.identity, "licence", not_after_ms=until_ms)
        person = f"Patient/{ward.who}"
        async with endpoint_of(cluster, HOSPITAL, kim.identity) as gateway:
            group = {"resourceType": "Group", "type": "person", "actual": True}
            await send(
                gateway, "PUT", "Group/ward", {**group, "member": [{"entity": {"reference": person}}]}, 201
            )
            assert (await gateway.get(f"{person}/$everything"))["total"] == 10
            manifest, _ = await export(gateway, "_type=Patient")
            file = manifest["output"][0]["url"].removeprefix(f"{gateway.url}/")
            assert (await gateway.get(file))["id"] == ward.who

            denial = Provision(0, "deny", [kim.identity], None, None, 0, until_ms, False)
            consent, _ = await sdk.consent.grant_provisions(ward.patient, [denial])
            await until_status(gateway, person, 403, WITHIN_S)
            for path in (f"{person}/$everything", f"{person}/$summary", f"Observation?patient={ward.who}"):
                await gateway.get(path, 403)
            await gateway.get(person, 403, **{"Purpose-Of-Use": "BTG", "If-None-Match": "*"})
            await gateway.get(file, 404)
            assert "member" not in await gateway.get("Group/ward")
            for operation in ("$members", "$everything"):
                assert (await gateway.get(f"Group/ward/{operation}"))["total"] == 0
            assert (await export(gateway, "_type=Patient"))[0]["output"] == []
            with pytest.raises(Refused, match=r"readings\.denied"):
                await sdk.own_records.read_own(cluster.session(HOSPITAL, kim), "TREAT", ward.patient.identity)

            await sdk.consent.revoke(ward.patient, consent)
            await until_status(gateway, person, 200, WITHIN_S)

            await sdk.credentials.revoke(issuer, licence)
            await until_status(gateway, "Group/ward", 403, WITHIN_S)
            refused = await gateway.get(person, 403)
            assert refused["issue"][0]["details"]["coding"][0]["code"] == "credential.lapsed"
            with pytest.raises(Refused, match=r"credential\.lapsed"):
                await sdk.own_records.read_own(cluster.session(HOSPITAL, kim), "TREAT", ward.patient.identity)
