"""Convert a section's narrative, which is the text that the author attested, to FHIR's XHTML."""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from typing import Final
from xml.etree.ElementTree import Element

from consilium.ingest.readers.cda.elements import Node, local_name
from consilium.ingest.readers.converted import Json

_UNCHANGED_TAGS: Final = frozenset({"table", "thead", "tbody", "tfoot", "tr", "th", "td", "sub", "sup"})
_RENAMED_TAGS: Final = {"paragraph": "p", "item": "li", "list": "ul"}
_SPANS: Final = ("colspan", "rowspan")


def narrative(node: Node) -> Json:
    """Return a Narrative, or nothing if the section has no text or too much. Links and styles are left out."""
    if node.element is None or not any(text.strip() for text in node.element.itertext()):
        node.take_all()
        return {}
    chars = sum(map(_escaped_length, node.element.itertext()))
    if chars > node.source.narrative_chars:
        node.explain("as XHTML, the narrative would be longer than the whole document")
        return {}
    node.source.narrative_chars -= chars
    node.take_all()
    parts = ('<div xmlns="http://www.w3.org/1999/xhtml">', *_inner_xhtml(node.element), "</div>")
    return {"status": "additional", "div": "".join(parts)}


def _escaped_length(text: str) -> int:
    return len(text) + sum(text.count(character) * (len(escape(character)) - 1) for character in "&<>")


def _inner_xhtml(element: Element) -> Iterator[str]:
    yield _text(element.text)
    for child in element:
        name = local_name(child.tag)
        if name == "br":
            yield "<br/>"
        elif name not in ("col", "colgroup"):
            tag = _tag(child, name, local_name(element.tag))
            attributes = "".join(
                f' {attribute}="{child.get(attribute)}"'
                for attribute in _SPANS
                if child.get(attribute, "").isdecimal()
            )
            # A style may not be shown, so a deleted passage is also marked in words.
            prefix, suffix = ("[deleted: ", "]") if child.get("revised") == "delete" else ("", "")
            yield f"<{tag}{attributes}>{prefix}"
            yield from _inner_xhtml(child)
            yield f"{suffix}</{tag}>"
        yield _text(child.tail)


def _tag(element: Element, name: str, parent: str) -> str:
    if name == "caption":
        return {"table": "caption", "list": "li"}.get(parent, "b")
    if name == "list" and element.get("listType") == "ordered":
        return "ol"
    return name if name in _UNCHANGED_TAGS else _RENAMED_TAGS.get(name, "span")


def _text(text: str | None) -> str:
    return " " if text and text.isspace() else escape(text or "", quote=False)
