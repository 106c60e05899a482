"""Detect a file's format from its first bytes, so that an error can name the format instead of saying "not JSON"."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from consilium.ledger.errors import Refused

HEAD_BYTES: Final = 8_192
"""Only this many bytes at the start of a file are examined."""

_XML: Final = r"(?>(?:<\?.*?\?>\s*|<!--.*?-->\s*)*)"
_ROOT: Final = _XML + r"(?:<!DOCTYPE\s+(?:[\w.-]+:)?|<(?:[\w.-]+:)?)"


@dataclass(frozen=True, slots=True)
class Format:
    """A recognised format: its key for `refuse_other_formats`, its name, and what a user can do with such a file."""

    key: str
    name: str
    advice: str
    start: str


_EXPORT_FHIR: Final = "export the same data as FHIR R4"
_IMPORT: Final = "`consilium records import` files it in a chart"
FORMATS: Final = (
    Format("x12", "an X12 interchange", _EXPORT_FHIR, r"ISA[^\w\s]\w\w[^\w\s]|(?:GS|ST)\*\w{2,3}\*"),
    Format("edifact", "a UN/EDIFACT interchange", _EXPORT_FHIR, r"UNA:\+|UNB\+"),
    Format("hl7v2", "an HL7 v2 message", _IMPORT, r"\x0b?(?:MSH|FHS|BHS)[^\w\s]\^"),
    Format(
        "ncpdp",
        "an NCPDP SCRIPT message",
        _EXPORT_FHIR,
        _ROOT + r"Message\b.*?(?:ncpdp|TransactionDomain|NewRx)",
    ),
    Format("cda", "a CDA document", _IMPORT, _ROOT + r"ClinicalDocument\b"),
    Format(
        "apple-health",
        "an Apple Health export",
        "`consilium devices gateway` reads it",
        _ROOT + r"HealthData\b",
    ),
    Format(
        "epcis", "an EPCIS document", "`consilium supply capture` reads it", _ROOT + r"EPCIS\w*Document\b"
    ),
    Format("odm", "a CDISC ODM file", "`consilium trials import` reads it", _ROOT + r"ODM\b"),
    Format(
        "html",
        "a web page",
        "the server may have asked you to sign in, so export the data again",
        _ROOT + r"(?i:html)\b",
    ),
    Format("pdf", "a PDF", "export the data itself, not a printout", r"%PDF-"),
    Format("rtf", "an RTF document", "export the data itself, not a printout", r"\{\\rtf"),
    Format(
        "image",
        "an image",
        "export the data itself, not a picture",
        r"\x89PNG|\xff\xd8\xff|GIF8[79]a|II\*\x00|MM\x00\*",
    ),
    Format("dicom", "a DICOM file", _EXPORT_FHIR, r".{128}DICM"),
    Format(
        "spreadsheet",
        "an Excel or OpenDocument file",
        "save the sheet as CSV",
        r"\xd0\xcf\x11\xe0|PK\x03\x04.*?(?:\[Content_Types\]\.xml|xl/|vnd\.oasis\.opendocument)",
    ),
    Format("zip", "a ZIP archive", "unpack it first", r"PK\x03\x04"),
    Format("gzip", "a gzip file", "unpack it first", r"\x1f\x8b"),
    Format(
        "archive",
        "an archive",
        "unpack it first",
        r"7z\xbc\xaf|Rar!\x1a|BZh[1-9]1AY|\xfd7zXZ|\(\xb5/\xfd|.{257}ustar[\x00 ]",
    ),
    Format("turtle", "RDF as Turtle", "export it as JSON", r"@prefix\b"),
    Format("fit", "a Garmin FIT file", "export the data as CSV", r".{8}\.FIT"),
    Format("sas", "a SAS transport file", "export the data as CSV", r"HEADER RECORD\*{7}LIB"),
)
_X12_TRANSACTION: Final = re.compile(r"(?:^|\W)ST[^\w\s]([0-9]{3})[^\w\s]")


def recognise(data: bytes) -> Format | None:
    """Return the format of a file that starts with `data`, or None for JSON, FHIR XML, a table or anything unknown."""
    head = _head(data)
    return next(
        (file_format for file_format in FORMATS if re.match(file_format.start, head, re.DOTALL)), None
    )


def refuse_other_formats(data: bytes, supported: Collection[str] = (), expected: str = "") -> None:
    """Refuse a file in a recognised format whose key is not in `supported`. `expected` says what the reader takes.

    Raises:
        Refused: `bundle.other_format`, with the format's name and what to do.
    """
    file_format = recognise(data)
    if file_format is None or file_format.key in supported:
        return
    transaction = _X12_TRANSACTION.search(_head(data)) if file_format.key == "x12" else None
    name = file_format.name if transaction is None else f"an X12 {transaction[1]} interchange"
    expected_hint = f" It reads {expected}." if expected else ""
    raise Refused(
        "bundle.other_format",
        f"the file is {name}, which this command does not support: {file_format.advice}.{expected_hint}",
    )


def _head(data: bytes) -> str:
    """Return the start of a file with one character per byte, without a byte order mark or leading blanks."""
    head = data[:HEAD_BYTES]
    if head[:2] in (b"\xff\xfe", b"\xfe\xff"):
        head = head.decode("utf-16", "replace").encode()
    return head.removeprefix(b"\xef\xbb\xbf").lstrip(b" \t\r\n").decode("latin-1")
