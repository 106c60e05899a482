"""Refuse the state that the Python package of release ef180154 misreads from protocol version 5 on (ADR 6).

That package does not name its version. Neither does 0.3.0, which reads this state correctly, so the node refuses such
clients only if its folder has the file `refuse-outdated-clients`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.contracts.kernel import keys
from consilium.contracts.network import rules
from consilium.contracts.records import records, sharings
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

_PAYMENTS: Final = keys.prefix_of("claims", "payments")
_LOCKED_REMITTANCES_SINCE: Final = 5
_UPGRADE: Final = "upgrade this client's Consilium package to 0.4.0 or later"


def is_unversioned_package(headers: Mapping[str, str]) -> bool:
    """Return whether a request has the headers of a Python package before 0.4.0.

    Other programs that use aiohttp have the same user agent, but accept compression.
    """
    return " aiohttp/" in headers.get("User-Agent", "") and headers.get("Accept-Encoding") == "identity"


def require_understood(state: StateReader, time_ms: int, key: bytes) -> None:
    """Check that the outdated package can use the value under a state key. This blocks.

    Raises:
        Refused: `codec.newer_version` for a re-shared epoch, and `rpc.client_outdated` for a payment. The package knows
            only the first code, but its claims commands skip a payment unless the code begins with `rpc.`.
    """
    epochs_prefix = records.EPOCHS.prefix
    if (
        key.startswith(epochs_prefix)
        and state.get(sharings.SHARINGS.prefix + key.removeprefix(epochs_prefix)) is not None
    ):
        raise Refused(
            "codec.newer_version", f"the custodians have re-shared this compartment's key; {_UPGRADE}"
        )
    if key.startswith(_PAYMENTS) and rules.shared_version(state, time_ms) >= _LOCKED_REMITTANCES_SINCE:
        raise Refused("rpc.client_outdated", f"remittances have a newer format; {_UPGRADE}")
