"""The one table that says whether an error will pass.

    nature_of(Refused("rpc.unreachable"))  # OUTAGE: all work waits.
    nature_of(Refused("quota.patient_full"))  # LATER: this item waits, and the others continue.
    nature_of(Refused("rpc.request_too_large"))  # FINAL: a retry cannot help.

An error that affects every call, such as a wrong token, is an outage even if an operator must repair its cause. A
caller may treat a single code differently if it gives the reason, but it keeps no list or prefix of its own.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import Final

from consilium.ledger.errors import Refused


class Nature(enum.Enum):
    """Whether an error will pass, and which work must wait for it."""

    OUTAGE = "outage"
    """Every item would fail in the same way, so everything waits."""
    LATER = "later"
    """This item may succeed later, and other items can continue."""
    FINAL = "final"
    """A retry cannot help."""


def _entries(nature: Nature, **names_by_area: str) -> dict[str, Nature]:
    return {f"{area}.{name}": nature for area, names in names_by_area.items() for name in names.split()}


_NEEDING_REPAIR: Final = {
    **_entries(
        Nature.OUTAGE,
        chain="contradicted forked",
        custodian="fork",
        database="earlier_files foreign missing newer_version not_migrated suspended",
        rpc="client_outdated forbidden_host too_many_subscriptions unauthorised unsupported_media websocket_needed",
        transaction="wrong_chain wrong_version",
        vault="no_client no_room wrong_wallet",
    ),
    **_entries(Nature.LATER, custodian="disabled", rpc="remote_error unknown_method"),
}
"""The errors that pass only after somebody has reconfigured, upgraded or restored a program."""

NATURES: Final[dict[str, Nature]] = {
    **_NEEDING_REPAIR,
    **_entries(
        Nature.OUTAGE,
        cluster="not_ready",
        database="denied full lock_lost locked pooling unreachable wallet_outdated",
        following="busy undecided unreachable",
        gateway="not_logged unreachable",
        identity="key_expired",
        keys="no_online_key",
        mempool="author_full full",
        patients="directory_unusable",
        quota="member_full",
        receiving="cannot_record full stuck",
        recovery="unconfirmed",
        remote="disagreement",
        rpc="behind busy no_quorum shutting_down slow_subscriber timeout unreachable",
        smart="suspended",
        store="full io_error locked no_memory no_rights read_only too_many_files",
        vault="behind unavailable",
    ),
    **_entries(
        Nature.LATER,
        carrying="too_often",
        chain="unknown_height",
        corrections="outdated",
        custodian="incomplete no_conditions no_decision no_share not_ours stale too_few_nodes untold",
        discovery="not_witnessed",
        erasure="contestable",
        gateway="in_progress records_missing too_often worker_lost",
        institutions="unreached",
        invitation="no_answer",
        jobs="timeout",
        letters="full not_here stale_request",
        notices="too_many",
        notifications="unknown_mailbox",
        patients="too_few_parts too_often",
        quota="patient_full",
        receipt="not_certified",
        receiving="taken_over",
        records="enrolment_suspended epoch_ended",
        review="full",
        rpc="internal",
        smart="busy unreachable",
        snapshot="events_unconfirmed",
        transaction="duplicate expired postponed too_far_ahead unknown",
        vault="damaged repairing",
    ),
    **_entries(
        Nature.FINAL,
        carrying="not_from_home off",
        chain="before_snapshot few_archives height_pruned rival",
        custodian="bad_signature nothing_allowed release_too_large unlisted",
        database="damaged erased not_empty unknown_store",
        following="bad_answer bad_list bad_source denied elsewhere export_failed many_gone stopped unsuited "
        "untrusted unusable",
        gateway="bad_request deleted denied drafts_full ended hook_refused key_reused no_format no_permission "
        "not_found not_patched out_of_scope reason_required response_gone stale subscriptions_full "
        "subscriptions_unusable too_costly too_large unauthorised unsupported_media",
        jobs="behind failing items_failed not_discardable unknown_item",
        letters="not_releasable still_sensitive",
        notices="undelivered unhandled",
        receiving="unknown_patient unusable",
        rpc="answer_too_large invalid_params invalid_request parse_error request_too_large",
        store="corrupt exists missing newer_format older_format sound wrong_chain",
        transaction="bad_signature no_operations too_heavy unknown_operation",
        vault="deleted exposed oversized unknown",
    ),
}
"""The nature of each code of the infrastructure. An application's manifest adds its own codes."""

NODE_AREAS: Final = frozenset({"custodian", "mempool", "quota", "rpc", "vault"})
"""The prefixes of the errors with which a node fails to serve a call."""
_OTHER_NODE_CODES: Final = frozenset({"identity.key_expired", "keys.no_online_key", "recovery.unconfirmed"})


def declare_natures(nature: Nature, codes: Iterable[str]) -> None:
    """Add an application's codes to the table. A code that has an entry keeps it."""
    for code in codes:
        NATURES.setdefault(code, nature)


def nature_of(refusal: Refused) -> Nature:
    """Return whether an error will pass.

    A code without an entry is final, unless it is a newer node's failure to serve a call.
    """
    return NATURES.get(refusal.code) or (Nature.LATER if is_node_error(refusal) else Nature.FINAL)


def is_transient_error(refusal: Refused) -> bool:
    """Return whether the same step may succeed later."""
    return nature_of(refusal) is not Nature.FINAL


def is_outage(refusal: Refused) -> bool:
    """Return whether an error says nothing about its item, because every item would fail in the same way."""
    return nature_of(refusal) is Nature.OUTAGE


def may_pass_soon(refusal: Refused) -> bool:
    """Return whether a command or a connection should repeat its call. A durable queue waits for longer."""
    return is_transient_error(refusal) and refusal.code not in (*_NEEDING_REPAIR, "rpc.no_quorum")


def is_node_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call. Such an error may be final, but is no decision on access."""
    return refusal.code.partition(".")[0] in NODE_AREAS or refusal.code in _OTHER_NODE_CODES


def is_unanswered(refusal: Refused) -> bool:
    """Return whether a node has said nothing about an item, which must then count as neither absent nor forbidden."""
    return is_outage(refusal) or refusal.code.startswith(("rpc.", "custodian.stale"))


def is_permanent_error(refusal: Refused) -> bool:
    """Return whether a node failed to serve a call because of its content, so that a retry would fail too."""
    return is_node_error(refusal) and not is_transient_error(refusal)


def may_have_committed(refusal: Refused) -> bool:
    """Return whether a step that submits a transaction failed in a way that leaves its outcome unknown.

    Even a final error counts, because it may come from the wait for the block, or from the delivery of private data
    that follows it. The caller must find out what happened before it signs the operation again.
    """
    area = refusal.code.partition(".")[0]
    return area in ("institutions", "letters", "rpc", "vault") and refusal.code != "rpc.no_quorum"
