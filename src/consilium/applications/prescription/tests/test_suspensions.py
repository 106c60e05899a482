"""Pharmacies enforce a prescriber's suspension, even if the prescriber's own client does not."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from consilium.appkit.staff_actions import Desk
from consilium.applications.prescription import client
from consilium.applications.prescription.cli.commands import app
from consilium.applications.prescription.client import suspensions
from consilium.applications.prescription.model import checks, document, slip as slips
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.client_fixtures import WRITTEN, Town, given, said, town
from consilium.applications.prescription.tests.commands_fixtures import (
    LINDEN,
    SLIP,
    files as files,
    issued,
    node,
)
from consilium.client import Cursor
from consilium.contracts.people import identity
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.memory import network
from consilium.testkit.memory.network import DAY_MS, later

SUSPENDED = ("prescriber_suspended", "reader")
UNCONFIRMED = ("prescriber_unconfirmed", "reader")


@pytest.fixture(autouse=True)
def modified_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checks, "require_active_doctor", lambda state, text: None)


async def suspend(here: Town) -> None:
    await here.clinic.act("identity.suspend", identity.Suspend(here.doctor.identity), certified=True)


async def reinstate(here: Town) -> None:
    await here.clinic.act("identity.reinstate", identity.Reinstate(here.doctor.identity), certified=True)


async def issue(here: Town, signed_ms: int | None = None) -> slips.Slip:
    slip = slips.Slip((await here.clinic.tip_ms()).to_bytes(16))
    text = document.sign_text(
        here.doctor,
        here.clinic.chain_id,
        key=slip.signing.public,
        clinic=here.clinic.identity,
        prescription=WRITTEN,
        limits=here.limits(),
        signed_ms=signed_ms or await here.clinic.tip_ms(),
    )
    await client.issue_signed(here.clinic, slip, text)
    return slip


async def test_a_prescription_from_before_the_suspension_is_dispensed_in_parts_without_a_warning() -> None:
    async with town() as here:
        await issue(here)
        await here.days(2)
        slip = await issue(here)
        await suspend(here)
        await here.days(2)
        with strict.collect() as notes:
            await client.release(here.linden, await client.fill(here.linden, slip, given(1)))
            status = await client.fill(here.harbour, slips.read(slip.code), given(2, 40))
        assert (status.state.state, notes.lines) == ("filled", [])


@pytest.mark.parametrize("is_backdated", [False, True])
@pytest.mark.parametrize("has_moved", [False, True])
async def test_a_prescription_from_after_the_suspension_is_refused(
    is_backdated: bool, has_moved: bool
) -> None:
    async with town() as here:
        before_ms = await here.clinic.tip_ms()
        await here.days(2)
        await suspend(here)
        slip = await issue(here, before_ms if is_backdated else None)
        if has_moved:
            await client.resume(here.clinic, await client.hold(here.clinic, slip))
        assert await said(client.fill(here.linden, slip, given(1), issuer_confirmed=True)) == SUSPENDED
        assert await said(client.claim(here.linden, slip)) == SUSPENDED
        permit = await client.allow(here.harbour, slip, here.linden.identity, later(here.care, DAY_MS))
        assert await said(client.claim(here.linden, permit)) == SUSPENDED
        assert (await client.look(here.linden, slip)).state.pharmacy is None
        with strict.collect() as notes:
            assert (await client.supply(here.linden, slip, given(1))).given == 20
        assert suspensions.WARNINGS["at-issue"] in notes.lines


async def test_a_reinstatement_does_not_validate_a_prescription_from_the_suspension() -> None:
    async with town() as here:
        earlier_slip = await issue(here)
        await suspend(here)
        invalid_slip = await issue(here)
        postdated_slip = await issue(here, later(here.care, DAY_MS))
        await reinstate(here)
        assert await said(client.fill(here.linden, postdated_slip, given(1))) == SUSPENDED
        later_slip = await issue(here)
        for fill_number in (1, 2):
            assert await said(client.fill(here.linden, invalid_slip, given(fill_number))) == SUSPENDED
            for slip in (earlier_slip, later_slip):
                await client.fill(here.linden, slip, given(fill_number))
        await suspend(here)
        await client.fill(here.linden, later_slip, given(3))


async def test_the_pharmacist_must_confirm_if_her_node_lacks_the_suspensions_event(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_events(*_: Any) -> Any:
        for event in ():
            yield event

    monkeypatch.setattr(suspensions, "events_of", no_events)
    async with town() as here:
        pharmacist = await network.staff(here.linden, "sam")
        await client.accredit(here.clinic, pharmacist.identity, "dispense", later(here.care, 365 * DAY_MS))
        desk = Desk(here.linden, pharmacist.identity, Path("absent"), database)
        slip = await issue(here)
        await suspend(here)
        assert await said(client.fill(here.linden, slip, given(1))) == UNCONFIRMED
        shown = await staff.ready(desk, staff.SlipRequest(slip.code))
        assert shown.suspension == "time-unknown"
        with pytest.raises(Refused, match="prescriber_unconfirmed"):
            await staff.fill(desk, staff.Filling(slip.code, shown.number))
        shown = await staff.fill(desk, staff.Filling(slip.code, shown.number, issuer_confirmed=True))
        assert shown.seen.state == "filled"


def test_the_command_needs_a_confirmation_if_the_issue_is_not_found(monkeypatch: pytest.MonkeyPatch) -> None:
    async def claim(here: Town) -> None:
        await client.claim(here.linden, slips.read(SLIP.code))

    monkeypatch.setattr(suspensions, "SEARCHED_EVENTS_MAX", 0)
    pharmacy_node, fill = node(issued, suspend, claim), ("fill", "--slip", SLIP.code, *LINDEN)
    assert pharmacy_node.run(app, *fill, status=1)["error"]["code"] == "prescription.prescriber_unconfirmed"
    assert pharmacy_node.run(app, *fill, "--issuer-confirmed")["state"] == "filled"


def hide_events_about_identities(monkeypatch: pytest.MonkeyPatch, here: Town) -> None:
    """Answer the pharmacy as a portal listener answers a remote member, or a caller without the node's token."""
    read_events = here.linden.rpc.events

    async def events(after: Cursor, limit: int, kinds: Sequence[str], subject: bytes) -> Any:
        if subject in (here.doctor.identity, here.clinic.identity):
            raise Refused("portal.unauthorised")
        return await read_events(after, limit, kinds, subject)

    monkeypatch.setattr(here.linden.rpc, "events", events)


