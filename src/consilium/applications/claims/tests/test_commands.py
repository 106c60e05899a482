"""`consilium claims` by itself, as clinics, insurers and patients type it, and what careless people do with it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part, currency_of
from consilium.applications.claims.database.schema import SCHEMA
from consilium.applications.claims.database.tables import ClaimsTables
from consilium.applications.claims.tests.commands_fixtures import (
    IDS,
    LOOKING,
    PATIENT,
    PAYER,
    PETRA,
    PROVIDER,
    Institution,
    files as files,
    known_card,
    write,
)
from consilium.applications.claims.tests.readers import read_remittances
from consilium.applications.claims.tests.resources import (
    Json,
    answer,
    answered,
    bundle,
    coded,
    item,
    money,
    party,
    raw,
    transfer,
)
from consilium.applications.claims.tests.town import (
    BOOKS,
    CLINIC,
    OTHER,
    PAT,
    PLAN,
    TODAY,
    Town,
    answered as granted,
    asked,
    billed,
    covered,
    day,
    insured,
    published,
    sent,
    visit,
)
from consilium.database import open_at
from consilium.ledger.errors import Refused

pytestmark = [pytest.mark.integration, pytest.mark.extended]


CARDS = tuple(map(known_card, IDS))


def scan(number: int = 1) -> Json:
    return item(number, 900, productOrService=coded("MRI"), servicedDate=day(0))


# --- payers ---------------------------------------------------------------------------------------------------------


def test_a_plan_is_checked_and_published_once() -> None:
    file = write("silver.json", published())

    async def before(there: Town) -> None:
        await there.publish()
        await there.care.tick()  # what stands is read once the next header has certified it

    payer = Institution(PLAN, before)
    done = payer.run(PAYER, "plan", file, "--name", "plan.silver")
    assert (done["name"], done["version"]) == ("plan.silver", 1)
    assert Institution(PLAN).run(PAYER, "plan", file)["name"] == "north-silver"
    assert Institution(PLAN).run(PAYER, "plan", "dental", "--copy", "own.json") == {"file": "own.json"}
    write("bad.json", Path("own.json").read_bytes().replace(b'"CAD"', b'"dollars"'))
    refused = Institution(PLAN).run(PAYER, "plan", "bad.json", status=1)["error"]
    assert (refused["code"], "line" in refused["detail"]) == ("claims.bad_plan", True)


def test_cover_returns_the_existing_card_and_rejects_bad_options() -> None:
    file = write("cover.json", covered())
    payer = Institution(PLAN, insured)
    typed = ("--patient", PAT.hex())
    done = payer.type(PAYER, "cover", file, *typed, "--plan", "plan.silver", "--print", "card.html")
    assert (done["shown"], done["own"]) == (CARDS[PLAN].shown.code, CARDS[PLAN].code)
    page = Path("card.html").read_text()
    assert done["shown"] in page
    assert done["own"] in page
    assert Path("card.html").stat().st_mode & 0o077 == 0
    assert payer.type(PAYER, "cover", write("ended.json", covered(status="cancelled")))["cancelled"]
    refused = Institution(PLAN).refuses("cli.bad_value", PAYER, "cover", file, status=2)
    assert "--patient" in refused
    Institution(PLAN).refuses("identity.unknown", PAYER, "cover", file, "--patient", "00" * 16)
    Institution(PLAN).refuses("claims.no_plan", PAYER, "cover", file, "--patient", PETRA, "--plan", "gold")


def test_cover_builds_a_coverage_from_options_without_a_file() -> None:
    done = Institution(PLAN).type(
        PAYER, "cover", "--patient", PETRA, "--name", "Petra", "--until", f"{TODAY.year + 1}-06-30"
    )
    assert (done["name"], done["last_day"]) == ("Petra", f"{TODAY.year + 1}-06-30")


def test_received_claims_are_listed_shown_and_adjudicated_under_the_plan() -> None:
    payer = Institution(PLAN, sent)
    (listed,) = payer.type(LOOKING, "list")["claims"]
    assert (listed["number"], listed["state"], listed["billed"]) == ("1", "open", "120.00")
    shown = payer.type(LOOKING, "show", "1")
    assert shown["by_plan"].startswith("granted, 100.00 USD")
    (done,) = payer.type(PAYER, "answer", "--all", "--by-plan")
    assert (done["state"], done["granted"], done["patient_pays"]) == ("granted", "100.00", "20.00")
    assert payer.type(PAYER, "answer", "1", "--grant")[0]["granted"] == "120.00"
    (done,) = payer.type(PAYER, "answer", "1", "--deny", "It was cosmetic.")
    assert done["state"] == "denied"
    payer.refuses("cli.bad_value", PAYER, "answer", "1", "--grant", "--by-plan", status=2)
    payer.refuses("claims.unknown_claim", PAYER, "answer", "2", "--grant")


def test_an_authorisation_stays_pended_until_it_is_reviewed() -> None:
    payer = Institution(PLAN, asked)
    assert payer.type(PAYER, "answer", "--all", "--by-plan")[0]["state"] == "pended"
    (done,) = payer.type(PAYER, "answer", "scan", "--by-plan", "--reviewed")
    assert (done["state"], done["units_left"], bool(done["authorisation"])) == ("granted", [1], True)


def test_each_response_in_a_file_is_processed_alone_and_errors_give_the_line() -> None:
    good = answer(answered(eligible=120, benefit=96), request={"reference": "Claim/claim-1"})
    other = answer(id="other", request={"reference": "Claim/nobody"})
    silent = answer(answered(denied="", benefit=0), id="silent", request={"reference": "Claim/claim-1"})
    text = json.dumps(bundle(good, other, silent), indent=1)
    payer = Institution(PLAN, sent)
    done = payer.type(PAYER, "answer", write("answers.json", text.encode()), status=1)
    assert done[0]["granted"] == "96.00"
    assert [one["error"]["code"] for one in done[1:]] == ["claims.unknown_claim", "claims.no_reason"]
    assert '"resource"' in text.splitlines()[done[1]["line"] - 1]


async def paid_out(there: Town) -> None:
    """The third institution stands for dollars, and the payer has some."""
    issuer = there.sessions[OTHER]
    await accounts.open(issuer, "USD", 1_000_00)
    usd = currency_of(issuer.identity, "USD")
    await accounts.transfer(issuer, usd, [Part(there.sessions[PLAN].identity, 100_00, None)])


def test_approved_claims_can_be_paid_on_or_off_the_ledger() -> None:
    payer = Institution(PLAN, granted, paid_out)
    for more in ((), ("--from", "usd")):
        (done,) = payer.type(PAYER, "pay", "--all", *more)
        (payment,) = done["payments"]
        assert (payment["provider"], payment["total"]) == (IDS[CLINIC].hex(), "100.00")
    assert payer.type(PAYER, "pay", "--all", "--from", "EUR") == []
    refused = Institution(PLAN, granted).refuses("accounts.no_money", PAYER, "pay", "--all", "--from", "USD")
    assert refused
    assert Institution(PLAN, sent).type(PAYER, "pay", "--all") == []
    payer.refuses("cli.bad_value", PAYER, "pay", status=2)


def test_paying_from_a_remittance_file_is_idempotent() -> None:
    said = transfer(
        100, total=100, detail=[{"request": {"reference": "Claim/claim-1"}, "amount": money(100)}]
    )
    file = write("transfer.json", said)
    (done,) = Institution(PLAN, granted).type(PAYER, "pay", file)
    assert done["payments"][0]["total"] == "100.00"

    async def before(there: Town) -> None:

        await granted(there)
        (remittance,) = read_remittances(raw(said))
        await there.payer().pay(remittance)

    (again,) = Institution(PLAN, before).type(PAYER, "pay", file)
    assert again["payments"][0]["total"] == "100.00"
    more = write("more.json", {**said, "id": "another"})
    Institution(PLAN, before).refuses("claims.paid_before", PAYER, "pay", more)
    wrong = {**said, "detail": [{"request": {"reference": "Claim/claim-1"}, "amount": money(90)}]}
    refused = Institution(PLAN, granted).refuses(
        "claims.sums_differ", PAYER, "pay", write("wrong.json", wrong)
    )
    assert "90.00 USD, but 100.00 USD was granted" in refused


# --- providers ------------------------------------------------------------------------------------------------------


async def covered_alone(there: Town) -> None:
    """A payer covers Pat, and no clinic has seen the card."""
    from consilium.applications.claims.formats import fhir

    (cover,) = fhir.read_covers(raw(covered()))
    await there.payer().cover(cover, PAT, await there.publish())


@pytest.mark.parametrize("code", [CARDS[PLAN].shown.code, CARDS[PLAN].code])
def test_a_clinic_registers_a_card_without_storing_its_secret(code: str) -> None:
    """And no more of it, where that was the wrong code."""
    clinic = Institution(CLINIC, covered_alone)
    done = clinic.type(PROVIDER, "card", code, "--called", "Coverage/9")
    assert (done["payer"], done["in_force"]) == (IDS[PLAN].hex(), True)
    with open_at(Path(BOOKS[CLINIC]), SCHEMA) as database, database.read() as transaction:
        assert ClaimsTables(transaction).cover(CARDS[PLAN].look).card is None
    clinic.refuses("claims.bad_code", PROVIDER, "card", code[:-1])
    clinic.refuses("claims.unknown_card", PROVIDER, "card", CARDS[OTHER].shown.code)


def test_eligible_estimates_the_cost_before_a_treatment() -> None:
    clinic = Institution(CLINIC, insured)
    shown = ("--card", CARDS[PLAN].shown.code)
    done = clinic.type(PROVIDER, "eligible", *shown, "--service", "VISIT", "--service", "MRI")
    visit_, scan_ = done["services"]
    assert (done["in_force"], visit_["pays"], visit_["patient_pays"]) == (True, "100.00", "20.00")
    assert (scan_["authorisation"], scan_["pays"]) == (True, None)
    late = clinic.type(PROVIDER, "eligible", *shown, "--day", f"{TODAY.year + 1}-01-01")
    assert not late["in_force"]
    question = {
        "resourceType": "CoverageEligibilityRequest",
        "id": "q",
        "status": "active",
        "purpose": ["validation"],
        "patient": party("pat"),
        "created": day(0),
        "insurance": [{"focal": True, "coverage": {"reference": "Coverage/cov"}}],
    }
    file = write("question.json", question)
    assert clinic.type(PROVIDER, "eligible", file, "--out", "answer.json")["in_force"]
    assert json.loads(Path("answer.json").read_bytes())["insurance"][0]["inforce"]


def test_each_claim_in_a_file_is_accepted_or_rejected_independently() -> None:
    documents = {
        "": billed("1"),
        "claims.for_the_future": billed("2", visit(servicedDate=day(-3))),
        "money.bad_sum": billed("3", visit(net=money("12,345"))),
        "money.too_precise": billed("4", visit(net=money("120.505"), unitPrice=None)),
        "money.too_large": billed("5", visit(net=money(10**25), unitPrice=None)),
        "money.bad_currency": billed("6", visit(net=money(5, "dollars"), unitPrice=None)),
        "claims.other_currency": billed("7", visit(), visit(2, net=money(5, "EUR"))),
        "claims.not_covered": billed("8", patient=party("kim")),
        "claims.sums_differ": billed("9", total=money(500)),
        "claims.unknown_card": billed("10", cover="nobody's"),
    }
    text = json.dumps(bundle(*documents.values()), indent=1)
    clinic = Institution(CLINIC, insured)
    done = clinic.type(PROVIDER, "submit", write("claims.json", text.encode()), status=1)
    assert [one["error"]["code"] if "error" in one else "" for one in done] == list(documents)
    assert all('"resource"' in text.splitlines()[one["line"] - 1] for one in done[1:])


def test_resubmitting_a_claim_is_idempotent_and_a_changed_claim_is_rejected() -> None:
    clinic = Institution(CLINIC, sent)
    (again,) = clinic.type(PROVIDER, "submit", write("claim.json", billed()))
    (beside,) = clinic.type(PROVIDER, "submit", write("bundle.json", bundle(billed(), covered())))
    assert again["claim"] == beside["claim"]
    changed = write("changed.json", billed("1", visit(1, 130)))
    clinic.refuses("claims.sent_before", PROVIDER, "submit", changed)
    renamed = write("renamed.json", billed("2"))
    assert "billed in 1, sent to" in clinic.refuses("claims.billed_before", PROVIDER, "submit", renamed)
    (taken_back,) = clinic.type(PROVIDER, "submit", write("cancelled.json", billed(status="cancelled")))
    assert taken_back["state"] == "voided"


@pytest.mark.parametrize(
    ("damaged", "code"),
    [
        (b"", "bundle.empty"),
        (b"{", "bundle.not_json"),
        (b"PK\x03\x04\xff", "bundle.other_format"),
        (raw(billed())[:-20], "bundle.not_json"),
        (raw(covered()), "claims.bad_document"),
    ],
)
def test_a_damaged_file_is_refused_whole(damaged: bytes, code: str) -> None:
    status = 2 if code.startswith("bundle.") else 1
    Institution(CLINIC, insured).refuses(
        code, PROVIDER, "submit", write("damaged.json", damaged), status=status
    )


def test_a_coverages_last_day_is_compared_with_the_local_date_of_service() -> None:
    """Whatever day it was at the payer when the service was given."""

    async def until_yesterday(there: Town) -> None:
        await there.cover(covered(period={"start": day(90), "end": f"{day(1)}T23:59:59+14:00"}))

    clinic = Institution(CLINIC, until_yesterday)
    last = visit(servicedDate=f"{day(1)}T23:30:00-10:00")
    assert clinic.type(PROVIDER, "submit", write("last.json", billed("1", last)))[0]["state"] == "open"
    refused = clinic.refuses(
        "claims.not_covered", PROVIDER, "submit", write("late.json", billed("1", visit(servicedDate=day(0))))
    )
    assert day(0) in refused


def test_submit_builds_a_claim_from_options_without_a_file() -> None:
    clinic, shown = Institution(CLINIC, insured), ("--card", CARDS[PLAN].shown.code)
    (done,) = clinic.type(PROVIDER, "submit", *shown, "--service", "VISIT", "--sum", "150 USD")
    assert (done["state"], done["billed"]) == ("open", "150.00")
    assert clinic.type(PROVIDER, "submit", *shown, "--service", "visit")[0]["billed"] == "120.00"
    (asked_for,) = clinic.type(PROVIDER, "submit", *shown, "--service", "MRI", "--sum", "900", "--urgent")
    assert asked_for["use"] == "urgent"
    for sum_, code in (
        ("120.5050", "money.too_precise"),
        ("1,234", "money.bad_sum"),
        ("-5", "money.not_positive"),
        ("5 EUR", "claims.no_plan"),
        ("99999999999999999999", "money.too_large"),
    ):
        if code != "claims.no_plan":
            clinic.refuses(code, PROVIDER, "submit", *shown, "--service", "VISIT", f"--sum={sum_}", status=2)
    clinic.refuses("claims.nothing_asked", PROVIDER, "submit", *shown, "--service", "MRI")
    clinic.refuses("cli.bad_value", PROVIDER, "submit", *shown, "--service", "NOTHING", status=2)
    clinic.refuses("cli.bad_value", PROVIDER, "submit", *shown, status=2)
    clinic.refuses("cli.unreadable", PROVIDER, "submit", "claims.json", status=2)


async def with_two(there: Town) -> None:
    """Pat has a second insurer, and the first one has answered."""
    await granted(there)
    await there.cover(covered("second", "other"), OTHER, await there.publish(OTHER))
    await there.news(CLINIC)


def test_a_second_payer_can_be_billed_only_with_a_reference_to_the_first_claim() -> None:
    clinic, second = Institution(CLINIC, with_two), ("--card", CARDS[OTHER].shown.code)
    refused = clinic.refuses(
        "claims.billed_to_another_payer",
        PROVIDER,
        "submit",
        write("again.json", billed("2", cover="second", insurer=party("other"))),
    )
    assert "billed in 1" in refused
    (done,) = clinic.type(PROVIDER, "submit", "1", *second)
    assert (done["payer"], done["billed"]) == (IDS[OTHER].hex(), "120.00")


def test_a_claim_can_be_voided_or_appealed() -> None:
    clinic = Institution(CLINIC, granted)
    assert clinic.type(PROVIDER, "void", "1") == clinic.type(PROVIDER, "void", "Claim/claim-1")
    assert clinic.type(PROVIDER, "appeal", "1", "--reason", "It took \x1b[31mtwo hours")["claim"]

    async def defended(there: Town) -> None:
        await granted(there)
        (claim,) = (await there.news(CLINIC)).answered
        await there.clinic.appeal(claim, "It took \x1b[31mtwo hours")

    payer = Institution(PLAN, defended)
    assert payer.type(LOOKING, "show", "1")["appeal"] == "It took \x1b[31mtwo hours"
    assert payer.type(PAYER, "answer", "1", "--deny", "Two hours are usual.")[0]["state"] == "granted"
    assert payer.type(PAYER, "answer", "1", "--grant")[0]["granted"] == "120.00"


# --- patients -------------------------------------------------------------------------------------------------------


def test_a_patient_can_read_their_claims_without_an_account() -> None:
    own = CARDS[PLAN].code
    (claim,) = Institution(OTHER, granted).run(PATIENT, "mine", own, "--fhir", "statements.json")
    text = " ".join(claim["says"])
    assert "100.00 USD" in text
    assert "You pay 20.00 USD" in text
    (entry,) = json.loads(Path("statements.json").read_bytes())["entry"]
    assert entry["resource"]["resourceType"] == "ExplanationOfBenefit"
    assert Institution(OTHER, insured).run(PATIENT, "mine", own) == []
    refused = Institution(OTHER, granted).run(PATIENT, "mine", CARDS[PLAN].shown.code, status=1)["error"]
    assert refused["code"] == "claims.bad_code"


def test_a_patients_confirmation_file_serves_as_evidence_for_a_claim() -> None:
    slip = ("slip", CARDS[PLAN].code, "--for", IDS[CLINIC].hex())
    Institution(OTHER, covered_alone).run(PATIENT, *slip, "--out", "visit.slip")
    clinic = Institution(CLINIC, covered_alone)
    (done,) = clinic.type(PROVIDER, "submit", "--slip", "visit.slip", "--service", "VISIT")
    assert done["state"] == "open"
    assert clinic.run(PROVIDER, "confirm", "visit.slip")["evidence"]
    refused = Institution(PLAN, covered_alone).run(PROVIDER, "confirm", "visit.slip", status=1)["error"]
    assert refused["code"] == "carried.other_carrier"
    write("damaged.slip", Path("visit.slip").read_bytes()[:-9])
    clinic.refuses("claims.bad_slip", PROVIDER, "submit", "--slip", "damaged.slip", "--service", "VISIT")
    later = ("--day", f"{TODAY.year + 1}-01-01", "--out", "later.slip")
    assert Institution(OTHER, covered_alone).run(PATIENT, *slip, *later, status=2)["error"]["code"]


# --- both sides -----------------------------------------------------------------------------------------------------


def test_list_overdue_shows_claims_past_the_payers_deadline() -> None:
    async def silent(there: Town) -> None:
        await sent(there)
        await there.pass_days(31)

    assert Institution(CLINIC, sent).type(LOOKING, "list", "--overdue")["claims"] == []
    for place in (CLINIC, PLAN):
        (late,) = Institution(place, silent).type(LOOKING, "list", "--overdue")["claims"]
        assert late["is_overdue"]


def test_the_other_partys_documents_are_exported_as_fhir() -> None:
    Institution(PLAN, granted).type(LOOKING, "list", "--fhir", "inbox")
    (claim,) = Path("inbox").iterdir()
    assert claim.read_bytes() == raw(billed())

    async def paid(there: Town) -> None:
        await granted(there)
        await there.payer().pay_due(await there.payer().due())

    clinic = Institution(CLINIC, paid)
    clinic.type(LOOKING, "list", "--fhir", "outcome")
    kinds = sorted(json.loads(one.read_bytes())["resourceType"] for one in Path("outcome").iterdir())
    assert kinds == ["ClaimResponse", "PaymentReconciliation"]
    (payment,) = clinic.type(LOOKING, "remittance")
    assert payment["total"] == "100.00"
    clinic.type(LOOKING, "show", "1", "--fhir", "answer.json")
    assert json.loads(Path("answer.json").read_bytes())["resourceType"] == "ClaimResponse"
    clinic.refuses("claims.unknown_payment", LOOKING, "remittance", "00")


def test_clear_removes_only_expired_claims_and_payments_from_the_ledger() -> None:
    async def over(there: Town) -> None:
        await granted(there)
        await there.payer().pay_due(await there.payer().due())
        await there.news(CLINIC)
        await there.pass_days(401)

    clinic = Institution(CLINIC, over)
    assert len(clinic.type(LOOKING, "clear")["cleared"]) == 2
    assert Institution(CLINIC, sent).type(LOOKING, "clear")["cleared"] == []


def test_another_institutions_database_is_rejected() -> None:
    for app, *words in ((LOOKING, "list"), (PAYER, "pay", "--all"), (PROVIDER, "void", "1")):
        refused = Institution(CLINIC, sent).run(app, *words, "--book", BOOKS[PLAN], status=1)["error"]
        assert refused["code"] == "claims.anothers_book", words


def test_an_interrupted_submission_is_resumed_by_the_next_command() -> None:
    async def broken(there: Town) -> None:
        await insured(there)
        there.care.rpc.fail["wait"] = [Refused("rpc.timeout", "nobody answered")]
        with pytest.raises(Refused):
            await there.send(billed())

    (listed,) = Institution(CLINIC, broken).type(LOOKING, "list")["claims"]
    assert listed["number"] == "1"
