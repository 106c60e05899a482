"""What a pharmacist does at the portal, on a network in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from consilium.appkit.staff_actions import Desk
from consilium.applications.prescription import client
from consilium.applications.prescription.model import permits, slip
from consilium.applications.prescription.model.document import Text, sign_text
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.client_fixtures import Town, town
from consilium.applications.prescription.workflows import prescribing
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory import network
from consilium.testkit.memory.network import DAY_MS, later


@asynccontextmanager
async def counter(database) -> AsyncIterator[tuple[Town, Desk]]:
    async with town() as here:
        pharmacist = await network.staff(here.linden, "sam")
        await client.accredit(here.clinic, pharmacist.identity, "dispense", later(here.care, 365 * DAY_MS))
        yield here, Desk(here.linden, pharmacist.identity, Path("absent"), database)


async def test_a_partial_fill_is_recorded_once_and_releases_the_remainder(database) -> None:
    async with counter(database) as (here, at):
        code = (await here.issue()).slip.code
        shown = await staff.look(at, staff.SlipRequest(f"consilium:slip/{code}"))
        assert (shown.seen.medicine, shown.seen.ready, shown.is_whole) == ("Amoxicillin 500 mg", "60", True)
        given = await staff.fill(at, staff.Filling(code, shown.number, "20"))
        assert (given.seen.state, given.seen.left, given.is_last, given.is_held) == (
            "issued",
            "40",
            True,
            False,
        )
        with pytest.raises(Refused, match="given_meanwhile"):
            await staff.fill(at, staff.Filling(code, shown.number, "20"))
        back = await staff.reverse(at, staff.On(code, given.number))
        assert (back.seen.left, back.is_last) == ("60", False)
        whole = await staff.fill(at, staff.Filling(code, back.number))
        assert (whole.seen.state, whole.seen.left) == ("filled", "0")


@pytest.mark.parametrize(
    ("withdraw", "reason"), [(client.cancel, "cancelled.*doctor has stopped"), (client.hold, "on_hold")]
)
async def test_dispensing_an_opened_prescription_says_that_the_doctor_has_stopped_it(
    database, withdraw, reason
) -> None:
    async with counter(database) as (here, at):
        paper = (await here.issue()).slip
        shown = await staff.fill(at, staff.Filling(paper.code, 0, "20"))
        await withdraw(here.clinic, paper)
        with pytest.raises(Refused, match=reason):
            await staff.fill(at, staff.Filling(paper.code, shown.number))

        # A command that began before the stop must not mistake it for another counter's dispensing.
        dispensing_point = DispensingPoint.at(at)
        with pytest.raises(Refused, match=reason):
            await dispensing_point.dispense(
                paper.code, lambda status, keep: client.fill(at.session, status, keep=keep)
            )


async def test_a_remote_order_is_listed_as_held_until_it_is_released(database) -> None:
    async with counter(database) as (here, at):
        paper = (await here.issue()).slip
        permit = await client.allow(here.harbour, paper, here.linden.identity, later(here.care, DAY_MS))  # type: ignore[arg-type]
        ordered = await staff.order(at, staff.Order(permits.write(permit).decode()))
        assert (ordered.is_held, ordered.is_whole, ordered.slip) == (True, False, paper.view.code)
        (waiting,) = await staff.held(at, staff.Nothing())
        assert (waiting.slip, waiting.seen.medicine) == (paper.view.code, "Amoxicillin 500 mg")
        released = await staff.release(at, staff.SlipRequest(waiting.slip))
        assert (released.is_held, await staff.held(at, staff.Nothing())) == (False, [])


async def test_staff_actions_require_accreditation_and_never_read_local_files(database) -> None:
    async with counter(database) as (here, at):
        cleaner = await network.staff(here.linden, "eve")
        code = (await here.issue()).slip.code
        with pytest.raises(Refused, match="not_accredited"):
            await staff.look(
                Desk(at.session, cleaner.identity, Path("absent"), database), staff.SlipRequest(code)
            )
        with pytest.raises(Refused, match="bad_code"):  # never a file of this machine
            await staff.look(at, staff.SlipRequest(str(Path(__file__))))


async def test_a_portal_draft_needs_the_doctor_signature_and_is_issued_once(database) -> None:
    async with town() as here:
        at = Desk(here.clinic, here.doctor.identity, Path("absent"), database)
        asked = prescribing.Ordered("Ada", "Ramipril 5 mg", "60 tablets", "Dr Lee", days=28)
        draft = await prescribing.draft(at, asked)
        text = codec.decode(bytes.fromhex(draft.text), Text, 64 * 1024)
        assert (text.prescription.medicine, text.doctor) == ("Ramipril 5 mg", here.doctor.identity)
        signed = sign_text(
            here.doctor,
            here.clinic.chain_id,
            key=text.key,
            clinic=text.clinic,
            prescription=text.prescription,
            limits=text.limits,
            signed_ms=text.signed_ms,
        )
        with pytest.raises(Refused, match="not_signed"):
            await prescribing.issue(at, prescribing.Signed(draft.slip, draft.text))
        sent = prescribing.Signed(draft.slip, codec.encode(signed).hex())
        for _ in range(2):  # pressed twice, or again after a lost answer
            assert (await prescribing.issue(at, sent)).slip == draft.slip
        assert (await client.show(here.clinic, slip.read(draft.slip))).left == 60
