"""HL7's search parameters of R4, and the elements that each compares.

`parameters_r4.json` holds them; `scripts/derive_search_r4.py` derives it from HL7's definitions and documents its
shape."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from types import MappingProxyType
from typing import Any, Final

from consilium.formats.fhir import definitions

COMMON: Final = "Resource"
_STEP: Final = re.compile(r"(?P<name>\w+)(?:\[(?P<member>\w+)=(?P<value>[^\]]+)\])?(?P<exists>!)?")


@dataclass(frozen=True, slots=True)
class Step:
    """One member further. `only` is a member and the value that it must have; `exists` asks whether there is an element
    that is not false."""

    name: str
    only: tuple[str, str] | None = None
    exists: bool = False


@dataclass(frozen=True, slots=True)
class Path:
    """A way through JSON to elements of one type, from the resource or from where a composite is. `systems` are those
    that codes there have without saying so."""

    steps: tuple[Step, ...]
    data_type: str
    from_resource: bool = False
    systems: tuple[str, ...] = ()

    def elements(self, value: Any) -> Iterator[Any]:
        """What stands there, one by one."""
        return _walk(value, self.steps)


@dataclass(frozen=True, slots=True)
class Parameter:
    """What a name means for a type of resource. `targets` limits which types of references count, empty where all do,
    and `leads_to` are those that they may lead to. `components` are the parts of a composite."""

    name: str
    type: str
    paths: tuple[Path, ...]
    targets: frozenset[str] = frozenset()
    leads_to: frozenset[str] = frozenset()
    components: tuple[Parameter, ...] = ()


def parameters(resource_type: str) -> Mapping[str, Parameter]:
    """Those of a type by name, with those that all types have."""
    table = _table()
    return table.get(resource_type, table[COMMON])


def types() -> tuple[str, ...]:
    """The types that have parameters of their own."""
    return tuple(name for name in _table() if name != COMMON)


def _walk(value: Any, steps: tuple[Step, ...]) -> Iterator[Any]:
    if not steps:
        yield value
        return
    step, further = steps[0], steps[1:]
    if step.exists:
        names = (name for name in value if name.startswith(step.name))
        yield any(value[name] is not False for name in names)
        return
    found = value.get(step.name)
    for one in found if isinstance(found, list) else (found,):
        if one is not None and (step.only is None or one.get(step.only[0]) == step.only[1]):
            yield from _walk(one, further)


@cache
def _table() -> Mapping[str, Mapping[str, Parameter]]:
    rows = json.loads((files(__package__) / "parameters_r4.json").read_text(encoding="utf-8"))
    return MappingProxyType(
        {
            kind: MappingProxyType(
                {
                    name: _parameter(name, row, kind)
                    for name, row in sorted((rows[COMMON] | rows[kind]).items())
                }
            )
            for kind in rows
        }
    )


def _parameter(name: str, row: Mapping[str, Any], kind: str) -> Parameter:
    paths = tuple(_path(path, data_type, kind) for path, data_type in row["paths"].items())
    targets = frozenset(row.get("targets", ()))
    return Parameter(
        name,
        row["type"],
        paths,
        targets,
        targets or _leads_to(paths, kind),
        tuple(_parameter(name, one, kind) for one in row.get("components", ())),
    )


def _path(written: str, data_type: str, kind: str) -> Path:
    steps = tuple(
        Step(
            found["name"],
            (found["member"], found["value"]) if found["member"] else None,
            bool(found["exists"]),
        )
        for found in _STEP.finditer(written)
    )
    element = _element(steps, kind) if data_type == "code" else None
    systems = () if element is None or element.binding is None else tuple(sorted(element.binding.by_system))
    return Path(steps, data_type, written.startswith("/"), systems)


def _leads_to(paths: Iterable[Path], kind: str) -> frozenset[str]:
    found: set[str] = set()
    for path in paths:
        if path.data_type == "Reference":
            element = _element(path.steps, kind)
            found |= set() if element is None else element.targets or definitions.resource_types()
    return frozenset(found)


def _element(steps: tuple[Step, ...], kind: str) -> definitions.ElementDefinition | None:
    """What HL7 defines where a path from a resource ends; None for one from within a composite."""
    for step in steps:
        element = definitions.types()[kind].members.get(step.name)
        if element is None:
            return None
        kind = element.type
        if step is steps[-1]:
            return element
    return None
