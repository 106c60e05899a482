"""Every reading is committed to once, in its order, whatever happens to the node and the network meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from hypothesis import given, settings, strategies as st

from consilium.client.rpc.local_access_log import COMMITTED_WITHIN_MS, READING_VERSION, OwnReading
from consilium.contracts.access import readings
from consilium.contracts.network import rules
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.merkle import merkle_root
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import Operation
from consilium.node.custody.local_reads.committer import GATHER_MS, ReadBacklog, ReadingsCommitter
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.storage.kv import MemoryKV
from consilium.testkit.contracts import DORA, PAUL, PETRA, SOUTH, Actor, ContractHarness, some


def with_rules(world: ContractHarness) -> ContractHarness:
    """Shared version 3 is in force from the beginning."""
    overlay = Overlay(world.state)
    rules.SWITCHES.put(overlay, rules.Switches([rules.Switched(rules.SHARED, 3, 0, True)], []))
    world.state.apply(overlay.changes())
    return world


class Hospital:
    """South's node: its log, its clock, and a network that may not answer."""

    def __init__(self, world: ContractHarness | None = None) -> None:
        self.world = world or with_rules(ContractHarness())
        self.store = MemoryKV()
        self.clock_ms = self.world.time_ms
        self.reach = "whole"
        self.seen: list[ReadBacklog] = []
        self.start()

    def start(self) -> None:
        """As a node starts: of what was, only the disk is left."""
        self.log = OwnReadingLog(self.store, SOUTH.id, readings.log_of(self.world.state, SOUTH.id))
        self.committer = ReadingsCommitter(
            desk=self,  # type: ignore[arg-type]
            tip_ms=lambda: self.world.time_ms,
            state=lambda: self.world.state,
            submitter=self,
            clock_ms=lambda: self.clock_ms,
            counted=self.seen.append,
        )

    @property
    def institution(self) -> bytes:
        return SOUTH.id

    async def submit(self, operation: Operation) -> str:
        if self.reach == "cut off":
            return "rpc.timeout"
        leaf = self.world.leaf(SOUTH, codec.decode(operation.body, readings.CommitReadings, 4_096))
        return "rpc.timeout" if self.reach == "answers are lost" else leaf.code

    def read(self, patient: Actor = PETRA) -> bytes:
        entry = OwnReading(
            version=READING_VERSION,
            institution=SOUTH.id,
            sequence=0,
            previous=bytes(32),
            patient=patient.id,
            number=0,
            reader=DORA.id,
            reader_key=DORA.key.public,
            purpose="TREAT",
            records=[some("record")],
            read_ms=self.clock_ms,
            ephemeral=bytes(32),
            signature=bytes(64),
            salt=some(f"salt/{self.log.count}", 32),
        )
        committed = readings.log_of(self.world.state, SOUTH.id)
        return self.log.write(entry, SOUTH.key, committed).entry.hash

    def committed(self) -> list[bytes]:
        """The hashes of the lines that the ledger has a commitment to; each root is compared."""
        found: list[bytes] = []
        known = readings.log_of(self.world.state, SOUTH.id)
        for number in range(1, known.batches + 1):
            batch = readings.BATCHES.get(self.world.state, SOUTH.id, readings.batch_bytes(number))
            assert batch is not None
            assert batch.first == len(found) + 1
            hashes = [self.log.line(one).entry.hash for one in range(batch.first, batch.first + batch.count)]
            assert merkle_root(hashes) == batch.root
            found += hashes
        assert len(found) == known.lines
        return found


STEPS = ["read", "read of another", "look", "wait", "restart", "back", "cut off", "answers are lost", "whole"]


@settings(max_examples=60, deadline=None)
@given(st.lists(st.sampled_from(STEPS), max_size=40))
def test_nothing_is_lost_and_nothing_committed_twice(steps: Sequence[str]) -> None:
    hospital = Hospital()
    twin: list[bytes] = []
    for step in steps:
        if step.startswith("read"):
            twin.append(hospital.read(PETRA if step == "read" else PAUL))
        elif step == "look":
            asyncio.run(hospital.committer.look())
        elif step == "wait":
            hospital.clock_ms += GATHER_MS
        elif step == "back":
            hospital.clock_ms -= GATHER_MS // 2
        elif step == "restart":
            hospital.start()
        else:
            hospital.reach = step
        assert hospital.log.damage == ""
        done = hospital.committed()
        assert done == twin[: len(done)]
    hospital.reach = "whole"
    hospital.clock_ms += 10 * GATHER_MS
    asyncio.run(hospital.committer.look())
    assert hospital.committed() == twin
    assert hospital.committer.status()["uncommitted"] == 0


async def test_a_reading_waits_for_others_and_is_overdue_after_an_hour() -> None:
    hospital = Hospital()
    hospital.read()
    await hospital.committer.look()
    assert hospital.committer.status()["uncommitted"] == 1
    hospital.reach = "cut off"
    hospital.clock_ms += COMMITTED_WITHIN_MS
    await hospital.committer.look()
    assert not hospital.seen[-1].is_overdue
    hospital.clock_ms += 1
    await hospital.committer.look()
    assert hospital.seen[-1].is_overdue
    assert hospital.committer.status()["overdue"]
    hospital.reach = "whole"
    await hospital.committer.look()
    assert not hospital.committer.status()["overdue"]


async def test_in_a_network_without_the_rules_the_log_waits_and_says_so() -> None:
    """A network of the first release, until it agrees on others."""
    hospital = Hospital(ContractHarness(registry=Registry(SHARED[1])))
    hospital.read()
    hospital.clock_ms += GATHER_MS
    await hospital.committer.look()
    assert hospital.committer.status()["waits_for_rules"]
    assert hospital.committed() == []


def test_a_log_that_came_back_from_an_older_backup_goes_on_where_the_ledger_is() -> None:
    hospital = Hospital()
    for _ in range(3):
        hospital.read()
    older = list(hospital.store.iterate(b""))
    hospital.read()
    hospital.clock_ms += GATHER_MS
    asyncio.run(hospital.committer.look())
    hospital.store = MemoryKV()
    hospital.store.write(older, sync=True)
    hospital.start()
    hospital.read()
    hospital.clock_ms += GATHER_MS
    asyncio.run(hospital.committer.look())
    assert readings.log_of(hospital.world.state, SOUTH.id).lines == 5
    hospital.log.check(lambda sequence: sequence == 4)
    assert (hospital.log.damage, hospital.log.missing) == ("", 1)
