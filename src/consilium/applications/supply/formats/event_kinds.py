"""Classify an EPCIS event by its type, action, business step and disposition.

The action takes precedence over the step: `ADD` commissions packs and `DELETE` ends them, whatever the step is
called. Shipping and receiving take precedence over the disposition, because recalled packs change hands when they
are returned.

Sources: EPCIS 2.0, section 7.4; CBV 2.0, section 7.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from consilium.applications.supply.formats import labels
from consilium.applications.supply.formats.epcis_json import Json, Parsed
from consilium.applications.supply.formats.event_hash import event_hash, legacy_hash
from consilium.applications.supply.formats.event_members import EventReader, gln_at, key_at
from consilium.applications.supply.formats.problems import Faults, quote_value
from consilium.applications.supply.formats.sensor_readings import readings_of
from consilium.applications.supply.model.events import (
    Amount,
    Commissioning,
    Correction,
    Decommissioning,
    Destroying,
    Dispensing,
    ErrorDeclaration,
    Event,
    Hold,
    Observation,
    Packing,
    Recall,
    Receiving,
    Shipping,
    Transformation,
    Unpacking,
    VoidShipping,
)
from consilium.applications.supply.model.gs1_keys import Case, Key, Lot, Pack, Product
from consilium.applications.supply.model.vocabulary import (
    DISPOSITIONS,
    ERRORS,
    PARTIES,
    STEPS,
    TRANSACTIONS,
    is_uri,
)
from consilium.formats import strict

ACTIONS: Final = ("ADD", "OBSERVE", "DELETE")
BLOCKED: Final = frozenset(
    (
        "damaged",
        "disposed",
        "expired",
        "mismatch_class",
        "mismatch_instance",
        "no_pedigree_match",
        "non_conformant",
        "non_sellable_other",
        "stolen",
    )
)
"""The dispositions in which a pack must not be dispensed."""
DISPENSING_STEPS: Final = ("dispensing", "retail_selling")
SALE_REVERSAL: Final = "urn:consilium:epcis:bizstep:sale_reversal"
VOID_COMMISSIONING: Final = "urn:consilium:epcis:bizstep:void_commissioning"
"""Our business steps for manual corrections, which the CBV lacks."""

_COMMON_FIELDS: Final = frozenset(
    (
        "type",
        "eventTime",
        "recordTime",
        "eventTimeZoneOffset",
        "eventID",
        "certificationInfo",
        "errorDeclaration",
        "bizStep",
        "disposition",
        "persistentDisposition",
        "readPoint",
        "bizLocation",
        "bizTransactionList",
        "sourceList",
        "destinationList",
        "sensorElementList",
    )
)
_AGGREGATION_FIELDS: Final = _COMMON_FIELDS | {"action", "parentID", "childEPCs", "childQuantityList"}
FIELDS: Final = {
    "ObjectEvent": _COMMON_FIELDS | {"action", "epcList", "quantityList", "ilmd"},
    "AggregationEvent": _AGGREGATION_FIELDS,
    "AssociationEvent": _AGGREGATION_FIELDS,
    "QuantityEvent": _COMMON_FIELDS | {"epcClass", "quantity"},
    "TransactionEvent": _COMMON_FIELDS | {"action", "parentID", "epcList", "quantityList"},
    "TransformationEvent": _COMMON_FIELDS
    | {
        "inputEPCList",
        "inputQuantityList",
        "outputEPCList",
        "outputQuantityList",
        "transformationID",
        "ilmd",
    },
}
"""The fields that each event type may have, apart from extensions."""
_NAMESPACE: Final = re.compile(r"\{[^{}]*\}")


def events_of(document: Parsed, faults: Faults) -> list[Event | ErrorDeclaration]:
    """Classify a document's events, recording their faults and reporting the fields that are not read."""
    master_data = labels.master_data(document.master_data, faults)
    unhashed_names = {name for name in document.unhashed if name.startswith("{")}
    events: list[Event | ErrorDeclaration] = []
    unread_paths: dict[str, None] = {}
    for event_index, (event_path, event) in enumerate(document.events):
        digest = event_hash({name: value for name, value in event.items() if name not in unhashed_names})
        legacy_may_differ = "sensorElementList" in event or not unhashed_names.isdisjoint(event)
        legacy_digest = legacy_hash(event) if legacy_may_differ else ""
        reader = EventReader(strict.track(event), event_path, faults, allows_repeats=document.is_xml)
        if (
            classified_event := _classify_event(reader, event_index, digest, legacy_digest, master_data)
        ) is not None:
            events.append(classified_event)
            unread_paths |= {f"{event['type']}.{path}": None for path in strict.unread(reader.event)}
    if not faults.recorded:
        for path in unread_paths:
            strict.skipped(_NAMESPACE.sub("", path))
    return events


