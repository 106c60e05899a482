"""Put a patient's due screening and vaccinations into their chart, where the portal's Home finds them.

The schedule is one of the institution's tables, which the patient's browser does not have. Each due item therefore
becomes a CarePlan with the intent `proposal`.
"""

from __future__ import annotations

import hashlib
from datetime import date
from typing import Any, Final

from consilium.formats.care_plans.progress import TRACKED, Progress
from consilium.formats.decision_support import Chart, ChartRecord, Rule
from consilium.formats.decision_support.rules import RuleRow
from consilium.formats.decision_support.schedule_rules import overdue_cards
from consilium.formats.fhir import values
from consilium.formats.terminology import CVX, LOINC, SNOMED, Code
from consilium.formats.us_core.categories import ASSESSMENT_AND_PLAN
from consilium.gateway.protocols.cds.charts import ReadableChart
from consilium.ingest.classification.classifier import UNCLASSIFIED_LABEL

APPLICATION: Final = "care-plans"
"""The name under which the proposals are filed."""
ITEM_SYSTEM: Final = "urn:consilium:care-plan:schedule-item"
_SYSTEM_URLS: Final = {
    CVX: "http://hl7.org/fhir/sid/cvx",
    LOINC: "http://loinc.org",
    SNOMED: "http://snomed.info/sct",
}
"""With these codes, the patient's browser sees that an item is done before the gateway checks again."""


def changed_proposals(
    chart: ReadableChart, patient: bytes, institution: bytes, today: date, *, is_enabled: bool
) -> list[dict[str, Any]]:
    """Return the proposals to add, and the final versions of those that are no longer due. This is CPU-heavy.

    Nothing is proposed from an incomplete chart, because another institution may have done it. A general proposal
    depends only on general records, because its status would otherwise reveal a sensitive one. A row with a
    prerequisite reveals a diagnosis, so its proposal is sensitive, and depends on all records.

    The readers of this account may have no consent for a merged one. Its records can therefore prevent or revoke a
    proposal, but they never cause or complete one.
    """
    open_proposals = {
        item_id: record
        for record in chart.chart.of_types("CarePlan")
        if (chart.entries[record].author, chart.entries[record].patient) == (institution, patient)
        and record.resource.get("status") == "active"
        and (item_id := _item_id(record))
    }
    if not is_enabled or chart.limits:
        return [_ended(record, item_id, "revoked") for item_id, record in open_proposals.items()]
    rules = chart.chart.rules
    rows = {row.rule: row for row in rules.schedule}
    sensitive_ids = {_id_of(row) for row in rules.schedule if row.cells["only_if"]}
    general_records = [record for record, entry in chart.entries.items() if entry.record in chart.general]
    sensitive_labels = {"meta": {"security": [UNCLASSIFIED_LABEL]}}
    proposals = []
    for is_sensitive, records in ((False, general_records), (True, list(chart.entries))):
        if not records:  # The categories are unknown if the chart has just left the cache.
            continue
        own_records = [record for record in records if chart.entries[record].patient not in chart.merged_only]
        due_rules = _due_rules(Chart(records, rules, today))
        if chart.merged_only:
            own_due_rules = _due_rules(Chart(own_records, rules, today))
            due_rules = [rule for rule in due_rules if rule in own_due_rules]
        due_rows = {_id_of(rows[rule]): rows[rule] for rule in due_rules}
        proposals += [
            proposal_of(item_id, row, patient, today) | (sensitive_labels if is_sensitive else {})
            for item_id, row in due_rows.items()
            if (item_id in sensitive_ids) == is_sensitive and item_id not in open_proposals
        ]
        for item_id, record in open_proposals.items():
            if (item_id in sensitive_ids) == is_sensitive and item_id not in due_rows:
                activities = Progress(own_records, rules.tables, today, is_complete=True).activities(
                    record.resource
                )
                is_done = any(activity.current.status == "completed" for activity in activities)
                proposals.append(_ended(record, item_id, "completed" if is_done else "revoked"))
    return proposals


def _due_rules(chart: Chart) -> list[Rule]:
    return [card.rule for card in overdue_cards(chart, []) if card.summary.startswith("Overdue")]


def _id_of(row: RuleRow) -> str:
    return hashlib.sha256(f"{row.cells['name']} {row.cells['doses']}".encode()).hexdigest()[:32]


def _item_id(record: ChartRecord) -> str:
    identifiers = values.parts(record.resource.get("identifier"))
    return next(
        (
            values.text(identifier.get("value"))
            for identifier in identifiers
            if identifier.get("system") == ITEM_SYSTEM
        ),
        "",
    )


def proposal_of(item_id: str, row: RuleRow, patient: bytes, today: date) -> dict[str, Any]:
    """Return the CarePlan that tells a patient about one due row of the schedule."""
    name = row.cells["name"]
    codes = [Code.parse(term) for term in row.cells["codes"].split(";")]
    codings = [
        {"system": _SYSTEM_URLS[code.system], "code": code.code}
        for code in codes
        if code.system in _SYSTEM_URLS
    ]
    concept = {"coding": codings, "text": name} if codings else {"text": name}
    detail = {"kind": "ServiceRequest", "code": concept, "status": "not-started", "description": name}
    return {
        "resourceType": "CarePlan",
        "id": item_id,
        "identifier": [{"system": ITEM_SYSTEM, "value": item_id}],
        "status": "active",
        "intent": "proposal",
        "category": [ASSESSMENT_AND_PLAN, {"coding": [TRACKED]}],
        "title": name,
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "period": {"start": today.isoformat()},
        "created": today.isoformat(),
        "activity": [{"detail": {**detail, "scheduledTiming": {"event": [today.isoformat()]}}}],
    }


def _ended(record: ChartRecord, item_id: str, status: str) -> dict[str, Any]:
    resource = {name: value for name, value in record.resource.items() if name != "meta"}
    labels = record.resource.get("meta", {}).get("security")
    return resource | {"id": item_id, "status": status} | ({"meta": {"security": labels}} if labels else {})
