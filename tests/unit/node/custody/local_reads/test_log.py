"""The log of readings names the first line that somebody changed."""

from __future__ import annotations

import msgspec
import pytest

from consilium.client.rpc.local_access_log import OwnReading
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.custody.local_reads import log as local_log
from consilium.storage import schema
from consilium.testkit.contracts import PAUL, PETRA
from tests.unit.node.custody.local_reads.committer_fixtures import Hospital


def filled() -> Hospital:
    hospital = Hospital()
    for patient in (PETRA, PAUL, PETRA, PETRA):
        hospital.read(patient)
    return hospital


def nowhere(sequence: int) -> bool:
    return False


def test_entries_are_numbered_globally_and_for_each_patient() -> None:
    log = filled().log
    assert [(one.entry.sequence, one.entry.number) for one in log.entries_about(PETRA.id, 0, 10)] == [
        (1, 1),
        (3, 2),
        (4, 3),
    ]
    assert [one.entry.number for one in log.entries_about(PETRA.id, 1, 1)] == [2]
    log.check(nowhere)
    assert (log.damage, log.missing) == ("", 0)


@pytest.mark.parametrize("sequence", [1, 2, 4])
def test_a_modified_entry_is_reported_and_stops_further_reads(sequence: int) -> None:
    hospital = filled()
    key = schema.reading_key(sequence)
    raw = hospital.store.get(key)
    assert raw is not None
    for place in range(0, len(raw), 11):
        hospital.store.write([(key, raw[:place] + bytes([raw[place] ^ 1]) + raw[place + 1 :])], sync=True)
        hospital.start()
        assert f"entry {sequence}" in hospital.log.damage
        with pytest.raises(Refused, match=r"readings\.bad_log"):
            hospital.read()
    hospital.store.write([(key, raw)], sync=True)
    hospital.start()
    assert hospital.log.damage == ""


def test_an_entry_from_a_newer_release_is_reported_as_newer() -> None:
    hospital = filled()
    key = schema.reading_key(4)
    value = msgspec.msgpack.decode(hospital.store.get(key) or b"")
    value[0][0] = 3
    for entry in (value[0], [*value[0], "more"]):
        hospital.store.write([(key, codec.encode([entry, *value[1:]]))], sync=True)
        hospital.log.check(nowhere)
        hospital.start()
        assert "entry 4" in hospital.log.damage
    assert "a newer program wrote it" in hospital.log.damage


def test_a_removed_entry_is_reported() -> None:
    hospital = filled()
    hospital.store.write([(schema.reading_key(2), None)], sync=True)
    hospital.log.check(nowhere)
    assert hospital.log.damage == "entry 2 is missing"
    hospital.start()
    assert hospital.log.damage == "entry 2 is missing"


def test_log_pages_start_at_the_given_time_despite_out_of_order_timestamps(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(local_log, "PAGE_ENTRIES", 2)
    hospital, minute_ms = Hospital(), 60_000
    start_ms = hospital.clock_ms
    for minutes in (0, 20, 40, 61, 57, 62, 80, 90):
        hospital.clock_ms = start_ms + minutes * minute_ms
        hospital.read()
    found: list[int] = []
    after: int | None = 0
    while after is not None:
        page = hospital.log.page(start_ms + 60 * minute_ms, after)
        found += [codec.decode(one, OwnReading, len(one)).sequence for one in page.entries]
        after = page.next
    assert found == [4, 6, 7, 8]
    assert Hospital().log.page(0, 0).entries == []
