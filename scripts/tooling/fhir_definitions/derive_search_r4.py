#!/usr/bin/env python3
"""Derive the search parameter definitions of FHIR R4 (4.0.1) from HL7's definitions (public domain, CC0).

    scripts/tooling/fhir_definitions/derive_search_r4.py DEFINITIONS_DIR

DEFINITIONS_DIR is the folder `package` of HL7's own npm package `hl7.fhir.r4.examples` 4.0.1, of which it reads
SearchParameter-*.json, CompartmentDefinition-patient.json and StructureDefinition-*.json. Run it by hand: the R4
definitions are final. It writes `parameters_r4.json` and `summaries_r4.json` in gateway/protocols/search/, and beside
their tests `hl7_parameters.json`, which has HL7's words for the same parameters.

Each parameter has an expression of FHIRPath. HL7 needs few forms of it here, so it is compiled to paths through JSON,
and no text is evaluated where a search runs. An expression of another form ends the script.

The shape of the parameters: `{type: {name: {"type": ..., "paths": {path: data type}, "targets": [...], "components":
[...]}}}`. A path is names of members with dots between: `telecom[system=email]` takes those whose `system` is
`email`, and `deceased!` is true where there is such an element that is not false. `targets` are the types that a
reference may lead to, where not all that the element allows count. `components` are the parts of a composite, with
paths from where its own path ends, or from the resource if they begin with `/`.

The summaries are `{type: [element, ...]}`: what HL7 marks as the summary of a type.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from typing import Any

from consilium.formats.fhir import definitions

PROJECT = Path(__file__).resolve().parents[3]
OUTPUT = PROJECT / "src" / "consilium" / "gateway" / "protocols" / "search"
COMMON = "Resource"
REFERENCED_TYPES = (
    "Device",
    "Endpoint",
    "HealthcareService",
    "Location",
    "Medication",
    "Organization",
    "Practitioner",
    "PractitionerRole",
    "Substance",
    "Task",
)
"""The searchable resource types outside HL7's Patient compartment: shared types that are served with the charts that
refer to them, and Task, which HL7 left out.
"""

TESTS = PROJECT / "tests" / "unit" / "gateway" / "protocols" / "search"
EXAMPLES = re.compile(r"/example|-extensions-|-genetic-")
"""Matches HL7's example and extension search parameters, whose elements exist only in a profile."""

NOT_SERVED = ("_content", "_filter", "_query", "_text", "near", "phonetic")
"""Parameters that have no expression or need more than a comparison: full text, named queries, distance and phonetics.
"""

COMPARED = {
    "date": {"Period", "Timing", "date", "dateTime", "instant", "string"},
    "number": {"Range", "decimal", "integer"},
    "quantity": {"Age", "Duration", "Money", "Quantity", "Range"},
    "reference": {"Reference", "canonical"},
    "string": {"Address", "HumanName", "markdown", "string"},
    "token": {"CodeableConcept", "Coding", "ContactPoint", "Identifier", "boolean", "code", "id", "string"},
    "uri": {"canonical", "uri", "url"},
}
"""The data types that each parameter type compares.

A value of another type, such as an age in a date search, does not match.
"""

SWAPPED = "http://hl7.org/fhir/SearchParameter/DocumentReference-relationship"
"""A composite parameter whose two component expressions are swapped in HL7's definition."""

_FORM = re.compile(r"(?P<path>%?\w+(?:\.[a-z]\w*)*)(?:\.ofType\((?P<type>\w+)\))?(?P<rest>(?:\.\w+)*)")
_AS = re.compile(r" as (\w+)|\.as\((\w+)\)")
_CONDITION = re.compile(r"\.where\((?P<member>\w+)='(?P<value>[\w-]+)'\)$")
_TARGET = re.compile(r"\.where\(resolve\(\) is (?P<target>\w+)\)$")
_EXISTS = re.compile(r"\w+\.(?P<member>\w+)\.exists\(\) and \w+\.(?P=member) != false")

Paths = dict[str, str]


def main(folder: Path) -> None:
    """Write the three generated search definition files."""
    compartment = _read(folder / "CompartmentDefinition-patient.json")
    types = {resource["code"] for resource in compartment["resource"] if resource.get("param")} | {
        "Patient",
        *REFERENCED_TYPES,
    }
    rows = [
        row
        for row in map(_read, sorted(folder.glob("SearchParameter-*.json")))
        if {COMMON, *types} & set(row.get("base", ())) and row["code"] not in NOT_SERVED
        if not EXAMPLES.search(row["url"])
    ]
    _write(OUTPUT / "parameters_r4.json", _parameters(types, rows))
    _write(OUTPUT / "summaries_r4.json", {name: _summary(folder, name) for name in types})
    copied_fields = ("base", "code", "component", "expression", "type")
    hl7_definitions = {row["url"]: {name: row[name] for name in copied_fields if name in row} for row in rows}
    _write(TESTS / "hl7_parameters.json", hl7_definitions)


def _read(path: Path) -> Any:
    return json.loads(path.read_text(encoding="utf-8"))


