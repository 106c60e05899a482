"""A payer's unattended mode approves only clean claims, never denies, and pays each claim once."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec
import pytest

from consilium.appkit import hooks
from consilium.applications.claims import client
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.payer import ledger_account
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.model.explanations import explained
from consilium.applications.claims.model.patient_payments import PatientPayment, total_paid
from consilium.applications.claims.model.unattended import RESERVED_DAYS, UnattendedSettings, is_reserved
from consilium.applications.claims.routes import unattended
from consilium.applications.claims.routes.desk.presenter import share_of
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.tests.resources import coded, party
from consilium.applications.claims.tests.town import CLINIC, OTHER, PLAN, TODAY, billed, day, town, visit
from consilium.applications.claims.tests.unattended_fixtures import (
    SETTINGS,
    coverage_of,
    diagnoses,
    job_context,
    plan_file,
    request,
    scan,
)
from consilium.applications.claims.workflows import patient_payments, sync
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.applications.claims.workflows.unattended import UnattendedPayer
from consilium.client import Wallet, new_id, private_data
from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import death
from consilium.client.operations.network import documents
from consilium.client.operations.records import records
from consilium.formats import dates
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network

FUNDS = 10_000_00


class Insurer:
    """A payer with a plan and a ledger account, whose members see one clinic."""

    def __init__(self, parties, store, database):
        self.town, self.store, self.database = parties, store, database
        self.session, self.clinic = parties.sessions[PLAN], parties.sessions[CLINIC]

    async def open(self):
        self.plan, _ = await documents.publish(self.session, plan_file(), "silver", 1, "application/json")
        bank = self.town.sessions[OTHER]
        self.currency = await hooks.ISSUE.provider()(bank, "USD", FUNDS)
        await hooks.PAYMENTS.provider()(bank, self.currency.id, [(self.session.identity, FUNDS, new_id())])
        for name in ("ada", "bea"):
            await self.cover(name, name.encode().ljust(16))

    async def cover(self, name, patient):
        card = await PayerService(self.session, self.store).cover(coverage_of(name), patient, self.plan)
        await self.town.clinic.register_card(card.shown)

    async def send(self, name, claim):
        insurance = [claim["insurance"][0] | {"coverage": {"reference": f"Coverage/{name}"}}]
        return await self.town.send(claim | {"patient": party(name), "insurance": insurance})

    async def bill(self, name, days_ago=1, **line):
        return await self.send(name, billed(f"{name}-{days_ago}", visit(servicedDate=day(days_ago), **line)))

    async def run(self, **settings):
        context = job_context(self.session, self.database, **settings)
        await unattended.decide_new_claims(context)
        await unattended.pay_batches(context)

    async def new_gateway(self, **settings):
        service = ClaimsService(self.session, self.database)
        await service.synchronise()
        return UnattendedPayer(service.office.paying, UnattendedSettings(**SETTINGS | settings), service.lock)

    async def states(self, *claims):
        return [state.state for state in await client.look(self.clinic, [claim.id for claim in claims])]

    async def reply(self, claim):
        return (await self.town.clinic.read_reply(claim)).reply.reply

    async def payment_totals(self):
        await self.town.news(CLINIC)
        return [payment.text.remittance.total for payment in await self.town.books[CLINIC].payments()]


@pytest.fixture
async def insurer(tmp_path, database):
    async with network() as care, town(tmp_path, care) as parties, ClaimsDatabase(database) as store:
        payer = Insurer(parties, store, database)
        await payer.open()
        yield payer


async def test_claims_are_approved_by_a_named_rule_and_paid_only_in_a_batch(insurer):
    first, second = await insurer.bill("ada"), await insurer.bill("ada", 2)
    free = await insurer.bill("bea", 3, productOrService=coded("OTHER"))  # Bea pays it under her deductible.
    await insurer.run()
    assert await insurer.states(first, second, free) == ["granted"] * 3
    assert [*map(explained, (await insurer.reply(first)).reasons)] == [
        "The payer approved this automatically under its published rules.",
        "The published rule is: North Silver v1: Visits to a doctor.",
    ]
    third = await insurer.bill("bea")
    await insurer.run(pay=False)
    assert await insurer.payment_totals() == []
    for _ in range(2):
        await insurer.run()
    assert await insurer.states(first, second, free, third) == ["paid"] * 4
    assert await insurer.payment_totals() == [300_00]

    await insurer.town.clinic.void(first)
    for name in ("ada", "bea"):
        await insurer.bill(name, 5)
    await insurer.run()
    assert await insurer.payment_totals() == [300_00, 100_00]


async def test_everything_else_goes_to_a_reviewer_whose_approval_is_not_paid_automatically(insurer):
    cosmetic = visit(2, productOrService=coded("COSM1"), servicedDate=day(9))
    claims = [
        await insurer.bill("ada", 1, productOrService=coded("COSM1")),
        await insurer.send("ada", billed("partly", visit(servicedDate=day(9)), cosmetic)),
        await insurer.bill("ada", 2, productOrService=coded("MRI")),
        await insurer.bill("bea", 3, value=401, productOrService=coded("CHECKUP")),
        await insurer.send("bea", request(diagnosis=diagnoses("I10"))),
        await insurer.send("bea", request("second")),
    ]
    clean = await insurer.bill("ada", 4)
    await insurer.run()
    assert await insurer.states(*claims, clean) == ["pended"] * 6 + ["granted"]
    assert [(await insurer.reply(claim)).lines for claim in claims] == [()] * 6
    reviewer = PayerService(insurer.session, insurer.store)
    expensive = await reviewer.read(claims[3].id)
    await reviewer.answer(await reviewer.decide(expensive), expensive)
    await insurer.run()
    assert await insurer.states(expensive, clean) == ["granted"] * 2


async def test_a_claim_needs_an_authorisation_that_the_ledger_has_deducted(insurer, monkeypatch):
    first, repeated = [await insurer.send("ada", request(number)) for number in ("first", "repeated")]
    await insurer.run()
    assert await insurer.states(first, repeated) == ["granted", "pended"]
    reply = await insurer.reply(first)
    assert "The published rule is: North Silver v1: lumbar-mri." in map(explained, reply.reasons)
    insurance = [{"sequence": 1, "focal": True, "preAuthRef": [reply.number]}]
    authorised = await insurer.send("ada", billed("scan", scan(servicedDate=day(0)), insurance=insurance))

    async def no_units(*_):
        return []

    monkeypatch.setattr(Billing, "_authorised_units", no_units)
    quoted = await insurer.send("bea", billed("quoted", scan(servicedDate=day(0)), insurance=insurance))
    await insurer.run()
    assert await insurer.states(authorised, quoted) == ["granted", "pended"]


async def test_a_request_that_was_stored_late_is_decided_before_its_repetition(insurer, monkeypatch):
    first = await insurer.send("ada", request("first"))
    await insurer.town.care.pass_time(1_000)
    repeated = await insurer.send("ada", request("repeated"))
    fetch = private_data.fetch

    async def fetch_all_but_the_first(session, nodes, kind, object_id, *arguments, **options):
        if object_id == first.id:
            raise Refused("letters.not_here")
        return await fetch(session, nodes, kind, object_id, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(private_data, "fetch", fetch_all_but_the_first)
        await ClaimsService(insurer.session, insurer.database).synchronise()
    await insurer.run()
    assert await insurer.states(first, repeated) == ["granted", "pended"]


async def test_deciding_by_plan_applies_no_criterion_to_a_repeated_request_or_an_appeal(insurer):
    reviewer = PayerService(insurer.session, insurer.store)

    async def decide(sent_request):
        received_request = await reviewer.read(sent_request.id)
        reply = await reviewer.decide(received_request)
        await reviewer.answer(reply, received_request)
        return reply.outcome

    requests = [await insurer.send("ada", request(number)) for number in ("first", "repeated")]
    assert [await decide(sent_request) for sent_request in requests] == ["granted", "pended"]
    denied = await insurer.send("bea", request("denied"))
    received = await reviewer.read(denied.id)
    await reviewer.answer(parsers.reply(received, "The notes show no therapy.", TODAY), received)
    await insurer.town.clinic.appeal(denied, "Please check again.")
    assert (await reviewer.decide(received)).outcome == "pended"
    assert await decide(await insurer.send("bea", request("again"))) == "pended"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("days", "state", "is_withheld"), [(-1, "paid", True), (0, "granted", True), (1, "granted", False)]
)
async def test_the_gateway_stops_paying_a_claim_before_staff_see_it_as_due(insurer, days, state, is_withheld):
    first = await insurer.bill("ada")
    await insurer.run()
    await insurer.town.pass_days(RESERVED_DAYS + days)
    reply, today = await insurer.reply(first), dates.day_of(insurer.session.clock_ms)
    assert is_reserved(UnattendedSettings(**SETTINGS), reply, today) == is_withheld
    assert not is_reserved(UnattendedSettings(**SETTINGS | {"pay": False}), reply, today)
    await insurer.bill("bea")
    await insurer.run()
    assert await insurer.states(first) == [state]


async def test_a_patients_payment_and_the_automatic_batch_do_not_affect_each_other(insurer):
    claims = [await insurer.bill(name) for name in ("ada", "bea")]
    await insurer.run(pay=False)
    clinic_store, claim = insurer.town.books[CLINIC], claims[0]
    share = share_of(claim.text.bill, await insurer.reply(claim))
    payment = PatientPayment(
        id="1",
        claim=claim.id.hex(),
        amount=share,
        currency="USD",
        day=TODAY,
        method="cash",
        recorded_by="Pat",
    )
    await patient_payments.record(clinic_store, claim, payment, share)
    await insurer.run()
    assert await insurer.payment_totals() == [200_00]
    payments = await clinic_store.query(lambda tables: tables.patient_payments.of_claim(claim))
    assert total_paid(payments, "USD") == share == 20_00


@pytest.mark.extended
async def test_two_gateways_keep_one_daily_limit_and_pay_once(insurer):
    claims = [await insurer.bill(name, days_ago) for name in ("ada", "bea") for days_ago in (1, 2)]
    await insurer.run(claim_max="100", daily_max="300", pay=False)
    assert sorted(await insurer.states(*claims)) == ["granted"] * 3 + ["pended"]
    await insurer.town.pass_days(1)
    claims = [await insurer.bill(name, 3) for name in ("ada", "bea")]
    gateways = [await insurer.new_gateway(claim_max="100", daily_max="400") for _ in range(2)]
    await asyncio.gather(*(gateway.decide_new_claims() for gateway in gateways))
    assert await insurer.states(*claims) == ["granted"] * 2
    account = partial(ledger_account, insurer.session, "USD")
    await asyncio.gather(*(gateway.pay_batches(account) for gateway in gateways), return_exceptions=True)
    await insurer.run()
    assert await insurer.payment_totals() == [500_00]


@pytest.mark.extended
@pytest.mark.parametrize("step", ["answer", "pay"])
@pytest.mark.parametrize("has_committed", [False, True])
async def test_a_lost_response_repeats_no_approval_and_no_payment(insurer, monkeypatch, step, has_committed):
    claims = [await insurer.bill(name) for name in ("ada", "bea")]
    if step == "pay":
        await insurer.run(pay=False)
    gateway = await insurer.new_gateway()

    async def fail(*_, **__):
        raise Refused("rpc.unreachable", "the gateway has stopped")

    with monkeypatch.context() as patch:
        if has_committed:
            patch.setattr(client, "_deliver_private_data", fail)
        else:
            patch.setattr(insurer.session.rpc, "submit", fail)
        account = partial(ledger_account, insurer.session, "USD")
        with pytest.raises(Refused, match="rpc"):
            await (gateway.decide_new_claims() if step == "answer" else gateway.pay_batches(account))
    assert await insurer.store.waiting()
    for _ in range(2):
        await insurer.run()
    assert await insurer.states(*claims) == ["paid"] * 2
    assert (await insurer.payment_totals(), await insurer.store.waiting()) == ([200_00], [])


@pytest.mark.extended
@pytest.mark.parametrize("was_paid", [False, True])
async def test_a_restore_forgets_neither_the_spending_nor_a_payment(insurer, was_paid):
    limits = {"claim_max": "100", "daily_max": "250"}
    claims = [await insurer.bill("ada")]
    await insurer.run(**limits)
    with insurer.database.read() as transaction:
        backup = {table: transaction.execute(table.select()).mappings().all() for table in SCHEMA.tables}
    claims.append(await insurer.bill("bea"))
    await insurer.run(pay=was_paid, **limits)
    await insurer.run(pay=False, **limits)
    with insurer.database.write() as transaction:
        for table, rows in backup.items():
            transaction.execute(table.delete())
            for row in rows:
                transaction.insert(table, dict(row))
        for hook in SCHEMA.restore_hooks:
            hook(transaction, False)
    claims.append(await insurer.bill("ada", 2))
    await insurer.run(**limits)
    assert await insurer.states(*claims) == ["paid", "paid", "pended"]
    assert await insurer.payment_totals() == [200_00]


async def test_a_reported_death_goes_to_a_reviewer_and_an_erased_patient_gets_no_response(insurer):
    wallets = {name: Wallet.create(name, "patient") for name in ("cleo", "dora")}
    for name, wallet in wallets.items():
        await records.enrol(insurer.clinic, "patient", wallet)
        await insurer.cover(name, wallet.identity)
    claims = [await insurer.bill(name) for name in (*wallets, "ada")]
    await death.attest(insurer.clinic, wallets["cleo"].identity)
    await erasure.request(insurer.town.care.session(wallets["dora"]), "consent-withdrawn")
    await insurer.run()
    assert await insurer.states(*claims) == ["pended", "open", "granted"]


@pytest.mark.parametrize("is_synchronising", [True, False])
async def test_a_claim_is_not_stored_if_its_patient_is_erased_while_it_is_fetched(
    insurer, monkeypatch, is_synchronising
):
    claim, fetch = await insurer.bill("ada"), PayerService.fetch

    async def fetch_and_erase(payer, claim_id, state):
        fetched_claim = await fetch(payer, claim_id, state)
        insurer.database.erase(b"ada".ljust(16), [SCHEMA])
        return fetched_claim

    monkeypatch.setattr(PayerService, "fetch", fetch_and_erase)
    if is_synchronising:
        code = (await sync.catch_up(insurer.session, insurer.store)).unread[claim.id].code
    else:
        code = await code_of(PayerService(insurer.session, insurer.store).read(claim.id))
    assert await insurer.store.claim(claim.id) is None
    assert code == "claims.unknown_card"
    assert await insurer.store.unread() == {}


async def test_a_payer_reports_a_new_claim_on_an_erased_card_once(insurer):
    insurer.database.erase(b"ada".ljust(16), [SCHEMA])
    erased_claim, other_claim = await insurer.bill("ada"), await insurer.bill("bea")
    first_run, second_run = [await sync.catch_up(insurer.session, insurer.store) for _ in range(2)]
    assert [claim.id for claim in first_run.came] == [other_claim.id]
    assert first_run.unread[erased_claim.id].code == "claims.unknown_card"
    assert second_run.unread == await insurer.store.unread() == {}


async def test_a_payer_covers_an_erased_member_again_under_a_new_account(insurer):
    insurer.database.erase(b"ada".ljust(16), [SCHEMA])
    await PayerService(insurer.session, insurer.store).cover(coverage_of("ada"), b"n" * 16, insurer.plan)
    assert b"n" * 16 in {cover.text.person for cover in await insurer.store.all_covers(10)}


async def test_a_response_does_not_restore_a_claim_that_was_erased_meanwhile(insurer, monkeypatch):
    claim, answer = await insurer.bill("ada"), client.answer

    async def answer_and_erase(*arguments):
        await answer(*arguments)
        insurer.database.erase(b"ada".ljust(16), [SCHEMA])

    monkeypatch.setattr(client, "answer", answer_and_erase)
    await insurer.run(pay=False)
    assert await insurer.states(claim) == ["granted"]
    assert await insurer.store.claim(claim.id) is None


@pytest.mark.parametrize(
    "changes",
    [{"claim_max": "2000"}, {"claim_max": "-1"}, {"daily_max": "lots"}, {"batch_min": 1}, {"limit": 1}],
)
def test_invalid_settings_are_refused(changes):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(SETTINGS | changes, UnattendedSettings)
