"""The README's walkthrough, the demo and all three templates on real nodes, and a node that replays them."""

import asyncio
import shlex
from datetime import UTC, datetime
from io import StringIO
from pathlib import Path
from string import Template

import pytest
from rich.console import Console

from consilium.appkit import Stage, Teller
from consilium.applications.accounts import client as accounts
from consilium.applications.agreements import client
from consilium.applications.agreements.contract.model import AGREEMENTS
from consilium.applications.agreements.demo import story as demo
from consilium.applications.agreements.formats import source
from consilium.applications.prescription import client as prescription
from consilium.applications.prescription.demo import story as pharmacy_demo
from consilium.applications.prescription.formats import typed_orders
from consilium.client import new_id
from consilium.contracts.api import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

README = Path(__file__).parents[1] / "README.md"


async def walk(desk):
    """Type the README's walkthrough, and return the last result of each command."""
    section = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0].replace("\\\n", "")
    results = {}
    for line in section.splitlines():
        if line.startswith(("consilium accounts", "consilium agreements")):
            words = shlex.split(Template(line).substitute(AGREEMENT=results.get("propose", {}).get("id")))[1:]
            results[words[1]] = await desk.run(*words)
    return results


async def dispense(sessions, count):
    """Prescribe and dispense at the second institution, and return the subjects of its attestations."""
    doctor = await pharmacy_demo._accredit_parties(sessions)

    async def one():
        issued, fact = await pharmacy_demo._issue(sessions[0], doctor), new_id()
        now = datetime.fromtimestamp(await sessions[1].tip_ms() / 1000, UTC)
        await prescription.fill(
            sessions[1],
            issued.slip,
            [typed_orders.dispense(None, pharmacy_demo.ORDER.amount, now)],
            fact=fact,
        )
        return fact

    return await asyncio.gather(*(one() for _ in range(count)))


async def agree(template, parties, currency, days, **terms):
    first = next(iter(parties.values()))
    roles = {role: one.identity for role, one in parties.items()}
    made, _ = await client.propose(
        first, template, roles, first.clock_ms + days * DAY_MS, terms=terms, currency=currency
    )
    await asyncio.gather(*(client.sign(one, made) for one in parties.values()))
    return made


async def test_three_agreements_settle_on_a_cluster_with_a_late_joining_node(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with LocalCluster(4, tmp_path / "demo", observers=1) as cluster:
        desk, sessions = Desk(cluster, tmp_path), [cluster.session(index) for index in range(4)]
        insurer, pharmacy, auditor, manufacturer = sessions
        shown = Console(file=StringIO(), width=80)
        stage = Stage(sessions, Teller(shown))

        typed = await walk(desk)
        bonus = typed["propose"]["id"]
        assert (typed["settle"]["collected"], typed["show"]["payments"][0]["status"]) == (50_000_00, "paid")
        assert [(one["id"], one["state"]) for one in typed["list"]] == [(bonus, "target_met")]
        assert typed["show"]["issuer"] == manufacturer.identity.hex()
        report = ("report_target_met", "--set", "patients=200", "--set", "readmissions=14")
        await desk.refused(
            "agreements.not_a_party", "agreements", "move", bonus, *report, "--node", desk.node(3)
        )
        await desk.refused(
            "agreements.wrong_state", "agreements", "move", bonus, *report, "--node", desk.node(2)
        )
        assert (await desk.run("agreements", "settle", bonus, "--node", desk.node(1)))["collected"] == 0
        euros = (await accounts.currency(insurer, "EUR")).id

        # The monthly template counts dispensings here, because a visit takes far longer to stage.
        text = source.path_of("monthly-visits").read_bytes().replace(b"visit.kept", b"prescription.filled")
        parties = {"manufacturer": manufacturer, "insurer": insurer, "pharmacy": pharmacy, "auditor": auditor}
        refund, monthly, unreported, fills = await asyncio.gather(
            agree(
                client.read_template("medication-refund"),
                parties,
                euros,
                300,
                refund=8_000_00,
                minimum_cohort=11,
            ),
            agree(
                source.parse(Path("own"), text).checked(),
                {"insurer": insurer, "clinic": pharmacy},
                euros,
                300,
                price=40_00,
                visit_limit=100,
            ),
            agree(
                client.read_template("readmission-bonus"),
                {"auditor": auditor, "insurer": insurer, "hospital": pharmacy},
                euros,
                10,
                bonus=1_000_00,
            ),
            dispense(sessions, 22),
        )
        (tmp_path / "fills.txt").write_text("\n".join(one.hex() for one in fills[:11]))
        counted = ("--attestations", "fills.txt", "--node", desk.node(1))
        await desk.run("agreements", "move", refund.hex(), "add_dispensings", *counted)
        await desk.refused(
            "agreements.not_attested", "agreements", "move", monthly.hex(), "add_visits", *counted
        )
        await client.move(pharmacy, monthly, "add_visits", attestations=fills[11:])
        await client.move(auditor, refund, "close_cohort")
        await client.move(auditor, refund, "report_failure", {"failures": 4})
        assert await client.settle(insurer, refund) == (8_000_00, 0)
        await demo.tell(stage)
        assert (shown.file.getvalue().count("No."), shown.file.getvalue().count("50000.00 CHF went")) == (
            3,
            2,
        )

        await cluster.pass_time(days=31)
        await desk.refused(
            "agreements.too_late", "agreements", "move", unreported.hex(), *report, "--node", desk.node(2)
        )
        assert await client.settle(insurer, unreported) == (0, 1_000_00)
        await client.move(pharmacy, monthly, "close_month")
        (payment,) = await client.payments(pharmacy, await client.agreement(pharmacy, monthly))
        (hold,) = await accounts.holds(pharmacy, payment.escrow.subject)
        await desk.refused(
            "accounts.unseen", "accounts", "draw", hold.id.hex(), "3559.99", "--node", desk.node(1)
        )
        assert await client.settle(pharmacy, monthly) == (11 * 40_00, 0)
        assert await client.settle(pharmacy, monthly) == (0, 0)

        # A node halts if its state root differs from a block's, so reaching the height proves the whole state.
        joined = await cluster.join_observer()
        await cluster.wait_height((await cluster.commit()).height)
        await cluster.wait_level()
        assert (await cluster.clients[joined].status())["sync"]["base_height"] == 0
        late = cluster.session(joined, cluster.institution(0))
        ids = [one.id for one in await client.agreements(insurer)]
        assert len(ids) == 6
        assert await late.states(AGREEMENTS, ids) == await insurer.states(AGREEMENTS, ids)
        assert await accounts.balance(late) == await accounts.balance(insurer)
