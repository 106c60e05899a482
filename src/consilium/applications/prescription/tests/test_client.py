"""Prescriptions from issue to fill, on a network in memory: two pharmacies, a clinic and its doctor."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consilium import sdk
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import queries
from consilium.applications.prescription.formats import fhir, orders
from consilium.applications.prescription.model import document, ledger_limits, permits, slip
from consilium.applications.prescription.tests.client_fixtures import (
    WRITTEN,
    given,
    said,
    town,
)
from consilium.applications.prescription.tests.fhir_fixtures import NOT_ORDERS, bundle, raw, request
from consilium.applications.prescription.workflows.dispensing_point import with_current_state
from consilium.client import private_data
from consilium.client.wallet import Wallet
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import DAY_MS, later, staff


async def test_a_prescription_is_filled_in_portions_and_then_never_again() -> None:
    async with town() as here:
        issued = await here.issue()
        paper = slip.read(issued.slip.code)
        first = await client.fill(here.linden, paper, given(1))
        assert (first.given, first.left, first.state.state) == (20, 40, "claimed")
        assert await said(client.fill(here.harbour, paper, given(2))) == ("not_the_holder", "ledger")
        last = await client.fill(here.linden, first.slip.view, given(2, 40))
        assert (last.state.state, last.state.left, last.left) == ("filled", 0, 0)
        assert await said(client.fill(here.linden, paper, given(3))) == ("used_up", "ledger")
        seen = await client.show(here.clinic, issued.slip.view)
        assert [one.pharmacy for one in seen.note.entries] == [here.linden.identity] * 2
        assert seen.text.prescription == WRITTEN
        assert seen.note.resources == ((b"{}",), (b"{}",))


async def test_another_pharmacy_dispenses_the_rest_after_the_first_releases_the_slip() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await client.claim(here.linden, paper)
        assert await said(client.claim(here.harbour, paper)) == ("with_a_pharmacy", "ledger")
        assert await said(client.claim(here.linden, paper)) == ("with_a_pharmacy", "ledger")
        held = await client.fill(here.linden, paper.view, given(1))
        await client.release(here.linden, held)
        # What a pharmacy keeps after that is no slip: it cannot claim by itself.
        assert await said(client.fill(here.linden, held.slip.view, given(2))) == ("not_the_holder", "ledger")
        done = await client.fill(here.harbour, paper, given(2, 40))
        assert done.state.state == "filled"
        assert done.note.given() == 60


@pytest.mark.parametrize("at_first", [None, "letters.not_yours", "letters.not_here"])
async def test_a_fill_that_loses_a_race_reports_the_prescription_as_used_up(
    monkeypatch: pytest.MonkeyPatch, at_first: str | None
) -> None:
    monkeypatch.setattr(queries, "BEHIND_RETRY", queries.BEHIND_RETRY._replace(first_s=0.0))
    async with town() as here:
        code = (await here.issue()).slip.code
        fetch = private_data.fetch

        async def overtaken(*arguments: Any, **options: Any) -> bytes:
            monkeypatch.setattr(private_data, "fetch", fetch)
            await client.fill(here.harbour, slip.read(code), given(1, 60))
            if at_first is not None:  # the move is not certified yet
                raise Refused(at_first)
            return await fetch(*arguments, **options)

        monkeypatch.setattr(private_data, "fetch", overtaken)
        late = with_current_state(
            here.linden, slip.read(code), lambda found: client.fill(here.linden, found, given(2, 60))
        )
        assert await said(late) == ("used_up", "ledger")


async def test_the_pharmacy_client_rejects_invalid_fills_that_the_ledger_cannot_detect() -> None:
    async with town() as here:
        paper = (await here.issue(may_substitute=False, portion=Decimal(30))).slip
        other = {"patient": ("https://rx.example.org/party|kim",)}
        assert await said(client.fill(here.linden, paper, given(1, **other))) == ("other_patient", "reader")
        other = {"products": ("https://rx.example.org/medicine|IBU400",)}
        assert await said(client.fill(here.linden, paper, given(1, **other))) == (
            "substitution_forbidden",
            "reader",
        )
        assert await said(client.fill(here.linden, paper, given(1, unit="ml"))) == ("other_unit", "reader")
        assert await said(client.fill(here.linden, paper, given(1, 31))) == ("more_than_prescribed", "reader")
        assert await said(client.fill(here.linden, paper, given(1, 0))) == ("no_amount", "reader")
        assert await said(client.fill(here.linden, paper)) == ("nothing_reported", "ledger")
        assert (await client.look(here.clinic, paper.view)).state.state == "issued"  # nothing was claimed
        await client.fill(here.linden, paper, given(1, 30))
        assert await said(client.fill(here.linden, paper, given(1, 30))) == ("given_already", "reader")


async def test_the_client_enforces_exact_periods_and_the_ledger_rounded_ones() -> None:
    async with town() as here:
        begins_ms = later(here.care, 2 * DAY_MS)
        early = (await here.issue(from_ms=begins_ms)).slip
        paper = (await here.issue(until_ms=later(here.care, 3 * DAY_MS), portion=Decimal(20))).slip
        rest = (await here.issue(rest_until_ms=later(here.care, 3 * DAY_MS))).slip
        apart = (await here.issue(portion=Decimal(20), every_days=25)).slip
        periods = {(await client.look(here.clinic, one)).state.until_ms for one in (early, paper, rest)}
        assert len(periods) == 1
        assert (await said(client.claim(here.linden, early)))[0] == "before_its_time"
        await client.fill(here.linden, rest, given(1))
        await client.fill(here.linden, apart, given(1))
        assert await said(client.fill(here.linden, apart, given(2))) == ("too_early", "ledger")
        await here.days(4)
        assert await said(client.claim(here.linden, early)) == ("ok", "")
        assert await said(client.claim(here.linden, paper)) == ("past_its_end", "reader")
        assert await said(client.fill(here.linden, rest, given(2))) == ("rest_too_late", "reader")
        await here.days(17)
        assert await said(client.fill(here.linden, apart, given(2))) == ("too_early", "reader")
        assert await said(client.fill(here.linden, apart, given(2, None))) == ("too_early", "reader")
        await here.days(4)
        assert await said(client.fill(here.linden, apart, given(2))) == ("ok", "")


async def test_a_permit_lets_only_the_named_pharmacy_claim_and_only_once() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        stranger = here.care.session(Wallet.create("phone"))
        permit = await client.allow(stranger, paper, here.linden.identity, later(here.care))
        read = permits.read(permits.write(permit))
        assert read.claim.act.not_after % DAY_MS == 0
        assert await said(client.claim(here.harbour, read)) == ("carried.other_carrier", "ledger")
        held = await client.claim(here.linden, read)
        assert held.text.prescription.medicine == WRITTEN.medicine
        assert not isinstance(held.slip, slip.Slip)
        moved = await client.transfer(here.linden, held, here.harbour.identity)
        assert await said(client.fill(here.linden, moved.slip.view, given(1))) == ("not_the_holder", "ledger")
        sent = slip.read(moved.slip.view.code)
        assert (await client.fill(here.harbour, sent, given(1, 60))).state.state == "filled"
        assert (await said(client.claim(here.linden, read)))[1] == "ledger"  # it served once
        for bad in (b"", b"{}", b"x" * 100_000, permits.write(permit).replace(b"permit/1", b"permit/x")):
            with pytest.raises(Refused, match="bad_permit"):
                permits.read(bad)


async def test_the_client_enforces_the_transfer_limit_in_the_encrypted_text() -> None:
    """The chain is not told how often: that would say which law holds."""
    async with town() as here:
        issued = await here.issue(transfers=1)
        held = await client.claim(here.linden, issued.slip)
        moved = await client.transfer(here.linden, held, here.harbour.identity)
        back = client.transfer(here.harbour, moved.slip.view, here.linden.identity)
        assert await said(back) == ("too_often", "reader")
        await client.fill(here.harbour, moved.slip.view, given(1, 60))


async def test_an_expired_prescription_claimed_with_a_permit_is_released_again() -> None:
    async with town() as here:
        paper = (await here.issue(until_ms=later(here.care, DAY_MS))).slip
        await here.days(2)
        permit = await client.allow(here.harbour, paper, here.linden.identity, later(here.care))
        assert await said(client.claim(here.linden, permit)) == ("past_its_end", "reader")
        assert (await client.look(here.clinic, paper.view)).state.pharmacy is None


async def test_a_fill_without_a_quantity_uses_the_last_reported_one() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await client.claim(here.linden, paper)
        assert await said(client.fill(here.linden, paper.view)) == ("nothing_reported", "ledger")
        await client.report(here.linden, paper.view, given(1))
        await client.report(here.linden, paper.view, given(2, 25))
        filled = await client.fill(here.linden, paper.view)
        assert (filled.given, [one.dispenses[0].id for one in filled.note.entries]) == (25, ["fill-2"])
        assert (await client.show(here.clinic, paper.view)).note == filled.note


async def test_an_uncollected_fill_is_reversed_and_another_pharmacy_can_dispense_it() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await client.fill(here.linden, paper, given(1, 60))
        assert await said(client.reverse(here.harbour, paper.view)) == ("nothing_to_reverse", "ledger")
        back = await client.reverse(here.linden, paper.view)  # it holds the slip no longer
        assert (back.state.state, back.given, back.left) == ("issued", 0, 60)
        assert (await client.fill(here.harbour, paper, given(2, 60))).given == 60


async def test_the_prescriber_can_hold_replace_and_cancel_a_prescription() -> None:
    async with town() as here:
        issued = await here.issue()
        paper, register = issued.slip, issued.slip.view
        assert await said(client.hold(here.linden, register)) == ("not_the_prescriber", "ledger")
        await client.hold(here.clinic, register)
        assert await said(client.claim(here.linden, paper)) == ("on_hold", "ledger")
        resumed = await client.resume(here.clinic, register)
        other = await client.issue(
            here.clinic, here.doctor, WRITTEN, here.limits(), replaces=resumed.slip.view
        )
        assert await said(client.claim(here.linden, paper)) == ("replaced", "ledger")
        await client.claim(here.linden, other.slip)
        assert await said(client.cancel(here.clinic, other.slip.view)) == ("with_a_pharmacy", "ledger")
        patient = client.cancel(here.harbour, other.slip, as_patient=True)
        assert await said(patient) == ("with_a_pharmacy", "ledger")
        await client.release(here.linden, other.slip.view)
        assert await said(client.cancel(here.harbour, other.slip.view, as_patient=True)) == (
            "look_only",
            "client",
        )
        await client.cancel(here.harbour, other.slip, as_patient=True)
        assert await said(client.claim(here.linden, other.slip)) == ("cancelled", "ledger")


async def test_a_patient_can_delete_the_text_of_a_filled_prescription() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await client.fill(here.linden, paper, given(1, 60))
        await client.cancel(here.harbour, paper, as_patient=True)
        seen = await client.show(here.clinic, paper.view)
        assert (seen.state.state, seen.text, seen.given) == ("deleted", None, None)
        supplied = await client.supply(
            here.harbour, paper, given(2, 5)
        )  # it happened before, without a network
        assert (supplied.state.state, supplied.state.over) == ("deleted", contract.WHOLE)


async def test_issuing_fails_for_an_unauthorised_prescriber_or_invalid_limits() -> None:
    async with town() as here:
        intern = await staff(here.clinic, "ben")
        foreign = await staff(here.harbour, "cleo")
        await client.accredit(here.clinic, foreign.identity, "prescribe", later(here.care, 9 * DAY_MS))
        for who, code in (
            (intern, "not_accredited"),
            (foreign, "not_signed"),
            (Wallet.create("x"), "not_signed"),
        ):
            call = client.issue(here.clinic, who, WRITTEN, here.limits())
            assert await said(call) == (code, "client")
        pharmacy = client.issue(here.linden, here.doctor, WRITTEN, here.limits())
        assert (await said(pharmacy))[0] == "not_signed"
        for wrong in ({"total": Decimal(10)}, {"from_ms": 2**50}, {"until_ms": 1}, {"total": Decimal("NaN")}):
            assert (await said(here.issue(**wrong)))[0] in ("bad_limits", "no_amount")


async def test_a_prescription_that_no_doctor_signed_is_not_claimed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The institution that issued it runs another program."""
    async with town() as here:
        intern = await staff(here.clinic, "ben")
        with monkeypatch.context() as careless:
            careless.setattr(
                "consilium.applications.prescription.model.checks.require_text", lambda *_, **__: None
            )
            issued = await client.issue(here.clinic, intern, WRITTEN, here.limits())
        forged = slip.require_whole(slip.read(issued.slip.code))
        assert await said(client.claim(here.linden, forged)) == ("not_accredited", "reader")
        permit = await client.allow(here.harbour, forged, here.linden.identity, later(here.care))
        assert await said(client.claim(here.linden, permit)) == ("not_accredited", "reader")
        assert (await client.look(here.clinic, forged)).state.state == "issued"


