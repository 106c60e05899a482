"""The snapshot format, and independent verification of each piece. This module cannot build snapshots.

A *snapshot* is the state after one height, plus what a node needs to execute the next. The next header, signed by a
quorum, authenticates it through its state root and receipts root. The manifest carries that header, its commit
signatures and the validator set changes since genesis. Hashes link everything else to it: state *parts* (trie
subtrees) through their parents, earlier blocks through `parent`, and receipt leaves through the receipts root. Each
piece is therefore verified on arrival, and no peer is trusted. See docs/internals/snapshots.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import (
    BLOCK_BYTES_MAX,
    BLOCK_TRANSACTIONS_MAX,
    BLOCK_VERSION,
    Block,
    CommitCertificate,
    Header,
    check_block_form,
    check_certified,
)
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused
from consilium.ledger.execution import LEAF_BYTES_MAX, ReceiptLeaf
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import merkle_root
from consilium.ledger.receipt import certificate_of, set_after
from consilium.ledger.receipt_format import SET_CHANGES_MAX, Sealing, SetChange
from consilium.ledger.state import STATE_KEY_BYTES_MAX, STATE_VALUE_BYTES_MAX
from consilium.ledger.trie_nodes import NodeRef
from consilium.ledger.trie_parts import Node, Pair, build, starts_with
from consilium.ledger.trie_proof import (
    BRANCH_SLOTS,
    BRANCH_TAG,
    BUCKET_KEYS_MAX,
    EMPTY_STATE_ROOT,
    key_hash,
    value_hash,
)
from consilium.ledger.validators import ValidatorSet

SNAPSHOT_VERSION: Final = 1
PART_ROWS_MAX: Final = 8_192
PART_ROWS_BYTES: Final = 1024 * 1024
"""The maximum size of the state rows in one part of a snapshot.

