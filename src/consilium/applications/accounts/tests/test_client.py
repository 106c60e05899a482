"""Accounts by their functions, on a network in memory."""

from __future__ import annotations

import csv
import io
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consilium.appkit import plugins
from consilium.appkit.cli.output import Report
from consilium.appkit.hooks import Waits
from consilium.applications.accounts import client, contract, hooks
from consilium.applications.accounts.cli.context import Note, PaymentService
from consilium.applications.accounts.client import statements
from consilium.applications.accounts.client.statements import to_csv
from consilium.applications.accounts.contract import Awaited, Part
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.tests.bank import A_WHILE_MS, LIMIT, bank
from consilium.applications.accounts.tests.cases import KEPT
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.identity import carried
from consilium.client.operations.records import records
from consilium.client.rpc import Committed, EventAt
from consilium.client.transactions.atomic import as_one
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.payments import PAID, payment
from consilium.ledger import codec
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import some
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import code_of, later


async def test_a_payment_appears_in_the_statements_of_both_parties() -> None:
    async with bank() as here:
        await here.pay(here.north, here.south, 120_50)
        assert [await here.has(one) for one in (here.north, here.south, here.west)] == [
            879_50,
            170_50,
            -1_050_00,
        ]
        for who, opening, closing, change in (
            (here.north, 0, 879_50, -120_50),
            (here.south, 0, 170_50, 120_50),
        ):
            found = await client.statement(who, here.usd)
            assert (found.opening, found.closing, found.faults) == (opening, closing, ())
            assert found.entries[-1].change == change
        owed = await client.statement(here.west, here.usd)
        assert (owed.closing, len(owed.entries), owed.faults) == (-1_050_00, 2, ())


