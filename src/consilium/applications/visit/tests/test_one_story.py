"""A visit, and all that came of it, on a cluster of four: what both sides signed, the fee, a note, a prescription and a
claim are one transaction, and the primary dies between its signature and its way to the nodes."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.accounts import client as accounts, contract as money
from consilium.applications.accounts.contract import Part
from consilium.applications.accounts.model import voucher
from consilium.applications.claims.cli import parsers as claims
from consilium.applications.claims.contract import Evidence
from consilium.applications.claims.database.store import ClaimsDatabase as ClaimsBook
from consilium.applications.claims.tests.town import published
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.applications.claims.workflows.sync import catch_up
from consilium.applications.prescription import client as prescriptions
from consilium.applications.prescription.formats import typed_orders as medicines
from consilium.applications.prescription.model.document import Limits
from consilium.applications.prescription.tests.client_fixtures import WRITTEN, given
from consilium.applications.supply import client as supply
from consilium.applications.supply.cli import selling
from consilium.applications.supply.database.store import InventoryDatabase as StockBook
from consilium.applications.supply.tests.traders import PREFIX, Trader, code
from consilium.applications.supply.workflows.typed_events import parse_codes
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import Fee, Letter, derive_session_key
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.network import credentials, documents
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.client.transactions.atomic import as_one
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.facts import FACTS
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.memory.network import code_of, staff

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

INSURER, BANK = 2, 3
"""Places of institutions. The last one issues licences, permits and money, and makes medicines."""
FEE = 40_00
NOTE = b'{"resourceType":"Observation","status":"final","code":{"text":"Knee"}}'


async def leading(cluster: LocalCluster) -> int:
    """Whose node is the primary now."""
    found = [await one.status() for one in cluster.clients]
    return [one["node_id"] for one in found].index(found[0]["primary"])


class Town:
    """Everybody's session with a node of their own, and what they know."""

    def __init__(self, cluster: LocalCluster, clinic: int) -> None:
        self.cluster, self.place = cluster, clinic
        for one in cluster.clients[1:]:
            one.share_writes(cluster.clients[0])
        self.clinic, self.pharmacy = self.session(clinic), self.session(1 - clinic)
        self.insurer, self.bank = self.session(INSURER), self.session(BANK)
        self.end_ms = self.clinic.clock_ms + 365 * DAY_MS
        self.paper = voucher.new()

    def session(self, place: int, wallet: Wallet | None = None) -> Session:
        plain = self.cluster.session(place, wallet)
        return Session(
            plain.rpc, plain.genesis, plain.wallet, clock_ms=lambda: plain.clock_ms, certified=True
        )

    async def fund(self) -> bytes:
        """Ada has a voucher of 50 euros from her insurer."""
        insurer, bank = self.insurer, self.bank
        await accounts.open(bank, "EUR", 10_000_00)
        euros = money.currency_of(bank.identity, "EUR")
        await accounts.transfer(bank, euros, [Part(insurer.identity, 1_000_00, None)])
        until = insurer.clock_ms + 90 * DAY_MS
        await accounts.give(insurer, euros, [50_00], until, vouchers=[self.paper])
        return euros

    async def licensed(self) -> tuple[Wallet, bytes]:
        """A doctor of the clinic who may see patients and prescribe."""
        clinic, bank = self.clinic, self.bank
        lee = await staff(clinic, "Dr Lee")
        licence, _ = await credentials.issue(bank, lee.identity, "licence", self.end_ms, holder=lee)
        await client.permit(bank, lee.identity, "DE", self.end_ms)
        for who in (clinic.identity, lee.identity):
            await prescriptions.accredit(bank, who, "prescribe", self.end_ms)
        await prescriptions.accredit(bank, self.pharmacy.identity, "dispense", self.end_ms)
        return lee, licence

    async def chart(self) -> bytes:
        """Ada's account, which the clinic opened."""
        ada = Wallet.create("Ada Example", "patient")
        await records.enrol(self.clinic, "patient", ada)
        own = self.session(self.place, ada)
        opened = await records.open_compartments(own, ada, self.clinic.identity, lambda _: None)
        return opened.identity

    async def insure(self, paying: PayerService, billing: Billing) -> Any:
        """Ada's insurer covers her by its published plan, and the clinic has seen her card. Returns what it bills."""
        insurer, clinic = self.insurer, self.clinic
        today = datetime.fromtimestamp(clinic.clock_ms / 1000, UTC).date()
        raw = json.dumps({**json.loads(published()), "from": f"{today.year}-01-01"}).encode()
        plan, _ = await documents.publish(insurer, raw, "plan.silver", 1, "application/json")
        said = claims.coverage(insurer.identity, bytes(range(16)), "Ada Example", today, None)
        card = await paying.cover(said, bytes(range(16)), plan)
        known = await billing.register_card(card.shown)
        service = claims.TypedService("VISIT", Decimal(1), today, "150 USD")
        return claims.claim(clinic.identity, known, await billing.plans.on(plan, today), service, today=today)