def _write(path: Path, value: Any) -> None:
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    path.write_text(text + "\n", encoding="utf-8")


def _summary(folder: Path, resource_type: str) -> list[str]:
    elements = _read(folder / f"StructureDefinition-{resource_type}.json")["snapshot"]["element"]
    paths = [element["path"].partition(".")[2] for element in elements if element.get("isSummary")]
    return [path for path in paths if path]


def _parameters(types: set[str], search_parameters: list[dict[str, Any]]) -> dict[str, Any]:
    parameters_by_url = {search_parameter["url"]: search_parameter for search_parameter in search_parameters}
    table: dict[str, dict[str, Any]] = {name: {} for name in sorted({COMMON, *types})}
    for search_parameter in search_parameters:
        for base in search_parameter["base"]:
            if base in table and search_parameter["code"] not in NOT_SERVED:
                table[base][search_parameter["code"]] = _parameter(search_parameter, base, parameters_by_url)
    return table


def _parameter(
    search_parameter: dict[str, Any], resource_type: str, parameters_by_url: dict[str, Any]
) -> dict[str, Any]:
    alternatives = [part.strip() for part in search_parameter["expression"].split(" | ")]
    base_expressions = [part for part in alternatives if re.match(rf"\(*{resource_type}\b", part)]
    paths: Paths = {}
    targets = set()
    for part in base_expressions:
        target = _TARGET.search(part)
        if target:
            targets.add(target["target"])
        paths |= _compile(_TARGET.sub("", part), resource_type)
    if not paths:
        raise ValueError(f"{search_parameter['url']} has no expression for {resource_type}")
    parameter: dict[str, Any] = {"type": search_parameter["type"], "paths": paths}
    if targets:
        parameter["targets"] = sorted(targets)
    if search_parameter["type"] == "composite":
        expressions = [component["expression"] for component in search_parameter["component"]]
        if search_parameter["url"] == SWAPPED:
            expressions.reverse()
        parameter["components"] = [
            _comparable_only(
                {
                    "type": parameters_by_url[component["definition"]]["type"],
                    "paths": _component(expression, resource_type, paths),
                }
            )
            for component, expression in zip(search_parameter["component"], expressions, strict=True)
        ]
        return parameter
    return _comparable_only(parameter)


def _comparable_only(parameter: dict[str, Any]) -> dict[str, Any]:
    """Keep only the paths whose data types the parameter compares."""
    comparable_types = COMPARED[parameter["type"]]
    paths = {
        path: data_type for path, data_type in parameter["paths"].items() if data_type in comparable_types
    }
    if not paths:
        raise ValueError(f"no path has a comparable type in the search parameter {parameter}")
    return parameter | {"paths": paths}


def _component(expression: str, base: str, parent_paths: Paths) -> Paths:
    """Return the JSON paths of one component of a composite search parameter."""
    paths: Paths = {}
    for part in expression.split(" | "):
        if part.startswith("%resource."):
            resource_paths = _compile(part.replace("%resource", base), base)
            paths |= {f"/{path}": data_type for path, data_type in resource_paths.items()}
        else:
            for data_type in parent_paths.values():
                paths |= _compile(f"{data_type.rpartition('.')[2]}.{part}", data_type)
    return paths


def _compile(expression: str, base: str) -> Paths:
    """Compile a FHIRPath expression into JSON paths, each with its data type. The expression starts at `base`."""
    expression = _AS.sub(r".ofType(\1\2)", expression)
    exists = _EXISTS.fullmatch(expression)
    if exists:
        return {f"{exists['member']}!": "boolean"}
    condition = _CONDITION.search(expression)
    match = _FORM.fullmatch(re.sub(r"^\((.*\))\)", r"\1", _CONDITION.sub("", expression)))
    if match is None:
        raise ValueError(f"unsupported FHIRPath expression: {expression}")
    _, *members = match["path"].split(".")
    paths = {"": base}
    for position, member in enumerate(members):
        chosen_type = match["type"] if position == len(members) - 1 else None
        paths = _step(paths, member, chosen_type)
    for member in match["rest"].split(".")[1:]:
        paths = _step(paths, member, None)
    if condition:
        return {
            f"{path}[{condition['member']}={condition['value']}]": data_type
            for path, data_type in paths.items()
        }
    return paths


def _step(paths: Paths, member: str, chosen_type: str | None) -> Paths:
    """Extend the paths by one member. A choice element yields each of its types, or only the chosen one."""
    extended_paths: Paths = {}
    for path, data_type in paths.items():
        members = definitions.types()[data_type].members
        for name, element in members.items():
            if element.name in (member, f"{member}[x]") and (
                chosen_type is None or element.type.lower() == chosen_type.lower()
            ):
                extended_paths[f"{path}.{name}".removeprefix(".")] = element.type
    if not extended_paths:
        raise ValueError(f"no element {member} exists in the FHIR types {sorted(set(paths.values()))}")
    return extended_paths


if __name__ == "__main__":
    main(Path(sys.argv[1]))
