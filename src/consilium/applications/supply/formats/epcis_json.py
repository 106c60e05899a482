"""Parse EPCIS 2.0 in JSON and JSON-LD: capture documents, query results and single events.

Each event becomes an object with the standard's field names. Extensions are named by namespace, as in
`{https://example.com/}colour`, so that they are identical under any prefix and in XML.

Source: EPCIS 2.0, section 10, and its JSON schema.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.applications.supply.formats.problems import Faults, quote_value
from consilium.applications.supply.model.timestamps import loose_ms_of
from consilium.formats import strict

Json = dict[str, Any]

PREFIXES: Final = {
    "cbv": "https://ref.gs1.org/cbv/",
    "cbvmda": "urn:epcglobal:cbv:mda",
    "epcis": "https://ref.gs1.org/epcis/",
    "gs1": "https://gs1.org/voc/",
    "rdfs": "http://www.w3.org/2000/01/rdf-schema#",
}
"""The namespace prefixes that the standard EPCIS context declares."""
_EPCIS_TYPE_PREFIXES: Final = ("epcis:", "https://ref.gs1.org/epcis/", "https://ns.gs1.org/epcis/")
_PREFIXED_FIELDS: Final = frozenset(
    {"epcis:bizRules", "epcis:certificationInfo", "epcis:persistentDisposition"}
)
"""Standard fields that Consilium exports with an `epcis:` prefix in positions where the XML schema allows them but the
JSON schema does not.
"""
_COMMENT_FIELDS: Final = frozenset({"rdfs:comment", "comment"})


_IGNORED_FIELDS: Final = (
    *(
        "@context",
        "id",
        "@id",
        "type",
        "@type",
        "sender",
        "receiver",
        "instanceIdentifier",
        *sorted(_COMMENT_FIELDS),
    ),
    *("schemaVersion", "creationDate", "*.queryName", "*.subscriptionID", "*.vocabularyList.type"),
)
"""The document fields that do not describe goods, so they are skipped without a warning."""
IGNORE_FIELDS: Final = "ignoreFields"
"""The name of the document's list of extensions that the event hash excludes."""


class Attribute(NamedTuple):
    """An attribute in a document's master data: the identifier that it describes, its name and its value."""

    subject: str
    name: str
    value: Any


class Parsed(NamedTuple):
    """A document's events with their paths, its master data, and the extensions that the event hash excludes."""

    events: Sequence[tuple[str, Json]] = ()
    master_data: Sequence[Attribute] = ()
    unhashed: frozenset[str] = frozenset()
    is_xml: bool = False
    prefixes: Sequence[Mapping[str, str]] = ()
    """The namespace prefixes that apply to each event."""


def parse(document: Any, faults: Faults) -> Parsed:
    """Parse a document or a single event, and report the fields outside of events that are not read."""
    if not isinstance(document, dict):
        faults.add("", "the document is not an object")
        return Parsed()
    if not document.get("@context"):
        faults.add("@context", "it is missing; EPCIS in JSON requires it")
    document_type = _type_name(document)
    prefixes = _context_prefixes(document.get("@context"), PREFIXES, "@context", faults)
    if document_type not in ("EPCISDocument", "EPCISQueryDocument"):
        if "epcisBody" in document or not document_type:
            faults.add("type", f"{quote_value(document_type)} is not an EPCIS document type")
            return Parsed()
        return Parsed([("event", _parse_event(document, prefixes, "event", faults))], prefixes=[prefixes])
    with strict.reading(document, "", _IGNORED_FIELDS) as tracked_document:
        raw_events, list_path = _event_list(tracked_document, document_type, faults)
        master_data = list(_master_data(tracked_document))
        ignore_lists = [
            tracked_document[name] for name in document if name.rpartition(":")[2] == IGNORE_FIELDS
        ]
        strict.use([raw_events, ignore_lists])
    names = [
        name
        for ignore_list in ignore_lists
        if isinstance(ignore_list, list)
        for name in ignore_list
        if isinstance(name, str)
    ]
    unhashed_names = frozenset(_expand_names(dict.fromkeys(names), prefixes, IGNORE_FIELDS, faults))
    events, prefixes_per_event = [], []
    for index, raw_event in enumerate(raw_events):
        event_path = f"{list_path}[{index}]"
        if isinstance(raw_event, dict):
            event_prefixes = _context_prefixes(
                raw_event.get("@context"), prefixes, f"{event_path}.@context", faults
            )
            events.append((event_path, _parse_event(raw_event, event_prefixes, event_path, faults)))
            prefixes_per_event.append(event_prefixes)
        else:
            faults.add(event_path, "it is not an object")
    return Parsed(events, master_data, unhashed_names, prefixes=prefixes_per_event)


