"""Each value of a message is converted or listed as unconverted, and no value is invented."""

from __future__ import annotations

import itertools
import json
import random
from collections import Counter

import pytest

from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from tests.unit.ingest.readers.hl7v2 import oracle
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import header

CONVERTED_SHARE_MIN = 0.95
ENTRIES = {
    "OBX": ("results", 5),
    "AL1": ("allergies", 3),
    "IAM": ("allergies", 3),
    "DG1": ("problems", 3),
    "PRB": ("problems", 3),
    "RXO": ("medications", 1),
    "RXE": ("medications", 2),
    "RXD": ("medications", 2),
    "RXA": ("immunizations", 5),
}
"""The kind of each clinical segment, and the field that holds its main value."""
STRUCTURES = {
    "ADT^A01": "PV1 PV2 OBX AL1 AL1 DG1 PR1 NK1",
    "ADT^A60": "IAM NTE IAR IAM",
    "ORU^R01": "NTE PV1 ORC OBR NTE TQ1 OBX NTE OBX OBX SPM OBR OBX",
    "OUL^R22": "SPM OBX OBR ORC OBX NTE",
    "OML^O21": "ORC TQ1 TQ1 OBR NTE DG1 OBX SPM ORC OBR",
    "RDE^O11": "ORC TQ1 RXO RXR RXE NTE TQ1 TQ1 RXR RXC OBX ORC RXO RXC",
    "RDS^O13": "ORC RXE RXR RXD TQ1 RXR RXC",
    "RAS^O17": "ORC RXO RXA RXA RXR OBX",
    "VXU^V04": "ORC RXA RXR OBX NTE",
    "MDM^T02": "ORC OBR TXA OBX OBX NTE",
    "PPR^PC1": "PRB NTE",
    "SIU^S12": "SCH TQ1 NTE RGS AIS AIG AIL AIP NTE",
    "QRY^A19": "OBX AL1",
}


@pytest.fixture(autouse=True)
def unmarked(monkeypatch):
    """Compare the mappings alone. The mark adds words of its own, and `test_partly_converted` checks it."""
    monkeypatch.setattr(
        "consilium.ingest.readers.hl7v2.builder.marked", lambda resource, quotations: resource
    )
    monkeypatch.setattr("consilium.ingest.readers.hl7v2.builder.flags", lambda entries: ())


def assert_faithful(raw: bytes) -> Converted:
    found = Converted(raw)
    assert found.faults == []
    assert [
        one.faults for one in (check(Resource(one.raw, "")) for one in found.resources) if one.faults
    ] == []
    listed = [one.value for one in found.unconverted] + [
        json.dumps((one.patient, one.other)) for one in found.claims
    ]
    assert oracle.lost(raw, found.converted, listed) == []
    assert oracle.invented(raw, found.converted) == []
    return found


def test_every_value_of_the_public_samples_is_converted_or_reported(test_data):
    paths = sorted((test_data / "hl7v2").glob("*.hl7"))
    assert paths
    entries, converted = Counter(), Counter()
    for path in paths:
        raw = path.read_bytes()
        try:
            found = assert_faithful(raw)
        except AssertionError as error:
            error.add_note(path.name)
            raise
        locations = {one.location.partition(", ")[2] for one in found.unconverted}
        numbers = Counter()
        for name, *_ in oracle.segments_of(raw):
            numbers[name] += 1
            if name in ENTRIES:
                (kind, field), place = ENTRIES[name], f"{name}[{numbers[name]}]"
                entries[kind] += 1
                converted[kind] += not {place, f"{place}-{field}"} & locations
    shares = {kind: converted[kind] / count for kind, count in entries.items()}
    assert len(shares) == 5
    assert min(shares.values()) >= CONVERTED_SHARE_MIN, shares


def generated(kind: str, seed: int) -> bytes:
    """Return a message whose fields hold unique values of random types, whether or not they fit."""
    chance, serial = random.Random(f"{kind} {seed}"), itertools.count(10_001)

    def word() -> str:
        return f"w{next(serial)}x"

    def time() -> str:
        number = next(serial)
        return f"{1900 + number % 199}0{1 + number % 9}1{number % 7}1{number % 5}2{number % 9}+0100"

    def value() -> str:
        return chance.choice(
            (
                word,
                time,
                lambda: f"{next(serial)}.5",
                lambda: f"{word()} {word()}",
                lambda: f"{word()}^{word()}^LN",
                lambda: f"{next(serial)}^{word()}&{word()}",
                lambda: "^".join(chance.choice((word, time, str))() for _ in range(12)),
                lambda: f"{value()}~{value()}",
            )
        )()

    lines = [header(kind), "PID|1||4711^^^KH^MR||Miller^Ada||19580303|F"]
    density = chance.choice((0.3, 0.6, 0.9))
    for name in STRUCTURES[kind].split():
        fields = [name, *(value() if chance.random() < density else "" for _ in range(48))]
        for number in oracle.TRANSLATED.get(name, ()):
            fields[number] = ""
        if name == "OBX":
            fields[2], fields[11] = (
                chance.choice(("NM", "SN", "NR", "ST", "TX", "CWE", "DT", "DR", "ED", "RP")),
                "F",
            )
        lines.append("|".join(fields))
    return "".join(f"{one}\r" for one in lines).encode()


@pytest.mark.parametrize("kind", STRUCTURES)
def test_every_value_of_generated_messages_is_converted_or_reported(kind):
    resources = sum(len(assert_faithful(generated(kind, seed)).converted) - 1 for seed in range(12))
    assert (resources > 0) == (kind != "QRY^A19")


def test_the_completeness_check_detects_lost_and_invented_values():
    raw = f"{header('ORU^R01')}\rPID|1||4711\rOBX|1|NM|2823-3^Potassium^LN||4.1|mmol/L|||||F\r".encode()
    found = Converted(raw)
    listed = [one.value for one in found.unconverted]
    changed = json.loads(json.dumps(found.converted).replace("4.1", "6.8").replace("mmol", "meq"))
    assert oracle.lost(raw, changed, listed) == ["OBX-5: 4.1", "OBX-6: mmol/L"]
    assert len(oracle.invented(raw, changed)) == 2
