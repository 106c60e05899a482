#!/usr/bin/env python3
"""Derive formats/fhir/fhir_r4.json from HL7's FHIR R4 (4.0.1) definitions (public domain, CC0).

    scripts/tooling/fhir_definitions/derive_fhir_r4.py DEFINITIONS_DIR > src/consilium/formats/fhir/fhir_r4.json

DEFINITIONS_DIR holds the unpacked `definitions.json.zip` of https://hl7.org/fhir/R4/downloads.html, of which it reads
profiles-types.json, profiles-resources.json, valuesets.json, v3-codesystems.json and v2-tables.json. Run it by hand:
the R4 definitions are final. What comes out are facts only: names of types and elements, cardinalities, targets of
references, and the codes of those required bindings that can be listed (mime types, currencies and units cannot).

The shape: `types[name] = {"base": name|null, "kind": "resource"|"complex"|"backbone", "abstract": bool, "elements":
{element: [[type, ...], min, max, value set|null, [target, ...]]}}`, where max 0 stands for "*", a type that is the
path of a backbone element is its own entry, and an element that ends with `[x]` is a choice of types.
`value_sets[name] = {system: [code, ...]}`.

The file was made from the copy of the definitions in the npm package `@medplum/definitions` 5.2.13, not from HL7's own
archive. What that copy has beyond R4 was taken out first: elements of Binary, DeviceDefinition, EvidenceVariable,
HealthcareService, Meta, ObservationDefinition and ResearchStudy; targets of references in AuditEvent, MeasureReport and
ResearchStudy; the binding of DetectedIssue.status. `EvidenceVariable.characteristic` was completed from the npm package
`fhir` 4.12.0. The additions were found by comparison with that package and with the R4B models.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

FHIR_TYPE = "http://hl7.org/fhir/StructureDefinition/structuredefinition-fhir-type"
PROFILE = "http://hl7.org/fhir/StructureDefinition/"
VALUE_SET = "http://hl7.org/fhir/ValueSet/"
VERSION = "4.0.1"


def _resources(folder: Path, *names: str) -> list[dict[str, Any]]:
    return [
        entry["resource"]
        for name in names
        for entry in json.loads((folder / name).read_text(encoding="utf-8"))["entry"]
    ]


def _codes(concepts: list[dict[str, Any]]) -> list[str]:
    codes: list[str] = []
    for concept in concepts:
        codes.append(concept["code"])
        codes.extend(_codes(concept.get("concept", [])))
    return codes


def _value_set(
    url: str, sets_by_url: dict[str, Any], systems_by_url: dict[str, Any]
) -> dict[str, list[str]] | None:
    """Return a value set's codes by system, or None if the definitions do not list them all."""
    codes_by_system: dict[str, list[str]] = {}
    compose = sets_by_url.get(url, {}).get("compose")
    if compose is None or "exclude" in compose:
        return None
    for include in compose["include"]:
        if "filter" in include or "system" not in include:
            return None
        concepts = include.get("concept") or systems_by_url.get(include["system"], {}).get("concept")
        if not concepts:
            return None
        codes_by_system.setdefault(include["system"], []).extend(_codes(concepts))
    return {system: sorted(set(codes)) for system, codes in sorted(codes_by_system.items())}


def _type_codes(element: dict[str, Any]) -> list[str]:
    if "contentReference" in element:
        return [element["contentReference"].removeprefix("#")]
    codes = []
    for element_type in element["type"]:
        code = element_type["code"]
        if code.startswith("http://hl7.org/fhirpath/"):
            type_urls = [
                extension["valueUrl"]
                for extension in element_type.get("extension", [])
                if extension["url"] == FHIR_TYPE
            ]
            code = "id" if element["path"] == "Resource.id" else type_urls[0]
        codes.append(element["path"] if code in ("BackboneElement", "Element") else code)
    return codes


def derive(folder: Path) -> dict[str, Any]:
    sets_by_url = {
        resource["url"]: resource
        for resource in _resources(folder, "valuesets.json")
        if resource["resourceType"] == "ValueSet"
    }
    systems_by_url = {
        resource["url"]: resource
        for resource in _resources(folder, "valuesets.json", "v3-codesystems.json", "v2-tables.json")
        if resource["resourceType"] == "CodeSystem"
    }
    types: dict[str, Any] = {}
    value_sets: dict[str, Any] = {}
    for definition in _resources(folder, "profiles-types.json", "profiles-resources.json"):
        if (
            definition["resourceType"] != "StructureDefinition"
            or definition.get("derivation") == "constraint"
        ):
            continue
        if definition["kind"] not in ("resource", "complex-type") or definition["fhirVersion"] != VERSION:
            continue
        for element in definition["snapshot"]["element"]:
            owner, _, name = element["path"].rpartition(".")
            if not owner:
                base = definition.get("baseDefinition", "").removeprefix(PROFILE) or None
                kind = "resource" if definition["kind"] == "resource" else "complex"
                type_definition = {
                    "base": base,
                    "kind": kind,
                    "abstract": definition["abstract"],
                    "elements": {},
                }
                types[element["path"]] = type_definition
                continue
            codes = _type_codes(element)
            if codes == [element["path"]]:
                base = element["type"][0]["code"]
                type_definition = {"base": base, "kind": "backbone", "abstract": False, "elements": {}}
                types[element["path"]] = type_definition
            if element["base"]["path"] != element["path"]:
                continue  # An inherited element is listed under the type that defines it.
            value_set_name = None
            if element.get("binding", {}).get("strength") == "required":
                url = element["binding"]["valueSet"].split("|")[0]
                codes_by_system = _value_set(url, sets_by_url, systems_by_url)
                if codes_by_system is not None:
                    value_set_name = url.removeprefix(VALUE_SET)
                    value_sets[value_set_name] = codes_by_system
            targets = sorted(
                {
                    target.removeprefix(PROFILE)
                    for element_type in element.get("type", [])
                    if element_type["code"] == "Reference"
                    for target in element_type.get("targetProfile", [])
                }
            )
            maximum = 0 if element["max"] == "*" else int(element["max"])
            types[owner]["elements"][name] = [codes, element["min"], maximum, value_set_name, targets]
    return {"version": VERSION, "types": types, "value_sets": dict(sorted(value_sets.items()))}


def main() -> None:
    table = derive(Path(sys.argv[1]))
    for part in ("types", "value_sets"):  # One entry per line keeps diffs readable.
        rows = [
            f"{json.dumps(name)}:{json.dumps(definition, separators=(',', ':'))}"
            for name, definition in sorted(table[part].items())
        ]
        table[part] = ",\n".join(rows)
    sys.stdout.write(
        f'{{"version":"{VERSION}",\n"types":{{\n{table["types"]}\n}},\n"value_sets":{{\n{table["value_sets"]}\n}}}}\n'
    )


if __name__ == "__main__":
    main()
