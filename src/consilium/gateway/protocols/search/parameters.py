"""The FHIR R4 search parameters and the elements that each one covers.

`scripts/tooling/fhir_definitions/derive_search_r4.py` derives `parameters_r4.json` from HL7's definitions
and documents its format.
`us_core_parameters` and `ihe_parameters` add those of US Core and IHE.
"""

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
from consilium.gateway.protocols.search import ihe_parameters, us_core_parameters

COMMON: Final = "Resource"
_STEP: Final = re.compile(r"(?P<name>\w+)(?:\[(?P<member>\w+)=(?P<value>[^\]]+)\])?(?P<exists>!)?")


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a path. `only` filters by a child's value, and `exists` tests for an element that is not false."""

    name: str
    only: tuple[str, str] | None = None
    exists: bool = False


@dataclass(frozen=True, slots=True)
class Path:
    """A path to elements of one data type, starting at the resource or at the root of a composite parameter.

    `systems` are the code systems that the element's binding implies.
    """

    steps: tuple[Step, ...]
    data_type: str
    from_resource: bool = False
    systems: tuple[str, ...] = ()

    def elements(self, value: Any) -> Iterator[Any]:
        """Yield the elements at this path."""
        return _walk(value, self.steps)


@dataclass(frozen=True, slots=True)
class Parameter:
    """A search parameter of a resource type.

    `targets`, if not empty, restricts the reference types that match. `leads_to` lists the possible target types,
    and `components` are the parts of a composite. `definition` is the canonical URL of one that R4 does not define.
    """

    name: str
    type: str
    paths: tuple[Path, ...]
    targets: frozenset[str] = frozenset()
    leads_to: frozenset[str] = frozenset()
    components: tuple[Parameter, ...] = ()
    definition: str = ""


def parameters(resource_type: str) -> Mapping[str, Parameter]:
    """Return a type's search parameters by name, including the common ones."""
    table = _table()
    return table.get(resource_type, table[COMMON])


def types() -> tuple[str, ...]:
    """Return the resource types that define their own search parameters."""
    return tuple(name for name in _table() if name != COMMON)


def _walk(value: Any, steps: tuple[Step, ...]) -> Iterator[Any]:
    if not steps:
        yield value
        return
    step, remaining_steps = steps[0], steps[1:]
    if step.exists:
        names = (name for name in value if name.startswith(step.name))
        yield any(value[name] is not False for name in names)
        return
    children = value.get(step.name)
    for child in children if isinstance(children, list) else (children,):
        if child is not None and (step.only is None or child.get(step.only[0]) == step.only[1]):
            yield from _walk(child, remaining_steps)


@cache
def _table() -> Mapping[str, Mapping[str, Parameter]]:
    rows = json.loads((files(__package__) / "parameters_r4.json").read_text(encoding="utf-8"))
    for resource_type, extra_rows in (*us_core_parameters.ROWS.items(), *ihe_parameters.ROWS.items()):
        rows[resource_type] |= extra_rows
    return MappingProxyType(
        {
            resource_type: MappingProxyType(
                {
                    name: _parameter(name, row, resource_type)
                    for name, row in sorted((rows[COMMON] | rows[resource_type]).items())
                }
            )
            for resource_type in rows
        }
    )


def _parameter(name: str, row: Mapping[str, Any], resource_type: str) -> Parameter:
    paths = tuple(_path(path, data_type, resource_type) for path, data_type in row["paths"].items())
    targets = frozenset(row.get("targets", ()))
    return Parameter(
        name,
        row["type"],
        paths,
        targets,
        targets or _target_types(paths, resource_type),
        tuple(_parameter(name, component_row, resource_type) for component_row in row.get("components", ())),
        row.get("definition", ""),
    )


def _path(path_text: str, data_type: str, resource_type: str) -> Path:
    steps = tuple(
        Step(
            match["name"],
            (match["member"], match["value"]) if match["member"] else None,
            bool(match["exists"]),
        )
        for match in _STEP.finditer(path_text)
    )
    element = _element(steps, resource_type) if data_type == "code" else None
    systems = () if element is None or element.binding is None else tuple(sorted(element.binding.by_system))
    return Path(steps, data_type, path_text.startswith("/"), systems)


def _target_types(paths: Iterable[Path], resource_type: str) -> frozenset[str]:
    target_types: set[str] = set()
    for path in paths:
        if path.data_type == "Reference":
            element = _element(path.steps, resource_type)
            target_types |= set() if element is None else element.targets or definitions.resource_types()
    return frozenset(target_types)


def _element(steps: tuple[Step, ...], type_name: str) -> definitions.ElementDefinition | None:
    """Return the definition of the element at a path, or None if the path is relative to a composite."""
    for step in steps:
        element = definitions.types()[type_name].members.get(step.name)
        if element is None:
            return None
        type_name = element.type
        if step is steps[-1]:
            return element
    return None
