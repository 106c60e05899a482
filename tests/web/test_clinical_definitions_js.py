"""The portal's clinical layer against HL7's R4 definitions: every resource type, modifier element and status."""

import json
import random
import re

import pytest

from tests.support.clinical_vectors import load
from tests.support.fhir_generator import ODD, PRIMITIVES, RESOURCES, TYPES, bound_codes, generate, members
from tests.web.clinical_charts import build, chart, texts

MODIFIERS = load("modifiers")
SLIPS = re.compile(r"\bundefined\b|\bnull\b|NaN|\[object|Invalid Date|#digits")
ASSUMED = {"active", "final", "completed", "complete", "finished", "current", "available", "confirmed"}
ASSUMED |= {"booked", "fulfilled", "actual"}
"""The only statuses that may go without a warning."""


def strings(value):
    """Yield every string of the output that a page may show."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from () if key in ("record", "omitted", "omittedText") else strings(member)
    elif isinstance(value, list):
        for item in value:
            yield from strings(item)
    elif isinstance(value, str):
        yield value


@pytest.mark.parametrize(("is_valid", "locale"), [(True, "en-US"), (False, "de-AT")])
def test_generated_resources_of_every_type_are_described(run_node, is_valid, locale):
    rng = random.Random(1)
    clinical = [
        name for name in RESOURCES if re.match("Medication|Allergy|Condition|Observation|Patient", name)
    ]
    resources = [generate(name, rng, 0, is_valid=is_valid) for name in RESOURCES * 3 + clinical * 20]
    resources += [] if is_valid else [*ODD, {"resourceType": 7}, {"resourceType": "constructor"}]
    [built] = build(run_node, chart(*resources, locale=locale))
    assert len(RESOURCES) == 146
    assert all(entry["title"] and entry["typeLabel"] for entry in built["entries"])
    assert [text for text in strings(built) if SLIPS.search(text)] == []


def variants(type_name, path):
    """Yield each value of the element at a path, and an object that has only that element."""
    head, _, rest = path.partition(".")
    for name, choice, definition in members(type_name):
        if definition is not TYPES[type_name]["elements"][head]:
            continue
        if rest:
            values = list(variants(choice, rest))
        elif codes := bound_codes(definition):
            values = [(code, code if choice == "code" else {"coding": [{"code": code}]}) for code in codes]
        elif choice == "CodeableConcept":
            values = [(text, {"text": text}) for text in ("first", "second")]
        else:
            values = [
                (None, value) for value in PRIMITIVES.get(choice) or [generate(choice, random.Random(1), 0)]
            ]
        yield from ((code, {name: value if definition[2] == 1 else [value]}) for code, value in values)


def test_every_value_of_every_modifier_element_is_shown(run_node):
    cases = [
        (type_name, path, code, {"resourceType": type_name} | elements)
        for type_name, paths in MODIFIERS.items()
        for path in paths
        for code, elements in variants(type_name, path)
    ]
    resources = [resource for *_, resource in cases]
    english, german = build(run_node, chart(*resources), chart(*resources, locale="de"))
    seen = {}
    for (type_name, path, code, resource), entry, translated in zip(
        cases, english["entries"], german["entries"], strict=True
    ):
        if path.partition(".")[0] in entry["omitted"]:
            # The modifier qualifies an element that is not shown at all, and the entry says so.
            assert "." in path, resource
            continue
        shown = json.dumps(
            [entry["title"], entry["status"], entry["warnings"], entry["facts"], entry["omitted"]]
        )
        assert seen.setdefault((type_name, path, shown), resource) == resource or entry["incomplete"]
        if code and re.fullmatch(r"status|\w+Status|actuality", path):
            assert entry["status"]["code"] == code
            assert entry["voided"] == (code == "entered-in-error")
            assert entry["negated"] == (code in ("refuted", "not-done", "not-taken", "potential"))
            assert code in ASSUMED or entry["status"]["text"] in texts(entry["warnings"]), resource
            assert code == "test" or translated["status"]["text"] != entry["status"]["text"], resource
        if resource.get("doNotPerform"):
            assert (entry["negated"], entry["warnings"][0]["severity"]) == (True, "critical")
        if resource.get("active") is False or resource.get("isSubpotent") or code in ("proposal", "option"):
            assert "status" in [warning["code"] for warning in entry["warnings"]], resource
    assert len(seen) > 500


def test_a_modifier_extension_at_any_depth_is_a_warning(run_node):
    modifier = {"modifierExtension": [{"url": "https://example.org/not"}]}
    placements = [modifier, {"implicitRules": "https://example.org/not"}, {"a": [{"b": modifier}]}]
    resources = [{"resourceType": name} | elements for name in RESOURCES for elements in placements]
    for entry in build(run_node, chart(*resources))[0]["entries"]:
        assert entry["incomplete"]
        assert any("https://example.org/not" in text for text in texts(entry["warnings"]))


def test_every_element_of_a_dosage_is_shown_or_reported(run_node):
    def paths(type_name):
        for name, definition in TYPES[type_name]["elements"].items():
            if definition[0][0] in ("Timing", "Timing.repeat", "Dosage.doseAndRate"):
                yield from (f"{name}.{path}" for path in paths(definition[0][0]))
            else:
                yield name

    # These only qualify another element, and the shared vectors test them in combination.
    qualifiers = ("sequence", "doseAndRate.type", "timing.repeat.durationUnit")
    cases = [
        (path, *variant)
        for path in paths("Dosage")
        if path not in qualifiers
        for variant in variants("Dosage", path)
    ]
    cases = [
        case
        for case in cases
        if case[2] not in ({"asNeededBoolean": False}, {"timing": {"repeat": {"offset": 0}}})
    ]
    statement = {"resourceType": "MedicationStatement", "medicationCodeableConcept": {"text": "A"}}
    [built] = build(run_node, chart(*(statement | {"dosage": [dosage]} for *_, dosage in cases)))
    for (path, _, dosage), entry in zip(cases, built["entries"], strict=True):
        assert entry["value"], dosage
        assert not (entry["incomplete"] and path.endswith(("when", "dayOfWeek"))), dosage
