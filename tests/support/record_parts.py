"""The shared vectors of a record's parts, with an id in place of each name."""

import hashlib
import json
from pathlib import Path

from consilium.client.content_ids import listing_id, new_content_id

_VECTORS = json.loads((Path(__file__).parents[1] / "vectors/record_parts.json").read_text())
KINDS = ("versions", "results", "files", "content", "originals")


def _id_of(name):
    if name.endswith("_listing"):
        return listing_id(_id_of(name.removesuffix("_listing")))
    return new_content_id() if name.endswith("_content") else hashlib.sha256(name.encode()).digest()[:16]


def _line(position, record, hex_ids, record_id):
    """Return a record in the form of the browser's chart, with the header and text of one that can be read."""
    resource = record.get("resource")
    text = json.dumps(resource)
    for name, hex_id in hex_ids.items():
        text = text.replace(f"{{{name}}}", hex_id)
    is_read = resource is not None and not record.get("unread") and not record.get("erased")
    header = is_read and {
        "resource_type": resource["resourceType"],
        "resource_id": resource.get("id", ""),
        "full_url": record.get("full_url", ""),
    }
    return {
        "record": record_id,
        "author": record.get("author", "north"),
        "compartment": record.get("compartment", "general"),
        "bundle": str(record.get("bundle", 1)),
        "recordedMs": position,
        "later": hex_ids.get(record.get("later")),
        "isErased": record.get("erased", False),
        "header": header,
        "text": text,
    }


def _case(vector):
    hex_ids = {name: _id_of(name).hex() for name in vector["records"]}

    def ids(names):
        return sorted(hex_ids[name] for name in names)

    expected = {kind: ids(vector["family"].get(kind, ())) for kind in KINDS}
    expected["isComplete"] = vector["family"].get("is_complete", True)
    for action, selection in vector["actions"].items():
        expected[action] = {field: ids(selection.get(field, ())) for field in ("taken", "left", "unread")}
        sharers = selection.get("shared", {})
        expected[action]["shared"] = {hex_ids[part]: ids(names) for part, names in sharers.items()}
    records = enumerate(vector["records"].items())
    return {
        "lines": [_line(position, record, hex_ids, hex_ids[name]) for position, (name, record) in records],
        "named": ids(vector["named"]),
        "actions": list(vector["actions"]),
        "expected": expected,
    }


CASES = {vector["name"]: _case(vector) for vector in _VECTORS["cases"]}
