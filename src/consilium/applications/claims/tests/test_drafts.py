"""A finished visit becomes one draft, and the draft proposes the next step until the visit is billed."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from consilium.appkit import PatientRequest, hooks
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.database import schema
from consilium.applications.claims.database.drafts import DraftTables
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model.drafts import CardChoice, DraftLine, PaymentChoice
from consilium.applications.claims.model.patient_payments import PatientPayment
from consilium.applications.claims.privacy import export
from consilium.applications.claims.routes.desk.claim_form import (
    ClaimForm,
    FormLine,
    Header,
    bill_of,
    diagnoses_of,
)
from consilium.applications.claims.routes.desk.draft_review import carry_out, review_of
from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.draft_fixtures import COLD, DEPRESSION, finish_encounter
from consilium.applications.claims.tests.resources import raw
from consilium.applications.claims.tests.town import CLINIC, OTHER, PAT, PLAN, TODAY
from consilium.applications.claims.tests.x12_messages import Person
from consilium.applications.claims.workflows import patient_payments
from consilium.applications.claims.workflows.calls import CALLS
from consilium.applications.claims.workflows.card_replacement import replace_card
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import network
from tests.support.databases import leaked

YESTERDAY = TODAY - timedelta(days=1)
OTHER_ACCOUNT = b"a linked account"


@dataclass
class Clinic:
    town: towns.Town
    plans: dict[int, bytes] = field(default_factory=dict)
    logged_patients: list[bytes] = field(default_factory=list)

    @property
    def database(self):
        return self.town.books[CLINIC]._database

    def finish(self, **changes):
        finish_encounter(self.database, PAT, YESTERDAY, **changes)

    def call(self, name, value=None, capacity="patient"):
        request = PatientRequest(
            patient=PAT, signer=PAT, capacity=capacity, is_registered=True, time_ms=0, value=value
        )
        with self.database.write() as transaction:
            return CALLS[name].handler(transaction, request)

    def drafts(self):
        with self.database.read() as transaction:
            return [draft for draft, _ in DraftTables(transaction).of_patient(PAT)]

    def change(self, draft, **changes):
        with self.database.write() as transaction:
            DraftTables(transaction).put(replace(draft, **changes))

    async def share(self, payer=PLAN, given="Ada", account=PAT, **elements):
        """Let a payer issue a card, and share it as the patient does."""
        coverage = {**Person(f"M{payer}", given).coverage(), "period": {}, **elements}
        (cover,) = fhir.read_covers(raw(coverage))
        if payer not in self.plans:
            self.plans[payer] = await self.town.publish(payer)
        card = await self.town.payer(payer).cover(cover, account, self.plans[payer])
        self.call("share_card", CardChoice(card.shown.code, is_shared=True, version=0))
        return card

    async def office(self):
        return ClaimsContext(
            self.town.sessions[CLINIC], self.town.books[CLINIC], await self.town.news(CLINIC)
        )

    async def reviews(self):
        office = await self.office()
        return [await review_of(office, draft) for draft in self.drafts()]

    async def review(self):
        (review,) = await self.reviews()
        return review

    async def submit(self, action):
        """Perform the expected action, and return the states of the visit's claims."""
        review = await self.review()
        assert (review.action, review.problems) == (action, [])
        await carry_out(await self.office(), review, self.logged_patients.extend)
        review = await self.review()
        assert review.action is None
        return [status.state.state for status in review.claims]


@pytest.fixture
async def clinic(tmp_path):
    async with network() as care, towns.town(tmp_path, care) as town:
        yield Clinic(town)


async def test_a_visit_is_billed_to_each_payer_in_order_then_corrected_and_cancelled(clinic):
    clinic.finish(encounter_id=b"paid by voucher!", is_self_paid=True)
    clinic.finish()
    clinic.finish()
    assert (await clinic.review()).problems == ["coverage"]
    await clinic.share(OTHER, order=2)
    await clinic.share(PLAN, order=1)
    assert (await clinic.town.news(PLAN)).came == []
    assert await clinic.submit("submit") == ["open"]
    (claim,) = await clinic.town.decide(PLAN)
    assert (claim.text.bill.total, diagnoses_of(claim.text.bill)) == (150_00, [COLD.code])
    assert await clinic.submit("secondary") == ["granted", "open"]

    clinic.finish(diagnoses=(COLD._replace(code="J02.9"),))
    assert await clinic.submit("correct") == ["replaced", "voided", "open"]
    clinic.finish(is_cancelled=True)
    assert await clinic.submit("void") == ["replaced", "voided", "voided"]


