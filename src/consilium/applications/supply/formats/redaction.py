"""Remove patient data and internal GLNs from an event before the event log stores it.

The inventory is not encrypted with patients' keys, so erasing a patient's data could not remove it from there.
"""

from __future__ import annotations

from typing import Any, Final

from consilium.applications.supply.formats.epcis_json import Json
from consilium.applications.supply.formats.event_kinds import DISPENSING_STEPS
from consilium.applications.supply.formats.event_members import gln_at, key_at
from consilium.applications.supply.model import gs1_keys
from consilium.formats import strict

WITHHELD: Final = "urn:consilium:epcis:withheld"

_DISPENSED: Final = ("dispensed", "partially_dispensed", "retail_sold")
_KEPT_IN_DISPENSING: Final = frozenset(
    (
        *("type", "eventTime", "eventTimeZoneOffset", "action", "bizStep", "disposition", "errorDeclaration"),
        *("epcList", "quantityList", "parentID", "childEPCs", "childQuantityList", "persistentDisposition"),
        *("inputEPCList", "inputQuantityList", "outputEPCList", "outputQuantityList", "transformationID"),
        *("readPoint", "bizLocation", "sourceList", "destinationList"),
    )
)
_LOCATION_FIELDS: Final = {
    "readPoint": "id",
    "bizLocation": "id",
    "sourceList": "source",
    "destinationList": "destination",
}
"""The fields that identify a location or party, and the name of the identifier in each."""
_SERVICE_RECIPIENT: Final = "8018/"
"""The start of a Global Service Relation Number, which hospitals use to identify patients."""


def redacted(event: Json) -> Json:
    """Return a normalised event without patient data and internal GLNs, and report each field that was removed.

    A dispensing event keeps only its goods, times, vocabulary terms and GLNs, because an extension, a prescription
    number or a delivery address can identify the patient.
    """
    is_dispensing = event.get("bizStep") in DISPENSING_STEPS or event.get("disposition") in _DISPENSED
    body = _without_patient_fields(event) if is_dispensing else dict(event)
    for name, id_field in _LOCATION_FIELDS.items():
        if name not in body:
            continue
        locations = body[name] if isinstance(body[name], list) else [body[name]]
        allowed_locations = [
            location for location in locations if _may_keep(location, id_field, is_dispensing)
        ]
        if len(allowed_locations) < len(locations):
            strict.note(f"Not stored: an entry of {name} that is an internal GLN or can identify a patient.")
            body[name] = allowed_locations
            if not allowed_locations:
                del body[name]
    for name in ("epcList", "childEPCs"):
        if isinstance(body.get(name), list) and any(map(_is_patient, body[name])):
            strict.note(f"Not stored: an entry of {name} that identifies a patient.")
            body[name] = [epc for epc in body[name] if not _is_patient(epc)]
            if name == "childEPCs" and not body[name]:  # An event that adds no children is invalid.
                body[name] = [WITHHELD]
    if _is_patient(body.get("parentID")):
        strict.note("Not stored: a parentID that identifies a patient.")
        body["parentID"] = WITHHELD
    return body


def _without_patient_fields(event: Json) -> Json:
    body = {}
    for name, value in event.items():
        if name in _KEPT_IN_DISPENSING:
            body[name] = _without_extensions(value)
        if body.get(name) != value:
            field = name.rpartition("}")[2]
            removed_part = f"the extensions in {field}" if name in body else field
            strict.note(f"Not stored: {removed_part} of a dispensing event, which can identify a patient.")
    if body["type"] == "TransactionEvent":  # This type is invalid without a business transaction.
        body["bizTransactionList"] = [{"bizTransaction": WITHHELD}]
    return body


def _without_extensions(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: field_value for name, field_value in value.items() if not name.startswith("{")}
    return [_without_extensions(element) for element in value] if isinstance(value, list) else value


def _may_keep(location: Any, id_field: str, is_dispensing: bool) -> bool:
    uri = location.get(id_field) if isinstance(location, dict) else None
    gln = gln_at(uri) if isinstance(uri, str) else ""
    return not gs1_keys.is_internal(gln) if gln else not (is_dispensing or _is_patient(uri))


def _is_patient(uri: object) -> bool:
    if not isinstance(uri, str) or not ("8018" in uri or "gsrn" in uri.lower()):
        return False
    return str(key_at(uri)).startswith(_SERVICE_RECIPIENT)
