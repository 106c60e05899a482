"""Convert between FHIR XML and FHIR JSON, with limits on input size.

Decimal digits and narrative text are preserved. DOCTYPE declarations are rejected, which prevents external entities
and entity expansion attacks.

Source: FHIR R4 xml.html, json.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final
from xml.parsers import expat
from xml.sax.saxutils import quoteattr

import msgspec

from consilium.formats.fhir import primitives
from consilium.formats.fhir.definitions import TypeDefinition, types
from consilium.ledger.errors import Refused

NAMESPACE: Final = "http://hl7.org/fhir"
MEDIA_TYPE: Final = "application/fhir+xml"
ATTRIBUTES_MAX: Final = 100

_CROWDED_TAG: Final = re.compile(
    rb"""<([^\s<>!?/]++)(?:\s++[^\s<>=]++\s*+=\s*+(?:"[^"<]*+"|'[^'<]*+')){%d}""" % (ATTRIBUTES_MAX + 1)
)
"""Matches a start tag with too many attributes. The parser would store them all before it calls a handler."""
_XHTML: Final = "http://www.w3.org/1999/xhtml"
_JSON_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
_NUMBERS: Final = frozenset({"decimal", "integer", "positiveInt", "unsignedInt"})
_json: Final = msgspec.json.Encoder()


def json_of(xml_bytes: bytes, elements_max: int, depth_max: int, *, strict: bool = False) -> bytes:
    """Convert UTF-8 FHIR XML to JSON. Unknown elements are included, so that validation can report them.

    If `strict` is set, text outside a narrative is an error. FHIR has values only in attributes.

    Raises:
        Refused: `bundle.not_xml`, `bundle.too_deep` or `bundle.oversized`.
    """
    return _json.encode(_resource(_Tree(xml_bytes, elements_max, depth_max, strict).root()))


def xml_of(resource: dict[str, Any]) -> str:
    """Serialise a resource as XML. Raises KeyError for a type or element that R4 does not define."""
    return _serialise_resource(resource, f' xmlns="{NAMESPACE}"')


def parser_for(
    begin: Callable[[str, dict[str, str]], None], end: Callable[[str], None]
) -> expat.XMLParserType:
    """Return an XML parser that rejects DOCTYPE and calls `begin` and `end` with `namespace|name` for each element."""
    parser = expat.ParserCreate("utf-8", "|")

    def refuse_document_type(*_: Any) -> None:
        message = (
            f"line {parser.CurrentLineNumber}: DOCTYPE declarations are not allowed; remove the declaration"
        )
        raise Refused("bundle.not_xml", message)

    parser.StartDoctypeDeclHandler = refuse_document_type
    parser.StartElementHandler = begin
    parser.EndElementHandler = end
    return parser


def parse(parser: expat.XMLParserType, text: bytes) -> None:
    """Run a parser on a UTF-8 document.

    Raises:
        Refused: `bundle.not_xml`, `bundle.oversized`, or any exception from the callbacks.
    """
    if (tag := _CROWDED_TAG.search(text)) is not None:
        line, name = text.count(b"\n", 0, tag.start()) + 1, tag[1][:40].decode(errors="replace")
        raise Refused(
            "bundle.oversized", f"line {line}: element {name} has more than {ATTRIBUTES_MAX} attributes"
        )
    try:
        parser.Parse(text, True)
    except expat.ExpatError as error:
        location = f"line {error.lineno} column {error.offset + 1}"
        raise Refused("bundle.not_xml", f"{location}: {expat.ErrorString(error.code)}") from None


# --- reading --------------------------------------------------------------------------------------------------------


@dataclass(slots=True)
class _Element:
    """An XML element. `text` is set only for narrative, and holds the original XHTML."""

    name: str
    attributes: dict[str, str]
    line: int
    children: list[_Element] = field(default_factory=list)
    text: str | None = None


class _Tree:
    """Builds the element tree of a document, enforcing limits on size and depth."""

    def __init__(self, raw: bytes, elements_max: int, depth_max: int, strict: bool) -> None:
        self._raw = raw
        self._elements_max = elements_max
        self._depth_max = depth_max
        self._open_elements: list[_Element] = []
        self._root: _Element | None = None
        self._element_count = 0
        self._narrative_depth = 0
        self._narrative_start = 0
        self._parser = parser_for(self._begin, self._end)
        if strict:
            self._parser.CharacterDataHandler = self._reject_text

    def root(self) -> _Element:
        """Parse and return the root element.

        Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`.
        """
        parse(self._parser, self._raw)
        if self._root is None:
            raise Refused("bundle.not_xml", "the document has no root element")
        return self._root

    def _begin(self, name: str, attributes: dict[str, str]) -> None:
        if self._narrative_depth:
            self._narrative_depth += 1
            return
        namespace, _, local_name = name.rpartition("|")
        self._element_count += 1
        if self._element_count > self._elements_max:
            raise Refused("bundle.oversized", f"the document has more than {self._elements_max} elements")
        if len(self._open_elements) >= self._depth_max:
            raise Refused("bundle.too_deep", f"the document nests more than {self._depth_max} levels deep")
        element = _Element(local_name, attributes, self._parser.CurrentLineNumber)
        if namespace == _XHTML:
            self._narrative_depth, self._narrative_start = 1, self._parser.CurrentByteIndex
        elif namespace != NAMESPACE:
            message = (
                f"line {element.line}: element {local_name:.40} is not in the FHIR namespace {NAMESPACE}"
            )
            raise Refused("bundle.not_xml", message)
        if self._open_elements:
            self._open_elements[-1].children.append(element)
        else:
            self._root = element
        self._open_elements.append(element)

    def _reject_text(self, text: str) -> None:
        if not self._narrative_depth and not text.isspace():
            path = ".".join(f"{element.name:.40}" for element in self._open_elements)
            message = f"line {self._parser.CurrentLineNumber}: {path} has text; put a value in the attribute `value`"
            raise Refused("bundle.not_xml", message)

    def _end(self, name: str) -> None:
        if self._narrative_depth:
            self._narrative_depth -= 1
            if self._narrative_depth:
                return
            end = self._raw.index(b">", self._parser.CurrentByteIndex) + 1
            self._open_elements[-1].text = self._raw[self._narrative_start : end].decode()
        self._open_elements.pop()


