"""Convert a ledger consent to a FHIR R4 Consent that round-trips exactly.

Consilium's own code systems cover what HL7 lacks: the general category, the recording institution, and hashed
references. The result is parsed again, and rejected if it would mean something different.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.contracts.kernel.conditions import (
    CONFIDENTIALITY,
    Condition,
)
from consilium.formats.fhir.builders import coded
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.consent.fhir_import import Draft, Known, read_consent
from consilium.ingest.consent.terminology import (
    ACT_REASON,
    BASE_RULES,
    EVERY_CLASS,
    PARTICIPATION,
    POLICY_RULE,
    RECORD_CLASS,
    RECORD_LABEL,
    REFERENCE_TAG,
    RESOURCE_TYPES,
    SCOPE,
    TRANSFERABLE,
    ConsentRefused,
)

CATEGORY: Final = coded("http://loinc.org", "59284-0")
PATH: Final = "Consent.provision"

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_WITHOUT_END_MS: Final = 253_370_764_800_000
"""The start of the year 9999. Later end dates mean open-ended."""

_Json = dict[str, Any]


def write_consent(draft: Draft, known: Known, time_ms: int, table: Table | None = None) -> _Json:
    """Return the FHIR Consent for a ledger consent granted at `time_ms`.

    Raises:
        ConsentRefused: If a party has no known reference, or the result would not round-trip.
    """
    table = table or network_table()
    conditions = {condition.provision: condition for condition in draft.conditions}
    root, *nested_provisions = draft.provisions
    root_json = _provision_json(root, conditions.get(0), known, table)
    json_by_depth: list[tuple[int, _Json]] = [(0, root_json)]
    for index, provision in enumerate(nested_provisions, start=1):
        # Provisions are stored flat. Each nests under the latest shallower one, and states all its own conditions.
        parents = [parent_json for depth, parent_json in json_by_depth if depth < provision.depth]
        provision_json = _provision_json(provision, conditions.get(index), known, table)
        parents[-1].setdefault("provision", []).append(provision_json)
        json_by_depth.append((provision.depth, provision_json))
    patient = _reference_of(known.patients, draft.patient, "Consent.patient")
    performer = _reference_of(known.patients, draft.performer, "Consent.performer")
    resource = {
        "resourceType": "Consent",
        "status": "active",
        "scope": coded(SCOPE, "patient-privacy"),
        "category": [CATEGORY],
        "patient": {"reference": patient},
        "dateTime": _instant(time_ms),
        "performer": [{"reference": performer}],
        **_policy(known, root),
        "provision": root_json,
    }
    if draft.transferable:
        resource["extension"] = [{"url": TRANSFERABLE, "valueBoolean": True}]
    parsed_draft = read_consent(resource, replace(known, zone=UTC), 0, table)
    if (parsed_draft.provisions, parsed_draft.conditions) != (
        tuple(draft.provisions),
        tuple(draft.conditions),
    ):
        raise ConsentRefused(
            PATH, "has conditions that FHIR cannot express, so the exported file would differ in meaning"
        )
    return resource


def _policy(context: Known, root: Provision) -> _Json:
    """Return the `policy` or `policyRule` element that invariant ppc-1 requires."""
    if context.policies:
        return {"policy": [{"uri": min(context.policies)}]}
    code = next(code for code, effect in BASE_RULES.items() if effect == root.effect)
    return {"policyRule": coded(POLICY_RULE, code)}


def _provision_json(provision: Provision, condition: Condition | None, context: Known, table: Table) -> _Json:
    period = {"start": _instant(provision.not_before)}
    if provision.not_after < _WITHOUT_END_MS:
        period["end"] = _inclusive_end(provision.not_after)
    provision_json: _Json = {"type": provision.effect, "period": period}
    if provision.actors is not None:
        role = coded(PARTICIPATION, "IRCP")
        provision_json["actor"] = [
            {"role": role, "reference": {"reference": _reference_of(context.parties, actor, f"{PATH}.actor")}}
            for actor in provision.actors
        ]
    if provision.purposes is not None:
        provision_json["purpose"] = [{"system": ACT_REASON, "code": code} for code in provision.purposes]
    labels = _labels(provision, condition, context, table)
    if labels:
        provision_json["securityLabel"] = labels
    if condition is not None:
        _add_conditions(provision_json, condition)
    return provision_json


def _labels(
    provision: Provision, condition: Condition | None, context: Known, table: Table
) -> list[dict[str, str]]:
    level = None
    if condition is not None:
        level = condition.level_max if provision.effect == "permit" else condition.level_min
    labels = [
        {"system": RECORD_LABEL, "code": label}
        for label in (condition.labels or [] if condition is not None else [])
    ]
    if level is not None:
        labels.append({"system": table.confidentiality_system, "code": CONFIDENTIALITY[level]})
        if provision.effect == "permit" and provision.compartments == [
            context.class_map.compartment(GENERAL)
        ]:
            return labels  # The confidentiality label already implies the general compartment.
    if provision.compartments is None and (labels or provision.depth):
        labels.append({"system": RECORD_CLASS, "code": EVERY_CLASS})
    return [*labels, *(_label(compartment, context, table) for compartment in provision.compartments or [])]


def _label(compartment_id: bytes, context: Known, table: Table) -> dict[str, str]:
    """Return the FHIR security label that selects a compartment's sensitivity category and no other."""
    code = context.class_map.class_of(compartment_id)
    if code is None:
        raise ConsentRefused(
            f"{PATH}.securityLabel", f"the sensitivity category of {compartment_id.hex()} is not known here"
        )
    for label in sorted(table.whole_class):
        if table.classes_of_label(label) == frozenset((code,)):
            return {"system": table.sensitivity_system, "code": label}
    return {"system": RECORD_CLASS, "code": NAMES[code]}