For a subtree that exceeds this limit or PART_ROWS_MAX, the sender sends its branch node instead of its rows. Only a
single bucket (leaf node) may be larger.
"""
ROW_BYTES_MAX: Final = STATE_KEY_BYTES_MAX + STATE_VALUE_BYTES_MAX + 16
PART_BYTES_MAX: Final = PART_ROWS_BYTES + BUCKET_KEYS_MAX * ROW_BYTES_MAX + PART_ROWS_MAX * 16
MANIFEST_BYTES_MAX: Final = 4 * 1024 * 1024
LEAVES_MAX: Final = BLOCK_TRANSACTIONS_MAX
BLOCKS_MAX: Final = 512
BLOCKS_BYTES_MAX: Final = 1024 * 1024 + BLOCK_BYTES_MAX
"""The size limit of a sequence of consecutive blocks in a snapshot transfer, excluding their batches."""


class Manifest(codec.Wire, frozen=True):
    """The proof that authenticates a snapshot of the state after `height`.

    `header` is at `height + 1`, and `sealing` certifies it. `sealing_below` certifies the header at `height`.
    `changes` lists all validator set changes up to and including `height + 1`, oldest first.
    """

    version: codec.Uint
    height: codec.Uint
    header: Header
    sealing: Sealing
    sealing_below: Sealing
    changes: Annotated[list[SetChange], msgspec.Meta(max_length=SET_CHANGES_MAX)]


class StateRow(codec.Wire, frozen=True):
    """A key of the state, and its value."""

    key: Annotated[bytes, msgspec.Meta(min_length=1, max_length=STATE_KEY_BYTES_MAX)]
    value: Annotated[bytes, msgspec.Meta(max_length=STATE_VALUE_BYTES_MAX)]


class RowsPart(codec.Wire, frozen=True, tag="rows"):
    """All keys below a prefix, by ascending key hash."""

    rows: Annotated[list[StateRow], msgspec.Meta(max_length=PART_ROWS_MAX)]


class BranchPart(codec.Wire, frozen=True, tag="branch"):
    """A branch node, sent for a prefix that has too many keys for one part.

    It holds its children's hashes in slot order.
    """

    bitmap: Annotated[int, msgspec.Meta(ge=1, le=0xFFFF)]
    hashes: Annotated[bytes, msgspec.Meta(max_length=BRANCH_SLOTS * DIGEST_BYTES)]


Part = RowsPart | BranchPart
Leaf = Annotated[bytes, msgspec.Meta(max_length=LEAF_BYTES_MAX)]


@dataclass(frozen=True, slots=True)
class Certified:
    """The contents of a verified snapshot manifest.

    `sets` holds every validator set up to `header`, newest last. `certificates` certifies each header that changed
    the set, and `header` itself. `voters` is the validator set of `height`.
    """

    height: int
    header: Header
    sealing_below: Sealing
    voters: ValidatorSet
    sets: tuple[ValidatorSet, ...]
    certificates: tuple[CommitCertificate, ...]


def decode_manifest(raw: bytes) -> Manifest:
    """Decode a snapshot manifest. Raises Refused `codec.*`, `snapshot.wrong_version`."""
    if len(raw) > 1 and 0x91 <= raw[0] <= 0x9F and raw[1] < 0x80 and raw[1] != SNAPSHOT_VERSION:
        # Other versions may have any structure after the version number.
        raise Refused("snapshot.wrong_version", f"version {raw[1]}; known: {SNAPSHOT_VERSION}")
    manifest = codec.decode(raw, Manifest, MANIFEST_BYTES_MAX)
    if manifest.version != SNAPSHOT_VERSION:
        raise Refused("snapshot.wrong_version", f"version {manifest.version}; known: {SNAPSHOT_VERSION}")
    return manifest


def check_manifest(manifest: Manifest, genesis: Genesis) -> Certified:
    """Verify that the manifest's header belongs to this chain. This checks every commit signature.

    Raises Refused `snapshot.wrong_chain`, `snapshot.invalid`.
    """
    headers = [manifest.header, *(change.header for change in manifest.changes)]
    for header in headers:
        if header.chain_id != genesis.chain_id:
            raise Refused(
                "snapshot.wrong_chain", f"the snapshot belongs to chain {header.chain_id.hex()[:16]}…"
            )
        if header.version != BLOCK_VERSION:
            raise Refused(
                "snapshot.invalid", f"a header has version {header.version}; known: {BLOCK_VERSION}"
            )
    if manifest.height < 1 or manifest.header.height != manifest.height + 1:
        raise Refused("snapshot.invalid", "the snapshot's header does not certify the snapshot's height")
    try:
        return _apply_set_changes(manifest, genesis)
    except Refused as refusal:
        raise Refused("snapshot.invalid", refusal.detail or refusal.entry.cause) from None


def _apply_set_changes(manifest: Manifest, genesis: Genesis) -> Certified:
    """Apply the validator set changes from genesis, and verify the header with the resulting set."""
    top_header = manifest.header
    validators, height = genesis.validator_set, 0
    voters, top_signers = validators, validators
    validator_sets, certificates = [validators], list[CommitCertificate]()
    for change in manifest.changes:
        header = change.header
        if not height < header.height <= top_header.height or (
            header.height == top_header.height and header != top_header
        ):
            raise Refused("snapshot.invalid", "the validator set changes are out of order")
        certificate = certificate_of(header, change.sealing)
        check_certified(header, certificate, validators)
        next_validators = set_after(validators, change)
        if header.height < manifest.height:
            voters = next_validators
        if header.height < top_header.height:
            top_signers = next_validators
        validators, height = next_validators, header.height
        validator_sets.append(validators)
        certificates.append(certificate)
    top_certificate = certificate_of(top_header, manifest.sealing)
    check_certified(top_header, top_certificate, top_signers)
    if top_header.next_validators_hash != validators.hash:
        raise Refused("snapshot.invalid", "a change of the validator set is missing")
    if height != top_header.height:
        certificates.append(top_certificate)
    return Certified(
        manifest.height,
        top_header,
        manifest.sealing_below,
        voters,
        tuple(validator_sets),
        tuple(certificates),
    )


@dataclass(frozen=True, slots=True)
class CheckedRows:
    """The verified rows of a complete subtree, with their paths, its root reference and its branch nodes."""

    rows: Sequence[StateRow]
    paths: Sequence[bytes]
    subtree: NodeRef
    nodes: Sequence[Node]


def check_rows(part: RowsPart, prefix: bytes, expected_hash: bytes) -> CheckedRows:
    """Check that these are all keys below `prefix`, in a trie that has the hash `expected_hash` there.

    Raises Refused `snapshot.invalid`.
    """
    pairs: list[Pair] = []
    previous_path = b""
    for row in part.rows:
        path = key_hash(row.key)
        if path <= previous_path or not starts_with(path, prefix):
            raise Refused("snapshot.invalid", "the rows of a part are out of order, or do not belong to it")
        pairs.append((path, value_hash(row.value)))
        previous_path = path
    if not pairs:
        if prefix or expected_hash != EMPTY_STATE_ROOT:
            raise Refused("snapshot.invalid", "a snapshot part has no rows")
        return CheckedRows((), (), NodeRef(EMPTY_STATE_ROOT, False), ())
    subtree, nodes = build(pairs, prefix)
    if subtree.hash != expected_hash:
        raise Refused("snapshot.invalid", "the rows of a part do not match its hash")
    return CheckedRows(part.rows, [path for path, _ in pairs], subtree, nodes)


def check_branch(part: BranchPart, expected_hash: bytes) -> list[tuple[int, bytes]]:
    """Verify a branch, and return (slot, subtree hash) for each occupied slot. Raises Refused `snapshot.invalid`."""
    slots = [slot for slot in range(BRANCH_SLOTS) if part.bitmap >> slot & 1]
    if len(part.hashes) != len(slots) * DIGEST_BYTES:
        raise Refused("snapshot.invalid", "the number of hashes in a branch does not match its slots")
    if BRANCH_TAG.digest(part.bitmap.to_bytes(2, "big"), part.hashes) != expected_hash:
        raise Refused("snapshot.invalid", "a branch does not match its hash")
    return [
        (slot, part.hashes[index * DIGEST_BYTES : (index + 1) * DIGEST_BYTES])
        for index, slot in enumerate(slots)
    ]


def check_run(blocks: Sequence[Block], last_height: int, expected_hash: bytes) -> None:
    """Verify an ascending run of blocks that ends at height `last_height` with the hash `expected_hash`.

    The run must not include genesis, which peers never send. Raises Refused `snapshot.invalid`.
    """
    if not blocks:
        raise Refused("snapshot.invalid", "the range of blocks is empty")
    if len(blocks) > last_height:
        raise Refused(
            "snapshot.invalid",
            f"{len(blocks)} blocks cannot end at height {last_height}, because the range must exclude genesis",
        )
    for block in reversed(blocks):
        if block.height != last_height or block.header.hash != expected_hash:
            raise Refused("snapshot.invalid", f"a block is not the one that belongs at height {last_height}")
        try:
            check_block_form(block)
        except Refused as refusal:
            raise Refused("snapshot.invalid", refusal.detail) from None
        last_height, expected_hash = last_height - 1, block.header.parent


def check_leaves(leaves: Sequence[bytes], receipts_root: bytes) -> list[bytes]:
    """Verify all receipt leaves of a height, and return their transaction ids in order.

    `receipts_root` comes from the next header. Raises Refused `snapshot.invalid`.
    """
    if merkle_root(leaves) != receipts_root:
        raise Refused("snapshot.invalid", "the receipts do not match their root")
    return [bytes(codec.decode(leaf, ReceiptLeaf, LEAF_BYTES_MAX).transaction) for leaf in leaves]


def certificate_below(certified: Certified, header: Header) -> CommitCertificate:
    """Return the commit certificate of the header at the snapshot's height. Raises Refused `snapshot.invalid`."""
    try:
        certificate = certificate_of(header, certified.sealing_below)
        check_certified(header, certificate, certified.voters)
    except Refused as refusal:
        raise Refused("snapshot.invalid", refusal.detail or refusal.entry.cause) from None
    return certificate
