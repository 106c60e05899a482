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

_SAID: Final = Tag("consilium/what-a-record-says/1")
_OF_SYSTEMS: Final = frozenset({"id", "meta"})
_ABOUT: Final = frozenset({"context", "encounter", "patient", "subject"})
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
    except (ValueError, RecursionError):
        return _SAID.digest(payload)
    if not isinstance(resource, dict) or "resourceType" not in resource:
        return _SAID.digest(payload)
    kept = {
        name: _without_reference(name, part) for name, part in resource.items() if name not in _OF_SYSTEMS
    }
    text = kept.get("text")
    if isinstance(text, dict) and text.get("status") == "generated":
        del kept["text"]
    return _SAID.digest(in_one_form(kept).encode())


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
    alike: dict[bytes, list[bytes]] = {}
    for record, digest in said.items():
        alike.setdefault(digest, []).append(record)
    several = [one for group in alike.values() if len(group) > 1 for one in group]

    async def known(record: bytes) -> records.Record | None:
        return await session.state(records.RECORDS, record)

    found = dict(zip(several, await in_parts(several, known), strict=True))
    repeated = {}
    for group in alike.values():
        anchored = [(one.anchored_ms, one.author, record) for record in group if (one := found.get(record))]
        if not anchored:
            continue
        _, author, first = min(anchored)
        repeated.update({record: first for _, other, record in anchored if other != author})
    return repeated


def _without_reference(name: str, part: Any) -> Any:
    if name not in _ABOUT or not isinstance(part, dict):
        return part
    return {inner: value for inner, value in part.items() if inner not in ("display", "reference")}
