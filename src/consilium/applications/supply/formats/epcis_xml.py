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
from consilium.applications.supply.formats.problems import Faults, quote_value
from consilium.formats import parse_xml, strict, xml_parser_for as parser_for
from consilium.ledger.api import Refused

DOCUMENTS: Final = {
    "EPCISDocument": "urn:epcglobal:epcis:xsd:",
    "EPCISQueryDocument": "urn:epcglobal:epcis-query:xsd:",
}
"""The supported root elements and the prefixes of their namespaces."""
PREFIXES_MAX: Final = 256
"""The maximum number of namespace prefixes that are stored. Further namespaces get generated prefixes."""

_WRAPPERS: Final = frozenset({"extension", "baseExtension"})
_LISTS_OF_KEYS: Final = frozenset({"epcList", "inputEPCList", "outputEPCList", "childEPCs"})
_QUANTITY_LISTS: Final = frozenset(
    {"quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"}
)
_ITEM_BY_TYPED_LIST: Final = {
    "bizTransactionList": "bizTransaction",
    "sourceList": "source",
    "destinationList": "destination",
}
_LIST_ITEMS: Final = frozenset({"epc", "quantityElement", *_ITEM_BY_TYPED_LIST.values()})
"""The element names of the standard's list items. An unknown element that contains one is a misspelt list."""
_STANDARD_NAMES: Final = frozenset(
    name.lower() for names in (*FIELDS.values(), ("id", "uom", "correctiveEventIDs")) for name in names
)
"""The standard's field names in lower case."""
_IGNORED_ELEMENTS: Final = frozenset({"StandardBusinessDocumentHeader", "queryName", "subscriptionID"})
_DECIMAL: Final = re.compile(r"[+-]?(?:[0-9]{1,40}(?:\.[0-9]{0,40})?|\.[0-9]{1,40})")
_XSI_PREFIX: Final = "http://www.w3.org/2001/XMLSchema-instance|"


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
        for child in self.children:
            if child.name in _WRAPPERS:
                yield from child.inner()
            else:
                yield child

    def find(self, *path: str) -> list[_Element]:
        """Return the descendants at a path of names, in any namespace."""
        matches = [self]
        for name in path:
            matches = [child for parent in matches for child in parent.inner() if child.local_name == name]
        return matches


def parse(xml_bytes: bytes, elements_max: int, depth_max: int, faults: Faults) -> Parsed:
    """Parse a UTF-8 document, which may be in a SOAP envelope, or a single event.

    Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`.
    """
    tree = _TreeParser(elements_max, depth_max)
    root = tree.root(xml_bytes)
    if root.local_name == "Envelope" and len(enclosed_documents := root.find("Body", "EPCISDocument")) == 1:
        (root,) = enclosed_documents
    elif root.local_name in FIELDS:
        event = _parse_event(root, root.local_name, "event", faults)
        return Parsed([("event", event)], is_xml=True, prefixes=[tree.prefixes])
    elif not root.name.removeprefix("{").startswith(DOCUMENTS.get(root.local_name, "?")):
        faults.add("", f"its root element is {quote_value(root.local_name)}, which is not an EPCIS document")
        return Parsed()
    path = ["EPCISBody", "QueryResults", "resultsBody", "EventList"]
    if root.local_name == "EPCISDocument":
        path = ["EPCISBody", "EventList"]
        if not root.attributes.get("schemaVersion"):
            faults.add("schemaVersion", "it is missing")
        require_created(root.attributes.get("creationDate"), faults)
    if not (event_lists := root.find(*path)):
        faults.add("EventList", "it is missing: the document has no events")
    events = []
    for index, event_element in enumerate(
        event for event_list in event_lists for event in event_list.inner()
    ):
        event_path = f"eventList[{index}]"
        events.append((event_path, _parse_event(event_element, event_element.name, event_path, faults)))
    _report_unread(root, "", {*path, "EPCISHeader"})
    unhashed_names = frozenset(
        ignored_element.name
        for ignore_list in root.find(IGNORE_FIELDS)
        for ignored_element in ignore_list.inner()
    )
    return Parsed(events, list(_master_data(root)), unhashed_names, True, [tree.prefixes] * len(events))


def _report_unread(element: _Element, path: str, containers: set[str]) -> None:
    """Report the elements outside of the events and the master data."""
    for child in element.inner():
        name = child.local_name
        if name in ("EventList", IGNORE_FIELDS, *_IGNORED_ELEMENTS) or (path, name) == (
            "EPCISHeader.",
            "EPCISMasterData",
        ):
            continue
        if name in containers:
            _report_unread(child, f"{path}{name}.", containers)
        else:
            strict.skipped(path + name)


def _master_data(root: _Element) -> Iterator[Attribute]:
    for vocabulary in root.find("EPCISHeader", "EPCISMasterData", "VocabularyList", "Vocabulary"):
        for element in vocabulary.find("VocabularyElementList", "VocabularyElement"):
            for attribute in element.find("attribute"):
                value = attribute.text or attribute.attributes.get("value", "")
                yield Attribute(element.attributes.get("id", ""), attribute.attributes.get("id", ""), value)


def _parse_event(element: _Element, event_type: str, path: str, faults: Faults) -> Json:
    event = {**_parse_fields(element, path, faults), "type": event_type}
    return _convert_quantity(event) if event_type == "QuantityEvent" else event


