"""A clinic with an observer answers patients, a payer gives up its validator, and a listener lies."""

import asyncio
import base64
import json
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web

from consilium import sdk
from consilium.client import deposits
from consilium.client.operations.charts import patient_data
from consilium.client.rpc import BEFORE_ALL
from consilium.client.rpc.deposit_calls import Deposit
from consilium.client.rpc.disclosure_log import Disclosure
from consilium.client.rpc.transport import open_session
from consilium.client.wallet import Wallet
from consilium.contracts.people.departures import DEPARTURES
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ledger.errors import Refused
from consilium.node.remote.ledger import RemoteLedger
from consilium.node.remote.validators import Validators
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.ports import Reservation
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import remote_insurer as page
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.desk import Desk
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

PAYER = 3
DAY_MS = 86_400_000


@asynccontextmanager
async def cluster_with_listeners(size, **options):
    """Yield a cluster whose second and third nodes have listeners, and three ports: theirs, and a free one."""
    with Reservation(3) as reservation:
        reservation.yield_to_nodes()
        async with LocalCluster(
            size, prepare=page.with_listeners(reservation.ports[:2]), **options
        ) as cluster:
            yield cluster, reservation.ports


async def enrol(cluster, name):
    wallet = Wallet.create(name, "patient")
    await sdk.records.enrol(cluster.session(0), "patient", wallet)
    await cluster.wait_level()
    return cluster.session(0, wallet)


async def decide(desk, *change):
    proposal = await desk.run("governance", "propose", "--node", desk.node(0), *change)
    for index in (1, 2):
        await desk.run("governance", "vote", proposal["proposal"], "--node", desk.node(index))


async def test_a_clinic_with_an_observer_lists_its_disclosures_and_erases_contact_details(tmp_path):
    async with LocalCluster(4, observers=1) as cluster:
        desk, observer = Desk(cluster, tmp_path), await cluster.join_observer()
        await desk.run("governance", "apply", desk.node(observer), "--out", desk.file("application"))
        await decide(desk, "--admit", desk.file("application"))
        clinic, ada = cluster.session(observer), await enrol(cluster, "Ada")
        claim = Disclosure("claims", b"claim", cluster.session(1).identity, "HPAYMT")
        assert await patient_data.log_disclosure(clinic, claim, [ada.identity])
        disclosures = await patient_data.disclosures_of(ada)
        assert disclosures.errors == {}
        assert [disclosed.disclosure for disclosed in disclosures.items[clinic.identity]] == [claim]

        ticket = bytes(range(16))
        contact = Deposit(ada.identity, "visit", ticket, ticket, "555 0100", wall_ms() + DAY_MS)
        assert await deposits.store(ada, clinic.identity, contact)

        async def stored_contact():
            return await deposits.resolve(clinic, clinic.identity, deposits.pointer(ticket))

        assert await stored_contact() == "555 0100"
        await sdk.erasure.request(ada, "consent-withdrawn")
        assert await LOCAL_POLL.poll(stored_contact, lambda text: text is None) is None

        await cluster.kill(observer)
        assert list((await patient_data.disclosures_of(ada)).errors) == [clinic.identity]

        # A member that has left is not missing.
        await decide(desk, "--remove-validator", (await cluster.clients[3].status())["node_id"])
        departed_id = cluster.session(3).identity
        departure = await LOCAL_POLL.poll(lambda: ada.state(DEPARTURES, departed_id))
        assert departure.is_removed
        await cluster.kill(3)
        assert list((await patient_data.disclosures_of(ada)).errors) == [clinic.identity]


