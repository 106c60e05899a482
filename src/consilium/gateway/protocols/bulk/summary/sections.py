"""Assign a chart's resources to the sections of a patient summary.

Summaries are read in a hurry and processed by software. Refuted and entered-in-error resources are therefore omitted,
and unconfirmed ones have their own section. If a statement such as "no known allergies" contradicts an entry, only the
narrative reports it.

Source: HL7 IPS 2.0.0, Composition (IPS).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from consilium.formats.clinical.directives import is_directive
from consilium.formats.clinical.medication_conflicts import reconcile_medications
from consilium.formats.clinical.reconcile import Reconciled, absence_scope, has_no_information, is_in_effect
from consilium.formats.clinical.records import Finder, fold, newest_first, read_record
from consilium.formats.clinical.states import MedicationStates
from consilium.formats.fhir.display import ClinicalDate, date_at
from consilium.formats.fhir.values import code
from consilium.formats.terminology import MEDICATIONS, Tables
from consilium.gateway.protocols.bulk.summary import reconciliation
from consilium.gateway.protocols.bulk.summary.reconciliation import is_past_problem
from consilium.gateway.protocols.bulk.summary.records import Record, resolve
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.ingredients import ingredients_by_entry
from consilium.gateway.shared.charts.medication_states import find_resource

Reconcile = Callable[[Sequence[Record], ClinicalDate, Finder], Reconciled[Entry]]

SHOWN_MAX: Final = 100
"""The default limit of entries per section. Allergies, medications, problems and alerts are never truncated."""

_USABLE_STATUSES: Final = frozenset({"final", "amended", "corrected", "preliminary", "registered", "unknown"})
"""The Observation statuses that indicate a usable result."""
_CATEGORIES: Final = frozenset(
    {
        "laboratory",
        "imaging",
        "procedure",
        "vital-signs",
        "social-history",
        "survey",
        "exam",
        "therapy",
        "activity",
    }
)
_VITAL_SIGNS: Final = frozenset(
    {"29463-7", "3141-9", "8302-2", "39156-5", "85354-9", "55284-4", "8480-6", "8462-4", "8867-4", "9279-1"}
    | {"8310-5", "2708-6", "59408-5"}
)
"""LOINC codes of vital signs, for sources that send no category."""
_CONTENT: Final = ("value", "component", "hasMember", "result", "conclusion", "presentedForm")
_PREGNANCY: Final = frozenset(
    ("http://loinc.org", loinc_code)
    for loinc_code in ("82810-3", "11778-8", "11779-6", "11780-4", "11636-8", "11640-0")
)
"""Pregnancy status, expected dates of delivery, and numbers of births."""
_TYPES: Final = (
    *MEDICATIONS,
    *(
        "AllergyIntolerance",
        "CarePlan",
        "Condition",
        "Device",
        "DeviceUseStatement",
        "DiagnosticReport",
        "Flag",
    ),
    *("Immunization", "Observation", "Procedure", "Consent", "ServiceRequest"),
)


@dataclass(frozen=True, slots=True)
class Section:
    """A summary section with its LOINC code.

    An empty section appears only if it is `required`. `newest_only` keeps one entry per code. `reconcile` selects the
    current entries among those that the section `accepts`.
    """

    code: str
    title: str
    accepts: Callable[[Record], bool]
    required: bool = False
    newest_only: bool = False
    shown_max: int | None = SHOWN_MAX
    reconcile: Reconcile | None = None


@dataclass(frozen=True, slots=True)
class PopulatedSection:
    """A section's entries in display order, the number omitted, and its contradictions at the time `now`."""

    section: Section
    now: ClinicalDate
    entries: Sequence[Record]
    omitted_count: int = 0
    contradictions: Sequence[str] = ()
    remarks: Sequence[str] = ()


def _type_filter(*types: str, statuses: Sequence[str] = ()) -> Callable[[Record], bool]:
    def accepts(record: Record) -> bool:
        has_status = not statuses or (set(record.statuses) <= set(statuses) and not record.ended_on)
        return record.entry.type in types and has_status

    return accepts


def _is_past(record: Record) -> bool:
    return record.entry.type == "Condition" and is_past_problem(record)


def _is_alert(record: Record) -> bool:
    return _type_filter("Flag", statuses=["active"])(record) or (
        record.is_prohibition and is_in_effect(record)
    )


def _is_directive(record: Record) -> bool:
    is_over = record.has("inactive", "rejected", "revoked", "proposed", "resolved")
    return is_directive(record.resource) and is_in_effect(record) and not is_over


def _is_device(record: Record) -> bool:
    is_used = _type_filter("DeviceUseStatement", statuses=["active", "intended", "on-hold"])(record)
    return is_used or (
        _type_filter("Device", statuses=["active", "unknown"])(record) and "patient" in record.resource
    )


def _categories(record: Record) -> set[str]:
    """Return an observation's standard categories. Without any, it counts as a vital sign or a laboratory result,
    depending on its code.
    """
    default_category = (
        "laboratory" if _VITAL_SIGNS.isdisjoint(value for _, value in record.codes) else "vital-signs"
    )
    return code(record.resource.get("category")) & _CATEGORIES or {default_category}


def _result_key(record: Record) -> object:
    """Return the key that a newer result must share with an older one to replace it.

    A pending result has a different key, so it never replaces a result that has a value.
    """
    resource = record.resource
    has_content = any(name.startswith(_CONTENT) for name in resource)
    subjects = tuple(repr(resource.get(name)) for name in ("focus", "bodySite"))
    # Reports often share a general code, such as "laboratory report", so their names must match too.
    name = fold(record.title) if record.entry.type == "DiagnosticReport" or not record.is_coded else ""
    return frozenset(record.codes), name, subjects, has_content


