"""Block headers, blocks, commit signatures (seals) and commit certificates.

A header commits to the ordered batches and carries the roots of its **parent's** execution, so consensus on a block
never waits for its execution. The block hash excludes the view, so a re-proposed block keeps its hash. A commit
signature does cover the view, and a certificate has a single view. If signatures from different views could be
combined, two blocks could be certified at one height (docs/internals/consensus.md, "Seals").

Certificates differ between nodes, because any quorum is valid. They are never part of the consensus data.
"""

from __future__ import annotations

import itertools
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, Verify, verify
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import merkle_root
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet

BLOCK_VERSION: Final = 1
BLOCK_BATCHES_MAX: Final = 64
BLOCK_PAYLOAD_BYTES_MAX: Final = 4 * 1024 * 1024
BLOCK_TRANSACTIONS_MAX: Final = 4_096
"""An honest replica never prepares a block whose batches exceed the total limit of transactions or bytes."""
HEADER_BYTES_MAX: Final = 1_024
BLOCK_BYTES_MAX: Final = HEADER_BYTES_MAX + BLOCK_BATCHES_MAX * 40
CERTIFICATE_BYTES_MAX: Final = 128 + VALIDATORS_MAX * 80
HEARTBEAT_MS: Final = 30_000
"""The interval at which an idle chain produces an empty block, so that block time keeps advancing."""

_HEADER_TAG: Final = Tag("consilium/header/1")
_SEAL_TAG: Final = Tag("consilium/seal/1")

ZERO_DIGEST: Final = Digest(bytes(32))


class Header(codec.Wire, frozen=True):
    """A block header. Times are Unix milliseconds. `lost` is a bitmask, in key order, of validators that missed their
    turn as primary.

    `state_root` and `receipts_root` certify the parent's execution. `history_root` is the RFC 6962 root over the
    hashes of all earlier headers, starting with genesis.
    """

    version: codec.Uint
    chain_id: codec.Bytes32
    height: codec.Uint
    parent: codec.Bytes32
    time_ms: codec.Uint
    primary: codec.Bytes32
    lost: codec.Uint
    batches_root: codec.Bytes32
    state_root: codec.Bytes32
    receipts_root: codec.Bytes32
    validators_hash: codec.Bytes32
    next_validators_hash: codec.Bytes32
    history_root: codec.Bytes32

    @property
    def hash(self) -> Digest:
        """The block's hash: 32 bytes."""
        return _HEADER_TAG.digest(codec.encode(self))


class Block(codec.Wire, frozen=True):
    """A header and the digests of its batches, in their order of execution."""

    header: Header
    batches: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=BLOCK_BATCHES_MAX)]

    @property
    def hash(self) -> Digest:
        """The block's hash. It is the hash of the header, which commits to the batches."""
        return self.header.hash

    @property
    def height(self) -> int:
        return self.header.height


def batches_root(batches: list[bytes]) -> Digest:
    """Return the RFC 6962 Merkle root of a block's batch digests."""
    return merkle_root(batches)


def decode_block(raw: bytes) -> Block:
    """Decode a block, and check that its batches match its header and that none appears twice. Raises Refused."""
    block = codec.decode(raw, Block, BLOCK_BYTES_MAX)
    check_block_form(block)
    return block


def check_block_form(block: Block) -> None:
    """Run the block checks that need no state. Raises Refused `block.malformed`."""
    if block.header.version != BLOCK_VERSION:
        raise Refused("block.malformed", f"block version {block.header.version}; known: {BLOCK_VERSION}")
    if len({*block.batches}) != len(block.batches):
        raise Refused("block.malformed", "the block lists a batch twice")
    if batches_root(block.batches) != block.header.batches_root:
        raise Refused("block.malformed", "the batches root does not match the batches")


def seal_digest(chain_id: bytes, height: int, view: int, block_hash: bytes) -> Digest:
    """Return the digest that a commit vote signs."""
    return _SEAL_TAG.digest(chain_id, height.to_bytes(8, "big"), view.to_bytes(8, "big"), block_hash)


def sign_seal(key: SigningKey, chain_id: bytes, height: int, view: int, block_hash: bytes) -> bytes:
    """Return the 64-byte commit signature for a block."""
    return key.sign(seal_digest(chain_id, height, view, block_hash))


class Seal(codec.Wire, frozen=True):
    """A commit signature. `validator` is an index into the validator set of the certificate's height."""

    validator: Annotated[int, msgspec.Meta(ge=0, lt=VALIDATORS_MAX)]
    signature: codec.Bytes64


class CommitCertificate(codec.Wire, frozen=True):
    """Proof that a block is decided: exactly a quorum of commit signatures from one view, sorted by validator."""

    height: codec.Uint
    view: codec.Uint
    block_hash: codec.Bytes32
    seals: Annotated[list[Seal], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]


def verify_certificate(
    certificate: CommitCertificate, chain_id: bytes, validators: ValidatorSet, verify: Verify = verify
) -> None:
    """Check a certificate against the validator set of its height. Raises Refused `certificate.invalid`."""
    indexes = [seal.validator for seal in certificate.seals]
    if len(indexes) != validators.quorum:
        raise Refused(
            "certificate.invalid",
            f"found {len(indexes)} commit signatures, but a certificate needs exactly {validators.quorum}",
        )
    if any(next_index <= previous_index for previous_index, next_index in itertools.pairwise(indexes)):
        raise Refused(
            "certificate.invalid",
            "the commit signatures are not sorted by validator, or a validator signed twice",
        )
    if indexes[-1] >= validators.n:
        raise Refused(
            "certificate.invalid",
            f"validator index {indexes[-1]} is out of range for {validators.n} validators",
        )
    digest = seal_digest(chain_id, certificate.height, certificate.view, certificate.block_hash)
    for seal in certificate.seals:
        if not verify(validators.keys[seal.validator], digest, seal.signature):
            raise Refused(
                "certificate.invalid", f"the commit signature of validator {seal.validator} does not verify"
            )


def check_certified(
    header: Header, certificate: CommitCertificate, validators: ValidatorSet, verify: Verify = verify
) -> None:
    """Check that the certificate is for this header, by its validator set. Raises Refused `certificate.invalid`."""
    if certificate.height != header.height or certificate.block_hash != header.hash:
        raise Refused("certificate.invalid", "the certificate is for another block")
    if header.validators_hash != validators.hash:
        raise Refused("certificate.invalid", "the header names another validator set")
    verify_certificate(certificate, header.chain_id, validators, verify)
