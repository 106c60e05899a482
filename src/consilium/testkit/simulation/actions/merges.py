"""A hospital merges two different patients by mistake, and later undoes the merge. Nobody may read more in between."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Final, Self

from consilium.gateway.shared.gate.ledger_limits import FRESH_MS
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.inputs import register_number
from consilium.testkit.simulation.actions.people import chart_readers, hospitals
from consilium.testkit.simulation.declarations import DRAINED, ONLY_ALLOWED, Action, Violation, pick, require
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import Merge
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.4
PAGE_RECORDS: Final = 500


async def _read_chart(world: World, reader: str, account: str) -> bytes:
    """Return a whole chart."""
    path = f"/fhir/Patient/{world.identity(account).hex()}/$everything?_count={PAGE_RECORDS}"
    return (await get_from_chart(world, reader, account, path)).body


async def _read_separated(world: World, reader: str, account: str, other_account: str) -> None:
    """Check that a chart has its own records again, and none of the other account unless a link remains."""
    chart = await _read_chart(world, reader, account)
    world.expect(DRAINED, reader, world.model.chart(account), chart, "the chart after an undo")
    if other_account in world.model.other_accounts(account, world.person(reader).institution):
        return
    if markers_in(chart) & {item.marker for item in world.model.chart(other_account)}:
        raise Violation(ONLY_ALLOWED, f"{account}'s chart still has records of {other_account}")


async def _read_merged(world: World, reader: str, accounts: tuple[str, str]) -> None:
    """Read both accounts. The world checks every response against the consents of each record's own account."""
    model = world.model
    items = [item for account in accounts for item in model.chart(account)]
    is_blocked = any(model.is_blocked(account, reader) for account in accounts)
    for account in accounts:
        chart = await _read_chart(world, reader, account)
        # A blocked clinician still sees their own record until it is on the ledger.
        queued_markers = {
            item.marker
            for item in model.items.values()
            if item.writer == reader and item.stored.holds is None
        }
        if is_blocked and markers_in(chart) - queued_markers:
            raise Violation(ONLY_ALLOWED, f"{reader} read {account}, although a merged account blocks them")
        if any(model.owes(reader, item) for item in model.chart(account)):
            world.expect(DRAINED, reader, items, chart, "the merged chart")


async def _readers_after_command(world: World, hospital: str) -> list[str]:
    """Wait until the hospital's gateway has looked up the merges again, and return the staff who can read charts."""
    await asyncio.sleep(FRESH_MS / 1_000)
    readers = [name for name in chart_readers(world) if world.person(name).institution == hospital]
    # A person who has resigned has no role, and cannot log in.
    return [name for name in readers if world.model.is_active(name) and world.person(name).roles]


class MergePatients(Action, frozen=True):
    """{hospital} merges {retired} into {survivor}, and its staff read both charts."""

    is_interruptible = False
    hospital: str
    survivor: str
    retired: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        survivor = pick(rng, world.model.patients)
        retired = pick(rng, [name for name in world.model.patients if name != survivor])
        return cls(pick(rng, hospitals(world)), survivor, retired)

    async def run(self, world: World) -> None:
        model, accounts = world.model, (self.survivor, self.retired)
        require(not world.network.faults and self.hospital in world.members)
        require(all(map(model.is_active, accounts)))
        merges = [merge for merge in model.merges if merge.hospital == self.hospital]
        require(all(merge.is_undone or merge.retired not in accounts for merge in merges))
        for account in accounts:
            await world.once(register_number, self.hospital, account)
        survivor_id, retired_id = (world.identity(account).hex() for account in accounts)
        options = ("--patient", survivor_id, "--duplicate", retired_id, "--reason", "They look alike")
        model.merges.append(Merge(self.hospital, len(merges) + 1, *accounts))
        await world.institution(self.hospital).command("merges", "create", *options)
        for reader in await _readers_after_command(world, self.hospital):
            await _read_merged(world, reader, accounts)


class UndoMerge(Action, frozen=True):
    """{hospital} undoes the merge that retired {retired}, and its staff read both charts."""

    is_interruptible = False
    hospital: str
    retired: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        merge = pick(rng, [merge for merge in world.model.merges if not merge.is_undone])
        return cls(merge.hospital, merge.retired)

    async def run(self, world: World) -> None:
        require(not world.network.faults and self.hospital in world.members)
        merges = [merge for merge in world.model.merges if merge.hospital == self.hospital]
        merge = require(
            next((merge for merge in merges if merge.retired == self.retired and not merge.is_undone), None)
        )
        require(all(map(world.model.is_active, (merge.survivor, merge.retired))))
        institution = world.institution(self.hospital)
        await institution.command("merges", "undo", str(merge.number), "--reason", "They differ")
        merge.is_undone = True
        for reader in await _readers_after_command(world, self.hospital):
            await _read_separated(world, reader, merge.survivor, merge.retired)
            await _read_separated(world, reader, merge.retired, merge.survivor)
