"""Read and write registrations in the formats that registries and hospitals use.

| format | content |
| --- | --- |
| `ctgov` | ClinicalTrials.gov API v2, which is also the published form: a study, a page of studies, or a history |
| `xml` | ClinicalTrials.gov's legacy XML |
| `tables` | AACT's `studies` and `design_outcomes` tables together |
| (read only) | ClinicalTrials.gov's CSV download |
| `r4`, `r5` | A FHIR `ResearchStudy`, alone or in a Bundle |

Every copy of a registry's data credits the registry and states its processing date and what was omitted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal

import msgspec

from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats import aact, fhir, fhir_export, legacy_xml, search_csv
from consilium.applications.register.model import partial, registration, sponsors
from consilium.applications.register.model.registration import Registration
from consilium.formats import as_utf8, read_json, recognition, strict
from consilium.ledger.api import Refused

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
DEPTH_MAX: Final = 64
VALUES_MAX: Final = 2_000_000
SOURCE: Final = "ClinicalTrials.gov"
LEFT_OUT: Final = "Names, numbers and addresses of people are left out."
NAMES: Final = frozenset({"name", "investigatorFullName", "oldNameTitle"})
PEOPLE: Final = frozenset({"centralContacts", "contacts", "overallOfficials", "responsibleParty"})
"""The API sections that name people. NAMES lists their name fields."""
COMPLETE_MODULES: Final = frozenset(
    {
        *("identificationModule", "statusModule", "sponsorCollaboratorsModule", "descriptionModule"),
        *("conditionsModule", "designModule", "outcomesModule", "eligibilityModule"),
    }
)
"""The modules that a complete record of the API has, besides `derivedSection` and `hasResults`."""
HARMLESS: Final = (
    *("derivedSection", "*.centralContacts", "*.contacts", "*.overallOfficials", "*.geoPoint"),
    *("*.responsibleParty.investigator*", "*.responsibleParty.old*", "*.largeDocs.size"),
)
"""People, whom a registration omits on purpose, and what the registry derives from other fields."""
EXPECTED: Final = "ClinicalTrials.gov JSON, XML and CSV, AACT tables, and FHIR ResearchStudy resources"

Form = Literal["ctgov", "r4", "r5", "tables", "xml"]


def read(files: Sequence[bytes], names: Sequence[str] = ()) -> list[Registration]:
    """Return all registrations in a set of files. If the files have `names`, an error names its file.

    Raises:
        Refused: `register.bad_file`, `register.bad_member` or `bundle.*`.
    """
    # A file that this application wrote has a `source`, and its names were checked before.
    return [one if one.source else _sourced(sponsors.without_people(one)) for one in _read(files, names)]


def _read(files: Sequence[bytes], names: Sequence[str]) -> list[Registration]:
    found: list[Registration] = []
    rows: list[Sequence[aact.Row]] = []
    for place, raw in enumerate(files):
        try:
            if len(raw) > FILE_BYTES_MAX:
                raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
            recognition.refuse_other_formats(raw, expected=EXPECTED)
            text = as_utf8(raw)
            if search_csv.is_download(text):
                found += search_csv.read(text)
            elif (table := aact.rows_of(text)) is not None:
                rows.append(table)
            else:
                found += _of_one(text)
        except Refused as refusal:
            if not names:
                raise
            raise Refused(refusal.code, f"{names[place]}: {refusal.detail}") from None
    if rows:
        found += aact.read(rows)
    return found


def read_published(content: bytes) -> Registration:
    """Read a version as the ledger has it. It is partial only if it says so.

    Raises:
        Refused: As `read` does, or `register.bad_file` unless the file has exactly one registration.
    """
    with strict.collect():
        found = [_sourced(one) for one in _read([content], ())]
    if len(found) != 1:
        raise BAD_FILE(f"the file has {len(found)} registrations, but a version must have exactly one")
    return (
        found[0]
        if b'"isPartial"' in content
        else msgspec.structs.replace(found[0], is_partial=False, stated_empty=())
    )


def _of_one(text: bytes) -> list[Registration]:
    bare = text.lstrip()
    if bare[:1] == b"<":
        return fhir.read(text) if fhir.NAMESPACE in bare[:4_096] else [legacy_xml.read(bare)]
    value = read_json(text, DEPTH_MAX, VALUES_MAX)
    if _is_fhir(value):
        return fhir.read(text)
    if isinstance(value, dict) and value.get("nextPageToken"):
        strict.note("The search has more pages than this file.")
    is_history = isinstance(value, dict) and "versions" in value
    return [_study(one, where, is_history=is_history) for where, one in _studies(value, "")]


def _study(value: dict[str, Any], where: str, *, is_history: bool) -> Registration:
    """Read a study of the API. A record of the registry is partial unless it shows that it is complete."""
    found = registration.build_registration(value, where, set(_people(value)))
    with strict.reading(value, "", HARMLESS) as tracked:
        _use(tracked, found)
    is_complete = {"derivedSection", "hasResults"} <= value.keys() and set(
        value["protocolSection"] or ()
    ) >= COMPLETE_MODULES
    # A file that this application wrote has a `source`, and says itself whether it is partial.
    if is_complete or is_history or found.source or found.is_partial or not found.is_on_record:
        return found
    return partial.marked(found, _empty_lists(value, ""))


def _use(tracked: Any, part: Any) -> None:
    """Mark the fields for which the model has a place as used."""
    if isinstance(tracked, list) and isinstance(part, tuple) and part:
        for one in tracked:
            _use(one, part[0])
    elif isinstance(tracked, dict) and isinstance(part, msgspec.Struct):
        for name, key in zip(part.__struct_fields__, part.__struct_encode_fields__, strict=True):
            _use(tracked.get(key), getattr(part, name))


def _empty_lists(value: dict[str, Any], prefix: str) -> Iterator[str]:
    for name, one in value.items():
        if isinstance(one, dict):
            yield from _empty_lists(one, f"{prefix}{name}.")
        elif one == []:
            yield f"{prefix}{name}"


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
