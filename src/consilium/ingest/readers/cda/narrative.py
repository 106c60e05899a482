"""Convert a section's narrative, which is the text that the author attested, to FHIR's XHTML."""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from typing import Final
from xml.etree.ElementTree import Element

from consilium.ingest.readers.cda.elements import Node, local_name
from consilium.ingest.readers.converted import Json

_SAME: Final = frozenset({"table", "thead", "tbody", "tfoot", "tr", "th", "td", "sub", "sup"})
_RENAMED: Final = {"paragraph": "p", "item": "li", "list": "ul"}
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
    parts = ('<div xmlns="http://www.w3.org/1999/xhtml">', *_inside(node.element), "</div>")
    return {"status": "additional", "div": "".join(parts)}


def _escaped_length(text: str) -> int:
    return len(text) + sum(text.count(one) * (len(escape(one)) - 1) for one in "&<>")


def _inside(element: Element) -> Iterator[str]:
    yield _text(element.text)
    for child in element:
        name = local_name(child.tag)
        if name == "br":
            yield "<br/>"
        elif name not in ("col", "colgroup"):
            tag = _tag(child, name, local_name(element.tag))
            attributes = "".join(
                f' {one}="{child.get(one)}"' for one in _SPANS if child.get(one, "").isdecimal()
            )
            # A style may not be shown, so a deleted passage is also marked in words.
            before, after = ("[deleted: ", "]") if child.get("revised") == "delete" else ("", "")
            yield f"<{tag}{attributes}>{before}"
            yield from _inside(child)
            yield f"{after}</{tag}>"
        yield _text(child.tail)


def _tag(element: Element, name: str, parent: str) -> str:
    if name == "caption":
        return {"table": "caption", "list": "li"}.get(parent, "b")
    if name == "list" and element.get("listType") == "ordered":
        return "ol"
    return name if name in _SAME else _RENAMED.get(name, "span")


def _text(text: str | None) -> str:
    return " " if text and text.isspace() else escape(text or "", quote=False)
