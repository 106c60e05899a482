"""Generate the reference of the types of operations, results and events, for clients in other languages."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from consilium.appkit import plugins
from consilium.cli.inspect.shape_builder import ShapeBuilder
from consilium.contracts.registry import SHARED
from scripts.tooling.docs.markdown import code, table

SIMPLE_TYPES: Final = {
    "id": "bin(16)",
    "digest": "bin(32)",
    "signature": "bin(64)",
    "uint": "uint",
    "bool": "bool",
}


def page() -> str:
    """Return the tables of operations, events and structures."""
    builder = ShapeBuilder()
    shared_contracts = [contract for version in sorted(SHARED, reverse=True) for contract in SHARED[version]]
    for contract in dict.fromkeys((*shared_contracts, *plugins.in_every_version())):
        builder.add_contract(contract)
    operation_rows = [
        (f"`{name}`", code(bodies), code(results))
        for name, (bodies, results) in sorted(builder.operations.items())
    ]
    event_rows = [(f"`{name}`", code(types)) for name, types in sorted(builder.events.items())]
    structure_rows = [
        (f"`{name}`", _structure(builder.tags.get(name), fields))
        for name, fields in sorted(builder.types().items(), key=lambda entry: entry[0].casefold())
    ]
    return "\n\n".join(
        [
            "## Operations",
            table(("operation", "body", "result"), operation_rows),
            "## Events",
            table(("event", "data"), event_rows),
            "## Structures",
            table(("structure", "elements"), structure_rows),
        ]
    )


def _structure(tag: Any, fields: Mapping[str, Any]) -> str:
    elements = [] if tag is None else [json.dumps(tag)]
    elements += [f"{name}: {_type(shape)}" for name, shape in fields.items()]
    return f"`[{', '.join(elements)}]`"


def _type(shape: Any) -> str:
    """Format a shape of `consilium.cli.inspect.shapes` in the page's notation."""
    match shape:
        case str():
            return SIMPLE_TYPES.get(shape, shape)
        case ["int", least, most]:
            return f"int({_range(least, most)})"
        case ["bytes", least, most]:
            return f"bin({_range(least, most)})"
        case ["text", least, most, *pattern]:
            return " matching ".join([f"str({_range(least, most)})", *pattern])
        case ["one", *choices]:
            return " or ".join(map(json.dumps, choices))
        case ["any", *members]:
            return " or ".join(map(_type, members))
        case ["maybe", member]:
            return f"nil or {_type(member)}"
        case ["list", element, least, most]:
            return f"array({_range(least, most)}) of ({_type(element)})"
        case ["row", *elements]:
            return f"[{', '.join(map(_type, elements))}]"
    raise ValueError(f"the notation cannot express {shape}")


def _range(least: int | None, most: int | None) -> str:
    if least is not None and least == most:
        return str(least)
    return f"{'' if least is None else least}..{'' if most is None else most}"
