"""Whatever is done in whatever order, by whomever: money adds up, after every operation.

Of each currency, all balances and all that is held are what is out, and nobody has less than nothing. The contract is
held against a twin that only has a dict of balances: both say yes or no to the same, and everybody has the same after
it. Entries are told without a gap, each from where the one before it ended.

`CONSILIUM_OPERATIONS` says how many operations are tried, for long runs.
"""

from __future__ import annotations

import os
import random
from collections import Counter
from typing import Any

import msgspec
import pytest

from consilium.applications.accounts import contract
from consilium.applications.accounts.tests import cases
from consilium.applications.accounts.tests.twin import No, Twin
from consilium.client.operations.identity import carried
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import grant
from consilium.contracts.kernel.facts import FACTS, Fact, FactKind, meant_for
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, WEST, Actor, ContractHarness, some

OPERATIONS = int(os.environ.get("CONSILIUM_OPERATIONS", "6000"))
SEEDS = range(4)
BANK, CLINIC, PAYER = (w.actor(name) for name in ("bank", "clinic", "payer"))
INSTITUTIONS = (NORTH, SOUTH, WEST, BANK, CLINIC, PAYER)
ISSUERS = (WEST, BANK)
CODES = ("USD", "EUR")
PROGRAMMES = ("Study", "Ward", "Fund")
HOLDS_MAX = 40
COUNTED_EVERY = 500
ACTS = (
    *["transfer"] * 8, *["hold"] * 5, *["take"] * 6, *["release"] * 2, "open", "start", "fact",
    *["pledge"] * 3, *["collect"] * 3, "waive", "bind", *["grant"] * 3,
)  # fmt: skip


