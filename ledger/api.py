"""What an application may use of the ledger: encoding, hashes, signatures, errors and proofs.

The names in `__all__` are part of the application API (docs/application-api.md).
"""

from typing import Final

from consilium.ledger import codec
from consilium.ledger.crypto import DIGEST_BYTES, Tag, add_points, multiply_point
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

__all__ = [
    "DIGEST_BYTES",
    "OperationContext",
    "Refused",
    "StateReader",
    "Tag",
    "add_points",
    "codec",
    "multiply_point",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "codec": ("Bytes16", "Bytes32", "Uint", "Wire"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
