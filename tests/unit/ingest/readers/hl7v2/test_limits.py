"""A message past a limit is rejected with its segment and field, and none takes more than 20 times its size."""

from __future__ import annotations

import tracemalloc
from contextlib import closing

import pytest

from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.validation.problems import Problem
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import message, result

SIZE_BYTES = 512 * 1024
SHORT_LINES = ("ab\n", "\rZZZ|")
"""Tracing the memory of each line is slow, and a smaller message of these lines reaches the same limits."""
MEMORY_FACTOR_MAX = 20
MEMORY_FREE_BYTES = 16 * 1024**2


def errors_of(raw: bytes) -> str:
    try:
        with closing(in_memory(raw)) as content:
            (document,) = Hl7v2().read(content)
            return " ".join(str(one) for one in document.items if isinstance(one, Problem))
    except Refused as refusal:
        return refusal.detail


@pytest.mark.parametrize(
    ("start", "repeated", "error"),
    [
        ("OBX|1|ST|x||", "^~", "line 1 OBX[1]-5: the field has more than 20000 repetitions"),
        ("OBX|1|ST|x||1|||", "A~", "line 1 OBX[1]-8: the field has more than 100 repetitions"),
        ("OBX|1|ST|x||", "|", "line 1 OBX[1]: the segment has more than 500 fields"),
        ("ZZZ|", "\rZZZ|", "line 1 ZZZ[9999]: the message has more than 10000 segments"),
        (
            "ZZZ|",
            "\rOBX|1|CE|x||" + "a^b~" * 99,
            "line 1 OBX[102]: the message has more than 10000 repetitions",
        ),
        ("ZZZ|", "\r", "line 1: a message has more than 250000 lines"),
        ("ZZZ|", "\rOBX|1|ED|x||" + "^a^b^A^a~" * 19_000, "line 1 OBX[1]: a message of this size may have"),
        ("OBX|1|TX|x||", "\x01", "line 1 OBX[1]: the message has more than 141"),
        ("OBX|1|CE|x||", "ab  ", ""),
        ("OBX|1|CE|x||", "^", ""),
        ("OBX|1|SN|x||", "a^", ""),
        ("OBX|1|ST|x", "&a", ""),
        ("OBX|1|TX|x||", "\\", ""),
        ("OBX|1|TX|x||", "ab\n", ""),
        ("OBX|1|ED|x||^application^pdf^Base64^", "AAAA", ""),
    ],
    ids=lambda value: value[:14],
)
def test_dense_input_takes_bounded_memory(start, repeated, error):
    Converted(result())  # This loads the FHIR definitions.
    size_bytes = SIZE_BYTES // 4 if repeated in SHORT_LINES else SIZE_BYTES
    raw = message("ORU^R01", start + repeated * (size_bytes // len(repeated))).encode()
    tracemalloc.start()
    try:
        found = errors_of(raw)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert found.startswith(error) if error else not found
    assert peak <= MEMORY_FACTOR_MAX * len(raw)


@pytest.mark.parametrize(
    ("line", "count", "error"),
    [
        ("OBX|1|NM|{}||1", 9_000, "a message of this size may have at most"),
        ("OBX|1|NM|{}^" + "a" * 34 + "||1", 4_000, "elements: send the content in several messages"),
        ("OBX|1|NM|{}-7^Hemoglobin^LN||13.2|g/dL^^UCUM|12-16|N|||F|||202405020700", 1_000, ""),
        ("OBX|{}|TX|x^Report||The lungs are clear.||||||F", 5_000, ""),
    ],
    ids=["tiny results", "small results", "real results", "lines of a report"],
)
def test_many_segments_take_bounded_memory(line, count, error):
    Converted(result())
    raw = message("ORU^R01", "OBR|1||F1|x", *map(line.format, range(count))).encode()
    tracemalloc.start()
    try:
        found = errors_of(raw)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert error in found if error else not found
    assert peak <= MEMORY_FACTOR_MAX * len(raw) + MEMORY_FREE_BYTES


def test_a_comment_copied_to_every_result_cannot_exceed_the_output_limit(monkeypatch):
    monkeypatch.setattr("consilium.ingest.readers.hl7v2.builder.OUTPUT_BYTES_MAX", 20_000)
    found = Converted(message("ORU^R01", "OBR|1||F1|x", f"NTE|1||{'a' * 1_900}", *["OBX|1|NM|x||1"] * 20))
    assert "the converted resources have more than 20000 bytes" in found.faults[0]
    assert found.values == []
