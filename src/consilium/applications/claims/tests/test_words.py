"""A patient who has never seen a claim reads what was billed, who pays what, and what comes next."""

from __future__ import annotations

from datetime import date
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from consilium.applications.claims.contract import Claim
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.adjudication import decide, patient_pays
from consilium.applications.claims.model.documents import ClaimDocument, Decided, Insurance, ResponseDocument
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.applications.claims.tests.words_fixtures import SENT_MS, state
from consilium.contracts.kernel.calendar import DAY_MS

PLAN = examples()["employer"]


def told(
    asked: ClaimDocument, at: Claim, reply: ResponseDocument | None = None, days: int = 0, **other: Any
) -> list[str]:
    """What a patient reads so many days after it was sent, but for how a claim begins."""
    now_ms = SENT_MS + days * DAY_MS
    return list(
        explanations.explain_claim(asked, at, reply, now_ms, provider="Hill Clinic", payer="North", **other)
    )[1:]


def test_an_open_claim_shows_its_deadline_and_later_that_it_is_overdue() -> None:
    asked = bill(line(called="Visit to a doctor"))
    first, *_ = explanations.explain_claim(
        asked, state(), None, SENT_MS, provider="Hill Clinic", payer="North"
    )
    assert first == "Hill Clinic asked North to pay 120.00 USD for your treatment. That is called a claim."
    assert told(asked, state()) == [
        "Visit to a doctor on 2 March 2026: 120.00 USD.",
        "North has to answer by 1 April 2026.",
    ]
    assert (
        told(asked, state(), days=30)[-1]
        == "North had to answer by 1 April 2026, and has not. You can ask it why."
    )
    assert (
        explanations.summary(asked, state(), None, SENT_MS)
        == "Visit to a doctor, 120.00 USD: answer due by 1 April 2026"
    )
    late = explanations.summary(asked, state(), None, SENT_MS + 31 * DAY_MS)
    assert late == "Visit to a doctor, 120.00 USD: answer overdue since 1 April 2026"


def test_an_explanation_gives_each_partys_share_and_the_reasons() -> None:
    asked = bill(line(net=15_000, called="Visit"), line("COSMO", 10_000))
    reply = decide(PLAN, cover(), asked)
    assert told(asked, state("granted"), reply) == [
        "Visit on 2 March 2026: 150.00 USD. North pays 100.00 USD. The plan has a price for this service, and Hill "
        "Clinic billed more. The patient always pays a fixed part of the price. You pay 20.00 USD.",
        "COSMO on 2 March 2026: 100.00 USD. North does not pay for this. The plan does not cover this service. You pay "
        "100.00 USD. If the claim has the wrong code for the service, Hill Clinic can correct it and send the claim "
        "again.",
        "North will pay Hill Clinic 100.00 USD. You pay Hill Clinic 120.00 USD in total, less anything that you or "
        "another insurer have already paid.",
        "If you think that North is wrong, ask Hill Clinic to appeal. It can do so until 6 April 2027.",
    ]
    assert told(asked, state("paid"), reply)[2].startswith("North has paid Hill Clinic 100.00 USD.")
    line_of_list = explanations.summary(asked, state("paid"), reply, SENT_MS)
    assert line_of_list == "Visit, COSMO, 250.00 USD: paid 100.00 USD, 120.00 USD for the patient to pay"


def test_the_explanation_tells_a_patient_who_owes_nothing_so() -> None:
    asked = bill(line("CHECKUP"))
    assert told(asked, state("granted"), decide(PLAN, cover(), asked)) == [
        "CHECKUP on 2 March 2026: 120.00 USD. North pays 120.00 USD. You pay nothing.",
        "North will pay Hill Clinic 120.00 USD. You pay nothing.",
    ]


def test_an_appeal_replaces_the_advice_to_appeal() -> None:
    asked = bill(line("COSMO"))
    reply = decide(PLAN, cover(), asked)
    appealed = state("denied", appealed=SENT_MS + 40 * DAY_MS)
    said = told(asked, appealed, reply, days=10)
    assert (
        said[-1]
        == "Hill Clinic disagrees with this answer, and has appealed. North has to answer by 11 April 2026."
    )
    assert not any("ask Hill Clinic to appeal" in one for one in said)
    assert explanations.summary(asked, appealed, reply, SENT_MS).endswith(
        "appealed, answer due by 11 April 2026"
    )


def test_an_urgent_request_names_the_hour_where_the_patient_is() -> None:
    asked = bill(line("MRI", 80_000), use="urgent")
    waits = state("pended", use="urgent", answer_by=SENT_MS + 3 * DAY_MS)
    said = told(asked, waits, decide(PLAN, cover(), asked), zone=ZoneInfo("Europe/Berlin"))
    assert said == [
        "MRI on 2 March 2026: 800.00 USD. North has to review this first.",
        "North has not decided yet. North has to answer by 5 March 2026, 16:00 CET.",
    ]
    granted = replace(decide(PLAN, cover(), asked, reviewed=True), number="AUTH1", last_day=date(2026, 4, 30))
    assert told(asked, state("granted", use="urgent"), granted)[-1] == (
        "North agrees. The authorisation number is AUTH1. The last day for it is 30 April 2026."
    )
    assert (
        explanations.summary(asked, state("granted", use="urgent"), granted, SENT_MS)
        == "MRI, 800.00 USD: authorised"
    )


@pytest.mark.parametrize(
    ("now", "said", "short"),
    [
        ("voided", "Hill Clinic has cancelled this claim. There is nothing to pay for it.", "voided"),
        (
            "replaced",
            "Hill Clinic has sent another claim in place of this one, which no longer counts.",
            "replaced by another claim",
        ),
        ("failed", "Hill Clinic can correct it and send it again.", "could not be processed"),
    ],
)
def test_a_closed_claim_explains_how_it_ended(now: str, said: str, short: str) -> None:
    reply = decide(PLAN, cover(), bill(total=1))
    assert told(bill(), state(now), reply)[-1] == said
    assert explanations.summary(bill(), state(now), reply, SENT_MS) == f"VISIT, 120.00 USD: {short}"
    assert told(bill(), state(now, owed=True), reply)[-1] == "North gets back what it paid for this claim."


def test_amounts_that_a_response_omits_are_not_guessed() -> None:
    asked = bill()
    denied = Decided(number=1, denied=True, reasons=("https://claims.example.org/reason|not-necessary",))
    reply = replace(decide(PLAN, cover(), asked), lines=(denied,), paid=0)
    assert told(asked, state("denied"), reply)[:2] == [
        "VISIT on 2 March 2026: 120.00 USD. North does not pay for this. The reason given is: not-necessary.",
        "The answer does not say what is left for you to pay: ask Hill Clinic.",
    ]
    shared = Decided(number=1, allowed=12_000, paid=9_600)
    assert patient_pays(asked, shared) == 2_400
    two = replace(asked, insurance=(*asked.insurance, Insurance(coverage=("Coverage|2",), is_this=False)))
    assert patient_pays(two, shared) is None


def test_a_claim_summary_names_at_most_three_services() -> None:
    asked = bill(*(line(code, 100) for code in ("A", "B", "B", "C", "D", "E")))
    assert (
        explanations.summary(asked, state("denied"), None, SENT_MS) == "A, B, C and 2 more, 6.00 USD: denied"
    )
