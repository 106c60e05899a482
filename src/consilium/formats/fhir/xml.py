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


def json_of(text: bytes, elements_max: int, depth_max: int, *, strict: bool = False) -> bytes:
    """Convert UTF-8 FHIR XML to JSON. Unknown elements are included, so that validation can report them.

    If `strict` is set, text outside a narrative is an error. FHIR has values only in attributes.

    Raises:
        Refused: `bundle.not_xml`, `bundle.too_deep` or `bundle.oversized`.
    """
    return _json.encode(_resource(_Tree(text, elements_max, depth_max, strict).root()))


def xml_of(resource: dict[str, Any]) -> str:
    """Serialise a resource as XML. Raises KeyError for a type or element that R4 does not define."""
    return _written(resource, f' xmlns="{NAMESPACE}"')


def parser_for(
    begin: Callable[[str, dict[str, str]], None], end: Callable[[str], None]
) -> expat.XMLParserType:
    """Return an XML parser that rejects DOCTYPE and calls `begin` and `end` with `namespace|name` for each element."""
    parser = expat.ParserCreate("utf-8", "|")

    def refuse_document_type(*_: Any) -> None:
        told = (
            f"line {parser.CurrentLineNumber}: DOCTYPE declarations are not allowed; remove the declaration"
        )
        raise Refused("bundle.not_xml", told)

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
        place = f"line {error.lineno} column {error.offset + 1}"
        raise Refused("bundle.not_xml", f"{place}: {expat.ErrorString(error.code)}") from None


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
        self._open: list[_Element] = []
        self._root: _Element | None = None
        self._count = 0
        self._narrative = 0
        self._start = 0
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
        if self._narrative:
            self._narrative += 1
            return
        space, _, local = name.rpartition("|")
        self._count += 1
        if self._count > self._elements_max:
            raise Refused("bundle.oversized", f"the document has more than {self._elements_max} elements")
        if len(self._open) >= self._depth_max:
            raise Refused("bundle.too_deep", f"the document nests more than {self._depth_max} levels deep")
        element = _Element(local, attributes, self._parser.CurrentLineNumber)
        if space == _XHTML:
            self._narrative, self._start = 1, self._parser.CurrentByteIndex
        elif space != NAMESPACE:
            told = f"line {element.line}: element {local:.40} is not in the FHIR namespace {NAMESPACE}"
            raise Refused("bundle.not_xml", told)
        if self._open:
            self._open[-1].children.append(element)
        else:
            self._root = element
        self._open.append(element)

    def _reject_text(self, text: str) -> None:
        if not self._narrative and not text.isspace():
            path = ".".join(f"{one.name:.40}" for one in self._open)
            told = f"line {self._parser.CurrentLineNumber}: {path} has text; put a value in the attribute `value`"
            raise Refused("bundle.not_xml", told)

    def _end(self, name: str) -> None:
        if self._narrative:
            self._narrative -= 1
            if self._narrative:
                return
            end = self._raw.index(b">", self._parser.CurrentByteIndex) + 1
            self._open[-1].text = self._raw[self._start : end].decode()
        self._open.pop()


def _resource(element: _Element) -> dict[str, Any]:
    """Convert a resource element to JSON, including unknown elements so that validation can report them."""
    kind = types().get(element.name)
    return {"resourceType": element.name, **_members(element, kind)}


def _is_resource(type_name: str) -> bool:
    """Return whether an element of this type holds a resource, which XML wraps in an element named after its type."""
    return type_name == "Resource" or (type_name in types() and types()[type_name].is_resource)


def _members(element: _Element, kind: TypeDefinition | None) -> dict[str, Any]:
    found: dict[str, Any] = {name: text for name, text in element.attributes.items() if "|" not in name}
    groups: dict[str, list[_Element]] = {}
    for child in element.children:
        groups.setdefault(child.name, []).append(child)
    for name, children in groups.items():
        definition = kind.members.get(name) if kind is not None else None
        type_name = definition.type if definition is not None else ""
        if type_name in primitives.REASON or (not type_name and "value" in children[0].attributes):
            many = definition.many if definition is not None else len(children) > 1
            found.update(_primitives(name, children, type_name, many))
            continue
        if _is_resource(type_name):
            values = [_resource(inner) for child in children for inner in child.children]
        else:
            values = [_members(child, types().get(type_name)) for child in children]
        found[name] = (
            values if len(values) != 1 or (definition is not None and definition.many) else values[0]
        )
    return found


def _primitives(name: str, children: list[_Element], type_name: str, many: bool) -> dict[str, Any]:
    """Convert primitive elements to their JSON value, with their ids and extensions under `_name`."""
    values = [_value(child, type_name) for child in children]
    beside = []
    for child in children:
        rest = _Element(
            child.name, {k: v for k, v in child.attributes.items() if k == "id"}, child.line, child.children
        )
        beside.append(_members(rest, types()["Element"]) or None)
    found: dict[str, Any] = {}
    if any(value is not None for value in values):
        found[name] = values if many or len(values) > 1 else values[0]
    if any(one is not None for one in beside):
        found["_" + name] = beside if many or len(beside) > 1 else beside[0]
    return found or {name: None}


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


def _written(resource: dict[str, Any], space: str = "") -> str:
    kind = resource["resourceType"]
    return f"<{kind}{space}>{''.join(_elements(resource, kind))}</{kind}>"


def _elements(value: dict[str, Any], kind: str) -> Iterator[str]:
    """Yield child elements in the order of the R4 definitions, as FHIR XML requires."""
    members = types()[kind].members
    said = {name.removeprefix("_") for name in value} - {"resourceType"}
    for name in sorted(said - members.keys()):
        raise KeyError(f"{kind}.{name}")
    for name in [one for one in members if one in said]:
        if (name == "id" and not types()[kind].is_resource) or (kind, name) == ("Extension", "url"):
            continue  # an attribute
        items, beside = value.get(name), value.get("_" + name)
        if not members[name].many:
            items, beside = [items], [beside]
        for position in range(max(len(items or []), len(beside or []))):
            item = items[position] if items else None
            yield _element(name, members[name].type, item, (beside[position] if beside else None) or {})


def _element(name: str, kind: str, item: Any, beside: dict[str, Any]) -> str:
    if kind == "xhtml":
        return str(item)
    if _is_resource(kind):
        return f"<{name}>{_written(item)}</{name}>"
    if kind in primitives.REASON:
        said = "" if item is None else f" value={quoteattr(_text(item))}"
        return (
            f"<{name}{said}{_attributes(beside, 'Element')}>{''.join(_elements(beside, 'Element'))}</{name}>"
        )
    return f"<{name}{_attributes(item, kind)}>{''.join(_elements(item, kind))}</{name}>"


def _attributes(value: dict[str, Any], kind: str) -> str:
    names = ("id", "url") if kind == "Extension" else ("id",)
    return "".join(f" {name}={quoteattr(value[name])}" for name in names if name in value)


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
