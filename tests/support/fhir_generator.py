"""Generate FHIR resources of any type from the R4 definitions."""

import json
from pathlib import Path

DEFINITIONS = json.loads(
    (Path(__file__).parents[2] / "src/consilium/formats/fhir/fhir_r4.json").read_text("utf-8")
)
TYPES = DEFINITIONS["types"]
RESOURCES = [name for name, type_ in TYPES.items() if type_["kind"] == "resource" and not type_["abstract"]]
PRIMITIVES = {
    "boolean": [True, False],
    "date": ["2019", "2026-02", "2027-01-05"],
    "dateTime": ["2019", "2026-02-03", "2026-02-03T09:30:00.123+14:00"],
    "instant": ["2026-02-03T09:30:00Z"],
    "time": ["09:30:00"],
    "decimal": [0, 1.5, -1e-7, 1e40],
    "integer": [0, -3, 7],
    "positiveInt": [1, 4],
    "unsignedInt": [0, 30],
    "base64Binary": ["SGk="],
}
ODD = [
    None,
    7,
    "x",
    "constructor",
    True,
    [],
    [None],
    [[3]],
    {},
    {"coding": 5},
    {"value": "much"},
    {"reference": "#"},
]


def members(type_name):
    """Yield the JSON name, type and definition of each element. A choice yields each of its forms."""
    type_ = TYPES[type_name]
    for name, definition in type_["elements"].items():
        for choice in definition[0]:
            yield name.replace("[x]", choice[0].upper() + choice[1:]), choice, definition
    if type_["base"] == "Quantity":
        yield from members("Quantity")


def bound_codes(definition):
    return [code for codes in DEFINITIONS["value_sets"].get(definition[3], {}).values() for code in codes]


def generate(type_name, rng, depth, *, is_valid=True):
    """Return a value with random elements of the right types and cardinalities. An invalid one has odd values, too."""
    if type_name not in TYPES:
        return rng.choice(PRIMITIVES.get(type_name, ["text", "<b>نص</b>", "__proto__"]))
    if type_name == "Resource":
        return generate("Basic", rng, depth)
    value = {"resourceType": type_name} if type_name in RESOURCES else {}
    chosen = {}
    for name, choice, definition in rng.sample(all_members := list(members(type_name)), len(all_members)):
        if (definition[1] or rng.random() < 0.9 - 0.25 * depth) and chosen.setdefault(
            id(definition), name
        ) == name:
            item = generate(choice, rng, depth + 1, is_valid=is_valid)
            if codes := bound_codes(definition):
                item = rng.choice(codes) if choice == "code" else {"coding": [{"code": rng.choice(codes)}]}
            value[name] = item if definition[2] == 1 else [item]
            if not is_valid and rng.random() < 0.2:
                value[name] = rng.choice(ODD)
    return value
