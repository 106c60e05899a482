"""What nodes say to each other: frozen bytes, and for every kind a limit that everything honest keeps.

`CONSILIUM_REWRITE_GOLDEN=1` writes the golden file anew. Whoever does that has changed a format, and owes a version.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.ledger import codec
from consilium.ledger.batch import BATCH_BYTES_MAX
from consilium.ledger.block import (
    BLOCK_BATCHES_MAX,
    BLOCK_BYTES_MAX,
    BLOCK_PAYLOAD_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    Block,
    CommitCertificate,
    Header,
    Seal,
)
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import PATH_HASHES_MAX, InclusionProof
from consilium.ledger.snapshot import BranchPart, RowsPart, StateRow
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.app.dispatch import LIMITS
from consilium.node.custody.peer_messages import EnvelopePiece, EnvelopeRequest, HoldingsAsk, RepairAsk
from consilium.node.membership.addresses import AddressRequest, AddressResponse, SignedAddresses, sign_address
from consilium.node.membership.moves import Moves, sign_move
from consilium.node.peers import messages
from consilium.node.peers.messages import (
    BLOCKS_BYTES_MAX,
    BLOCKS_PER_RESPONSE_MAX,
    Ancestry,
    BatchRequest,
    Blocks,
    BlocksRequest,
    DecidedBlock,
    Kind,
    Tip,
    decided_bytes,
)
from consilium.node.peers.snapshot_messages import (
    LeavesAnswer,
    LeavesRequest,
    PartAnswer,
    PartRequest,
    RunAnswer,
    RunRequest,
    SnapshotOffer,
    SnapshotRequest,
)
from consilium.node.services.private_data.peer_messages import (
    Copy,
    CopyAsk,
    LetterAnswer,
    LetterAsk,
    LetterRequest,
)
from consilium.node.services.proxy.peer_messages import CallAnswer, CallAsk
from consilium.storage.vault.port import PIECE_BYTES
from consilium.testkit.memory.chain import some

GOLDEN = Path(__file__).resolve().parents[3] / "golden" / "node"
UINT = st.integers(0, codec.UINT_MAX)
DIGEST = st.binary(min_size=32, max_size=32)


def block(height: int, batches: int) -> Block:
    header = Header(
        version=1,
        chain_id=some("chain", 32),
        height=height,
        parent=some("parent", 32),
        time_ms=height,
        primary=some("primary", 32),
        lost=0,
        batches_root=some("batches", 32),
        state_root=some("state", 32),
        receipts_root=some("receipts", 32),
        validators_hash=some("validators", 32),
        next_validators_hash=some("next", 32),
        history_root=some("history", 32),
    )
    return Block(header, [some(f"batch {number}", 32) for number in range(batches)])


def certificate(height: int, seals: int) -> CommitCertificate:
    return CommitCertificate(height, 0, some("block", 32), [Seal(n, some("s", 32) * 2) for n in range(seals)])


LETTER = LetterRequest(b"key", some("l", 32), some("k", 32), 7, some("s", 32) * 2, some("a", 16))
ROW = StateRow(b"key", b"value")
EXAMPLES: dict[str, tuple[Kind, codec.Wire]] = {
    "snapshot_request": (Kind.SNAPSHOT_REQUEST, SnapshotRequest(None)),
    "snapshot_request_of_a_height": (Kind.SNAPSHOT_REQUEST, SnapshotRequest(600)),
    "snapshot_offer": (Kind.SNAPSHOT_OFFER, SnapshotOffer(600, b"manifest")),
    "snapshot_offer_of_none": (Kind.SNAPSHOT_OFFER, SnapshotOffer(None, None)),
    "part_request": (Kind.PART_REQUEST, PartRequest(600, b"\x0a\x0b")),
    "part_with_rows": (Kind.PART, PartAnswer(600, b"\x0a\x0b", RowsPart([ROW]))),
    "part_with_a_branch": (Kind.PART, PartAnswer(600, b"", BranchPart(3, some("a", 32) + some("b", 32)))),
    "part_of_nothing": (Kind.PART, PartAnswer(600, b"", None)),
    "run_request": (Kind.RUN_REQUEST, RunRequest(600, 2)),
    "run": (Kind.RUN, RunAnswer(8, [block(7, 1), block(8, 0)])),
    "leaves_request": (Kind.LEAVES_REQUEST, LeavesRequest(600, 2)),
    "leaves": (Kind.LEAVES, LeavesAnswer(600, [[b"leaf", b"another"], []])),
    "tip": (Kind.TIP, Tip(7, some("tip", 32))),
    "batch_request": (Kind.BATCH_REQUEST, BatchRequest([some("one", 32), some("two", 32)])),
    "blocks_request": (Kind.BLOCKS_REQUEST, BlocksRequest(300, 64)),
    "blocks": (Kind.BLOCKS, Blocks([DecidedBlock(block(3, 2), certificate(3, 3), [b"first", b"second"])])),
    "no_blocks": (Kind.BLOCKS, Blocks([])),
    "envelope_request": (Kind.ENVELOPE_REQUEST, EnvelopeRequest(some("e", 32), some("r", 16), 3)),
    "envelope_piece": (Kind.ENVELOPE_PIECE, EnvelopePiece(some("e", 32), 3, 4_000_000, b"ciphertext")),
    "letter_to_keep": (Kind.LETTER_ASK, LetterAsk(some("n", 16), LETTER, letter=b"sealed")),
    "letter_to_fetch": (Kind.LETTER_ASK, LetterAsk(some("n", 16), LETTER, reply_to=some("x", 32), far=True)),
    "letter": (Kind.LETTER_ANSWER, LetterAnswer(some("n", 16), b"sealed")),
    "no_letter": (Kind.LETTER_ANSWER, LetterAnswer(some("n", 16), None)),
    "copies_held": (Kind.COPY_ASK, CopyAsk(some("n", 16), [some("d", 32)])),
    "copy_to_keep": (
        Kind.COPY_ASK,
        CopyAsk(some("n", 16), [], Copy(b"key", b"sealed", True, [some("w", 16)])),
    ),
    "copy_answer": (Kind.COPY_ANSWER, LetterAnswer(some("n", 16), b"\x01")),
    "call": (Kind.CALL_ASK, CallAsk(some("n", 16), some("i", 16), b"sealed", far=True)),
    "call_answered": (Kind.CALL_ANSWER, CallAnswer(some("n", 16), b"sealed")),
    "call_not_answered": (Kind.CALL_ANSWER, CallAnswer(some("n", 16), None)),
    "no_envelope": (Kind.ENVELOPE_PIECE, EnvelopePiece(some("e", 32), 0, None, b"")),
}
ADDRESS_EXAMPLES = {
    "address_request": (Kind.ADDRESS_REQUEST, AddressRequest(some("n", 16), [some("k", 32)])),
    "address_response": (
        Kind.ADDRESS_RESPONSE,
        AddressResponse(
            some("n", 16),
            codec.encode(
                SignedAddresses([sign_address(SigningKey(some("s", 32)), some("c", 32), "lake:7100")])
            ),
        ),
    ),
}
MOVE_EXAMPLES = {
    "moves": (Kind.MOVES, Moves([sign_move(SigningKey(some("s", 32)), some("c", 32), 7, "lake:7100")])),
}
GOLDEN_FILES = {
    "peer_messages.json": EXAMPLES,
    "address_messages.json": ADDRESS_EXAMPLES,
    "move_messages.json": MOVE_EXAMPLES,
}
"""A released golden file is frozen, so later messages have a file of their own."""
ALL_EXAMPLES = EXAMPLES | ADDRESS_EXAMPLES | MOVE_EXAMPLES


@pytest.mark.parametrize("file_name", GOLDEN_FILES)
def test_the_encoding_of_every_message_is_unchanged(file_name: str) -> None:
    path, examples = GOLDEN / file_name, GOLDEN_FILES[file_name]
    encodings = {name: [int(kind), codec.encode(value).hex()] for name, (kind, value) in examples.items()}
    if os.environ.get("CONSILIUM_REWRITE_GOLDEN"):
        GOLDEN.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(encodings, indent=2, sort_keys=True) + "\n")
    assert json.loads(path.read_text()) == encodings


@pytest.mark.parametrize("name", ALL_EXAMPLES)
def test_every_message_round_trips_and_has_only_one_encoding(name: str) -> None:
    kind, value = ALL_EXAMPLES[name]
    raw = codec.encode(value)
    limit = LIMITS[kind]
    assert codec.decode(raw, type(value), limit) == value
    for spoiled in (raw[:-1], raw + b"\x00", b"", b"\xc0"):
        with pytest.raises(Refused):
            codec.decode(spoiled, type(value), limit)


def test_every_kind_has_a_limit_and_a_number_of_its_own() -> None:
    assert set(LIMITS) == set(Kind)
    assert len({int(kind) for kind in Kind}) == len(Kind)
    assert all(0 <= kind <= 255 for kind in Kind)


@given(UINT, DIGEST, st.integers(1, BLOCKS_PER_RESPONSE_MAX), st.integers(1, BLOCK_BATCHES_MAX))
def test_every_honest_message_fits_its_size_limit(
    number: int, digest: bytes, count: int, batches: int
) -> None:
    for kind, value in (
        (Kind.TIP, Tip(number, digest)),
        (Kind.BLOCKS_REQUEST, BlocksRequest(number, count)),
        (Kind.BATCH_REQUEST, BatchRequest([digest] * batches)),
        (Kind.ENVELOPE_REQUEST, EnvelopeRequest(digest, digest[:16], min(number, 2**16))),
        (Kind.ENVELOPE_PIECE, EnvelopePiece(digest, number, min(number, 2**36), bytes(PIECE_BYTES))),
    ):
        assert len(codec.encode(value)) <= LIMITS[kind]


def test_the_longest_ancestry_fits_its_message() -> None:
    height, digest = codec.UINT_MAX, some("hash", 32)
    proof = InclusionProof(index=height, size=height, path=(digest,) * PATH_HASHES_MAX)
    ancestry = Ancestry(block(height, 0).header, certificate(height, VALIDATORS_MAX), digest, proof)
    assert codec.decode(codec.encode(ancestry), Ancestry, LIMITS[Kind.ANCESTRY]) == ancestry


def test_the_largest_block_fits_its_message() -> None:
    payload = [bytes(BLOCK_PAYLOAD_BYTES_MAX // BLOCK_BATCHES_MAX)] * BLOCK_BATCHES_MAX
    largest = DecidedBlock(
        block(codec.UINT_MAX, BLOCK_BATCHES_MAX), certificate(codec.UINT_MAX, VALIDATORS_MAX), payload
    )
    raw = codec.encode(Blocks([largest]))
    assert len(raw) <= LIMITS[Kind.BLOCKS] == BLOCKS_BYTES_MAX
    assert len(codec.encode(largest.block)) <= BLOCK_BYTES_MAX
    assert len(codec.encode(largest.certificate)) <= CERTIFICATE_BYTES_MAX
    assert codec.decode(raw, Blocks, BLOCKS_BYTES_MAX).blocks == [largest]


@given(st.integers(0, BLOCK_BATCHES_MAX), st.integers(1, VALIDATORS_MAX), st.integers(0, 3_000))
def test_a_blocks_encoded_size_is_never_underestimated(batches: int, seals: int, size: int) -> None:
    one = DecidedBlock(block(9, batches), certificate(9, seals), [bytes(size)] * batches)
    assert len(codec.encode(one)) <= decided_bytes(one)


@pytest.mark.parametrize(
    "value",
    [
        BatchRequest([]),
        BatchRequest([bytes(32)] * (BLOCK_BATCHES_MAX + 1)),
        BatchRequest([bytes(31)]),
        BlocksRequest(0, 0),
        BlocksRequest(0, BLOCKS_PER_RESPONSE_MAX + 1),
        BlocksRequest(-1, 1),
        Tip(-1, bytes(32)),
        Tip(1, bytes(33)),
        Blocks([DecidedBlock(block(1, 0), certificate(1, 1), [])] * (BLOCKS_PER_RESPONSE_MAX + 1)),
        Blocks([DecidedBlock(block(1, 0), certificate(1, 1), [b""] * (BLOCK_BATCHES_MAX + 1))]),
        Blocks([DecidedBlock(block(1, 0), certificate(1, 1), [bytes(BATCH_BYTES_MAX + 1)])]),
    ],
)
def test_a_message_beyond_its_bounds_is_refused(value: Any) -> None:
    raw = msgspec.msgpack.encode(value)
    with pytest.raises(Refused):
        codec.decode(raw, type(value), 10 * BLOCKS_BYTES_MAX)


def test_a_limit_is_checked_before_anything_is_decoded() -> None:
    with pytest.raises(Refused) as refused:
        codec.decode(bytes(LIMITS[Kind.TIP] + 1), messages.Tip, LIMITS[Kind.TIP])
    assert refused.value.code == "codec.oversized"


def test_custody_requests_begin_with_their_nonce() -> None:
    nonce, record, digest = some("nonce", 16), some("record", 16), some("digest", 32)
    holdings = HoldingsAsk(nonce, [(record, digest)], with_envelopes=True)
    assert msgspec.msgpack.decode(codec.encode(holdings)) == [nonce, [[record, digest]], True]
    assert msgspec.msgpack.decode(codec.encode(RepairAsk(nonce, b"body"))) == [nonce, b"body"]
