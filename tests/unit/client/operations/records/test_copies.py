"""One letter, recorded by two hospitals, is recognised by who reads both, and by nobody else."""

from __future__ import annotations

import json
from typing import Any

from consilium.client.operations.records import copies, records
from consilium.client.operations.records.copies import said_in
from consilium.client.operations.records.records import Payload
from consilium.testkit.memory.network import HEADER, empty_network


def letter(**other: Any) -> bytes:
    said = {
        "resourceType": "DocumentReference",
        "id": "1",
        "meta": {"versionId": "1"},
        "text": {"status": "generated", "div": "<div>one</div>"},
        "subject": {"reference": "Patient/1", "display": "Ada"},
        "date": "2026-01-01",
        "size": 1.5,
    }
    return json.dumps({**said, **other}).encode()


def test_local_ids_do_not_affect_the_content_digest() -> None:
    elsewhere = {
        "id": "another",
        "meta": {},
        "text": {"status": "generated", "div": "<div>two</div>"},
        "subject": {"reference": "Patient/77"},
    }
    assert said_in(letter()) == said_in(letter(**elsewhere))
    for other in (
        {"date": "2026-01-02"},
        {"subject": {"identifier": {"value": "7"}}},
        {"custodian": {"reference": "Organization/1"}},
        {"text": {"status": "additional", "div": "<div>more</div>"}},
    ):
        assert said_in(letter()) != said_in(letter(**other))
    assert said_in(letter()) != said_in(letter().replace(b"1.5", b"1.50"))


def test_a_payload_that_is_not_a_resource_is_compared_unchanged() -> None:
    for raw in (b"%PDF", b"[1]", b"{}", b"[" * 100_000):
        assert said_in(raw) == said_in(bytes(raw))
        assert said_in(raw) != said_in(raw + b" ")


async def test_a_letter_recorded_by_two_hospitals_is_detected_as_a_duplicate() -> None:
    async with empty_network() as care:
        await care.admit_petra()
        made = []
        for by, raw in (
            (care.north, letter()),
            (care.north, letter(id="2")),
            (care.south, letter(id="3")),
            (care.south, letter(date="2025-01-01")),
        ):
            done = await records.import_records(by, care.petra.identity, [Payload(raw, HEADER)])
            await care.tick()
            made.append((done.records[0], said_in(raw)))
        found = await copies.copies(care.patient, dict(made))
    # What one author has twice stays two; the other hospital's is a copy of the first.
    assert found == {made[2][0]: made[0][0]}


def test_a_resource_of_any_depth_has_a_digest() -> None:
    for depth in range(1_000, 60_000, 7_000):
        assert said_in(b'{"resourceType":"Basic","a":' + b'{"a":' * depth + b"1" + b"}" * (depth + 1))
