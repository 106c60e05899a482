"""Published documents: every version for good, by its publisher alone, and the same bytes for everybody."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.contracts.network import documents
from consilium.contracts.network.documents import PIECE_BYTES, Supply, Withdraw
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, Actor, ContractHarness

LONGEST = bytes(range(250)) * PIECE_BYTES


def pieces_of(published: documents.Publish, content: bytes) -> list[codec.Wire]:
    return [Supply(published.document, number, one) for number, one in enumerate(documents.cut(content))]


def publish(world: ContractHarness, who: Actor, content: bytes, **named: Any) -> str:
    """In one transaction, which is refused as a whole; returns its code."""
    published = w.publishing(who, content, **named)
    return world.leaf(who, *pieces_of(published, content), published).code


def read(world: ContractHarness, document: bytes) -> bytes:
    """As a node that serves it."""
    about = documents.served(world.state, document)
    places = documents.places(about.publisher, document, about.size)
    return b"".join(documents.piece(world.state, place) for place in places)


Named = tuple[str, str, int, bytes]
"""Publisher, name, version, content."""


class Twin:
    """What the contract keeps, in two dictionaries that are searched from end to end."""

    def __init__(self) -> None:
        self.published: dict[Named, bool] = {}
        """Whether it stands."""
        self.pieces: dict[tuple[str, Named], bytes] = {}
        """By who supplied them."""

    def supply(self, who: str, named: Named) -> str:
        if named in self.published:
            return "documents.published_already"
        self.pieces[who, named] = named[3]
        return "ok"

    def publish(self, named: Named) -> str:
        if named in self.published:
            return "documents.published_already"
        if named[2] <= max((one[2] for one in self.published if one[:2] == named[:2]), default=0):
            return "documents.not_newer"
        self.pieces[named[0], named] = named[3]
        self.published[named] = True
        return "ok"

    def withdraw(self, who: str, named: Named) -> str:
        if self.pieces.pop((who, named), None) is None:
            return "documents.unknown"
        if who == named[0] and named in self.published:
            self.published[named] = False
        return "ok"


FEW = (
    (NORTH, "rules", 1, b"a"),
    (NORTH, "rules", 1, b"bc"),
    (NORTH, "rules", 3, b"a"),
    (NORTH, "forms", 2, b"a"),
    (SOUTH, "rules", 1, b"a"),
)
"""So few that steps meet."""
steps = st.lists(
    st.tuples(
        st.sampled_from(("publish", "supply", "withdraw")),
        st.sampled_from((NORTH, SOUTH)),
        st.sampled_from(FEW),
    ),
    max_size=20,
)


@settings(max_examples=100)
@given(steps)
def test_the_documents_contract_matches_a_dictionary_model(
    todo: list[tuple[str, Actor, tuple[Actor, str, int, bytes]]],
) -> None:
    world, twin = ContractHarness(), Twin()
    for act, who, (whose, name, version, content) in todo:
        digest = w.publishing(whose, content, name, version).document
        named = whose.name, name, version, content
        if act == "publish":
            done = publish(world, whose, content, name=name, version=version)
            assert done == twin.publish(named)
        elif act == "supply":
            assert world.leaf(who, Supply(digest, 0, content)).code == twin.supply(who.name, named)
        else:
            assert world.leaf(who, Withdraw(digest)).code == twin.withdraw(who.name, named)
    for (by, name, version, content), stands in twin.published.items():
        owner = NORTH if by == NORTH.name else SOUTH
        digest = w.publishing(owner, content, name, version).document
        if stands:
            assert read(world, digest) == content
        else:
            with pytest.raises(Refused, match=r"documents\.withdrawn"):
                read(world, digest)
    for owner in (NORTH, SOUTH):
        mine = [one for one in twin.published if one[0] == owner.name]
        newest = documents.newest_of(world.state, owner.id)
        assert {one.name: documents.about(world.state, one.document).version for one in newest} == {
            name: max(one[2] for one in mine if one[1] == name) for _, name, _, _ in mine
        }
        shelf = documents.SHELVES.get(world.state, owner.id)
        held = sum(len(piece) for (who, _), piece in twin.pieces.items() if who == owner.name)
        assert (0 if shelf is None else shelf.held) == held


def test_supplying_pieces_does_not_allow_withdrawing_another_publishers_document() -> None:
    world = ContractHarness()
    published = w.publishing(NORTH, b"one")
    world.ok(SOUTH, Supply(published.document, 0, b"one"))
    assert publish(world, NORTH, b"one") == "ok"
    world.ok(SOUTH, Withdraw(published.document))
    assert read(world, published.document) == b"one"


def test_the_largest_document_can_be_uploaded_across_several_transactions() -> None:
    world = ContractHarness()
    published = w.publishing(NORTH, LONGEST)
    supplies = pieces_of(published, LONGEST)
    assert (len(LONGEST), len(supplies)) == (documents.DOCUMENT_BYTES_MAX, documents.PIECES_MAX)
    assert max(len(codec.encode(one)) for one in supplies) <= OPERATION_BODY_BYTES_MAX
    *before, last = (supplies[at : at + 8] for at in range(0, len(supplies), 8))
    for some in before:
        world.ok(NORTH, *some)
    assert world.refused(NORTH, published) == "documents.other_bytes"
    world.ok(NORTH, *last, published)
    about = documents.about(world.state, published.document)
    assert (about.publisher, about.published_ms) == (NORTH.id, world.time_ms)
    assert read(world, published.document) == LONGEST
    world.ok(NORTH, Withdraw(published.document))
    assert all(documents.PIECES.prefix != key[:1] for key in world.state.values)


def test_a_new_version_references_the_previous_one() -> None:
    world = ContractHarness()
    assert publish(world, NORTH, b"one") == "ok"
    assert publish(world, NORTH, b"two", version=20_260_101) == "ok"
    (newest,) = documents.newest_of(world.state, NORTH.id)
    assert newest.document == w.publishing(NORTH, b"two", version=20_260_101).document
    assert documents.about(world.state, newest.document).replaces == w.publishing(NORTH, b"one").document
    assert documents.publishers(world.state) == [NORTH.id]


def test_a_published_document_is_immutable() -> None:
    world = ContractHarness()
    assert publish(world, NORTH, b"one") == "ok"
    digest = w.publishing(NORTH, b"one").document
    assert world.refused(NORTH, Supply(digest, 0, b"two")) == "documents.published_already"
    world.ok(NORTH, Withdraw(digest))
    assert world.refused(NORTH, Supply(digest, 0, b"one")) == "documents.published_already"
    assert publish(world, NORTH, b"two") == "documents.not_newer"
    assert all(documents.PIECES.prefix != key[:1] for key in world.state.values)


def test_an_institution_cannot_publish_as_another_institution() -> None:
    world = ContractHarness()
    norths = w.publishing(NORTH, b"one")
    world.ok(SOUTH, Supply(norths.document, 0, b"one"))
    assert world.refused(SOUTH, norths) == "documents.other_bytes"
    assert publish(world, NORTH, b"one") == "ok"
    assert publish(world, SOUTH, b"one") == "ok"


def test_a_document_that_an_application_depends_on_cannot_be_withdrawn() -> None:
    """As `documents.keep` leaves it, which applications call."""
    world = ContractHarness()
    assert publish(world, NORTH, b"one") == "ok"
    document = w.publishing(NORTH, b"one").document
    world.state.values[documents.KEPT.key(document)] = codec.encode(documents.Kept(world.time_ms))
    assert world.refused(NORTH, Withdraw(document)) == "documents.kept"
    assert read(world, document) == b"one"


def test_only_institutions_can_publish_documents() -> None:
    world = ContractHarness().populate()
    assert publish(world, DORA, b"one") == "identity.not_an_institution"


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "Ada Lovelace"},
        {"name": ""},
        {"name": "a\n"},
        {"version": 0},
        {"size": 0},
        {"media_type": "text/html"},
    ],
)
def test_invalid_names_and_media_types_are_rejected(changes: dict[str, Any]) -> None:
    world = ContractHarness()
    assert (
        world.refused(NORTH, msgspec.structs.replace(w.publishing(NORTH, b"one"), **changes))
        == "codec.malformed"
    )


def test_an_institutions_document_storage_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(documents, "HELD_BYTES_MAX", PIECE_BYTES + 1)
    monkeypatch.setattr(documents, "NAMES_MAX", 2)
    world = ContractHarness()
    assert publish(world, NORTH, bytes(PIECE_BYTES)) == "ok"
    assert publish(world, NORTH, b"12", name="second") == "documents.too_many"
    assert publish(world, NORTH, b"1", name="second") == "ok"
    world.ok(NORTH, Withdraw(w.publishing(NORTH, bytes(PIECE_BYTES)).document))
    assert publish(world, NORTH, b"1", name="third") == "documents.too_many"
    assert publish(world, NORTH, b"12", name="second", version=2) == "ok"


def test_the_number_of_publishers_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(documents, "PUBLISHERS_MAX", 1)
    world = ContractHarness()
    assert publish(world, NORTH, b"one") == "ok"
    assert publish(world, SOUTH, b"one") == "documents.too_many"
    assert publish(world, NORTH, b"one", name="second") == "ok"


def test_the_digest_matches_the_documented_construction() -> None:
    content, head = b"One rule.", msgspec.msgpack.encode([NORTH.id, "rules", 300, "text/plain"])
    by_hand = hashlib.sha256(b"\x14consilium/document/1\x00" + head + content).digest()
    assert documents.document_digest(NORTH.id, "rules", 300, "text/plain", content) == by_hand


def test_documents_are_available_from_protocol_version_3() -> None:
    named = {spec.name for spec in documents.CONTRACT.operations}
    for version, contracts in SHARED.items():
        assert named & {*Registry(contracts).operations} == (named if version >= 3 else set())
