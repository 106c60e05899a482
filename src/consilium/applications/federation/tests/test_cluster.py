"""Two clusters with no key in common: a patient of one is treated in the other."""

import asyncio
import json
from contextlib import AsyncExitStack
from io import StringIO

import pytest
from fhirpy import AsyncFHIRClient
from playwright.async_api import expect
from rich.console import Console

from consilium.appkit import Stage, Teller, demo_actors
from consilium.applications.federation import client, demo
from consilium.cli.demo.second_network import LocalSecondNetwork
from consilium.client import credentials
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.contracts import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.desk import Desk
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import CHEAP

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def recognise(voters, others, name, country, address):
    """Describe one network and vote in the other, as operators do."""
    file = others.file(f"{name}-{await others.cluster.height(0)}.json")
    about = ("--name", name, "--country", country, "--address", address, "--out", file)
    await others.run("federation", "describe", "--node", others.node(0), *about)
    votes = [
        await voters.run("federation", "recognise", file, "--node", voters.node(place)) for place in range(2)
    ]
    assert [one["decided"] for one in votes] == [False, True]
    await voters.cluster.wait_level()


async def consent_in_the_portal(visitor, home, ada):
    await visitor.log_in(home, ada.wallet, "abroad")
    page = visitor.page
    await page.get_by_label("Lakeside Hospital, Alpine Health (Austria)").check()
    await expect(
        page.get_by_text("will leave this network and go to Lakeside Hospital (Austria)")
    ).to_be_visible()
    await visitor.look("abroad")
    await page.get_by_role("button", name="Allow access").click()
    await expect(page.get_by_text("can now read your records")).to_be_visible()
    await home.wait_level()
    return await page.locator(".abroad-id").inner_text()


