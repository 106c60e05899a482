"""An insurer without a copy of the ledger pays a claim, loses a validator, erases a patient and restores a backup."""

import asyncio
import json
import shutil
from types import SimpleNamespace

import pytest

from consilium import sdk
from consilium.applications.claims.tests.draft_fixtures import finish_encounter
from consilium.applications.claims.tests.gateways import APP, ok
from consilium.applications.claims.tests.routes_fhir_fixtures import SUBMIT, claim, item
from consilium.applications.claims.tests.x12_messages import DAY, PLAN, TODAY
from consilium.cli.doctor import sharing
from consilium.client.custody import institutions
from consilium.client.operations.charts import openings, patient_data
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import Reservation
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import remote_insurer as page
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.cluster.desk import Desk
from tests.cluster.remote_insurer import admit, insure

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

CLINIC, FIRST, ISSUER = 0, 1, 3
PAYER_PERMISSIONS = ("claims.cover", "claims.adjudicate", "claims.pay", "claims.read")


async def settle(insurer, payer, number):
    await insurer.catch_up()
    assert ok(await payer.post(f"{APP}/claims/{number}/decision", {})).json["granted"] == "100.00"
    (payment,) = ok(await payer.post(f"{APP}/payments", {"claims": [number]})).json
    assert payment["total"] == "100.00"
    await insurer.catch_up()


async def stored_sections(patient, institution):
    """Return the sections of the patient's export that an institution fills, or None if it does not answer."""
    data_items = (await patient_data.data_of(patient)).items.get(institution)
    return None if data_items is None else [data_item.section for data_item in data_items]


def sharing_warnings(folder, institution):
    """Return what `doctor` says about permits and treatments, which a remote member cannot list."""
    node = SimpleNamespace(config=node_config(folder), status={"institution": institution.hex()})
    return sharing.warnings(node)


async def test_a_remote_insurer_pays_claims_and_keeps_its_duties(tmp_path):
    with Reservation(3) as reservation:
        *listener_ports, rpc_port = reservation.ports
        reservation.yield_to_nodes()
        async with (
            LocalCluster(4, prepare=page.with_listeners(listener_ports)) as cluster,
            gateway_of(cluster, CLINIC) as clinic_gateway,
        ):
            insurer = page.Insurer(cluster, tmp_path / "northstar", listener_ports, rpc_port)
            await follow_the_claims(Desk(cluster, tmp_path), clinic_gateway, insurer)


async def test_the_roles_of_a_remote_members_staff_bind_them_at_custodians(tmp_path):
    with Reservation(3) as reservation:
        *listener_ports, rpc_port = reservation.ports
        reservation.yield_to_nodes()
        async with LocalCluster(4, prepare=page.with_listeners(listener_ports)) as cluster:
            insurer = page.Insurer(cluster, tmp_path / "northstar", listener_ports, rpc_port)
            await admit(Desk(cluster, tmp_path), insurer)
            await check_roles_at_custodians(cluster, insurer, listener_ports[0])


async def check_roles_at_custodians(cluster, insurer, listener_port):
    clerk, doctor = (Wallet.create(name, "practitioner") for name in ("Clerk", "Doctor"))
    clinic, wallets = cluster.session(CLINIC), [Wallet.create("Ada", "patient")]
    await sdk.fhir.import_bundle(clinic, wallets[0], b'{"resourceType": "Patient"}', save=wallets.append)
    ada, until_ms = cluster.session(CLINIC, wallets[-1]), await clinic.tip_ms() + 86_400_000

    async def read(wallet):
        session = cluster.session(CLINIC, wallet)
        async with sdk.custodians(session) as custodians:
            chart = await sdk.charts.read_chart(session, custodians, "TREAT", ada.identity)
        return [record.header.fields.resource_type for record in chart]

    async with insurer.gateway():
        await insurer.catch_up()
        for wallet in (clerk, doctor):
            await sdk.records.enrol(insurer.session, "practitioner", wallet)
        await cluster.wait_level()
        await sdk.credentials.issue(
            cluster.session(ISSUER), doctor.identity, "licence", until_ms, holder=doctor
        )
        await sdk.consent.grant(ada, insurer.session.identity, ["TREAT"], not_after_ms=until_ms)
        await insurer.catch_up()
        with pytest.raises(Refused, match=r"policy\.denied"):
            await read(clerk)
        # Only a custodian's node may ask for her roles, and not a caller at a listener.
        query = {"practitioner": clerk.identity.hex(), "key": clerk.signing.public.hex(), "purpose": "TREAT"}
        async with RpcClient([f"http://127.0.0.1:{listener_port}"]) as listener:
            employer = await institutions.node_of(listener, insurer.session.identity)
            with pytest.raises(Refused, match=r"rpc\.unknown_method"):
                await employer.call("staff.access", **query)
    assert await read(doctor) == ["Patient"]  # Her employer is unreachable, so her licence decides.
    with pytest.raises(Refused, match=r"policy\.denied"):
        await read(clerk)


