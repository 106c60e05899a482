"""The supported input formats, in the order in which detection tries them."""

from __future__ import annotations

from consilium.config.sections import time_zone_of
from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.fhir_json import FhirJson
from consilium.ingest.readers.fhir_xml import FhirXml
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.readers.ndjson import Ndjson
from consilium.ingest.readers.reader import FormatReader


def format_readers(
    senders: SenderProfiles = NO_PROFILES, *, is_preview: bool = False
) -> tuple[FormatReader, ...]:
    """Return a reader for each format. `senders` are the profiles of the institution's HL7 v2 senders."""
    return (
        Ndjson(),
        FhirJson(),
        FhirXml(),
        ClinicalDocuments(time_zone_of(senders.time_zone)),
        Hl7v2(senders, is_preview=is_preview),
    )
