"""Build the result of a command that lists active state objects.

@app.command("list", epilog=example("consilium slips list --node demo/node-0"))
@signed(by=anybody)
async def list_(session: Session) -> Answer:
    \"\"\"List the slips that this pharmacy holds.\"\"\"
    return listing("slips", await standing(session, contract.HELD, contract.SLIPS), "state", "fill_until_ms")
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consilium.appkit.active_items import Standing
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Answer, table
from consilium.ledger import codec


def listing(what: str, found: Sequence[Standing[Any]], *columns: str) -> Answer:
    """Build a command result that lists active state objects.

    The table shows the id, the given `columns` and the expiry time. The JSON value has all fields, converted by
    `plain`; an object's own `id` or `until_ms` field takes precedence there.
    """
    json_rows = [
        {"id": active_object.id.hex(), "until_ms": active_object.until_ms, **plain(active_object.thing)}
        for active_object in found
    ]
    rows = [
        (
            active_object.id.hex(),
            *(_cell(name, getattr(active_object.thing, name)) for name in columns),
            when(active_object.until_ms),
        )
        for active_object in found
    ]
    titles = ("id", *(name.removesuffix("_ms").replace("_", " ") for name in columns), "listed until")
    return Answer(json_rows, table(f"{len(found)} {what}", titles, rows))


def plain(value: Any) -> Any:
    """Convert a ledger value to JSON types: bytes become hexadecimal strings, and structs become objects."""
    if isinstance(value, codec.Wire):
        return {name: plain(getattr(value, name)) for name in value.__struct_fields__}
    if isinstance(value, list):
        return [plain(member) for member in value]
    return value.hex() if isinstance(value, bytes) else value


def _cell(field_name: str, field_value: Any) -> str:
    if field_value is None:
        return "-"
    if field_name.endswith("_ms") and isinstance(field_value, int):
        return when(field_value)
    json_value = plain(field_value)
    return ", ".join(map(str, json_value)) if isinstance(json_value, list) else str(json_value)
