"""A write interaction, whether it arrived as an HTTP request or as an entry of a Bundle, and its result."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from consilium.formats.fhir import definitions
from consilium.gateway.protocols.rest.outcomes import outcome_of
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core.requester import FhirRequester

EXCLUDED_TYPES: Final = frozenset(
    {"AuditEvent", "Bundle", "Consent", "Group", "List", "OperationOutcome", "Parameters", "Subscription"}
)
"""Types that are not chart records, or that have their own routes."""
WRITTEN: Final = sorted(definitions.resource_types() - EXCLUDED_TYPES)
SCOPE_LETTERS: Final[Mapping[str, str]] = {"POST": "c", "PUT": "u", "PATCH": "u", "DELETE": "d"}


@dataclass(frozen=True, slots=True)
class WriteRequest:
    """A create, update, patch or delete.

    Attributes:
        id: The id in the URL, which may be the sender's own.
        condition: The query of a conditional request or of `If-None-Exist`, or None.
        version: The version in `If-Match`, or None.
        raw: The resource as JSON, exactly as it was received.
        patch: The parsed patch. An object is a merge patch if `merges` is set.
        index: The entry's position in a transaction, or None for a request of its own.
        bundle_profiles: The profiles that its Bundle claims.
        keeps_urn: Whether a created resource is recorded under its `urn:` full URL. If it is not, a later request
            that reuses the URN or the resource's id cannot be mistaken for a new version.
        returns_resource: Whether the response may need the resource. If not, the result may have only its version.
        right_patient: The account to which staff move the misfiled resource, or None for any other write.
        has_new_content: Whether the gateway itself stores the content records that the resource names.
        record: The id of the version to record, if copies of its content have been made for that id.
        copies: The ids of those copies, by the id of their source.
    """

    method: str
    kind: str
    id: str = ""
    condition: str | None = None
    version: str | None = None
    raw: bytes = b""
    value: Mapping[str, Any] = field(default_factory=dict)
    patch: Any = None
    merges: bool = False
    full_url: str = ""
    index: int | None = None
    bundle_profiles: tuple[str, ...] = ()
    keeps_urn: bool = True
    returns_resource: bool = True
    right_patient: bytes | None = None
    has_new_content: bool = False
    record: bytes = b""
    copies: Mapping[bytes, bytes] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class WriteResult:
    """An HTTP status and the resource's current version, if it has one.

    `is_readable` says whether the response may contain the resource, and `warning` explains why nothing changed.
    """

    status: int
    entry: Entry | None = None
    is_readable: bool = False
    warning: str = ""


class Writer(Protocol):
    """Performs writes. `changes.ResourceWriter` implements it."""

    async def write(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        """Carry out all requests or none, and return their results. Raises Refused with an HTTP status."""
        ...


def result_outcome(write_result: WriteResult) -> dict[str, Any]:
    """Return the OperationOutcome that describes a successful write."""
    if write_result.warning:
        return outcome_of("warning", "not-found", write_result.warning)
    if write_result.entry is None or write_result.entry.deleted:
        return outcome_of("information", "informational", "The resource has been deleted, or does not exist.")
    message = "The resource was saved and will be on the ledger shortly. Use $anchor to check."
    return outcome_of("information", "informational", message)