def _resource(element: _Element) -> dict[str, Any]:
    """Convert a resource element to JSON, including unknown elements so that validation can report them."""
    type_definition = types().get(element.name)
    return {"resourceType": element.name, **_members(element, type_definition)}


def _is_resource(type_name: str) -> bool:
    """Return whether an element of this type holds a resource, which XML wraps in an element named after its type."""
    return type_name == "Resource" or (type_name in types() and types()[type_name].is_resource)


def _members(element: _Element, type_definition: TypeDefinition | None) -> dict[str, Any]:
    members: dict[str, Any] = {name: text for name, text in element.attributes.items() if "|" not in name}
    children_by_name: dict[str, list[_Element]] = {}
    for child in element.children:
        children_by_name.setdefault(child.name, []).append(child)
    for name, children in children_by_name.items():
        definition = type_definition.members.get(name) if type_definition is not None else None
        type_name = definition.type if definition is not None else ""
        if type_name in primitives.REASON or (not type_name and "value" in children[0].attributes):
            is_list = definition.many if definition is not None else len(children) > 1
            members.update(_primitives(name, children, type_name, is_list))
            continue
        if _is_resource(type_name):
            values = [
                _resource(resource_element) for child in children for resource_element in child.children
            ]
        else:
            values = [_members(child, types().get(type_name)) for child in children]
        members[name] = (
            values if len(values) != 1 or (definition is not None and definition.many) else values[0]
        )
    return members


def _primitives(name: str, children: list[_Element], type_name: str, is_list: bool) -> dict[str, Any]:
    """Convert primitive elements to their JSON value, with their ids and extensions under `_name`."""
    values = [_value(child, type_name) for child in children]
    companions = []
    for child in children:
        companion_element = _Element(
            child.name,
            {
                attribute_name: attribute_value
                for attribute_name, attribute_value in child.attributes.items()
                if attribute_name == "id"
            },
            child.line,
            child.children,
        )
        companions.append(_members(companion_element, types()["Element"]) or None)
    members: dict[str, Any] = {}
    if any(value is not None for value in values):
        members[name] = values if is_list or len(values) > 1 else values[0]
    if any(companion is not None for companion in companions):
        members["_" + name] = companions if is_list or len(companions) > 1 else companions[0]
    return members or {name: None}


def _value(element: _Element, type_name: str) -> Any:
    text = element.text if type_name == "xhtml" else element.attributes.get("value")
    if text is None:
        return None
    if type_name == "boolean" and text in ("true", "false"):
        return text == "true"
    if type_name in _NUMBERS and _JSON_NUMBER.fullmatch(text):
        return msgspec.Raw(text.encode())
    return text


# --- writing --------------------------------------------------------------------------------------------------------


def _serialise_resource(resource: dict[str, Any], namespace_attribute: str = "") -> str:
    resource_type = resource["resourceType"]
    return f"<{resource_type}{namespace_attribute}>{''.join(_elements(resource, resource_type))}</{resource_type}>"


def _elements(value: dict[str, Any], type_name: str) -> Iterator[str]:
    """Yield child elements in the order of the R4 definitions, as FHIR XML requires."""
    members = types()[type_name].members
    present_names = {name.removeprefix("_") for name in value} - {"resourceType"}
    for name in sorted(present_names - members.keys()):
        raise KeyError(f"{type_name}.{name}")
    for name in [member_name for member_name in members if member_name in present_names]:
        if (name == "id" and not types()[type_name].is_resource) or (type_name, name) == ("Extension", "url"):
            continue  # an attribute
        items, companions = value.get(name), value.get("_" + name)
        if not members[name].many:
            items, companions = [items], [companions]
        for position in range(max(len(items or []), len(companions or []))):
            item = items[position] if items else None
            yield _element(
                name, members[name].type, item, (companions[position] if companions else None) or {}
            )


def _element(name: str, type_name: str, value: Any, companion: dict[str, Any]) -> str:
    if type_name == "xhtml":
        return str(value)
    if _is_resource(type_name):
        return f"<{name}>{_serialise_resource(value)}</{name}>"
    if type_name in primitives.REASON:
        value_attribute = "" if value is None else f" value={quoteattr(_text(value))}"
        return (
            f"<{name}{value_attribute}{_attributes(companion, 'Element')}>"
            f"{''.join(_elements(companion, 'Element'))}</{name}>"
        )
    return f"<{name}{_attributes(value, type_name)}>{''.join(_elements(value, type_name))}</{name}>"


def _attributes(value: dict[str, Any], type_name: str) -> str:
    names = ("id", "url") if type_name == "Extension" else ("id",)
    return "".join(f" {name}={quoteattr(value[name])}" for name in names if name in value)


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
