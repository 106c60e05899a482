"""Documents are in force once a quorum of the validators' institutions wants them, until it wants something else."""

from __future__ import annotations

import pytest

from consilium.contracts.network import adoption
from consilium.contracts.network.adoption import Adopt, Counted
from consilium.contracts.network.documents import Supply, Withdraw
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, WEST, Actor, ContractHarness

NAME = "prescription.de"


@pytest.fixture
def world() -> ContractHarness:
    """Four validators, of which three are a quorum: north and south run one each, west runs two."""
    found = ContractHarness().populate()
    run = {"north": NORTH, "south": SOUTH, "west": WEST, "west again": WEST}
    validators = [Validator(w.actor(f"validator of {name}").key.public, who.id) for name, who in run.items()]
    found.validators = ValidatorSet(sorted(validators, key=lambda one: one.key))
    return found


def published(world: ContractHarness, content: bytes, who: Actor = SOUTH) -> bytes:
    document = w.publishing(who, content, name=f"rules-{len(content)}")
    world.ok(who, Supply(document.document, 0, content), document)
    return document.document


def want(world: ContractHarness, document: bytes | None, *institutions: Actor, name: str = NAME) -> Counted:
    """What the last of them is told."""
    leaves = [world.leaf(who, Adopt(name, document)) for who in institutions]
    assert {leaf.code for leaf in leaves} == {"ok"}
    return codec.decode(leaves[-1].results[0], Counted, 1_000)


def in_force(world: ContractHarness) -> dict[str, bytes]:
    return {one.name: one.document for one in adoption.in_force(world.state)}


def test_adopting_a_document_needs_a_quorum(world: ContractHarness) -> None:
    first = published(world, b"1")
    assert want(world, first, NORTH, SOUTH, SOUTH) == Counted(NAME, first, 2, 3)
    assert in_force(world) == {}
    assert want(world, first, WEST) == Counted(NAME, first, 4, 3)
    assert in_force(world) == {NAME: first}
    (adopted,) = adoption.in_force(world.state)
    assert adopted.since_ms == world.time_ms


def test_a_document_stays_adopted_until_a_quorum_votes_otherwise(world: ContractHarness) -> None:
    first, second = published(world, b"1"), published(world, b"22")
    want(world, first, NORTH, SOUTH, WEST)
    want(world, second, NORTH)
    want(world, None, WEST)
    assert in_force(world) == {NAME: first}
    want(world, second, WEST)
    assert in_force(world) == {NAME: second}
    want(world, None, NORTH, SOUTH)
    assert in_force(world) == {NAME: second}
    want(world, None, WEST)
    assert in_force(world) == {}


def test_voting_for_no_document_withdraws_the_vote_if_none_is_adopted(world: ContractHarness) -> None:
    want(world, published(world, b"1"), NORTH)
    want(world, None, NORTH)
    assert adoption.wanted_by(world.state, NORTH.id) == []


def test_documents_are_adopted_per_name_and_listed_in_name_order(world: ContractHarness) -> None:
    first, second = published(world, b"1"), published(world, b"22")
    want(world, first, NORTH, SOUTH, WEST, name="b")
    want(world, second, NORTH, SOUTH, WEST, name="a")
    assert list(in_force(world).items()) == [("a", second), ("b", first)]


def test_only_validator_institutions_can_vote_and_only_for_published_documents(
    world: ContractHarness,
) -> None:
    first = published(world, b"1")
    assert world.refused(DORA, Adopt(NAME, first)) == "governance.no_validator"
    assert world.refused(NORTH, Adopt(NAME, bytes(32))) == "documents.unknown"
    world.ok(SOUTH, Withdraw(first))
    assert world.refused(NORTH, Adopt(NAME, first)) == "documents.withdrawn"


def test_the_number_of_adoption_votes_per_institution_is_limited(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(adoption, "WANTED_MAX", 1)
    first = published(world, b"1")
    want(world, first, NORTH)
    assert world.refused(NORTH, Adopt("other", first)) == "documents.too_many"
    want(world, first, SOUTH, name="other")
    want(world, None, NORTH)
    want(world, first, NORTH, name="other")


def test_the_number_of_adopted_documents_is_limited(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(adoption, "ADOPTED_MAX", 1)
    first = published(world, b"1")
    want(world, first, NORTH, SOUTH, WEST)
    want(world, first, NORTH, SOUTH, name="other")
    assert world.refused(WEST, Adopt("other", first)) == "documents.too_many"
    assert in_force(world) == {NAME: first}


def test_adoption_is_available_from_protocol_version_4() -> None:
    for version, contracts in SHARED.items():
        assert ("documents.adopt" in Registry(contracts).operations) == (version >= 4)
