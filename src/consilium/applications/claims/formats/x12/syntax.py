"""Split a file into interchanges, segments and elements.

pyx12's tokenizer is not used, because it needs an ISA of exactly 106 characters and keeps line breaks inside segments.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from consilium.applications.claims.errors import BAD_X12

FILE_BYTES_MAX: Final = 16 * 1024 * 1024
SEGMENTS_MAX: Final = 1_000_000
INTERCHANGES_MAX: Final = 1_000
HEADER_CHARS_MAX: Final = 256
ISA_ELEMENTS: Final = 16

Elements = list[str]
"""A segment: its id, followed by its elements."""

CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff\ufffd]")
"""The characters that no value may contain. The last one replaces bytes that could not be decoded."""

_PADDING: Final = re.compile(r"[\s\x00\x1a\ufeff]*")
_START: Final = re.compile(r"ISA[^A-Za-z0-9 \r\n][0-9]{2}[^A-Za-z0-9 ]")
_NO_BREAKS: Final = str.maketrans("", "", "\r\n")
_COMPOSITES: Final = {"CLM": 5, "HI": 1, "SV1": 1, "SV2": 2, "SV3": 1, "SVC": 1, "STC": 1, "UM": 4}
"""Elements that always have a short code as their first component, and at least two components."""
_AFTER_CODE: Final = re.compile(r"[A-Z0-9]{1,3}([:>|<\\])")


class Delimiters(NamedTuple):
    """The delimiters of an interchange. `repetition` is empty if ISA11 declares none."""

    element: str = "*"
    component: str = ":"
    repetition: str = "^"
    segment: str = "~"


class RawInterchange(NamedTuple):
    """The segments from ISA to IEA."""

    delimiters: Delimiters
    segments: list[Elements]
    notes: list[str]


def is_x12(head: bytes) -> bool:
    """Return whether the first bytes of a file begin an interchange."""
    text = _decode(head[: 4 * HEADER_CHARS_MAX])
    return _START.match(text, _skip_padding(text, 0)) is not None


def split(data: bytes) -> Iterator[RawInterchange]:
    """Yield the interchanges of a file. Raises Refused `claims.bad_x12`."""
    if len(data) > FILE_BYTES_MAX:
        raise BAD_X12(f"the file is larger than {FILE_BYTES_MAX} bytes")
    text = _decode(data).replace("\N{NO-BREAK SPACE}", " ")
    start, segment_count = _skip_padding(text, 0), 0
    for _ in range(INTERCHANGES_MAX):
        delimiters = _delimiters(text[start : start + HEADER_CHARS_MAX], is_first=not segment_count)
        end = _end(text, start, delimiters)
        segment_count += text.count(delimiters.segment, start, end) + 1
        if segment_count > SEGMENTS_MAX:
            raise BAD_X12(f"the file has more than {SEGMENTS_MAX} segments")
        segments = _segments(text[start:end], delimiters)
        start = _skip_padding(text, end)
        is_last = text.find(delimiters.element, start) < 0 and text.find("ISA", start) < 0
        notes = ["Not read: the text after IEA."] if is_last and start < len(text) else []
        yield RawInterchange(delimiters, segments, notes)
        if is_last:
            return
    raise BAD_X12(f"the file has more than {INTERCHANGES_MAX} interchanges")


def component_separator(segments: Iterable[Elements], declared: str) -> str:
    """Return the component separator that a transaction's composite elements actually use.

    Some senders declare one separator in ISA16 and use another. The undeclared one is returned only if all composites
    use it.
    """
    used_separators = set()
    for segment in segments:
        index = _COMPOSITES.get(segment[0])
        if index is not None and index < len(segment):
            if declared in segment[index][:4]:
                return declared
            if separator_match := _AFTER_CODE.match(segment[index]):
                used_separators.add(separator_match[1])
    return used_separators.pop() if len(used_separators) == 1 else declared


def element(segment: Elements, index: int) -> str:
    """Return an element without surrounding spaces, or an empty string if the segment ends before it."""
    return segment[index].strip() if index < len(segment) else ""


def _decode(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", "replace")
    if data.startswith((b"I\0S\0", b"\0I\0S")):
        return data.decode("utf-16-le" if data[0] else "utf-16-be", "replace")
    data = data.removeprefix(codecs.BOM_UTF8)
    for encoding in ("utf-8", "cp1252"):
        try:
            return data.decode(encoding)
        except UnicodeDecodeError:
            continue
    return data.decode("latin-1")


def _skip_padding(text: str, start: int) -> int:
    padding_match = _PADDING.match(text, start)
    return padding_match.end() if padding_match else start


def _delimiters(head: str, *, is_first: bool) -> Delimiters:
    single_line = head.translate(_NO_BREAKS)
    if not _START.match(single_line):
        message_start = "the file does not begin with" if is_first else "the text after IEA is not"
        raise BAD_X12(f"{message_start} an ISA segment")
    separator = single_line[3]
    *elements, last_element = head.split(separator, ISA_ELEMENTS)
    last_element = last_element.lstrip("\r\n")
    text_after_isa = last_element[1:].lstrip("\r\n \t")
    if len(elements) < ISA_ELEMENTS or not text_after_isa:
        raise BAD_X12("the ISA segment is incomplete")
    # A line break after ISA16 ends the segment only if the next segment follows it directly.
    terminator = "\n" if text_after_isa[0].isalnum() and last_element[1] in "\r\n \t" else text_after_isa[0]
    repetition = elements[11].translate(_NO_BREAKS)
    if len(repetition) != 1 or repetition.isalnum() or repetition in (" ", last_element[0], terminator):
        repetition = ""
    delimiters = (separator, last_element[0], terminator)
    if len(set(delimiters)) < len(delimiters) or any(
        delimiter.isalnum() or delimiter == " " for delimiter in delimiters
    ):
        raise BAD_X12("ISA must have 16 elements, and its delimiters must be distinct punctuation marks")
    return Delimiters(separator, last_element[0], repetition, terminator)


def _end(text: str, start: int, delimiters: Delimiters) -> int:
    """Return where an interchange ends: after its IEA, before the next ISA, or at the end of the file."""
    stop = r"\r\n" if delimiters.segment == "\n" else re.escape(delimiters.segment)
    gap = r"[ \t]*+" if delimiters.segment == "\n" else r"[ \t\r\n]*+"
    trailer = r"[\r\n]{0,2}".join((*"IEA", re.escape(delimiters.element)))
    pattern = re.compile(rf"[{stop}]{gap}(?:{trailer}[^{stop}]*+[{stop}]?|(?=ISA\W))")
    end_match = pattern.search(text, start)
    return end_match.end() if end_match else len(text)


def _segments(text: str, delimiters: Delimiters) -> list[Elements]:
    text = text.replace("\r", "\n") if delimiters.segment == "\n" else text.translate(_NO_BREAKS)
    lines = (line.strip(" \t\x00\x1a") for line in text.split(delimiters.segment))
    return [line.rstrip(delimiters.element).split(delimiters.element) for line in lines if line]