@pytest.mark.parametrize("looked_back_ms", [statements.LOOKBACK_MS, (1, A_WHILE_MS // 2, UINT_MAX)])
async def test_a_statement_period_opens_with_the_previous_balance(
    looked_back_ms: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(statements, "LOOKBACK_MS", looked_back_ms)
    async with bank() as here:
        await here.pay(here.north, here.south, 10_00)
        await here.care.pass_time(A_WHILE_MS)
        since_ms = here.care.node.clock.wall_ms
        await here.pay(here.north, here.south, 20_00)
        await here.care.pass_time(A_WHILE_MS)
        until_ms = here.care.node.clock.wall_ms
        await here.pay(here.north, here.south, 30_00)
        found = await client.statement(here.north, here.usd, since_ms=since_ms, until_ms=until_ms)
        assert (found.opening, found.closing) == (990_00, 970_00)
        assert [one.change for one in found.entries] == [-20_00]
        after = await client.statement(here.north, here.usd, since_ms=until_ms + A_WHILE_MS)
        assert (after.opening, after.closing, after.entries) == (940_00, 940_00, ())


@pytest.mark.parametrize(
    ("tamper", "says"),
    [
        (lambda events: events[1:], "does not have the account's first entries"),
        (lambda events: events[:1] + events[2:], "entries are missing between 0 and 2"),
        (lambda events: events[:-1], "the balance after entry 2 differs from the ledger"),
        (
            lambda events: [events[0], inflated(events[1]), *events[2:]],
            "entry 2 does not start from the balance after entry 1",
        ),
    ],
)
async def test_a_statement_detects_entries_that_the_node_omits_or_alters(tamper: Any, says: str) -> None:
    async with bank() as here:
        for units in (1_00, 2_00, 3_00):
            await here.pay(here.north, here.south, units)
        events, own = here.care.rpc.events, here.north.identity

        async def told(after: Any, limit: int, kinds: Any = None, subject: Any = None) -> Sequence[EventAt]:
            found = await events(after, limit, kinds, subject)
            return tamper([one for one in found if one.event.subjects[0] == own])

        here.care.rpc.events = told  # type: ignore[method-assign]
        found = await client.statement(here.north, here.usd)
        assert any(says in fault for fault in found.faults), found.faults


def inflated(item: EventAt) -> EventAt:
    booked = codec.decode(item.event.data, contract.Booked, 1_024)
    data = codec.encode(msgspec.structs.replace(booked, after=booked.after + 1))
    return EventAt(item.cursor, msgspec.structs.replace(item.event, data=data))


async def test_a_snapshot_node_gives_complete_statements_only_after_its_snapshot() -> None:
    async with bank() as here:
        await here.pay(here.north, here.south, 1_00)
        base = (await here.care.rpc.status())["height"]
        since_ms = here.care.node.clock.wall_ms + A_WHILE_MS
        await here.care.pass_time(A_WHILE_MS)
        made, _ = await client.hold(
            here.north, here.usd.id, 5_00, here.south.identity, later(here.care, A_WHILE_MS)
        )
        status = here.care.rpc.status

        async def snapshot() -> dict[str, Any]:
            return {**await status(), "sync": {"base_height": base}}

        here.care.rpc.status = snapshot  # type: ignore[method-assign]
        assert (await client.statement(here.north, here.usd)).faults
        found = await client.statement(here.north, here.usd, since_ms=since_ms + A_WHILE_MS)
        assert (found.opening, found.faults) == (994_00, ())
        assert [one.id for one in await client.holds(here.north)] == [made]


async def test_anyone_with_the_code_can_redeem_a_voucher_once_before_it_expires() -> None:
    async with bank() as here:
        made, _ = await client.give(here.north, here.usd.id, [40_00] * 3, later(here.care, A_WHILE_MS))
        assert await here.has(here.north) == 880_00
        shown = voucher.read(made[0].link)
        await client.take(here.south, shown)
        assert await here.has(here.south) == 90_00
        assert await code_of(client.take(here.west, shown)) == "accounts.unknown_hold"
        assert len(await client.holds(here.north)) == 2
        await here.care.pass_time(A_WHILE_MS + 60_000)
        assert await code_of(client.take(here.south, made[1])) == "accounts.hold_over"
        await client.release(here.west, made[1].hold, made[2].hold)
        assert (await here.has(here.north), await client.holds(here.north)) == (960_00, [])


async def test_the_chain_does_not_reveal_who_received_which_voucher() -> None:
    """They stand in the order of their ids. A voucher's secret, and whatever opens another one, is not there."""
    async with bank() as here:
        sent: list[bytes] = []

        async def keep(signed: Any) -> None:
            sent.extend(one.body for one in signed.value.operations)

        made, _ = await client.give(
            here.north, here.usd.id, [10_00] * 20, later(here.care, A_WHILE_MS), keep=keep
        )
        bodies = [codec.decode(one, contract.Hold, 1_024) for one in sent]
        assert [one.hold for one in bodies] == sorted(one.hold for one in made) != [one.hold for one in made]
        assert not any(one.secret in body for one in made for body in sent)
        shared = set.intersection(*({*_values(one)} for one in bodies))
        assert shared <= {here.usd.id, here.north.identity, 10_00, "key", None, bodies[0].until_ms}


def _values(body: codec.Wire) -> list[Any]:
    return [getattr(body, name) for name in body.__struct_fields__]


async def test_escrowed_money_cannot_be_collected_before_the_awaited_event_is_attested() -> None:
    async with bank() as here:
        fact = Awaited(KEPT.name, here.south.identity, some("filling"))
        made, _ = await client.hold(
            here.north,
            here.usd.id,
            80_00,
            here.south.identity,
            later(here.care, A_WHILE_MS),
            rule="fact",
            fact=fact,
        )
        assert await code_of(client.take(here.south, made)) == "accounts.unseen"


async def test_a_programme_has_its_own_accounts() -> None:
    async with bank() as here:
        await client.start(here.north, "Heart research", later(here.care, A_WHILE_MS))
        (known,) = await client.programmes(here.south, here.north.identity)
        assert known.thing.name == "Heart research"
        await here.pay(here.north, known.id, 300_00)
        await here.pay(here.north, here.south, 100_00, source=known.id)
        assert [await here.has(one) for one in (known.id, here.north, here.south)] == [200_00, 700_00, 150_00]
        await here.care.pass_time(A_WHILE_MS + 60_000)
        assert await code_of(here.pay(here.north, known.id, 1)) == "accounts.no_account"
        assert (
            await code_of(here.pay(here.north, here.south, 1, source=known.id)) == "accounts.programme_over"
        )
        await here.pay(here.north, here.north, 200_00, source=known.id)


@pytest.mark.parametrize("to", ["petra", "nobody"])
async def test_a_payment_to_a_party_without_an_account_is_rejected_before_submission(to: str) -> None:
    async with bank() as here:
        receiver = here.care.petra.identity if to == "petra" else bytes(16)
        here.care.rpc.calls.clear()
        assert await code_of(here.pay(here.north, receiver, 5)) == "accounts.no_account"
        assert "submit" not in here.care.rpc.calls


async def test_currency_lookup_prefers_the_currency_that_both_parties_hold() -> None:
    async with bank() as here:
        assert (await hooks.currency(here.north, "USD", here.south.identity)).digits == 2
        assert await code_of(hooks.currency(here.north, "EUR", here.south.identity)) == "accounts.no_money"
        await client.open(here.south, "USD", LIMIT)
        other = contract.currency_of(here.south.identity, "USD")
        await client.transfer(here.south, other, [Part(here.north.identity, 1, None)])
        assert (await hooks.currency(here.north, "USD", here.west.identity)).id == here.usd.id
        with pytest.raises(Refused, match=r"USD of .*, USD of ") as refused:
            await hooks.currency(here.north, "USD", here.south.identity)
        assert refused.value.code == "accounts.several_currencies"
        assert (await client.currency(here.north, "USD", issuer=here.south.identity)).id == other


async def test_another_application_can_pay_atomically_with_its_own_operation() -> None:
    payments, currency = plugins.offered("payments"), plugins.offered("currency")
    async with bank() as here:
        found = await currency(here.north, "USD", here.south.identity)
        parts = [(here.south.identity, 25_00, some("one")), (here.west.identity, 5_00, some("other"))]
        newcomer = records.enrolment(here.north, "practitioner", Wallet.create("lee", "practitioner"))
        _, enrolled = await as_one(
            here.north, partial(payments, currency=found.id, parts=parts), lambda own: own.submit([newcomer])
        )
        (entry,) = [one for one in (await client.statement(here.south, here.usd)).entries if one.payment]
        assert (entry.payment, entry.transaction, entry.change) == (some("one"), enrolled.id, 25_00)
        time_ms, payer = await here.north.tip_ms(), here.north.identity
        for to, units, name in parts:
            about = payment(found.id, to, units, name)
            state = CertifiedState(here.north.rpc)
            assert await state.judge(lambda reader, about=about: PAID.stands(reader, time_ms, payer, about))


async def test_a_payment_note_appears_in_the_payers_statement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    async with bank() as here:
        desk = PaymentService(here.north, MemoryNode(), Report(as_json=True))
        parts = [Part(here.south.identity, 5_00, None)]

        async def pay(keep: client.Keep) -> Committed:
            return await client.transfer(here.north, here.usd.id, parts, keep=keep)

        for number in range(2):
            await desk.once(("pay", number), pay, note=Note(f"@SUM(A{number})\n\x1b[31m\u202eand more"))
        found = await client.statement(here.north, here.usd)
        notes = await desk.notes([one.transaction for one in found.entries])
        assert [notes.get(one.transaction) for one in found.entries[1:]] == [
            "@SUM(A0)  [31m and more",
            "@SUM(A1)  [31m and more",
        ]
        table = to_csv(found, lambda who: "", lambda one: notes.get(one, ""))
        assert [row["note"][:3] for row in csv.DictReader(io.StringIO(table.decode(), ""))] == [
            "",
            "'@S",
            "'@S",
        ]


async def test_a_pledged_fee_is_reserved_for_the_clinic_until_the_clinic_waives_it() -> None:
    async with bank() as here:
        now_ms, clinic, visit = here.care.node.clock.wall_ms, here.south, some("visit")
        (paper,), _ = await client.give(here.north, here.usd.id, [40_00], now_ms + DAY_MS)

        async def there() -> int:
            found = await hooks.funds(clinic, paper.code)
            assert found is not None
            assert (found.code, found.currency.id) == ("USD", here.usd.id)
            return found.amount

        assert await there() == 40_00
        waits = Waits(clinic.identity, 25_00, KEPT.name, visit, now_ms + DAY_MS // 2)
        signed = hooks.pledge(paper.code, clinic.chain_id, waits, now_ms + DAY_MS // 2)
        done = await carried.hand_in(clinic, signed)
        await clinic.rpc.wait(done.id, certified=True)
        assert await there() == 15_00
        with pytest.raises(
            Refused, match="1500 minor units are left, and 2500 minor units are pledged to others"
        ):
            await client.take(clinic, paper, 15_01)
        with pytest.raises(Refused, match=r"accounts\.unseen"):
            await hooks.collect(clinic, visit)
        assert not await hooks.collect(here.west, visit)  # nothing waits for it
        await client.take(clinic, paper)
        assert await here.has(clinic) == 65_00
        assert await there() == 0
        assert await hooks.waive(clinic, visit)
        assert await there() == 25_00


async def test_an_expired_pledge_returns_to_the_voucher() -> None:
    async with bank() as here:
        now_ms = here.care.node.clock.wall_ms
        (paper,), _ = await client.give(here.north, here.usd.id, [40_00], now_ms + DAY_MS)
        fact = Awaited(KEPT.name, here.south.identity, some("visit"))
        await client.pledge(here.south, paper, here.south.identity, 40_00, fact, now_ms + A_WHILE_MS)
        (waiting,) = await client.pledged(here.north, some("visit"))
        assert (waiting.units, waiting.to, waiting.is_part) == (40_00, here.south.identity, True)
        assert [one.id for one in await client.holds(here.south)] == [paper.hold]
        await here.care.pass_time(2 * A_WHILE_MS)
        assert await client.pledged(here.north, some("visit")) == []
        await client.take(here.west, paper)
