"""List the values of a CDA document that the conversion did not use."""

from __future__ import annotations

import io
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from consilium.formats.fhir.oids import system_of
from consilium.ingest.readers.cda import significance
from consilium.ingest.readers.cda.builder import Produced
from consilium.ingest.readers.cda.elements import TEXT, Node, Source, collapsed, local_name
from consilium.ingest.readers.cda.statements import STATEMENTS
from consilium.ingest.readers.marking import LOST_ENTRIES_MAX, QUOTED_CHARS_MAX, UNQUOTED
from consilium.ingest.readers.unconverted import Aspect, Harm, Quotation, Unconverted

SEPARATE_SIBLINGS_MAX: Final = 1_000
"""An element's unused children after this many are one item, which bounds the memory for the list."""
QUOTATIONS_MAX: Final = 50
"""A record has room for no more quotations than this, although further ones still remove the values they affect."""
_TECHNICAL: Final = re.compile(
    r'\b(?:id\([^()]*|reference\(value="#[^"]*"|statusCode\(code="completed")\) ?|(?<=\()codeSystem="[^"]*" ?'
    r'| codeSystem="[^"]*"'
)

_STRUCTURE: Final = frozenset({"templateId", "typeId", "realmCode"})
_DEFAULTS: Final = frozenset(
    {("moodCode", "EVN"), ("moodCode", "EVN.CRT"), ("negationInd", "false"), ("inclusive", "true")}
)
_QUALIFYING_ATTRIBUTES: Final = frozenset({"codeSystem", "unit", "use"})
"""Attributes that say nothing if they are the only ones left on their element."""
_UNMAPPED: Final = "the conversion has no mapping for it"
_GROUPS: Final = ("act", "organizer")
"""The statements whose own parts, such as a status or a specimen, apply to all the statements inside them."""
_RELATIONSHIPS: Final = frozenset({"entry", "entryRelationship", "component"})


class Leftovers(NamedTuple):
    """A document's unused content, and the clinical part of it by the position of the resource that it belongs to.

    `lost_entries` has the topic and the quotation of each clinical entry that belongs to no resource.
    """

    unconverted: list[Unconverted]
    quotations: dict[int, list[Quotation]]
    lost_entries: list[tuple[str, Quotation]]


class _Context(NamedTuple):
    """What an element inherits. `is_clinical` is None outside the body's entries."""

    reason: str = _UNMAPPED
    is_clinical: bool | None = None
    harm: Harm = Harm.MEDIUM
    records: Produced | None = None
    topic: str = ""
    prefix: str = ""
    affects: Aspect = Aspect.NONE
    is_own_part: bool = False
    """Whether the element belongs to the statement of `records`, and not to another statement inside it."""


def leftovers(source: Source, produced: Mapping[Element | None, Produced]) -> Leftovers:
    """Return the unused content. An entirely unused element is reported as one item, with all its descendants."""
    walk = _Walk(source, produced)
    walk.visit(source.root, "/ClinicalDocument", _Context())
    return walk.result


