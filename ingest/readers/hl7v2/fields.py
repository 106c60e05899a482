"""Access HL7 v2 fields with the `hl7` library, and convert HL7 data types to FHIR.

An absent field, an empty one and `""` (HL7's delete marker) all read as an empty string. Dates keep their
precision. A time without a zone is reduced to its date, because FHIR requires a zone.

Sources: HL7 v2.5.1 chapter 2A (data types); HL7 tables 0001, 0203 and 0396.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import hl7

from consilium.ingest.readers.converted import Json
from consilium.ledger.errors import Refused

# The library logs undecodable text with its context, which is patient data.
hl7.util.logger.disabled = hl7.containers.logger.disabled = True

_DELETED: Final = '""'
_TIME: Final = re.compile(
    r"(?P<year>\d{4})(?:(?P<month>\d\d)(?:(?P<day>\d\d)(?:(?P<hour>\d\d)(?:(?P<minute>\d\d)"
    r"(?:(?P<second>\d\d)(?:\.\d+)?)?)?)?)?)?(?P<zone>[+-]\d{4})?"
)
_OID: Final = re.compile(r"[0-2](?:\.(?:0|[1-9]\d*))+")
_UUID: Final = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_URI: Final = re.compile(r"(?:https?://|urn:)\S+")
_SPACE: Final = re.compile(r"\s+")
_SYSTEMS: Final[Mapping[str, str]] = {
    "LN": "http://loinc.org",
    "LOINC": "http://loinc.org",
    "SCT": "http://snomed.info/sct",
    "SNOMED-CT": "http://snomed.info/sct",
    "SNOMEDCT": "http://snomed.info/sct",
    "I10": "http://hl7.org/fhir/sid/icd-10",
    "ICD10": "http://hl7.org/fhir/sid/icd-10",
    "ICD-10": "http://hl7.org/fhir/sid/icd-10",
    "I10C": "http://hl7.org/fhir/sid/icd-10-cm",
    "ICD-10-CM": "http://hl7.org/fhir/sid/icd-10-cm",
    "ICD10CM": "http://hl7.org/fhir/sid/icd-10-cm",
    "I9": "http://hl7.org/fhir/sid/icd-9",
    "I9C": "http://hl7.org/fhir/sid/icd-9-cm",
    "I9CDX": "http://hl7.org/fhir/sid/icd-9-cm",
    "RXNORM": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "RXN": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "NDC": "http://hl7.org/fhir/sid/ndc",
    "CVX": "http://hl7.org/fhir/sid/cvx",
    "C4": "http://www.ama-assn.org/go/cpt",
    "CPT": "http://www.ama-assn.org/go/cpt",
    "UCUM": "http://unitsofmeasure.org",
    "ATC": "http://www.whocc.no/atc",
    "WC": "http://www.whocc.no/atc",
}
"""Maps HL7 code system names (table 0396) and common variants to URIs."""
_TABLE: Final = re.compile(r"HL7(\d{4})")
IDENTIFIER_TYPES: Final = "http://terminology.hl7.org/CodeSystem/v2-0203"


class Segment:
    """One segment. Fields, repetitions and components are numbered from 1, as in HL7."""

    def __init__(self, parsed: hl7.Segment) -> None:
        self._parsed = parsed
        self.name = str(parsed[0])

    def text(self, field: int, component: int = 1, repetition: int = 1, part: int = 1) -> str:
        """Return an unescaped value, or an empty string."""
        found = self._parsed[field] if field < len(self._parsed) else ""
        for number in (repetition, component, part):
            if isinstance(found, str):
                found = found if number == 1 else ""
            else:
                found = found[number - 1] if number <= len(found) else ""
        return self._plain(found)

    def whole(self, field: int, repetition: int = 1, component: int = 0) -> str:
        """Return a field or component including any separators in it, because many systems do not escape them."""
        found = self._parsed[field] if field < len(self._parsed) else ""
        if not isinstance(found, str):
            found = found[repetition - 1] if repetition <= len(found) else ""
        if component:
            if isinstance(found, str):
                found = found if component == 1 else ""
            else:
                found = found[component - 1] if component <= len(found) else ""
        return self._plain(found)

    def count(self, field: int) -> int:
        """Return the number of repetitions of a field."""
        return len(self._parsed[field]) if field < len(self._parsed) and str(self._parsed[field]) else 0

    def _plain(self, found: Any) -> str:
        text = str(found)
        if text == _DELETED:
            return ""
        escape = self._parsed.esc
        if escape in text:
            text = text.replace(f"{escape}.br{escape}", "\n").replace(f"{escape}X0A{escape}", "\n")
            text = hl7.util.unescape(self._parsed, text)
        return text.strip()


def parsed(text: str) -> list[Segment]:
    """Parse a message into segments. Raises Refused `bundle.bad_message`."""
    try:
        return [Segment(one) for one in hl7.parse(text) if str(one)]
    except (hl7.HL7Exception, ValueError, IndexError, AssertionError) as error:
        raise Refused("bundle.bad_message", f"the message cannot be parsed: {error:.100}") from None


def without_empty(**members: Any) -> Json:
    """Build a JSON object, omitting empty values."""
    return {name.rstrip("_"): value for name, value in members.items() if value not in (None, "", [], {})}


def moment(text: str, zone: str = "") -> str | None:
    """Convert an HL7 timestamp to a FHIR dateTime, or None if invalid.

    `zone` is the default offset, such as `+0100`.
    """
    found = _TIME.fullmatch(_SPACE.sub("", text))
    if found is None:
        return None
    date = "-".join(filter(None, (found["year"], found["month"], found["day"])))
    try:
        datetime.date(int(found["year"]), int(found["month"] or 1), int(found["day"] or 1))
        datetime.time(int(found["hour"] or 0), int(found["minute"] or 0), min(int(found["second"] or 0), 59))
    except ValueError:
        return None
    offset = found["zone"] or zone
    if found["minute"] is None or not re.fullmatch(r"[+-](?:0\d|1[0-4])[0-5]\d", offset):
        return date
    return f"{date}T{found['hour']}:{found['minute']}:{found['second'] or '00'}{offset[:3]}:{offset[3:]}"


def day(text: str) -> str | None:
    """Convert an HL7 timestamp to a FHIR date, or None if invalid."""
    found = moment(text)
    return None if found is None else found[:10]


def zone_of(text: str) -> str:
    """Return a timestamp's UTC offset, or an empty string."""
    found = _TIME.fullmatch(_SPACE.sub("", text))
    return "" if found is None else found["zone"] or ""


