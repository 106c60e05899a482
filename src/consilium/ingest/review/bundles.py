"""Write a batch's changes as a FHIR Bundle that a person can read and edit, and read them back."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec

from consilium.ledger.errors import Refused


class HeldChange(NamedTuple):
    """A resource under its source's reference, or its deletion if `resource` is None."""

    reference: str
    resource: bytes | None


class _Request(msgspec.Struct):
    method: Literal["PUT", "POST", "DELETE"]
    url: str = ""


class _Entry(msgspec.Struct, omit_defaults=True):
    request: _Request
    resource: msgspec.Raw = msgspec.Raw()


class _Bundle(msgspec.Struct, rename="camel"):
    resource_type: Literal["Bundle"]
    type: str
    entry: list[_Entry]


def encode_changes(changes: Iterable[tuple[str, bytes | None]]) -> bytes:
    """Encode (reference, resource) pairs as a transaction Bundle for a review item, preserving each resource's bytes. A
    resource of None is a deletion.
    """
    entries = [
        _Entry(_Request("DELETE", reference))
        if resource is None
        else _Entry(_Request("PUT" if reference else "POST", reference), msgspec.Raw(resource))
        for reference, resource in changes
    ]
    return msgspec.json.encode(_Bundle("Bundle", "transaction", entries))


def decode_changes(original: bytes) -> list[HeldChange]:
    """Decode the changes in a review item's stored Bundle. Raises Refused `review.bad_original`."""
    try:
        entries = msgspec.json.decode(original, type=_Bundle).entry
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("review.bad_original", str(error)) from None
    for index, entry in enumerate(entries):
        if (entry.request.method == "DELETE") == bool(entry.resource):
            raise Refused(
                "review.bad_original", f"entry[{index}] needs either a resource or the method DELETE"
            )
    return [HeldChange(entry.request.url, bytes(entry.resource) or None) for entry in entries]
