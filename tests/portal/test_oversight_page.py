"""An auditor finds the overdue review, an operator sees whom the next block waits for, and a receipt is read without a
network."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from consilium.client.operations.charts import disclosures, erasure
from consilium.client.operations.consent import emergency
from consilium.client.wallet import Wallet
from consilium.contracts.access.emergency import GLASSES
from consilium.node.portal.pages import single_file
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.emergencies import admit, employ
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.oversight_page_fixtures import drop
from tests.portal.visitor import Visitor
from tests.unit.client.witnessing.cases import cases

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

WARD, HOME, REVIEWER, ISSUER = range(4)
HOUR_MS = 3_600_000


async def test_oversight_pages_work_for_an_auditor_an_operator_and_a_receipt_holder(
    visitor: Visitor, tmp_path: Path
) -> None:
    page = visitor.page
    async with LocalCluster(nodes=4, decided={"review_ms": 1}) as cluster:
        owner, _ = await admit(cluster, HOME)
        dora, sam = [await employ(cluster, WARD, ISSUER, name) for name in ("dora", "sam")]
        clinician = cluster.session(WARD, dora.wallet)
        glass, _ = await emergency.declare(
            clinician,
            owner.identity,
            "danger-to-life",
            dora.licence,
            await clinician.tip_ms() + HOUR_MS,
            second=sam.wallet,
            second_credential=sam.licence,
        )
        await cluster.commit(WARD)

        await visitor.go(cluster, HOME)
        await page.get_by_role("link", name="Emergencies and alarms").click()
        await page.get_by_text("One review is overdue.").wait_for()
        # The portal shortens an id to two groups of four digits. One group alone can occur by chance.
        assert owner.identity.hex()[:8] not in "".join((await page.locator("main").inner_text()).split())

        async with endpoint_with(cluster, REVIEWER, Wallet.create("Kim", "practitioner")):
            await log_in(visitor, cluster, REVIEWER, "Kim")
            # The footer offers this page only to an auditor, but any staff member can open its address.
            assert await page.get_by_role("link", name="Reviews").count() == 0
            await page.evaluate("location.hash = '#/reviews'")
            await page.get_by_text("An auditor of your institution can record the review.").wait_for()
            await visitor.look("reviews-staff")

        receipt = await cluster.clients[HOME].state_receipt(GLASSES.key(glass))
        accounting = (await disclosures.consult(owner, owner.identity)).to_json()
        ordered, _ = await erasure.request(owner, "consent-withdrawn")
        certificate = await erasure.certificate(owner, ordered.erasure)
        await visitor.go(cluster, REVIEWER)
        await page.get_by_role("link", name="Does the network work?").click()
        await page.get_by_text("Yes. All institutions answer.").wait_for()
        gap = await page.locator("cs-network table").evaluate(
            "(table) => table.nextElementSibling.getBoundingClientRect().top - table.getBoundingClientRect().bottom"
        )
        assert gap >= 8
        await cluster.kill(WARD)
        await cluster.kill(HOME)
        await page.get_by_text("No. It waits for node-0 and node-1.").wait_for()
        assert await page.get_by_text("away since").count() == 2
        await visitor.look("network")
        await cluster.kill(REVIEWER)
        await page.get_by_text("This node does not answer.").wait_for()
        assert await page.get_by_text("away since").count() == 2, "it keeps what it knew"
        await page.goto("about:blank")
        visitor.complaints.clear()  # of a node that is away
        genesis = cluster.genesis_path.read_bytes()
        # Any three of the four nodes sign a block, so at least one of these two has signed it.
        cards = {f"card-{one}.json": (cluster.nodes[one].path / "card.json").read_bytes() for one in (2, 3)}

    await page.context.set_offline(True)
    (tmp_path / "portal.html").write_bytes(single_file())
    await page.goto((tmp_path / "portal.html").as_uri())
    await page.get_by_role("link", name="What does this file prove?").click()
    files = {
        "emergency.receipt": receipt,
        "accounting.proof.json": accounting,
        "patient.erasure": certificate,
        "cut.receipt": receipt[:-40],
        "letter.txt": b"Dear auditor",
    }
    await drop(visitor, tmp_path, files)
    await page.get_by_text("It cannot be checked yet").first.wait_for()
    await drop(visitor, tmp_path, {"genesis.json": genesis, **cards})
    await page.get_by_text("in order to read the records of Patient").wait_for()
    await page.get_by_text("signed by").and_(page.get_by_text(re.compile("node-[23]"))).first.wait_for()
    await page.get_by_text("Everyone who asked for records of Patient").wait_for()
    await page.get_by_text("ordered it on").wait_for()
    await page.get_by_text("This file was changed, damaged or cut off").wait_for()
    await page.get_by_text("This file is not from this network").wait_for()
    await visitor.look("proofs")
    await drop(visitor, tmp_path, {"witnesses.policy": cases()[0].policy.encode()})
    for name in ("accounting.proof.json", "patient.erasure"):
        await (
            page.locator("article", has_text=name)
            .get_by_text("The witness policy was not checked")
            .wait_for()
        )
