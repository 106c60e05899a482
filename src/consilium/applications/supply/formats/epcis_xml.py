"""Parse EPCIS 1.2 and 2.0 XML into the same objects that `epcis_json.py` produces.

Version 1.2 nests later additions in `extension` and `baseExtension` elements, which are flattened here. A DOCTYPE
that declares anything is rejected, which prevents external entities and entity expansion attacks.

Some vendors add elements without a namespace. These get the empty namespace, as in `{}SAPExtension`, so that they
are treated as extensions.

Source: EPCIS 1.2 and 2.0, section 9, and their XML schemas.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final

from consilium.applications.supply.formats.epcis_json import (
    IGNORE_FIELDS,
    Attribute,
    Json,
    Parsed,
    require_created,
)
from consilium.applications.supply.formats.event_kinds import FIELDS
from consilium.applications.supply.formats.problems import Faults, said
from consilium.formats import parse_xml, strict, xml_parser_for as parser_for
from consilium.ledger.api import Refused

DOCUMENTS: Final = {
    "EPCISDocument": "urn:epcglobal:epcis:xsd:",
    "EPCISQueryDocument": "urn:epcglobal:epcis-query:xsd:",
}
"""The supported root elements and the prefixes of their namespaces."""
PREFIXES_MAX: Final = 256
"""The number of namespace prefixes that are kept. Further namespaces get generated prefixes."""

_WRAPPERS: Final = frozenset({"extension", "baseExtension"})
_LISTS_OF_KEYS: Final = frozenset({"epcList", "inputEPCList", "outputEPCList", "childEPCs"})
_QUANTITIES: Final = frozenset(
    {"quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"}
)
_TYPED: Final = {
    "bizTransactionList": "bizTransaction",
    "sourceList": "source",
    "destinationList": "destination",
}
_ITEMS: Final = frozenset({"epc", "quantityElement", *_TYPED.values()})
"""The items of the standard's lists. An unknown element that contains one is a misspelt list."""
_STANDARD: Final = frozenset(
    one.lower() for names in (*FIELDS.values(), ("id", "uom", "correctiveEventIDs")) for one in names
)
"""The standard's field names in lower case."""
_HARMLESS: Final = frozenset({"StandardBusinessDocumentHeader", "queryName", "subscriptionID"})
_DECIMAL: Final = re.compile(r"[+-]?(?:[0-9]{1,40}(?:\.[0-9]{0,40})?|\.[0-9]{1,40})")
_INSTANCE: Final = "http://www.w3.org/2001/XMLSchema-instance|"


@dataclass(slots=True)
class _Element:
    name: str
    """The name as `{namespace}name`. EPCIS elements below the root have no namespace, so the root's is removed."""
    attributes: dict[str, str]
    children: list[_Element] = field(default_factory=list)
    parts: list[str] = field(default_factory=list)

    @property
    def text(self) -> str:
        return "".join(self.parts).strip()

    @property
    def local_name(self) -> str:
        return self.name.rpartition("}")[2]

    def inner(self) -> Iterator[_Element]:
        """Yield the child elements, flattening extension wrappers."""
        for one in self.children:
            if one.name in _WRAPPERS:
                yield from one.inner()
            else:
                yield one

    def find(self, *path: str) -> list[_Element]:
        """Return the descendants at a path of names, in any namespace."""
        found = [self]
        for name in path:
            found = [one for parent in found for one in parent.inner() if one.local_name == name]
        return found


def parse(text: bytes, elements_max: int, depth_max: int, faults: Faults) -> Parsed:
    """Parse a UTF-8 document, which may be in a SOAP envelope, or a single event.

    Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`.
    """
    tree = _Tree(elements_max, depth_max)
    root = tree.root(text)
    if root.local_name == "Envelope" and len(enclosed := root.find("Body", "EPCISDocument")) == 1:
        (root,) = enclosed
    elif root.local_name in FIELDS:
        event = _event(root, root.local_name, "event", faults)
        return Parsed([("event", event)], is_xml=True, prefixes=[tree.prefixes])
    elif not root.name.removeprefix("{").startswith(DOCUMENTS.get(root.local_name, "?")):
        faults.add("", f"its root element is {said(root.local_name)}, which is not an EPCIS document")
        return Parsed()
    path = ["EPCISBody", "QueryResults", "resultsBody", "EventList"]
    if root.local_name == "EPCISDocument":
        path = ["EPCISBody", "EventList"]
        if not root.attributes.get("schemaVersion"):
            faults.add("schemaVersion", "it is missing")
        require_created(root.attributes.get("creationDate"), faults)
    if not (lists := root.find(*path)):
        faults.add("EventList", "it is missing: the document has no events")
    events = []
    for number, one in enumerate(event for each in lists for event in each.inner()):
        place = f"eventList[{number}]"
        events.append((place, _event(one, one.name, place, faults)))
    _report_unread(root, "", {*path, "EPCISHeader"})
    unhashed = frozenset(one.name for listed in root.find(IGNORE_FIELDS) for one in listed.inner())
    return Parsed(events, list(_master_data(root)), unhashed, True, [tree.prefixes] * len(events))


def _report_unread(element: _Element, place: str, containers: set[str]) -> None:
    """Report the elements outside of the events and the master data."""
    for one in element.inner():
        name = one.local_name
        if name in ("EventList", IGNORE_FIELDS, *_HARMLESS) or (place, name) == (
            "EPCISHeader.",
            "EPCISMasterData",
        ):
            continue
        if name in containers:
            _report_unread(one, f"{place}{name}.", containers)
        else:
            strict.skipped(place + name)