def _classify_event(
    reader: EventReader, event_index: int, digest: str, legacy_digest: str, master_data: labels.MasterData
) -> Event | ErrorDeclaration | None:
    """Parse and classify one event. Return None if its type is invalid."""
    event = reader.event
    event_type = event["type"]
    if event_type not in FIELDS and not event_type.startswith("{") and not is_uri(event_type):
        reader.fault(
            "type", f"{quote_value(event_type)} is not an event type" if event_type else "it is missing"
        )
        return None
    for name in event:
        if not name.startswith("{") and name not in FIELDS.get(event_type, event):
            reader.fault(name[:80], f"this field is not allowed in {event_type}")
    common_fields = _parse_common_fields(reader, event_index, digest)
    common_fields["legacy_hash"] = legacy_digest
    common_fields["readings"] = readings_of(event, common_fields["time_ms"])
    match event_type:
        case "ObjectEvent":
            classified_event = _parse_object_event(reader, common_fields)
        case "AggregationEvent":
            classified_event = _parse_aggregation(reader, common_fields)
        case "TransformationEvent":
            classified_event = _parse_transformation(reader, common_fields)
        case "QuantityEvent":
            classified_event = _parse_quantity_event(reader, common_fields)
        case _:
            classified_event = _parse_other_event(reader, common_fields)
    if isinstance(classified_event, Commissioning | Transformation | Receiving | Shipping | Packing):
        classified_event = _add_labels(reader, classified_event, master_data)
    if not isinstance(classified_event, Observation):
        _check_key_levels(reader)
    declaration = reader.nested_reader("errorDeclaration")
    if declaration is None:
        return classified_event
    return ErrorDeclaration(
        event=classified_event,
        declared_ms=declaration.loose_timestamp("declarationTime"),
        reason=declaration.word("reason", ERRORS),
        instead=declaration.uris("correctiveEventIDs"),
    )


def _add_labels(reader: EventReader, event: Event, master_data: labels.MasterData) -> Event:
    """Add the lot numbers and expiry dates of the goods that an event creates, packs or transfers."""
    goods: tuple[Key | Amount, ...] = (*event.items, *event.amounts, *event.contents)
    if isinstance(event, Transformation):
        goods = (*event.made, *event.made_amounts)
    keys = [
        key_or_amount.of if isinstance(key_or_amount, Amount) else key_or_amount for key_or_amount in goods
    ]
    uris = [uri for name in ("epcList", "childEPCs", "outputEPCList") for uri in _list(reader.event, name)]
    for name in ("quantityList", "childQuantityList", "outputQuantityList"):
        uris += [
            quantity_element.get("epcClass")
            for quantity_element in _list(reader.event, name)
            if isinstance(quantity_element, dict)
        ]
    event_label = labels.of_event(reader)
    goods_labels = labels.of_goods(reader, keys, uris, event_label, master_data)
    return msgspec.structs.replace(
        event, lot=event_label.lot, last_day=event_label.last_day, labels=goods_labels
    )


