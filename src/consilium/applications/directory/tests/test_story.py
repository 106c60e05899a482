"""The whole story on a cluster and in a browser: search, booking, attendance, a revoked licence, and a payout."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from fhirpy import AsyncFHIRClient
from playwright.async_api import expect
from rich.console import Console

from consilium.appkit import LazyStore, Stage, StoreLocation, Teller, demo_actors, fhir_problems
from consilium.applications.accounts import hooks as accounts
from consilium.applications.datasets import client as datasets
from consilium.applications.datasets.demo import story as sale
from consilium.applications.datasets.formats.documents import offer_of
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE, STORE_NAME
from consilium.applications.directory import client, contract
from consilium.applications.directory.demo import sample, story as demo
from consilium.applications.directory.formats.listing import TIME_ZONE
from consilium.applications.visit import client as visit, hooks as slots
from consilium.applications.visit.model import booking_token
from consilium.client import Session, Wallet, credentials, published_documents as documents
from consilium.contracts.api import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.desk import Desk
from tests.cluster.guests import admit_guest
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

MARKUP = "<img src=x onerror=alert(1)>"
BASE = "/apps/directory/fhir"


async def test_the_directory_walkthrough_and_demo_run_on_a_cluster(
    visitor: Visitor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    async with LocalCluster(2, tmp_path / "town", observers=1) as cluster:
        shown = StringIO()
        members = [cluster.session(0), cluster.session(1)]
        guests = await asyncio.gather(
            admit_guest(members, "Pharmacy", "issuer"), admit_guest(members, "Insurer", "authority", "issuer")
        )
        stage = Stage([*members, *guests], Teller(Console(file=shown, width=200)))
        clinic, university, pharmacy, insurer = stage.sessions
        await follow_walkthrough(Desk(cluster, tmp_path))
        doctor, licence = await demo.licensed_dermatologist(clinic, insurer)
        await list_clinic(clinic, insurer, doctor)
        async with gateway_of(cluster, 1) as gateway:
            await cluster.wait_level()
            await visitor.go(cluster, 1)
            code = await search_and_book(visitor)
            await cluster.wait_level()
            await attend(clinic, pharmacy, doctor, code)
            await cluster.wait_level()
            await follow_deep_link(visitor, await query_api(gateway))

            await credentials.revoke(insurer, licence)
            await cluster.wait_level()
            await visitor.page.reload()
            await expect(visitor.page.get_by_text("no longer available")).to_be_visible()
            await expect(visitor.page.get_by_text(demo.DERMATOLOGIST)).to_have_count(0)
            for kind in ("Practitioner", "Slot"):
                assert (await gateway.anonymous.get(f"{BASE}/{kind}")).json["total"] == 0

        await earn_and_spend(visitor, cluster, stage)
        await visitor.page.goto("about:blank")

        # The demo has the university as its clinic here, so that it does not replace the listing above.
        await demo.tell(Stage([university, clinic, pharmacy, insurer], stage.teller))
        story = " ".join(shown.getvalue().split())
        for line in (
            "pays 25.00 of 150.00",
            "6 slots, 5 remain",
            "finds 0 clinicians",
            "2 equal vouchers of 150.00",
        ):
            assert line in story

        # A node verifies each block's state root when it replays the chain.
        late = await cluster.join_observer()
        await cluster.wait_level()
        replayed = Session(cluster.clients[late], cluster.genesis, Wallet.create("reader"))
        found = await client.listings(replayed)
        assert [(one.state_entry, one.resources) for one in found] == [
            (one.state_entry, one.resources) for one in await client.listings(clinic)
        ]
        assert [bool(one.problem) for one in found].count(False) == 2


async def follow_walkthrough(desk: Desk) -> None:
    text = (Path(__file__).parents[1] / "README.md").read_text().partition("\n### Walkthrough\n")[2]
    results = {}
    for line in text.partition("\n##")[0].splitlines():
        if line.startswith("echo "):
            Path("listing.json").write_text(shlex.split(line)[1], "utf-16")  # noqa: ASYNC240
        elif line.startswith("consilium directory "):
            results[line.split()[2]] = await desk.run(*shlex.split(line)[1:])
    assert results["renew"]["until_ms"] > results["list"]["until_ms"] + 59 * DAY_MS
    assert [one["services"] for one in results["show"]] == [["Skin check"]]


async def list_clinic(clinic: Session, insurer: Session, doctor: Wallet) -> None:
    plan, _ = await documents.publish(insurer, sample.plan("Gold"), "plan.gold", 1, "application/json")
    await slots.demo_slots(clinic, insurer, doctor, sample.REGION)
    bundle = json.loads(sample.bundle("North Clinic", {"skin": doctor.identity}, {"Gold": plan}))
    bundle["entry"][3]["resource"]["comment"] = MARKUP
    bundle["entry"][1]["resource"]["extension"] = [{"url": TIME_ZONE, "valueCode": "Pacific/Chatham"}]
    await client.list(clinic, json.dumps(bundle).encode())
    broken, _ = await documents.publish(insurer, b"<html>", "broken", 1, contract.MEDIA_TYPE)
    await insurer.act("directory.list", contract.ListServices(broken, await insurer.tip_ms() + DAY_MS))


async def search_and_book(visitor: Visitor) -> str:
    page, results = visitor.page, visitor.page.locator(".care-results > li")
    await page.get_by_role("link", name="Find care").click()
    await expect(results).to_have_count(2)
    await expect(page.get_by_text("could not be read")).to_be_visible()
    await expect(page.get_by_text(MARKUP)).to_be_visible()
    assert await page.locator("main img").count() == 0

    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    await page.get_by_label("Your insurance plan").select_option(index=1)
    await expect(results.last).to_contain_text(re.compile(r"\$18\.00 to \S*\$90\.00"))
    await page.get_by_label("Service, name or town").fill("Dermatologist springfield")
    await page.get_by_label("Language spoken").select_option(label="Turkish")
    await expect(results).to_have_count(1)
    await expect(results.locator("strong")).to_contain_text("$25.00")
    await expect(results.locator("time").first).to_contain_text("Chatham")
    await visitor.look("care")
    await results.get_by_role("button").first.click()
    await page.get_by_label("Your name").fill("Ada Example")
    await page.get_by_label("Your telephone number").fill("555 0101")
    await visitor.look("care-booking")
    # The browser searches alone. It fetches only the portal's own files, which are the same for everyone.
    assert [url for url in requests if not url.endswith((".js", ".css", ".svg", "/portal.json"))] == []
    await page.get_by_role("button", name="Book this time").click()
    code = (await page.locator(".handing .code").inner_text()).rpartition("/")[2]
    await page.get_by_role("link", name="To the visit").click()
    await expect(page.locator("cs-visit")).to_contain_text(
        re.compile(
            "Chatham.*In person.*Skin check.*Dr Elif Demir.*12 River Road.*Check in at the reception", re.S
        )
    )
    await expect(page.get_by_text("waiting room")).to_have_count(0)
    return code


async def attend(clinic: Session, home: Session, doctor: Wallet, code: str) -> None:
    token = booking_token.read(code)
    booked = await visit.show(clinic, token.visit)
    assert (await visit.read_letter(clinic, booked)).reason == "Skin check (In person)"
    key = visit.derive_session_key(doctor, clinic.chain_id, booked.visit.offer)
    await visit.join(clinic, token)
    await visit.join(clinic, key, visit=token.visit)
    await visit.end(
        clinic, key, token.visit, confirmed=visit.confirming(home, token, clinic.clock_ms + DAY_MS)
    )
    assert (await visit.show(clinic, token.visit)).visit.state == "kept"


async def query_api(gateway: Any) -> str:
    """Find the service with fhirpy, read the bulk files, and return a slot's deep link."""
    api = AsyncFHIRClient(gateway.url + BASE)
    services = await api.resources("HealthcareService").search(specialty=sample.DERMATOLOGY).fetch_all()
    roles = await api.resources("PractitionerRole").search(**{"practitioner.communication": "tr"}).fetch_all()
    assert [one["healthcareService"][0].id for one in roles] == [one.id for one in services]
    assert [one["name"] for one in services] == ["Skin check"]
    assert (await services[0]["location"][0].to_resource())["address"]["city"] == "Springfield"
    assert len({one["id"] for one in await api.resources("Slot").limit(2).fetch_all()}) == 5
    for path, status in {
        "Patient": 404,
        "Location/none": 404,
        "Slot?colour=red": 400,
        "Slot?_after=x": 400,
        "$bulk-publish?_type=Slot": 400,
    }.items():
        assert (await gateway.anonymous.get(f"{BASE}/{path}")).status == status

    manifest_reply = await gateway.anonymous.get(f"{BASE}/$bulk-publish")
    manifest = manifest_reply.json
    polled_reply = await gateway.anonymous.get(f"{BASE}/$bulk-publish?_since=2026-01-01T00:00:00Z")
    assert polled_reply.json["extension"] == {"ignoredParameters": ["_since"]}
    files = {
        one["type"]: await gateway.anonymous.get(one["url"].removeprefix(gateway.url))
        for one in manifest["output"]
    }
    assert {reply.headers["Cache-Control"] for reply in (manifest_reply, *files.values())} == {"max-age=300"}
    found = {kind: [json.loads(line) for line in file.text.splitlines()] for kind, file in files.items()}
    served = [one for some in found.values() for one in some]
    assert [
        fhir_problems(one) for one in (*served, (await gateway.anonymous.get(f"{BASE}/metadata")).json)
    ] == [[]] * (len(served) + 1)
    (schedule,) = found["Schedule"]
    assert schedule["actor"][0]["reference"] == f"Location/{found['Location'][0]['id']}"
    assert [one["schedule"]["reference"] for one in found["Slot"]] == [f"Schedule/{schedule['id']}"] * 5
    link: str = found["Slot"][-1]["extension"][0]["valueUrl"]
    return link


