"""Write EPCIS 2.0 documents in JSON-LD from the bodies in the event log."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import date
from typing import Any, Final, NamedTuple

from consilium.applications.supply.formats.codes import link_of
from consilium.applications.supply.formats.epcis_json import Json
from consilium.formats import dates

CONTEXT: Final = "https://ref.gs1.org/standards/epcis/2.0.0/epcis-context.jsonld"
VERSION: Final = "2.0"
_CLASS_VOCABULARY: Final = "urn:epcglobal:epcis:vtype:EPCClass"
_ATTRIBUTE: Final = "urn:epcglobal:cbv:mda#"
_IDENTIFIERS: Final = frozenset(
    (
        *("epcList", "childEPCs", "inputEPCList", "outputEPCList", "parentID"),
        *("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList", "epcClass"),
        *("readPoint", "bizLocation", "id", "sourceList", "source", "destinationList", "destination"),
    )
)
"""The fields that hold GS1 keys, and those that contain such fields."""


class ExportedEvent(NamedTuple):
    """An event in JSON-LD, and the URI, lot number and expiry date of the goods that master data must describe."""

    fields: Json
    labels: Sequence[tuple[str, str, date | None]] = ()


def document(events: Sequence[ExportedEvent], created_ms: int) -> Json:
    """Return an `EPCISDocument` with these events."""
    context, listed = _shared_context(events)
    vocabularies = _master_data(events)
    header = {"epcisHeader": {"epcisMasterData": vocabularies}} if vocabularies else {}
    return _envelope("EPCISDocument", context, created_ms) | header | {"epcisBody": {"eventList": listed}}


def query_document(events: Sequence[ExportedEvent], created_ms: int, name: str = "SimpleEventQuery") -> Json:
    """Return an `EPCISQueryDocument` with these events as the results of a query."""
    context, listed = _shared_context(events)
    results = {"queryName": name, "resultsBody": {"eventList": listed} | _master_data(events)}
    return _envelope("EPCISQueryDocument", context, created_ms) | {"epcisBody": {"queryResults": results}}


def single_event(fields: Json) -> Json:
    """Return an event with the context that it needs outside of a document."""
    return fields | {"@context": [CONTEXT, *fields.get("@context", ())]}


def with_digital_links(value: Any) -> Any:
    """Return an event in which every EPC URN of its goods, locations and parties is a GS1 Digital Link."""
    if isinstance(value, dict):
        return {name: with_digital_links(one) if name in _IDENTIFIERS else one for name, one in value.items()}
    if isinstance(value, list):
        converted = [with_digital_links(one) for one in value]
        return list(dict.fromkeys(converted)) if all(isinstance(one, str) for one in value) else converted
    return (link_of(value) or value) if isinstance(value, str) and value.startswith("urn:") else value


def _envelope(kind: str, context: list[Any], created_ms: int) -> Json:
    created = dates.format_instant(created_ms)
    return {"@context": context, "type": kind, "schemaVersion": VERSION, "creationDate": created}


def _shared_context(events: Iterable[ExportedEvent]) -> tuple[list[Any], list[Json]]:
    """Move the events' prefixes to the document. An event keeps a prefix that an earlier one defines differently."""
    shared: dict[str, str] = {}
    listed = []
    for event in events:
        fields = dict(event.fields)
        declared = [pair for context in fields.pop("@context", ()) for pair in context.items()]
        own = {prefix: uri for prefix, uri in declared if shared.setdefault(prefix, uri) != uri}
        listed.append({"@context": [own], **fields} if own else fields)
    return [CONTEXT, shared] if shared else [CONTEXT], listed


def _master_data(events: Iterable[ExportedEvent]) -> Json:
    """Return the `vocabularyList` field, if any. It omits a value on which the events disagree."""
    stated: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for uri, lot, last_day in (label for event in events for label in event.labels):
        if lot:
            stated[uri]["lotNumber"].add(lot)
        if last_day:
            stated[uri]["itemExpirationDate"].add(last_day.isoformat())
    elements = [
        {
            "id": uri,
            "attributes": [
                {"id": _ATTRIBUTE + name, "attribute": min(values)}
                for name, values in attributes.items()
                if len(values) == 1
            ],
        }
        for uri, attributes in stated.items()
    ]
    return (
        {"vocabularyList": [{"type": _CLASS_VOCABULARY, "vocabularyElementList": elements}]}
        if elements
        else {}
    )
