"""Packs have one holder each, whatever is tried, and little room in state."""

from __future__ import annotations

import random
from collections import Counter

import msgspec
import pytest

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs, version_2, version_3
from consilium.applications.supply.contract.packs import Party, Span
from consilium.applications.supply.tests import cases
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.contracts.registry import CONTRACTS, Registry, operation
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness, some

LOT = some("lot")
TRADERS = (NORTH, SOUTH, WEST)
NOBODYS = (b"", b"", None)


@pytest.fixture
def world() -> ContractHarness:
    made = ContractHarness()
    made.ok(*cases.ACCREDITED)
    return made


def whose(world: ContractHarness, count: int) -> list[Party | None]:
    return [packs.party_of(world.state, LOT, place) for place in range(count)]


def size(world: ContractHarness) -> int:
    """Of a lot's chunks, with their keys."""
    prefix = packs.CHUNKS.prefix
    return sum(len(key) + len(value) for key, value in world.state.values.items() if key.startswith(prefix))


@pytest.mark.parametrize("seed", range(6))
def test_random_operations_leave_each_pack_with_the_holder_that_a_model_predicts(
    world: ContractHarness, seed: int
) -> None:
    """Against the plainest bookkeeping there is: a dictionary."""
    chance, count = random.Random(seed), 500
    world.ok(NORTH, cases.making(count))
    known = dict.fromkeys(range(count), (NORTH.id, "held"))
    shipments: dict[bytes, tuple[bytes, bytes, Span | None]] = {}
    done = Counter[str]()
    for number in range(300):
        who = chance.choice(TRADERS)
        first = chance.randrange(count)
        span = Span(first, chance.choice((1, 1, 2, 48, 240)))
        running, (sender, receiver, sent) = chance.choice(list(shipments.items()) or [(bytes(16), NOBODYS)])
        if sent is not None and chance.random() < 0.5:
            who, span = chance.choice(TRADERS), sent
        goods = [contract.Goods(LOT, span.count, [span])]
        places = range(span.first, span.first + span.count)
        shipment = some(f"{seed}/{number}")
        to = chance.choice([one for one in TRADERS if one != who])
        bodies = {
            "send": (
                contract.Send(shipment, to.id, False, goods, None),
                (who.id, "held"),
                (shipment, "sent"),
            ),
            "receive": (contract.Receive(running, goods), (running, "sent"), (who.id, "held")),
            "call_off": (contract.CallOff(running, goods), (running, "sent"), (who.id, "held")),
            "sell": (contract.Sell(goods), (who.id, "held"), (who.id, "sold")),
            "reverse": (contract.Reverse(goods), (who.id, "sold"), (who.id, "held")),
        }
        act = chance.choice(list(bodies))
        if act == "sell" and span.count > 2:
            continue  # or nothing is left to trade with
        body, before, after = bodies[act]
        may = places.stop <= count and all(known[place] == before for place in places)
        may = may and {"receive": who.id == receiver, "call_off": who.id == sender}.get(act, True)
        assert (world.leaf(who, body).code == "ok") == may, (act, number)
        if may:
            done[act] += 1
            known |= dict.fromkeys(places, after)
            if act == "send":
                shipments[shipment] = (who.id, to.id, span)
    assert [one and (one.who, one.state) for one in whose(world, count)] == list(known.values())
    assert {"send", "receive", "sell"} <= set(done)


def test_whole_cases_need_less_than_half_a_byte_of_state_per_pack(world: ContractHarness) -> None:
    world.ok(NORTH, cases.making(9_600))
    for case in range(0, 200, 2):
        world.ok(NORTH, cases.sending(cases.packs(48 * case, 48), shipment=f"case {case}"))
        world.ok(SOUTH, cases.receiving(cases.packs(48 * case, 48), shipment=f"case {case}"))
    assert size(world) < 9_600 * 0.5


def test_individually_sold_packs_need_one_byte_of_state_each_plus_their_holders(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, cases.making(2_400))
    for first in range(0, 2_400, 240):
        spans = [Span(place, 1) for place in range(first, first + 240, 2)]
        world.ok(NORTH, contract.Sell([contract.Goods(LOT, len(spans), spans)]))
    parties = sum(len(set(packs.parties(world.state, LOT, number))) for number in range(10))
    assert parties == 20
    assert size(world) <= 2_400 + parties * 48
    assert whose(world, 3)[1] == Party(NORTH.id, "held")