async def test_a_pharmacy_that_may_not_list_status_changes_relies_on_the_current_status(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with town() as here:
        slip = await issue(here)
        hide_events_about_identities(monkeypatch, here)
        with strict.collect() as notes:
            await client.fill(here.linden, await client.claim(here.linden, slip), given(1))
            await client.supply(here.linden, slip, given(2, 10))
        assert not notes.lines
        await suspend(here)
        assert await said(client.fill(here.linden, slip, given(3))) == UNCONFIRMED
        assert (await client.fill(here.linden, slip, given(3), issuer_confirmed=True)).given == 50


async def test_a_permit_does_not_validate_a_postdated_prescription_after_a_reinstatement() -> None:
    async with town() as here:
        await suspend(here)
        slip = await issue(here, later(here.care, DAY_MS))
        await reinstate(here)
        await here.days(2)
        permit = await client.allow(here.harbour, slip, here.linden.identity, later(here.care, DAY_MS))
        status = await client.claim(here.linden, permit)
        assert await said(client.fill(here.linden, status, given(1))) == UNCONFIRMED


async def test_a_refill_needs_no_search_if_the_first_fill_preceded_the_suspension(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(suspensions, "SEARCHED_EVENTS_MAX", 0)
    async with town() as here:
        slip = await issue(here)
        await client.fill(here.linden, slip, given(1))
        await suspend(here)
        for fill_number in (2, 3):
            assert await said(client.fill(here.linden, slip, given(fill_number))) == ("ok", "")


async def test_the_issue_is_found_after_a_busy_hour(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suspensions, "SEARCHED_EVENTS_MAX", 8)
    async with town() as here:
        for _ in range(10):
            await issue(here)
        slip = await issue(here)
        await suspend(here)
        status = await client.claim(here.linden, slip)
        assert await said(client.fill(here.linden, status, given(1))) == ("ok", "")
