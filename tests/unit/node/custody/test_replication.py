"""The replicator: gives only to those whose it is, takes only what the chain names, forgets only what nothing names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from types import SimpleNamespace

import pytest

from consilium.client.crypto.envelope import envelope_digest
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.node.custody import envelope_transfer, replication, verification
from consilium.node.custody.peer_messages import EnvelopePiece, EnvelopeRequest
from consilium.node.peers.messages import Kind
from consilium.storage import schema
from consilium.storage.chain import Place
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.private_data import PrivateDataEntry
from tests.unit.node.custody.replication_fixtures import (
    GRACE_MS,
    INSTITUTIONS,
    KEYS,
    NOW_MS,
    Chain,
    Node,
    rounds,
    sealed,
)

DAY_MS = 86_400_000


@pytest.fixture
def chain() -> Chain:
    return Chain()


@pytest.fixture
def nodes(chain: Chain) -> list[Node]:
    net: dict[bytes, Node] = {}
    return [Node(net, place, chain) for place in range(4)]


async def test_a_custodian_fetches_the_envelopes_of_newly_anchored_records_from_their_author(
    chain: Chain, nodes: list[Node]
) -> None:
    custodian, author, stranger = nodes[:3]
    small, large = sealed(1), sealed(2, 2_500_000)
    for number, envelope in ((1, small), (2, large)):
        author.put(envelope)
        chain.anchor(number, envelope)
    await rounds(author, custodian, stranger)
    assert custodian.vault.get(envelope_digest(small)) == small
    assert custodian.vault.get(envelope_digest(large)) == large
    assert custodian.asked == 1 + 3
    assert stranger.vault.totals().envelopes == stranger.asked == 0
    assert custodian.index.record_of(envelope_digest(small)) == (1).to_bytes(16, "big")
    await rounds(custodian)
    assert custodian.asked == 4


async def test_a_node_that_has_not_caught_up_serves_no_envelopes(chain: Chain, nodes: list[Node]) -> None:
    custodian, author = nodes[:2]
    digest = author.put(sealed(1))
    chain.anchor(1, sealed(1))
    await rounds(custodian)
    assert custodian.replicator.missing == 1
    assert not custodian.vault.has(digest)
    await rounds(author, custodian)
    assert custodian.replicator.missing == 0
    assert custodian.vault.has(digest)


async def test_a_damaged_envelope_is_found_by_verification_and_fetched_again(
    chain: Chain, nodes: list[Node]
) -> None:
    custodian, author = nodes[:2]
    digest = author.put(sealed(1))
    chain.anchor(1, sealed(1))
    await rounds(author, custodian)
    key, raw = next(iter(custodian.store.iterate(schema.PIECE)))
    custodian.store.write([(key, raw[:-1] + bytes([raw[-1] ^ 1]))], sync=True)
    await rounds(custodian)
    assert custodian.vault.get(digest) == sealed(1)
    author.store.write([(schema.ENVELOPE + digest, b"damaged")], sync=True)
    await rounds(author)
    assert author.vault.get(digest) == sealed(1)


@pytest.mark.parametrize(
    "lie",
    [
        lambda piece: EnvelopePiece(
            piece.digest, piece.piece, piece.size, piece.data[:-1] + bytes([piece.data[-1] ^ 1])
        ),
        lambda piece: EnvelopePiece(piece.digest, piece.piece, piece.size, piece.data[:-1]),
        lambda piece: EnvelopePiece(piece.digest, piece.piece, 5, b"12345"),
        lambda piece: EnvelopePiece(piece.digest, piece.piece, 2**36, piece.data),
        lambda piece: EnvelopePiece(piece.digest, piece.piece, 0, b""),
    ],
)
async def test_a_holder_that_sends_wrong_bytes_is_penalised_and_nothing_is_stored(
    chain: Chain, nodes: list[Node], lie: Callable[[EnvelopePiece], EnvelopePiece]
) -> None:
    custodian, author = nodes[:2]
    author.put(sealed(1))
    digest = chain.anchor(1, sealed(1))
    author.tamper = lie
    await rounds(author, custodian)
    assert not custodian.vault.has(digest)
    assert [peer for peer, _ in custodian.faults] == [author.key]
    assert list(custodian.store.iterate(schema.PIECE)) == []
    author.tamper = lambda piece: piece
    await rounds(custodian)
    assert custodian.vault.has(digest)


async def test_an_unresponsive_holder_is_skipped(
    chain: Chain, nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(envelope_transfer, "PIECE_TIMEOUT_S", 0.01)
    custodian, author = nodes[:2]
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    author.silent = True
    await rounds(author, custodian)
    assert custodian.replicator.missing == 1
    assert custodian.faults == []


async def test_only_an_envelopes_holders_may_request_it(chain: Chain, nodes: list[Node]) -> None:
    author, stranger = nodes[1], nodes[2]
    digest = author.put(sealed(1))
    other = author.put(sealed(2))
    chain.anchor(1, sealed(1))
    await rounds(author)

    async def asks(peer: bytes, digest: bytes, record: int) -> None:
        request = EnvelopeRequest(digest, record.to_bytes(16, "big"), 0)
        await author.replicator.handle(peer, Kind.ENVELOPE_REQUEST, codec.encode(request))

    for peer, wanted, record in (
        (stranger.key, digest, 1),  # not a custodian
        (nodes[0].key, other, 1),  # another envelope under the custodian's own record
        (nodes[0].key, other, 2),  # not anchored
        (b"o" * 32, digest, 1),  # no validator
    ):
        with pytest.raises(PeerFault):
            await asks(peer, wanted, record)
    await asks(nodes[0].key, digest, 1)


async def test_an_erased_envelope_is_neither_served_nor_accepted(chain: Chain, nodes: list[Node]) -> None:
    custodian, author = nodes[:2]
    first, second = author.put(sealed(1)), author.put(sealed(2))
    chain.anchor(1, sealed(1))
    chain.anchor(2, sealed(2))
    author.vault.erase([first])
    custodian.vault.erase([second])
    await rounds(author, custodian)
    assert not custodian.vault.has(first)
    assert not custodian.vault.has(second)
    assert custodian.asked == 1
    with pytest.raises(Refused):
        custodian.put(sealed(2))


async def test_an_unanchored_envelope_is_deleted_after_the_grace_period(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    anchored, loose = author.put(sealed(1)), author.put(sealed(2))
    conditions = author.put(b"\x00\x00\x00\x05other sealed things have another form")
    letter = author.put(sealed(3))
    author.letters.add(bytes(32), PrivateDataEntry(letter, INSTITUTIONS[1], 1))
    chain.anchor(1, sealed(1))
    await rounds(author)
    assert author.vault.has(loose)
    chain.time_ms = author.now_ms = NOW_MS + replication.ANCHOR_LIFETIME_MS + 1
    await rounds(author)
    assert (author.vault.has(anchored), author.vault.has(loose)) == (True, False)
    assert author.vault.has(conditions)
    assert author.vault.has(letter)  # it goes with what names it, whatever form it has
    author.put(sealed(2))  # it was not erased: it may come again, with an anchor this time
    chain.anchor(2, sealed(2))
    chain.time_ms = author.now_ms = NOW_MS + DAY_MS
    await rounds(author)
    assert author.vault.has(loose)


@pytest.mark.parametrize(
    ("clock_ms", "block_time_ms"),
    [(DAY_MS, 0), (DAY_MS, GRACE_MS + 1), (VALIDITY_MAX_MS, VALIDITY_MAX_MS), (0, DAY_MS)],
    ids=["halted", "behind", "short grace period", "slow clock"],
)
async def test_an_envelope_stays_while_its_anchor_can_still_be_committed(
    chain: Chain, nodes: list[Node], clock_ms: int, block_time_ms: int
) -> None:
    author = nodes[1]
    digest = author.put(sealed(1))
    author.now_ms, chain.time_ms = NOW_MS + clock_ms, NOW_MS + block_time_ms
    await rounds(author)
    assert author.vault.has(digest)


async def test_an_envelope_stays_if_its_block_arrives_just_before_a_collection(
    chain: Chain, nodes: list[Node], monkeypatch
) -> None:
    author = nodes[1]
    digest = author.put(sealed(1))
    author.now_ms += DAY_MS

    async def commit_blocks():
        chain.anchor(1, sealed(1))
        chain.time_ms = author.now_ms

    monkeypatch.setattr(author.replicator.repair, "drain", commit_blocks)
    await author.replicator.round()
    assert (author.index.record_of(digest), author.vault.has(digest)) == (None, True)


async def test_storing_an_envelope_again_restarts_its_grace_period(chain: Chain, nodes: list[Node]) -> None:
    author = nodes[1]
    author.put(sealed(1))
    chain.time_ms = author.now_ms = NOW_MS + DAY_MS
    digest = author.put(sealed(1))
    await rounds(author)
    assert author.vault.has(digest)


async def test_the_replicator_resumes_following_the_chain_after_a_crash(
    chain: Chain, nodes: list[Node]
) -> None:
    author = nodes[1]
    for number in range(1, 6):
        author.put(sealed(number))
        chain.anchor(number, sealed(number))
    await rounds(author)
    crashed = AnchorIndex(author.store.crash())
    assert crashed.followed() in (Place(-1, -1), Place(5, 0))
    assert author.index.followed() == Place(5, 0)
    assert [record for _, record in sorted(author.index.anchored(b"", 10), key=lambda one: one[1])] == [
        number.to_bytes(16, "big") for number in range(1, 6)
    ]
    digests = [digest for digest, _ in author.index.anchored(b"", 3)]
    assert author.index.anchored(digests[-1], 10) == author.index.anchored(b"", 10)[3:]


async def test_malformed_peer_messages_are_refused_without_a_crash(chain: Chain, nodes: list[Node]) -> None:
    await rounds(nodes[1])
    for kind in replication.KINDS:
        for noise in (b"", b"\x00", b"\xff" * 90, codec.encode([1, 2, 3])):
            handled: Awaitable[None] = nodes[1].replicator.handle(KEYS[0], kind, noise)
            with pytest.raises(Refused):
                await handled
    unasked = EnvelopePiece(bytes(32), 0, 5, b"12345")
    await nodes[1].replicator.handle(KEYS[0], Kind.ENVELOPE_PIECE, codec.encode(unasked))


def test_block_time_alone_does_not_prove_catch_up_if_a_freshness_check_is_possible() -> None:
    node = Node({}, 0, Chain())
    node.replicator._tips.clear()
    much_later_ms = NOW_MS + 28_800_000
    assert node.replicator._is_current(3, much_later_ms)
    asked = SimpleNamespace(confirmed_height=None, may_be_confirmed=True)
    node.replicator._freshness = asked
    assert not node.replicator._is_current(3, much_later_ms)
    asked.confirmed_height = 4
    assert not node.replicator._is_current(3, much_later_ms)
    assert node.replicator._is_current(4, NOW_MS)


async def test_garbage_collection_finishes_a_pass_and_then_waits_for_the_next(
    chain: Chain, nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication, "COLLECT_DIGESTS", 2)
    author = nodes[1]
    for number in range(3):
        author.put(sealed(number))
    chain.time_ms += DAY_MS
    await author.replicator._catch_up()
    author.now_ms += replication.ANCHOR_LIFETIME_MS
    for _ in range(2):
        await author.replicator._collect_if_due()
    author.now_ms += 1  # The envelopes expire just after the pass.
    await author.replicator._collect_if_due()
    assert author.vault.totals().envelopes == 3
    author.now_ms += GRACE_MS // replication.COLLECT_PASSES_PER_GRACE
    for remaining_count in (1, 0):
        await author.replicator._collect_if_due()
        assert author.vault.totals().envelopes == remaining_count


@pytest.mark.parametrize(("uptime_s", "expected_s"), [(0, 50), (400, 100), (86_400, 500)])
def test_the_pause_between_verification_passes_grows_with_the_uptime(uptime_s: int, expected_s: int) -> None:
    assert verification.rest_s(1.0, uptime_s) == expected_s