def _observation_filter(*categories: str) -> Callable[[Record], bool]:
    def accepts(record: Record) -> bool:
        if record.entry.type != "Observation" or not set(record.statuses) <= _USABLE_STATUSES:
            return False
        return not _categories(record).isdisjoint(categories) and not _is_pregnancy(record)

    return accepts


def _is_pregnancy(record: Record) -> bool:
    return record.entry.type == "Observation" and not _PREGNANCY.isdisjoint(record.codes)


def _is_result(record: Record) -> bool:
    is_report = record.entry.type == "DiagnosticReport" and not record.has("cancelled")
    return is_report or _observation_filter("laboratory", "imaging", "procedure")(record)


def _required_section(
    loinc: str,
    title: str,
    types: Sequence[str],
    reconcile: Reconcile,
) -> Section:
    return Section(loinc, title, _type_filter(*types), required=True, shown_max=None, reconcile=reconcile)


_ALLERGIES: Final = _required_section(
    "48765-2", "Allergies and intolerances", ["AllergyIntolerance"], reconciliation.allergies
)
MEDICINES: Final = _required_section("10160-0", "Medicines", MEDICATIONS, reconcile_medications)
SECTIONS: Final = (
    _ALLERGIES,
    MEDICINES,
    _required_section("11450-4", "Problems", ["Condition"], reconciliation.problems),
    Section("104605-1", "Alerts", _is_alert, shown_max=None),
    Section("42348-3", "Advance directives", _is_directive, shown_max=None),
    Section("11369-6", "Immunizations", _type_filter("Immunization"), reconcile=reconciliation.immunizations),
    Section("47519-4", "Procedures", _type_filter("Procedure", statuses=["completed", "in-progress"])),
    Section("46264-8", "Devices", _is_device),
    Section("30954-2", "Results", _is_result, newest_only=True),
    Section("8716-3", "Vital signs", _observation_filter("vital-signs"), newest_only=True),
    Section("11348-0", "Past problems", _is_past),
    Section("10162-6", "Pregnancy", _is_pregnancy, newest_only=True),
    Section("29762-2", "Social history", _observation_filter("social-history"), newest_only=True),
    Section("18776-5", "Plan of care", _type_filter("CarePlan", statuses=["active"])),
)
"""The sections in display order."""

_UNCONFIRMED_SECTION: Final = Section(
    "unconfirmed", "Not confirmed", lambda record: any(section.accepts(record) for section in SECTIONS)
)


def populate_sections(
    chart: OpenChart, now_ms: int, tables: Tables | None = None
) -> tuple[list[PopulatedSection], PopulatedSection]:
    """Return the populated sections, and a separate section of unconfirmed entries."""
    now, find = date_at(now_ms), partial(find_resource, chart)
    ingredients = ingredients_by_entry(chart, tables)
    records = [read_record(entry, find, now, ingredients.get(entry, ())) for entry in chart.of_types(_TYPES)]
    records = newest_first(
        record for record in records if not record.has("entered-in-error") and not has_no_information(record)
    )
    # A confirmed statement says whether its device is still in use.
    statements = (
        record.resource
        for record in records
        if record.entry.confirmed and record.entry.type == "DeviceUseStatement"
    )
    stated_device_ids = {id(resolve(statement, statement.get("device"), chart)) for statement in statements}
    confirmed_records = [
        record
        for record in records
        if record.entry.confirmed and id(record.resource) not in stated_device_ids
    ]
    medication_records = [record for record in records if record.type in MEDICATIONS]
    states = MedicationStates(medication_records, find, now, lambda entry: entry.confirmed)
    unconfirmed_records = [
        record
        for record in records
        if not record.entry.confirmed and not (record.type in MEDICATIONS and states.is_set_aside(record))
    ]
    sections = [_populate_section(section, confirmed_records, now, find) for section in SECTIONS]
    return [
        replace(populated, remarks=states.leftover_remarks()) if populated.section is MEDICINES else populated
        for populated in sections
    ], _populate_section(_UNCONFIRMED_SECTION, unconfirmed_records, now, find)


def _populate_section(
    section: Section, records: Sequence[Record], now: ClinicalDate, find: Finder
) -> PopulatedSection:
    accepted_records = list(filter(section.accepts, records))
    section_records = [record for record in accepted_records if not record.has("refuted")]
    contradictions: Sequence[str] = ()
    if section.reconcile is not None:
        reconciled = section.reconcile(accepted_records, now, find)
        current_records = [record for group in reconciled.lines for record in group]
        # A past allergy stays in its section with its status, because its reaction may be the worst.
        past_allergies = [
            record for record in section_records if section is _ALLERGIES and record not in current_records
        ]
        section_records = [
            *current_records,
            *reconciled.absences,
            *(record for record in past_allergies if not absence_scope(record)),
        ]
        contradictions = reconciled.contradictions
    if section.newest_only:
        newest_by_key: dict[object, Record] = {}
        for record in section_records:
            newest_by_key.setdefault(_result_key(record), record)
        section_records = list(newest_by_key.values())
    if section.shown_max is not None:
        section_records.sort(key=lambda record: record.date.start, reverse=True)
    shown_records = section_records[: section.shown_max]
    return PopulatedSection(
        section, now, shown_records, len(section_records) - len(shown_records), contradictions
    )
