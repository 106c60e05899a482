"""Distinguish transient errors, after which a retry may succeed, from definite rejections."""

from __future__ import annotations

from typing import Final

from consilium.ledger.errors import Refused

AREAS: Final = frozenset({"custodian", "mempool", "quota", "rpc", "vault"})
"""The prefixes of the errors with which a node fails to serve a call."""
CODES: Final = frozenset({"identity.key_expired", "keys.no_online_key", "recovery.unconfirmed"})
"""Such errors with other prefixes."""
PERMANENT_CODES: Final = frozenset(
    {
        "custodian.bad_signature",
        "custodian.nothing_allowed",
        "custodian.release_too_large",
        "custodian.unlisted",
        "rpc.answer_too_large",
        "rpc.invalid_params",
        "rpc.invalid_request",
        "rpc.parse_error",
        "rpc.request_too_large",
        "vault.deleted",
        "vault.oversized",
        "vault.unknown",
    }
)
"""The errors that are caused by one call's content, so that repeating it would only hold up the calls behind it.

An error that affects every call, such as a wrong token, is transient even if an operator must repair its cause.
"""


def is_node_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call. Such an error is no decision of the ledger."""
    return refusal.code.partition(".")[0] in AREAS or refusal.code in CODES


def is_permanent_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call because of its content, so that a retry would fail too."""
    return refusal.code in PERMANENT_CODES


def is_transient_error(refusal: Refused) -> bool:
    """Return whether the same call may succeed later, so that a write should wait."""
    return is_node_error(refusal) and not is_permanent_error(refusal)
