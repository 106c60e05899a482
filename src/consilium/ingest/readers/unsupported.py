"""Recognise common unsupported file formats, and tell the user how to get an importable one."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.recognition import recognise
from consilium.ingest.readers.content import WHOLE_BYTES_MAX, Content
from consilium.ledger.errors import Refused

_CALLED_JSON: Final = re.compile(r"json(?:\.gz)?$", re.IGNORECASE)
_ADVICE: Final = {
    "pdf": "put it into a DocumentReference, as an attachment, and import that",
    "image": "put it into a Media resource",
}
_MAY_HOLD_A_CHART: Final = frozenset({"archive", "edifact", "ncpdp", "rtf", "turtle", "x12", "zip"})
"""The other formats often accompany an export, such as cover letters and scans."""


def unsupported_format_error(content: Content) -> Refused:
    """Return the error for a file that no reader recognises.

    The code is `bundle.other_format` if it may hold a chart, `bundle.not_json` if it is named as JSON, and
    otherwise `bundle.not_fhir`.
    """
    if (found := recognise(content.head())) is not None:
        code = "bundle.other_format" if found.key in _MAY_HOLD_A_CHART else "bundle.not_fhir"
        return Refused(code, f"it is {found.name}: {_ADVICE.get(found.key, found.advice)}")
    if _CALLED_JSON.search(content.name) and content.size > WHOLE_BYTES_MAX:
        return Refused(
            "bundle.oversized", f"{content.size} bytes in an unknown format; the limit is {WHOLE_BYTES_MAX}"
        )
    if _CALLED_JSON.search(content.name):
        return Refused("bundle.not_json", "line 1 column 1: the file does not start like JSON")
    return Refused("bundle.not_fhir", "it does not start like FHIR JSON or FHIR XML")