def test_the_execution_cost_grows_with_the_number_of_holders(world: ContractHarness) -> None:
    """Whoever sends packs one by one makes them longer, for all nodes."""
    world.ok(NORTH, cases.making(240))
    world.ok(*cases.COUNTED)
    goods = [cases.packs(239), cases.some_of(1)]
    before = charged(world, goods)
    for number in range(200):
        sent = cases.sending(cases.packs(number), cases.some_of(1), shipment=f"{number}")
        world.ok(NORTH, sent)
    assert charged(world, goods) >= before + 200 * packs.PARTY_WEIGHT


def charged(world: ContractHarness, goods: list[contract.Goods]) -> int:
    """What a sale of these weighs beside its size."""
    context = OperationContext(
        state=Overlay(world.state),
        height=1,
        time_ms=world.time_ms,
        chain_id=bytes(32),
        sender=NORTH.id,
        key=bytes(32),
        transaction=bytes(32),
    )
    Registry((*CONTRACTS, contract.CONTRACT)).run(operation("supply.sell", contract.Sell(goods)), context)
    return context.weight


def test_a_large_expired_lot_is_cleared_in_several_operations(world: ContractHarness) -> None:
    world.ok(NORTH, cases.making(240 * contract.CLEARED_CHUNKS + 1))
    world.time_ms = cases.LAST_MS
    world.ok(SOUTH, contract.Clear([LOT], [], []))
    assert contract.LOTS.get(world.state, LOT) is not None
    world.ok(SOUTH, contract.Clear([LOT], [], []))
    assert contract.LOTS.get(world.state, LOT) is None
    assert size(world) == 0


def test_a_recall_also_blocks_lots_made_from_the_recalled_lot(world: ContractHarness) -> None:
    world.ok(NORTH, cases.making())
    world.ok(NORTH, cases.making(5, "bottles", made_of=[LOT]))
    world.ok(NORTH, cases.making(5, "halves", made_of=[some("bottles")]))
    world.ok(NORTH, cases.recalling())
    for lot in ("lot", "bottles", "halves"):
        assert world.refused(NORTH, contract.Sell([cases.packs(0, lot=lot)])) == "supply.recalled"


def test_a_derived_lot_stays_blocked_after_its_recalled_source_lot_expires(world: ContractHarness) -> None:
    """Anybody may clear a lot after its last day."""
    sale = contract.Sell([cases.packs(0, lot="bottles")])
    world.ok(NORTH, cases.making())
    longer_ms = cases.LAST_MS + 300 * DAY_MS
    world.ok(NORTH, cases.making(5, "bottles", made_of=[LOT], until_ms=longer_ms))
    world.ok(NORTH, cases.recalling())
    world.time_ms = cases.LAST_MS
    world.ok(SOUTH, contract.Clear([LOT], [], []))
    assert size(world) < 200  # the bottles alone
    assert world.refused(NORTH, sale) == "supply.recalled"
    assert world.refused(SOUTH, contract.Clear([LOT], [], [])) == "supply.nothing_to_clear"
    assert world.refused(SOUTH, contract.Answer(LOT, 1, 0)) == "supply.unknown"
    world.ok(NORTH, contract.Lift(LOT))
    world.ok(SOUTH, contract.Clear([LOT], [], []))
    assert contract.LOTS.get(world.state, LOT) is None
    world.ok(NORTH, sale)


def test_a_return_of_expired_goods_cannot_be_cleared_while_in_transit(world: ContractHarness) -> None:
    world.ok(NORTH, cases.making())
    world.ok(NORTH, cases.sending(cases.packs(0, 5)))
    world.ok(SOUTH, cases.receiving(cases.packs(0, 5)))
    world.time_ms = cases.LAST_MS
    world.ok(SOUTH, cases.sending(cases.packs(0, 5), to=NORTH, shipment="back", back=True))
    assert world.refused(WEST, contract.Clear([], [], [some("back")])) == "supply.nothing_to_clear"
    world.ok(NORTH, cases.receiving(cases.packs(0, 5), shipment="back"))


@pytest.mark.parametrize("suspended", [NORTH, SOUTH])
def test_goods_in_transit_can_be_claimed_by_the_party_that_is_not_suspended(
    world: ContractHarness, suspended: Actor
) -> None:
    world.ok(NORTH, cases.making())
    world.ok(NORTH, cases.sending(cases.packs(0, 5)))
    known = identity.IDENTITIES.get(world.state, suspended.id)
    assert known is not None
    key = identity.IDENTITIES.key(suspended.id)
    world.state.values[key] = codec.encode(msgspec.structs.replace(known, status="suspended"))
    acts = {
        NORTH: contract.CallOff(some("shipment"), [cases.packs(0, 5)]),
        SOUTH: cases.receiving(cases.packs(0, 5)),
    }
    other = SOUTH if suspended is NORTH else NORTH
    assert world.refused(WEST, cases.sending(cases.packs(9), to=suspended)) == "supply.not_an_institution"
    world.ok(other, acts[other])
    assert whose(world, 1) == [Party(other.id, "held")]


