"""Whatever is done in whatever order, by whomever: nobody is given more than was prescribed, or earlier, or more often.

The contract is held against a twin that only adds up what was given and takes off what was taken back. Those who act
here are free to cheat: they put the slip back where it was, hand in again what the patient signed for once, and act
without having looked.
"""

from __future__ import annotations

import copy
import functools
import random
from collections import Counter
from typing import Any, NamedTuple

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.prescription import contract
from consilium.applications.prescription.tests import cases
from consilium.applications.prescription.tests.town import CLINICS, PHARMACIES, town
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.ledger.state import MemoryState
from consilium.testkit.contracts import Actor, ContractHarness, some

WHOLE = contract.WHOLE
EXAMPLES = 60
STEPS = 60
CLINIC = CLINICS[0]
SHARES = (1, 2, 3, 4, 6, 12)
OFTEN = (*["claim"] * 3, *["fill"] * 8, *["reverse"] * 2, "release", "transfer", "again")
SELDOM = ("supply", "supply", "report", "hold", "resume", "resume", "resume")
LAST = ("cancel", "delete")


class Gift(NamedTuple):
    """What a pharmacy handed out."""

    who: bytes
    parts: int
    time_ms: int
    is_supply: bool


@functools.cache
def _town() -> ContractHarness:
    return town()


class Run:
    """A slip, those who act on it, and the twin."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.world = copy.copy(_town())
        self.world.state = MemoryState(dict(_town().state.values))
        portions = rng.choice(SHARES)
        self.issued = cases.issuing(
            until_ms=cases.TODAY_MS + 700 * DAY_MS,
            most=WHOLE // portions,
            fills=portions + rng.randint(0, 5),
            every_ms=rng.choice((0, 7, 25)) * DAY_MS,
            transfers=rng.randint(0, 2),
        )
        self.world.ok(CLINIC, self.issued)
        self.names = [cases.name(0)]
        self.present = cases.name(0)
        self.signed: list[tuple[Actor, Any]] = []
        self.gifts: list[Gift] = []
        self.transfers = 0
        self.done: Counter[str] = Counter()

    @property
    def slip(self) -> contract.Slip:
        found = contract.find(self.world.state, self.present)
        assert found is not None
        return found[1]

    def step(self) -> None:
        """Somebody does something, and what must hold holds."""
        self.world.time_ms += self.rng.choice((0, 0, 0, 0, 1, 7, 25, 31)) * DAY_MS
        chance = self.rng.random()
        who, body = self._drawn(
            self.rng.choice(OFTEN if chance < 0.85 else SELDOM if chance < 0.99 else LAST)
        )
        if getattr(body, "act", None) is not None:
            self.signed.append((who, body))
        leaf = self.world.leaf(who, body)
        assert leaf.code != "contract.fault"
        self.done[type(body).__name__ if leaf.code == "ok" else leaf.code] += 1
        if leaf.code == "ok":
            self._add_up(who, body)
            told = codec.decode(self.world.events[-1].data, contract.Changed, 1_024).place
            # Where nobody has the name, the place serves as one.
            self.present = {contract.place_of(name): name for name in self.names}.get(told, told)
        self._check()

    def _drawn(self, act: str) -> tuple[Actor, Any]:
        rng = self.rng
        holders = [one for one in PHARMACIES if one.id == self.slip.pharmacy]
        who = rng.choice(holders if holders and rng.random() < 0.8 else PHARMACIES)
        parts = min(WHOLE // rng.choice(SHARES), rng.choice((self.slip.left or 1, self.issued.most, WHOLE)))
        self.names.append(cases.name(len(self.names)))
        # A cheat brings the slip back to where it stood before, or acts on what has moved.
        following = self.names[-1] if rng.random() < 0.8 else rng.choice(self.names)
        present = self.present if rng.random() < 0.95 else rng.choice(self.names)
        at = (present, contract.place_of(following))
        note = some(f"note/{len(self.names)}", 32)
        unsigned = cases.carried.UNSIGNED
        sign = functools.partial(cases.signed, self.world, days=300)
        match act:
            case "claim":
                return who, sign(contract.Claim(*at, unsigned), who)
            case "fill":
                return who, contract.Fill(*at, parts, note, None)
            case "report":
                return who, contract.Report(*at, note)
            case "reverse":
                return who, contract.Reverse(*at, note)
            case "transfer":
                return who, contract.Transfer(*at, rng.choice(PHARMACIES).id)
            case "release":
                by_word = rng.random() < 0.5
                body = contract.Release(*at, unsigned if by_word else None)
                return who, sign(body, None) if by_word else body
            case "supply":
                blank = contract.Supply(contract.NO_NAME, contract.NO_NAME, parts, note, unsigned)
                return who, msgspec.structs.replace(sign(blank, who), name=at[0], next=at[1])
            case "delete":
                return who, sign(contract.Cancel(*at, False, unsigned), None)
            case "again":
                if not self.signed:
                    return self._drawn("claim")
                known, body = rng.choice(self.signed)
                if isinstance(body, contract.Supply):
                    body = msgspec.structs.replace(body, name=at[0], next=at[1])
                return known, body
            case "cancel":
                return CLINIC, contract.Cancel(*at, False, None)
            case "hold":
                return CLINIC, contract.Hold(*at)
        return CLINIC, contract.Resume(*at)

    def _add_up(self, who: Actor, body: codec.Wire) -> None:
        match body:
            case contract.Fill() | contract.Supply():
                is_supply = isinstance(body, contract.Supply)
                self.gifts.append(Gift(who.id, body.parts, self.world.time_ms, is_supply))
            case contract.Reverse():
                assert self.gifts.pop().who == who.id
            case contract.Transfer():
                self.transfers += 1

    def _check(self) -> None:
        slip, issued = self.slip, self.issued
        fills = [one for one in self.gifts if not one.is_supply]
        supplied = sum(one.parts for one in self.gifts if one.is_supply)
        total = supplied + sum(one.parts for one in fills)
        assert total - slip.over == WHOLE - slip.left <= WHOLE
        assert slip.over <= supplied
        assert len(fills) <= issued.fills
        assert self.transfers <= issued.transfers
        assert all(one.parts <= issued.most for one in fills)
        if self.gifts and issued.every_ms:
            first_ms = self.gifts[0].time_ms
            for number, one in enumerate(fills):
                due = 1 + (one.time_ms - first_ms) // issued.every_ms
                assert sum(before.parts for before in fills[: number + 1]) <= due * issued.most


def lived(seed: int) -> Run:
    """A slip on which much was tried."""
    run = Run(seed)
    for _ in range(STEPS):
        run.step()
    return run


@pytest.mark.integration
@settings(max_examples=EXAMPLES, derandomize=True, deadline=None, database=None)
@given(st.integers(0, 2**32 - 1))
@pytest.mark.extended
def test_random_operations_never_dispense_more_than_prescribed(seed: int) -> None:
    lived(seed)


def test_the_random_simulation_exercises_every_operation() -> None:
    done: Counter[str] = Counter()
    for seed in range(20):
        done += lived(seed).done
    for act in ("Claim", "Fill", "Reverse", "Supply", "Release", "Transfer", "Cancel", "Hold", "Resume"):
        assert done[act] > 0, act
    assert done["Fill"] >= 60
    assert done["carried.used_already"] > 0
