"""Join the systolic and diastolic Observations of a converted document into blood pressure panels."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import partial
from typing import Any, Final
from xml.etree.ElementTree import Element

import msgspec

from consilium.formats.fhir.values import rewritten
from consilium.formats.us_core import blood_pressure
from consilium.ingest.readers.cda.builder import Builder
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.marking import marked
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.unconverted import Quotation

_LISTING_TYPES: Final = ("Composition", "DiagnosticReport")
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


def final_resources(builder: Builder, quotations: Mapping[int, Sequence[Quotation]]) -> list[Resource]:
    """Return a document's resources with their panels, each marked with the quotations for its position."""
    resources, quotations = dict(enumerate(builder.resources)), dict(quotations)
    halves_by_organizer: dict[Element | None, dict[int, Json]] = {}
    for position, converted in resources.items():
        is_vital_sign = converted.place == "Observation" and b"vital-signs" in converted.raw
        if is_vital_sign and blood_pressure.half_of(observation := _decoder.decode(converted.raw)):
            organizer = builder.results[str(converted.full_url)].organizer
            halves_by_organizer.setdefault(organizer, {})[position] = observation
    joined_urls = set()
    for halves in halves_by_organizer.values():
        for systolic, diastolic in blood_pressure.pairs(halves):
            panel = blood_pressure.panel(halves[systolic], halves[diastolic])
            resources[systolic] = _with_content(resources[systolic], panel)
            quotations[systolic] = [*quotations.get(systolic, ()), *quotations.get(diastolic, ())]
            joined_urls.add(resources.pop(diastolic).full_url)
    for position, converted in resources.items():
        if joined_urls and converted.place in _LISTING_TYPES:
            resources[position] = _with_content(
                converted, rewritten(_decoder.decode(converted.raw), partial(_without, urls=joined_urls))
            )
    return [marked(converted, quotations.get(position, ())) for position, converted in resources.items()]


def _with_content(converted: Resource, fields: Json) -> Resource:
    return Resource(_encoder.encode(fields), converted.place, converted.full_url)


def _without(value: Any, urls: set[str | None]) -> Any:
    """Remove the references to these URLs from a list. Return any other value unchanged."""
    if not isinstance(value, list):
        return value
    return [
        member for member in value if not (isinstance(member, dict) and member.get("reference", "") in urls)
    ]
