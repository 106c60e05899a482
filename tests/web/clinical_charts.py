"""Run the portal's clinical layer on charts, through `clinical.mjs`."""

import json

import msgspec

from tests.support.clinical_vectors import NOW_MS

ENCODER = msgspec.json.Encoder(decimal_format="number")


def chart(*resources, unconfirmed=(), queries=(), **options):
    """Return the input for one chart. An item with a `resource` member also sets fields of its record."""
    records = [
        {"recordId": str(index), "source": "north", "recordedMs": NOW_MS, "confirmed": index < len(resources)}
        | (item if isinstance(item, dict) and "resource" in item else {"resource": item})
        for index, item in enumerate([*resources, *unconfirmed])
    ]
    defaults = {"locale": "en-GB", "timeZone": "UTC", "nowMs": NOW_MS}
    return {"records": records, "options": defaults | options, "queries": queries}


def build(run_node, *charts):
    return json.loads(run_node("clinical.mjs", given=ENCODER.encode(charts).decode()))


def texts(items):
    return [item["text"] for item in items]
