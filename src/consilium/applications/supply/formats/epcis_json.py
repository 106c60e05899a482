"""Parse EPCIS 2.0 in JSON and JSON-LD: capture documents, query results and single events.

Each event becomes an object with the standard's field names. Extensions are named by namespace, as in
`{https://example.com/}colour`, so that they are identical under any prefix and in XML.

Source: EPCIS 2.0, section 10, and its JSON schema.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.applications.supply.formats.problems import Faults, said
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
_EPCIS: Final = ("epcis:", "https://ref.gs1.org/epcis/", "https://ns.gs1.org/epcis/")
_PREFIXED: Final = frozenset({"epcis:bizRules", "epcis:certificationInfo", "epcis:persistentDisposition"})
"""Standard fields that our export prefixes where the XML schema allows them and the JSON schema does not."""
_REMARKS: Final = frozenset({"rdfs:comment", "comment"})


_HARMLESS: Final = (
    *(
        "@context",
        "id",
        "@id",
        "type",
        "@type",
        "sender",
        "receiver",
        "instanceIdentifier",
        *sorted(_REMARKS),
    ),
    *("schemaVersion", "creationDate", "*.queryName", "*.subscriptionID", "*.vocabularyList.type"),
)
"""The fields of a document that say nothing about goods."""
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


def parse(value: Any, faults: Faults) -> Parsed:
    """Parse a document or a single event, and report the fields outside of events that are not read."""
    if not isinstance(value, dict):
        faults.add("", "the document is not an object")
        return Parsed()
    if not value.get("@context"):
        faults.add("@context", "it is missing; EPCIS in JSON requires it")
    kind = _kind(value)
    prefixes = _declared(value.get("@context"), PREFIXES, "@context", faults)
    if kind not in ("EPCISDocument", "EPCISQueryDocument"):
        if "epcisBody" in value or not kind:
            faults.add("type", f"{said(kind)} is not an EPCIS document type")
            return Parsed()
        return Parsed([("event", _event(value, prefixes, "event", faults))], prefixes=[prefixes])
    with strict.reading(value, "", _HARMLESS) as tracked:
        body, place = _body(tracked, kind, faults)
        master_data = list(_master_data(tracked))
        listed = [tracked[name] for name in value if name.rpartition(":")[2] == IGNORE_FIELDS]
        strict.use([body, listed])
    names = [name for one in listed if isinstance(one, list) for name in one if isinstance(name, str)]
    unhashed = frozenset(_named(dict.fromkeys(names), prefixes, IGNORE_FIELDS, faults))
    found, contexts = [], []
    for number, one in enumerate(body):
        here = f"{place}[{number}]"
        if isinstance(one, dict):
            inner = _declared(one.get("@context"), prefixes, f"{here}.@context", faults)
            found.append((here, _event(one, inner, here, faults)))
            contexts.append(inner)
        else:
            faults.add(here, "it is not an object")
    return Parsed(found, master_data, unhashed, prefixes=contexts)


def _master_data(document: Json) -> Iterator[Attribute]:
    results = _objects(document.get("epcisBody"), "queryResults")
    sources = [body for one in results for body in _objects(one, "resultsBody")]
    for data in (*_objects(document.get("epcisHeader"), "epcisMasterData"), *sources):
        for vocabulary in _objects(data, "vocabularyList"):
            for element in _objects(vocabulary, "vocabularyElementList"):
                for one in _objects(element, "attributes"):
                    yield Attribute(
                        str(element.get("id")), str(one.get("id")), strict.use(one.get("attribute"))
                    )


def _objects(parent: Any, name: str) -> list[Json]:
    value = parent.get(name) if isinstance(parent, dict) else None
    return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]


def _kind(value: Json) -> str:
    kind = value.get("type", value.get("@type"))
    if not isinstance(kind, str):
        return ""
    kind = kind.strip()
    return next((kind[len(one) :] for one in _EPCIS if kind.startswith(one)), kind)


def _body(value: Json, kind: str, faults: Faults) -> tuple[list[Any], str]:
    if kind == "EPCISDocument":
        if not isinstance(value.get("schemaVersion"), str):
            faults.add("schemaVersion", "it is missing")
        require_created(value.get("creationDate"), faults)
    body = value.get("epcisBody")
    if kind == "EPCISQueryDocument" and isinstance(body, dict):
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


def require_created(text: Any, faults: Faults) -> None:
    """Record a fault unless the document has a valid creation date. It needs no offset, as no rule depends on it."""
    if text is None:
        faults.add("creationDate", "it is missing")
    elif not isinstance(text, str) or loose_ms_of(text) is None:
        faults.add("creationDate", f"{said(text)} is not a date with a time")


def _declared(context: Any, known: Mapping[str, str], place: str, faults: Faults) -> Mapping[str, str]:
    """Return the namespace prefixes that apply within a JSON-LD context."""
    found = dict(known)
    for one in context if isinstance(context, list) else [context]:
        if isinstance(one, dict):
            for name, target in one.items():
                address = target.get("@id") if isinstance(target, dict) else target
                if isinstance(address, str) and name not in PREFIXES:
                    found[name] = address
        elif one is not None and not isinstance(one, str):
            faults.add(place, "it has an entry that is neither a URL nor an object")
    return found


def _event(value: Json, prefixes: Mapping[str, str], place: str, faults: Faults) -> Json:
    event: Json = _named(value, prefixes, place, faults)
    event.pop("@context", None)
    event["type"] = _kind(value)
    event.pop("@type", None)
    return event


def _named(value: Any, prefixes: Mapping[str, str], place: str, faults: Faults) -> Any:
    """Recursively expand prefixed names to `{namespace}name`."""
    if isinstance(value, list):
        if value and isinstance(value[0], str) and all(isinstance(one, str) for one in value):
            return value
        return [_named(one, prefixes, f"{place}[{number}]", faults) for number, one in enumerate(value)]
    if not isinstance(value, dict):
        return value
    found = {}
    for name, one in value.items():
        if name in _REMARKS:
            continue
        name = name.removeprefix("epcis:") if name in _PREFIXED else name
        if ":" in name:
            prefix, _, local = name.partition(":")
            if local.startswith("//"):
                space, _, local = name.rpartition("/")
                full = f"{{{space}/}}{local}"
            elif prefix in prefixes:
                full = f"{{{prefixes[prefix]}}}{local}"
            else:
                faults.add(f"{place}.{name:.80}", f"the context does not declare the prefix {prefix[:40]!r}")
                continue
            found[full] = _named(one, prefixes, f"{place}.{name:.80}", faults)
        else:
            found["id" if name == "@id" else name] = _named(one, prefixes, f"{place}.{name:.80}", faults)
    return found
