"""The client library: RPC, wallets, encryption, transactions and a function for each ledger operation.

The names in `__all__` are part of the application API (docs/application-api.md). Each is imported on first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.client.certified_state import CertifiedState
    from consilium.client.rpc import Committed
    from consilium.client.rpc.letters import check_of
    from consilium.client.session import Session
    from consilium.client.signaling import Room
    from consilium.client.transactions.dry_run import rehearse
    from consilium.client.user_files import read_given
else:
    __getattr__ = lazy_exports(__name__)

__all__ = ["CertifiedState", "Committed", "Room", "Session", "check_of", "read_given", "rehearse"]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
