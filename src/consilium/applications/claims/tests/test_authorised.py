"""What a payer authorised can be used, however claim and answer are written."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from consilium.applications.claims import client
from consilium.applications.claims.contract import SERVICES_MAX, units_left
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.tests.resources import Json, answer, coded, item, money, raw
from consilium.applications.claims.tests.town import CLINIC, PLAN, Town, asked, billed, day, insured, town
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network


@pytest.fixture
async def there(tmp_path: Path) -> AsyncIterator[Town]:
    async with network() as care, town(tmp_path, care) as found:
        yield found


def scan(number: int = 1, **other: object) -> Json:
    return item(number, 100, productOrService=coded("MRI"), **({"servicedDate": day(number)} | other))


def under(number: str) -> list[Json]:
    """The insurance of a claim that names an authorisation."""
    return [{"sequence": 1, "focal": True, "coverage": {"reference": "Coverage/cov"}, "preAuthRef": [number]}]


async def left(there: Town, claim: bytes) -> list[int]:
    (state,) = await client.look(there.sessions[CLINIC], [claim])
    assert state is not None
    return units_left(state)


async def test_many_lines_use_one_authorisation(there: Town) -> None:
    await insured(there)
    all_of_it = scan(servicedDate=None, quantity={"value": 20}, net=money(2000))
    await there.send(billed("asked", all_of_it, use="preauthorization"))
    (came,) = (await there.news(PLAN)).came
    await there.payer().answer(await there.payer().decide(came, reviewed=True), came)
    (authorised,) = (await there.news(CLINIC)).answered
    assert authorised.reply is not None
    scans = [scan(number) for number in range(1, 18)]
    await there.send(billed("scans", *scans, insurance=under(authorised.reply.reply.number)))
    assert await left(there, authorised.id) == [3]


async def test_an_authorisation_request_with_too_many_services_is_rejected(there: Town) -> None:
    await insured(there)
    scans = [scan(number, servicedDate=None) for number in range(1, SERVICES_MAX + 2)]
    with pytest.raises(Refused, match="17; an authorisation covers at most 16"):
        await there.send(billed("asked", *scans, use="preauthorization"))
    await there.send(billed("asked", *scans[1:], use="preauthorization"))


async def test_an_approval_without_lines_authorises_all_requested_services(there: Town) -> None:
    await asked(there)
    (came,) = (await there.news(PLAN)).came
    said = answer(
        use="preauthorization", preAuthRef="A77", item=None, request={"reference": "Claim/claim-scan"}
    )
    (reply,) = fhir.read_replies(raw(said))
    assert reply.lines == ()
    await there.payer().answer(reply, came)
    assert await left(there, came.id) == [1]
    await there.news(CLINIC)
    await there.send(billed("done", scan(), insurance=under("A77")))
    assert await left(there, came.id) == [0]
