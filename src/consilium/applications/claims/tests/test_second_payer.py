"""A payer decides an 837 by its modifiers, its places of service and the previous payers' amounts."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from consilium.applications.claims.cli import parsers, tables
from consilium.applications.claims.formats import fhir, x12
from consilium.applications.claims.formats.fhir_export import write_reply
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.cost_sharing import CostShares, shares_of
from consilium.applications.claims.model.documents import Decided, ResponseDocument
from consilium.applications.claims.model.prior_payments import PriorPayment, prior_payments
from consilium.applications.claims.routes.edi import remittances_in, remittances_out
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.interchanges import answer_file
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.intake_fixtures import ADA, VISIT, everyone
from consilium.applications.claims.tests.plan_fixtures import bill, line
from consilium.applications.claims.tests.x12_messages import claims
from consilium.applications.claims.workflows.previous_payers import previous_payers
from consilium.client.operations.network import documents
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network

X_RAY = {"title": "Chest X-ray", "codes": ["cpt|71046"], "pays_percent": 100, "before_deductible": True}
PLAN = {
    "form": 1,
    "name": "Gold",
    "version": 1,
    "from": f"{towns.TODAY.year}-01-01",
    "currency": "USD",
    "deductible": 500,
    "services": [
        X_RAY | {"price_per_unit": 35},
        X_RAY | {"price_per_unit": 11, "modifiers": ["26"]},
        X_RAY | {"price_per_unit": 60, "places": ["22"], "units_a_year": 1},
        {"title": "Everything else", "pays_percent": 80, "copay_per_line": 10},
    ],
}
ADJUDICATED = f"DTP*573*D8*{towns.TODAY:%Y%m%d}"


@pytest.fixture
async def town(tmp_path):
    async with network() as care, towns.town(tmp_path, care) as there:
        plan = json.dumps(PLAN).encode()
        digest, _ = await documents.publish(there.sessions[towns.PLAN], plan, "gold", 1, "application/json")
        await there.cover({**ADA.coverage(), "period": {}}, plan=digest)
        yield there


def other_payer(*amounts):
    return ("SBR*P*18*******CI", *amounts, "OI***Y***Y", ADA.named(), "NM1*PR*2*FIRST*****PI*55")


async def received(town, billed, *line_segments, place="11"):
    """Send an 837 whose last line has these further segments, and return the claim as its payer reads it."""
    text = claims(billed).decode().replace("11:B:1", f"{place}:B:1")
    head, count_and_tail = text.split("~\nSE*")
    count, tail = count_and_tail.split("*", 1)
    text = "~\n".join([head, *line_segments, f"SE*{int(count) + len(line_segments)}*{tail}"])
    service = ClaimsService(town.sessions[towns.CLINIC], town.books[towns.CLINIC]._database)
    await service.synchronise()
    assert b"STC*A2" in await answer_file(Exchange(service, everyone, set()), x12.read(text.encode()))
    (claim,) = (await town.news(towns.PLAN)).came
    return claim


async def decided(town, *arguments, **options):
    claim = await received(town, *arguments, **options)
    return await town.payer().answer(await town.payer().decide(claim), claim)


async def test_the_second_payer_sees_the_first_payment_and_pays_at_most_the_rest(town):
    billed = VISIT._replace(lines=(("71046", "100"),), other_payer=other_payer("AMT*D*8"))
    payment = ("SVD*55*8*HC:71046**1", "CAS*CO*45*69.5**253*0.5", "CAS*PR*1*20**2*2", ADJUDICATED)
    claim = await received(town, billed, *payment)
    shown = tables.claim_answer(tables.ClaimStatus(claim, None), 0, None, None).value
    assert shown["previous_payers"] == [
        {"name": "FIRST", "paid": "8.00", "left": "22.00", "is_signed": False}
    ]
    reply = await town.payer().decide(claim)
    assert (reply.outcome, reply.paid, parsers.reply(claim, None, towns.TODAY).paid) == (
        "granted",
        22_00,
        22_00,
    )
    amounts = {"allowed": 100_00, "paid": 100_00}
    in_full = replace(reply, lines=(replace(reply.lines[0], **amounts),), payment=100_00, **amounts)
    with pytest.raises(Refused, match="more_than_allowed"):
        await town.payer().answer(in_full, claim)
    paid_line = remittances_out._line(claim, claim.text.bill.lines[0], reply.lines[0], None)
    assert [(part.group, part.reason, part.amount) for part in paid_line.adjustments] == [
        ("CO", "45", 70),
        ("OA", "23", 8),
    ]


@pytest.mark.parametrize(
    ("amounts", "left"),
    [
        (("CAS*CO*45*50", "CAS*PR*2*10.01", "AMT*D*89.99"), 10_01),
        (("AMT*D*90", "AMT*EAF*15"), 15_00),
        (("AMT*D*90",), 60_00),
        (("CAS*CO*97*150", "AMT*D*0"), 0),
        (("CAS*PR*96*150", "AMT*D*0"), 150_00),
    ],
)
async def test_amounts_for_the_whole_claim_are_divided_among_its_lines(town, amounts, left):
    billed = VISIT._replace(lines=(("99213", "100"), ("36415", "50")), other_payer=other_payer(*amounts))
    claim = await received(town, billed)
    assert [payer.left for payer in previous_payers(claim.text)] == [left]
    answered = await town.payer().answer(parsers.reply(claim, None, towns.TODAY), claim)
    assert answered.reply.reply.paid == left


async def test_a_secondary_claim_without_the_first_payment_is_held(town):
    reply = (await decided(town, VISIT._replace(other_payer=other_payer()))).reply.reply
    assert (reply.outcome, reply.reasons) == ("pended", (reasons.OUTSIDE_PAYER.name,))


def test_a_third_payer_deducts_both_payments_even_if_one_states_only_totals():
    claim = bill(line(net=100_00), line(net=300_00))
    reply = ResponseDocument(document=b"", names=(), claim=(), outcome="granted", currency="USD", lines=())
    first = replace(reply, allowed=200_00, paid=100_00)
    second = replace(reply, lines=(Decided(number=1, paid=5_00), Decided(number=2, paid=70_00)))
    assert prior_payments(claim, [first, second]) == {
        1: PriorPayment(50_00, 30_00),
        2: PriorPayment(150_00, 145_00),
    }


@pytest.mark.parametrize(
    ("code", "place", "price"), [("71046", "11", 35), ("71046:26", "22", 11), ("71046", "22", 60)]
)
async def test_the_price_depends_on_the_modifier_and_the_place(town, code, place, price):
    claim = await decided(town, VISIT._replace(lines=((code, "100"),)), place=place)
    assert claim.reply.reply.paid == price * 100


async def test_a_void_frees_only_its_deductible_and_every_format_keeps_the_parts_apart(town):
    voided = await decided(town, VISIT._replace(number="A", lines=(("99213", "300"),)))
    await decided(town, VISIT._replace(number="B", lines=(("99214", "1000"),)))
    await town.clinic.void(voided)
    claim = await decided(town, VISIT._replace(number="C", lines=(("99215", "1000"),)))
    reply, expected = claim.reply.reply, CostShares(300_00, 10_00, 138_00)
    assert shares_of(reply.lines[0]) == expected
    (parsed,) = fhir.read_replies(write_reply(claim.text.bill, reply))
    assert shares_of(parsed.lines[0]) == expected
    paid_line = remittances_out._line(claim, claim.text.bill.lines[0], reply.lines[0], None)
    assert [(part.reason, part.amount) for part in paid_line.adjustments] == [
        ("1", 300),
        ("3", 10),
        ("2", 138),
    ]
    assert shares_of(remittances_in._line_decision(1, paid_line, "USD")) == expected
