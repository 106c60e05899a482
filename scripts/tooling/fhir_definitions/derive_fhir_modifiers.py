#!/usr/bin/env python3
"""List the modifier elements of FHIR R4 (4.0.1) from HL7's definitions (public domain, CC0).

    scripts/tooling/fhir_definitions/derive_fhir_modifiers.py DEFINITIONS_DIR > tests/vectors/clinical/modifiers.json

DEFINITIONS_DIR is the folder `package` of HL7's npm package `hl7.fhir.r4.examples` 4.0.1. The output maps each resource
type to the paths of its modifier elements, except `implicitRules` and `modifierExtension`, which every type has.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path


def modifiers(folder: Path) -> dict[str, list[str]]:
    """Return the paths of the modifier elements of each resource type."""
    paths_by_type = {}
    for path in sorted(folder.glob("StructureDefinition-*.json")):
        definition = json.loads(path.read_text("utf-8"))
        if definition["kind"] == "resource" and definition.get("derivation") == "specialization":
            paths_by_type[definition["id"]] = [
                element["path"].partition(".")[2]
                for element in definition["snapshot"]["element"]
                if element.get("isModifier")
                and not element["path"].endswith((".implicitRules", ".modifierExtension"))
            ]
    return {name: paths for name, paths in paths_by_type.items() if paths}


if __name__ == "__main__":
    lines = (
        f"{json.dumps(name)}: {json.dumps(paths)}" for name, paths in modifiers(Path(sys.argv[1])).items()
    )
    print("{\n" + ",\n".join(lines) + "\n}")
