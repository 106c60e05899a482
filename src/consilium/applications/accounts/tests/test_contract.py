"""Accounts: money has an issuer, and goes nowhere but where its holder says."""

from __future__ import annotations

import pytest

from consilium.applications.accounts import contract
from consilium.applications.accounts.tests import cases
from consilium.applications.accounts.tests.cases import MUCH, STUDY, USD, part, paying
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.facts import FACTS
from consilium.contracts.kernel.payments import PAID, PLEDGED, payment, pledge
from consilium.contracts.people import carried
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, SOUTH, WEST, ContractHarness, settle, some


@pytest.fixture
def world() -> ContractHarness:
    world = ContractHarness().populate()
    for who, body in cases.READY:
        world.ok(who, body)
    return world


def balance(world: ContractHarness, holder: bytes, currency: bytes = USD) -> int:
    account = contract.ACCOUNTS.get(world.state, currency, holder)
    return 0 if account is None else account.balance


def booked(world: ContractHarness) -> list[contract.Booked]:
    """The entries of the last transaction."""
    told = [one.data for one in world.events if one.kind == contract.BOOKED.name]
    return [codec.decode(one, contract.Booked, 1_024) for one in told]


def test_money_is_in_circulation_until_it_is_paid_back_to_the_issuer(world: ContractHarness) -> None:
    issued = contract.CURRENCIES.get(world.state, USD)
    assert issued.out == 1_050_00 == balance(world, NORTH.id) + balance(world, SOUTH.id)
    world.ok(SOUTH, paying(SOUTH, part(WEST, 50_00)))
    came, back = booked(world)
    assert (came.holder, came.entry, came.before, came.after) == (SOUTH.id, 1, 50_00, 0)
    assert (back.holder, back.entry, back.before, back.after) == (WEST.id, 2, 1_050_00, 1_000_00)


def test_a_former_issuer_cannot_issue_money_but_can_take_it_back(world: ContractHarness) -> None:
    settle(world, WEST)  # an author, and nothing else
    assert world.refused(WEST, paying(WEST, part(NORTH, 1))) == "identity.role_missing"
    world.ok(NORTH, paying(NORTH, part(WEST, 1_000_00)))
    assert contract.CURRENCIES.get(world.state, USD).out == 50_00


def test_a_transfer_to_several_receivers_is_atomic(world: ContractHarness) -> None:
    parts = [part(SOUTH, 400_00), part(STUDY, 400_00), part(WEST, 400_00)]
    assert world.refused(NORTH, paying(NORTH, *parts)) == "accounts.not_enough"
    world.ok(NORTH, paying(NORTH, *parts[:2]))
    assert [balance(world, one) for one in (NORTH.id, SOUTH.id, STUDY)] == [200_00, 450_00, 400_00]


def test_a_payment_reference_is_attested_and_cannot_be_paid_twice(world: ContractHarness) -> None:
    world.ok(NORTH, paying(NORTH, part(SOUTH, 5_00, "bill")))
    about = payment(USD, SOUTH.id, 5_00, some("bill"))
    assert PAID.stands(world.state, world.time_ms, NORTH.id, about)
    assert not PAID.stands(world.state, world.time_ms, SOUTH.id, about)
    assert not PAID.stands(world.state, world.time_ms, NORTH.id, payment(USD, SOUTH.id, 5_01, some("bill")))
    assert world.refused(NORTH, paying(NORTH, part(SOUTH, 5_00, "bill"))) == "accounts.proved_already"
    del world.state.values[FACTS.key(PAID.code, NORTH.id, about)]  # the application used it up


def test_a_programme_cannot_claim_the_account_of_a_future_member(world: ContractHarness) -> None:
    """A programme's id follows from its institution and name: nobody chooses it."""
    newcomer = w.actor("newcomer")
    world.ok(SOUTH, contract.Start(newcomer.id.hex(), world.time_ms + DAY_MS))
    settle(world, newcomer)
    world.ok(NORTH, paying(NORTH, part(newcomer, 5_00)))
    assert world.refused(SOUTH, paying(newcomer, part(SOUTH, 5_00))) == "accounts.not_the_holder"
    world.ok(newcomer, paying(newcomer, part(SOUTH, 5_00)))


def test_a_suspended_institution_and_its_programmes_cannot_receive_money(world: ContractHarness) -> None:
    settle(world, NORTH, "suspended")
    for to in (NORTH, STUDY):
        assert world.refused(WEST, paying(WEST, part(to, 1))) == "accounts.no_account"


def test_refunds_to_an_ended_programme_can_only_go_to_its_institution(world: ContractHarness) -> None:
    world.ok(NORTH, paying(NORTH, part(STUDY, 100_00)))
    world.ok(NORTH, cases.holding(source=STUDY, until_ms=world.time_ms + 100 * DAY_MS))
    world.time_ms += 91 * DAY_MS
    assert world.refused(NORTH, cases.holding("more", source=STUDY)) == "accounts.programme_over"
    world.ok(SOUTH, cases.releasing())
    assert world.refused(NORTH, paying(STUDY, part(SOUTH, 100_00))) == "accounts.programme_over"
    world.ok(NORTH, paying(STUDY, part(NORTH, 100_00)))
    assert balance(world, NORTH.id) == 1_000_00