def _master_data(document: Json) -> Iterator[Attribute]:
    query_results = _objects(document.get("epcisBody"), "queryResults")
    result_bodies = [body for query_result in query_results for body in _objects(query_result, "resultsBody")]
    for master_data in (*_objects(document.get("epcisHeader"), "epcisMasterData"), *result_bodies):
        for vocabulary in _objects(master_data, "vocabularyList"):
            for element in _objects(vocabulary, "vocabularyElementList"):
                for attribute in _objects(element, "attributes"):
                    yield Attribute(
                        str(element.get("id")),
                        str(attribute.get("id")),
                        strict.use(attribute.get("attribute")),
                    )


def _objects(parent: Any, name: str) -> list[Json]:
    value = parent.get(name) if isinstance(parent, dict) else None
    return [child for child in (value if isinstance(value, list) else [value]) if isinstance(child, dict)]


def _type_name(fields: Json) -> str:
    type_name = fields.get("type", fields.get("@type"))
    if not isinstance(type_name, str):
        return ""
    type_name = type_name.strip()
    return next(
        (type_name[len(prefix) :] for prefix in _EPCIS_TYPE_PREFIXES if type_name.startswith(prefix)),
        type_name,
    )


def _event_list(document: Json, document_type: str, faults: Faults) -> tuple[list[Any], str]:
    if document_type == "EPCISDocument":
        if not isinstance(document.get("schemaVersion"), str):
            faults.add("schemaVersion", "it is missing")
        require_created(document.get("creationDate"), faults)
    body = document.get("epcisBody")
    if document_type == "EPCISQueryDocument" and isinstance(body, dict):
        results = body.get("queryResults")
        body = results.get("resultsBody") if isinstance(results, dict) else None
    if not isinstance(body, dict):
        faults.add("epcisBody", "it is missing: the document has no events")
        return [], ""
    if "event" in body and "eventList" not in body:
        return [body["event"]], "event"
    if not isinstance(body.get("eventList"), list):
        faults.add("eventList", "it is missing or is not a list")
        return [], ""
    return body["eventList"], "eventList"


def require_created(creation_date: Any, faults: Faults) -> None:
    """Record a fault unless the document has a valid creation date. The date may omit its time zone offset."""
    if creation_date is None:
        faults.add("creationDate", "it is missing")
    elif not isinstance(creation_date, str) or loose_ms_of(creation_date) is None:
        faults.add("creationDate", f"{quote_value(creation_date)} is not a date with a time")


def _context_prefixes(
    context: Any, inherited_prefixes: Mapping[str, str], path: str, faults: Faults
) -> Mapping[str, str]:
    """Return the namespace prefixes that apply within a JSON-LD context."""
    prefixes = dict(inherited_prefixes)
    for context_entry in context if isinstance(context, list) else [context]:
        if isinstance(context_entry, dict):
            for name, target in context_entry.items():
                namespace = target.get("@id") if isinstance(target, dict) else target
                if isinstance(namespace, str) and name not in PREFIXES:
                    prefixes[name] = namespace
        elif context_entry is not None and not isinstance(context_entry, str):
            faults.add(path, "it has an entry that is neither a URL nor an object")
    return prefixes


def _parse_event(raw_event: Json, prefixes: Mapping[str, str], path: str, faults: Faults) -> Json:
    event: Json = _expand_names(raw_event, prefixes, path, faults)
    event.pop("@context", None)
    event["type"] = _type_name(raw_event)
    event.pop("@type", None)
    return event


def _expand_names(value: Any, prefixes: Mapping[str, str], path: str, faults: Faults) -> Any:
    """Recursively expand prefixed names to `{namespace}name`."""
    if isinstance(value, list):
        if value and isinstance(value[0], str) and all(isinstance(element, str) for element in value):
            return value
        return [
            _expand_names(element, prefixes, f"{path}[{index}]", faults)
            for index, element in enumerate(value)
        ]
    if not isinstance(value, dict):
        return value
    expanded = {}
    for name, field_value in value.items():
        if name in _COMMENT_FIELDS:
            continue
        name = name.removeprefix("epcis:") if name in _PREFIXED_FIELDS else name
        if ":" in name:
            prefix, _, local_name = name.partition(":")
            if local_name.startswith("//"):
                namespace, _, local_name = name.rpartition("/")
                expanded_name = f"{{{namespace}/}}{local_name}"
            elif prefix in prefixes:
                expanded_name = f"{{{prefixes[prefix]}}}{local_name}"
            else:
                faults.add(f"{path}.{name:.80}", f"the context does not declare the prefix {prefix[:40]!r}")
                continue
            expanded[expanded_name] = _expand_names(field_value, prefixes, f"{path}.{name:.80}", faults)
        else:
            expanded["id" if name == "@id" else name] = _expand_names(
                field_value, prefixes, f"{path}.{name:.80}", faults
            )
    return expanded
