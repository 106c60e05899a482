"""The emergency access part of the node's API (`node.rpc.api`)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from consilium.contracts.access.emergency import (
    OpenReview,
    Reason,
)
from consilium.contracts.access.summaries import SummaryOpening


@dataclass(frozen=True, slots=True)
class ReviewBacklog:
    """An institution's break-glass review backlog.

    `open` counts all pending reviews, `overdue` lists those past their deadline, and `uncounted` counts those
    beyond the list's limit. `reported` counts overdue reviews reported on the chain, and `late` counts offline accesses
    that were reported late.
    """

    institution: bytes
    open: int
    overdue: tuple[OpenReview, ...]
    uncounted: int
    reported: int
    late: int


@dataclass(frozen=True, slots=True)
class Alarms:
    """The emergency access alarms at block time `time_ms`.

    `unreported` counts offline accesses in this node's log that are not on the chain yet. `is_overdue` means that
    their reporting deadline has passed, and `is_damaged` that the log is unreadable.
    """

    time_ms: int
    institutions: tuple[ReviewBacklog, ...]
    unreported: int
    is_overdue: bool
    is_damaged: bool


@dataclass(frozen=True, slots=True)
class Signer:
    """One of the two people who open an emergency summary, with their licence, key and request signature."""

    identity: bytes
    credential: bytes
    key: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class Given:
    """An encrypted emergency summary, with the signed log entry that records its release."""

    envelope: bytes
    entry: SummaryOpening
    institution_key: bytes
    signature: bytes


class EmergencyService(Protocol):
    """The node's emergency access service."""

    async def alarms(self) -> Alarms:
        """Return the network's overdue reviews and this node's unreported offline accesses."""
        ...

    async def deposit_summary(self, patient: bytes, envelope: bytes) -> None:
        """Durably store an encrypted summary that the chain assigns to this node's institution.

        Raises Refused `summary.not_yours`, `summary.unknown`, `codec.oversized`, `store.*`.
        """
        ...

    async def open_summary(
        self, patient: bytes, reason: Reason, opened_ms: int, signers: Sequence[Signer]
    ) -> Given:
        """Log the access, then return a patient's encrypted summary. This is allowed only while no quorum is
        reachable.

        Raises Refused `summary.*`, `credential.*`, `identity.*`, `vault.unknown`.
        """
        ...