async def test_a_draft_that_became_a_duplicate_after_its_review_is_logged_as_a_read(clinic):
    await clinic.share()
    clinic.finish()
    clinic.finish(encounter_id=b"the same service")
    first_review, second_review = await clinic.reviews()
    await carry_out(await clinic.office(), first_review, clinic.logged_patients.extend)
    assert clinic.logged_patients == []
    with pytest.raises(Refused, match=r"billed_before.*billed in"):
        await carry_out(await clinic.office(), second_review, clinic.logged_patients.extend)
    assert clinic.logged_patients == [PAT]


def test_no_route_submits_a_claim_without_the_log_of_duplicates():
    paths = (Path(__file__).parents[1] / "routes").rglob("*.py")
    assert [path.name for path in paths if "billing.submit(" in path.read_text("utf-8")] == ["submission.py"]


async def test_a_denied_visit_is_resent_and_a_restored_or_second_draft_is_not_billed_again(clinic):
    await clinic.share()
    clinic.finish()
    await clinic.submit("submit")
    (claim,) = (await clinic.town.news(PLAN)).came
    await clinic.town.payer().answer(parsers.reply(claim, "Wrong diagnosis.", TODAY), claim)
    assert (await clinic.review()).action is None
    clinic.finish(diagnoses=(COLD._replace(code="J02.9"),))
    assert await clinic.submit("correct") == ["resent", "open"]

    with clinic.database.write() as transaction:
        transaction.execute(schema.DRAFTS.delete())
    clinic.finish(diagnoses=(COLD._replace(code="J02.9"),))
    assert (await clinic.review()).action is None
    clinic.finish(encounter_id=b"second encounter")
    (second_review,) = (review for review in await clinic.reviews() if review.action)
    assert second_review.problems == ["duplicate"]
    clinic.change(second_review.draft, lines=(DraftLine(code="99213", charge="150", modifiers=("76",)),))
    assert [review.problems for review in await clinic.reviews()] == [[], []]
    mixed_currencies = (DraftLine(code="99214", charge="150 USD"), DraftLine(code="90471", charge="20 EUR"))
    clinic.change(second_review.draft, lines=mixed_currencies)
    assert sorted(review.problems for review in await clinic.reviews()) == [[], ["invalid"]]


async def test_a_visit_stays_billed_if_a_clerk_replaces_the_service_of_its_denied_claim(clinic):
    await clinic.share()
    clinic.finish()
    await clinic.submit("submit")
    coverage = (await clinic.review()).coverages[0]
    for number, code in (("K-1", "99212"), ("K-2", "99211")):
        (claim,) = (await clinic.town.news(PLAN)).came
        await clinic.town.payer().answer(parsers.reply(claim, "Wrong service.", TODAY), claim)
        denied_claim, office = (await clinic.review()).primary_claim, await clinic.office()
        form = ClaimForm(lines=(FormLine(code=code, day=YESTERDAY, charge="90"),), diagnoses=(COLD.code,))
        bill = bill_of(form, Header(office.session.identity, number, TODAY), coverage, None, denied_claim)
        await office.billing.submit(bill, card=coverage)
        review = await clinic.review()
        assert (review.action, review.primary_claim.text.bill.total) == (None, 90_00)


async def test_a_draft_names_what_it_lacks_and_uses_only_the_patients_own_valid_card(clinic):
    clinic.finish(diagnoses=(hooks.Coding("", "", "A cold"),), price=None, currency="")
    await clinic.share(given="Ben", account=b"another person..")
    assert (await clinic.review()).problems == ["coverage", "diagnosis", "charge"]
    clinic.finish()
    await clinic.share(period={"end": str(YESTERDAY - timedelta(days=1))})
    assert (await clinic.review()).problems == ["not_in_force"]

    card = await clinic.share(OTHER, account=OTHER_ACCOUNT)
    review = await clinic.review()
    assert review.problems == ["choose_coverage"]
    clinic.change(review.draft, coverage=card.shown.reference.hex())
    assert (await clinic.review()).problems == []
    clinic.call("share_card", CardChoice(card.shown.code, is_shared=False, version=1))
    assert (await clinic.review()).problems == ["not_in_force"]
    with pytest.raises(
        Refused, match="draft_changed"
    ):  # A replay of the first call must not share the card again.
        clinic.call("share_card", CardChoice(card.shown.code, is_shared=True, version=0))
    with pytest.raises(Refused, match="bad_code"):
        clinic.call("share_card", CardChoice(card.code, is_shared=True, version=2))


