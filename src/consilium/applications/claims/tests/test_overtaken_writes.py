"""A write that has taken effect succeeds without a body if an erasure or a block overtakes it."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.appkit import Request
from consilium.applications.claims import client
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.routes import fhir, provider, service
from consilium.applications.claims.routes.desk import drafts, members, patient_payments
from consilium.applications.claims.routes.desk.claim_form import ClaimForm, FormLine
from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.resources import bundle, raw
from consilium.applications.claims.tests.town import CLINIC, PAT, PLAN, TODAY
from consilium.applications.claims.workflows import patient_payments as payment_workflows
from consilium.applications.claims.workflows.billing import Billing
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import network

pytestmark = [pytest.mark.integration, pytest.mark.extended]

PAYMENT = patient_payments.NewPatientPayment(100, TODAY, "cash")


class StaffContext:
    """The context of a staff member's request, in which Pat can be erased or can block the caller."""

    idempotency_key = "0123456789"
    caller = SimpleNamespace(name="Rita")

    def __init__(self, town, place):
        self.session, self.database = town.sessions[place], town.books[place].connection
        self.desk, self.withheld_categories = Mock(), AsyncMock(return_value={})
        self._hidden_patients = set()

    async def visible(self, patients):
        return set(patients) - self._hidden_patients

    def block(self):
        self._hidden_patients.add(PAT)

    def erase(self):
        self.block()
        self.database.erase(PAT, [SCHEMA])


@pytest.fixture
async def town(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "_SERVICES", {})
    async with network() as care, towns.town(tmp_path, care) as insured_town:
        await towns.insured(insured_town)
        yield insured_town


def run_after(monkeypatch, owner, name, interruption, calls=1):
    """Run `interruption` when a coroutine function has returned `calls` times."""
    original, results = getattr(owner, name), []

    async def interrupted(*arguments, **options):
        results.append(await original(*arguments, **options))
        if len(results) == calls:
            interruption()
        return results[-1]

    monkeypatch.setattr(owner, name, interrupted)


async def coverage_path(town, place):
    return {"id": (await town.books[place].cover(town.cards[PLAN].look)).view.reference.hex()}


def is_empty_success(response):
    return (response.status, response.body) == (None, None)


async def test_a_claim_form_succeeds(town, monkeypatch):
    context = StaffContext(town, CLINIC)
    run_after(monkeypatch, client, "submit", context.erase)
    form = ClaimForm(lines=(FormLine(code="99213", day=TODAY, charge="120"),))
    request = Request("POST", await coverage_path(town, CLINIC), value=form)
    assert is_empty_success(await members.submit_claim(context, request))
    assert len((await town.news(PLAN)).came) == 1


async def test_a_fhir_claim_succeeds(town, monkeypatch):
    context, claim = StaffContext(town, CLINIC), towns.billed()
    run_after(monkeypatch, client, "submit", context.erase)
    assert is_empty_success(await fhir.submit_claims(context, Request("POST", body=raw(claim), value=claim)))
    assert len((await town.news(PLAN)).came) == 1


async def test_a_bundle_has_an_entry_for_an_erased_claim(town, monkeypatch):
    context, claims = StaffContext(town, CLINIC), bundle(towns.billed("1"), towns.billed("2"))
    run_after(monkeypatch, client, "submit", context.erase)
    response = await fhir.submit_claims(context, Request("POST", body=raw(claims), value=claims))
    issues = [entry["resource"]["issue"][0] for entry in response.body["entry"]]
    assert [issue["severity"] for issue in issues] == ["information", "error"]
    assert len((await town.news(PLAN)).came) == 1


async def test_a_response_names_a_patient_who_was_erased_after_it_was_built(town, monkeypatch):
    context, claim = StaffContext(town, CLINIC), towns.billed()
    run_after(monkeypatch, fhir.answers, "claim_responses", context.erase)
    response = await fhir.submit_claims(context, Request("POST", body=raw(claim), value=claim))
    assert (response.body["resourceType"], response.patients) == ("ClaimResponse", [PAT])


async def test_a_void_returns_the_same_summary_as_a_read(town):
    context, claim = StaffContext(town, CLINIC), await town.send(towns.billed())
    response = await provider.void_claim(context, Request("POST", {"id": claim.id.hex()}))
    assert (response.body.state, response.patients) == ("voided", [PAT])
    assert response == await provider.read_claim(context, Request("GET", {"id": claim.id.hex()}))


async def test_a_void_succeeds_and_a_later_read_finds_no_claim(town, monkeypatch):
    context, claim = StaffContext(town, CLINIC), await town.send(towns.billed())
    run_after(monkeypatch, Billing, "void_once", context.erase)
    assert is_empty_success(await provider.void_claim(context, Request("POST", {"id": claim.id.hex()})))
    with pytest.raises(Refused, match=r"claims\.unknown_claim"):
        await provider.read_claim(context, Request("GET", {"id": claim.id.hex()}))


async def test_a_drafts_submission_succeeds(town, monkeypatch):
    context, open_draft = StaffContext(town, CLINIC), drafts._open

    async def open_first_time(presenter, number):
        monkeypatch.setattr(
            drafts, "_open", open_draft
        )  # The second look finds no draft, as after an erasure.
        return Mock(claims=[], version="1"), Mock(status="ready")

    monkeypatch.setattr(drafts, "_open", open_first_time)
    monkeypatch.setattr(drafts, "carry_out", AsyncMock())
    request = Request("POST", {"id": "V1"}, value=Mock(version="1"))
    assert is_empty_success(await drafts.submit_draft(context, request))
    with pytest.raises(Refused, match=r"claims\.unknown_claim"):
        await drafts.submit_draft(context, request)


@pytest.mark.parametrize("interruption", ["erase", "block"])
async def test_a_card_replacement_succeeds(town, monkeypatch, interruption):
    context = StaffContext(town, PLAN)
    # The third document is the coverage under the new card.
    run_after(monkeypatch, client, "cover", getattr(context, interruption), calls=3)
    request = Request("POST", await coverage_path(town, PLAN))
    assert is_empty_success(await members.replace_lost_card(context, request))
    with pytest.raises(Refused, match=r"claims\.card_replaced"):
        await town.send(towns.billed())


async def test_a_replacement_fails_if_an_erasure_prevents_the_new_card(town, monkeypatch):
    context = StaffContext(town, PLAN)
    run_after(monkeypatch, client, "cover", context.erase, calls=2)
    with pytest.raises(Refused, match=r"database\.erased"):
        await members.replace_lost_card(context, Request("POST", await coverage_path(town, PLAN)))


@pytest.mark.parametrize("interruption", ["erase", "block"])
async def test_a_patients_payment_succeeds_and_the_next_one_is_refused(town, monkeypatch, interruption):
    context, claim = StaffContext(town, CLINIC), await town.send(towns.billed())
    run_after(monkeypatch, payment_workflows, "record", getattr(context, interruption))
    request = Request("POST", {"id": claim.id.hex()}, value=PAYMENT)
    assert is_empty_success(await patient_payments.record_payment(context, request))
    with pytest.raises(Refused, match=r"claims\.unknown_claim"):
        await patient_payments.record_payment(context, request)
