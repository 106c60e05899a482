"""After any sequence of messages without a correction, the chart still has every allergy, final result and death that
it once had.
"""

from __future__ import annotations

import json
import random
import re

import pytest

from consilium.ledger.errors import Refused
from tests.unit.ingest.correction_cases import MemoryChart, adt, iam, potassium
from tests.unit.ingest.sources import hl7

pytestmark = pytest.mark.integration

SEEDS = [0, pytest.param(1, marks=pytest.mark.soak)]
ALLERGENS = [
    "7980^Penicillin G^RXNORM",
    "99999^Latex^L",
    "99999^Peanut^L",
    "^Egg",
    "UTO^Unable to obtain^L",
    "^NKDA",
    "",
]
CORRECTION_FIELDS = {"OBR": (25, "CMX"), "OBX": (11, "CDWX"), "IAM": (6, "UD"), "PID": (30, "N")}
"""The field of each segment that can make a message a correction, and its values that do."""


def protected_facts(chart):
    """Return the chart's allergens, final values and death, each with what identifies it to a reader."""
    facts = set()
    for resource in chart.resources():
        code = resource.get("code", {})
        name = json.dumps([coding.get("code") for coding in code.get("coding", [])][:1] or code.get("text"))
        if resource["resourceType"] == "AllergyIntolerance":
            if not re.match(r"nkd?a|no known|none", code.get("text", ""), re.IGNORECASE):
                facts.add(("allergy", name, code.get("text", "").casefold()))
        elif resource["resourceType"] == "Observation" and resource.get("status") == "final":
            values = {key: value for key, value in resource.items() if key.startswith("value")}
            values = json.loads(json.dumps(values), parse_int=float)  # 45 and 45.0 are one value.
            facts |= {("result", name, json.dumps(values, sort_keys=True))} if values else set()
        elif resource.get("deceasedBoolean") or "deceasedDateTime" in resource:
            facts.add(("death",))
    return facts


def check_sequence(files):
    """Import the files in turn, and return the number of facts that the chart has in the end."""
    chart, known_facts = MemoryChart(), set()
    for position, file in enumerate(files):
        try:
            chart.add(file)
        except Refused:
            continue
        facts = protected_facts(chart)
        assert known_facts <= facts, (position, known_facts - facts, file[:2_000])
        known_facts = facts
    return len(known_facts)


def generated_message(chance):
    hour, value = chance.randrange(6), chance.choice((4.1, 5.5, 6.9))
    allergies = [f"AL1|1|DA|{allergen}" for allergen in chance.sample(ALLERGENS, chance.randrange(3))]
    return chance.choice(
        [
            adt(hour, *allergies, event=chance.choice(("A01", "A04", "A08"))),
            adt(hour, death=chance.choice(("", "", "|Y", "20260309", "20260309|Y"))),
            iam(
                hour,
                chance.choice(("Latex", "Peanut", "Kiwi")),
                chance.choice(("A", "")),
                chance.choice(("", "7")),
            ),
            potassium(hour, value, chance.choice("FFP"), chance.choice(("|", "P1|", "P1|F1", "|F1"))),
            potassium(hour, value, day=chance.choice(("20260310", "202603100600", ""))),
            hl7("ADT^A08", hour, f"PV1|1|I{'|' * 17}V1", f"OBX|1|NM|29463-7^Weight^LN||{value}|kg|||||F"),
        ]
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_generated_messages_lose_nothing(seed):
    chance = random.Random(seed)
    for _ in range(25):
        files = [
            "".join(generated_message(chance) for _ in range(chance.choice((1, 1, 3)))) for _ in range(10)
        ]
        check_sequence(files)


def without_corrections(message, chance):
    """Give a third-party message one patient and sender, vary its numeric results, and remove every correction."""
    segments = []
    for line in re.split(r"[\r\n]+", message.replace('""', "").lstrip("\ufeff")):
        fields = line.split("|")
        fields += [""] * (31 - len(fields))
        position, codes = CORRECTION_FIELDS.get(fields[0], (0, ""))
        if position and fields[position][:1] in tuple(codes):
            fields[position] = ""
        if fields[0] == "MSH":
            fields[2:4] = "WARD", "ELM"
        elif fields[0] == "PID":
            fields[2:9] = "", "A-100-77^^^ELM^MR", "", "Gale^Nora", "", "19810412", "F"
        elif fields[0] == "OBX" and fields[2] == "NM" and chance.random() < 0.5:
            fields[5] = str(chance.randrange(100))
        if fields[0] != "AL1" or chance.random() < 0.7:
            segments.append("|".join(fields).rstrip("|"))
    return "\r".join(segments) + "\r"


@pytest.mark.parametrize("seed", SEEDS)
def test_the_public_hl7_messages_lose_nothing(test_data, seed):
    chance = random.Random(seed)
    messages = [path.read_text("utf-8", "replace") for path in sorted((test_data / "hl7v2").glob("*.hl7"))]
    messages = [
        message
        for message in messages
        if re.search(r"[\r\n](AL1|IAM|OBX)\|", message) and "^A23" not in message
    ]
    sequence = chance.sample(messages * 2, 2 * len(messages))
    assert check_sequence([without_corrections(message, chance) for message in sequence]) > 50


@pytest.mark.parametrize("seed", SEEDS)
def test_the_public_documents_lose_nothing(test_data, seed):
    chance = random.Random(seed)
    paths = [path for path in sorted((test_data / "ccda").glob("*.xml")) if path.stat().st_size < 150_000]
    fact_count = 0
    for path in chance.sample(paths, 6):
        first = re.sub(
            rb"<versionNumber [^>]*>|(?s:<relatedDocument.*?</relatedDocument>)", b"", path.read_bytes()
        )
        # A later export has the same entry IDs, with other values.
        second = re.sub(
            rb'(<value [^>]*?value=")[0-9.]+"',
            lambda match: b'%s%d"' % (match[1], chance.randrange(99)),
            first,
        )
        fact_count += check_sequence([first, second])
    assert fact_count > 10
