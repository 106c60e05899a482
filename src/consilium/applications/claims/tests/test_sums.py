"""What is refused where sums do not agree, whoever wrote them, and what is let through."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Names,
    Remittance,
    ResponseDocument,
    same,
)
from consilium.applications.claims.model.totals import (
    payable,
    require_bill,
    require_remittance,
    require_reply,
)
from consilium.applications.claims.tests.readers import read_remittances
from consilium.applications.claims.tests.resources import (
    Json,
    adjudication,
    answer,
    answered,
    claim,
    coded,
    item,
    money,
    raw,
    reviewed,
    transfer,
)
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

pytestmark = pytest.mark.extended


def bill(*items: Json, **other: Any) -> ClaimDocument:
    return fhir.read_bills(raw(claim(*items, **other)))[0]


def reply(*items: Json, **other: Any) -> ResponseDocument:
    return fhir.read_replies(raw(answer(*items, **other)))[0]


def remittance(*parts: Any, total: Any, **other: Any) -> Remittance:
    return read_remittances(raw(transfer(*parts, total=total, **other)))[0]


def refused(require: Callable[..., None], *known: Any, **options: Any) -> str:
    with pytest.raises(Refused) as caught:
        require(*known, **options)
    return str(caught.value)


# --- claims ---------------------------------------------------------------------------------------------------------


def test_a_claim_adds_up_at_every_level() -> None:
    details = [{"sequence": 1, "net": money(100)}, {"sequence": 2, "net": money(25)}, {"net": money(-5)}]
    require_bill(bill(item(detail=details), item(2, 50), total=money(170)))
    require_bill(bill(item(), item(2, 50)))
    told = refused(require_bill, bill(item(), item(2, 50), total=money(180)))
    assert told == "claims.sums_differ: the total: 180.00 USD, but the parts add up to 170.00 USD"
    assert "line 1: 120.00 USD, but the parts add up to 125.00" in refused(
        require_bill, bill(item(detail=details[:2]))
    )
    inner = [{"sequence": 3, "net": money(120), "subDetail": [{"net": money(70)}, {"net": money(5)}]}]
    assert "line 1, detail 3: 120.00 USD, but the parts add up to 75.00" in refused(
        require_bill, bill(item(detail=inner))
    )


def test_a_line_is_its_price_times_its_units_as_far_as_rounding_goes() -> None:
    for price, units, net in (
        ("33.33", 3, 100),
        ("0.0333", 90, 3),
        (60, 6, 360),
        (0, 5, 0),
        (55, "0.5", "27.5"),
    ):
        require_bill(bill(item(unitPrice=money(price), quantity={"value": units}, net=money(net))))
    require_bill(bill(item(unitPrice=money(1000), factor=0.75, net=money(750))))
    told = refused(require_bill, bill(item(unitPrice=money(60), quantity={"value": 6}, net=money(300))))
    assert told == "claims.sums_differ: line 1 is 300.00 USD, and not 6 times 60.00 USD"
    assert "not 1 times 120.005 USD" in refused(
        require_bill, bill(item(unitPrice=money("120.005"), net=money("120.02")))
    )


def test_a_claim_without_lines_or_amounts_is_rejected() -> None:
    assert "claims.nothing_asked: the claim has no lines" in refused(
        require_bill, bill(item=None, total=money(5))
    )
    silent = bill(item(net=None, unitPrice=None), use="preauthorization")
    require_bill(silent)
    assert "claims.nothing_asked: the claim has no amounts" in refused(
        require_bill, replace(silent, use="claim")
    )
    require_bill(bill(item(value=0)))


# --- answers --------------------------------------------------------------------------------------------------------


def test_a_responses_amounts_must_add_up_at_every_level() -> None:
    billed = bill(item(), item(2, 50))
    both = (answered(eligible=120, benefit=96), answered(2, eligible=50, benefit=40))
    require_reply(billed, reply(*both, total=adjudication(submitted=170, eligible=170, benefit=136)))
    told = refused(require_reply, billed, reply(*both, total=adjudication(benefit=140)))
    assert told == "claims.sums_differ: in all, paid: 140.00 USD, but the parts add up to 136.00 USD"
    assert "in all, accepted: 160.00" in refused(
        require_reply, billed, reply(*both, total=adjudication(eligible=160))
    )
    details = [{"detailSequence": 1, "adjudication": adjudication(benefit=90)}]
    assert "line 1, paid: 96.00 USD, but the parts add up to 90.00" in refused(
        require_reply, None, reply(answered(benefit=96) | {"detail": details})
    )


def test_omitted_amounts_are_accepted_unless_the_rest_exceeds_the_total() -> None:
    silent = {"itemSequence": 2, "adjudication": [{"category": coded("eligpercent"), "value": 80}]}
    require_reply(None, reply(answered(benefit=96), silent, total=adjudication(benefit=140)))
    assert "claims.sums_differ" in refused(
        require_reply, None, reply(answered(benefit=96), silent, total=adjudication(benefit=90))
    )
    require_reply(None, reply(answered(benefit=96), answered(2, denied="x"), total=adjudication(benefit=96)))


def test_lines_that_the_payer_adds_count_towards_the_totals() -> None:
    moved = answered(eligible=0, benefit=0)
    added = {"itemSequence": [1], "productOrService": coded("2141"), "adjudication": adjudication(benefit=96)}
    require_reply(bill(), reply(moved, addItem=[added], total=adjudication(submitted=120, benefit=96)))
    assert "claims.sums_differ" in refused(
        require_reply, bill(), reply(moved, addItem=[added, added], total=adjudication(benefit=96))
    )


def test_the_payment_must_equal_the_benefit_minus_the_adjustment() -> None:
    require_reply(bill(), reply(payment={"amount": money(96)}))
    require_reply(bill(), reply(payment={"amount": money(80), "adjustment": money(16)}))
    told = refused(require_reply, bill(), reply(payment={"amount": money(80), "adjustment": money(6)}))
    assert told == "claims.sums_differ: 96.00 USD less 6.00 USD is approved, but 80.00 USD is paid"
    assert payable(reply(payment={"amount": money(80), "adjustment": money(16)})) == 8_000
    assert payable(reply()) == 9_600


def test_a_response_cannot_approve_more_than_the_billed_or_allowed_amount() -> None:
    billed = bill(item(), item(2, 50))
    more = (answered(eligible=130, benefit=130), answered(2, eligible=40, benefit=40))
    assert refused(require_reply, billed, reply(*more)) == (
        "claims.more_than_billed: line 1: 130.00 USD is approved, but 120.00 USD was billed"
    )
    assert "claims.more_than_billed: line 3" in refused(require_reply, billed, reply(answered(3, benefit=5)))
    only = reply(item=None, total=adjudication(benefit=171))
    assert "claims.more_than_billed: in all" in refused(require_reply, billed, only)
    assert refused(require_reply, billed, reply(answered(eligible=90, benefit=96))) == (
        "claims.more_than_allowed: line 1: 96.00 USD is approved, but the allowed amount is 90.00 USD"
    )


def test_a_response_must_match_its_claims_total_and_currency() -> None:
    assert "the response says that 100.00 USD was billed, but the claim says 120.00" in refused(
        require_reply, bill(), reply(total=adjudication(submitted=100))
    )
    euros = bill(item(unitPrice=None, net=money(120, "EUR")))
    assert "claims.other_currency" in refused(require_reply, euros, reply())


def test_a_denial_has_a_reason() -> None:
    require_reply(bill(), reply(answered(denied="not-covered")))
    assert refused(require_reply, bill(), reply(answered(denied=""))) == "claims.no_reason: line 1"
    assert "line 2" in refused(require_reply, None, reply(answered(), answered(2, denied="")))
    require_reply(None, reply(answered(denied=""), adjudication=adjudication(denied="not-covered")))
    nothing = reply(item=None, total=adjudication(benefit=0))
    assert "claims.no_reason: for the whole claim" in refused(require_reply, None, nothing)


def test_a_denied_authorisation_needs_a_reason_from_2026() -> None:
    def denied(year: int) -> ResponseDocument:
        return reply(reviewed(1, "A3"), use="preauthorization", created=f"{year}-05-02")

    require_reply(None, denied(2025))
    assert "claims.no_reason" in refused(require_reply, None, denied(2026))
    assert "claims.no_reason" in refused(require_reply, None, denied(2025), reasons_since=date(2020, 1, 1))
    require_reply(None, denied(2026), reasons_since=None)


def test_all_payers_together_pay_at_most_the_first_payers_allowed_amount() -> None:
    billed, first = bill(), reply(answered(eligible=100, benefit=80))
    require_reply(billed, reply(answered(eligible=100, benefit=20)), [first])
    assert refused(require_reply, billed, reply(answered(eligible=100, benefit=30)), [first]) == (
        "claims.more_than_allowed: all payers together pay 110.00 USD, but the first payer allowed 100.00 USD"
    )
    third = reply(answered(benefit=1))
    second = reply(answered(benefit=20))
    assert "claims.more_than_allowed" in refused(require_reply, billed, third, [first, second])


def test_the_next_payer_may_pay_lines_that_the_first_payer_denied() -> None:
    billed = bill(item(), item(2, 50))
    first = reply(answered(eligible=120, benefit=96), answered(2, denied="not-covered"))
    require_reply(billed, reply(answered(benefit=24), answered(2, benefit=50)), [first])
    assert "claims.more_than_allowed" in refused(
        require_reply, billed, reply(answered(benefit=25), answered(2, benefit=50)), [first]
    )
    nothing = reply(answered(denied="not-covered"), answered(2, denied="not-covered"))
    require_reply(billed, reply(answered(benefit=120), answered(2, benefit=50)), [nothing])


# --- payments -------------------------------------------------------------------------------------------------------


def test_a_payment_is_the_sum_of_its_parts() -> None:
    require_remittance(remittance(120, -160, total=-40))
    assert refused(require_remittance, remittance(96, total=69)) == (
        "claims.sums_differ: the payment: 69.00 USD, but the parts add up to 96.00 USD"
    )
    notice = {
        "resourceType": "PaymentNotice",
        "id": "n",
        "payment": {"reference": "PaymentReconciliation/transfer"},
        "amount": money(125),
    }
    (noticed,) = read_remittances(raw([transfer(96, total=96), notice]))
    assert "a notice of the payment says 125.00 USD, but the payment is 96.00 USD" in refused(
        require_remittance, noticed
    )


def test_each_remittance_line_must_match_the_amount_owed_if_known() -> None:
    def owed(claim: Names) -> int | None:
        return {"Claim|claim": 9_600}.get(claim[0])

    require_remittance(remittance(96, total=96), owed)
    assert "Claim|claim: 90.00 USD, but 96.00 USD is owed" in refused(
        require_remittance, remittance(90, total=90), owed
    )
    others = [{"request": {"reference": "Claim/other"}, "amount": money(5)}, {"amount": money(-1)}]
    require_remittance(remittance(total=4, detail=others), owed)


# --- cases with known answers ---------------------------------------------------------------------------------------

WHYS = {
    "claims.more_than_allowed": "more-than-allowed",
    "claims.more_than_billed": "more-than-billed",
    "claims.no_reason": "no-reason",
    "claims.sums_differ": "sums-differ",
}
"""The words of the files for what documents alone decide; the ledger and the parties' books know the rest."""