def test_only_the_named_relayer_can_redeem_a_whole_voucher_and_no_replay_marker_remains(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, cases.giving())
    taking = cases.handing_in(world)
    assert world.refused(NORTH, taking) == "carried.other_carrier"
    world.ok(SOUTH, taking)
    (entry,) = booked(world)
    assert (entry.holder, entry.other, entry.after - entry.before) == (SOUTH.id, NORTH.id, 40_00)
    assert not [key for key in world.state.values if key.startswith(carried.USED.prefix)]


def test_a_partial_redemption_cannot_be_replayed(world: ContractHarness) -> None:
    world.ok(NORTH, cases.giving())
    taking = cases.handing_in(world, 15_00)
    world.ok(SOUTH, taking)
    assert world.refused(SOUTH, taking) == "carried.used_already"
    assert contract.HOLDS.get(world.state, some("voucher")).amount == 25_00


def test_a_partial_redemption_cannot_be_replayed_even_if_enough_remains(world: ContractHarness) -> None:
    world.ok(NORTH, cases.giving(amount=80_00))
    taking = cases.handing_in(world, 40_00)
    world.ok(SOUTH, taking)
    assert world.refused(SOUTH, taking) == "carried.used_already"
    assert contract.HOLDS.get(world.state, some("voucher")).amount == 40_00


def test_every_hold_event_names_the_payer_the_receiver_and_the_hold(world: ContractHarness) -> None:
    for who, body in ((NORTH, cases.holding()), (NORTH, cases.taking(60_00)), (SOUTH, cases.releasing())):
        world.ok(who, body)
        assert {frozenset(one.subjects) for one in world.events} == {
            frozenset((NORTH.id, SOUTH.id, some("hold")))
        }


def test_the_number_of_currencies_per_issuer_is_limited(world: ContractHarness) -> None:
    codes = [f"X{one}{other}" for one in "ABCD" for other in "EFGH"]
    for code in codes[: contract.CODES_MAX - 1]:
        world.ok(WEST, cases.opening(code))
    assert world.refused(WEST, cases.opening("ZZZ")) == "accounts.too_many"
    world.ok(WEST, cases.opening(limit=MUCH + 1))
    listed = contract.LISTED.get(world.state).listed
    assert contract.currency_of(listed[0].issuer, listed[0].code) == USD
    assert len(listed) == contract.CODES_MAX


@pytest.mark.parametrize(
    ("early_ms", "taken", "back"), [(1, "ok", "accounts.hold_stands"), (0, "accounts.hold_over", "ok")]
)
def test_a_hold_becomes_refundable_exactly_at_its_expiry(
    world: ContractHarness, early_ms: int, taken: str, back: str
) -> None:
    end = world.time_ms + 14 * DAY_MS
    world.ok(NORTH, cases.holding(until_ms=end))
    for body, code in ((cases.taking(60_00), taken), (cases.releasing(), back)):
        world.time_ms = end - w.STEP_MS - early_ms
        assert world.leaf(NORTH, body).code == code


def test_an_institution_cannot_later_add_itself_as_an_acceptor_of_its_rewards(world: ContractHarness) -> None:
    """Else it earned all of a fund by people whom it made up, and spent it at its own desk."""
    world.ok(NORTH, cases.binding())
    assert world.refused(NORTH, cases.binding(places=[SOUTH.id, NORTH.id])) == "accounts.promised"
    world.ok(NORTH, cases.binding(places=[SOUTH.id, WEST.id]))
    open_about_it = cases.binding(name="Our own patients", places=[NORTH.id])
    world.ok(NORTH, open_about_it)
    world.ok(NORTH, open_about_it)


def test_refunding_or_waiving_reserved_money_removes_the_attestation_that_it_is_reserved(
    world: ContractHarness,
) -> None:
    """And it can be set aside for the same thing again."""
    held = cases.holding(rule="fact", fact=cases.awaiting())
    about = pledge(USD, SOUTH.id, held.amount, cases.KEPT.name, some("filling"), held.until_ms)
    world.ok(NORTH, held)
    assert PLEDGED.stands(world.state, world.time_ms, NORTH.id, about)
    world.ok(SOUTH, cases.releasing())
    assert not PLEDGED.stands(world.state, world.time_ms, NORTH.id, about)
    world.ok(NORTH, held)
    world.ok(*cases.GIVEN)
    waits = cases.pledging(world)
    about = pledge(USD, SOUTH.id, waits.amount, cases.KEPT.name, some("filling"), waits.until_ms)
    world.ok(SOUTH, waits)
    assert PLEDGED.stands(world.state, world.time_ms, SOUTH.id, about)
    world.ok(SOUTH, cases.waiving())
    assert not PLEDGED.stands(world.state, world.time_ms, SOUTH.id, about)
    world.ok(SOUTH, cases.pledging(world, until_ms=waits.until_ms))
