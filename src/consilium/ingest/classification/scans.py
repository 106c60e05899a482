"""Read a scanned letter with Tesseract, and keep the recognised text beside the scan.

For example, a faxed discharge letter is stored as restricted. A background job recognises its text, and gives it a new
version with the same file and the extension RECOGNISED_TEXT. The screen then judges that text instead of the images.
"""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.formats.fhir.values import parts
from consilium.ingest.classification.file_text import (
    PDF_BYTES_MAX,
    TEXT_CHARS_MAX,
    TOO_LONG,
    FileText,
    run_reader,
)
from consilium.ledger.errors import Refused

RECOGNISED_TEXT: Final = "urn:consilium:recognised-text"
READER_TIMEOUT_S: Final = 1_800
LISTING_TIMEOUT_S: Final = 30
_ONE_THREAD: Final = {"OMP_THREAD_LIMIT": "1", "OPENBLAS_NUM_THREADS": "1"}


def require_tesseract(languages: Sequence[str]) -> None:
    """Raise Refused `classification.no_tesseract` unless Tesseract has these languages. This blocks."""
    if importlib.util.find_spec("PIL") is None:
        raise Refused("classification.no_tesseract", "the extra `imaging` is not installed")
    if (program := shutil.which("tesseract")) is None:
        raise Refused("classification.no_tesseract", "the program `tesseract` is not on the PATH")
    listing = subprocess.run(
        [program, "--list-langs"], capture_output=True, text=True, timeout=LISTING_TIMEOUT_S, check=False
    )
    if missing_languages := sorted(set(languages).difference(listing.stdout.split())):
        raise Refused("classification.no_tesseract", f"Tesseract lacks {', '.join(missing_languages)}")


def read_scan(content: bytes, image_hashes: Sequence[str], languages: Sequence[str]) -> FileText:
    """Return the text of these images in a PDF or image file. This blocks, and raises as `require_tesseract`."""
    require_tesseract(languages)
    if len(content) > PDF_BYTES_MAX:
        return FileText("", TOO_LONG)
    module = f"{__package__}.scan_reader"
    command = ["nice", sys.executable, "-P", "-m", module, "+".join(languages), *image_hashes]
    text, unread_part, *_ = run_reader(command, content, READER_TIMEOUT_S, os.environ | _ONE_THREAD)
    if len(text) > TEXT_CHARS_MAX:
        return FileText("", TOO_LONG)
    return FileText(text, unread_part or ("" if text.strip() else "a page without text"), tuple(image_hashes))


def with_recognised_text(raw: bytes, scan: FileText) -> bytes:
    """Return a letter's JSON with the text of a scan, and with its other members as they were written."""
    members = msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
    images = [{"url": "image", "valueIdentifier": {"value": image_hash}} for image_hash in scan.images]
    extension = {
        "url": RECOGNISED_TEXT,
        "extension": [*images, {"url": "text", "valueString": scan.text.strip()}],
    }
    earlier = msgspec.json.decode(members.get("extension", b"[]"), type=list[msgspec.Raw])
    return msgspec.json.encode({**members, "extension": [*earlier, extension]})


def recognised_images(letter: Mapping[str, Any]) -> frozenset[str]:
    """Return the hashes of the images whose text a letter has."""
    return frozenset(
        str(identifier.get("value"))
        for extension in parts(letter.get("extension"))
        if extension.get("url") == RECOGNISED_TEXT
        if any(part.get("valueString") for part in parts(extension.get("extension")))
        for part in parts(extension.get("extension"))
        for identifier in parts(part.get("valueIdentifier"))
    )