async def test_a_dispensing_entry_forged_for_another_pharmacy_is_ignored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It runs another program, which books a filling for its neighbour too."""
    async with town() as here:
        paper, noted = (await here.issue()).slip, document.with_signed_entry

        def lying(*known: Any, **said: Any) -> document.Note:
            others = said | {"pharmacy": here.harbour.identity, "amount": Decimal(30)}
            return noted(noted(*known, **others), *known[1:], **said)

        with monkeypatch.context() as program:
            program.setattr(document, "with_signed_entry", lying)
            await client.fill(here.linden, paper, given(1))
        seen = await client.show(here.clinic, slip.read(paper.view.code))
        assert [(one.pharmacy, one.amount) for one in seen.note.entries] == [(here.linden.identity, 20)]
        assert (seen.given, seen.note.resources) == (20, ((b"{}",),))


async def test_a_prescription_stays_valid_after_its_doctor_is_suspended() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await here.clinic.act("identity.suspend", suspending(here.doctor.identity))
        assert await said(client.claim(here.linden, paper)) == ("ok", "")


async def test_a_doctor_prescribes_with_a_key_that_was_added_later() -> None:
    async with town() as here:
        phone = Wallet.create("the doctor's phone", "practitioner")
        await sdk.identity.add_key(here.care.session(here.doctor), phone)
        await here.care.tick()
        issued = await client.issue(here.clinic, phone, WRITTEN, here.limits())
        claimed = await client.claim(here.linden, issued.slip)
        assert claimed.text is not None
        assert claimed.text.doctor == here.doctor.identity


def suspending(who: bytes) -> Any:
    from consilium.contracts.people.identity import Suspend

    return Suspend(who)


async def test_an_emergency_supply_is_accepted_and_its_excess_is_recorded() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        await client.fill(here.linden, paper, given(1, 50))
        supplied = await client.supply(here.harbour, paper, given(2, 20))
        assert (supplied.given, supplied.left, supplied.state.state) == (70, 0, "filled")
        assert supplied.state.over == contract.WHOLE // 6
        assert await said(client.supply(here.harbour, paper, given(2, 20))) == ("given_already", "reader")
        assert await said(client.supply(here.harbour, paper.view, given(3))) == ("look_only", "client")


@pytest.mark.parametrize("method", ["wait", "letters.leave"])
async def test_a_fill_that_timed_out_is_resumed_and_recorded_once(method: str) -> None:
    async with town() as here:
        kept = []

        async def keep(unfinished: client.Unfinished) -> None:
            kept.append(codec.encode(unfinished))

        paper = (await here.issue()).slip
        here.care.rpc.fail[method] = [Refused("rpc.timeout", "no answer")]
        with pytest.raises(client.Interrupted) as broken:
            await client.fill(here.linden, paper, given(1), keep=keep)
        unfinished = codec.decode(kept[0], client.Unfinished, 100_000)
        assert unfinished == broken.value.unfinished
        for _ in range(2):
            done = await client.finish(here.linden, unfinished)
            assert (done.given, len(done.note.entries)) == (20, 1)


async def test_an_unsent_fill_expires_and_has_no_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.client.session.UNDECIDED_S", 0.1)
    async with town() as here:
        paper = (await here.issue()).slip
        here.care.rpc.fail["submit"] = [Refused("rpc.unreachable", "no answer")]
        with pytest.raises(client.Interrupted) as broken:
            await client.fill(here.linden, paper, given(1))
        await here.care.pass_time(700_000)
        assert (await said(client.finish(here.linden, broken.value.unfinished)))[0] == "transaction.expired"
        assert (await client.look(here.clinic, paper.view)).state.state == "issued"


async def test_a_slip_is_found_after_many_moves_even_to_an_arbitrary_state_key() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        old = slip.read(paper.code)
        held = await client.claim(here.linden, paper)
        await here.linden.act(
            "prescription.report",
            contract.Report(held.names()[0], b"elsewhere.......", bytes(32)),
            certified=True,
        )
        found = await client.look(here.clinic, old)
        assert found.place == b"elsewhere......."
        await client.release(here.linden, found)
        for _ in range(3):
            held = await client.release(here.linden, await client.claim(here.linden, paper))
        assert (await client.look(here.clinic, slip.read(paper.code))).number == held.number
        assert await said(client.look(here.clinic, slip.new())) == ("unknown", "client")


async def test_a_slip_is_still_found_if_other_slips_occupy_its_next_state_keys() -> None:
    """A patient has an accomplice put slips where the next ones would stand, to keep the doctor from stopping it."""
    async with town() as here:
        issued = await here.issue()
        other = await here.issue()
        body = ledger_limits.issue(other.slip, other.text.limits, bytes(32), await here.clinic.tip_ms())
        for number in (1, 2):
            blocking = msgspec.structs.replace(body, place=issued.slip.place(number))
            await here.clinic.act("prescription.issue", blocking, certified=True)
        held = await client.hold(here.clinic, issued.slip.view)
        assert held.state.key == issued.state.key
        for who in (slip.read(issued.slip.code), slip.read(issued.slip.view.code)):
            assert (await client.show(here.clinic, who)).state == held.state
        assert await said(client.claim(here.linden, slip.read(issued.slip.code))) == ("on_hold", "ledger")


async def test_fractional_fills_add_up_to_the_total_on_the_ledger() -> None:
    async with town() as here:
        paper = (await here.issue(total=Decimal(7), portion=Decimal("3.5"))).slip
        for number, amount in enumerate(("1", "0.5", "2", "3", "0.25")):
            found = await client.fill(here.linden, paper, given(number, Decimal(amount)))
        assert (found.given, found.left) == (Fraction(27, 4), Fraction(1, 4))
        done = await client.fill(here.linden, paper, given(9, Decimal("0.25")))
        assert (done.state.state, done.state.left, done.given) == ("filled", 0, 7)


async def test_the_ledger_quantity_applies_if_the_dispensing_record_was_truncated() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        first = await client.fill(here.linden, paper, given(1, 40))
        paper.remember(first.state.note, document.Note())  # as if the next pharmacy had sealed that
        second = await client.fill(here.linden, paper, given(2, 1))
        assert second.note.given() == 1
        assert 39 <= second.given <= 41  # the ledger's count, up to a tablet a time
        assert await said(client.fill(here.linden, second, given(3, 21))) == (
            "more_than_prescribed",
            "ledger",
        )
        rest = await client.fill(here.linden, second, given(3, 19))
        assert rest.left <= 1


async def test_ended_slips_are_cleared() -> None:
    async with town() as here:
        paper = (await here.issue()).slip
        assert await said(client.clear(here.harbour, [paper])) == ("nothing_to_clear", "ledger")
        await here.days(401)
        await client.clear(here.harbour, [paper])
        assert await said(client.look(here.clinic, paper)) == ("unknown", "client")


async def test_a_request_that_is_not_an_order_is_never_issued(tmp_path: Path) -> None:
    async with town() as here:
        kept: list[Any] = []
        for elements, reason in NOT_ORDERS:
            (path := tmp_path / "request.json").write_bytes(content := raw(request(**elements)))
            with pytest.raises(Refused, match=reason):
                await orders.parse_orders(here.clinic, path, "Dr. Ada", None, None)
            prescription = msgspec.structs.replace(WRITTEN, bundle=content)
            with pytest.raises(Refused, match=reason):
                await client.issue(here.clinic, here.doctor, prescription, here.limits(), keep=kept.append)
        assert kept == []
        path.write_bytes(raw(bundle(request(1), request(2, status="draft"))))
        with pytest.raises(Refused, match="status is draft, so 'rx2' is not an order"):
            await orders.parse_orders(here.clinic, path, "Dr. Ada", None, None)


async def test_a_pharmacy_refuses_a_do_not_perform_request_that_an_earlier_release_issued(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with town() as here:
        prescription = msgspec.structs.replace(WRITTEN, bundle=raw(request(doNotPerform=True)))
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(fhir, "require_dispensable", lambda *_, **__: None)
            issued = await client.issue(here.clinic, here.doctor, prescription, here.limits())
        with pytest.raises(Refused, match="doNotPerform"):
            await client.claim(here.linden, issued.slip)
        with pytest.raises(Refused, match="doNotPerform"):
            await client.fill(here.linden, issued.slip, given(1))
        assert (await client.look(here.clinic, issued.slip.view)).state == issued.state
