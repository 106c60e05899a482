"""Distinguish transient errors, after which a retry may succeed, from definite rejections."""

from __future__ import annotations

import enum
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


class Nature(enum.Enum):
    """Whether an error will pass, and which work must wait for it."""

    OUTAGE = "outage"
    """Every item would fail in the same way, so everything waits."""
    LATER = "later"
    """This item may succeed later, and other items can continue."""
    FINAL = "final"
    """A retry cannot help."""


NATURES: Final[dict[str, Nature]] = {
    "custodian.disabled": Nature.OUTAGE,
    "custodian.fork": Nature.OUTAGE,
    "database.denied": Nature.OUTAGE,
    "database.foreign": Nature.OUTAGE,
    "database.full": Nature.OUTAGE,
    "database.lock_lost": Nature.OUTAGE,
    "database.locked": Nature.OUTAGE,
    "database.missing": Nature.OUTAGE,
    "database.newer_version": Nature.OUTAGE,
    "database.pooling": Nature.OUTAGE,
    "database.suspended": Nature.OUTAGE,
    "database.unreachable": Nature.OUTAGE,
    "database.wallet_outdated": Nature.OUTAGE,
    "identity.key_expired": Nature.OUTAGE,
    "keys.no_online_key": Nature.OUTAGE,
    "mempool.author_full": Nature.OUTAGE,
    "mempool.full": Nature.OUTAGE,
    "quota.member_full": Nature.OUTAGE,
    "recovery.unconfirmed": Nature.OUTAGE,
    "rpc.behind": Nature.OUTAGE,
    "rpc.busy": Nature.OUTAGE,
    "rpc.client_outdated": Nature.OUTAGE,
    "rpc.forbidden_host": Nature.OUTAGE,
    "rpc.shutting_down": Nature.OUTAGE,
    "rpc.slow_subscriber": Nature.OUTAGE,
    "rpc.timeout": Nature.OUTAGE,
    "rpc.too_many_subscriptions": Nature.OUTAGE,
    "rpc.unauthorised": Nature.OUTAGE,
    "rpc.unreachable": Nature.OUTAGE,
    "rpc.unsupported_media": Nature.OUTAGE,
    "rpc.websocket_needed": Nature.OUTAGE,
    "vault.behind": Nature.OUTAGE,
    "vault.no_client": Nature.OUTAGE,
    "vault.no_room": Nature.OUTAGE,
    "vault.unavailable": Nature.OUTAGE,
    "vault.wrong_wallet": Nature.OUTAGE,
    "custodian.incomplete": Nature.LATER,
    "custodian.no_conditions": Nature.LATER,
    "custodian.no_decision": Nature.LATER,
    "custodian.no_share": Nature.LATER,
    "custodian.not_ours": Nature.LATER,
    "custodian.stale": Nature.LATER,
    "custodian.too_few_nodes": Nature.LATER,
    "custodian.untold": Nature.LATER,
    "jobs.timeout": Nature.LATER,
    "quota.patient_full": Nature.LATER,
    "rpc.internal": Nature.LATER,
    "rpc.remote_error": Nature.LATER,
    "rpc.unknown_method": Nature.LATER,
    "vault.damaged": Nature.LATER,
    "database.damaged": Nature.FINAL,
    "database.earlier_files": Nature.FINAL,
    "database.erased": Nature.FINAL,
    "database.not_empty": Nature.FINAL,
    "database.not_migrated": Nature.FINAL,
    "database.unknown_store": Nature.FINAL,
    "merge.conflict": Nature.FINAL,
    "merge.no_reason": Nature.FINAL,
    "merge.unknown": Nature.FINAL,
    "vault.exposed": Nature.FINAL,
    **dict.fromkeys(PERMANENT_CODES, Nature.FINAL),
}


def nature_of(refusal: Refused) -> Nature:
    """Return whether an error will pass. An unknown code is final."""
    return NATURES.get(refusal.code, Nature.FINAL)


def is_node_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call. Such an error is no decision of the ledger."""
    return refusal.code.partition(".")[0] in AREAS or refusal.code in CODES


def is_permanent_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call because of its content, so that a retry would fail too."""
    return refusal.code in PERMANENT_CODES


def is_transient_error(refusal: Refused) -> bool:
    """Return whether the same call may succeed later, so that a write should wait."""
    return is_node_error(refusal) and not is_permanent_error(refusal)
