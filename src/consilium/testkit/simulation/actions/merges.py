"""A hospital merges two different patients by mistake, and undoes the merge. Nobody may read more in between."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Final, Self

from consilium.gateway.gate.ledger_limits import FRESH_MS
from consilium.testkit.simulation.actions.inputs import _register_number
from consilium.testkit.simulation.actions.people import chart_readers, hospitals
from consilium.testkit.simulation.declarations import DRAINED, ONLY_ALLOWED, Action, Violation, pick, require
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.4
PAGE_RECORDS: Final = 500


class MergeCounts(dict[str, int]):
    """The number of merges that each hospital has made, which is also the number of its last merge."""


async def _read_chart(world: World, reader: str, account: str) -> bytes:
    """Return a whole chart. The address changes with each merge, because a gateway refuses what looks like polling."""
    page_size = PAGE_RECORDS - world.state(MergeCounts)[world.person(reader).institution]
    path = f"/fhir/Patient/{world.identity(account).hex()}/$everything?_count={page_size}"
    return (await world.http(reader).get(path)).body


async def _read_separated(world: World, reader: str, account: str, other_account: str) -> None:
    """Check that a chart has its own records again, and none of the other account."""
    chart = await _read_chart(world, reader, account)
    world.expect(DRAINED, reader, world.model.chart(account), chart, "the chart after an undo")
    if markers_in(chart) & {item.marker for item in world.model.chart(other_account)}:
        raise Violation(ONLY_ALLOWED, f"{account}'s chart still has records of {other_account}")


async def _read_merged(world: World, reader: str, accounts: tuple[str, str]) -> None:
    """Read both accounts. The world checks every response against the consents of each record's own account."""
    model = world.model
    items = [item for account in accounts for item in model.chart(account)]
    parties = (reader, world.person(reader).institution)
    has_block = any(block.patient in accounts and block.grantee in parties for block in model.blocks.values())
    is_blocked = any(model.is_blocked(account, reader) for account in accounts)
    for account in accounts:
        chart = await _read_chart(world, reader, account)
        if is_blocked and markers_in(chart):
            raise Violation(ONLY_ALLOWED, f"{reader} read {account}, although a merged account blocks them")
        if not has_block and any(model.owes(reader, item) for item in model.chart(account)):
            world.expect(DRAINED, reader, items, chart, "the merged chart")


class MergeAndUndo(Action, frozen=True):
    """{hospital} merges {retired} into {survivor}, its staff read both charts, and it undoes the merge."""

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
        accounts = (self.survivor, self.retired)
        require(not world.network.faults and self.hospital in world.members)
        require(all(map(world.model.is_active, accounts)))
        for account in accounts:
            await world.once(_register_number, self.hospital, account)
        institution, counts = world.institution(self.hospital), world.state(MergeCounts)
        survivor_id, retired_id = (world.identity(account).hex() for account in accounts)
        options = ("--patient", survivor_id, "--duplicate", retired_id, "--reason", "They look alike")
        await institution.command("merges", "create", *options)
        counts[self.hospital] = counts.get(self.hospital, 0) + 1
        readers = [name for name in chart_readers(world) if world.person(name).institution == self.hospital]
        try:
            await asyncio.sleep(FRESH_MS / 1_000)  # A gateway learns of a command's merge at its next lookup.
            for reader in filter(world.model.is_active, readers):
                await _read_merged(world, reader, accounts)
        finally:
            await institution.command("merges", "undo", str(counts[self.hospital]), "--reason", "They differ")
        for reader in filter(world.model.is_active, readers):
            await _read_separated(world, reader, self.survivor, self.retired)
            await _read_separated(world, reader, self.retired, self.survivor)
