"""Rewards: what one person earns is held to the rules, and what a programme pays to its budget and its places."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from consilium.applications.accounts import contract as accounts
from consilium.applications.accounts.tests import cases as money
from consilium.applications.rewards import contract
from consilium.applications.rewards.tests import cases
from consilium.applications.rewards.tests.cases import ADA, BOB, FUND, MARK, earning, seen, visit
from consilium.client.operations.identity import carried
from consilium.contracts.kernel.calendar import DAY_MS, day_of
from consilium.ledger import codec
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness, some

YEAR_MS = 366 * DAY_MS
BUDGET = 12_00


@pytest.fixture
def world() -> ContractHarness:
    """North's fund has 12 dollars for people, who spend them at South. West, the bank, hands in what they sign."""
    world = ContractHarness().populate()
    bound = money.binding(name="Kept appointments", fact=contract.EARNED.name, lifetime_ms=30 * DAY_MS)
    funded = money.paying(NORTH, money.part(FUND, BUDGET))
    for who, body in (money.OPENED, money.PAID_OUT, (NORTH, bound), (NORTH, funded)):
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))
    world.ok(NORTH, cases.opening(currency=money.USD))
    world.ok(SOUTH, cases.admitting())
    return world


def both(world: ContractHarness, number: int = 0, **changes: Any) -> tuple[codec.Wire, codec.Wire]:
    """What a wallet has handed in as one: it was earned, and becomes a voucher."""
    thing = visit(number)
    voucher = some(f"of {thing.name}")
    earned = earning(world, thing=thing, voucher_key=money.VOUCHER.key.public, **changes)
    return earned, money.granting(world, programme=FUND, voucher=voucher)


def test_a_visit_earns_only_one_voucher(world: ContractHarness) -> None:
    seen(world)
    world.ok(WEST, *both(world))
    held = accounts.HOLDS.get(world.state, some("of visit/0"))
    assert (held.amount, held.source, held.key) == (5_00, FUND, money.VOUCHER.key.public)
    assert world.refused(WEST, *both(world)) == "rewards.not_seen"
    assert world.refused(SOUTH, both(world)[1]) == "accounts.unseen"


def test_a_voucher_can_be_granted_once_in_a_later_transaction(world: ContractHarness) -> None:
    seen(world)
    earned, granted = both(world)
    world.ok(WEST, earned)
    world.ok(SOUTH, granted)  # whoever hands it in
    assert world.refused(WEST, granted) == "accounts.unseen"


def test_a_relayer_who_submits_only_the_claim_cannot_cost_the_member_the_voucher(
    world: ContractHarness,
) -> None:
    """Others see on its way what a member signed, and any of them may hand it in."""
    seen(world)
    earned, granted = both(world)
    world.ok(NORTH, earned)
    world.ok(WEST, earned, granted)
    assert accounts.HOLDS.get(world.state, some("of visit/0")).amount == 5_00
    assert contract.MEMBERS.get(world.state, contract.member_of(ADA.key.public)).total == 5_00
    assert world.refused(WEST, earned, granted) == "rewards.not_seen"


def test_a_claim_above_the_budget_fails_and_succeeds_after_a_top_up(world: ContractHarness) -> None:
    for number in range(3):
        seen(world, visit(number))
    for number in range(2):
        world.ok(WEST, *both(world, number))
    assert world.refused(WEST, *both(world, 2)) == "accounts.not_enough"
    assert accounts.ACCOUNTS.get(world.state, money.USD, FUND).balance == 2_00
    world.ok(NORTH, money.paying(NORTH, money.part(FUND, 3_00)))
    world.ok(WEST, *both(world, 2))
    assert accounts.ACCOUNTS.get(world.state, money.USD, FUND).balance == 0


def test_a_voucher_can_be_spent_only_at_the_programmes_places(world: ContractHarness) -> None:
    seen(world)
    world.ok(WEST, *both(world))
    there = {who.name: money.handing_in(world, 5_00, "of visit/0", who) for who in (NORTH, SOUTH, WEST)}
    assert world.refused(WEST, there["west"]) == "accounts.not_a_place"
    assert world.refused(NORTH, there["north"]) == "accounts.not_a_place"
    pledged = money.pledging(world, "of visit/0", to=WEST.id, amount=5_00, fact=money.awaiting(WEST))
    assert world.refused(WEST, pledged) == "accounts.not_a_place"
    world.ok(SOUTH, there["south"])


def test_a_relayer_cannot_alter_a_signed_claim(world: ContractHarness) -> None:
    """Whoever hands it in sees all of it."""
    seen(world)
    signed = earning(world)
    for changes in (
        {"voucher": some("mine")},
        {"voucher_key": bytes(32)},
        {"seer": WEST.id},
        {"member_key": BOB.key.public},
        {"word": msgspec.structs.replace(signed.word, not_after=signed.word.not_after + 1)},
    ):
        assert world.refused(WEST, msgspec.structs.replace(signed, **changes)) in {
            "carried.bad_signature",
            "rewards.no_member",
        }
    without = msgspec.structs.replace(signed, word=None)
    by_visit = carried.sign(
        visit().key, world.chain_id, "rewards.earn", without, not_after_ms=world.time_ms * 2
    )
    assert world.refused(WEST, by_visit.body) == "rewards.no_member"
    world.ok(WEST, signed)


