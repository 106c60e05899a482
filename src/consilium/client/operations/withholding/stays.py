"""Decide which of a chart's records belong to a hospital stay, and which of them a patient can keep shared.

For example, a stay has the records that name its Encounter, its hospital's other results from the same days,
and the undated diagnoses in its admission message.
`web/portal/withholding/stays.ts` applies the same rules in the browser.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import Final, NamedTuple

from consilium.client.crypto.envelope import reference_tag
from consilium.client.crypto.obligations import facts_of
from consilium.client.crypto.part_tags import visit_name
from consilium.client.operations.charts.record_links import ChartLinks
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import TIME_MS_MAX, RecordFacts
from consilium.formats.clinical.exported_chart import ExportedRecord, medication_groups
from consilium.formats.fhir.display import select
from consilium.formats.fhir.values import Resource, parts

MEDICINE_TYPES: Final = ("MedicationDispense", "MedicationRequest", "MedicationStatement")
KEPT_TYPES: Final = ("AllergyIntolerance", *MEDICINE_TYPES)
STAY_TYPES: Final = (
    *("CarePlan", "CareTeam", "ChargeItem", "Claim", "ClinicalImpression", "Communication", "Composition"),
    *("Condition", "DetectedIssue", "DeviceRequest", "DeviceUseStatement", "DiagnosticReport"),
    *("DocumentReference", "Encounter", "ExplanationOfBenefit", "FamilyMemberHistory", "Flag", "Goal"),
    *("ImagingStudy", "Immunization", "List", "Media", "MedicationAdministration", "NutritionOrder"),
    *(
        "Observation",
        "Procedure",
        "QuestionnaireResponse",
        "RiskAssessment",
        "ServiceRequest",
        "Specimen",
        "Task",
    ),
)
"""The other types that can belong to a stay. A consent's condition has room for 32."""
READ_TYPES: Final = ("Encounter", "Medication", *MEDICINE_TYPES)
"""The types whose content the rules need. For all others, the header is enough."""
_OPEN_STATUSES: Final = ("arrived", "in-progress", "onleave", "triaged")


class Stay(NamedTuple):
    """What identifies a stay in any of the patient's accounts. The period is half-open, and empty if unknown."""

    encounter: bytes
    hospital: bytes
    numbers: frozenset[str]
    start_ms: int
    end_ms: int


def stay_of(chart: ChartLinks, encounter_id: bytes, encounter: Resource) -> Stay:
    """Describe the stay of an Encounter. If it has ended without a time, it lasts one day."""
    header = chart.links[encounter_id].header
    start_ms = end_ms = 0
    if header.period_start_ms is not None:
        start_ms = header.period_start_ms
        is_open = encounter.get("status") in _OPEN_STATUSES
        end_ms = header.period_end_ms or (TIME_MS_MAX if is_open else start_ms + DAY_MS)
    return Stay(encounter_id, chart.lines[encounter_id].author, _numbers_of(encounter), start_ms, end_ms)


