"""Choose the reader for a file of vaccinations, and describe the file's content for `consilium convert`."""

from __future__ import annotations

import os
import re
from datetime import date
from pathlib import Path
from typing import Any, Final

from consilium.appkit import wall_ms
from consilium.applications.vaccination.errors import BAD_CARD, BAD_FILE
from consilium.applications.vaccination.formats import fhir, tables, vxu
from consilium.applications.vaccination.formats.health_cards.detection import is_health_card
from consilium.applications.vaccination.formats.tables import FILE_BYTES_MAX, ParsedEntry
from consilium.applications.vaccination.model import entry, fields
from consilium.formats import as_utf8, dates, recognition, strict, terminology
from consilium.ledger.api import Refused

EXPECTED: Final = "FHIR R4 Immunization resources, HL7 v2 VXU messages and CSV"
LATEST_ZONE_MS: Final = 14 * 3_600_000
"""The largest offset from UTC, so that a dose given today in any zone is not in the future."""

_IMMUNIZATION: Final = re.compile(rb'(?:"resourceType"\s*:\s*"|<(?:[\w.-]+:)?)Immunization\b')


def read(raw: bytes, today: date, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read the vaccinations in a file. `drugs` maps product codes. Raises `vaccination.bad_file` or `bundle.*`."""
    if is_health_card(raw):
        raise BAD_FILE("it is a health card, which `consilium vaccination verify` reads")
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    recognition.refuse_other_formats(raw, ("hl7v2",), EXPECTED)
    if recognition.recognise(raw) is not None:
        return vxu.read(raw, drugs)
    return tables.read(raw, today) if tables.is_table(raw) else fhir.read(raw, drugs)


def convert(path: Path) -> dict[str, Any] | None:
    """Describe a file's health cards, or the vaccinations that `certify` would accept and reject.

    Return None if the file contains neither health cards nor vaccinations.
    """
    with path.open("rb") as file:
        raw = file.read(FILE_BYTES_MAX + 1)
    if is_health_card(raw):
        return _health_cards(raw)
    if len(raw) > FILE_BYTES_MAX or not _has_vaccinations(raw):
        return None
    today = dates.day_of(wall_ms() + LATEST_ZONE_MS)
    vaccinations, rejections = [], []
    for parsed_entry in read(raw, today):
        try:
            if parsed_entry.vaccination is not None:
                entry.require_plausible(parsed_entry.vaccination, today)
                vaccinations.append(
                    {"where": parsed_entry.location, **fields.texts_of(parsed_entry.vaccination)}
                )
            elif parsed_entry.refusal is not None:
                raise parsed_entry.refusal
        except Refused as refusal:
            rejections.append(
                {"where": parsed_entry.location, "code": refusal.code, "detail": refusal.detail}
            )
    return {"vaccinations": vaccinations, "refused": rejections}


def _health_cards(raw: bytes) -> dict[str, Any]:
    """Describe health cards, and verify them if the environment names a trust list."""
    from consilium.applications.vaccination.formats.health_cards import inputs, trust, verification

    trust_list_path = os.environ.get(trust.PATH_VARIABLE)
    issuers = trust.load(Path(trust_list_path)) if trust_list_path else None
    description = verification.describe(inputs.read(raw), issuers, wall_ms() / 1000)
    cards = description.get("cards", ())
    if cards and all(card["status"] == "malformed" for card in cards):
        raise BAD_CARD(cards[0]["reason"])
    if cards and issuers is None:
        strict.note(
            "The signature was NOT verified, so the card may be forged. Run `consilium vaccination verify`, "
            f"or set {trust.PATH_VARIABLE} to a trust list."
        )
    return description


def _has_vaccinations(raw: bytes) -> bool:
    if (file_format := recognition.recognise(raw)) is not None:
        return file_format.key == "hl7v2" and b"VXU" in as_utf8(raw)[: recognition.HEAD_BYTES]
    return tables.has_header(raw) if tables.is_table(raw) else bool(_IMMUNIZATION.search(as_utf8(raw)))
