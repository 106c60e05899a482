"""Check a transaction against its implementation guide or, if pyx12 has none, against the segment dictionary."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.applications.claims.formats.x12.findings import Findings
from consilium.applications.claims.formats.x12.guides import (
    GUIDES,
    ElementRule,
    Node,
    dental_rules,
    dictionary,
    guide,
)
from consilium.applications.claims.formats.x12.model.base import Kind
from consilium.applications.claims.formats.x12.model.segments import day_of
from consilium.applications.claims.formats.x12.syntax import CONTROL_CHARACTER, Delimiters, Elements, element

_NUMBER: Final = re.compile(r"-?(?:[0-9]+\.?[0-9]*|\.[0-9]+)")
_WHOLE_NUMBER: Final = re.compile(r"-?[0-9]+")
_TIME: Final = re.compile(r"(?:[01][0-9]|2[0-3])[0-5][0-9](?:[0-5][0-9][0-9]{0,2})?")
_PERIOD_ELEMENT: Final = "1251"
_QUALIFIED: Final = frozenset({"REF", "DTP", "AMT", "QTY", "NTE"})
"""The ids of the X12 segments that the typed model stores whatever their qualifier code is."""
_OFTEN_OMITTED: Final = frozenset(
    {
        "Payer Technical Contact Information",
        "Provider of Service Information Trace Identifier",
        "Billing Provider Status Information",
    }
)
"""Segments that pyx12 requires but payers often omit. They carry no information about a claim."""


@dataclass(slots=True)
class _Frame:
    """An open loop, the current position in it, and the number of times that each member has occurred."""

    loop: Node
    order: tuple[int, ...] = ()
    counts: Counter[Node] = field(default_factory=Counter)


class Checker:
    """Validates a transaction's segments from ST up to, but not including, SE.

    Unless `is_strict` is set, extra data that does not change the meaning gets a note instead of an error.
    """

    def __init__(
        self, segments: Sequence[Elements], delimiters: Delimiters, findings: Findings, *, is_strict: bool
    ) -> None:
        self._segments = segments
        self._delimiters = delimiters
        self._findings = findings
        self._is_strict = is_strict
        self._index = 0
        self._has_failed = False
        self._valid: set[tuple[object, ...]] = set()

    def check(self, kind: Kind) -> None:
        """Record the errors of the transaction."""
        stack = [_Frame(guide(kind))] if kind in GUIDES else []
        is_in_claim = False
        for index in range(1, len(self._segments)):
            if self._findings.is_full:
                return
            self._index, segment = index, self._segments[index]
            node = self._advance(stack, segment) if stack else dictionary().get(segment[0])
            if kind == "837D":
                is_in_claim = segment[0] == "CLM" or (is_in_claim and segment[0] != "HL")
                if not is_in_claim:
                    node = dental_rules().get((segment[0], element(segment, 1)), node)
            if node is not None and (key := (node, *segment)) not in self._valid:
                self._has_failed = False
                self._check_segment(node, segment, is_complete=bool(stack))
                if not self._has_failed:
                    self._valid.add(key)
        self._index = len(self._segments)
        for frame in reversed(stack):
            self._report_missing(frame, None)

    def _advance(self, stack: list[_Frame], segment: Elements) -> Node | None:
        """Advance to the segment's position in the guide, and return the segment's rules."""
        match = self._locate(stack, segment, by_key=True)
        is_tolerated = (
            not self._is_strict and segment[0] in _QUALIFIED and segment[0] in stack[-1].loop.children
        )
        if match is None and is_tolerated:
            self._findings.note(f"{segment[0]} has a qualifier or a place that the guide does not list.")
            return dictionary().get(segment[0])
        match = match or self._locate(stack, segment, by_key=False)
        if match is None:
            is_known = segment[0] in dictionary() or any(
                segment[0] in open_frame.loop.children for open_frame in stack
            )
            code, reason = ("2", "is not expected here") if is_known else ("1", "is not a known segment")
            self._findings.segment_error(self._index, segment[0], code, reason)
            return None
        depth, node = match
        while len(stack) > depth + 1:
            self._report_missing(stack.pop(), None)
        frame = stack[-1]
        if node.order != frame.order:
            self._report_missing(frame, node.order)
            frame.order = node.order
        frame.counts[node] += 1
        if frame.counts[node] == node.most + 1:
            self._findings.segment_error(
                self._index, node.id, "4" if node.is_loop else "5", "occurs too often"
            )
        if node.is_loop:
            stack.append(_Frame(node))
        return node

    def _locate(self, stack: list[_Frame], segment: Elements, *, by_key: bool) -> tuple[int, Node] | None:
        for depth in range(len(stack) - 1, -1, -1):
            frame = stack[depth]
            for node in frame.loop.children.get(segment[0], ()):
                if node.order < frame.order:
                    continue
                if not by_key:
                    if frame.counts[node] < node.most:
                        return depth, node
                elif node.key is None or (
                    element(segment, node.key[0]).partition(self._delimiters.component)[0] in node.key[1]
                ):
                    return depth, node
        return None

    def _report_missing(self, frame: _Frame, next_order: tuple[int, ...] | None) -> None:
        """Report the required members that were skipped before `next_order`, or before the end of the loop if it is
        None.
        """
        for node in frame.loop.required_children:
            if (
                node in frame.counts
                or node.order < frame.order
                or (next_order is not None and node.order >= next_order)
            ):
                continue
            if node.name in _OFTEN_OMITTED and not self._is_strict:
                self._findings.note(f"{node.id} is missing ({node.name}).")
            else:
                self._findings.segment_error(self._index, node.id, "3", f"is missing ({node.name})")

    def _check_segment(self, node: Node, segment: Elements, *, is_complete: bool) -> None:
        if is_complete and len(segment) - 1 > len(node.elements):
            self._error((len(node.elements) + 1, 0), "3", "is beyond the segment's last element")
        for element_number, rule in enumerate(node.elements, 1):
            text = segment[element_number].strip(" ") if element_number < len(segment) else ""
            if not text or rule.usage == "N" or not rule.components:
                if text or rule.usage == "R":
                    self._check_value(
                        rule, text, (element_number, 0), segment[element_number - 1] if text else ""
                    )
                continue
            parts = text.split(self._delimiters.component)
            if is_complete and len(parts) > len(rule.components):
                self._error(
                    (element_number, len(rule.components) + 1), "13", "is beyond the element's last component"
                )
            for position, component_rule in enumerate(rule.components, 1):
                value = element(parts, position - 1)
                if value or component_rule.usage == "R":
                    self._check_value(
                        component_rule,
                        value,
                        (element_number, position),
                        parts[position - 2] if value else "",
                    )
        for condition_type, element_numbers in node.conditions:
            self._check_condition(condition_type, element_numbers, segment)

    def _check_value(
        self, rule: ElementRule, text: str, position: tuple[int, int], previous_value: str
    ) -> None:
        if not text:
            self._error(position, "1", "is missing")
        elif rule.usage == "N" and self._is_strict:
            self._error(position, "I10", "must be empty", text)
        elif rule.usage == "N":
            self._findings.note(f"The guide does not use {self._segments[self._index][0]}{position[0]:02}.")
        elif text == "D8" and rule.codes == {"RD8"} and not self._is_strict:
            self._findings.note("A single date was read as a period of one day.")
        else:
            is_repeated = rule.type == "ID" and self._delimiters.repetition and not rule.codes
            for value in text.split(self._delimiters.repetition) if is_repeated else (text,):
                if fault := _fault(rule, value.replace(self._delimiters.component, ":"), previous_value):
                    self._error(position, *fault, value)

    def _check_condition(
        self, condition_type: str, element_numbers: tuple[int, ...], segment: Elements
    ) -> None:
        absent_numbers = [number for number in element_numbers if not element(segment, number)]
        present_numbers = [number for number in element_numbers if number not in absent_numbers]
        is_broken = {
            "P": present_numbers and absent_numbers,
            "R": not present_numbers,
            "C": element_numbers[0] in present_numbers and absent_numbers,
            "L": present_numbers == [element_numbers[0]],
        }.get(condition_type)
        if is_broken:
            self._error((absent_numbers[0], 0), "2", "is required by the other elements of the segment")
        elif condition_type == "E" and len(present_numbers) > 1:
            self._error((present_numbers[1], 0), "10", f"excludes {segment[0]}{present_numbers[0]:02}")

    def _error(self, position: tuple[int, int], code: str, reason: str, value: str = "") -> None:
        self._has_failed = True
        self._findings.element_error(self._index, position, code, reason, value)


def _fault(rule: ElementRule, text: str, previous_value: str) -> tuple[str, str] | None:
    """Return the IK403 code and the reason if a value breaks its rule."""
    length = len(text)
    if CONTROL_CHARACTER.search(text):
        return "6", "contains a control character"
    if rule.codes:
        return None if text in rule.codes else ("7", "is not a code that is allowed here")
    if rule.type == "R" or rule.type.startswith("N"):
        if not (_NUMBER if rule.type == "R" else _WHOLE_NUMBER).fullmatch(text):
            return "6", "is not a number" if rule.type == "R" else "is not a whole number"
        length -= text.count("-") + text.count(".")
    elif rule.type == "DT" and day_of(text if rule.longest > 6 else f"20{text}") is None:
        return "8", "is not a date in the form CCYYMMDD"
    elif rule.type == "TM" and not _TIME.fullmatch(text):
        return "9", "is not a time in the form HHMM"
    elif rule.data_element == _PERIOD_ELEMENT and not _is_period(previous_value.strip(), text):
        return "8", "is not a valid date or period in the format that precedes it"
    if length > rule.longest:
        return "5", f"is longer than {rule.longest} characters"
    return ("4", f"is shorter than {rule.shortest} characters") if length < rule.shortest else None


def _is_period(date_format: str, text: str) -> bool:
    if date_format == "RD8":
        start, end = day_of(text[:8]), day_of(text[9:])
        return start is not None and end is not None and text[8] == "-" and start <= end
    if date_format == "DT":
        return day_of(text[:8]) is not None and _TIME.fullmatch(text[8:]) is not None
    if date_format == "TM":
        return _TIME.fullmatch(text) is not None
    return date_format != "D8" or day_of(text) is not None
