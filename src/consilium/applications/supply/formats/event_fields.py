"""The searchable values of an event in JSON-LD, in the canonical form in which queries compare them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from consilium.applications.supply.formats.codes import link_of
from consilium.applications.supply.formats.epcis_json import Json
from consilium.applications.supply.formats.event_bodies import EPC_LISTS, QUANTITY_LISTS
from consilium.applications.supply.formats.event_members import key_at
from consilium.applications.supply.model import vocabulary

INSTANCES: Final = (*EPC_LISTS, "parentID")
"""The fields that identify individual packs and cases."""
LISTED: Final = ("eventType", "epc", "bizStep", "disposition", "readPoint", "bizLocation")
"""The indexed fields whose values a client can list."""

_VOCABULARIES: Final = {"bizStep": vocabulary.STEPS, "disposition": vocabulary.DISPOSITIONS}


def at(value: Any, *path: str) -> list[Any]:
    """Return the values at a path of field names. Lists on the way are flattened."""
    if isinstance(value, list):
        return [found for one in value for found in at(one, *path)]
    if not path:
        return [] if value is None else [value]
    return at(value.get(path[0]), *path[1:]) if isinstance(value, dict) else []


def texts(event: Json, fields: Iterable[str], *path: str) -> list[str]:
    """Return the text values at the same path under several fields."""
    return [one for field in fields for one in at(event, field, *path) if isinstance(one, str)]


def canonical(field: str, value: str) -> str:
    """Return the one notation of an indexed field's value: a bare vocabulary term or a GS1 Digital Link."""
    if field in _VOCABULARIES:
        return _VOCABULARIES[field].word(value) or value
    return value if field in ("eventType", "eventID", "gtin") else link_of(value) or value


def indexed(event: Json) -> Iterator[tuple[str, str]]:
    """Yield each indexed field of an event with each of its values, as they are written."""
    instances = texts(event, INSTANCES)
    goods = (*instances, *texts(event, QUANTITY_LISTS, "epcClass"))
    yield "eventType", event["type"]
    yield from (("epc", one) for one in instances)
    yield from (("gtin", one) for one in {getattr(key_at(uri), "gtin", "") for uri in goods} if one)
    for field in ("eventID", "bizStep", "disposition"):
        yield from ((field, one) for one in texts(event, [field]))
    for field in ("readPoint", "bizLocation"):
        yield from ((field, one) for one in texts(event, [field], "id"))
