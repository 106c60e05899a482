"""Load the rules of the implementation guides from the maps that pyx12 ships."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from importlib.resources import files
from typing import Final
from xml.etree import ElementTree

from consilium.applications.claims.formats.x12.model.base import Kind

GUIDES: Final[dict[Kind, str]] = {
    "837P": "837.5010.X222.A1.xml",
    "837I": "837Q3.I.5010.X223.A1.xml",
    "835": "835.5010.X221.A1.xml",
    "277CA": "277.5010.X214.xml",
    "999": "999.5010X231.A1.xml",
}
_DICTIONARY_SOURCES: Final = (
    GUIDES["837P"],
    GUIDES["837I"],
    "277.5010.X212.xml",
    "837.4010.X097.A1.xml",
    "270.4010.X092.A1.xml",
    "271.4010.X092.A1.xml",
    "278.4010.X094.27.A1.xml",
)
"""The pyx12 map files that supply segment definitions for transaction types without an implementation guide. The first
definition of a segment applies.
"""
UNLIMITED: Final = 1 << 30


@dataclass(frozen=True, slots=True)
class ElementRule:
    """The rule for an element or a component."""

    usage: str
    """R is required, S situational, and N not used."""
    data_element: str = ""
    type: str = "AN"
    shortest: int = 0
    longest: int = UNLIMITED
    codes: frozenset[str] = frozenset()
    components: tuple[ElementRule, ...] = ()


@dataclass(slots=True, eq=False)
class Node:
    """A segment or a loop of a guide. A loop has the id and the rules of its first segment."""

    id: str
    name: str
    order: tuple[int, ...]
    required: bool
    most: int
    elements: tuple[ElementRule, ...]
    conditions: tuple[tuple[str, tuple[int, ...]], ...]
    """X12's syntax notes, such as P0809, as a letter and the positions of the elements."""
    key: tuple[int, frozenset[str]] | None = None
    """The position and allowed codes of the element that distinguishes this segment from others with the same id."""
    is_loop: bool = False
    children: dict[str, list[Node]] = field(default_factory=dict)
    required_children: list[Node] = field(default_factory=list)


@cache
def guide(kind: Kind) -> Node:
    """Return the implementation guide for a kind of transaction, as the tree of its ST to SE loop. See `GUIDES`."""
    return _loop(
        next(
            loop_element
            for loop_element in _map(GUIDES[kind]).iter("loop")
            if loop_element.get("xid") == "ST_LOOP"
        ),
        (),
    )


@cache
def dictionary() -> dict[str, Node]:
    """Return the types and lengths of each segment's elements, without the rules of any guide."""
    nodes_by_id: dict[str, Node] = {}
    for source in _DICTIONARY_SOURCES:
        for segment_element in _map(source).iter("segment"):
            if (segment_id := segment_element.get("xid", "")) not in nodes_by_id:
                nodes_by_id[segment_id] = Node(
                    segment_id, "", (), False, UNLIMITED, _rules(segment_element, is_general=True), ()
                )
    return nodes_by_id


@cache
def dental_rules() -> dict[tuple[str, str], Node]:
    """Return the 837P rules that also apply to a dental claim (837D): those for BHT and for the NM1 segments above a
    claim.

    The keys are the segment id and its first element.
    """
    rules, loops = {}, [guide("837P")]
    for loop in loops:
        for node in (member for members in loop.children.values() for member in members):
            if node.id == "HL":
                loops.append(node)
            elif node.id in ("BHT", "NM1") and node.key:
                rules.update({(node.id, code): node for code in node.key[1]})
    return rules


def _map(name: str) -> ElementTree.Element:
    return ElementTree.fromstring(files("pyx12").joinpath("map", name).read_bytes())


@cache
def _data_elements() -> dict[str, tuple[str, int, int]]:
    return {
        definition.attrib["ele_num"]: (
            definition.attrib["data_type"],
            int(definition.attrib["min_len"]),
            int(definition.attrib["max_len"]),
        )
        for definition in _map("dataele.xml").iter("data_ele")
    }


def _text(xml_element: ElementTree.Element, name: str) -> str:
    return (xml_element.get(name) or xml_element.findtext(name) or "").strip()


def _limit(text: str) -> int:
    return int(text) if text.isdigit() else UNLIMITED


def _members(loop_element: ElementTree.Element, order: tuple[int, ...]) -> Iterator[Node]:
    """Yield the segments and nested loops of a loop. A wrapper loop only groups them, so its members are yielded."""
    for child in loop_element:
        if child.tag not in ("segment", "loop") or _text(child, "usage") == "N":
            continue
        child_order = (*order, int(_text(child, "pos")))
        if child.tag == "segment":
            yield _segment(child, child_order)
        elif child.get("type") == "wrapper":
            yield from _members(child, child_order)
        else:
            yield _loop(child, child_order)


def _loop(loop_element: ElementTree.Element, order: tuple[int, ...]) -> Node:
    loop, *members = _members(loop_element, ())
    loop.is_loop, loop.order = True, order
    loop.required, loop.most = _text(loop_element, "usage") == "R", _limit(_text(loop_element, "repeat"))
    for member in members:
        loop.children.setdefault(member.id, []).append(member)
    loop.required_children = [member for member in members if member.required and member.id != "SE"]
    return loop


def _segment(segment_element: ElementTree.Element, order: tuple[int, ...]) -> Node:
    segment_id, rules = segment_element.get("xid", ""), _rules(segment_element, is_general=False)
    notes = ((syntax_element.text or "").strip() for syntax_element in segment_element.findall("syntax"))
    key_position = 3 if segment_id == "HL" else 1
    key_rule = (
        rules[key_position - 1].components[0]
        if rules[key_position - 1].components
        else rules[key_position - 1]
    )
    return Node(
        id=segment_id,
        name=_text(segment_element, "name"),
        order=order,
        required=_text(segment_element, "usage") == "R",
        most=_limit(_text(segment_element, "max_use")),
        elements=rules,
        conditions=tuple(
            (note[0], tuple(int(note[offset : offset + 2]) for offset in range(1, len(note), 2)))
            for note in notes
        ),
        key=(key_position, key_rule.codes) if key_rule.codes and key_rule.usage == "R" else None,
    )


def _rules(parent_element: ElementTree.Element, *, is_general: bool) -> tuple[ElementRule, ...]:
    members = {
        int(_text(child, "seq")): child for child in parent_element if child.tag in ("element", "composite")
    }
    return tuple(
        _rule(members[number], is_general=is_general) if number in members else ElementRule("S")
        for number in range(1, max(members, default=0) + 1)
    )


def _rule(xml_element: ElementTree.Element, *, is_general: bool) -> ElementRule:
    usage = "S" if is_general else _text(xml_element, "usage")
    if xml_element.tag == "composite":
        return ElementRule(usage, components=_rules(xml_element, is_general=is_general))
    data_element_number = _text(xml_element, "data_ele")
    # External lists, such as remark codes, change several times a year. pyx12's copies are old, so they are not used.
    codes = (
        ()
        if is_general
        else ((code_element.text or "").strip() for code_element in xml_element.iterfind("valid_codes/code"))
    )
    return ElementRule(
        usage,
        data_element_number,
        *_data_elements().get(data_element_number, ("AN", 0, UNLIMITED)),
        frozenset(codes),
    )
