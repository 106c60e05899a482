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
_ATTRIBUTE_PREFIX: Final = "urn:epcglobal:cbv:mda#"
_IDENTIFIERS: Final = frozenset(
    (
        *("epcList", "childEPCs", "inputEPCList", "outputEPCList", "parentID"),
        *("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList", "epcClass"),
        *("readPoint", "bizLocation", "id", "sourceList", "source", "destinationList", "destination"),
    )
)
"""The fields that hold GS1 keys, and those that contain such fields."""


class ExportedEvent(NamedTuple):
    """An event in JSON-LD, with the labels (URI, lot number, expiry date) to export as master data."""

    fields: Json
    labels: Sequence[tuple[str, str, date | None]] = ()


def document(events: Sequence[ExportedEvent], created_ms: int) -> Json:
    """Return an `EPCISDocument` with these events."""
    context, event_list = _shared_context(events)
    vocabularies = _master_data(events)
    header = {"epcisHeader": {"epcisMasterData": vocabularies}} if vocabularies else {}
    return _envelope("EPCISDocument", context, created_ms) | header | {"epcisBody": {"eventList": event_list}}


def query_document(
    events: Sequence[ExportedEvent], created_ms: int, query_name: str = "SimpleEventQuery"
) -> Json:
    """Return an `EPCISQueryDocument` with these events as the results of a query."""
    context, event_list = _shared_context(events)
    results = {"queryName": query_name, "resultsBody": {"eventList": event_list} | _master_data(events)}
    return _envelope("EPCISQueryDocument", context, created_ms) | {"epcisBody": {"queryResults": results}}


def single_event(fields: Json) -> Json:
    """Return the event with its own `@context`, so that it is valid outside a document."""
    return fields | {"@context": [CONTEXT, *fields.get("@context", ())]}


def with_digital_links(value: Any) -> Any:
    """Return an event in which every EPC URN of its goods, locations and parties is a GS1 Digital Link."""
    if isinstance(value, dict):
        return {
            name: with_digital_links(field_value) if name in _IDENTIFIERS else field_value
            for name, field_value in value.items()
        }
    if isinstance(value, list):
        converted = [with_digital_links(element) for element in value]
        return (
            list(dict.fromkeys(converted))
            if all(isinstance(element, str) for element in value)
            else converted
        )
    return (link_of(value) or value) if isinstance(value, str) and value.startswith("urn:") else value


def _envelope(document_type: str, context: list[Any], created_ms: int) -> Json:
    created = dates.format_instant(created_ms)
    return {"@context": context, "type": document_type, "schemaVersion": VERSION, "creationDate": created}


def _shared_context(events: Iterable[ExportedEvent]) -> tuple[list[Any], list[Json]]:
    """Return one JSON-LD `@context` with all events' namespace prefixes, and the events without theirs. An event keeps
    a prefix if an earlier event defines it differently.
    """
    shared_prefixes: dict[str, str] = {}
    event_list = []
    for event in events:
        fields = dict(event.fields)
        declared_prefixes = [pair for context in fields.pop("@context", ()) for pair in context.items()]
        conflicting_prefixes = {
            prefix: uri for prefix, uri in declared_prefixes if shared_prefixes.setdefault(prefix, uri) != uri
        }
        event_list.append({"@context": [conflicting_prefixes], **fields} if conflicting_prefixes else fields)
    return [CONTEXT, shared_prefixes] if shared_prefixes else [CONTEXT], event_list


def _master_data(events: Iterable[ExportedEvent]) -> Json:
    """Return the `vocabularyList` field, if any. It omits a value on which the events disagree."""
    attributes_by_uri: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for uri, lot, expiry_date in (label for event in events for label in event.labels):
        if lot:
            attributes_by_uri[uri]["lotNumber"].add(lot)
        if expiry_date:
            attributes_by_uri[uri]["itemExpirationDate"].add(expiry_date.isoformat())
    elements = [
        {
            "id": uri,
            "attributes": [
                {"id": _ATTRIBUTE_PREFIX + name, "attribute": min(values)}
                for name, values in attributes.items()
                if len(values) == 1
            ],
        }
        for uri, attributes in attributes_by_uri.items()
    ]
    return (
        {"vocabularyList": [{"type": _CLASS_VOCABULARY, "vocabularyElementList": elements}]}
        if elements
        else {}
    )