def _master_data(root: _Element) -> Iterator[Attribute]:
    for vocabulary in root.find("EPCISHeader", "EPCISMasterData", "VocabularyList", "Vocabulary"):
        for element in vocabulary.find("VocabularyElementList", "VocabularyElement"):
            for one in element.find("attribute"):
                value = one.text or one.attributes.get("value", "")
                yield Attribute(element.attributes.get("id", ""), one.attributes.get("id", ""), value)


def _event(element: _Element, kind: str, place: str, faults: Faults) -> Json:
    found = {**_members(element, place, faults), "type": kind}
    return _quantity(found) if kind == "QuantityEvent" else found


def _members(element: _Element, place: str, faults: Faults) -> Json:
    found: Json = {}
    direct = set(map(id, element.children))
    for one in element.inner():
        if one.attributes.get(f"{_INSTANCE}nil") in ("true", "1"):
            continue
        if one.name.startswith("{"):
            _add(found, one.name, _added(one))
        elif _is_vendor_element(one, is_wrapped=id(one) not in direct):
            _add(found, "{}" + one.name, _added(one))
        elif one.name in found:
            faults.add(f"{place}.{one.name}", "it appears twice")
        else:
            found[one.name] = _member(one, f"{place}.{one.name}", faults)
    return found


def _is_vendor_element(element: _Element, is_wrapped: bool) -> bool:
    """Return whether an element without a namespace is a vendor's block, or a vendor's field in `extension`."""
    if element.name.lower() in _STANDARD or any(one.name in _ITEMS for one in element.children):
        return False
    return is_wrapped or bool(element.children)


def _member(one: _Element, place: str, faults: Faults) -> Any:
    name = one.name
    if name in _LISTS_OF_KEYS:
        return [inner.text for inner in one.inner()]
    if name in _QUANTITIES:
        return [_quantity(_members(inner, place, faults)) for inner in one.inner()]
    if name in _TYPED:
        return [_plain(inner.attributes) | {_TYPED[name]: inner.text} for inner in one.inner()]
    if name == "persistentDisposition":
        return {
            kind: [inner.text for inner in one.inner() if inner.name == kind] for kind in ("set", "unset")
        }
    if name == "correctiveEventIDs":
        return [inner.text for inner in one.inner()]
    if name == "sensorElementList":
        return [_sensor(inner) for inner in one.inner()]
    if name == "ilmd":
        return _added(one) or {}
    if one.children:
        return _members(one, place, faults)
    return one.text


def _sensor(element: _Element) -> Json:
    found: Json = {"sensorReport": []}
    for one in element.inner():
        if one.name == "sensorReport":
            found["sensorReport"].append(_plain(one.attributes))
        elif one.name == "sensorMetadata":
            found[one.name] = _plain(one.attributes)
        else:
            _add(found, one.name, _added(one))
    return found


def _quantity(found: Json) -> Json:
    text = found.get("quantity")
    if isinstance(text, str) and _DECIMAL.fullmatch(text):
        found["quantity"] = Decimal(text)
    return found


def _added(element: _Element) -> Any:
    """Convert an extension element to text or an object."""
    found: Json = dict(_plain(element.attributes))
    for one in element.inner():
        _add(found, one.name, _added(one))
    return found or element.text


def _add(found: Json, name: str, value: Any) -> None:
    if name not in found:
        found[name] = value
    elif isinstance(found[name], list):
        found[name].append(value)
    else:
        found[name] = [found[name], value]


def _plain(attributes: dict[str, str]) -> dict[str, str]:
    return {_full(name): text for name, text in attributes.items() if not name.startswith(_INSTANCE)}


def _full(name: str) -> str:
    space, mark, local = name.rpartition("|")
    return f"{{{space}}}{local}" if mark else name


def _require_empty_doctype(name: str, system_id: str | None, public_id: str | None, has_subset: int) -> None:
    if system_id or public_id or has_subset:
        raise Refused(
            "bundle.not_xml", "its DOCTYPE has declarations or refers to a file; remove the DOCTYPE"
        )


class _Tree:
    """An XML parser that limits the number and depth of elements."""

    def __init__(self, elements_max: int, depth_max: int) -> None:
        self._elements_max = elements_max
        self._depth_max = depth_max
        self._count = 0
        self._open: list[_Element] = []
        self._root: _Element | None = None
        self.prefixes: dict[str, str] = {}
        """The first namespace that the document declares for each prefix."""

    def root(self, text: bytes) -> _Element:
        """Parse a document and return its root.

        Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`.
        """
        parser = parser_for(self._begin, self._end)
        parser.buffer_text = True
        parser.CharacterDataHandler = self._said
        parser.StartDoctypeDeclHandler = _require_empty_doctype
        parser.StartNamespaceDeclHandler = self._declare
        parse_xml(parser, text)
        if self._root is None:
            raise Refused("bundle.not_xml", "it has no element")
        return self._root

    def _begin(self, name: str, attributes: dict[str, str]) -> None:
        self._count += 1
        if self._count > self._elements_max:
            raise Refused("bundle.oversized", f"the document has more than {self._elements_max} elements")
        if len(self._open) >= self._depth_max:
            raise Refused("bundle.too_deep", f"the document nests more than {self._depth_max} levels deep")
        space, _, local = name.rpartition("|")
        is_own = bool(self._open) and space.startswith(tuple(DOCUMENTS.values()))
        element = _Element(local if is_own else _full(name), attributes)
        if self._open:
            self._open[-1].children.append(element)
        else:
            self._root = element
        self._open.append(element)

    def _declare(self, prefix: str | None, namespace: str | None) -> None:
        if prefix and namespace and len(self.prefixes) < PREFIXES_MAX:
            self.prefixes.setdefault(prefix, namespace)

    def _end(self, name: str) -> None:
        self._open.pop()

    def _said(self, text: str) -> None:
        self._open[-1].parts.append(text)
