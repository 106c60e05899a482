"""Recognise common unsupported file formats, and tell the user how to get an importable one."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.recognition import recognise
from consilium.ingest.readers.content import WHOLE_BYTES_MAX, Content
from consilium.ledger.errors import Refused

_JSON_FILE_NAME: Final = re.compile(r"json(?:\.gz)?$", re.IGNORECASE)
_ADVICE: Final = {
    "pdf": "put it into a DocumentReference, as an attachment, and import that",
    "image": "put it into a Media resource",
}
_MAY_HOLD_A_CHART: Final = frozenset({"archive", "edifact", "ncpdp", "rtf", "turtle", "x12", "zip"})
"""The unsupported formats that may contain a chart. Files in other formats are often only cover letters or scans."""


def unsupported_format_error(content: Content) -> Refused:
    """Return the error for a file that no reader recognises.

    The code is `bundle.other_format` if it may hold a chart, `bundle.not_json` if it is named as JSON, and
    otherwise `bundle.not_fhir`.
    """
    if (file_format := recognise(content.head())) is not None:
        code = "bundle.other_format" if file_format.key in _MAY_HOLD_A_CHART else "bundle.not_fhir"
        return Refused(code, f"it is {file_format.name}: {_ADVICE.get(file_format.key, file_format.advice)}")
    if _JSON_FILE_NAME.search(content.name) and content.size > WHOLE_BYTES_MAX:
        return Refused(
            "bundle.oversized", f"{content.size} bytes in an unknown format; the limit is {WHOLE_BYTES_MAX}"
        )
    if _JSON_FILE_NAME.search(content.name):
        return Refused("bundle.not_json", "line 1 column 1: the file does not start like JSON")
    return Refused("bundle.not_fhir", "it does not start like FHIR JSON or FHIR XML")