async def test_a_replaced_card_holds_the_draft_until_the_patient_shares_the_new_one(clinic):
    card = await clinic.share()
    clinic.finish()
    assert (await clinic.review()).problems == []
    payer = clinic.town.payer()
    new_card = await replace_card(payer.session, payer.book, await payer.book.cover(card.look))
    assert (await clinic.review()).problems == ["card_replaced"]
    clinic.call("share_card", CardChoice(new_card.shown.code, is_shared=True, version=0))
    assert await clinic.submit("submit") == ["open"]


@pytest.mark.parametrize(
    ("age", "elements"),
    [(15, {}), (22, {"relationship": {"coding": [{"code": "child"}]}})],
    ids=["minor", "dependant"],
)
async def test_only_the_patient_releases_a_sensitive_visit_on_another_persons_policy(clinic, age, elements):
    await clinic.share(**elements)
    clinic.finish(birth_date=f"{TODAY.year - age}-01-01", diagnoses=(COLD, DEPRESSION))
    assert (await clinic.review()).problems == ["confidential"]
    (visit,) = clinic.call("status").visits
    for capacity in ("guardian", "delegate"):
        assert clinic.call("status", capacity=capacity).visits == []
        with pytest.raises(Refused, match="unknown_claim"):
            clinic.call("choose_payment", PaymentChoice(visit.id, "insurer", 0), capacity)
    clinic.call("choose_payment", PaymentChoice(visit.id, "self", 0))
    assert (await clinic.review()).action is None
    assert (await clinic.town.news(PLAN)).came == []
    clinic.call("choose_payment", PaymentChoice(visit.id, "insurer", 1))
    assert await clinic.submit("submit") == ["open"]


async def test_a_patients_payments_are_limited_reversed_and_follow_a_corrected_claim(clinic):
    with clinic.database.write() as transaction:
        schema.PATIENT_PAYMENTS.drop(transaction.connection)
        schema.SCHEMA.migrations[3](None, transaction)
    await clinic.share()
    clinic.finish()
    await clinic.submit("submit")
    database, claim = clinic.town.books[CLINIC], (await clinic.review()).primary_claim

    async def pay(payment_id, amount):
        payment = PatientPayment(
            id=payment_id,
            claim=claim.id.hex(),
            amount=amount,
            currency="USD",
            day=TODAY,
            method="cash",
            recorded_by="Kim",
        )
        await patient_payments.record(database, claim, payment, share=20_00)

    def receipts(capacity="patient"):
        return [
            (receipt.claim, receipt.amount) for receipt in clinic.call("payments", None, capacity).receipts
        ]

    for payment_id, amount in (("first", 5_00), ("first", 5_00), ("mistake", 15_00)):
        await pay(payment_id, amount)
    with pytest.raises(Refused, match="still owes"):
        await pay("too much", 1)
    await patient_payments.reverse(database, claim, "mistake", "Kim")
    assert receipts() == receipts("guardian") == [(claim.id.hex(), 5_00)]

    clinic.finish(diagnoses=(DEPRESSION,))
    await clinic.submit("correct")
    assert receipts() == [((await clinic.review()).primary_claim.id.hex(), 5_00)]
    assert receipts("guardian") == []
    with pytest.raises(Refused, match="later claim"):
        await pay("late", 1_00)
    assert leaked(clinic.database, schema.SCHEMA, b"mistake") == []


async def test_drafts_are_migrated_encrypted_exported_and_erased_despite_a_retention_rule(clinic):
    with clinic.database.write() as transaction:
        for table in (schema.DRAFTS, schema.SHARED_CARDS):
            table.drop(transaction.connection)
        schema.SCHEMA.migrations[2](None, transaction)
    card = await clinic.share()
    clinic.finish()
    await clinic.submit("submit")
    assert leaked(clinic.database, schema.SCHEMA, b"Okafor", b"J06.9", card.look) == []

    def sections():
        with clinic.database.read() as transaction:
            return [section for section, _ in export(transaction, PAT)]

    assert sections() == ["draft claims", "shared cards", "coverages", "claims"]
    clinic.database.erase(PAT, [schema.SCHEMA], retained=[schema.SCHEMA])
    assert sections() == ["coverages", "claims"]
