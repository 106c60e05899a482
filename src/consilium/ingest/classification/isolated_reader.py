"""Extract the text of one PDF file. `file_text` runs this module as a program, to limit its resources.

The program reads the file from standard input, and writes the fields of a `FileText` to standard output as JSON.
"""

from __future__ import annotations

import hashlib
import io
import json
import logging
import sys
from collections import Counter
from collections.abc import Iterator
from logging.handlers import BufferingHandler
from typing import Any, Final

from pypdf import PageObject, PdfReader, Transformation
from pypdf.generic import DictionaryObject, IndirectObject

from consilium.ingest.classification.resource_limits import limit_resources

PAGES_MAX: Final = 100
CURVES_MAX: Final = 200
"""A page with more curves has a drawing, or text that was converted to outlines."""
BLANK_PAGE_SHAPES_MAX: Final = 20
"""A page without text that has more lines and rectangles is a drawing."""
HEADER_SHARE: Final = 1 / 6
FOOTER_SHARE: Final = 1 / 10
"""The parts of a page's height in which an image counts as a letterhead's logo."""
LETTERHEAD_PAGE_CHARS_MIN: Final = 200
"""On a page with less text, an image may be the content."""
_IMAGE: Final = "an image or a scanned page"
_TEXT_KEYS: Final = ("/Contents", "/RC", "/V", "/Title", "/Subject", "/Keywords", "/Alt", "/ActualText")
"""The keys that hold the text of comments, form fields, bookmarks and the document's properties."""
_WARNINGS_MAX: Final = 1_000
_REPAIRING_LOGGERS: Final = ("pypdf._reader", "pypdf.generic", "pypdf._encryption", "pypdf._crypt_providers")
"""These modules warn of flaws that ordinary files have, such as a wrong index. Any other warning may hide text."""


def read_pdf(content: bytes) -> tuple[str, str, list[str]]:
    """Return a PDF file's text, a description of an unread part, and the hashes of the images outside its margins."""
    reader = PdfReader(io.BytesIO(content))
    if len(reader.pages) > PAGES_MAX:
        return "", f"a PDF file with more than {PAGES_MAX} pages", []
    texts, unread_parts = [], []
    logo_ids: set[int] = set()
    content_ids: set[int] = set()
    for page in reader.pages:
        page_text, unread_part = _read_page(page)
        for image, is_in_margin in _drawn_images(page):
            is_logo = is_in_margin and len(page_text.strip()) >= LETTERHEAD_PAGE_CHARS_MIN
            (logo_ids if is_logo else content_ids).add(id(image))
        texts.append(page_text)
        unread_parts.append(unread_part)
    is_blank, images = not "".join(texts).strip(), []
    for dictionary in _dictionaries(reader):
        if dictionary.get("/Subtype") == "/Image":
            images.append(dictionary)
        if "/EF" in dictionary or "/XFA" in dictionary or dictionary.get("/Subtype") in ("/Ink", "/Stamp"):
            unread_parts.append("an embedded file, form or drawing")
        values = (dictionary[key] for key in _TEXT_KEYS if key in dictionary)
        texts += [value for value in values if isinstance(value, str)]
    skipped_ids = logo_ids.union(id(mask) for image in images for mask in _masks(image)) - content_ids
    image_hashes = [image_hash(image) for image in images if id(image) not in skipped_ids]
    if is_blank and not image_hashes:
        unread_parts.append("a drawing or a page without text")
    return "\n\n".join(texts), next(filter(None, unread_parts), ""), image_hashes


def _masks(image: Any) -> list[Any]:
    return [
        image[key]
        for key in ("/SMask", "/Mask")
        if isinstance(image.get(key) and image[key], DictionaryObject)
    ]


def image_hash(image: Any) -> str:
    """Hash an image and its masks as they are stored, because decoding them could take much memory."""
    return hashlib.sha256(b"".join(stream._data for stream in (image, *_masks(image)))).hexdigest()


def _read_page(page: PageObject) -> tuple[str, str]:
    operators: Counter[bytes] = Counter()
    text = page.extract_text(visitor_operand_before=lambda operator, *_: operators.update([operator]))
    if operators[b"INLINE IMAGE"]:
        return text, _IMAGE
    shape_count = sum(operators[name] for name in (b"c", b"v", b"y", b"l", b"re"))
    has_marks = shape_count > BLANK_PAGE_SHAPES_MAX or any(
        operators[name] for name in (b"Tj", b"TJ", b"'", b'"')
    )
    if operators[b"c"] > CURVES_MAX or (has_marks and not text):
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
    limit_resources()
    # pypdf skips a page, a stream or a font that it cannot decode, and only logs a warning.
    warnings = BufferingHandler(_WARNINGS_MAX)
    warnings.flush = lambda: None  # type: ignore[method-assign]
    warnings.addFilter(lambda warning: not warning.name.startswith(_REPAIRING_LOGGERS))
    logging.getLogger("pypdf").addHandler(warnings)
    text, unread_part, image_hashes = read_pdf(sys.stdin.buffer.read())
    json.dump([text, unread_part or ("a damaged part" if warnings.buffer else ""), image_hashes], sys.stdout)


if __name__ == "__main__":
    main()
