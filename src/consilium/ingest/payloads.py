"""Convert a validated bundle to classified payloads, preserving each entry's original bytes."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.client.crypto.envelope import (
    FULL_URL_CHARS_MAX,
    LABEL_CHARS_MAX,
    LABELS_MAX,
    REFERENCES_MAX,
    RESOURCE_ID_CHARS_MAX,
    HeaderFields,
    reference_tag,
)
from consilium.client.crypto.part_tags import visit_name, with_part_tags
from consilium.client.operations.records.records import Payload
from consilium.client.session import new_id
from consilium.contracts.records.records import BUNDLE_RECORDS_MAX
from consilium.formats.fhir.display import select
from consilium.formats.fhir.strict_json import parse_validated
from consilium.formats.fhir.values import parts
from consilium.ingest.classification.classifier import NOT_PART2, Author, Classified, authors_of, classify
from consilium.ingest.classification.contained import extract_contained
from consilium.ingest.classification.letters import SCREENED_LABEL
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.validation.bundle import Bundle, Entry
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

REPAIR_LABEL_PREFIX: Final = "repair-"
FHIR_JSON: Final = "application/fhir+json"
_RELATED: Final = ("encounter", "context", "partOf", "basedOn", "hasMember", "derivedFrom", "result", "focus")


@dataclass(frozen=True, slots=True)
class Prepared:
    """A bundle's payloads and the classification of each entry.

    The entries' payloads come first, followed by the resources extracted from sensitive documents (`contained`).
    """

    payloads: tuple[Payload, ...]
    classified: tuple[Classified, ...]
    sources: frozenset[str] = frozenset()
    """The names outside the bundle from which its entries inherit categories."""
    assigned_numbers: Mapping[str, tuple[int, ...]] = dataclasses.field(default_factory=dict)
    """The categories of the order numbers that status messages have given to sensitive orders, by name."""
    listings: Mapping[str, tuple[int, ...]] = dataclasses.field(default_factory=dict)
    """The categories that sensitive orders give to the results that their reports list outside the bundle, by name."""


def prepare(
    bundle: Bundle,
    table: Table | None = None,
    author: Author = NOT_PART2,
    known: Mapping[str, tuple[int, ...]] | None = None,
    *,
    resources: Sequence[Mapping[str, Any]] | None = None,
    obeys: bool = False,
    birth_date: str = "",
) -> Prepared:
    """Classify a bundle and build the payloads for `client.operations.records.records.import_records`.

    `author`, `known` and `birth_date` are as for `classify`. `resources` are the parsed entries, if available. Set
    `obeys` if the caller checks the entries' conditions against the journal. This is CPU-heavy, so run it off the event
    loop.

    Raises:
        Refused: `bundle.condition_failed` for a condition without `obeys`, or `bundle.oversized`.
    """
    conditional_entry = next(
        (entry for entry in bundle.entries if entry.condition and entry.condition.needs_journal), None
    )
    if conditional_entry is not None and not obeys:
        raise Refused(
            "bundle.condition_failed",
            f"entry[{conditional_entry.index}]: only `records import` can check this condition",
        )
    table = table or network_table()
    if resources is None:
        resources = [parse_validated(entry.raw) for entry in bundle.entries]
    classifications = classify(
        [
            SourcedResource(entry.full_url, resource)
            for entry, resource in zip(bundle.entries, resources, strict=True)
        ],
        table,
        author,
        known,
        birth_date,
        [entry.classes for entry in bundle.entries],
    )
    references_by_url = _references_by_url(bundle.entries)
    entries = list(zip(bundle.entries, resources, classifications, strict=True))
    extracted_records = [
        extracted_record
        for entry, resource, classification in entries
        for extracted_record in extract_contained(entry, resource, classification, table)
    ]
    if extracted_records and len(entries) + len(extracted_records) > BUNDLE_RECORDS_MAX:
        detail = (
            f"{len(entries)} entries, and {len(extracted_records)} records in withheld documents; "
            f"at most {BUNDLE_RECORDS_MAX}"
        )
        raise Refused("bundle.oversized", detail)
    payloads = tuple(
        Payload(
            entry.raw,
            header_of(entry, resource, classification, references_by_url),
            classification.classes,
            entry.record,
        )
        for entry, resource, classification in (
            *entries,
            *(
                (extracted_record.entry, extracted_record.resource, extracted_record.classification)
                for extracted_record in extracted_records
            ),
        )
    )
    return Prepared(payloads, tuple(classifications))


def with_record_ids(prepared: Prepared) -> Prepared:
    """Give each payload a new ledger id, by which the caller can follow it through an import."""
    payloads = tuple(dataclasses.replace(payload, record=new_id()) for payload in prepared.payloads)
    return dataclasses.replace(prepared, payloads=payloads)


def header_of(
    entry: Entry,
    resource: Mapping[str, Any],
    classification: Classified,
    references_by_url: Mapping[str, str],
) -> HeaderFields:
    """Build an entry's record header. `references_by_url` maps the bundle's fullUrls to `Type/id`."""
    full_url, resource_id = entry.full_url or "", entry.resource_id or ""
    period = data_period(resource)
    screened_labels = [SCREENED_LABEL] if classification.is_screened else []
    labels = [
        label
        for label in (classification.confidentiality, *classification.labels, *screened_labels)
        if len(label) <= LABEL_CHARS_MAX
    ]
    authors = [references_by_url.get(reference, reference) for reference in authors_of(resource)]
    related_references = [
        references_by_url.get(reference, reference) for reference in _related_references(resource)
    ]
    header = HeaderFields(
        resource_type=entry.resource_type,
        # An overlong id or URL is omitted. The header is only needed for enforcing consent conditions.
        resource_id=resource_id if len(resource_id) <= RESOURCE_ID_CHARS_MAX else "",
        media_type=FHIR_JSON,
        full_url=full_url if len(full_url) <= FULL_URL_CHARS_MAX else "",
        period_start_ms=period.start_ms if period is not None else None,
        period_end_ms=period.end_ms if period is not None else None,
        labels=tuple(labels[:LABELS_MAX]),
        authors=_tags(authors),
        related=_tags(related_references),
        is_cut=len(classification.labels) + len(screened_labels) >= len(labels)
        or len(labels) > LABELS_MAX
        or max(len(authors), len(related_references)) > REFERENCES_MAX,
    )
    return with_part_tags(header, resource)


def repair_label(record_id: bytes) -> str:
    """Return the header label of a record that a repair has written.

    It has part of the record's id, so that it does not apply to a later version that copies the header.
    """
    return f"{REPAIR_LABEL_PREFIX}{record_id.hex()}"[:LABEL_CHARS_MAX]


def labelled_as_repair(payload: Payload, record_id: bytes) -> Payload:
    """Return a payload whose header tells followers that it is no news, unless the header has no room for that."""
    labels = (*payload.header.labels, repair_label(record_id))[:LABELS_MAX]
    return dataclasses.replace(payload, header=msgspec.structs.replace(payload.header, labels=labels))


def _tags(references: Sequence[str]) -> tuple[bytes, ...]:
    return tuple(map(reference_tag, references[:REFERENCES_MAX]))


def _references_by_url(entries: Sequence[Entry]) -> dict[str, str]:
    """Map each fullUrl to `Type/id`, so that references are the same inside and outside the bundle."""
    return {
        entry.full_url: f"{entry.resource_type}/{entry.resource_id}"
        for entry in entries
        if entry.full_url and entry.resource_id
    }


def _related_references(resource: Mapping[str, Any]) -> list[str]:
    """Return the references to a resource's context, such as its encounter, order and sources."""
    references: list[str] = []
    for name in _RELATED:
        if name not in resource:
            continue
        values = resource[name]
        for element in values if isinstance(values, list) else [values]:
            if not isinstance(element, dict):
                continue
            links = element.get("encounter") if "reference" not in element else [element]
            for link in links if isinstance(links, list) else []:
                if isinstance(link, dict) and isinstance(link.get("reference"), str):
                    references.append(link["reference"])
    visits = parts(resource["encounter"]) if "encounter" in resource else []
    if "context" in resource:
        visits += parts(resource["context"]) + parts(select(resource, "context.encounter"))
    for visit in visits:
        if "identifier" in visit:
            references += map(visit_name, parts(visit["identifier"]))
    return list(dict.fromkeys(references))
