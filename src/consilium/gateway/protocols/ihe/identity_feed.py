"""Hold the merges of a patient identity feed for review. A conditional update does everything else that a feed needs.

Source: IHE PIXm, ITI-104 (Resolve Duplicate Patient).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.protocols.writes.targets import parse_condition
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review import findings, items
from consilium.ingest.review.store import ReviewQueue


def is_feed(request: WriteRequest) -> bool:
    """Return whether a request updates or deletes a Patient by identifier."""
    return (
        request.kind == "Patient"
        and request.method in ("PUT", "DELETE")
        and [name for name, _ in parse_condition(request.condition or "")] == ["identifier"]
    )


def survivors_of(patient: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the references to the Patients that replace this one."""
    links = [link for link in parts(patient.get("link")) if link.get("type") == "replaced-by"]
    return [reference for link in links for reference in parts(link.get("other"))]


def hold_merge(
    queue: ReviewQueue,
    requester: FhirRequester,
    request: WriteRequest,
    replaced_account: bytes,
    survivor_reference: Mapping[str, Any],
    surviving_account: bytes | None,
) -> None:
    """Hold a sender's assertion that an account was replaced. A retry adds no second item. This blocks.

    `survivor_reference` is the reference in the sender's link, and `surviving_account` is its account, if
    that is known.
    """
    identifiers = [dict(identifier) for identifier in parts(survivor_reference.get("identifier"))]
    survivor_name = text(survivor_reference.get("reference")) or "".join(
        f"{text(identifier.get('system'))}|{text(identifier.get('value'))}" for identifier in identifiers
    )
    accounts_by_side = {
        side: account
        for side, account in zip(findings.SIDES, (surviving_account, replaced_account), strict=True)
        if account
    }
    finding = items.Finding(
        queue.database.lookup("ihe.merge", requester.sender, replaced_account, survivor_name),
        items.MERGE,
        f"FHIR {requester.sender.hex()}",
        f"Patient/{replaced_account.hex()} replaced by {survivor_name}",
        items.NO_ORIGINAL,
        request.raw,
        accounts=list(accounts_by_side.values()),
        context={side: account.hex() for side, account in accounts_by_side.items()},
    )
    assertion = MergeAssertion("one", tuple(identifiers), tuple(request.value.get("identifier", ())))
    queue.hold(findings.merge(finding, assertion), is_acknowledged=True)
