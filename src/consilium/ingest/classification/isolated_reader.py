"""Extract the text of one PDF or RTF file. `file_text` runs this module as a program, to limit its resources.

The program reads the file from standard input, and writes a JSON object with `text` and `unread` to standard output.
It imports nothing from Consilium, which keeps its start short.
"""

from __future__ import annotations

import io
import json
import logging
import re
import resource
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from logging.handlers import BufferingHandler
from typing import Any, Final

from pypdf import PageObject, PdfReader, Transformation
from pypdf.generic import DictionaryObject, IndirectObject
from striprtf.striprtf import rtf_to_text

MEMORY_BYTES_MAX: Final = 512 * 1024**2
CPU_S_MAX: Final = 10
PAGES_MAX: Final = 100
CURVES_MAX: Final = 200
"""A page with more curves has a drawing, or text that was converted to outlines."""
HEADER_SHARE: Final = 1 / 6
FOOTER_SHARE: Final = 1 / 10
"""The parts of a page's height in which an image counts as a letterhead's logo."""
LETTERHEAD_PAGE_CHARS_MIN: Final = 200
"""On a page with less text, an image may be the content."""
_IMAGE: Final = "an image or a scanned page"
_TEXT_KEYS: Final = ("/Contents", "/RC", "/V", "/Title", "/Subject", "/Keywords", "/Alt", "/ActualText")
"""The keys that hold the text of comments, form fields, bookmarks and the document's properties."""
_WARNINGS_MAX: Final = 1_000
_RTF_EMBEDDED: Final = re.compile(r"\\(pict|object|objdata|bin\d)")
_RTF_SKIPPED_TEXT: Final = re.compile(
    r"(?:\\\*\s*)?\\(?:header[lrf]?|footer[lrf]?|footnote|annotation|shp|shpinst|shptxt|do|dptxbxtext"
    r"|info|title|subject|keywords|comment|doccomm)(?![a-z])"
)
"""The parts of an RTF file that hold text, but that striprtf would skip."""


def read_rtf(source: str) -> tuple[str, str]:
    """Return an RTF file's text and unread part, like `read_pdf`."""
    text = rtf_to_text(_RTF_SKIPPED_TEXT.sub(r"\\par", source), errors="replace")  # type: ignore[no-untyped-call]
    if _RTF_EMBEDDED.search(source):
        return text, "an image or an embedded file"
    braces = re.sub(r"\\.|[^{}\\]+", "", source, flags=re.DOTALL)
    return text, "" if braces.count("{") == braces.count("}") else "a damaged part"


def read_pdf(content: bytes) -> tuple[str, str]:
    """Return a PDF file's text, and a description of a part that could not be read, which is empty if there is none."""
    reader = PdfReader(io.BytesIO(content))
    if len(reader.pages) > PAGES_MAX:
        return "", f"a PDF file with more than {PAGES_MAX} pages"
    texts, unread_parts = [], []
    logos: list[Any] = []
    for page in reader.pages:
        page_text, unread_part = _read_page(page)
        for image, is_in_margin in _drawn_images(page):
            if not is_in_margin:
                unread_parts.append(_IMAGE)
            elif len(page_text.strip()) >= LETTERHEAD_PAGE_CHARS_MIN:
                logos += [image, *(image[key] for key in ("/SMask", "/Mask") if key in image)]
        texts.append(page_text)
        unread_parts.append(unread_part)
    logo_ids = set(map(id, logos))
    for dictionary in _dictionaries(reader):
        if dictionary.get("/Subtype") == "/Image" and id(dictionary) not in logo_ids:
            unread_parts.append(_IMAGE)
        if "/EF" in dictionary or "/XFA" in dictionary or dictionary.get("/Subtype") in ("/Ink", "/Stamp"):
            unread_parts.append("an embedded file, form or drawing")
        values = (dictionary[key] for key in _TEXT_KEYS if key in dictionary)
        texts += [value for value in values if isinstance(value, str)]
    return "\n\n".join(texts), next(filter(None, unread_parts), "")


def _read_page(page: PageObject) -> tuple[str, str]:
    operators: Counter[bytes] = Counter()
    text = page.extract_text(visitor_operand_before=lambda operator, *_: operators.update([operator]))
    if operators[b"INLINE IMAGE"]:
        return text, _IMAGE
    if operators[b"c"] > CURVES_MAX or (operators and not text.strip()):
        return text, "a drawing or a page without text"
    return text, ""


def _drawn_images(page: PageObject) -> Iterator[tuple[Any, bool]]:
    """Yield each image that a page draws directly, and whether all of it lies in the header or the footer."""
    resources: Any = page.get("/Resources", DictionaryObject()).get_object()
    if "/XObject" not in resources or (contents := page.get_contents()) is None:
        return
    box, transformations = page.cropbox, [Transformation()]
    for operands, operator in contents.operations:
        if operator == b"q":
            transformations.append(transformations[-1])
        elif operator == b"Q" and len(transformations) > 1:
            transformations.pop()
        elif operator == b"cm":
            matrix: Any = tuple(map(float, operands))
            transformations[-1] = Transformation(matrix).transform(transformations[-1])
        elif operator == b"Do" and (image := resources["/XObject"][operands[0]]).get("/Subtype") == "/Image":
            corners = [transformations[-1].apply_on((x, y)) for x in (0, 1) for y in (0, 1)]
            heights = [(corner[1] - box.bottom) / box.height for corner in corners]
            is_in_margin = min(heights) >= 1 - HEADER_SHARE or max(heights) <= FOOTER_SHARE
            yield image, is_in_margin and page.rotation == 0


def _dictionaries(reader: PdfReader) -> Iterator[DictionaryObject]:
    """Yield every dictionary and stream that the document uses."""
    visited_numbers: set[int] = set()
    unvisited: list[Any] = [reader.trailer]
    while unvisited:
        pdf_object = unvisited.pop()
        if isinstance(pdf_object, IndirectObject):
            if pdf_object.idnum not in visited_numbers:
                visited_numbers.add(pdf_object.idnum)
                unvisited.append(pdf_object.get_object())
        elif isinstance(pdf_object, DictionaryObject):
            yield pdf_object
            unvisited += pdf_object.values()
        elif isinstance(pdf_object, list):
            unvisited += pdf_object


def main() -> None:
    """Read the file under the resource limits. Any failure ends the process with a status other than 0."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # A core file would contain the letter.
    for limit, value in ((resource.RLIMIT_AS, MEMORY_BYTES_MAX), (resource.RLIMIT_CPU, CPU_S_MAX)):
        with suppress(ValueError):  # The inherited limit is lower, or the system does not have this one.
            resource.setrlimit(limit, (value, value))
    # pypdf skips a stream or a font that it cannot decode, and only logs a warning.
    warnings = BufferingHandler(_WARNINGS_MAX)
    warnings.flush = lambda: None  # type: ignore[method-assign]
    for name in ("pypdf._page", "pypdf._cmap", "pypdf.filters"):
        logging.getLogger(name).addHandler(warnings)
    content = sys.stdin.buffer.read()
    is_rtf = content.lstrip().startswith(b"{\\rtf")
    text, unread_part = read_rtf(content.decode("latin-1")) if is_rtf else read_pdf(content)
    json.dump(
        {"text": text, "unread": unread_part or ("a damaged part" if warnings.buffer else "")}, sys.stdout
    )


if __name__ == "__main__":
    main()
