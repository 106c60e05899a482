"""A view of a CDA document that records which of its values the conversion has used.

`peek` looks at a value and `take` uses it. A converter takes only what it puts into a resource.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from consilium.ledger.errors import Refused

TEXT: Final = ""
"""The name under which an element's character data is marked as used."""
COPIED_CHARS_ALWAYS_ALLOWED: Final = 256 * 1024
ESCAPED_CHARS_ALWAYS_ALLOWED: Final = 32 * 1024
_TYPE: Final = "{http://www.w3.org/2001/XMLSchema-instance}type"
_INDEXED_CHILDREN_MIN: Final = 64
_CHUNK_CHARS: Final = 4_096
_BLOCKS: Final = frozenset({"br", "td", "th", "tr", "item", "paragraph", "caption"})


def local_name(name: str) -> str:
    """Return an element's or attribute's name without its namespace."""
    return name.rpartition("}")[2]


def collapsed(text: str) -> str:
    """Collapse white space. A long text is split in chunks, because a list of all its words takes too much memory."""
    parts: list[str] = []
    is_gap = False
    for start in range(0, len(text), _CHUNK_CHARS):
        chunk = text[start : start + _CHUNK_CHARS]
        if words := " ".join(chunk.split()):
            parts.append(f" {words}" if parts and (is_gap or chunk[0].isspace()) else words)
        is_gap = chunk[-1].isspace()
    return "".join(parts)


class Source:
    """A parsed document, with the values that were used and the reasons why elements were not."""

    def __init__(self, document_xml: bytes) -> None:
        """Parse a UTF-8 document that has passed `scan`, which refuses entities and limits its size."""
        try:
            self.root = ElementTree.fromstring(document_xml, ElementTree.XMLParser(encoding="utf-8"))
        except ElementTree.ParseError as error:  # Unlike `scan`, this parser refuses a brace in a namespace.
            raise Refused("bundle.not_xml", str(error)) from None
        self.targets = {
            element.attrib["ID"]: element for element in self.root.iter() if "ID" in element.attrib
        }
        self.used: dict[tuple[Element, str], None] = {}
        self.reasons: dict[Element, tuple[str, bool]] = {}
        self.copyable_chars = COPIED_CHARS_ALWAYS_ALLOWED + len(document_xml)
        """How much more narrative the entries may reference. Many entries can reference one long text."""
        self.narrative_chars = ESCAPED_CHARS_ALWAYS_ALLOWED + len(document_xml)
        """How much more text the sections' narrative may have. XHTML escapes make a text up to five times as long."""
        self._indexes: dict[Element, dict[str, list[Element]]] = {}

    def children(self, element: Element, name: str) -> list[Element]:
        """Return an element's children that have this name.

        An element with many children is indexed, because each child searches it for the parent's time.
        """
        if len(element) < _INDEXED_CHILDREN_MIN:
            return [child for child in element if local_name(child.tag) == name]
        if element not in self._indexes:
            index = self._indexes[element] = {}
            for child in element:
                index.setdefault(local_name(child.tag), []).append(child)
        return self._indexes[element].get(name, [])

    def has_narrative(self, reference: str) -> bool:
        """Return whether a reference such as `#r1` leads to an element that is not empty."""
        target = self.targets.get(reference.removeprefix("#"))
        return target is not None and (len(target) > 0 or bool(target.text and not target.text.isspace()))

    def forget_since(self, count: int) -> None:
        """Mark values as unconverted again, except the first `count` that the conversion used."""
        while len(self.used) > count:
            self.used.popitem()


class Node:
    """An element, or the absence of one. An absent node is false and has no children or values."""

    __slots__ = ("element", "source")

    def __init__(self, source: Source, element: Element | None) -> None:
        self.source = source
        self.element = element

    def __bool__(self) -> bool:
        return self.element is not None

    def __iter__(self) -> Iterator[Node]:
        return (Node(self.source, child) for child in (() if self.element is None else self.element))

    @property
    def name(self) -> str:
        """The element's name without its namespace."""
        return "" if self.element is None else local_name(self.element.tag)

    @property
    def type(self) -> str:
        """The data type that `xsi:type` names, without a prefix."""
        return self.peek(_TYPE).rpartition(":")[2]

    @property
    def templates(self) -> frozenset[str]:
        """The roots of the element's template ids."""
        return frozenset(template_id.peek("root") for template_id in self.children("templateId"))

    def children(self, path: str) -> list[Node]:
        """Return the descendants at a path of names such as `participant/participantRole`."""
        elements = [] if self.element is None else [self.element]
        for name in path.split("/"):
            elements = [child for element in elements for child in self.source.children(element, name)]
        return [Node(self.source, element) for element in elements]

    def child(self, path: str) -> Node:
        """Return the first descendant at a path, or an absent node."""
        return next(iter(self.children(path)), Node(self.source, None))

    def peek(self, attribute: str) -> str:
        """Return an attribute's value without marking it as converted, or an empty string if it is absent."""
        return "" if self.element is None else self.element.get(attribute, "").strip()

    def take(self, attribute: str) -> str:
        """Return an attribute and mark it as used."""
        if self.element is not None and attribute in self.element.attrib:
            self.source.used[self.element, attribute] = None
        return self.peek(attribute)

    def peek_text(self) -> str:
        """Return the text inside the element, with white space collapsed and deleted revisions left out."""
        return "" if self.element is None else collapsed("".join(_texts(self.element)))

    def take_text(self) -> str:
        """Return the text inside the element and mark it as used."""
        for descendant in () if self.element is None else self.element.iter():
            self.source.used[descendant, TEXT] = None
        return self.peek_text()

    def take_all(self) -> None:
        """Mark everything in the element as used, because the resource's structure expresses it."""
        for descendant in () if self.element is None else self.element.iter():
            self.source.used.update(dict.fromkeys((descendant, name) for name in (TEXT, *descendant.attrib)))

    def explain(self, reason: str, *, is_clinical: bool = True) -> None:
        """Give the reason why the element's unused values are not converted."""
        if self.element is not None:
            self.source.reasons[self.element] = reason, is_clinical

    def downgrade(self) -> None:
        """Keep the element's reason, if it has one, but treat its unused values as administrative."""
        if self.element is not None and self.element in self.source.reasons:
            self.explain(self.source.reasons[self.element][0], is_clinical=False)


def _texts(element: Element) -> Iterator[str]:
    yield element.text or ""
    for child in element:
        gap = " " if local_name(child.tag) in _BLOCKS else ""
        yield gap
        if child.get("revised") != "delete":
            yield from _texts(child)
        yield gap + (child.tail or "")
