"""Read a CDA document into FHIR resources, and keep the original document with them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import tzinfo
from typing import Final

from consilium.ingest.readers.cda.concepts import HL7
from consilium.ingest.readers.cda.document import convert
from consilium.ingest.readers.cda.scan import CdaScanResult, scan
from consilium.ingest.readers.content import Content
from consilium.ingest.readers.converted import Json, references
from consilium.ingest.readers.original import ORIGINAL_BYTES_MAX, original_document
from consilium.ingest.readers.reader import Document
from consilium.ingest.readers.xml_encoding import xml_text
from consilium.ingest.validation.problems import Problem
from consilium.ledger.errors import Refused

MEDIA_TYPE: Final = "application/cda+xml"

_ROOT: Final = re.compile(r"<(?:[\w.-]+:)?ClinicalDocument\b")


class ClinicalDocuments:
    """The reader for C-CDA documents."""

    name: Final = "C-CDA"

    def __init__(self, local_zone: tzinfo | None = None) -> None:
        """Read a time in `local_zone` if neither it nor its document has an offset."""
        self._local_zone = local_zone

    def is_form_of(self, content: Content) -> bool:
        """Return whether the content is XML with a ClinicalDocument element."""
        return content.beginning.startswith("<") and _ROOT.search(content.beginning) is not None

    def read(self, content: Content) -> Iterator[Document]:
        """Yield the file's single document."""
        raw = content.whole(ORIGINAL_BYTES_MAX)
        text = xml_text(content)
        found = scan(text)
        if found.patients > 1:
            raise Refused(
                "bundle.several_patients", f"the document has {found.patients} patients (recordTarget)"
            )
        made, unconverted = convert(text, _labels(found), self._local_zone)
        patient = made[0].full_url if made else None
        remarks = []
        if missing := sum(one.is_clinical for one in unconverted):
            told = f"{missing} of its clinical parts are kept only in the original; `consilium convert` lists them"
            remarks.append(Problem("bundle.bad_message", "ClinicalDocument", told))
        original = original_document(raw, MEDIA_TYPE, "the original", patient, references(made[1:]))
        yield Document([*made, original], remarks=remarks, unconverted=unconverted)


def _labels(found: CdaScanResult) -> list[Json]:
    strictest = (
        [{"system": f"{HL7}v3-Confidentiality", "code": found.confidentiality}]
        if found.confidentiality
        else []
    )
    return [
        *strictest,
        *({"system": f"{HL7}v3-ActCode", "code": code} for code in sorted(found.sensitivities)),
    ]
