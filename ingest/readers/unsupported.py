"""Recognise common unsupported file formats, and tell the user how to get an importable one."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.content import WHOLE_BYTES_MAX, Content
from consilium.ledger.errors import Refused

_FHIR_INSTEAD: Final = "export FHIR R4 from the source system, as JSON, NDJSON or XML"
_CALLED_JSON: Final = re.compile(r"json(?:\.gz)?$", re.IGNORECASE)
_FOREIGN: Final[tuple[tuple[str, re.Pattern[str], str], ...]] = tuple(
    (name, re.compile(begins, re.DOTALL), way)
    for name, begins, way in (
        ("a PDF", r"%PDF-", "put it into a DocumentReference, as an attachment, and import that"),
        (
            "an image",
            r"\ufffdPNG|\ufffd\ufffd\ufffd\ufffd.{0,8}(?:JFIF|Exif)|GIF8|II\*\x00|MM\x00\*",
            "put it into a Media resource",
        ),
        ("an X12 message", r"ISA\W", _FHIR_INSTEAD),
        (
            "a packed archive",
            r"PK\x03\x04|7z\ufffd|Rar!|BZh|\ufffd7zXZ|\(\ufffd/\ufffd|[^\x00]{1,100}\x00.{150,260}ustar",
            "unpack it, and import the folder",
        ),
        ("RTF", r"\{\\rtf", _FHIR_INSTEAD),
        ("FHIR as Turtle", r"@prefix", "export it as JSON"),
    )
)


_BESIDE: Final = frozenset({"a PDF", "an image"})
"""Formats that often accompany an export, such as cover letters and scans, and do not identify a patient."""
_PAGE: Final = re.compile(r"<!DOCTYPE html|<html", re.IGNORECASE)


def unsupported_format_error(content: Content) -> Refused:
    """Return the error for a file that no reader recognises.

    The code is `bundle.other_format` if it may hold a chart, `bundle.not_json` if it is named as JSON, and
    otherwise `bundle.not_fhir`.
    """
    for name, begins, way in _FOREIGN:
        if begins.match(content.beginning):
            code = "bundle.not_fhir" if name in _BESIDE else "bundle.other_format"
            return Refused(code, f"it is {name}: {way}")
    if _PAGE.match(content.beginning):
        told = "it is a web page: the server may have asked to sign in. Export it again"
        return Refused("bundle.not_fhir", told)
    if _CALLED_JSON.search(content.name) and content.size > WHOLE_BYTES_MAX:
        return Refused(
            "bundle.oversized", f"{content.size} bytes in an unknown format; the limit is {WHOLE_BYTES_MAX}"
        )
    if _CALLED_JSON.search(content.name):
        return Refused("bundle.not_json", "line 1 column 1: the file does not start like JSON")
    return Refused("bundle.not_fhir", "it does not start like FHIR JSON or FHIR XML")