def _check_key_levels(reader: EventReader) -> None:
    """Check that EPC lists hold instances and quantity lists hold classes.

    Without this check, an identifier given as a single pack could affect its whole lot.
    """
    for name in ("epcList", "childEPCs", "inputEPCList", "outputEPCList"):
        for index, uri in enumerate(_list(reader.event, name)):
            if isinstance(key_at(uri), Lot | Product):
                reader.fault(
                    f"{name}[{index}]",
                    f"{quote_value(uri)} is a product or lot: put it in a quantity list",
                )
    for name in ("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"):
        for index, quantity_element in enumerate(_list(reader.event, name)):
            uri = quantity_element.get("epcClass") if isinstance(quantity_element, dict) else None
            if isinstance(key_at(uri), Pack | Case):
                reader.fault(
                    f"{name}[{index}].epcClass",
                    f"{quote_value(uri)} is a single item and cannot have a quantity",
                )


def _list(event: Json, name: str) -> list[Any]:
    value = event.get(name)
    return value if isinstance(value, list) else []


def _parse_common_fields(reader: EventReader, event_index: int, digest: str) -> dict[str, Any]:
    """Parse the fields that all events share, and validate some that are not otherwise used."""
    if "recordTime" in reader.event:
        reader.loose_timestamp("recordTime")
    certificates = reader.event.get("certificationInfo", "")
    if not all(
        isinstance(certificate, str)
        for certificate in (certificates if isinstance(certificates, list) else [certificates])
    ):
        reader.fault("certificationInfo", "it must be a URI or a list of URIs")
    reader.require_offset("eventTimeZoneOffset")
    reader.typed_values("bizTransactionList", "bizTransaction", TRANSACTIONS, needs_type=False)
    read_point, location = reader.location_gln("readPoint"), reader.location_gln("bizLocation")
    return {
        "number": event_index,
        "id": reader.uri("eventID") or digest,
        "hash": digest,
        "time_ms": reader.timestamp("eventTime"),
        "place": read_point or location,
        "step": reader.word("bizStep", STEPS),
        "disposition": reader.word("disposition", DISPOSITIONS),
    }


def _parse_object_event(reader: EventReader, common_fields: dict[str, Any]) -> Event:
    action = _parse_action(reader)
    items = reader.keys("epcList")
    amounts = reader.amounts("quantityList")
    if not any(name in reader.event for name in ("epcList", "quantityList", "sensorElementList")):
        reader.fault("epcList", "it is missing, and so is quantityList: the event has no subject")
    common_fields |= {"items": items, "amounts": amounts}
    if action == "ADD":
        return Commissioning(**common_fields)
    return _classify_by_step(reader, common_fields, is_delete=action == "DELETE")


def _parse_quantity_event(reader: EventReader, common_fields: dict[str, Any]) -> Event:
    """Parse a `QuantityEvent`, the EPCIS 1.0 event type that reports a number of packs."""
    class_key, (count, _) = reader.key("epcClass"), reader.quantity()
    for name in ("epcClass", "quantity"):
        if name not in reader.event:
            reader.fault(name, "it is missing")
    amounts = () if class_key is None or count is None else (Amount(class_key, int(count)),)
    return _classify_by_step(reader, common_fields | {"amounts": amounts}, is_delete=False)


def _parse_aggregation(reader: EventReader, common_fields: dict[str, Any]) -> Event:
    action = _parse_action(reader)
    case = reader.key("parentID")
    items = reader.keys("childEPCs")
    amounts = reader.amounts("childQuantityList")
    if action in ("ADD", "DELETE") and "parentID" not in reader.event:
        reader.fault("parentID", f"it is missing, and action {action} needs it")
    if action == "ADD" and not (items or amounts):
        reader.fault("childEPCs", "nothing is packed: it is missing, and so is childQuantityList")
    if case is not None and case in items:
        reader.fault("childEPCs", f"{case} would be packed into itself")
    if action == "OBSERVE" or case is None:
        # An event for a case applies to all of its contents.
        goods_fields: dict[str, Any] = {"items": items, "amounts": amounts}
        if case is not None:
            goods_fields = {"items": (case,), "contents": (*items, *amounts)}
        return _classify_by_step(reader, common_fields | goods_fields, is_delete=False)
    common_fields |= {"items": items, "amounts": amounts}
    return Packing(**common_fields, case=case) if action == "ADD" else Unpacking(**common_fields, case=case)


