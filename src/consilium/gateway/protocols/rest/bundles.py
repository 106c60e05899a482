"""Build searchset Bundles for searches and operations.

Source: FHIR R4 bundle.html#searchset, search.html#3.1.1.4.5.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import partial_results
from consilium.gateway.shared.gate.disclosures import declare


def declare_entry(entry: Entry) -> None:
    """Tell the authorization gate that the response contains this resource, or data derived from it."""
    declare(entry.type, entry.patient, entry.record, entry)


def raw(entry: Entry) -> msgspec.Raw:
    """Declare a resource to the gate, and return its encoded JSON with the original precision of its decimals."""
    declare_entry(entry)
    return msgspec.Raw(entry.body or encode(entry.resource))


def bundle_entry(entry: Entry, base: str, mode: str = "match") -> dict[str, Any]:
    """Return a searchset entry for a resource."""
    return {
        "fullUrl": f"{base}/{entry.type}/{entry.id}",
        "resource": raw(entry),
        "search": {"mode": mode},
    }


def with_full_url(entry: dict[str, Any]) -> dict[str, Any]:
    """Add a `urn:uuid:` URL to an entry that has none. The UUID is derived from the content, so it is deterministic."""
    if "fullUrl" in entry:
        return entry
    return {"fullUrl": uuid.uuid5(uuid.NAMESPACE_URL, encode(entry["resource"]).decode()).urn, **entry}


def ignored_entries(ignored_names: Sequence[str]) -> list[dict[str, Any]]:
    """Return a warning entry that lists the ignored parameters, if there are any."""
    if not ignored_names:
        return []
    issue = {
        "severity": "warning",
        "code": "not-supported",
        "details": {"text": f"These parameters were ignored: {', '.join(ignored_names)}"},
    }
    outcome = {"resourceType": "OperationOutcome", "id": "ignored", "issue": [issue]}
    return [{"resource": outcome, "search": {"mode": "outcome"}}]


def searchset(
    entries: Iterable[dict[str, Any]],
    self_url: str,
    total: int | None,
    next_url: str | None = None,
    *,
    is_incomplete: bool = False,
) -> dict[str, Any]:
    """Return a searchset Bundle, which always ends with a general warning that results may be incomplete.

    `total` counts the matches on all pages, and `next_url` is the URL of the next page. `is_incomplete` adds a second
    warning, which says that records that the requester may read are missing.
    """
    missing_warnings = [partial_results.missing_entry()] if is_incomplete else []
    missing_warnings += partial_results.outage_entries()
    links = [{"relation": "self", "url": self_url}]
    if next_url is not None:
        links.append({"relation": "next", "url": next_url})
    return {
        "resourceType": "Bundle",
        "type": "searchset",
        **({} if total is None else {"total": total}),
        "link": links,
        "entry": [with_full_url(entry) for entry in (*entries, *missing_warnings, partial_results.entry())],
    }