def test_the_same_enrolment_tag_cannot_be_admitted_with_a_second_key(world: ContractHarness) -> None:
    """Another clinic makes the same mark of the same number."""
    world.ok(NORTH, cases.opening(currency=money.USD, admitters=[SOUTH.id, WEST.id]))
    assert world.refused(WEST, cases.admitting(BOB)) == "rewards.admitted_already"
    seen(world)
    assert world.refused(WEST, earning(world, BOB)) == "rewards.no_member"


def earn(world: ContractHarness, who: Actor, number: int) -> str:
    seen(world, visit(number))
    return str(world.leaf(WEST, earning(world, who, visit(number))).code)


def test_a_replacement_key_inherits_the_members_yearly_totals(world: ContractHarness) -> None:
    assert [earn(world, ADA, number) for number in range(10)] == ["ok"] * 10
    world.ok(SOUTH, cases.admitting(BOB, instead=True))
    assert earn(world, ADA, 11) == "rewards.no_member"
    assert earn(world, BOB, 12) == "rewards.enough"
    assert contract.MARKS.get(world.state, FUND, MARK).member == contract.member_of(BOB.key.public)


def test_the_yearly_limit_resets_with_the_calendar_year(world: ContractHarness) -> None:
    assert [earn(world, ADA, number) for number in range(11)][-2:] == ["ok", "rewards.enough"]
    year = day_of(world.time_ms).year
    while day_of(world.time_ms + DAY_MS).year == year:
        world.time_ms += DAY_MS
    assert earn(world, ADA, 11) == "rewards.enough"
    world.time_ms += DAY_MS
    assert [earn(world, ADA, number) for number in range(12, 23)] == ["ok"] * 10 + ["rewards.enough"]


def test_each_reward_kind_has_its_own_yearly_count_and_minimum_interval(world: ContractHarness) -> None:
    kinds = [cases.kind(times_max=3, again_ms=7 * DAY_MS), cases.kind(cases.GIVEN, times_max=1)]
    world.ok(NORTH, cases.opening(kinds=kinds))
    assert [earn(world, ADA, 1), earn(world, ADA, 2)] == ["ok", "rewards.too_soon"]
    seen(world, visit(3), fact=cases.GIVEN)
    world.ok(WEST, earning(world, thing=visit(3), fact=cases.GIVEN.name))
    for number, code in ((2, "ok"), (4, "ok"), (5, "rewards.enough")):  # the second was not lost
        world.time_ms += 7 * DAY_MS
        assert earn(world, ADA, number) == code


def test_clearing_an_ended_programme_removes_the_member_and_tag_from_state(world: ContractHarness) -> None:
    member = contract.member_of(ADA.key.public)
    assert earn(world, ADA, 0) == "ok"
    world.time_ms += 301 * DAY_MS
    assert earn(world, ADA, 1) == "rewards.over"
    world.ok(WEST, contract.Clear([member]))
    left = [key for key in world.state.values if member in key or MARK in key]
    assert left == []


def test_the_unspent_budget_can_be_withdrawn_only_after_the_programme_ends(world: ContractHarness) -> None:
    seen(world)
    world.ok(WEST, *both(world))
    rest = money.paying(FUND, money.part(NORTH, BUDGET - 5_00))
    assert world.refused(NORTH, rest) == "accounts.programme_bound"
    world.time_ms += 90 * DAY_MS  # by now the voucher is over, too, and nobody has taken it
    world.ok(NORTH, rest)
    world.ok(NORTH, money.releasing("of visit/0"))
    world.ok(NORTH, money.paying(FUND, money.part(NORTH, 5_00)))
    assert accounts.ACCOUNTS.get(world.state, money.USD, FUND).balance == 0


def test_an_attendance_cannot_be_confirmed_again_after_its_reward_is_claimed(world: ContractHarness) -> None:
    """A clinic's program says the same again each night: the first may have served by then."""
    world.ok(NORTH, cases.opening(currency=money.USD, kinds=[cases.kind(contract.KEPT)]))
    world.ok(SOUTH, cases.CONFIRMING)
    world.ok(WEST, earning(world, fact=contract.KEPT.name))
    assert world.refused(SOUTH, cases.CONFIRMING) == "rewards.confirmed_already"


def test_a_full_programme_list_evicts_an_entry_and_each_owner_is_limited(world: ContractHarness) -> None:
    """Whoever has most of them makes room for others. What is not listed goes on all the same."""
    full = [
        contract.Listed(some(f"{owner} {number}"), some(f"owner {owner}"), world.time_ms + DAY_MS)
        for number in range(contract.OWN_MAX)
        for owner in range(contract.LISTED_MAX // contract.OWN_MAX)
    ]
    world.state.values[contract.LISTED.key()] = codec.encode(contract.Programmes(full))
    world.ok(WEST, cases.opening(name="Another"))
    listed = contract.LISTED.get(world.state).listed
    assert (len(listed), listed[-1].owner) == (contract.LISTED_MAX, WEST.id)
    assert full[0] not in listed
    assert set(full[1:]) < set(listed)
    for number in range(contract.OWN_MAX - 1):
        world.ok(WEST, cases.opening(name=f"Number {number}"))
    assert world.refused(WEST, cases.opening(name="One too many")) == "rewards.too_many"
