"""Build the EPCIS 2.0 event for an action that a user recorded with a command or on a web page."""

from __future__ import annotations

from typing import Any

from consilium.applications.supply.formats.epcis_json import Json
from consilium.applications.supply.formats.event_bodies import EventBody, encode
from consilium.applications.supply.formats.event_kinds import BLOCKED, SALE_REVERSAL, VOID_COMMISSIONING
from consilium.applications.supply.model import events, gs1_keys
from consilium.applications.supply.model.events import Amount, Event, Label
from consilium.applications.supply.model.vocabulary import is_uri
from consilium.formats import dates


def body_of(event: Event, own_gln: str, partner_gln: str, has_labels: bool) -> EventBody:
    """Return the body of a manual event. A GLN that is empty is omitted.

    Args:
        own_gln: This institution's GLN.
        partner_gln: The GLN of the receiver of a shipment, or of the sender of a delivery.
        has_labels: Whether the event defines the lot numbers and expiry dates of its goods.
    """
    keys = [*event.items, *(amount.of for amount in event.amounts)]
    labels = {label.of: label for label in event.labels_of(keys) if has_labels and hasattr(label.of, "gtin")}
    body: Json = {
        "type": "ObjectEvent",
        "eventTime": dates.format_instant(event.time_ms),
        "eventTimeZoneOffset": "+00:00",
        "action": "OBSERVE",
        "epcList": [_uri(key) for key in event.items],
        **_kind_fields(event),
    }
    if isinstance(event, events.Transformation):
        del body["action"]
        body |= {"inputEPCList": body.pop("epcList"), "outputEPCList": [_uri(key) for key in event.made]}
        body["outputQuantityList"] = [_quantity(amount, {}) for amount in event.made_amounts]
        labels = {
            label.of: label
            for label in event.labels_of([*event.made, *(amount.of for amount in event.made_amounts)])
        }
        quantity_field = "inputQuantityList"
    elif isinstance(event, events.Packing | events.Unpacking):
        body |= {"type": "AggregationEvent", "parentID": _uri(event.case), "childEPCs": body.pop("epcList")}
        quantity_field = "childQuantityList"
    else:
        quantity_field = "quantityList"
    if event.amounts:
        body[quantity_field] = [_quantity(amount, labels) for amount in event.amounts]
    if own_gln:
        body["readPoint"] = {"id": gs1_keys.Place(own_gln).link}
    if isinstance(event, events.Shipping | events.Receiving):
        glns = (own_gln, partner_gln) if isinstance(event, events.Shipping) else (partner_gln, own_gln)
        for name, gln in zip(("source", "destination"), glns, strict=True):
            if gln:
                body[f"{name}List"] = [{"type": "possessing_party", name: gs1_keys.Party(gln).link}]
    lots_and_expiries = {(label.lot, label.last_day) for label in labels.values()}
    if len(lots_and_expiries) == 1 and isinstance(event, events.Commissioning | events.Transformation):
        ((lot, last_day),) = lots_and_expiries
        ilmd = {"cbvmda:lotNumber": lot, "cbvmda:itemExpirationDate": last_day}
        body["ilmd"] = {name: value for name, value in ilmd.items() if value}
        return EventBody(encode(body))
    return EventBody(
        encode(body), tuple(Label(_class_key(label), label.lot, label.last_day) for label in labels.values())
    )


def _kind_fields(event: Event) -> dict[str, Any]:
    """Return the action, business step and disposition from which the reader recognises an event's kind."""
    match event:
        case events.Commissioning():
            return {"action": "ADD", "bizStep": "commissioning", "disposition": "active"}
        case events.Transformation():
            return {"bizStep": "commissioning", "disposition": "active"}
        case events.Packing():
            return {"action": "ADD", "bizStep": "packing"}
        case events.Unpacking():
            return {"action": "DELETE", "bizStep": "unpacking"}
        case events.Shipping():
            return {"bizStep": "shipping", "disposition": "returned" if event.is_return else "in_transit"}
        case events.VoidShipping():
            return {"bizStep": "void_shipping", "disposition": "in_progress"}
        case events.Receiving():
            return {"bizStep": "receiving", "disposition": "returned" if event.is_return else "in_progress"}
        case events.Dispensing():
            disposition = "partially_dispensed" if event.is_part else "dispensed"
            return {"bizStep": "dispensing", "disposition": disposition}
        case events.Decommissioning():
            return {"action": "DELETE", "bizStep": "decommissioning", "disposition": "inactive"}
        case events.Destroying():
            return {"action": "DELETE", "bizStep": "destroying", "disposition": "destroyed"}
        case events.Correction(of="selling"):
            return {"bizStep": SALE_REVERSAL, "disposition": "active"}
        case events.Correction():
            return {"action": "DELETE", "bizStep": VOID_COMMISSIONING, "disposition": "inactive"}
        case events.Hold():
            return _hold_fields(
                event.reason if event.reason in BLOCKED else "non_conformant", event.is_lifted
            )
        case events.Recall():
            return _hold_fields("recalled", event.is_lifted)
    return {"bizStep": "inspecting"}


def _hold_fields(disposition: str, is_lifted: bool) -> dict[str, Any]:
    if is_lifted:
        return {
            "bizStep": "inspecting",
            "disposition": "active",
            "persistentDisposition": {"unset": [disposition]},
        }
    return {"bizStep": "holding", "disposition": disposition, "persistentDisposition": {"set": [disposition]}}


def _quantity(amount: Amount, labels: dict[gs1_keys.Key, Label]) -> Json:
    key = _class_key(labels[amount.of]) if amount.of in labels else amount.of
    fields = {"epcClass": _uri(key), "quantity": amount.count, "uom": amount.unit or None}
    return {name: value for name, value in fields.items() if value is not None}


def _class_key(label: Label) -> gs1_keys.Key:
    """Return the GS1 key that a label describes. If the label gives a product and a lot number, return that
    lot's key.
    """
    is_lot = isinstance(label.of, gs1_keys.Product) and label.lot
    return gs1_keys.Lot(getattr(label.of, "gtin", ""), label.lot) if is_lot else label.of


def _uri(key: gs1_keys.Key) -> str:
    if isinstance(key, gs1_keys.Lot) and not key.lot:
        return gs1_keys.Product(key.gtin).link
    return key.path if isinstance(key, gs1_keys.Other) and is_uri(key.path) else key.link