class Run:
    """A network, and the twin."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(f"accounts/{seed}")
        self.world = ContractHarness().populate()
        for who in (BANK, CLINIC, PAYER):
            w.settle(self.world, who)
        known = identity.IDENTITIES.get(self.world.state, BANK.id)
        roles = codec.encode(msgspec.structs.replace(known, roles=["issuer"]))
        self.world.state.values[identity.IDENTITIES.key(BANK.id)] = roles
        self.twin = Twin({one.id for one in INSTITUTIONS}, {one.id for one in ISSUERS})
        self.currencies = [contract.currency_of(one.id, code) for one in ISSUERS for code in CODES]
        self.programmes = [
            contract.programme_of(one.id, name) for one in INSTITUTIONS[:4] for name in PROGRAMMES
        ]
        self.holders = [one.id for one in INSTITUTIONS] + self.programmes
        self.told: dict[tuple[bytes, bytes], tuple[int, int]] = {}
        self.sums: Counter[bytes] = Counter()
        self.done: Counter[str] = Counter()

    def step(self) -> None:
        """Somebody does something, and what must hold holds."""
        rng = self.rng
        self.world.time_ms += rng.choice((0, 0, 0, 1, 60_000, DAY_MS // 4))
        self.twin.time_ms = self.world.time_ms
        who, body = self._drawn(rng.choice(ACTS))
        overlay = Overlay(self.world.state)
        context = OperationContext(
            overlay, 1, self.world.time_ms, self.world.chain_id, who.id, who.key.public, bytes(32)
        )
        try:
            self.world.registry.run(self.world.operation(body), context)
            code = "ok"
        except Refused as refusal:
            code = refusal.code
        assert code != "contract.fault"
        try:
            self.twin.perform(who.id, body)
            assert code == "ok"
        except No:
            assert code != "ok"
        self.done[type(body).__name__ if code == "ok" else code] += 1
        if code == "ok":
            changes = overlay.changes()
            self._add_up(changes)
            self.world.state.apply(changes)
            self._follow(context)

    def _drawn(self, act: str) -> tuple[Actor, Any]:
        rng = self.rng
        who, currency, source = self._payer()
        to = rng.choice(self.holders) if rng.random() < 0.98 else PETRA.id
        days = rng.choice((0, 1, 5, 20, 60, 60, 60, 10_000))
        until_ms = self.world.time_ms + days * DAY_MS
        match act:
            case "open":
                limit = rng.choice((0, 100_000, contract.AMOUNT_MAX, contract.AMOUNT_MAX))
                who = rng.choice(ISSUERS if rng.random() < 0.9 else INSTITUTIONS)
                return who, contract.Open(rng.choice((2, 2, 2, 3)), rng.choice(CODES), limit)
            case "start":
                return who, contract.Start(rng.choice(PROGRAMMES), until_ms)
            case "hold" if len(self.twin.holds) < HOLDS_MAX:
                return who, self._hold(source, currency, to, until_ms)
            case "take" | "release" if self.twin.holds:
                return self._about_a_hold(act, who)
            case "pledge" if vouchers := [one for one in self.twin.holds.values() if one.rule == "key"]:
                return self._pledge(rng.choice(vouchers), who)
            case "collect" | "waive" if self.twin.pledges:
                return self._about_a_pledge(act, who)
            case "bind":
                places = [one.id for one in rng.sample(INSTITUTIONS, rng.choice((2, 4, 6)))]
                name, kind = rng.choice(PROGRAMMES[1:]), rng.choice(("fund.earned", cases.EARNED.name))
                return who, contract.Bind(name, until_ms, kind, places, rng.choice((1, 30, 90)) * DAY_MS)
            case "grant" if self.twin.bound:
                return self._grant(who)
            case "fact":
                self._see()
        parts = []
        for _ in range(rng.choice((1, 1, 1, 2, 5))):
            name = some(f"payment/{rng.randrange(8)}") if rng.random() < 0.3 else None
            parts.append(
                contract.Part(rng.choice((to, self._standing())), self._amount(currency, source), name)
            )
        return who, contract.Transfer(currency, source, parts)

    def _payer(self) -> tuple[Actor, bytes, bytes]:
        """Somebody, with a currency and an account: mostly one's own, in which something is."""
        rng = self.rng
        if rng.random() < 0.9 and self.twin.balances:
            currency, source = rng.choice(
                [key for key, there in self.twin.balances.items() if there] or [*self.twin.balances]
            )
        else:
            issued = rng.choice(self.currencies)
            currency, source = issued, self.twin.issuer_of.get(issued, rng.choice(self.holders))
        owner = self.twin.programmes.get(source, (source, 0))[0]
        who = next((one for one in INSTITUTIONS if one.id == owner), NORTH)
        if rng.random() < 0.03:
            who = rng.choice(INSTITUTIONS)
        return who, currency if rng.random() < 0.98 else bytes(16), source

    def _standing(self) -> bytes:
        """An institution, or a programme that has not ended."""
        now = self.world.time_ms
        standing = [one for one, (_, until_ms) in self.twin.programmes.items() if now < until_ms]
        return self.rng.choice([one.id for one in INSTITUTIONS] + standing)

    def _amount(self, currency: bytes, source: bytes) -> int:
        there = self.twin.balances.get((currency, source), 0)
        return self.rng.choice(
            (1, 7, 100, 5_000, max(there, 1), max(there, 1) // 3 + 1, there + 1 if there > 0 else 9)
        )

    def _hold(self, source: bytes, currency: bytes, to: bytes, until_ms: int) -> contract.Hold:
        rng = self.rng
        rule = rng.choice(("fact", "key", "payer", "receiver"))
        fact = cases.awaiting(rng.choice(INSTITUTIONS), f"subject/{rng.randrange(3)}")
        return contract.Hold(
            some(f"hold/{rng.randrange(10_000)}"),
            currency,
            source,
            self._amount(currency, source),
            rule,
            (to if rng.random() < 0.3 else self._standing())
            if (rule != "key") == (rng.random() < 0.97)
            else None,
            cases.VOUCHER.key.public if rule == "key" else None,
            fact if rule == "fact" else None,
            until_ms,
        )

    def _pledge(self, held: contract.Hold, who: Actor) -> tuple[Actor, Any]:
        """Some of a voucher, for what its receiver will see, mostly."""
        rng = self.rng
        to = rng.choice((self._standing(), rng.choice(INSTITUTIONS).id))
        owner = self.twin.programmes.get(to, (to, 0))[0]
        maker = next(one for one in INSTITUTIONS if one.id == owner)
        left = self.twin.left[held.hold]
        body = contract.Pledge(
            held.hold,
            to,
            rng.choice((1, left // 3 + 1, left, left + 1)),
            cases.awaiting(maker if rng.random() < 0.8 else who, f"subject/{rng.randrange(12)}"),
            rng.choice((self.world.time_ms + DAY_MS, held.until_ms, held.until_ms, held.until_ms + 1)),
            carried.UNSIGNED,
        )
        return who, self._signed("accounts.pledge", body)

    def _about_a_pledge(self, act: str, who: Actor) -> tuple[Actor, Any]:
        """By whom it waits for, with the fact, mostly."""
        (hold, subject), waits = self.rng.choice(list(self.twin.pledges.items()))
        owner = self.twin.programmes.get(waits.to, (waits.to, 0))[0]
        if self.rng.random() < 0.9:
            who = next(one for one in INSTITUTIONS if one.id == owner)
        if act == "waive":
            return who, contract.Waive(hold, subject)
        if self.rng.random() < 0.8:
            self._make(waits.fact, waits.to)
        return who, contract.Collect(hold, subject)

    def _grant(self, who: Actor) -> tuple[Actor, Any]:
        """What somebody earned, mostly."""
        rng = self.rng
        programme, bound = rng.choice(list(self.twin.bound.items()))
        there = [
            currency
            for (currency, holder), units in self.twin.balances.items()
            if holder == programme and units
        ]
        currency = rng.choice(there or self.currencies)
        voucher = some(f"hold/{rng.randrange(10_000)}")
        amount = self._amount(currency, programme)
        key = cases.VOUCHER.key.public
        bare = contract.Grant(programme, currency, voucher, key, amount, carried.UNSIGNED)
        body = self._signed("accounts.grant", bare)
        if rng.random() < 0.9:
            about = grant(programme, currency, voucher, key, amount)
            fact = codec.encode(Fact(codec.UINT_MAX))
            self.world.state.values[FACTS.key(FactKind(bound.fact).code, programme, about)] = fact
            self.twin.earned.append((bound.fact, body))
        return who, body

    def _signed(self, operation: str, body: Any) -> Any:
        """By the voucher, each time anew."""
        end_ms = self.world.time_ms + DAY_MS + self.rng.randrange(DAY_MS)
        key = cases.VOUCHER.key
        return carried.sign(key, self.world.chain_id, operation, body, not_after_ms=end_ms).body

    def _about_a_hold(self, act: str, who: Actor) -> tuple[Actor, Any]:
        """By who may, mostly."""
        rng = self.rng
        hold, held = rng.choice(list(self.twin.holds.items()))
        if act == "release":
            return who, contract.Release(hold)
        decides = {"key": who.id, "payer": held.source}.get(held.rule, held.to)
        owner = self.twin.programmes.get(decides, (decides, 0))[0]
        if rng.random() < 0.9:
            who = next((one for one in INSTITUTIONS if one.id == owner), who)
        left = self.twin.left[hold]
        name = some(f"payment/{rng.randrange(8)}") if rng.random() < 0.3 else None
        body = contract.Take(hold, rng.choice((left, left, left // 2 + 1, left + 1)), name, None)
        if held.rule == "key" and rng.random() < 0.9:
            named = who if rng.random() < 0.9 else rng.choice(INSTITUTIONS)
            body = carried.sign(
                cases.VOUCHER.key,
                self.world.chain_id,
                "accounts.take",
                msgspec.structs.replace(body, act=carried.UNSIGNED),
                not_after_ms=self.world.time_ms + DAY_MS,
                carrier=named.id,
            ).body
        return who, body

    def _see(self) -> None:
        """Another application makes a fact that somebody waits for."""
        awaited = [one for one in self.twin.holds.values() if one.fact is not None]
        if not awaited:
            return
        held = self.rng.choice(awaited)
        self._make(held.fact, held.to)

    def _make(self, awaited: contract.Awaited, receiver: bytes) -> None:
        to = self.twin.programmes.get(receiver, (receiver, 0))[0]
        maker, subject = awaited.maker, awaited.subject
        about = subject if maker == to else meant_for(to, subject)
        fact = codec.encode(Fact(codec.UINT_MAX))
        self.world.state.values[FACTS.key(cases.KEPT.code, maker, about)] = fact
        self.twin.facts.add((cases.KEPT.name, maker, about))

    # --- what must hold ---

    def _add_up(self, changes: list[tuple[bytes, bytes | None]]) -> None:
        """What the changes of one operation add: nothing, of any currency. Balances are the twin's."""
        for key, raw in changes:
            slot = self.world.registry.slot_of(key)
            old = self.world.state.values.get(key)
            for value, sign in ((raw, 1), (old, -1)):
                if value is not None:
                    currency, amount = worth(slot, key, slot.decode(value))
                    self.sums[currency] += sign * amount
            if slot == contract.ACCOUNTS:
                account, place = slot.decode(raw), key[len(slot.prefix) :]
                assert account.balance == self.twin.balances[place[:16], place[16:]] >= 0
        assert not any(self.sums.values())

    def count(self) -> None:
        """The same from nothing: all that stands in state, and all that the twin has."""
        sums: Counter[bytes] = Counter()
        balances = {}
        for key, raw in self.world.state.values.items():
            slot = self.world.registry.slot_of(key)
            if slot in (contract.ACCOUNTS, contract.HOLDS, contract.CURRENCIES):
                value = slot.decode(raw)
                currency, amount = worth(slot, key, value)
                sums[currency] += amount
                if slot == contract.ACCOUNTS:
                    balances[currency, key[-16:]] = value.balance
                elif slot == contract.CURRENCIES:
                    balances[currency, value.issuer] = -value.out
                    assert 0 <= value.out <= value.limit
        assert not any(sums.values())
        assert {key: one for key, one in balances.items() if one} == {
            key: one for key, one in self.twin.balances.items() if one
        }

    def _follow(self, context: OperationContext) -> None:
        """Entries have no gap."""
        for event in context.events:
            if event.kind == contract.BOOKED.name:
                told = codec.decode(event.data, contract.Booked, 1_024)
                place = told.currency, told.holder
                assert (told.entry, told.before) == self.told.get(place, (0, 0))
                self.told[place] = told.entry + 1, told.after


def worth(slot: Any, key: bytes, value: Any) -> tuple[bytes, int]:
    """Of which currency an entry of state has how much; what is out counts against the rest."""
    if slot == contract.ACCOUNTS:
        return key[len(slot.prefix) :][:16], value.balance
    if slot == contract.HOLDS:
        return value.currency, value.amount
    if slot == contract.CURRENCIES:
        return key[len(slot.prefix) :], -value.out
    return b"", 0


def lived(seed: int, operations: int) -> Run:
    """A network in which much was tried."""
    run = Run(seed)
    for number in range(operations):
        run.step()
        if number % COUNTED_EVERY == 0:
            run.count()
    run.count()
    return run


@pytest.mark.timeout(120 + OPERATIONS // 100)
@pytest.mark.parametrize("seed", SEEDS)
def test_balances_add_up_to_the_amount_in_circulation_after_every_operation(seed: int) -> None:
    done = lived(seed, OPERATIONS // len(SEEDS)).done
    print(dict(done.most_common()))  # with `-s`: what was tried
    for act in (
        "Transfer", "Hold", "Take", "Release", "Open", "Start", "Pledge", "Collect", "Waive", "Bind", "Grant",
    ):  # fmt: skip
        assert done[act] > 0, act
