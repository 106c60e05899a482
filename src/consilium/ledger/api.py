"""The ledger features that applications may use: encoding, hashes, signatures, errors and proofs.

The names in `__all__` are part of the application API (docs/reference/application-api.md).
"""

from typing import Final

from consilium.ledger import codec, light_client, merkle
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.crypto import (
    DIGEST_BYTES,
    KEY_BYTES,
    Digest,
    SigningKey,
    Tag,
    add_points,
    multiply_point,
    verify,
)
from consilium.ledger.errors import InvariantBroken, Refused, refused_by_others
from consilium.ledger.execution import EVENT_BYTES_MAX, OK, RESULT_BYTES_MAX, Event, OperationContext
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis, genesis_from_json, genesis_to_json
from consilium.ledger.merkle import (
    InclusionProof,
    inclusion_proof_of_hashes,
    leaf_hash,
    merkle_root,
    merkle_root_of_hashes,
    verify_inclusion,
)
from consilium.ledger.receipt import Proved, decode_receipt, verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX, StateStatement
from consilium.ledger.state import Change, StateReader
from consilium.ledger.transaction import (
    OPERATION_BODY_BYTES_MAX,
    TRANSACTION_BYTES_MAX,
    VALIDITY_MAX_MS,
    Operation,
    Transaction,
    Verified,
    open_transaction,
)
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet

__all__ = [
    "DIGEST_BYTES",
    "EVENT_BYTES_MAX",
    "GENESIS_BYTES_MAX",
    "KEY_BYTES",
    "OK",
    "OPERATION_BODY_BYTES_MAX",
    "RECEIPT_BYTES_MAX",
    "RESULT_BYTES_MAX",
    "TRANSACTION_BYTES_MAX",
    "UINT_MAX",
    "VALIDATORS_MAX",
    "VALIDITY_MAX_MS",
    "Change",
    "Digest",
    "Event",
    "Genesis",
    "InclusionProof",
    "InvariantBroken",
    "Operation",
    "OperationContext",
    "Proved",
    "Refused",
    "SigningKey",
    "StateReader",
    "StateStatement",
    "Tag",
    "Transaction",
    "Validator",
    "ValidatorSet",
    "Verified",
    "add_points",
    "codec",
    "decode_receipt",
    "genesis_from_json",
    "genesis_to_json",
    "inclusion_proof_of_hashes",
    "leaf_hash",
    "light_client",
    "merkle",
    "merkle_root",
    "merkle_root_of_hashes",
    "multiply_point",
    "open_transaction",
    "refused_by_others",
    "verify",
    "verify_inclusion",
    "verify_receipt",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "codec": (
        "Bytes16",
        "Bytes32",
        "Bytes64",
        "UINT_MAX",
        "Uint",
        "Wire",
        "decode",
        "encode",
        "fits",
        "leading_version",
        "require_known",
    ),
    "merkle": (
        "EMPTY_ROOT",
        "InclusionProof",
        "MOUNTAIN_RANGE_BYTES_MAX",
        "MountainRange",
        "PEAKS_MAX",
        "inclusion_proof_of_hashes",
        "leaf_hash",
        "merkle_root_of_hashes",
        "node_hash",
        "verify_inclusion",
    ),
    "light_client": ("BoundedReads", "ChainProof", "evaluate", "proof_of", "split", "verify_header"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