def _parse_transformation(reader: EventReader, common_fields: dict[str, Any]) -> Event:
    inputs, outputs = reader.keys("inputEPCList"), reader.keys("outputEPCList")
    input_amounts = reader.amounts("inputQuantityList")
    output_amounts = reader.amounts("outputQuantityList")
    is_partial = bool(reader.uri("transformationID"))
    has_inputs, has_outputs = bool(inputs or input_amounts), bool(outputs or output_amounts)
    if not (has_inputs or has_outputs) or not (is_partial or (has_inputs and has_outputs)):
        missing_field = "outputEPCList" if has_inputs else "inputEPCList"
        reader.fault(missing_field, "a transformation needs inputs and outputs, and one of them is missing")
    return Transformation(
        **common_fields, items=inputs, amounts=input_amounts, made=outputs, made_amounts=output_amounts
    )


def _parse_other_event(reader: EventReader, common_fields: dict[str, Any]) -> Event:
    """Parse a transaction, association or custom event as an observation."""
    if "action" in reader.event or reader.event["type"] in FIELDS:
        _parse_action(reader)
    if common_fields["step"] in ("shipping", "receiving"):
        strict.note(
            f"The {reader.event['type']} for {common_fields['step']} moves no goods. Send an ObjectEvent too."
        )
    list_name = "childEPCs" if "childEPCs" in reader.event else "epcList"
    parent = key_at(reader.event.get("parentID")) if common_fields["readings"] else None
    return Observation(**common_fields, items=(*reader.keys(list_name), *([parent] if parent else [])))


def _classify_by_step(reader: EventReader, common_fields: dict[str, Any], is_delete: bool) -> Event:
    step, disposition = common_fields["step"], common_fields["disposition"]
    sources = reader.typed_values("sourceList", "source", PARTIES, needs_type=True)
    destinations = reader.typed_values("destinationList", "destination", PARTIES, needs_type=True)
    persistent = reader.nested_reader("persistentDisposition")
    set_dispositions = persistent.words("set", DISPOSITIONS) if persistent else ()
    unset_dispositions = persistent.words("unset", DISPOSITIONS) if persistent else ()
    if step in (SALE_REVERSAL, VOID_COMMISSIONING):
        return Correction(**common_fields, of="selling" if step == SALE_REVERSAL else "making")
    if step == "destroying" or (is_delete and disposition == "destroyed"):
        return Destroying(**common_fields)
    if step in DISPENSING_STEPS or (is_delete and disposition in ("dispensed", "retail_sold")):
        return Dispensing(**common_fields, is_part=disposition == "partially_dispensed")
    if is_delete or step == "decommissioning":
        return Decommissioning(**common_fields)
    if step == "shipping":
        receiver = _party_gln(destinations)
        return Shipping(
            **common_fields,
            sender=_party_gln(sources),
            receiver=receiver,
            is_return=disposition == "returned",
        )
    if step == "void_shipping":
        return VoidShipping(**common_fields)
    if step == "receiving":
        return Receiving(**common_fields, sender=_party_gln(sources), is_return=disposition == "returned")
    if "recalled" in (disposition, *set_dispositions, *unset_dispositions):
        return Recall(**common_fields, is_lifted="recalled" in unset_dispositions)
    reason = next(
        (term for term in (*set_dispositions, disposition, *unset_dispositions) if term in BLOCKED), ""
    )
    return (
        Hold(**common_fields, reason=reason, is_lifted=reason in unset_dispositions)
        if reason
        else Observation(**common_fields)
    )


def _parse_action(reader: EventReader) -> str:
    action = reader.text("action")
    if action not in ACTIONS and (action or "action" not in reader.event):
        reader.fault(
            "action",
            f"{quote_value(action)} is not one of {', '.join(ACTIONS)}" if action else "it is missing",
        )
    return action


def _party_gln(uris_by_type: dict[str, str]) -> str:
    """Return the GLN of the possessing party, or else of the owning party or the location."""
    for party_type in ("possessing_party", "owning_party", "location"):
        if uris_by_type.get(party_type):
            return gln_at(uris_by_type[party_type])
    return ""
