"""A reading is proved to somebody who has the genesis document alone, and a changed one is not."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from consilium.applications.devices.database import assignments
from consilium.applications.devices.model.entries import Bound, Came
from consilium.applications.devices.tests.home import MINUTE_MS, Home, home
from consilium.applications.devices.workflows import proofs
from consilium.applications.devices.workflows.proofs import Proof
from consilium.ledger import codec
from consilium.ledger.errors import Refused


async def measured(at: Home) -> None:
    for number in range(1, 6):
        await at.measure(number, 90 + number)
        await at.pass_time(MINUTE_MS)
        await at.gateway.tick()
    await at.care.tick()


async def test_a_reading_is_proved_offline(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        await measured(at)
        entry = await at.book.ask(lambda file: assignments.entry_of(file, "D1", None, 2))
        raw = await proofs.prove(at.care.north, at.book, at.owner, entry)
        genesis, north = at.care.harness.genesis, at.care.north.identity
        bound = await proofs.prove(at.care.north, at.book, at.owner, 1)
    found = proofs.verify(raw, genesis)
    assert isinstance(found.entry, Came)
    assert (str(found.entry.reading.values[0].number), found.gateway) == ("92", north)
    assert found.anchored_ms >= found.last_minute * MINUTE_MS
    assert isinstance(proofs.verify(bound, genesis).entry, Bound)  # who had it is fixed as well

    proof = codec.decode(raw, Proof, proofs.PROOF_BYTES_MAX)
    reading = found.entry.reading
    better = Came(replace(reading, values=(replace(reading.values[0], number=reading.values[0].number + 1),)))  # type: ignore[operator]
    shown = replace(proof.shown, entry=codec.encode(better))
    for changed in (
        replace(proof, shown=shown),
        replace(proof, first=proof.first - 1),
        replace(proof, root=bytes(32)),
        replace(proof, path=replace(proof.path, index=0)),
        replace(proof, gateway=bytes(16)),
    ):
        with pytest.raises(Refused, match="not_proved"):
            proofs.verify(codec.encode(changed), genesis)

    for other, why in (
        (b"", "empty"),
        (b'{"device": "D1"}\n', "a text"),
        ("Uhrzeit;Blutdruck\n".encode("utf-16"), "a text"),
        (proof.receipt, "a receipt"),
        (raw[:-1], "the file is truncated"),
        (raw + b"\0", "in another format"),
        (b"\x89PNG\r\n\x1a\n\0", "in another format"),
        (b"\x92\x05\x05", "in another format"),
    ):
        with pytest.raises(Refused, match=why) as refused:
            proofs.verify(other, genesis)
        assert refused.value.code == "devices.not_a_proof"
    with pytest.raises(Refused, match="newer_version"):
        proofs.verify(b"\x99\x02" + raw[2:] + b"\0", genesis)


async def test_a_reading_cannot_be_proved_before_its_minute_is_anchored(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        await measured(at)
        await at.measure(6)
        entry = await at.book.ask(lambda file: assignments.entry_of(file, "D1", None, 6))
        with pytest.raises(Refused, match="not_kept"):
            await proofs.prove(at.care.north, at.book, at.owner, entry)
