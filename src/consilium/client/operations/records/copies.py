"""Detect duplicates of a document that several hospitals recorded, such as a letter sent to two of them.

Only a reader of both records can compare them, so this works on decrypted content. No content digest leaves the
reader, because a digest on the chain or at a custodian would allow guessing attacks.

Two records are duplicates if they match apart from local ids and patient and encounter references. Records by the
same author are never duplicates.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from consilium.client.operations.network.history import in_parts
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ledger.crypto import Digest, Tag

_CONTENT_TAG: Final = Tag("consilium/what-a-record-says/1")
_LOCAL_FIELDS: Final = frozenset({"id", "meta"})
_REFERENCE_FIELDS: Final = frozenset({"context", "encounter", "patient", "subject"})
_canonical: Final = json.JSONEncoder(sort_keys=True, separators=(",", ":"), check_circular=False)


def said_in(payload: bytes) -> Digest:
    """Return a digest of a record's content without local ids. Use it only to compare decrypted records locally.

    Args:
        payload: The decrypted record. Anything other than a FHIR JSON resource is hashed unchanged.

    Returns:
        The digest, for `copies`.
    """
    try:
        resource = json.loads(payload, parse_float=as_written)
    except ValueError, RecursionError:
        return _CONTENT_TAG.digest(payload)
    if not isinstance(resource, dict) or "resourceType" not in resource:
        return _CONTENT_TAG.digest(payload)
    content_fields = {
        name: _without_reference(name, field_value)
        for name, field_value in resource.items()
        if name not in _LOCAL_FIELDS
    }
    narrative = content_fields.get("text")
    if isinstance(narrative, dict) and narrative.get("status") == "generated":
        del content_fields["text"]
    try:
        return _CONTENT_TAG.digest(in_one_form(content_fields).encode())
    except RecursionError:  # Encoding needs more stack than decoding.
        return _CONTENT_TAG.digest(payload)


def as_written(number: str) -> dict[str, str]:
    """Preserve a JSON decimal's exact text, because 1.0 and 1.00 are different measurements.

    Args:
        number: The decimal's text, as `json.loads` passes it to `parse_float`.

    Returns:
        A dictionary that holds the text under the empty key.
    """
    return {"": number}


def in_one_form(resource: Mapping[str, Any]) -> str:
    """Serialise a resource as canonical JSON, with sorted keys and no whitespace.

    Args:
        resource: The parsed resource.

    Returns:
        The JSON text.
    """
    return _canonical.encode(resource)


async def copies(session: Session, said: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Map each record that duplicates another author's to the one recorded first.

    Args:
        said: The `said_in` digest of each record, by id.

    Returns:
        The original record's id for each duplicate's id.
    """
    records_by_digest: dict[bytes, list[bytes]] = {}
    for record_id, digest in said.items():
        records_by_digest.setdefault(digest, []).append(record_id)
    duplicate_ids = [
        record_id for group in records_by_digest.values() if len(group) > 1 for record_id in group
    ]

    async def load_record(record_id: bytes) -> records.Record | None:
        return await session.state(records.RECORDS, record_id)

    states_by_record = dict(zip(duplicate_ids, await in_parts(duplicate_ids, load_record), strict=True))
    originals_by_duplicate = {}
    for group in records_by_digest.values():
        anchored_records = [
            (record_state.anchored_ms, record_state.author, record_id)
            for record_id in group
            if (record_state := states_by_record.get(record_id))
        ]
        if not anchored_records:
            continue
        _, author, original_id = min(anchored_records)
        originals_by_duplicate.update(
            {
                record_id: original_id
                for _, record_author, record_id in anchored_records
                if record_author != author
            }
        )
    return originals_by_duplicate


def _without_reference(field_name: str, field_value: Any) -> Any:
    if field_name not in _REFERENCE_FIELDS or not isinstance(field_value, dict):
        return field_value
    return {key: value for key, value in field_value.items() if key not in ("display", "reference")}
