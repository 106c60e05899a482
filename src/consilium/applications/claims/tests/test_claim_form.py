"""The clerk's form builds FHIR claims, and its corrections keep what the form does not show."""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from consilium.appkit import RouteError
from consilium.applications.claims import client
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.routes.desk.claim_form import (
    CPT,
    ClaimForm,
    FormLine,
    Header,
    bill_of,
    diagnoses_of,
)
from consilium.applications.claims.tests.resources import coded
from consilium.applications.claims.tests.town import (
    CLINIC,
    PLAN,
    TODAY,
    Town,
    billed,
    day,
    insured,
    town,
    visit,
)
from consilium.testkit.memory.network import network

VISIT = FormLine(code="visit", day=date.fromisoformat(day()))


@pytest.fixture
async def there(tmp_path: Path) -> AsyncIterator[Town]:
    async with network() as care, town(tmp_path, care) as found:
        await insured(found)
        yield found


async def built(
    there: Town, *lines: FormLine, corrected: KnownClaim | None = None, **form: Any
) -> ClaimDocument:
    known = await there.clinic.register_card(there.cards[PLAN].shown)
    plan = await there.clinic.plans.on(known.text.plan, TODAY)
    header = Header(there.sessions[CLINIC].identity, "F-1", TODAY)
    return bill_of(ClaimForm(lines=lines, **form), header, known, plan, corrected)


async def test_the_plan_supplies_the_code_system_the_title_and_the_price(there: Town) -> None:
    test = replace(VISIT, code="80053", charge="48.5", modifiers=("91",), description="Blood chemistry")
    bill = await built(there, replace(VISIT, units="2"), test, diagnoses=("e119", "I10"))
    assert [(line.service, line.called, line.net) for line in bill.lines] == [
        (("https://claims.example.org/service|VISIT",), "Visits to a doctor", 240_00),
        ((f"{CPT}|80053",), "Blood chemistry", 48_50),
    ]
    assert (bill.total, bill.currency, diagnoses_of(bill)) == (288_50, "USD", ["E11.9", "I10"])
    await there.clinic.submit(bill)
    (decided,) = await there.decide()
    assert decided.reply is not None
    assert decided.reply.reply.paid == 200_00


@pytest.mark.parametrize("use", ["claim", "standard", "urgent"])
async def test_the_form_chooses_between_payment_and_authorisation(there: Town, use: str) -> None:
    assert (await built(there, VISIT, use=use)).use == use


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"code": "nonsense"}, "code"),
        ({"code": "|"}, "code"),
        ({"code": "80053"}, "charge"),
        ({"charge": "0"}, "charge"),
        ({"charge": "1.005"}, "charge"),
        ({"units": "0"}, "units"),
        ({"modifiers": ("left",)}, "modifiers"),
    ],
)
async def test_an_error_names_its_field(there: Town, change: dict[str, Any], field: str) -> None:
    with pytest.raises(RouteError) as caught:
        await built(there, VISIT, replace(VISIT, **change))
    assert (caught.value.status, caught.value.field) == (422, f"lines[1].{field}")


async def test_a_correction_replaces_its_claim_and_keeps_the_hidden_elements(there: Town) -> None:
    team = [{"sequence": 1, "provider": {"display": "Dr. Lee"}}]
    first = await there.send(billed("1", visit(bodySite=coded("ARM"), careTeamSequence=[1]), careTeam=team))
    line = replace(VISIT, code="VISIT", charge="95", number=1)
    second = await there.clinic.submit(await built(there, line, corrected=first))
    resource = original(second.text.bill)
    assert (resource["careTeam"], resource["item"][0]["bodySite"]) == (team, coded("ARM"))
    assert second.text.bill.total == 95_00
    states = await client.look(there.sessions[CLINIC], [first.id, second.id])
    assert [state and state.state for state in states] == ["replaced", "open"]