async def test_a_patient_is_treated_in_another_network(visitor, tmp_path):
    async with AsyncExitStack() as stack:
        port = stack.enter_context(reserve_port("127.0.0.1", 0))

        def open_listener(cluster):
            change_config(cluster.nodes[0].path / CONFIG_FILE, {"rpc.portal_port": str(port)}, {})

        home = await stack.enter_async_context(
            LocalCluster(2, names=demo.INSTITUTIONS, prepare=open_listener)
        )
        abroad = await stack.enter_async_context(LocalCluster(2, names=demo.SECOND_NETWORK))
        assert {*home.genesis.validator_set.keys}.isdisjoint(abroad.genesis.validator_set.keys)
        second, north = LocalSecondNetwork(abroad, home), home.session(0)
        here, there = Desk(home, tmp_path), Desk(abroad, tmp_path)
        alpine = (here, there, *demo.ABROAD, abroad.clients[0].urls[0])
        await recognise(*alpine)
        await recognise(there, here, *demo.HOME, f"http://127.0.0.1:{port}")
        ada = await demo.patient_with_allergy(north)
        (tmp_path / "ada.wallet").write_bytes(ada.wallet.sealed("a sentence of several words", CHEAP))
        (tmp_path / "ada.wallet").chmod(0o600)
        as_ada = here.by("ada", 0)
        first_run = await stack.enter_async_context(AsyncExitStack())
        gateway = await first_run.enter_async_context(gateway_of(abroad, 0))
        lee = await gateway.person("Dr Lee")
        reference = client.patient_reference(north.chain_id, ada.identity)

        async def denial():
            reply = await lee.get(f"/fhir/Patient/{reference}/$summary")
            assert reply.status == 403, reply.text
            return reply.text

        assert "federation.not_licensed" in await denial()
        licence, _ = await credentials.issue(
            second.sessions[1], lee.wallet.identity, "licence", north.clock_ms + DAY_MS
        )
        await asyncio.gather(abroad.wait_level(), home.wait_level())
        assert "federation." not in await denial()

        # She consents, and an unmodified client reads at the clinician's own endpoint.
        assert await consent_in_the_portal(visitor, home, ada) == reference
        fhir = AsyncFHIRClient(gateway.endpoint.url, authorization=f"Bearer {lee.token}")
        summary = await fhir.execute(f"Patient/{reference}/$summary", method="get")
        assert summary["type"] == "document"
        assert demo.ALLERGY in json.dumps(summary)
        assert (await fhir.reference("Patient", reference).to_resource())["name"][0]["family"] == "Example"
        (allergy,) = await fhir.resources("AllergyIntolerance").search(patient=reference).fetch_all()
        assert allergy["patient"]["reference"] == f"Patient/{reference}"
        await first_run.aclose()  # The id needs no earlier search after a restart.
        gateway = await stack.enter_async_context(gateway_of(abroad, 0))
        lee = await gateway.person(lee.wallet)
        fhir = AsyncFHIRClient(gateway.endpoint.url, authorization=f"Bearer {lee.token}")
        assert (await fhir.reference("AllergyIntolerance", allergy.id).to_resource())["code"] == allergy[
            "code"
        ]
        for path in (
            "Patient?family=Example",
            f"Patient/{reference}/$everything",
            f"AllergyIntolerance/{allergy.id}",
        ):
            assert (await lee.get(f"/fhir/{path}")).status == 200
        for method, path in (("PUT", f"/{allergy.id}"), ("POST", "")):
            written = await lee.request(method, f"/fhir/AllergyIntolerance{path}", allergy.serialize())
            assert 400 <= written.status < 500, written.text
        assert (await lee.get(f"/fhir/Patient/{'0' * 32}{ada.identity.hex()}")).status == 403

        log = await here.run("access", "log", "--patient", ada.identity.hex(), *as_ada)
        assert {one["reader_name"] for one in log if one["allow"] and one["institution"]} == {
            "Dr Lee, Lakeside Hospital, Alpine Health (AT)"
        }
        await visitor.turn_to("access")
        await expect(
            visitor.page.get_by_text("Dr Lee, Lakeside Hospital, Alpine Health (Austria)").first
        ).to_be_visible()
        await visitor.look("abroad-access")
        await visitor.turn_to("sharing")
        await expect(visitor.page.locator("li.act[data-consent]")).to_contain_text(
            "Lakeside Hospital, Alpine Health (Austria)"
        )
        await visitor.turn_to(f"sharing/block/{next(one['reader'] for one in log if one['institution'])}")
        await expect(visitor.page.get_by_text("Dr Lee, Lakeside Hospital").first).to_be_attached()
        await visitor.look("abroad-block")
        await visitor.page.goto("about:blank")

        # A revocation also closes the chart that the other network's gateway has cached.
        await here.run("consent", "revoke", next(one["consent"] for one in log if one["consent"]), *as_ada)
        await home.wait_level()
        assert (await lee.get(f"/fhir/AllergyIntolerance/{allergy.id}")).status == 404
        await denial()
        terms = ("federation", "consent", "Lakeside Hospital", "--until", "1d", *as_ada, "--country")
        await here.refused("federation.unknown_institution", *terms, "DE")
        assert (await here.run(*terms, "AT"))["patient_reference"] == reference

        for place in range(2):
            await demo.replace_and_await_follower(second, place, north)
        trusted = (await client.trusted_link(north, abroad.genesis.chain_id)).validators
        assert {one.key for one in trusted}.isdisjoint(abroad.genesis.validator_set.keys)
        admitting = ("federation", "admit", "Coast Care", lee.wallet.identity.hex(), "--node", there.node(0))
        await there.run(*admitting)
        assert demo.ALLERGY in (await lee.get(f"/fhir/Patient/{reference}/$summary")).text
        await here.run(
            "federation", "genesis", "Alpine Health", "--node", here.node(0), "--out", here.file("g.json")
        )
        assert json.loads((tmp_path / "g.json").read_bytes()) == json.loads(abroad.genesis_path.read_bytes())

        for name, receipt in zip(("one", "other"), await second.fork(), strict=True):
            (tmp_path / name).write_bytes(receipt)
        await here.run("federation", "freeze", here.file("one"), here.file("other"), "--node", here.node(0))
        assert [one["status"] for one in await here.run("federation", "list", "--node", here.node(1))] == [
            "frozen"
        ]
        await denial()
        await there.refused("federation.frozen", *admitting)
        await home.pass_time(seconds=30)
        status = await demo.FOLLOW_RETRY.poll(
            home.clients[0].status, lambda one: "frozen" in one["applications"]["warning"]
        )
        assert [one["code"] for one in status["applications"]["problems"]] == ["federation.frozen"]

        await abroad.commit(0)
        await recognise(*alpine)
        assert demo.ALLERGY in (await lee.get(f"/fhir/Patient/{reference}/$summary")).text
        await credentials.revoke(second.sessions[1], licence)
        await there.refused("federation.not_licensed", *admitting)


async def test_the_demo_reads_an_allergy_from_the_other_network():
    printed = StringIO()
    async with (
        LocalCluster(2, names=demo.INSTITUTIONS) as home,
        LocalCluster(2, names=demo.SECOND_NETWORK) as abroad,
    ):
        sessions = [home.session(place) for place in range(2)]
        await demo.tell(
            Stage(sessions, Teller(Console(file=printed, width=120)), second=LocalSecondNetwork(abroad, home))
        )
    assert printed.getvalue().count(f"Allergy: {demo.ALLERGY}") == 3
    assert f"{demo_actors.DOCTOR}, Lakeside Hospital, Alpine Health (AT)" in printed.getvalue()