def records_of_stay(stay: Stay, chart: ChartLinks, resources: Mapping[bytes, Resource]) -> set[bytes]:
    """Return a stay's records in one account, without their parts. `resources` has those of the `READ_TYPES`."""
    facts = facts_in(chart)
    encounter_ids = {record_id for record_id in resources if chart.type_of(record_id) == "Encounter"}
    member_ids = {
        record_id
        for record_id in encounter_ids
        if record_id == stay.encounter
        or stay.numbers & _numbers_of(resources[record_id])
        or _is_during(stay, chart, record_id)
    }

    names_of = partial(names_of_encounters, chart, resources)

    def naming(names: set[tuple[bytes, bytes]]) -> set[bytes]:
        return {
            record_id
            for record_id, record in facts.items()
            if any((record.institution, name) in names for name in record.related)
        }

    # A ward's Encounter can be part of the stay's, and a theatre's part of the ward's.
    while added_ids := (naming(names_of(member_ids)) & encounter_ids) - member_ids:
        member_ids |= added_ids
    elsewhere_ids = naming(names_of(encounter_ids - member_ids))
    timed_ids = {
        record_id for record_id in facts.keys() - elsewhere_ids if _is_during(stay, chart, record_id)
    }
    mentioned_ids = {
        diagnosis_id
        for record_id in member_ids
        for name in select(resources[record_id], "diagnosis.condition.reference")
        for diagnosis_id in chart.targets(record_id, str(name))
    }
    for record_id, links in chart.links.items():
        converted_ids = {target for name in links.converted for target in chart.targets(record_id, name)}
        if converted_ids & member_ids and converted_ids & encounter_ids <= member_ids:
            mentioned_ids |= converted_ids
    undated_ids = {
        record_id for record_id in mentioned_ids & facts.keys() if facts[record_id].period_start_ms is None
    }
    return {
        record_id
        for record_id in member_ids | naming(names_of(member_ids)) | timed_ids | (undated_ids - elsewhere_ids)
        if chart.type_of(record_id) in (*STAY_TYPES, *KEPT_TYPES) and chart.lines[record_id].later is None
    }


def names_of_encounters(
    chart: ChartLinks, resources: Mapping[bytes, Resource], record_ids: Collection[bytes]
) -> set[tuple[bytes, bytes]]:
    """Return the hashed names by which records can refer to these Encounters, each with its author."""
    names = set()
    for record_id in chart.versions(record_ids) & chart.links.keys():
        numbers = [
            number for number in parts(resources.get(record_id, {}).get("identifier")) if number.get("value")
        ]
        tags = map(reference_tag, (f"Encounter/{record_id.hex()}", *map(visit_name, numbers)))
        own_tags = facts_of(b"", chart.links[record_id].header).instances
        names |= {(chart.lines[record_id].author, tag) for tag in (*own_tags, *tags)}
    return names


def kept_for_safety(
    member_ids: set[bytes], chart: ChartLinks, resources: Mapping[bytes, Resource], now_ms: int
) -> set[bytes]:
    """Return a stay's allergies, and its records about medicines that are current, forbidden or known from elsewhere.

    Without the stay's stop of an earlier medicine, other doctors would see that medicine as current.
    """
    kept_ids = {record_id for record_id in member_ids if chart.type_of(record_id) == "AllergyIntolerance"}
    exported = [ExportedRecord(resource, record_id.hex()) for record_id, resource in resources.items()]
    for group in medication_groups(exported, now_ms):
        group_ids = {bytes.fromhex(record.entry.record_id) for record in group.records}
        if group.current or group.prohibitions or group_ids - member_ids:
            kept_ids |= group_ids & member_ids
    # An administration that is still running names the stay, so no consent can leave it out.
    return {record_id for record_id in kept_ids if chart.type_of(record_id) in KEPT_TYPES}


def facts_in(chart: ChartLinks) -> dict[bytes, RecordFacts]:
    """Return what a custodian knows about each record that has been read."""
    return {
        record_id: facts_of(chart.lines[record_id].author, links.header)
        for record_id, links in chart.links.items()
    }


def _numbers_of(encounter: Resource) -> frozenset[str]:
    return frozenset(
        f"{number['system']}|{number['value']}"
        for number in parts(encounter.get("identifier"))
        if number.get("system") and number.get("value")
    )


def _is_during(stay: Stay, chart: ChartLinks, record_id: bytes) -> bool:
    """Return whether the stay's hospital dates a record within the stay, or on the day of the admission."""
    header = chart.links[record_id].header
    start_ms, end_ms = header.period_start_ms, header.period_end_ms
    if chart.lines[record_id].author != stay.hospital or start_ms is None or start_ms >= stay.end_ms:
        return False
    return start_ms >= stay.start_ms or (end_ms is not None and stay.start_ms < end_ms <= start_ms + DAY_MS)
