"""The table of wire types: the fields of each type in order, with their shapes in this notation.

"id" "digest" "signature"     16, 32 and 64 bytes         "uint" "bool"
["int", least, most]          ["text", least, most]       ["bytes", least, most]
["one", "deny", "permit"]     ["list", type, least, most] ["maybe", type]
["any", "Decided", …]         one of these                ["row", type, …]   a fixed tuple of these
["text", least, most, "^[A-Z]{3}\\Z"]                     text that matches this pattern
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib import resources
from typing import Any, TypeAlias

from consilium.appkit import plugins
from consilium.ledger.errors import Refused

Shape: TypeAlias = str | list[Any]


@dataclass(frozen=True, slots=True)
class Shapes:
    """The generated table of wire types.

    `types` and `tags` are keyed by type name. `versions` has the newest supported version of each type, and
    `documents` that of each file with a textual format name. The other fields map to type names: `kinds` from a
    file kind, `operations` (bodies, results) and `events` from their names, and `state` from a hexadecimal key
    prefix. If contract versions differ, the newest type comes first.
    """

    kinds: Mapping[str, str]
    versions: Mapping[str, int]
    documents: Mapping[str, int]
    operations: Mapping[str, tuple[Sequence[str], Sequence[str]]]
    events: Mapping[str, Sequence[str]]
    state: Mapping[str, Sequence[str]]
    tags: Mapping[str, str | int]
    types: Mapping[str, Mapping[str, Shape]]


@cache
def shapes() -> Shapes:
    """Return the generated table, extended by the types of installed applications that it does not cover."""
    table = json.loads(resources.files(__package__).joinpath("shapes.json").read_bytes())
    covered_applications = {operation.partition(".")[0] for operation in table["operations"]}
    for name in plugins.names():
        if name not in covered_applications:
            for section, rows in _application_shapes(name).items():
                table[section] |= rows
    return Shapes(**table)


def _application_shapes(name: str) -> dict[str, Mapping[str, Any]]:
    from consilium.cli.inspect.shape_builder import ShapeBuilder

    builder = ShapeBuilder(prefix=f"{name}.")
    try:
        for contract in plugins.versions(name):
            builder.add_contract(contract)
    except TypeError as error:
        raise Refused("application.broken", f"{name}: {error}") from None
    return {
        "operations": builder.operations,
        "events": builder.events,
        "state": builder.state,
        "tags": builder.tags,
        "types": builder.types(),
    }