async def test_a_payer_that_converts_keeps_its_duties_and_gets_no_more_blocks(tmp_path):
    async with cluster_with_listeners(4) as (cluster, ports):
        desk, ada = Desk(cluster, tmp_path), await enrol(cluster, "Ada")
        at_payer, payer_id = ("--node", desk.node(PAYER)), cluster.session(PAYER).identity
        insurer = page.Insurer(cluster, tmp_path / "payer", ports[:2], ports[2])
        insurer.take_over(cluster.nodes[PAYER])

        async def is_payer_with_ledger():
            report = json.loads(await insurer.type("consilium doctor node --pilot --json", status=1))
            return any('ledger = "remote"' in finding["detail"] for finding in report["findings"])

        assert not await is_payer_with_ledger()
        await desk.run("claims", "plan", "employer", *at_payer)
        cover = (
            "claims",
            "cover",
            "--patient",
            ada.identity.hex(),
            "--plan",
            "north-silver",
            "--name",
            "Ada Example",
        )
        await desk.run(*cover, *at_payer)
        transfer = Disclosure("claims", b"history", cluster.session(1).identity, "HPAYMT")
        await patient_data.log_disclosure(cluster.session(PAYER), transfer, [ada.identity])
        assert await is_payer_with_ledger()

        async def refusal(command):
            return json.loads(await insurer.type(f"{command.strip()} --json", status=2))["error"]["detail"]

        assert "stop its node" in await refusal(page.CONVERT)
        await cluster.stop_node(PAYER)
        assert "it is a validator" in await refusal(page.CONVERT)
        await cluster.restart(PAYER)
        await desk.run("governance", "leaving", *at_payer)
        node_key = (await cluster.clients[PAYER].status())["node_id"]
        await decide(desk, "--change-roles", payer_id.hex(), "--role", "author", "--yes")
        await decide(desk, "--remove-validator", node_key)
        await LOCAL_POLL.poll(cluster.clients[PAYER].status, lambda status: status["standing"]["removed"])
        await cluster.stop_node(PAYER)
        assert "--prune" in await refusal("consilium apply member.toml")
        await insurer.type(page.CONVERT)
        assert not await is_payer_with_ledger()
        assert json.loads(await insurer.type("consilium node check node --json"))["height"] == 0
        assert node_key not in {
            peer["key"] for peer in (await cluster.clients[0].status())["peers"] if peer["connected"]
        }
        assert "gateway start" in await insurer.type("consilium node start node --json", status=1)

        async def stored_sections():
            data_items = (await patient_data.data_of(ada)).items.get(payer_id)
            return None if data_items is None else [data_item.section for data_item in data_items]

        async with insurer.gateway():
            assert await LOCAL_POLL.poll(stored_sections) == ["coverages"]
            (disclosed,) = (await patient_data.disclosures_of(ada)).items[payer_id]
            assert (disclosed.disclosure, disclosed.logged_ms is None) == (transfer, False)
            await insurer.type(page.BACK_UP)
            await sdk.erasure.request(ada, "consent-withdrawn")
            assert await LOCAL_POLL.poll(stored_sections, [].__eq__) == []
            bea = await enrol(cluster, "Bea")
            await insurer.catch_up()
            await insurer.type(
                f"consilium claims cover --patient {bea.identity.hex()} --plan north-silver --node node"
            )


async def test_a_remote_member_notices_a_listener_that_alters_or_repeats_answers():
    async with cluster_with_listeners(3) as (cluster, ports), aiohttp.ClientSession() as http:
        honest_url, changes_by_method = f"http://127.0.0.1:{ports[0]}/rpc", {}

        async def relay(request):
            call = await request.json()
            async with http.post(f"http://127.0.0.1:{ports[1]}/rpc", json=call) as response:
                answer = await response.json()
            if "result" in answer and (change := changes_by_method.get(call["method"])):
                answer["result"] |= change(answer["result"])
            return web.json_response(answer)

        def with_flipped_bit(result):
            receipt = bytearray(base64.b64decode(result["receipt"]))
            receipt[-1] ^= 1
            return {"receipt": base64.b64encode(receipt).decode()}

        async with serving([web.post("/rpc", relay)]) as faulty_url, open_session(None) as connections:
            member = cluster.session(0)

            async def ledger_at(*urls):
                validators = Validators(urls, connections, cluster.genesis, member.wallet, wall_ms)
                await asyncio.gather(*map(validators.check, validators.listeners))
                return RemoteLedger(validators, member.identity)

            doctor = Wallet.create("Lee", "practitioner")
            key = IDENTITIES.key(doctor.identity)
            await cluster.commit()
            old_receipt = base64.b64encode(await cluster.clients[0].state_receipt(key)).decode()
            await sdk.records.enrol(member, "practitioner", doctor)
            await cluster.wait_level()
            true_value, _ = await cluster.clients[0].state(key)
            for change in (with_flipped_bit, lambda _: {"receipt": old_receipt}):
                changes_by_method.clear()
                both, alone = await ledger_at(faulty_url, honest_url), await ledger_at(faulty_url)
                changes_by_method["receipt.get"] = change
                assert (await both.state(key))[0] == true_value
                with pytest.raises(Refused, match=r"rpc\.unreachable"):
                    await alone.state(key)

            changes_by_method.clear()
            both, alone = await ledger_at(faulty_url, honest_url), await ledger_at(faulty_url)
            committed = await cluster.commit()
            changes_by_method["transaction.wait"] = lambda _: {"code": "claims.unknown"}
            assert (await both.wait(committed.id, 10, False)).leaf == committed.leaf
            with pytest.raises(Refused, match="contradicts"):
                await alone.wait(committed.id, 10, False)

            assert await both.events(BEFORE_ALL, 10, None, None)
            changes_by_method["events.list"] = lambda _: {"events": []}
            with pytest.raises(Refused, match=r"remote\.disagreement"):
                await both.events(BEFORE_ALL, 10, None, None)

            erasure_key = ERASED_PATIENTS.key(doctor.identity)
            changes_by_method["members.entries"] = lambda _: {"values": ["AAAA"]}
            for ledger in (both, alone):
                with pytest.raises(Refused, match=r"remote\.disagreement"):
                    await ledger.redacted([erasure_key], needs_two=True)
