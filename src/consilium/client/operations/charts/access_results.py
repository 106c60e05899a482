"""The results of an access request: the ledger's decision, the decrypted records, and the errors of the others."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, overload

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import (
    SignedHeader,
)
from consilium.client.crypto.record_streams import Evidence
from consilium.client.documents import part2_notice
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.contracts.access import access
from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.ledger.errors import Refused

NOT_COPIED: Final = "vault.unknown"
LOST: Final = (NOT_COPIED, "custodian.no_share")
"""The error codes of a custodian that is working, but lacks a record or its key share."""
REPLACED: Final = ("custodian.no_share", "its author has since restricted or withdrawn this version")
"""The code and detail with which a custodian refuses an earlier version. Gateways of release 0.5.0 would take any other
code for an outage, and hold back the patient's new results.
"""
LARGE: Final = "vault.oversized"
"""The error code for a record too large for memory. `files.fetch` streams such records."""


@dataclass(frozen=True, slots=True)
class Asked:
    """An access request with the ledger's decision.

    The `ephemeral` key decrypts the custodians' responses. It is only ever stored encrypted to the reader's wallet
    (`decisions`). With `with_evidence`, each decrypted record keeps its data key, as an export needs.

    A reader who has listed the chart names the records that it needs from whole compartments in `wanted_ids`, and no
    other record is decrypted. The custodians are asked to apply `only`.
    """

    transaction: bytes
    height: int
    decision: access.Decision
    ephemeral: boxes.BoxKey
    with_evidence: bool = False
    wanted_ids: frozenset[bytes] | None = None
    only: ReleaseFilter | None = None

    @property
    def allowed(self) -> bool:
        """Whether every verdict allows access."""
        return all(verdict.allow for verdict in self.decision.verdicts)


@dataclass(frozen=True, slots=True)
class Opened:
    """A decrypted record. `written` gives the author's authorisation to write to this chart and whether that is
    confirmed, or None if the network did not yet require one. `evidence` is None unless the request has
    `with_evidence`. With `is_listed`, `payload` is only a large record's listing (`documents.listings`).
    """

    record: bytes
    payload: bytes
    header: SignedHeader
    written: writing.Written | None = None
    evidence: Evidence | None = None
    is_listed: bool = False

    @property
    def notice(self) -> str | None:
        """The legal notice (42 CFR part 2) that must accompany the record, or None."""
        return part2_notice.notice_of(self.header.fields)


@dataclass(frozen=True, slots=True)
class Withheld:
    """An allowed record that could not be fetched or decrypted, with the error.

    `record` is None if the error applies to all the records of the verdict with the index `verdict`.
    """

    verdict: int
    record: bytes | None
    refusal: Refused


@dataclass(frozen=True, slots=True)
class Fetched(Sequence[Opened]):
    """The decrypted records in decision order, unconfirmed ones last, and the list of withheld records."""

    opened: tuple[Opened, ...]
    withheld: tuple[Withheld, ...] = ()

    def __len__(self) -> int:
        return len(self.opened)

    @overload
    def __getitem__(self, index: int) -> Opened: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[Opened]: ...

    def __getitem__(self, index: int | slice) -> Opened | Sequence[Opened]:
        return self.opened[index]


def verdict_of(asked: Asked, identifier: bytes, record: records.Record | None) -> int | None:
    """Find the verdict that allows reading a record.

    Args:
        asked: The access decision from `request`.
        identifier: The record's id.
        record: The record's state entry, or None if it is unknown.

    Returns:
        An index into `asked.decision.verdicts`, or None if no verdict allows it.
    """
    if record is None:
        return None
    for index, verdict in enumerate(asked.decision.verdicts):
        if access.opens(verdict, record, identifier):
            return index
    return None


def by_relevance(refusals: Sequence[Refused]) -> list[Refused]:
    """Sort custodians' errors so that "this record is not kept here" never hides why its custodian failed.

    Args:
        refusals: The custodians' errors.

    Returns:
        The errors, with `custodian.not_ours` and `custodian.disabled` last. Those in LOST precede them, because a
        record is not lost if an unreachable custodian may have it.
    """
    return sorted(
        refusals,
        key=lambda refusal: (
            refusal.code in ("custodian.not_ours", "custodian.disabled"),
            refusal.code in LOST,
        ),
    )
