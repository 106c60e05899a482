"""Small documents of EPCIS, for tests: invented firms under GS1's prefix for examples."""

from __future__ import annotations

import json
from typing import Any

CONTEXT = "https://ref.gs1.org/standards/epcis/epcis-context.jsonld"
MAKER, WHOLESALER, PHARMACY = (f"urn:epc:id:pgln:952100{number}.00000" for number in (1, 3, 5))
PACKS = [f"urn:epc:id:sgtin:9521001.012345.{serial}" for serial in range(1001, 1004)]
CASE = "urn:epc:id:sscc:9521001.0000000001"


def event(kind: str = "ObjectEvent", **members: Any) -> dict[str, Any]:
    """An event; `None` leaves a member out."""
    known = {
        "type": kind,
        "eventTime": "2026-03-02T14:00:00.000+00:00",
        "eventTimeZoneOffset": "+00:00",
        "action": None if kind == "TransformationEvent" else "OBSERVE",
    }
    return {name: value for name, value in (known | members).items() if value is not None}


def shipping(**members: Any) -> dict[str, Any]:
    return event(
        **{
            "bizStep": "shipping",
            "disposition": "in_transit",
            "epcList": [CASE],
            "readPoint": {"id": "urn:epc:id:sgln:9521001.00001.0"},
            "sourceList": [{"type": "possessing_party", "source": MAKER}],
            "destinationList": [
                {"type": "possessing_party", "destination": WHOLESALER},
                {"type": "location", "destination": "urn:epc:id:sgln:9521003.00001.0"},
            ],
        }
        | members
    )


def document(*events: Any, **members: Any) -> bytes:
    """A document in JSON; `None` leaves a member out."""
    known = {
        "@context": [CONTEXT, {"example": "https://ns.example.com/epcis/"}],
        "type": "EPCISDocument",
        "schemaVersion": "2.0",
        "creationDate": "2026-03-02T15:00:00.000Z",
        "epcisBody": {"eventList": list(events)},
    }
    return json.dumps(
        {name: value for name, value in (known | members).items() if value is not None}
    ).encode()


def xml(events: str) -> str:
    """A document in XML."""
    return (
        '<?xml version="1.0" encoding="UTF-8"?>'
        '<epcis:EPCISDocument xmlns:epcis="urn:epcglobal:epcis:xsd:1" xmlns:mda="urn:epcglobal:cbv:mda" '
        'xmlns:own="https://ns.example.com/epcis/" schemaVersion="1.2" creationDate="2026-03-02T15:00:00Z">'
        f"<EPCISBody><EventList>{events}</EventList></EPCISBody></epcis:EPCISDocument>"
    )
