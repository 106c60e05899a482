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
IGNORED_FIELDS: Final = (
    *("derivedSection", "*.centralContacts", "*.contacts", "*.overallOfficials", "*.geoPoint"),
    *("*.responsibleParty.investigator*", "*.responsibleParty.old*", "*.largeDocs.size"),
)
"""Fields that are skipped without a warning: personal details, and values that the registry derives."""
EXPECTED: Final = "ClinicalTrials.gov JSON, XML and CSV, AACT tables, and FHIR ResearchStudy resources"

Form = Literal["ctgov", "r4", "r5", "tables", "xml"]


def read(files: Sequence[bytes], names: Sequence[str] = ()) -> list[Registration]:
    """Return all registrations in a set of files. If the files have `names`, an error names its file.

    Raises:
        Refused: `register.bad_file`, `register.bad_member` or `bundle.*`.
    """
    # A file that this application wrote has a `source`, and its names were checked before.
    return [
        trial_registration
        if trial_registration.source
        else _with_source(sponsors.without_people(trial_registration))
        for trial_registration in _read(files, names)
    ]


def _read(files: Sequence[bytes], file_names: Sequence[str]) -> list[Registration]:
    registrations: list[Registration] = []
    aact_tables: list[Sequence[aact.Row]] = []
    for index, raw in enumerate(files):
        try:
            if len(raw) > FILE_BYTES_MAX:
                raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
            recognition.refuse_other_formats(raw, expected=EXPECTED)
            utf8_content = as_utf8(raw)
            if search_csv.is_download(utf8_content):
                registrations += search_csv.read(utf8_content)
            elif (table := aact.rows_of(utf8_content)) is not None:
                aact_tables.append(table)
            else:
                registrations += _read_json_or_xml(utf8_content)
        except Refused as refusal:
            if not file_names:
                raise
            raise Refused(refusal.code, f"{file_names[index]}: {refusal.detail}") from None
    if aact_tables:
        registrations += aact.read(aact_tables)
    return registrations


def read_published(content: bytes) -> Registration:
    """Parse a registration that is published on the ledger. It counts as partial only if it has `isPartial`.

    Raises:
        Refused: As `read` does, or `register.bad_file` unless the file has exactly one registration.
    """
    with strict.collect():
        registrations = [_with_source(trial_registration) for trial_registration in _read([content], ())]
    if len(registrations) != 1:
        raise BAD_FILE(
            f"the file has {len(registrations)} registrations, but a version must have exactly one"
        )
    return (
        registrations[0]
        if b'"isPartial"' in content
        else msgspec.structs.replace(registrations[0], is_partial=False, stated_empty=())
    )


def _read_json_or_xml(utf8_content: bytes) -> list[Registration]:
    stripped_content = utf8_content.lstrip()
    if stripped_content[:1] == b"<":
        return (
            fhir.read(utf8_content)
            if fhir.NAMESPACE in stripped_content[:4_096]
            else [legacy_xml.read(stripped_content)]
        )
    document = read_json(utf8_content, DEPTH_MAX, VALUES_MAX)
    if _is_fhir(document):
        return fhir.read(utf8_content)
    if isinstance(document, dict) and document.get("nextPageToken"):
        strict.note("The search has more pages than this file.")
    is_history = isinstance(document, dict) and "versions" in document
    return [_study(study, location, is_history=is_history) for location, study in _studies(document, "")]


def _study(study_json: dict[str, Any], location: str, *, is_history: bool) -> Registration:
    """Read a study in the API's JSON format. A registry record counts as partial unless it has all the usual
    modules.
    """
    trial_registration = registration.build_registration(study_json, location, set(_people(study_json)))
    with strict.reading(study_json, "", IGNORED_FIELDS) as tracked_json:
        _mark_used(tracked_json, trial_registration)
    is_complete = {"derivedSection", "hasResults"} <= study_json.keys() and set(
        study_json["protocolSection"] or ()
    ) >= COMPLETE_MODULES
    # A file that this application wrote has a `source`, and says itself whether it is partial.
    if (
        is_complete
        or is_history
        or trial_registration.source
        or trial_registration.is_partial
        or not trial_registration.is_on_record
    ):
        return trial_registration
    return partial.mark_partial(trial_registration, _empty_lists(study_json, ""))


def _mark_used(tracked_json: Any, model_part: Any) -> None:
    """Mark the JSON fields that the registration model stores as used, so that they are not reported as skipped."""
    if isinstance(tracked_json, list) and isinstance(model_part, tuple) and model_part:
        for list_item in tracked_json:
            _mark_used(list_item, model_part[0])
    elif isinstance(tracked_json, dict) and isinstance(model_part, msgspec.Struct):
        for name, key in zip(model_part.__struct_fields__, model_part.__struct_encode_fields__, strict=True):
            _mark_used(tracked_json.get(key), getattr(model_part, name))


def _empty_lists(json_object: dict[str, Any], prefix: str) -> Iterator[str]:
    for name, member in json_object.items():
        if isinstance(member, dict):
            yield from _empty_lists(member, f"{prefix}{name}.")
        elif member == []:
            yield f"{prefix}{name}"


def _studies(document: Any, location: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each study of an API response with its position: a single study, a page, a list or a version history."""
    if isinstance(document, dict) and "protocolSection" in document:
        yield location, document
        return
    studies = document
    if isinstance(document, dict):
        studies = document.get("studies", document.get("versions", document.get("study")))
    studies = [studies] if isinstance(studies, dict) else studies
    if not isinstance(studies, list) or not studies or not all(isinstance(study, dict) for study in studies):
        raise BAD_FILE("the file has no protocolSection, so it is not a registration")
    for index, study in enumerate(studies):
        yield from _studies(study, f"{location}{index}: " if len(studies) > 1 else location)


def _is_fhir(json_value: Any) -> bool:
    first_resource = json_value[0] if isinstance(json_value, list) and json_value else json_value
    return isinstance(first_resource, dict) and "resourceType" in first_resource


def _people(json_value: Any, is_in_people_section: bool = False) -> Iterator[str]:
    """Yield the names of the people that a study mentions."""
    if isinstance(json_value, list):
        for child in json_value:
            yield from _people(child, is_in_people_section)
    elif isinstance(json_value, dict):
        for field_name, child in json_value.items():
            if is_in_people_section and field_name in NAMES and isinstance(child, str):
                yield child
            yield from _people(child, is_in_people_section or field_name in PEOPLE)


def _with_source(trial_registration: Registration) -> Registration:
    """Add the source attribution that ClinicalTrials.gov requires."""
    if trial_registration.source or not trial_registration.protocol_section.identification_module.nct_id:
        return trial_registration
    processed_date = trial_registration.derived_section.misc_info_module.version_holder
    date_note = f", data processed on {processed_date}" if processed_date else ""
    return msgspec.structs.replace(trial_registration, source=f"{SOURCE}{date_note}. {LEFT_OUT}")


def written(found: Sequence[Registration], form: Form) -> dict[str, bytes]:
    """Serialise registrations to files, keyed by file name suffix. Only `tables` accepts more than one.

    Raises:
        Refused: `register.bad_file`.
    """
    if form == "tables":
        return {f"-{name}": raw for name, raw in aact.to_tables(found).items()}
    (trial_registration,) = found
    match form:
        case "ctgov":
            return {".json": registration.to_json(trial_registration)}
        case "xml":
            return {".xml": legacy_xml.to_xml(trial_registration)}
        case "r4":
            return {".json": fhir_export.to_json(trial_registration, "R4")}
        case "r5":
            return {".json": fhir_export.to_json(trial_registration, "R5")}