def _parse_fields(element: _Element, path: str, faults: Faults) -> Json:
    fields: Json = {}
    direct_child_ids = set(map(id, element.children))
    for child in element.inner():
        if child.attributes.get(f"{_XSI_PREFIX}nil") in ("true", "1"):
            continue
        if child.name.startswith("{"):
            _add_field(fields, child.name, _parse_extension(child))
        elif _is_vendor_element(child, is_wrapped=id(child) not in direct_child_ids):
            _add_field(fields, "{}" + child.name, _parse_extension(child))
        elif child.name in fields:
            faults.add(f"{path}.{child.name}", "it appears twice")
        else:
            fields[child.name] = _parse_field(child, f"{path}.{child.name}", faults)
    return fields


def _is_vendor_element(element: _Element, is_wrapped: bool) -> bool:
    """Return whether an element without a namespace is a vendor's block, or a vendor's field in `extension`."""
    if element.name.lower() in _STANDARD_NAMES or any(
        child.name in _LIST_ITEMS for child in element.children
    ):
        return False
    return is_wrapped or bool(element.children)


def _parse_field(element: _Element, path: str, faults: Faults) -> Any:
    name = element.name
    if name in _LISTS_OF_KEYS:
        return [child.text for child in element.inner()]
    if name in _QUANTITY_LISTS:
        return [_convert_quantity(_parse_fields(child, path, faults)) for child in element.inner()]
    if name in _ITEM_BY_TYPED_LIST:
        return [
            _attribute_fields(child.attributes) | {_ITEM_BY_TYPED_LIST[name]: child.text}
            for child in element.inner()
        ]
    if name == "persistentDisposition":
        return {
            kind: [child.text for child in element.inner() if child.name == kind] for kind in ("set", "unset")
        }
    if name == "correctiveEventIDs":
        return [child.text for child in element.inner()]
    if name == "sensorElementList":
        return [_parse_sensor(child) for child in element.inner()]
    if name == "ilmd":
        return _parse_extension(element) or {}
    if element.children:
        return _parse_fields(element, path, faults)
    return element.text


def _parse_sensor(element: _Element) -> Json:
    fields: Json = {"sensorReport": []}
    for child in element.inner():
        if child.name == "sensorReport":
            fields["sensorReport"].append(_attribute_fields(child.attributes))
        elif child.name == "sensorMetadata":
            fields[child.name] = _attribute_fields(child.attributes)
        else:
            _add_field(fields, child.name, _parse_extension(child))
    return fields


def _convert_quantity(fields: Json) -> Json:
    quantity_text = fields.get("quantity")
    if isinstance(quantity_text, str) and _DECIMAL.fullmatch(quantity_text):
        fields["quantity"] = Decimal(quantity_text)
    return fields


def _parse_extension(element: _Element) -> Any:
    """Convert an extension element to text or an object."""
    fields: Json = dict(_attribute_fields(element.attributes))
    for child in element.inner():
        _add_field(fields, child.name, _parse_extension(child))
    return fields or element.text


def _add_field(fields: Json, name: str, value: Any) -> None:
    if name not in fields:
        fields[name] = value
    elif isinstance(fields[name], list):
        fields[name].append(value)
    else:
        fields[name] = [fields[name], value]


def _attribute_fields(attributes: dict[str, str]) -> dict[str, str]:
    return {
        _expanded_name(name): text for name, text in attributes.items() if not name.startswith(_XSI_PREFIX)
    }


def _expanded_name(name: str) -> str:
    namespace, separator, local_name = name.rpartition("|")
    return f"{{{namespace}}}{local_name}" if separator else name


def _require_empty_doctype(name: str, system_id: str | None, public_id: str | None, has_subset: int) -> None:
    if system_id or public_id or has_subset:
        raise Refused(
            "bundle.not_xml", "its DOCTYPE has declarations or refers to a file; remove the DOCTYPE"
        )


class _TreeParser:
    """An XML parser that limits the number and depth of elements."""

    def __init__(self, elements_max: int, depth_max: int) -> None:
        self._elements_max = elements_max
        self._depth_max = depth_max
        self._element_count = 0
        self._open_elements: list[_Element] = []
        self._root: _Element | None = None
        self.prefixes: dict[str, str] = {}
        """The first namespace that the document declares for each prefix."""

    def root(self, xml_bytes: bytes) -> _Element:
        """Parse a document and return its root.

        Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`.
        """
        parser = parser_for(self._start_element, self._end_element)
        parser.buffer_text = True
        parser.CharacterDataHandler = self._append_text
        parser.StartDoctypeDeclHandler = _require_empty_doctype
        parser.StartNamespaceDeclHandler = self._declare_prefix
        parse_xml(parser, xml_bytes)
        if self._root is None:
            raise Refused("bundle.not_xml", "it has no element")
        return self._root

    def _start_element(self, name: str, attributes: dict[str, str]) -> None:
        self._element_count += 1
        if self._element_count > self._elements_max:
            raise Refused("bundle.oversized", f"the document has more than {self._elements_max} elements")
        if len(self._open_elements) >= self._depth_max:
            raise Refused("bundle.too_deep", f"the document nests more than {self._depth_max} levels deep")
        namespace, _, local_name = name.rpartition("|")
        is_epcis_child = bool(self._open_elements) and namespace.startswith(tuple(DOCUMENTS.values()))
        element = _Element(local_name if is_epcis_child else _expanded_name(name), attributes)
        if self._open_elements:
            self._open_elements[-1].children.append(element)
        else:
            self._root = element
        self._open_elements.append(element)

    def _declare_prefix(self, prefix: str | None, namespace: str | None) -> None:
        if prefix and namespace and len(self.prefixes) < PREFIXES_MAX:
            self.prefixes.setdefault(prefix, namespace)

    def _end_element(self, name: str) -> None:
        self._open_elements.pop()

    def _append_text(self, text: str) -> None:
        self._open_elements[-1].parts.append(text)