async def follow_the_claims(desk, clinic_gateway, insurer):
    cluster = desk.cluster
    await admit(desk, insurer)
    biller = await clinic_gateway.service("claims.bill", "claims.read")
    async with insurer.gateway() as gateway:
        payer_id = insurer.session.identity
        await insurer.catch_up()
        assert "first backup" in await insurer.type(page.FINISH)
        assert await asyncio.to_thread(sharing_warnings, insurer.node, payer_id) == []
        payer = await gateway.service(*PAYER_PERMISSIONS)
        ok(await payer.post(f"{APP}/plans", PLAN))
        ada, ada_card = await insure(cluster, payer, "Ada")
        number = await bill_a_visit(clinic_gateway, biller, ada, ada_card)
        await settle(insurer, payer, number)
        assert ok(await biller.get(f"{APP}/claims/{number}")).json["state"] == "paid"
        await check_the_patients_page(desk, gateway, ada, ada_card, number, payer_id)
        with pytest.raises(Refused, match=r"remote\.unsupported"):
            await sdk.access.request(insurer.session, "HPAYMT", compartments=[bytes(16)])
        async with RpcClient(insurer.session.rpc.urls) as without_token:
            with pytest.raises(Refused, match=r"portal\.unauthorised"):
                await without_token.events(subject=payer_id)
        writer = await gateway.service(scope="system/*.cruds")
        assert (await writer.post("/fhir/Patient", {"resourceType": "Patient"})).status in (404, 405)

        await cluster.kill(FIRST)
        bea, bea_card = await insure(cluster, payer, "Bea")
        bea_card = ok(await biller.post(f"{APP}/cards", {"code": bea_card["code"]})).json
        ok(await biller.post(SUBMIT, claim(bea_card, "B-1")))
        await settle(insurer, payer, "B-1")
        assert await LOCAL_POLL.poll(lambda: stored_sections(bea, payer_id)) == ["coverages", "claims"]
        status = json.loads(await insurer.type("consilium node status node --json"))
        assert [bool(listener["problem"]) for listener in status["listeners"]] == [True, False]
        await cluster.restart(FIRST)

        await sdk.erasure.request(ada, "consent-withdrawn")
        assert await LOCAL_POLL.poll(lambda: stored_sections(ada, payer_id), [].__eq__) == []
        await insurer.type(page.BACK_UP)

    # Bea erases her data while the insurer's server is lost.
    assert list((await patient_data.disclosures_of(bea)).errors) == [payer_id]
    shutil.rmtree(insurer.node)
    await sdk.erasure.request(bea, "consent-withdrawn")
    assert "Start the gateway" in await insurer.type(page.RESTORE)
    async with insurer.gateway() as gateway:
        assert await LOCAL_POLL.poll(lambda: stored_sections(bea, payer_id), [].__eq__) == []
        assert await stored_sections(ada, payer_id) == []
        payer = await gateway.service(*PAYER_PERMISSIONS)
        _, cleo_card = await insure(cluster, payer, "Cleo")
        cleo_card = ok(await biller.post(f"{APP}/cards", {"code": cleo_card["code"]})).json
        await pay_unattended(desk, insurer, biller, cleo_card)
    assert json.loads(await insurer.type("consilium node check node --json"))["height"] == 0


