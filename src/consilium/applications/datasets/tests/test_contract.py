"""What the ledger decides of a sale, where somebody would rather have it otherwise."""

from __future__ import annotations

from consilium.applications.datasets import contract
from consilium.applications.datasets.tests import cases
from consilium.applications.datasets.tests.cases import FILE, FREE, NORTH, ORDER, OTHER_FILE, SOUTH, WEST
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.contracts import Actor, ContractHarness, some


def lived(*steps) -> ContractHarness:
    return go(ContractHarness().populate(), *steps)


def go(world: ContractHarness, *steps) -> ContractHarness:
    for who, body in steps:
        world.ok(who, body(world) if callable(body) else body)
    return world


def test_a_chosen_order_id_cannot_release_the_escrow_of_another_order() -> None:
    """An institution that looks at the visas chooses the order's id. It must not be able to choose one for which it has
    the fact of an order of its own."""

    def facts_of(order: bytes) -> set[tuple[str, bytes]]:
        return {(one.fact.name, one.subject) for one in contract.parts_of(order, NORTH.id, cases.offering())}

    assert facts_of(ORDER).isdisjoint(facts_of(contract.people_of(ORDER)))


def test_the_next_delivery_is_allowed_once_the_dispute_period_passes_without_a_response() -> None:
    world = lived(*cases.READY, (SOUTH, cases.ordering(deliveries=2)), (NORTH, cases.delivering()))
    second = cases.delivering(content=OTHER_FILE)
    assert world.refused(NORTH, second) == "datasets.not_possible"  # the buyer can still dispute the first
    world.time_ms += contract.QUIET_MS
    go(world, (NORTH, second))
    assert world.refused(NORTH, contract.Earn(ORDER)) == "datasets.not_possible"
    world.time_ms += contract.QUIET_MS
    assert world.refused(NORTH, cases.delivering(content=some("third", 32))) == "datasets.not_possible"
    go(world, (NORTH, contract.Earn(ORDER)))


def test_an_offer_with_a_buyers_id_does_not_fill_that_buyers_order_list() -> None:
    """An offer's id is its maker's to choose, and so could be an institution's."""
    world = lived(*cases.published(WEST), *cases.READY)
    trap = cases.offering(who=WEST, offer=SOUTH.id, checkers=[WEST.id], **FREE)
    go(world, (WEST, trap))
    said = cases.word(world, "trap", checker=WEST, buyer=WEST, offer=SOUTH.id)
    until_ms = world.time_ms + 14 * DAY_MS
    world.leaf(WEST, contract.Order(SOUTH.id, cases.asking(), said, 0, 1, until_ms))
    assert contract.STANDING.current(world.state, world.time_ms, SOUTH.id)
    assert not contract.PLACED.current(world.state, world.time_ms, SOUTH.id)


def test_each_disease_hierarchy_lookup_is_charged() -> None:
    """Whose ontology it is decides how many there are."""

    world = lived(*cases.published(), (NORTH, cases.offering(cases.ABOUT_CANCER)))
    go(world, *((NORTH, cases.placing(f"MONDO:{one}", f"MONDO:{one + 1}")) for one in range(40)))
    offered = contract.offer_of(world.state, cases.OFFER, world.time_ms)
    paid: list[int] = []
    contract.evaluate_request(world.state, offered, cases.asking(diseases=["MONDO:0"]), [], paid.append)
    assert sum(paid) >= 40 * contract.DISEASE_WEIGHT


def test_a_provider_cannot_rate_its_own_dataset() -> None:
    world = lived(*cases.published(), (NORTH, cases.offering(**FREE)))
    go(
        world,
        (NORTH, cases.ordering(who=NORTH, price=0, waits=False)),
        (NORTH, cases.delivering(content=FILE)),
    )
    assert world.refused(NORTH, contract.Rate(cases.OFFER, 5)) == "datasets.not_had"


def test_a_buyer_that_has_filled_an_offer_cannot_fill_a_second_one() -> None:
    second_offer = some("second offer")
    world = lived(*cases.published(), (NORTH, cases.offering(**FREE)))
    go(world, (NORTH, cases.offering(offer=second_offer, **FREE)))

    def order(buyer: Actor, offer_id: bytes, label: str) -> str:
        attestation = cases.word(world, label, buyer=buyer, offer=offer_id)
        until_ms = world.time_ms + 14 * DAY_MS
        return world.leaf(buyer, contract.Order(offer_id, cases.asking(), attestation, 0, 1, until_ms)).code

    assert {order(SOUTH, cases.OFFER, f"order {number}") for number in range(contract.ORDERS_MAX)} == {"ok"}
    assert order(WEST, cases.OFFER, "blocked") == "datasets.too_many"
    assert order(SOUTH, second_offer, "one more") == "datasets.too_many"
    assert order(WEST, second_offer, "free") == "ok"
