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
"""The maps that define the segments of the kinds without a guide. The first definition of a segment applies."""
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
    """The element whose code tells this segment from others with its id, and the codes."""
    is_loop: bool = False
    children: dict[str, list[Node]] = field(default_factory=dict)
    required_children: list[Node] = field(default_factory=list)


@cache
def guide(kind: Kind) -> Node:
    """Return the loop from ST to SE of a kind that is in `GUIDES`."""
    return _loop(next(one for one in _map(GUIDES[kind]).iter("loop") if one.get("xid") == "ST_LOOP"), ())


@cache
def dictionary() -> dict[str, Node]:
    """Return the types and lengths of each segment's elements, without the rules of any guide."""
    found: dict[str, Node] = {}
    for source in _DICTIONARY_SOURCES:
        for one in _map(source).iter("segment"):
            if (segment_id := one.get("xid", "")) not in found:
                found[segment_id] = Node(
                    segment_id, "", (), False, UNLIMITED, _rules(one, is_general=True), ()
                )
    return found


@cache
def dental_rules() -> dict[tuple[str, str], Node]:
    """Return the rules for BHT and for the names above a claim, by id and first element. 837D shares them with 837P."""
    found, loops = {}, [guide("837P")]
    for loop in loops:
        for node in (one for members in loop.children.values() for one in members):
            if node.id == "HL":
                loops.append(node)
            elif node.id in ("BHT", "NM1") and node.key:
                found.update({(node.id, code): node for code in node.key[1]})
    return found


def _map(name: str) -> ElementTree.Element:
    return ElementTree.fromstring(files("pyx12").joinpath("map", name).read_bytes())


@cache
def _data_elements() -> dict[str, tuple[str, int, int]]:
    return {
        one.attrib["ele_num"]: (
            one.attrib["data_type"],
            int(one.attrib["min_len"]),
            int(one.attrib["max_len"]),
        )
        for one in _map("dataele.xml").iter("data_ele")
    }


def _text(source: ElementTree.Element, name: str) -> str:
    return (source.get(name) or source.findtext(name) or "").strip()


def _limit(text: str) -> int:
    return int(text) if text.isdigit() else UNLIMITED


def _members(source: ElementTree.Element, order: tuple[int, ...]) -> Iterator[Node]:
    """Yield the segments and loops of a loop. A wrapper only groups them, so its members take its place."""
    for one in source:
        if one.tag not in ("segment", "loop") or _text(one, "usage") == "N":
            continue
        place = (*order, int(_text(one, "pos")))
        if one.tag == "segment":
            yield _segment(one, place)
        elif one.get("type") == "wrapper":
            yield from _members(one, place)
        else:
            yield _loop(one, place)


def _loop(source: ElementTree.Element, order: tuple[int, ...]) -> Node:
    loop, *members = _members(source, ())
    loop.is_loop, loop.order = True, order
    loop.required, loop.most = _text(source, "usage") == "R", _limit(_text(source, "repeat"))
    for member in members:
        loop.children.setdefault(member.id, []).append(member)
    loop.required_children = [member for member in members if member.required and member.id != "SE"]
    return loop


def _segment(source: ElementTree.Element, order: tuple[int, ...]) -> Node:
    segment_id, rules = source.get("xid", ""), _rules(source, is_general=False)
    notes = ((one.text or "").strip() for one in source.findall("syntax"))
    number = 3 if segment_id == "HL" else 1
    first = rules[number - 1].components[0] if rules[number - 1].components else rules[number - 1]
    return Node(
        id=segment_id,
        name=_text(source, "name"),
        order=order,
        required=_text(source, "usage") == "R",
        most=_limit(_text(source, "max_use")),
        elements=rules,
        conditions=tuple(
            (note[0], tuple(int(note[at : at + 2]) for at in range(1, len(note), 2))) for note in notes
        ),
        key=(number, first.codes) if first.codes and first.usage == "R" else None,
    )


def _rules(source: ElementTree.Element, *, is_general: bool) -> tuple[ElementRule, ...]:
    members = {int(_text(one, "seq")): one for one in source if one.tag in ("element", "composite")}
    return tuple(
        _rule(members[number], is_general=is_general) if number in members else ElementRule("S")
        for number in range(1, max(members, default=0) + 1)
    )


def _rule(source: ElementTree.Element, *, is_general: bool) -> ElementRule:
    usage = "S" if is_general else _text(source, "usage")
    if source.tag == "composite":
        return ElementRule(usage, components=_rules(source, is_general=is_general))
    number = _text(source, "data_ele")
    # External lists, such as remark codes, change several times a year. pyx12's copies are old, so they are not used.
    codes = () if is_general else ((one.text or "").strip() for one in source.iterfind("valid_codes/code"))
    return ElementRule(usage, number, *_data_elements().get(number, ("AN", 0, UNLIMITED)), frozenset(codes))
