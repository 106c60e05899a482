"""Read and write registrations in the formats that registries and hospitals use.

| format | content |
| --- | --- |
| `ctgov` | ClinicalTrials.gov API v2, which is also the published form: a study, a page of studies, or a history |
| `xml` | ClinicalTrials.gov's legacy XML |
| `tables` | AACT's `studies` and `design_outcomes` tables together |
| `r4`, `r5` | A FHIR `ResearchStudy`, alone or in a Bundle |

Every copy of a registry's data credits the registry and states its processing date and what was omitted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal

import msgspec

from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats import aact, fhir, fhir_export, legacy_xml
from consilium.applications.register.model import registration
from consilium.applications.register.model.registration import Registration
from consilium.formats import as_utf8, read_json

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
DEPTH_MAX: Final = 64
VALUES_MAX: Final = 2_000_000
SOURCE: Final = "ClinicalTrials.gov"
LEFT_OUT: Final = "Names, numbers and addresses of people are left out."
NAMES: Final = frozenset({"name", "investigatorFullName", "oldNameTitle"})
PEOPLE: Final = frozenset({"centralContacts", "contacts", "overallOfficials", "responsibleParty"})
"""The API sections that name people. NAMES lists their name fields."""

Form = Literal["ctgov", "r4", "r5", "tables", "xml"]


def read(files: Sequence[bytes]) -> list[Registration]:
    """Return all registrations in a set of files.

    Raises:
        Refused: `register.bad_file`, `register.bad_member` or `bundle.*`.
    """
    found: list[Registration] = []
    rows: list[Sequence[aact.Row]] = []
    for raw in files:
        if len(raw) > FILE_BYTES_MAX:
            raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
        text = as_utf8(raw)
        table = aact.rows_of(text)
        if table is None:
            found += _of_one(text)
        else:
            rows.append(table)
    if rows:
        found += aact.read(rows)
    return [_sourced(one) for one in found]


def _of_one(text: bytes) -> list[Registration]:
    bare = text.lstrip()
    if bare[:1] == b"<":
        return fhir.read(text) if fhir.NAMESPACE in bare[:4_096] else [legacy_xml.read(bare)]
    value = read_json(text, DEPTH_MAX, VALUES_MAX)
    if _is_fhir(value):
        return fhir.read(text)
    return [
        registration.build_registration(one, where, set(_people(one))) for where, one in _studies(value, "")
    ]


def _studies(value: Any, where: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each study of an API response with its position: a single study, a page, a list or a version history."""
    if isinstance(value, dict) and "protocolSection" in value:
        yield where, value
        return
    listed = value
    if isinstance(value, dict):
        listed = value.get("studies", value.get("versions", value.get("study")))
    listed = [listed] if isinstance(listed, dict) else listed
    if not isinstance(listed, list) or not listed or not all(isinstance(one, dict) for one in listed):
        raise BAD_FILE("it has no protocolSection, so it is not a registration")
    for place, one in enumerate(listed):
        yield from _studies(one, f"{where}{place}: " if len(listed) > 1 else where)


def _is_fhir(value: Any) -> bool:
    first = value[0] if isinstance(value, list) and value else value
    return isinstance(first, dict) and "resourceType" in first


def _people(value: Any, is_named: bool = False) -> Iterator[str]:
    """Yield the names of the people that a study mentions."""
    if isinstance(value, list):
        for one in value:
            yield from _people(one, is_named)
    elif isinstance(value, dict):
        for name, one in value.items():
            if is_named and name in NAMES and isinstance(one, str):
                yield one
            yield from _people(one, is_named or name in PEOPLE)


def _sourced(found: Registration) -> Registration:
    """Add the source attribution that ClinicalTrials.gov requires."""
    if found.source or not found.protocol_section.identification_module.nct_id:
        return found
    processed = found.derived_section.misc_info_module.version_holder
    when = f", data processed on {processed}" if processed else ""
    return msgspec.structs.replace(found, source=f"{SOURCE}{when}. {LEFT_OUT}")


def written(found: Sequence[Registration], form: Form) -> dict[str, bytes]:
    """Serialise registrations to files, keyed by file name suffix. Only `tables` accepts more than one.

    Raises:
        Refused: `register.bad_file`.
    """
    if form == "tables":
        return {f"-{name}": raw for name, raw in aact.written(found).items()}
    (one,) = found
    match form:
        case "ctgov":
            return {".json": registration.written(one)}
        case "xml":
            return {".xml": legacy_xml.written(one)}
        case "r4":
            return {".json": fhir_export.written(one, "R4")}
        case "r5":
            return {".json": fhir_export.written(one, "R5")}
