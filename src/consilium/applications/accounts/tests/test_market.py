"""Holds carry the money of data sales: it is there from the order on, goes on once the buyer accepts, and comes back if
nothing arrives in time.

An order is two holds that wait for facts of the buyer: the hospital's part, and the people's, which is for a programme
of the hospital. Who collects takes both, and makes a voucher for each person, in one transaction. What else belongs to
a market (purposes, permissions, withdrawals) is another application's; here it is what the steps say.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import programme_of
from consilium.applications.accounts.tests import cases
from consilium.applications.accounts.tests.cases import USD, part, paying
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.facts import FACTS, meant_for
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness, settle, some
from tests.conftest import test_data as test_data

HOSPITAL, RESEARCHER = NORTH, SOUTH
OTHER, COUNTER = w.actor("other researcher"), w.actor("a counter that pays people")
BUYERS = {"researcher": RESEARCHER, "other researcher": OTHER}
PEOPLE = programme_of(HOSPITAL.id, "People")
PURSE = 10_000
LEDGERS = {"collect", "collect_share", "take_back"}
"""Steps that only move money: where one is refused, the ledger does it."""


class Market:
    """Plays steps. Prices are in minor units."""

    def __init__(self) -> None:
        self.world = world = ContractHarness()
        for who in (OTHER, COUNTER):
            settle(world, who)
        self.offers: dict[str, Mapping[str, Any]] = {}
        self.orders: dict[str, tuple[Actor, Mapping[str, Any]]] = {}
        self.parts: dict[str, dict[bytes, int]] = {}
        self.people: dict[str, list[str]] = {}
        world.time_ms = _ms("2026-01-01T00:00:00Z")
        world.ok(WEST, cases.opening(), paying(WEST, part(RESEARCHER, PURSE), part(OTHER, PURSE)))
        world.ok(HOSPITAL, contract.Start("People", world.time_ms + 365 * DAY_MS))

    def play(self, steps: Sequence[Mapping[str, Any]], refused: Mapping[str, str]) -> None:
        for step in steps:
            does, is_refused = step["does"], str(step["n"]) in refused
            self.world.time_ms = _ms(step["at"]) - w.STEP_MS
            if is_refused and does not in LEDGERS:
                continue
            who, bodies = getattr(self, f"_{does}", lambda step: (NORTH, []))(step)
            if bodies:
                leaf = self.world.leaf(who, *bodies)
                assert (leaf.code != "ok") == is_refused, (step, leaf.code)

    def _offer(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        self.offers.setdefault(step["dataset"], step)
        return HOSPITAL, []

    def _order(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        offer, buyer, order = self.offers[step["dataset"]], BUYERS[step["who"]], step["order"]
        self.orders[order], self.people[order] = (buyer, offer), offer["persons"]
        theirs = step["pays"] * offer["patients_share_percent"] // 100
        self.parts[order] = {HOSPITAL.id: step["pays"] - theirs, PEOPLE: theirs}
        return buyer, [
            cases.holding(
                f"{order}/{to.hex()}",
                source=buyer.id,
                amount=amount,
                rule="fact",
                to=to,
                fact=cases.awaiting(buyer, f"{order}/{to.hex()}"),
                until_ms=_ms(step["at"]) + offer["deliver_within_days"] * DAY_MS,
            )
            for to, amount in self.parts[order].items()
        ]

    def _deliver(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        self.people[step["order"]] = step["persons"]
        return HOSPITAL, []

    def _accept(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        """The market's own operation makes the facts, as the buyer."""
        buyer, _ = self.orders[step["order"]]
        for to in (HOSPITAL.id, PEOPLE):
            cases.seen(self.world, buyer, meant_for(HOSPITAL.id, some(f"{step['order']}/{to.hex()}")))
        return buyer, []

    def _collect(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        order, people = step["order"], self.people[step["order"]]
        until_ms = self.world.time_ms + 365 * DAY_MS
        share = self.parts[order][PEOPLE] // len(people)
        return HOSPITAL, [
            *(cases.taking(amount, f"{order}/{to.hex()}") for to, amount in self.parts[order].items()),
            *(
                cases.giving(f"{order}/{person}", source=PEOPLE, amount=share, until_ms=until_ms)
                for person in people
            ),
        ]

    def _collect_share(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        """A person shows a voucher at a counter, which pays it out."""
        label = f"{step['order']}/{step['who'].removeprefix('patient ')}"
        held = self._held(label)
        return COUNTER, [cases.handing_in(self.world, held.amount if held else 1, label, COUNTER)]

    def _take_back(self, step: Mapping[str, Any]) -> tuple[Actor, list[codec.Wire]]:
        buyer, _ = self.orders[step["order"]]
        return buyer, [cases.releasing(f"{step['order']}/{to.hex()}") for to in (HOSPITAL.id, PEOPLE)]

    def _held(self, label: str) -> contract.Held | None:
        return contract.HOLDS.get(self.world.state, some(label))

    def after(self) -> dict[str, int]:
        """Who has what, in the words of the cases."""
        state, slots = self.world.state, self.world.registry
        holds = [
            contract.HOLDS.decode(raw)
            for key, raw in state.values.items()
            if slots.slot_of(key) == contract.HOLDS
        ]
        may_collect = sum(
            one.amount
            for one in holds
            if one.to == HOSPITAL.id
            and one.fact is not None
            and FACTS.get(state, cases.KEPT.code, one.fact.maker, meant_for(HOSPITAL.id, one.fact.subject))
        )
        spent = sum(step["price"] for _, step in self.orders.values())
        return {
            "hospital": self._has(HOSPITAL),
            "hospital_may_collect": may_collect,
            "patients": self._has(COUNTER),
            "held": sum(one.amount for one in holds) - may_collect,
            "returned": spent - (2 * PURSE - self._has(RESEARCHER) - self._has(OTHER)),
        }

    def _has(self, who: Actor) -> int:
        account = contract.ACCOUNTS.get(self.world.state, USD, who.id)
        return account.balance if account else 0


def _ms(at: str) -> int:
    return int(datetime.fromisoformat(at).timestamp() * 1_000)


def step(day: str, who: str, does: str, **more: Any) -> dict[str, Any]:
    """What somebody does in January."""
    return {"n": day, "at": f"2026-01-{day}Z", "who": who, "does": does, "dataset": "D", "order": "O", **more}


EVERYBODY = ["Ada", "Bob", "Eve", "Gil", "Joy"]
ORDERED = [
    step(
        "05T09:00:00",
        "hospital",
        "offer",
        price=1_000,
        patients_share_percent=20,
        deliver_within_days=14,
        persons=EVERYBODY,
    ),
    step("06T09:00:00", "researcher", "order", pays=1_000),
]
ACCEPTED = step("11T09:00:00", "researcher", "accept")
COLLECTED = step("12T09:00:00", "hospital", "collect")
NOTHING = {"hospital": 0, "hospital_may_collect": 0, "patients": 0, "held": 0, "returned": 0}


def test_a_dataset_sale_pays_the_hospital_and_each_patient() -> None:
    market = Market()
    market.play(ORDERED, {})
    assert market.after() == {**NOTHING, "held": 1_000}
    market.play([COLLECTED], {COLLECTED["n"]: "not accepted"})
    market.play([ACCEPTED], {})
    assert market.after() == {**NOTHING, "hospital_may_collect": 800, "held": 200}
    market.play([COLLECTED], {})
    assert market.after() == {**NOTHING, "hospital": 800, "held": 200}
    ada = step("12T09:05:00", "patient Ada", "collect_share")
    market.play([ada, step("12T09:06:00", "patient Eve", "collect_share")], {})
    market.play([ada], {ada["n"]: "Ada has her share"})
    assert market.after() == {**NOTHING, "hospital": 800, "patients": 80, "held": 120}


def test_a_patients_withdrawal_from_a_dataset_sale_increases_the_other_patients_payouts() -> None:
    market = Market()
    delivered = step("10T09:00:00", "hospital", "deliver", persons=EVERYBODY[1:])
    bob = step("12T09:05:00", "patient Bob", "collect_share")
    market.play([*ORDERED, delivered, ACCEPTED, COLLECTED, bob], {})
    assert market.after() == {**NOTHING, "hospital": 800, "patients": 50, "held": 150}


def test_the_buyer_is_refunded_if_the_data_is_not_delivered_in_time() -> None:
    market = Market()
    early, late = (step(day, "researcher", "take_back") for day in ("20T08:59:59", "20T09:00:00"))
    market.play([*ORDERED, early, late], {early["n"]: "the 14 days are not over"})
    assert market.after() == {**NOTHING, "returned": 1_000}
    market.play([COLLECTED], {COLLECTED["n"]: "there is nothing"})


def test_external_sale_scenarios_give_the_expected_balances(test_data: Path) -> None:
    """Each case of `research/sequences`, as far as it speaks of money."""
    folder = test_data / "research"
    if not folder.is_dir():
        pytest.skip(f"no {folder}")
    known = [
        one
        for one in json.loads((folder / "cases.json").read_text())["cases"]
        if one["id"].startswith("seq-")
    ]
    compared = 0
    for case in known:
        market = Market()
        market.play(
            json.loads((folder / case["input"]).read_text())["steps"], case["expect"].get("refused", {})
        )
        after = market.after()
        expected = {name: one for name, one in case["expect"].get("after", {}).items() if name in after}
        assert {name: after[name] for name in expected} == expected, case["id"]
        compared += len(expected)
    assert (len(known), compared) >= (13, 20)