class _Walk:
    """Collects the unused content of one document."""

    def __init__(self, source: Source, produced: Mapping[Element | None, Produced]) -> None:
        self.result = Leftovers([], {}, [])
        self._source = source
        self._produced = produced
        self._touched = {element for element, _ in source.used} | set(source.reasons)
        for element in reversed(list(source.root.iter())):
            if any(child in self._touched for child in element):
                self._touched.add(element)

    def visit(self, element: Element, path: str, context: _Context) -> None:
        """Add the unused content of an element."""
        source, name = self._source, local_name(element.tag)
        reason, is_clinical = source.reasons.get(element, context[:2])
        context = context._replace(reason=reason, is_clinical=is_clinical)
        if name in STATEMENTS:
            records = self._produced.get(element)
            context = context._replace(is_own_part=False)
            if records is not None:
                context = context._replace(records=records, affects=Aspect.NONE, is_own_part=name in _GROUPS)
        is_entirely_unused = not any(child in self._touched for child in element)
        if unconverted_text := " ".join(_values(source, element, is_deep=is_entirely_unused)):
            is_whole = is_entirely_unused and element not in self._produced
            if is_whole and name in STATEMENTS | _RELATIONSHIPS:
                is_clinical = is_clinical and not significance.is_placeholder(source, element)
                context = context._replace(is_clinical=is_clinical, is_own_part=False)
            elif is_whole and name == "code" and significance.is_placeholder(source, element):
                context = context._replace(is_clinical=False)
            self._add(element if is_entirely_unused else None, path, unconverted_text, context)
        if not is_entirely_unused:
            self._visit_children(element, path, context)

    def _visit_children(self, element: Element, path: str, context: _Context) -> None:
        counts = Counter(child.tag for child in element)
        seen_counts: Counter[str] = Counter()
        overflow_text = io.StringIO()
        for position, child in enumerate(element):
            name = local_name(child.tag)
            seen_counts[child.tag] += 1
            if position >= SEPARATE_SIBLINGS_MAX and child not in self._touched:
                overflow_text.writelines(f"{text} " for text in _values(self._source, child, is_deep=True))
            elif name not in _STRUCTURE:
                step = f"{name}[{seen_counts[child.tag]}]" if counts[child.tag] > 1 else name
                self.visit(child, f"{path}/{step}", self._child_context(element, child, context))
        if unconverted_text := overflow_text.getvalue().strip():
            context = context._replace(is_clinical=context.is_clinical is not False)
            self._add(None, f"{path}/*[position()>{SEPARATE_SIBLINGS_MAX}]", unconverted_text, context)

    def _child_context(self, element: Element, child: Element, context: _Context) -> _Context:
        name = local_name(child.tag)
        if name == "effectiveTime" and child.get("operator") == "E":
            context = context._replace(prefix="Except at these times: ")
        if name == "section":
            return context._replace(
                harm=significance.section_harm(self._source, child),
                topic=significance.section_topic(self._source, child),
            )
        if name in ("entry", "nonXMLBody"):
            return context._replace(is_clinical=True)
        if not context.is_clinical or local_name(element.tag) == "entry":
            return context
        if significance.is_administrative(self._source, child):
            return context._replace(is_clinical=False)
        if local_name(element.tag) in STATEMENTS and element in self._produced:
            return context._replace(affects=significance.affected(element, child))
        return context

    def _add(self, element: Element | None, path: str, text: str, context: _Context) -> None:
        """Add one item. `element` is given if the item includes all of it."""
        is_clinical = bool(context.is_clinical)
        self.result.unconverted.append(Unconverted(path, text, context.reason, is_clinical, context.harm))
        if not is_clinical:
            return
        records = context.records or Produced(range(0), [])
        positions = records.resources if context.is_own_part else records.own_resources
        if not positions:
            self._add_lost_entry(element, text, context)
            return
        quotation = self._quotation(element, context.prefix + text, context.affects)
        for position in positions:
            quotations = self.result.quotations.setdefault(position, [])
            if len(quotations) < QUOTATIONS_MAX:
                quotations.append(quotation)
            elif quotation.affects not in quotations[-1].affects:
                quotations[-1] = replace(quotations[-1], affects=quotations[-1].affects | quotation.affects)

    def _add_lost_entry(self, element: Element | None, text: str, context: _Context) -> None:
        name = "" if element is None else local_name(element.tag)
        is_full = len(self.result.lost_entries) >= LOST_ENTRIES_MAX
        if (
            name not in STATEMENTS | _RELATIONSHIPS
            or not context.topic
            or context.harm is Harm.LOW
            or is_full
        ):
            return
        quotation = self._quotation(element, text, Aspect.NONE)
        if name == "act" and context.harm is not Harm.HIGH and Node(self._source, element).child("text"):
            # An act can hold a whole note, which must stay as restricted as its document.
            quotation = replace(quotation, text=UNQUOTED)
        quotation = replace(quotation, text=f"{quotation.text} ({context.reason})")
        self.result.lost_entries.append((context.topic, quotation))

    def _quotation(self, element: Element | None, text: str, affects: Aspect) -> Quotation:
        """Return an item as its record quotes it: with the narrative that it references, and without ids."""
        source, codings, narratives = self._source, [], []
        for part in () if element is None else islice(element.iter(), QUOTED_CHARS_MAX):
            if part.get("code") and (system := system_of(part.get("codeSystem", ""))):
                codings.append((system, part.attrib["code"]))
            target = source.targets.get(part.get("value", "").removeprefix("#"))
            if target is not None and local_name(part.tag) == "reference" and source.copyable_chars > 0:
                narratives.append(Node(source, target).peek_text())
                source.copyable_chars -= len(narratives[-1])
        brief_text = _TECHNICAL.sub("", text[: 4 * QUOTED_CHARS_MAX])
        quoted_text = " ".join([*narratives, brief_text]).strip() or text
        return Quotation(quoted_text[: QUOTED_CHARS_MAX + 1], affects, tuple(codings))


def _values(source: Source, element: Element, *, is_deep: bool) -> Iterator[str]:
    """Yield an element's unused attributes and text as `name(attribute="value") text`."""
    name = local_name(element.tag)
    if name in _STRUCTURE:
        return
    attributes = {
        local_name(key): value
        for key, value in element.attrib.items()
        if value.strip()
        and (element, key) not in source.used
        and local_name(key) not in significance.STRUCTURAL_ATTRIBUTES
        and (key, value) not in _DEFAULTS
        and (key != "inclusive" or "value" in element.attrib)
    }
    if attributes.keys() - _QUALIFYING_ATTRIBUTES:
        attribute_text = " ".join(f'{key}="{value}"' for key, value in attributes.items())
        yield f"{name}({attribute_text})"
    has_text = (element, TEXT) not in source.used
    if has_text and (text := collapsed(element.text or "")):
        yield text
    for child in element:
        if is_deep:
            yield from _values(source, child, is_deep=True)
        if has_text and (text := collapsed(child.tail or "")):
            yield text
