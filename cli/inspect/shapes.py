"""The table of names: which fields a value has, in their order, and what each may be.

"id" "digest" "signature"     16, 32 and 64 bytes         "uint" "bool"
["int", least, most]          ["text", least, most]       ["bytes", least, most]
["one", "deny", "permit"]     ["list", type, least, most] ["maybe", type]
["any", "Decided", …]         one of these                ["row", type, …]   an array of just these
["text", least, most, "^[A-Z]{3}\\Z"]                     a text of this form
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
    """`types` and `tags` are by a type's name. `versions` are the newest that are known, and `documents` those of files
    that say in words what they are. All others name types: `kinds` by what people call such a file, `operations`
    (bodies, results), `events` and `state` (by the prefix of its keys, in hexadecimal) by their own names; where rules
    of several versions differ, the newest first."""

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
    covered = {operation.partition(".")[0] for operation in table["operations"]}
    for name in plugins.names():
        if name not in covered:
            for section, rows in _application_shapes(name).items():
                table[section] |= rows
    return Shapes(**table)


def _application_shapes(name: str) -> dict[str, Mapping[str, Any]]:
    from consilium.cli.inspect.shape_builder import ShapeBuilder

    found = ShapeBuilder(prefix=f"{name}.")
    try:
        for contract in plugins.versions(name):
            found.add_contract(contract)
    except TypeError as error:
        raise Refused("application.broken", f"{name}: {error}") from None
    return {
        "operations": found.operations,
        "events": found.events,
        "state": found.state,
        "tags": found.tags,
        "types": found.types(),
    }