class Reader:
    """Whoever has all documents of a case."""

    def __init__(self) -> None:
        self.bills: list[ClaimDocument] = []
        self.replies: list[ResponseDocument] = []

    def why(self, document: bytes) -> str | None:
        """Why a document is refused for its sums or reasons."""
        try:
            self.read(document)
        except Refused as refusal:
            return WHYS[refusal.code]
        return None

    def read(self, document: bytes) -> None:
        for one in fhir.read_bills(document):
            require_bill(one)
            self.bills.append(one)
        for given in fhir.read_replies(document):
            meant = [one for one in self.bills if same(one.names, given.claim)][-1:]
            payers = [one.answer for one in meant[0].insurance if not one.is_this] if meant else []
            earlier = [one for names in payers for one in self.replies if same(one.names, names)]
            require_reply(meant[0] if meant else None, given, earlier)
            self.replies.append(given)
        for paid in read_remittances(document):
            require_remittance(paid, self.owed(paid))

    def owed(self, paid: Remittance) -> Callable[[Names], int | None]:
        back = {part.claim for part in paid.parts if part.amount < 0}

        def known(claim: Names) -> int | None:
            found = [one for one in self.replies if same(one.claim, claim) and one.outcome == "granted"]
            return payable(found[-1]) * (-1 if claim in back else 1) if found else None

        return known


def test_the_sample_cases_give_their_expected_validation_errors(test_data: Path) -> None:
    folder = test_data / "claims"
    if not folder.is_dir():
        pytest.skip(f"no {folder}")
    for case in json.loads((folder / "cases.json").read_bytes())["cases"]:
        steps, files = case.get("steps", []), case["files"]
        if any("entry" in one for one in steps):
            entries = json.loads((folder / files[0]).read_bytes())["entry"]
            documents = [raw(entries[one["entry"]]["resource"]) for one in steps]
            expected: Sequence[str | None] = [one.get("why") for one in steps]
        elif files[0].endswith(".ndjson"):
            documents = (folder / files[0]).read_bytes().splitlines()
            refusals = dict(case["refused"])
            expected = [refusals.get(line) for line in range(len(documents))]
        else:
            # Published documents: all of a case are about one thing.
            documents = [b"[" + b",".join((folder / one).read_bytes() for one in files) + b"]"]
            expected = [case.get("why")]
        reader = Reader()
        found = [reader.why(one) for one in documents]
        assert found == [one if one in WHYS.values() else None for one in expected], case["id"]
