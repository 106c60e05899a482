"""What clinicians do at the portal, in the name of their clinic."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.appkit.staff_actions import Desk
from consilium.applications.visit import client, contract
from consilium.applications.visit.routes import staff
from consilium.applications.visit.tests.clinic import FEE, LETTER, SLIP, Clinic, clinic
from consilium.client.operations.identity import carried
from consilium.contracts.api import classes
from consilium.ledger import codec
from consilium.ledger.errors import Refused

VISIT = SLIP.visit.hex()


def at_desk(here: Clinic, person: bytes | None = None) -> Desk:
    return Desk(here.north, person or here.dora.identity, Path())


def ended(here: Clinic, until_ms: int) -> str:
    """As the clinician's page signs it."""
    body = contract.End(SLIP.visit, False, carried.UNSIGNED)
    said = carried.sign(here.desk, here.north.chain_id, "visit.end", body, not_after_ms=until_ms)
    return codec.encode(said.body).hex()


@pytest.mark.extended
@pytest.mark.integration
async def test_ending_a_visit_with_both_signatures_pays_the_clinic() -> None:
    async with clinic() as here:
        await here.book()
        (comes,) = await staff.booking_details(at_desk(here), staff.OfVisits([VISIT]))
        assert (comes.name, comes.contact, comes.reason) == (LETTER.name, LETTER.contact, LETTER.reason)
        before = await here.has()
        await here.begin("clinician", "patient")
        soon_ms = await here.north.tip_ms() + contract.HOUR_MS
        confirmed = codec.encode(client.confirming(here.home, SLIP, soon_ms).body).hex()
        await staff.end(at_desk(here), staff.Ending(ended(here, soon_ms), confirmed))
        assert (await client.show(here.north, SLIP.visit)).visit.state == "kept"
        assert await here.has() == before + FEE


async def test_staff_cannot_act_on_another_clinicians_offers_or_visits() -> None:
    async with clinic() as here:
        await here.book()
        colleague = at_desk(here, bytes(16))
        for act, asked in (
            (staff.booking_details, staff.OfVisits([VISIT])),
            (staff.cancel, staff.OfVisit(VISIT)),
            (staff.withdraw, staff.OfOffer(here.hours.id.hex())),
            (staff.end, staff.Ending(ended(here, await here.north.tip_ms() + contract.HOUR_MS))),
        ):
            with pytest.raises(Refused) as refused:
                await act(colleague, asked)
            assert refused.value.code == contract.NOT_THE_CLINIC.code
        await staff.cancel(at_desk(here), staff.OfVisit(VISIT))
        assert (await client.show(here.north, SLIP.visit)).visit.state == "cancelled"
        await staff.withdraw(at_desk(here), staff.OfOffer(here.hours.id.hex()))


async def test_a_denial_hides_a_sensitive_reason_and_a_block_hides_the_whole_note() -> None:
    patient, visit_id = b"a" * 16, b"v" * 16
    note = client.Letter("Ada Example", reason="My HIV test was positive", patient=patient)
    for category, expected_notes in (
        (classes.PSYCHIATRY, [note]),
        (classes.HIV, [client.Letter("Ada Example", patient=patient)]),
        (classes.GENERAL, []),
    ):
        reads: list[bytes] = []
        refusals: list[bytes] = []
        withheld = AsyncMock(return_value={patient: frozenset({category})})
        desk = Desk(Mock(), bytes(16), Path(), None, reads.extend, refusals.extend, withheld)
        assert list((await staff._readable_notes(desk, {visit_id: note})).values()) == expected_notes
        assert (reads, refusals) == (([patient], []) if expected_notes else ([], [patient]))
