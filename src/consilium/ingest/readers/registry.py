"""The supported input formats, in the order in which detection tries them."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.config.sections.values import time_zone_of
from consilium.ingest.readers.fhir_json import FhirJson
from consilium.ingest.readers.fhir_xml import FhirXml
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.ndjson import Ndjson
from consilium.ingest.readers.reader import FormatReader


def format_readers(
    senders: SenderProfiles = NO_PROFILES, *, is_preview: bool = False
) -> Iterator[FormatReader]:
    """Yield a reader for each format. `senders` are the profiles of the institution's HL7 v2 senders."""
    yield from (Ndjson(), FhirJson(), FhirXml())
    # The converters load slowly, and an import of FHIR files never gets this far.
    from consilium.ingest.readers.cda.reader import ClinicalDocuments
    from consilium.ingest.readers.hl7v2.reader import Hl7v2

    yield from (ClinicalDocuments(time_zone_of(senders.time_zone)), Hl7v2(senders, is_preview=is_preview))
