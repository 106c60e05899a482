"""Two patients who differ only in records that the asker may not read have the same chart, byte for byte."""

from __future__ import annotations

import json

from hypothesis import given, strategies as st

from consilium.client.crypto.envelope import HeaderFields, SignedHeader
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.corrections import newest_lines
from consilium.gateway.shared.charts.assembly import AssembledChart, assemble_chart
from consilium.gateway.shared.charts.records import _chart_records
from tests.unit.gateway.endpoints import CHAIN, CLINIC, DECISION, HOSPITAL, PATIENT, record_id

KINDS = ("Patient", "Condition", "Observation")

record = st.tuples(st.sampled_from(KINDS), st.booleans(), st.integers(0, 3))
"""Its type, whether it is hidden, and how many of its kind before it it corrects the last of; 0: none."""


def read(lines: list[RecordLine], payloads: dict[bytes, tuple[str, bytes]]) -> AssembledChart:
    """The chart of who may read what has a payload."""
    opened = []
    for line in lines:
        if line.record in payloads:
            kind, raw = payloads[line.record]
            fields = HeaderFields(kind, "", "application/fhir+json")
            header = SignedHeader(fields, len(raw), bytes(32), bytes(64))
            opened.append((Opened(line.record, raw, header), DECISION))
    standing = {one.record for one in newest_lines(lines, lines)}
    return assemble_chart(CHAIN, PATIENT, CLINIC, _chart_records(lines, standing, opened))


@given(st.lists(record, max_size=12))
def test_a_hidden_record_leaves_no_trace(made: list[tuple[str, bool, int]]) -> None:
    later: dict[bytes, bytes] = {}
    last: dict[tuple[str, bool], bytes] = {}
    payloads, hidden = {}, set()
    for number, (kind, is_hidden, corrects) in enumerate(made):
        identifier = record_id(number)
        before = last.get((kind, is_hidden))
        if corrects and before is not None:
            later[before] = identifier
        last[kind, is_hidden] = identifier
        if is_hidden:
            hidden.add(identifier)
        else:
            raw = {"resourceType": kind, "id": str(number % 3), "subject": {"reference": "Patient/0"}}
            payloads[identifier] = (kind, json.dumps(raw).encode())
    lines = [
        RecordLine(
            record_id(number), bytes(16), record_id("bundle", number), 0, 1, HOSPITAL, 1_000 + number, b"", True,
            later=later.get(record_id(number)),
        )
        for number in range(len(made))
    ]  # fmt: skip
    with_hidden = read(lines, payloads)
    without = read([one for one in lines if one.record not in hidden], payloads)
    assert [one.body for one in with_hidden.entries] == [one.body for one in without.entries]
    assert {place: [one.body for one in found] for place, found in with_hidden.older.items()} == {
        place: [one.body for one in found] for place, found in without.older.items()
    }
