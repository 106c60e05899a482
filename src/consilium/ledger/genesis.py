"""The genesis document, which the founding institutions agree on before the first block.

It lists the first validators and the operations that create the network. Its digest is the chain id, which every
transaction and vote signs to prevent replay on another network. The genesis block (height 0) is derived from it and
is never voted on; the header at height 1 certifies its execution.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import BLOCK_VERSION, ZERO_DIGEST, Block, Header, batches_root
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import merkle_root
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet

GENESIS_VERSION: Final = 1
GENESIS_FORMAT: Final = "consilium-genesis/1"
GENESIS_BYTES_MAX: Final = 1024 * 1024
GENESIS_OPERATIONS_MAX: Final = 1_000
FOUNDER: Final = bytes(16)
"""The sender of the genesis operations. No key exists for this identity."""

_GENESIS_TAG: Final = Tag("consilium/genesis/1")


class Genesis(codec.Wire, frozen=True):
    """A genesis document. `network` is a display name, and `time_ms` is the block time of height 0."""

    version: codec.Uint
    network: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    time_ms: codec.Uint
    validators: Annotated[list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    operations: Annotated[list[Operation], msgspec.Meta(max_length=GENESIS_OPERATIONS_MAX)]

    @property
    def chain_id(self) -> Digest:
        """The 32-byte digest that identifies the network."""
        return _GENESIS_TAG.digest(codec.encode(self))

    @property
    def validator_set(self) -> ValidatorSet:
        """The validators of height 1."""
        return ValidatorSet(self.validators)


def genesis_block(genesis: Genesis) -> Block:
    """Return the block at height 0. It has no parent, so the parent's roots are zero digests."""
    validators = genesis.validator_set
    header = Header(
        version=BLOCK_VERSION,
        chain_id=genesis.chain_id,
        height=0,
        parent=ZERO_DIGEST,
        time_ms=genesis.time_ms,
        primary=validators.keys[0],
        lost=0,
        batches_root=batches_root([]),
        state_root=ZERO_DIGEST,
        receipts_root=ZERO_DIGEST,
        validators_hash=validators.hash,
        next_validators_hash=validators.hash,
        history_root=merkle_root([]),
    )
    return Block(header, [])


def genesis_to_json(genesis: Genesis) -> bytes:
    """Encode the genesis file as indented JSON with hexadecimal bytes, so that founders can read and diff it."""
    return msgspec.json.format(_compact_json(genesis), indent=2) + b"\n"


def genesis_from_json(raw: bytes) -> Genesis:
    """Parse a genesis file and check it against the chain id that it states.

    Apart from white space, the file must equal the output of `genesis_to_json`. Duplicate or extra keys could make
    founders agree to something other than what nodes run. Raises Refused `genesis.malformed`,
    `codec.newer_version`.
    """
    if len(raw) > GENESIS_BYTES_MAX:
        raise Refused("genesis.malformed", f"{len(raw)} bytes; the limit is {GENESIS_BYTES_MAX}")
    try:
        document: dict[str, Any] = msgspec.json.decode(raw, type=dict[str, Any])
        stated_version = codec.parse_format_version(document.get("format"), GENESIS_FORMAT.partition("/")[0])
        codec.require_known("the genesis file", stated_version, GENESIS_VERSION)
        if document.get("format") != GENESIS_FORMAT:
            raise Refused("genesis.malformed", f"the format is not {GENESIS_FORMAT!r}")
        genesis = _parse_document(document)
        stated_chain_id = document["chain_id"]
        is_canonical = msgspec.json.format(raw, indent=-1) == _compact_json(genesis)
    except (msgspec.DecodeError, KeyError, TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Refused("genesis.malformed", f"{type(error).__name__}: {error}") from None
    except Refused as refusal:
        if refusal.code == "codec.newer_version":
            raise
        raise Refused("genesis.malformed", refusal.detail) from None
    if stated_chain_id != genesis.chain_id.hex():
        raise Refused("genesis.malformed", "the chain id does not match the contents: the file was changed")
    if not is_canonical:
        raise Refused(
            "genesis.malformed", "the file has unexpected members, or values in a non-canonical form"
        )
    return genesis


def _parse_document(document: dict[str, Any]) -> Genesis:
    genesis = Genesis(
        GENESIS_VERSION,
        document["network"],
        document["time_ms"],
        [
            Validator(bytes.fromhex(validator["key"]), bytes.fromhex(validator["institution"]))
            for validator in document["validators"]
        ],
        [
            Operation(operation["name"], bytes.fromhex(operation["body"]))
            for operation in document["operations"]
        ],
    )
    # The round trip enforces the declared bounds.
    genesis = codec.decode(codec.encode(genesis), Genesis, GENESIS_BYTES_MAX)
    _ = genesis.validator_set
    return genesis


def _compact_json(genesis: Genesis) -> bytes:
    """Return the genesis file's JSON without white space."""
    return msgspec.json.encode(
        {
            "format": GENESIS_FORMAT,
            "network": genesis.network,
            "chain_id": genesis.chain_id.hex(),
            "time_ms": genesis.time_ms,
            "validators": [
                {"key": validator.key.hex(), "institution": validator.institution.hex()}
                for validator in genesis.validators
            ],
            "operations": [
                {"name": operation.name, "body": operation.body.hex()} for operation in genesis.operations
            ],
        }
    )
