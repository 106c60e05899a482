"""Build subscription status resources and notification Bundles for FHIR R4.

Source: Subscriptions R5 Backport 1.1.0, StructureDefinition-backport-subscription-notification-r4.html and
StructureDefinition-backport-subscription-status-r4.html.
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.gateway.protocols.rest.bundles import raw
from consilium.gateway.protocols.subscriptions.models import REMOVED, NumberedEvent, Subscription
from consilium.gateway.protocols.subscriptions.requests import DEFINITIONS, EMPTY, instant
from consilium.gateway.shared.charts.chart import Entry

HANDSHAKE, HEARTBEAT, EVENTS = "handshake", "heartbeat", "event-notification"
QUERY_STATUS, QUERY_EVENTS = "query-status", "query-event"
STATUS_PROFILE: Final = f"{DEFINITIONS}backport-subscription-status-r4"
BUNDLE_PROFILE: Final = f"{DEFINITIONS}backport-subscription-notification-r4"


def status_of(
    subscription: Subscription,
    notification_type: str,
    base: str,
    events: Sequence[NumberedEvent] = (),
    content_mode: str = EMPTY,
) -> dict[str, Any]:
    """Return the Parameters resource with a subscription's status and events."""
    parameters: list[dict[str, Any]] = [
        {"name": "subscription", "valueReference": {"reference": f"{base}/Subscription/{subscription.id}"}},
        {"name": "topic", "valueCanonical": subscription.asked.topic},
        {"name": "status", "valueCode": subscription.status},
        {"name": "type", "valueCode": notification_type},
        {"name": "events-since-subscription-start", "valueString": str(subscription.told)},
    ]
    for event in events:
        event_parts: list[dict[str, Any]] = [
            {"name": "event-number", "valueString": str(event.number)},
            {"name": "timestamp", "valueInstant": instant(event.time_ms)},
        ]
        if content_mode != EMPTY:
            event_parts.append({"name": "focus", "valueReference": {"reference": f"{base}/{event.focus}"}})
        parameters.append({"name": "notification-event", "part": event_parts})
    if subscription.error:
        parameters.append({"name": "error", "valueCodeableConcept": {"text": subscription.error}})
    return {
        "resourceType": "Parameters",
        "id": subscription.id,
        "meta": {"profile": [STATUS_PROFILE]},
        "parameter": parameters,
    }


def notification(
    subscription: Subscription,
    notification_type: str,
    base: str,
    now_ms: int,
    events: Sequence[NumberedEvent] = (),
    content_mode: str = EMPTY,
    resources: Mapping[str, Entry] | None = None,
) -> dict[str, Any]:
    """Return a notification Bundle. `resources` maps each event's focus to the resource to include."""
    entries: list[dict[str, Any]] = [
        {
            "fullUrl": uuid.uuid4().urn,
            "resource": status_of(subscription, notification_type, base, events, content_mode),
            "request": {"method": "GET", "url": f"Subscription/{subscription.id}/$status"},
            "response": {"status": "200"},
        }
    ]
    for focus, entry in (resources or {}).items():
        entries.append(
            {
                "fullUrl": f"{base}/{focus}",
                "resource": raw(entry),
                "request": {"method": "GET", "url": focus},
                "response": {"status": "200"},
            }
        )
    latest_id_by_focus = {event.focus: event.ledger_id for event in events} if content_mode != EMPTY else {}
    entries += [
        {
            "fullUrl": f"{base}/{focus}",
            "request": {"method": "DELETE", "url": focus},
            "response": {"status": "204"},
        }
        for focus, ledger_id in latest_id_by_focus.items()
        if ledger_id == REMOVED
    ]
    return {
        "resourceType": "Bundle",
        "meta": {"profile": [BUNDLE_PROFILE]},
        "type": "history",
        "timestamp": instant(now_ms),
        "entry": entries,
    }
