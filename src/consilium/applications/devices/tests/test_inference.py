"""What the chain tells of patients at home: an honest attempt to learn more than it is meant to tell.

Two wards have the same institution, gateway and staff, and other patients. In one nobody measures, in the other sixty
people do all day. Whoever reads the chain must not tell them apart, as long as nobody has to look.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consilium.applications.devices import contract
from consilium.applications.devices.database import minutes
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.entries import Came
from consilium.applications.devices.tests.home import DAY_MS, MINUTE_MS, bind, reading
from consilium.ledger import codec
from consilium.testkit.contracts import APP, SOUTH, START_MS, ContractHarness, some

NOW_MS = START_MS // DAY_MS * DAY_MS + DAY_MS
PATIENTS, MINUTES = 60, 20


async def lived(path: Path, *, measure: bool) -> tuple[list[bytes], ContractHarness]:
    """What a gateway tells the ledger within some minutes, and the ledger afterwards."""
    world, told = ContractHarness().populate(), []
    world.time_ms = NOW_MS
    async with DeviceDatabase(path) as book:
        owner = await book.owner(SOUTH.id)
        if measure:
            for number in range(PATIENTS):
                await bind(book, some(f"patient {number}"), device=f"device {number:04}")

        def begin(file: Any) -> None:
            minutes.begin(file, APP.id, owner.secret, NOW_MS // MINUTE_MS)

        await book.change(begin)
        for minute in range(1, MINUTES + 1):
            at_ms = NOW_MS + minute * MINUTE_MS
            if measure:
                came = [
                    reading(minute, at_ms - 1, device=f"device {number:04}")
                    for number in range(minute % PATIENTS)
                ]
                await book.take(came, at_ms - 1)
            (sealed,) = await book.change(
                lambda file, at_ms=at_ms: minutes.pending_batches(
                    file, APP.id, owner.secret, at_ms // MINUTE_MS
                )
            )
            world.time_ms = at_ms
            world.ok(APP, sealed.body)
            await book.change(lambda file, place=sealed.position: minutes.mark_anchored(file, APP.id, place))
            told.append(codec.encode(sealed.body))
    return told, world


async def test_anchors_do_not_reveal_whether_any_readings_arrived(tmp_path: Path) -> None:
    busy, world = await lived(tmp_path / "busy", measure=True)
    quiet, other = await lived(tmp_path / "quiet", measure=False)
    assert [len(one) for one in busy] == [len(one) for one in quiet]
    roots = [codec.decode(one, contract.Anchor, 1_024).root for one in (*busy, *quiet)]
    assert len(set(roots)) == len(roots)  # an empty minute looks like none before it
    known, unknown = (contract.GATEWAYS.get(each.state, APP.id) for each in (world, other))
    assert known is not None
    assert unknown is not None
    assert (known.last, known.missing, known.count) == (unknown.last, unknown.missing, unknown.count)


async def test_no_patient_or_device_identifier_is_written_to_the_ledger(tmp_path: Path) -> None:
    told, world = await lived(tmp_path / "busy", measure=True)
    chain = b"".join((*told, *world.state.values.keys(), *world.state.values.values()))
    for number in range(PATIENTS):
        assert some(f"patient {number}") not in chain
        assert f"device {number:04}".encode() not in chain


def test_a_root_cannot_be_recomputed_without_the_entrys_salt() -> None:
    """Whoever knows device, time and value, and tries all values, finds nothing without the entry's salt."""
    secret, guessed = some("secret", 32), some("guessed", 32)
    came = codec.encode(Came(reading(1, NOW_MS, 97)))
    root = entries.root_of(entries.leaves(secret, 1, 1, [entries.leaf_of(came, secret[:16])]))
    assert root != entries.root_of(entries.leaves(secret, 1, 1, [entries.leaf_of(came, guessed[:16])]))
