"""Hold the merges of a patient identity feed for review. A conditional update does everything else that a feed needs.

Source: IHE PIXm, ITI-104 (Resolve Duplicate Patient).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.formats.fhir.values import parts, text
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.writes.requests import WriteRequest
from consilium.gateway.writes.targets import parse_condition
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
    links = [one for one in parts(patient.get("link")) if one.get("type") == "replaced-by"]
    return [other for one in links for other in parts(one.get("other"))]


def hold_merge(
    queue: ReviewQueue,
    requester: FhirRequester,
    request: WriteRequest,
    replaced: bytes,
    survivor: Mapping[str, Any],
    surviving: bytes | None,
) -> None:
    """Hold a sender's assertion that an account was replaced. A retry adds no second item. This blocks.

    `survivor` is the reference in the sender's link, and `surviving` is its account, if that is known.
    """
    identifiers = [dict(one) for one in parts(survivor.get("identifier"))]
    name = text(survivor.get("reference")) or "".join(
        f"{text(one.get('system'))}|{text(one.get('value'))}" for one in identifiers
    )
    sides = {side: one for side, one in zip(findings.SIDES, (surviving, replaced), strict=True) if one}
    base = items.Finding(
        queue.database.lookup("ihe.merge", requester.sender, replaced, name),
        items.MERGE,
        f"FHIR {requester.sender.hex()}",
        f"Patient/{replaced.hex()} replaced by {name}",
        items.NO_ORIGINAL,
        request.raw,
        accounts=list(sides.values()),
        context={side: one.hex() for side, one in sides.items()},
    )
    claim = MergeAssertion("one", tuple(identifiers), tuple(request.value.get("identifier", ())))
    queue.hold(findings.merge(base, claim), is_acknowledged=True)