async def test_visit_fee_note_prescription_and_claim_commit_atomically_despite_failover(
    tmp_path: Path,
) -> None:
    async with (
        LocalCluster(4, tmp_path / "town") as cluster,
        ClaimsBook(tmp_path / "clinic.sqlite") as bills,
        ClaimsBook(tmp_path / "insurer.sqlite") as covers,
    ):
        town = Town(cluster, clinic=1 if await leading(cluster) == 0 else 0)
        clinic, pharmacy, insurer = town.clinic, town.pharmacy, town.insurer
        euros, (lee, licence), ada = await town.fund(), await town.licensed(), await town.chart()
        billing, paying = Billing(clinic, bills), PayerService(insurer, covers)
        bill = await town.insure(paying, billing)

        # Ada books from home, and both come.
        form, _ = await documents.publish(clinic, b"I agree to be seen by video.", "form", 1, "text/plain")
        await client.form(clinic, form)
        soon_ms = clinic.clock_ms + 10 * contract.MINUTE_MS
        begins_ms = soon_ms - soon_ms % contract.MINUTE_MS
        offered, _ = await client.offer(
            clinic, lee, licence, begins_ms, minutes=20, places=1, fee=Fee(euros, FEE)
        )
        home = town.session(BANK, Wallet.create("somebody at home"))
        (hours,) = await client.hours(home, clinic.identity, begins_ms, begins_ms + 1)
        own = await client.book(
            home, hours, 0, Letter("Ada Example"), region="DE-BY", voucher=town.paper.code
        )
        desk = derive_session_key(lee, clinic.chain_id, offered)
        await client.join(clinic, desk, visit=own.visit)
        await client.join(home, own)

        # All that came of it is signed, and then the primary dies before anything leaves.
        dead = list[int]()

        async def kill_the_primary(_: Any) -> None:
            dead.append(await leading(cluster))
            await cluster.kill(dead[0])

        limits = Limits(
            total=Decimal(20),
            portion=Decimal(20),
            unit="tablet",
            from_ms=0,
            until_ms=clinic.clock_ms + 28 * DAY_MS,
        )
        found: dict[str, Any] = {}

        async def prescribe(part: Session) -> None:
            found["slip"] = await prescriptions.issue(part, lee, WRITTEN, limits, keep=kill_the_primary)

        async def claim(part: Session) -> None:
            rests_on = Evidence(contract.KEPT.name, clinic.identity, own.visit)
            found["claim"] = await Billing(part, bills).submit(bill, evidence=rests_on, is_seen=False)

        async def note(part: Session) -> None:
            payload = Payload(NOTE, HeaderFields("Observation", "knee", "application/fhir+json"))
            found["note"] = await records.import_records(part, ada, [payload])

        agreed = client.confirming(home, own, clinic.clock_ms + DAY_MS)
        done = await client.end(clinic, desk, own.visit, confirmed=agreed, with_=[note, prescribe, claim])
        assert len(dead) == 1
        whole = await clinic.rpc.transaction(done.id)
        assert len(whole.leaf.results) == 6  # ended, agreed, paid, noted, prescribed, claimed
        assert found["note"].transactions == (done.id,)
        await cluster.restart(dead[0])
        await cluster.wait_height(done.height + 1)

        # It stands once, and on every node alike.
        for place in range(4):
            there = town.session(place)
            assert (await client.show(there, own.visit)).visit.state == "kept"
            (entry,) = [one for one in await accounts.balance(there, clinic.identity) if one.units]
            assert entry.units == FEE
        assert await code_of(client.end(clinic, desk, own.visit)) == "visit.closed"
        assert await client.tidy(clinic) == []
        assert (
            await clinic.state(FACTS, contract.KEPT.code, clinic.identity, own.visit) is None
        )  # a claim rests on it

        # The insurer finds the claim, and the pharmacy sells the pack, once.
        assert [one.id for one in (await catch_up(insurer, covers)).came] == [found["claim"].id]
        paper = found["slip"].slip
        async with (
            StockBook(tmp_path / "maker.sqlite") as made,
            StockBook(tmp_path / "shelf.sqlite") as shelf,
        ):
            maker, linden = Trader(town.bank, made), Trader(pharmacy, shelf)
            await supply.accredit(maker.session, PREFIX, maker.session.identity, town.end_ms)
            await maker.make(1001)
            await maker.send(linden, 1001)
            await linden.receive()
            sale = await selling.prepare_sale(pharmacy, shelf, parse_codes([code(1001)]))
            dispense = medicines.with_packs(given(1)[0], [str(one) for one in sale.notes])
            filled, _ = await as_one(
                pharmacy, lambda part: prescriptions.fill(part, paper, [dispense]), sale.sell
            )
            assert filled.state.state == "filled"
            with pytest.raises(Refused):
                await prescriptions.fill(pharmacy, paper, given(2))
