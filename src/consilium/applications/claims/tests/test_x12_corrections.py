"""Voids, repeated claims, and 835s that do not fit what the payer has recorded."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest

from consilium.applications.claims import client
from consilium.applications.claims.formats import x12
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.interchanges import answer_file
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.intake_fixtures import ADA, VISIT, everyone
from consilium.applications.claims.tests.x12_messages import claims, remittance
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import network

LATER = VISIT._replace(number="C-2", day=VISIT.day - timedelta(days=1))
PATIENT = ADA.named("QC")


@pytest.fixture
async def town(tmp_path):
    async with network() as care, towns.town(tmp_path, care) as there:
        await there.cover({**ADA.coverage(), "period": {}}, plan=await there.publish())
        yield there


async def post(town, place, file):
    service = ClaimsService(town.sessions[place], town.books[place]._database)
    await service.synchronise()
    return (await answer_file(Exchange(service, everyone, set()), x12.read(file))).decode()


async def bill(town, *billed):
    """Send an 837, and return the status of each claim."""
    answer = await post(town, towns.CLINIC, claims(*billed))
    return re.findall(r"STC\*([^*]+)", answer.partition("NM1*QC")[2])


async def states(town):
    session = town.sessions[towns.CLINIC]
    ids = await town.books[towns.CLINIC].ids("provider", session.identity)
    return [one.state for one in await client.look(session, ids)]


def paid(number, adjustment="70", control="ICN"):
    return [f"CLP*{number}*1*150*80**12*{control}", f"CAS*CO*45*{adjustment}", PATIENT]


async def test_a_void_applies_to_the_replacement_claim_and_not_to_a_later_one_with_its_number(town):
    corrected = VISIT._replace(lines=(("99214", "190"),), frequency="7", extra=("REF*F8*C-1",))
    void = corrected._replace(frequency="8")
    assert await bill(town, VISIT, corrected, void) == ["A2:20"] * 3
    assert await bill(town, void) == ["A2:20"]
    assert await bill(town, LATER._replace(number="C-1")) == ["A2:20"]
    assert await bill(town, void) == ["A7:464"]
    assert await states(town) == ["replaced", "voided", "open"]


async def test_a_voided_claim_is_not_acknowledged_again(town):
    await bill(town, VISIT, VISIT._replace(frequency="8", extra=("REF*F8*C-1",)))
    assert await bill(town, VISIT) == ["A3:78"]
    assert await bill(town, VISIT._replace(number="C-9")) == ["A2:20"]
    assert await states(town) == ["voided", "open"]


async def test_an_835_cannot_reuse_the_number_of_another_payment(town):
    await bill(town, VISIT, LATER)
    first = remittance("K1", "80", paid("C-1"))
    for file in (first + first, first):
        assert "AK9*A" in await post(town, towns.PLAN, file)
    for total, segments in (
        ("80", paid("C-2")),
        ("160", [*paid("C-1"), *paid("C-2")]),
        ("0", ["CLP*C-1*4*150*0**12*ICN", "CAS*CO*50*150", PATIENT]),
    ):
        with pytest.raises(Refused, match="TRN02"):
            await post(town, towns.PLAN, remittance("K1", total, segments))
    assert await states(town) == ["paid", "open"]


async def test_an_835_that_contradicts_its_claims_or_itself_records_nothing(town):
    await bill(town, VISIT, LATER)
    good = remittance("K1", "80", paid("C-1"))
    line = ["CLP*C-1*1*150*80**12*ICN", PATIENT, "SVC*HC:99213*150*80", "CAS*CO*45*60"]
    for file, element in (
        (remittance("K1", "80", paid("C-1", "10")), "CLP04"),
        (remittance("K1", "80", line), "SVC03"),
        (good.replace(b"1234567893", b"1999999984"), "N104"),
        (good + remittance("K2", "80", paid("C-1"), control=2), "two 835s"),
        (good + remittance("K1", "80", paid("C-2"), control=2), "TRN02"),
    ):
        with pytest.raises(Refused, match=element):
            await post(town, towns.PLAN, file)
    assert await states(town) == ["open", "open"]


async def test_an_835_matches_a_claim_by_control_number_even_if_the_payee_id_differs(town):
    (control,) = re.findall(r"REF\*1K\*(\w+)", await post(town, towns.CLINIC, claims(VISIT)))
    file = remittance("K1", "80", paid("C-1", control=control))
    await post(town, towns.PLAN, file.replace(b"1234567893", b"1999999984"))
    assert await states(town) == ["paid"]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([], [(20_00, 130_00)]),
        (["SVC*HC:99213*100*100", "SVC*HC:36415*50*50"], [(0, 100_00), (20_00, 30_00)]),
    ],
)
async def test_a_deductible_on_the_whole_claim_is_the_patients_share(town, lines, expected):
    await bill(town, VISIT._replace(lines=(("99213", "100"), ("36415", "50"))))
    file = remittance("K1", "20", ["CLP*C-1*1*150*20**12*ICN", "CAS*PR*1*130", PATIENT, *lines])
    await post(town, towns.PLAN, file)
    (claim,) = await town.books[towns.PLAN].numbered("C-1")
    reply = claim.reply.reply
    assert (reply.paid, [(one.paid, one.patient_pays) for one in reply.lines]) == (20_00, expected)
    assert await states(town) == ["paid"]
