"""Three small applications on one network, which share parts and know nothing of each other."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from consilium.client.crypto import group
from consilium.client.operations.identity import carried
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.execution import ReceiptLeaf
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAY_MS, NORTH, SOUTH, WEST, Actor, ContractHarness, some
from tests.unit.contracts.samples import bills, slips, visits
from tests.unit.contracts.samples.samples_fixtures import (
    PATIENTS,
    REGISTRY,
    SLIP,
    VISIT,
    claiming,
    issuing,
    signed,
)

PRICE = w.some_point("price")


@pytest.fixture
def world() -> ContractHarness:
    """North is a clinic; South and West are pharmacies."""
    return ContractHarness(registry=REGISTRY)


def billing(service: Any, done: bytes, price: bytes = PRICE, times: int = 1) -> bills.Bill:
    return bills.Bill(service, done, times, price)


def words(world: ContractHarness, who: Actor, body: codec.Wire) -> str:
    """What a refusal tells people."""
    outcome = world.block([world.sign(who, body)])
    assert codec.decode(outcome.leaves[0], ReceiptLeaf, 1 << 20).code != "ok"
    return outcome.refusals[0][1].detail


def test_a_slip_is_issued_claimed_and_filled(world: ContractHarness) -> None:
    world.ok(NORTH, issuing())
    world.ok(SOUTH, claiming(world, SOUTH))
    assert slips.HELD.current(world.state, world.time_ms, SOUTH.id) == [SLIP]
    assert world.refused(WEST, slips.Fill(SLIP)) == "slips.not_possible"
    world.ok(SOUTH, slips.Fill(SLIP))
    assert slips.HELD.current(world.state, world.time_ms, SOUTH.id) == []
    assert words(world, SOUTH, slips.Fill(SLIP)) == "it is filled, and can become nothing else now"
    assert world.refused(NORTH, slips.Cancel(SLIP)) == "slips.not_possible"


def test_a_patients_signature_is_valid_for_only_one_pharmacy_and_one_prescription(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, issuing(), issuing(some("another")))
    claim = claiming(world, SOUTH)
    assert world.refused(WEST, claim) == "carried.other_carrier"
    assert (
        world.refused(SOUTH, msgspec.structs.replace(claim, slip=some("another"))) == "carried.bad_signature"
    )
    stranger = claiming(world, SOUTH, key=SigningKey(bytes(32)))
    assert world.refused(SOUTH, stranger) == "carried.bad_signature"
    elsewhere = claiming(world, SOUTH, chain_id=bytes(32))
    assert world.refused(SOUTH, elsewhere) == "carried.bad_signature"
    world.ok(SOUTH, claim)


def test_an_offline_pharmacy_can_submit_days_later_but_not_after_expiry(world: ContractHarness) -> None:
    world.ok(NORTH, issuing())
    claim = claiming(world, SOUTH)
    world.time_ms += 6 * DAY_MS
    late = claiming(world, SOUTH, not_after=world.time_ms)
    assert world.refused(SOUTH, late) == "carried.over"
    world.ok(SOUTH, claim)


def test_claiming_a_released_slip_again_requires_a_new_signature(world: ContractHarness) -> None:
    world.ok(NORTH, issuing())
    claim = claiming(world, None)
    world.ok(SOUTH, claim)
    world.ok(SOUTH, slips.Release(SLIP))
    assert world.refused(SOUTH, claim) == "carried.used_already"
    assert world.refused(WEST, claim) == "carried.used_already"
    world.ok(WEST, claiming(world, WEST))


def test_another_pharmacy_can_claim_a_slip_after_the_first_hold_expires(world: ContractHarness) -> None:
    world.ok(NORTH, issuing())
    world.ok(SOUTH, claiming(world, SOUTH))
    ends = world.time_ms + slips.HOLD_MS
    assert world.refused(WEST, claiming(world, WEST)) == "slips.not_possible"
    world.time_ms = ends - w.STEP_MS
    world.ok(WEST, claiming(world, WEST))
    assert world.refused(SOUTH, slips.Fill(SLIP)) == "slips.not_possible"
    world.ok(WEST, slips.Fill(SLIP))


def test_a_pharmacy_holds_a_limited_number_of_unexpired_slips(world: ContractHarness) -> None:
    named = [some(f"slip {number}") for number in range(slips.HELD_MAX + 1)]
    world.ok(NORTH, *map(issuing, named))
    for slip in named[:-1]:
        world.ok(SOUTH, claiming(world, SOUTH, slip))
    assert world.refused(SOUTH, claiming(world, SOUTH, named[-1])) == "slips.too_many"
    world.time_ms += slips.HOLD_MS
    world.ok(SOUTH, claiming(world, SOUTH, named[-1]))
    assert slips.HELD.current(world.state, world.time_ms, SOUTH.id) == named[-1:]


def kept(world: ContractHarness) -> ContractHarness:
    """A visit that both say was kept."""
    world.ok(NORTH, visits.Book(VISIT, PATIENTS.public, world.time_ms + DAY_MS))
    keep = signed(world, visits.Keep(VISIT, carried.UNSIGNED), None)
    assert world.refused(NORTH, keep) == "visits.not_possible"
    world.time_ms += DAY_MS
    alone = signed(world, visits.Keep(VISIT, carried.UNSIGNED), None, key=NORTH.key)
    assert world.refused(NORTH, alone) == "carried.bad_signature"
    world.ok(NORTH, keep)
    return world


def test_a_visit_that_both_signed_is_billed_once(world: ContractHarness) -> None:
    assert world.refused(NORTH, billing("visit", VISIT)) == "bills.not_done"
    kept(world)
    assert world.refused(SOUTH, billing("visit", VISIT)) == "bills.not_done"
    assert world.refused(NORTH, billing("fill", VISIT)) == "bills.not_done"
    # Not twice in one transaction, which is refused as a whole: the fact is there still.
    assert world.refused(NORTH, billing("visit", VISIT), billing("visit", VISIT)) == "bills.not_done"
    world.ok(NORTH, billing("visit", VISIT))
    assert world.refused(NORTH, billing("visit", VISIT)) == "bills.not_done"


def test_a_visit_cannot_be_billed_after_the_deadline(world: ContractHarness) -> None:
    kept(world).time_ms += visits.BILLED_WITHIN_MS
    assert world.refused(NORTH, billing("visit", VISIT)) == "bills.not_done"


def test_a_slip_can_be_filled_and_billed_in_one_transaction(world: ContractHarness) -> None:
    world.ok(NORTH, issuing())
    world.ok(SOUTH, claiming(world, SOUTH), slips.Fill(SLIP), billing("fill", SLIP))
    assert world.refused(SOUTH, billing("fill", SLIP)) == "bills.not_done"


def test_hidden_amounts_add_up_without_being_revealed(world: ContractHarness) -> None:
    filled = [some(f"slip {number}") for number in range(2)]
    for slip, times in zip(filled, (2, 3), strict=True):
        world.ok(NORTH, issuing(slip))
        world.ok(SOUTH, claiming(world, SOUTH, slip), slips.Fill(slip), billing("fill", slip, times=times))
    owed = bills.OWED.get(world.state, SOUTH.id)
    assert owed == bills.Owed(group.multiply(group.public_scalar(5), PRICE))


@pytest.mark.parametrize(
    "price",
    [
        bytes(32),
        b"\xff" * 32,
        (2).to_bytes(32, "little"),
        bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
    ],
)
def test_a_price_that_is_not_a_group_element_is_rejected_without_halting(
    world: ContractHarness, price: bytes
) -> None:
    assert world.refused(NORTH, billing("visit", VISIT, price)) == "bills.not_done"
    kept(world)
    assert world.refused(NORTH, billing("visit", VISIT, price)) == "bills.bad_price"
    world.ok(NORTH, billing("visit", VISIT))
