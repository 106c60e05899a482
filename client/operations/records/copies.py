"""Copies: one document that several hospitals recorded, recognised by whoever reads them.

A letter goes to two hospitals, and both record it. Only who may read both can see that they are the same, and does so
here, from what was opened. Nothing that follows from the text leaves the reader: a digest on the chain, or at a
custodian, would let anybody test a guess of it.

Two records are copies if they say the same, whatever their system calls them, the patient and the encounter. Of one
author, two records stay two.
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


def said_in(payload: bytes) -> Digest:
    """What a record says, in short: to compare records that were opened, and for nothing else."""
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
    """A decimal as JSON has it: 1.0 and 1.00 are two measurements."""
    return {"": number}


def in_one_form(resource: Mapping[str, Any]) -> str:
    """JSON whose bytes do not depend on order or blanks."""
    return json.dumps(resource, sort_keys=True, separators=(",", ":"))


async def copies(session: Session, said: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Of records that were read, the ids of those that repeat another author's, each with the one that was recorded
    first. `said` has `said_in` of each."""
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