def _add_conditions(provision_json: _Json, condition: Condition) -> None:
    data_elements = [
        {"meaning": meaning, "reference": {"identifier": {"system": system, "value": reference_id.hex()}}}
        for meaning, system, ids in (
            ("instance", REFERENCE_TAG, condition.instances),
            ("authoredby", REFERENCE_TAG, condition.authors),
            ("dependents", REFERENCE_TAG, condition.related),
            ("authoredby", IDENTITY_SYSTEM, condition.institutions),
        )
        for reference_id in ids or []
    ]
    if data_elements:
        provision_json["data"] = data_elements
    if condition.resource_types is not None:
        provision_json["class"] = [
            {"system": RESOURCE_TYPES, "code": code} for code in condition.resource_types
        ]
    period = {}
    if condition.period_start_ms is not None:
        period["start"] = _instant(condition.period_start_ms)
    if condition.period_end_ms is not None:
        period["end"] = _inclusive_end(condition.period_end_ms)
    if period:
        provision_json["dataPeriod"] = period


def _reference_of(ids_by_reference: Mapping[str, bytes], party_id: bytes, path: str) -> str:
    references: Sequence[str] = sorted(
        reference for reference, ledger_id in ids_by_reference.items() if ledger_id == party_id
    )
    if not references:
        raise ConsentRefused(
            path, f"no FHIR reference is known for {party_id.hex()}; see the original Consent"
        )
    return references[0]


def _inclusive_end(end_ms: int) -> str:
    """Convert an exclusive end to FHIR's inclusive one: the previous second if it is whole, else the previous
    millisecond.
    """
    return (
        _format_time(end_ms - 1_000, "seconds")
        if end_ms % 1_000 == 0
        else _format_time(end_ms - 1, "milliseconds")
    )


def _instant(time_ms: int) -> str:
    return _format_time(time_ms, "milliseconds" if time_ms % 1_000 else "seconds")


def _format_time(time_ms: int, precision: str) -> str:
    try:
        return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec=precision)
    except OverflowError:
        raise ConsentRefused(f"{PATH}.period", "is outside the range of FHIR dates") from None
