"""What an application's contract may use of the contract framework and the shared contracts.

The names in `__all__` are part of the application API (docs/application-api.md).
"""

from typing import Final

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    declared,
)
from consilium.contracts.people import identity

__all__ = [
    "ID_BYTES",
    "Contract",
    "EventKind",
    "OperationSpec",
    "Quota",
    "Rank",
    "Refusal",
    "application_slot",
    "declared",
    "fields",
    "identity",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "identity": ("require", "require_role"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