def test_in_version_2_manufacturers_cannot_use_the_recall_capacity_reserved_for_regulators(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contract, "RECALLS_OF_MAKERS_MAX", 2)
    world.registry = Registry((*CONTRACTS, version_2.CONTRACT))
    for name in ("a", "b", "c"):
        world.ok(SOUTH, cases.making(1, name, prefix=None))
    for name in ("a", "b"):
        world.ok(SOUTH, cases.recalling(name))
    assert world.refused(SOUTH, cases.recalling("c")) == "supply.too_many_recalls"
    world.ok(WEST, cases.recalling("c"))


def test_each_manufacturer_has_its_own_allowance_of_recalls(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contract, "RECALLS_OF_MAKERS_MAX", 1)
    monkeypatch.setattr(contract, "RECALLS_MAX", 2)
    for name in "abcde":
        world.ok(SOUTH, cases.making(1, name, prefix=None))
    world.ok(NORTH, cases.making(1, "north's", prefix=None))
    for name in "abc":
        world.ok(SOUTH, cases.recalling(name))
    assert world.refused(SOUTH, cases.recalling("d")) == "supply.too_many_recalls"
    assert world.refused(NORTH, cases.recalling("d")) == "supply.not_the_maker"
    world.ok(NORTH, cases.recalling("north's"))
    assert world.refused(NORTH, contract.Sell([cases.packs(0, lot="north's")])) == "supply.recalled"
    world.ok(SOUTH, contract.Lift(some("b")))
    world.ok(SOUTH, cases.recalling("d"))
    # Earlier clients read only the shared list, so a regulator's recall still enters it.
    world.ok(WEST, cases.recalling("e"))
    assert contract.RECALLS.get(world.state, contract.month_key(world.time_ms)).lots == [some("a"), some("e")]


def test_one_manufacturer_cannot_fill_the_list_that_earlier_clients_read(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contract, "RECALLS_OF_MAKERS_MAX", 4)
    monkeypatch.setattr(version_3, "SHARED_PER_MAKER_MAX", 2)
    for name in "abcde":
        world.ok(SOUTH, cases.making(1, name, prefix=None))
    world.ok(NORTH, cases.making(1, "north's", prefix=None))
    for name in "abcd":
        world.ok(SOUTH, cases.recalling(name))
    world.ok(NORTH, cases.recalling("north's"))
    world.ok(SOUTH, contract.Lift(some("a")))
    world.ok(SOUTH, cases.recalling("e"))
    month = contract.month_key(world.time_ms)
    assert contract.RECALLS.get(world.state, month).lots == [some("b"), some("north's"), some("e")]
    assert version_3.OWN_RECALLS.get(world.state, month + SOUTH.id).lots == [some("c"), some("d")]


def test_a_holder_cannot_sell_or_ship_more_than_its_quantity(world: ContractHarness) -> None:
    world.ok(*cases.COUNTED)
    world.ok(NORTH, cases.sending(cases.some_of(600)))
    world.ok(SOUTH, cases.receiving(cases.some_of(600)))
    world.ok(SOUTH, contract.Sell([cases.some_of(450)]))
    assert world.refused(SOUTH, contract.Sell([cases.some_of(200)])) == "supply.more_than_there"
    world.ok(SOUTH, contract.Sell([cases.some_of(150)]))
    assert world.refused(NORTH, cases.sending(cases.some_of(500), shipment="b")) == "supply.more_than_there"
    left = [one for page in range(packs.PAGES) for one in packs.holdings(world.state, some("vials"), page)]
    assert {(one.party.who, one.party.state): one.count for one in left} == {
        (NORTH.id, "held"): 400,
        (SOUTH.id, "sold"): 600,
    }


def test_packs_that_are_scanned_when_they_are_sold_are_sold_once(world: ContractHarness) -> None:
    world.ok(*cases.SCANNED_WHEN_SOLD)
    world.ok(NORTH, cases.sending(cases.some_of(10, "tablets")))
    world.ok(SOUTH, cases.receiving(cases.some_of(10, "tablets")))
    world.ok(SOUTH, contract.Sell([cases.packs(7, lot="tablets")]))
    assert world.refused(NORTH, contract.Sell([cases.packs(7, lot="tablets")])) == "supply.sold_already"
    assert world.refused(WEST, contract.Sell([cases.packs(8, lot="tablets")])) == "supply.more_than_there"
    world.ok(SOUTH, contract.Reverse([cases.packs(7, lot="tablets")]))
    world.ok(NORTH, contract.Sell([cases.packs(7, lot="tablets")]))
