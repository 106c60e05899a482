"""From a validated bundle to what is sealed: one payload per entry, its original bytes untouched."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from consilium.client.crypto.envelope import (
    FULL_URL_CHARS_MAX,
    LABEL_CHARS_MAX,
    LABELS_MAX,
    REFERENCES_MAX,
    RESOURCE_ID_CHARS_MAX,
    HeaderFields,
    reference_tag,
)
from consilium.client.operations.records.records import Payload
from consilium.contracts.records.records import BUNDLE_RECORDS_MAX
from consilium.ingest.classification.classifier import NOT_PART2, Author, Classified, authors_of, classify
from consilium.ingest.classification.contained import freed_from
from consilium.ingest.classification.links import Sourced
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.validation.bundle import Bundle, Entry
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

FHIR_JSON: Final = "application/fhir+json"
_RELATED: Final = ("encounter", "context", "partOf", "basedOn", "hasMember", "derivedFrom", "result", "focus")


@dataclass(frozen=True, slots=True)
class Prepared:
    """A bundle ready to be sealed, and why each entry is of its classes.

    The payloads are those of the entries, in their order, then what withheld documents would take along
    (`contained`)."""

    payloads: tuple[Payload, ...]
    classified: tuple[Classified, ...]


def prepare(
    bundle: Bundle,
    table: Table | None = None,
    author: Author = NOT_PART2,
    known: Mapping[str, tuple[int, ...]] | None = None,
    *,
    resources: Sequence[Mapping[str, Any]] | None = None,
    obeys: bool = False,
) -> Prepared:
    """The bundle's entries in their order, classified, ready for `client.operations.records.records.import_records`.

    `author` and `known` as `classification.classify`; `resources` are the entries' values, where they are at hand.
    `obeys` says that the caller holds the entries' conditions against what was recorded before: from others they are
    refused (`bundle.condition_failed`). Raises Refused `bundle.oversized` where the records in withheld documents are
    too many. Heavy, as reading a bundle is: not on the event loop.
    """
    asking = next((one for one in bundle.entries if one.condition and one.condition.needs_journal), None)
    if asking is not None and not obeys:
        raise Refused("bundle.condition_failed", f"entry[{asking.index}]: `records import` can tell")
    table = table or network_table()
    if resources is None:
        resources = [json.loads(entry.raw) for entry in bundle.entries]
    classified = classify(
        [
            Sourced(entry.full_url, resource)
            for entry, resource in zip(bundle.entries, resources, strict=True)
        ],
        table,
        author,
        known,
    )
    names = _names(bundle.entries)
    entries = list(zip(bundle.entries, resources, classified, strict=True))
    freed = [one for entry, resource, found in entries for one in freed_from(entry, resource, found, table)]
    if freed and len(entries) + len(freed) > BUNDLE_RECORDS_MAX:
        told = f"{len(entries)} entries, and {len(freed)} records in withheld documents; at most {BUNDLE_RECORDS_MAX}"
        raise Refused("bundle.oversized", told)
    payloads = tuple(
        Payload(entry.raw, header_of(entry, resource, found, names), found.classes, entry.record)
        for entry, resource, found in (*entries, *((one.entry, one.resource, one.found) for one in freed))
    )
    return Prepared(payloads, tuple(classified))


def header_of(
    entry: Entry, resource: Mapping[str, Any], found: Classified, names: Mapping[str, str]
) -> HeaderFields:
    """What the author says of an entry. `names` has the `Type/id` of what the bundle names by fullUrl."""
    full_url, resource_id = entry.full_url or "", entry.resource_id or ""
    period = data_period(resource)
    labels = [label for label in (found.confidentiality, *found.labels) if len(label) <= LABEL_CHARS_MAX]
    authors = [names.get(reference, reference) for reference in authors_of(resource)]
    related = [names.get(reference, reference) for reference in _related(resource)]
    return HeaderFields(
        resource_type=entry.resource_type,
        # A longer id or URL stands in the payload's bundle only: the header is for those who enforce obligations.
        resource_id=resource_id if len(resource_id) <= RESOURCE_ID_CHARS_MAX else "",
        media_type=FHIR_JSON,
        full_url=full_url if len(full_url) <= FULL_URL_CHARS_MAX else "",
        period_start_ms=period.start_ms if period is not None else None,
        period_end_ms=period.end_ms if period is not None else None,
        labels=tuple(labels[:LABELS_MAX]),
        authors=_tags(authors),
        related=_tags(related),
        is_cut=len(found.labels) >= len(labels)
        or len(labels) > LABELS_MAX
        or max(len(authors), len(related)) > REFERENCES_MAX,
    )


def _tags(references: Sequence[str]) -> tuple[bytes, ...]:
    return tuple(reference_tag(reference) for reference in references[:REFERENCES_MAX])


def _names(entries: Sequence[Entry]) -> dict[str, str]:
    """fullUrl -> Type/id, so that a reference has one name inside a bundle and outside."""
    return {
        entry.full_url: f"{entry.resource_type}/{entry.resource_id}"
        for entry in entries
        if entry.full_url and entry.resource_id
    }


def _related(resource: Mapping[str, Any]) -> list[str]:
    """What the resource was made in or from, by reference."""
    found: list[str] = []
    for name in _RELATED:
        values = resource.get(name)
        for item in values if isinstance(values, list) else [values]:
            if not isinstance(item, dict):
                continue
            inner = item.get("encounter") if "reference" not in item else [item]
            for one in inner if isinstance(inner, list) else []:
                if isinstance(one, dict) and isinstance(one.get("reference"), str):
                    found.append(one["reference"])
    return list(dict.fromkeys(found))
