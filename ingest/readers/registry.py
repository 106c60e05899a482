"""The supported input formats, in the order in which detection tries them."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.fhir_json import FhirJson
from consilium.ingest.readers.fhir_xml import FhirXml
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.readers.ndjson import Ndjson
from consilium.ingest.readers.reader import FormatReader

FORMS: Final[tuple[FormatReader, ...]] = (Ndjson(), FhirJson(), FhirXml(), ClinicalDocuments(), Hl7v2())
