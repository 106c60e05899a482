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
LISTABLE_FIELDS: Final = ("eventType", "epc", "bizStep", "disposition", "readPoint", "bizLocation")
"""The indexed fields whose values a client can list."""

_VOCABULARIES: Final = {"bizStep": vocabulary.STEPS, "disposition": vocabulary.DISPOSITIONS}


def values_at(value: Any, *path: str) -> list[Any]:
    """Return the values at a path of field names. Lists on the way are flattened."""
    if isinstance(value, list):
        return [nested_value for element in value for nested_value in values_at(element, *path)]
    if not path:
        return [] if value is None else [value]
    return values_at(value.get(path[0]), *path[1:]) if isinstance(value, dict) else []


def texts(event: Json, fields: Iterable[str], *path: str) -> list[str]:
    """Return the text values at the same path under several fields."""
    return [value for field in fields for value in values_at(event, field, *path) if isinstance(value, str)]


def canonical(field: str, value: str) -> str:
    """Return the canonical form of an indexed field's value: a bare vocabulary term or a GS1 Digital Link."""
    if field in _VOCABULARIES:
        return _VOCABULARIES[field].word(value) or value
    return value if field in ("eventType", "eventID", "gtin") else link_of(value) or value


def indexed_values(event: Json) -> Iterator[tuple[str, str]]:
    """Yield a (field, value) pair for each indexed value of an event, without normalising the value."""
    instances = texts(event, INSTANCES)
    goods = (*instances, *texts(event, QUANTITY_LISTS, "epcClass"))
    yield "eventType", event["type"]
    yield from (("epc", epc) for epc in instances)
    yield from (("gtin", gtin) for gtin in {getattr(key_at(uri), "gtin", "") for uri in goods} if gtin)
    for field in ("eventID", "bizStep", "disposition"):
        yield from ((field, text) for text in texts(event, [field]))
    for field in ("readPoint", "bizLocation"):
        yield from ((field, location_uri) for location_uri in texts(event, [field], "id"))