async def follow_deep_link(visitor: Visitor, link: str) -> None:
    await visitor.page.goto(link)
    await expect(visitor.page.get_by_role("button", name="Book this time")).to_be_visible()


async def earn_and_spend(visitor: Visitor, cluster: LocalCluster, stage: Stage) -> None:
    clinic, university, pharmacy, bank = stage.sessions
    await sale._fund(bank, university)
    ada = await demo_actors.patient(clinic)
    await sale._grant_research_consent(ada, clinic)
    terms = offer_of(sale.OFFER_JSON | {"smallest": 1, "title": MARKUP})
    order = await sale._order(
        clinic, university, await datasets.offer(clinic, terms, clinic.clock_ms + DAY_MS)
    )
    store = LazyStore(StoreLocation(cluster.nodes[0].path / STORE_NAME), SCHEMA_MODULE)
    rows = [Row(ada.identity, {"diagnosis": "melanoma", "age": "52"})]
    await datasets.accept(
        university, order, (await datasets.deliver(clinic, order, rows, store=store)).sealed
    )
    await datasets.collect(clinic, store, order)
    await datasets.pay(clinic, store, now=True)
    await cluster.wait_level()

    page = visitor.page
    await visitor.log_in(cluster, ada.wallet, "payouts")
    await expect(page.get_by_text("You have earned €300.00 in total.")).to_be_visible()
    for text in (MARKUP, "€300.00 for each sale", "You allow this institution", "You get the same care"):
        await expect(page.get_by_text(text)).to_be_visible()
    await page.get_by_text("Show the voucher").click()
    await visitor.look("payouts")
    await accounts.take(pharmacy, await page.locator(".payouts .code").inner_text())
    await cluster.wait_level()
    await visitor.turn_to("care")
    await expect(page.locator(".care-results > li")).to_have_count(2)
    await visitor.turn_to("payouts")
    await expect(page.get_by_text("Spent", exact=True)).to_be_visible()
