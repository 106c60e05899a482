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
from consilium.applications.supply.formats.problems import Faults, said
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
GIVEN: Final = ("dispensing", "retail_selling")
SALE_REVERSAL: Final = "urn:consilium:epcis:bizstep:sale_reversal"
VOID_COMMISSIONING: Final = "urn:consilium:epcis:bizstep:void_commissioning"
"""Our business steps for manual corrections, which the CBV lacks."""

_EVERY: Final = frozenset(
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
_AGGREGATION: Final = _EVERY | {"action", "parentID", "childEPCs", "childQuantityList"}
FIELDS: Final = {
    "ObjectEvent": _EVERY | {"action", "epcList", "quantityList", "ilmd"},
    "AggregationEvent": _AGGREGATION,
    "AssociationEvent": _AGGREGATION,
    "QuantityEvent": _EVERY | {"epcClass", "quantity"},
    "TransactionEvent": _EVERY | {"action", "parentID", "epcList", "quantityList"},
    "TransformationEvent": _EVERY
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
    known = labels.master_data(document.master_data, faults)
    unhashed = {name for name in document.unhashed if name.startswith("{")}
    events: list[Event | ErrorDeclaration] = []
    unread: dict[str, None] = {}
    for number, (place, event) in enumerate(document.events):
        digest = event_hash({name: value for name, value in event.items() if name not in unhashed})
        may_differ = "sensorElementList" in event or not unhashed.isdisjoint(event)
        legacy = legacy_hash(event) if may_differ else ""
        written = EventReader(strict.track(event), place, faults, allows_repeats=document.is_xml)
        if (found := _event(written, number, digest, legacy, known)) is not None:
            events.append(found)
            unread |= {f"{event['type']}.{path}": None for path in strict.unread(written.event)}
    if not faults.found:
        for path in unread:
            strict.skipped(_NAMESPACE.sub("", path))
    return events


def _event(
    written: EventReader, number: int, digest: str, legacy: str, known: labels.MasterData
) -> Event | ErrorDeclaration | None:
    """Parse and classify one event. Return None if its type is invalid."""
    event = written.event
    kind = event["type"]
    if kind not in FIELDS and not kind.startswith("{") and not is_uri(kind):
        written.fault("type", f"{said(kind)} is not an event type" if kind else "it is missing")
        return None
    for name in event:
        if not name.startswith("{") and name not in FIELDS.get(kind, event):
            written.fault(name[:80], f"this field is not allowed in {kind}")
    told = _told(written, number, digest) | {"legacy_hash": legacy}
    match kind:
        case "ObjectEvent":
            found = _object(written, told)
        case "AggregationEvent":
            found = _aggregation(written, told)
        case "TransformationEvent":
            found = _transformation(written, told)
        case "QuantityEvent":
            found = _quantity(written, told)
        case _:
            found = _other(written, told)
    if isinstance(found, Commissioning | Transformation | Receiving | Shipping | Packing):
        found = _labelled(written, found, known)
    if not isinstance(found, Observation):
        _require_levels(written)
    declaration = written.inner("errorDeclaration")
    if declaration is None:
        return found
    return ErrorDeclaration(
        event=found,
        declared_ms=declaration.loose_moment("declarationTime"),
        reason=declaration.word("reason", ERRORS),
        instead=declaration.uris("correctiveEventIDs"),
    )


def _labelled(written: EventReader, event: Event, known: labels.MasterData) -> Event:
    """Add the lot numbers and expiry dates of the goods that an event creates, packs or transfers."""
    goods: tuple[Key | Amount, ...] = (*event.items, *event.amounts, *event.contents)
    if isinstance(event, Transformation):
        goods = (*event.made, *event.made_amounts)
    keys = [one.of if isinstance(one, Amount) else one for one in goods]
    uris = [uri for name in ("epcList", "childEPCs", "outputEPCList") for uri in _list(written.event, name)]
    for name in ("quantityList", "childQuantityList", "outputQuantityList"):
        uris += [one.get("epcClass") for one in _list(written.event, name) if isinstance(one, dict)]
    shared = labels.of_event(written)
    own = labels.of_goods(written, keys, uris, shared, known)
    return msgspec.structs.replace(event, lot=shared.lot, last_day=shared.last_day, labels=own)


def _require_levels(written: EventReader) -> None:
    """Check that EPC lists hold instances and quantity lists hold classes.

    Otherwise a pack could mean its whole lot.
    """
    for name in ("epcList", "childEPCs", "inputEPCList", "outputEPCList"):
        for number, uri in enumerate(_list(written.event, name)):
            if isinstance(key_at(uri), Lot | Product):
                written.fault(
                    f"{name}[{number}]",
                    f"{said(uri)} is a product or lot: put it in a quantity list",
                )
    for name in ("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"):
        for number, one in enumerate(_list(written.event, name)):
            uri = one.get("epcClass") if isinstance(one, dict) else None
            if isinstance(key_at(uri), Pack | Case):
                written.fault(
                    f"{name}[{number}].epcClass", f"{said(uri)} is a single item and cannot have a quantity"
                )


def _list(event: Json, name: str) -> list[Any]:
    value = event.get(name)
    return value if isinstance(value, list) else []


def _told(written: EventReader, number: int, digest: str) -> dict[str, Any]:
    """Parse the fields that all events share, and validate some that are not otherwise used."""
    if "recordTime" in written.event:
        written.loose_moment("recordTime")
    certificates = written.event.get("certificationInfo", "")
    if not all(
        isinstance(one, str) for one in (certificates if isinstance(certificates, list) else [certificates])
    ):
        written.fault("certificationInfo", "it must be a URI or a list of URIs")
    written.require_offset("eventTimeZoneOffset")
    written.typed("bizTransactionList", "bizTransaction", TRANSACTIONS, needs_type=False)
    read_point, location = written.point("readPoint"), written.point("bizLocation")
    return {
        "number": number,
        "id": written.uri("eventID") or digest,
        "hash": digest,
        "time_ms": written.moment("eventTime"),
        "place": read_point or location,
        "step": written.word("bizStep", STEPS),
        "disposition": written.word("disposition", DISPOSITIONS),
    }


def _object(written: EventReader, told: dict[str, Any]) -> Event:
    action = _action(written)
    items = written.keys("epcList")
    amounts = written.amounts("quantityList")
    if not any(name in written.event for name in ("epcList", "quantityList", "sensorElementList")):
        written.fault("epcList", "it is missing, and so is quantityList: the event has no subject")
    told |= {"items": items, "amounts": amounts}
    if action == "ADD":
        return Commissioning(**told)
    return _seen(written, told, is_end=action == "DELETE")


def _quantity(written: EventReader, told: dict[str, Any]) -> Event:
    """Parse the event type with which EPCIS 1.0 observed a number of packs."""
    of, (count, _) = written.key("epcClass"), written.quantity()
    for name in ("epcClass", "quantity"):
        if name not in written.event:
            written.fault(name, "it is missing")
    amounts = () if of is None or count is None else (Amount(of, int(count)),)
    return _seen(written, told | {"amounts": amounts}, is_end=False)


def _aggregation(written: EventReader, told: dict[str, Any]) -> Event:
    action = _action(written)
    case = written.key("parentID")
    items = written.keys("childEPCs")
    amounts = written.amounts("childQuantityList")
    if action in ("ADD", "DELETE") and "parentID" not in written.event:
        written.fault("parentID", f"it is missing, and action {action} needs it")
    if action == "ADD" and not (items or amounts):
        written.fault("childEPCs", "nothing is packed: it is missing, and so is childQuantityList")
    if case is not None and case in items:
        written.fault("childEPCs", f"{case} would be packed into itself")
    if action == "OBSERVE" or case is None:
        # An event for a case applies to all of its contents.
        seen: dict[str, Any] = {"items": items, "amounts": amounts}
        if case is not None:
            seen = {"items": (case,), "contents": (*items, *amounts)}
        return _seen(written, told | seen, is_end=False)
    told |= {"items": items, "amounts": amounts}
    return Packing(**told, case=case) if action == "ADD" else Unpacking(**told, case=case)


def _transformation(written: EventReader, told: dict[str, Any]) -> Event:
    used, made = written.keys("inputEPCList"), written.keys("outputEPCList")
    used_amounts = written.amounts("inputQuantityList")
    made_amounts = written.amounts("outputQuantityList")
    is_part = bool(written.uri("transformationID"))
    has_used, has_made = bool(used or used_amounts), bool(made or made_amounts)
    if not (has_used or has_made) or not (is_part or (has_used and has_made)):
        missing = "outputEPCList" if has_used else "inputEPCList"
        written.fault(missing, "a transformation needs inputs and outputs, and one of them is missing")
    return Transformation(**told, items=used, amounts=used_amounts, made=made, made_amounts=made_amounts)


def _other(written: EventReader, told: dict[str, Any]) -> Event:
    """Parse a transaction, association or custom event as an observation."""
    if "action" in written.event or written.event["type"] in FIELDS:
        _action(written)
    if told["step"] in ("shipping", "receiving"):
        strict.note(
            f"The {written.event['type']} for {told['step']} moves no goods. Send an ObjectEvent too."
        )
    name = "childEPCs" if "childEPCs" in written.event else "epcList"
    return Observation(**told, items=written.keys(name))


def _seen(written: EventReader, told: dict[str, Any], is_end: bool) -> Event:
    step, state = told["step"], told["disposition"]
    sources = written.typed("sourceList", "source", PARTIES, needs_type=True)
    destinations = written.typed("destinationList", "destination", PARTIES, needs_type=True)
    lasting = written.inner("persistentDisposition")
    begun = lasting.words("set", DISPOSITIONS) if lasting else ()
    ended = lasting.words("unset", DISPOSITIONS) if lasting else ()
    if step in (SALE_REVERSAL, VOID_COMMISSIONING):
        return Correction(**told, of="selling" if step == SALE_REVERSAL else "making")
    if step == "destroying" or (is_end and state == "destroyed"):
        return Destroying(**told)
    if step in GIVEN or (is_end and state in ("dispensed", "retail_sold")):
        return Dispensing(**told, is_part=state == "partially_dispensed")
    if is_end or step == "decommissioning":
        return Decommissioning(**told)
    if step == "shipping":
        receiver = _party(destinations)
        return Shipping(**told, sender=_party(sources), receiver=receiver, is_return=state == "returned")
    if step == "void_shipping":
        return VoidShipping(**told)
    if step == "receiving":
        return Receiving(**told, sender=_party(sources), is_return=state == "returned")
    if "recalled" in (state, *begun, *ended):
        return Recall(**told, is_lifted="recalled" in ended)
    reason = next((one for one in (*begun, state, *ended) if one in BLOCKED), "")
    return Hold(**told, reason=reason, is_lifted=reason in ended) if reason else Observation(**told)


def _action(written: EventReader) -> str:
    action = written.text("action")
    if action not in ACTIONS and (action or "action" not in written.event):
        written.fault(
            "action", f"{said(action)} is not one of {', '.join(ACTIONS)}" if action else "it is missing"
        )
    return action


def _party(named: dict[str, str]) -> str:
    """Return the GLN of the possessing party, or else of the owning party or the location."""
    for kind in ("possessing_party", "owning_party", "location"):
        if named.get(kind):
            return gln_at(named[kind])
    return ""