def concept(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert a CE or CWE field to a CodeableConcept with up to two codings, or None if it is empty."""
    codings = []
    for first in (1, 4):
        code, display, system = (segment.text(field, first + one, repetition) for one in range(3))
        code = _SPACE.sub(" ", code)
        if code and (system or display or first == 1):
            codings.append(without_empty(system=system_of(system), code=code, display=display))
    said = segment.text(field, 9, repetition) or segment.text(field, 2, repetition)
    text = said or segment.text(field, 5, repetition) or segment.text(field, 1, repetition)
    # A phrase in the code position is treated as text, also for classification.
    codings = [one for one in codings if one.get("system") or one.get("display") or " " not in one["code"]]
    return without_empty(coding=codings, text=text) or None


def system_of(name: str) -> str | None:
    """Return a code system's URI, or None for a local system."""
    plain = name.strip().upper()
    table = _TABLE.fullmatch(plain)
    if table is not None:
        return f"http://terminology.hl7.org/CodeSystem/v2-{table[1]}"
    if _OID.fullmatch(plain):
        return f"urn:oid:{plain}"
    return _SYSTEMS.get(plain)


def authority(segment: Segment, field: int, component: int, repetition: int = 1) -> str | None:
    """Convert an assigning authority (HD) to a URI, preferring its universal id to its local name."""
    name, universal = (segment.text(field, component, repetition, part) for part in (1, 2))
    return universal_authority(universal) or universal_authority(name) or named_authority(name or universal)


def universal_authority(name: str) -> str | None:
    """Return the URI of an assigning authority that is an OID, a UUID or a URI, or else None."""
    if _OID.fullmatch(name):
        return f"urn:oid:{name}"
    if _UUID.fullmatch(name):
        return f"urn:uuid:{name.lower()}"
    return name if _URI.fullmatch(name) else None


def named_authority(name: str) -> str | None:
    """Return a URI for an assigning authority that has only a local name."""
    return f"urn:hl7v2:{re.sub(r'[^A-Za-z0-9._-]', '-', name)}" if name else None


def identifier(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert a CX field to an Identifier, or None if it is empty."""
    value = segment.text(field, 1, repetition)
    if not value:
        return None
    kind = segment.text(field, 5, repetition).upper()
    coding = {"system": IDENTIFIER_TYPES, "code": kind} if re.fullmatch(r"[A-Z0-9]{1,8}", kind) else None
    return without_empty(
        type=coding and {"coding": [coding]}, system=authority(segment, field, 4, repetition), value=value
    )


def each(segment: Segment, field: int) -> Iterator[int]:
    """Return the repetition numbers of a field."""
    return iter(range(1, segment.count(field) + 1))


def joined(lines: Iterable[str]) -> str:
    """Join the non-empty lines with newlines."""
    return "\n".join(line for line in lines if line)