async def pay_unattended(desk, insurer, biller, card):
    """The gateway approves a claim by itself, and the insurer pays it from its account on the ledger."""
    (insurer.node / "applications.toml").write_text(
        '[claims.unattended]\ncurrency = "USD"\nclaim_max = "500.00"\ndaily_max = "9000.00"\n'
    )
    bank = ("--node", desk.node(3))
    await desk.run("accounts", "open", "USD", "--limit", "1000", *bank)
    await desk.run(
        "accounts", "transfer", "500", "USD", "--to", insurer.session.identity.hex(), "--yes", *bank
    )
    ok(await biller.post(SUBMIT, claim(card, "C-1")))
    await LOCAL_POLL.poll(
        lambda: biller.get(f"{APP}/claims/C-1"), lambda reply: reply.json["state"] == "granted"
    )
    await insurer.catch_up()
    await insurer.type("consilium claims pay --all --from USD --node node")
    await insurer.catch_up()
    assert ok(await biller.get(f"{APP}/claims/C-1")).json["state"] == "paid"
    assert "400.00" in await insurer.type("consilium accounts balance --node node")


async def bill_a_visit(clinic_gateway, biller, patient, card):
    """Check the patient's eligibility, finish her visit, and submit its draft. Return the claim's number."""
    cluster = clinic_gateway.cluster
    shown_card = ok(await biller.post(f"{APP}/cards", {"code": card["code"]})).json
    question = {
        "resourceType": "CoverageEligibilityRequest",
        "status": "active",
        "purpose": ["benefits"],
        "patient": shown_card["patient"],
        "created": str(TODAY),
        "insurance": [{"focal": True, "coverage": shown_card["coverage"]}],
        "item": [{"productOrService": item()["productOrService"]}],
    }
    answer = ok(await biller.post("/fhir/CoverageEligibilityRequest/$submit", question)).json
    assert answer["insurance"][0]["inforce"]
    clerk = await clinic_gateway.person("Kim", "claims.billing-clerk")
    with open_database(cluster.nodes[CLINIC].config(), cluster.institution(CLINIC)) as database:
        await asyncio.to_thread(finish_encounter, database, patient.identity, DAY)
    (draft,) = ok(await clerk.get(f"{APP}/drafts")).json["drafts"]
    ok(await clerk.post(f"{APP}/drafts/{draft['id']}/submit", {"version": draft["version"]}))
    return draft["id"]


async def check_the_patients_page(desk, gateway, patient, card, number, payer_id):
    """The patient sees her bill and the insurer's reviewer, and can block that reviewer."""
    (bill,) = await desk.run("claims", "mine", card["patient_code"], "--node", desk.node(3))
    assert "You pay 20.00 USD" in " ".join(bill["says"])
    reviewer = await gateway.person("Rita", "claims.claims-reviewer")
    ok(await reviewer.get(f"{APP}/claims/{number}"))

    async def readers():
        reads = (await patient_data.staff_reads_of(patient)).items.get(payer_id, ())
        return reviewer.wallet.identity.hex() in {read.reader for read in reads}

    assert await LOCAL_POLL.poll(readers)
    assert (await openings.openings_of(patient)).errors == {}
    reads_by_institution = (await patient_data.staff_reads_of(patient)).items
    assert {read.source for reads in reads_by_institution.values() for read in reads} == {"claims"}
    disclosures = await patient_data.disclosures_of(patient)
    assert disclosures.errors == {}
    (sent,) = disclosures.items[desk.cluster.session(CLINIC).identity]
    assert sent.disclosure.recipient == payer_id
    await sdk.consent.grant(
        patient,
        reviewer.wallet.identity,
        ["TREAT", "HPAYMT"],
        not_after_ms=sdk.consent.FOREVER,
        effect="deny",
    )
    reply = await LOCAL_POLL.poll(
        lambda: reviewer.get(f"{APP}/claims/{number}"), lambda reply: reply.status != 200
    )
    assert reply.status in (403, 404), reply.text
