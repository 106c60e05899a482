"""Fixtures and sample data that `test_committer.py` shares with other test modules."""

from __future__ import annotations

from consilium.client.rpc.local_access_log import READING_VERSION, OwnReading
from consilium.contracts.access import readings
from consilium.contracts.network import rules
from consilium.ledger import codec
from consilium.ledger.merkle import merkle_root
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import Operation
from consilium.node.custody.local_reads.committer import ReadBacklog, ReadingsCommitter
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.storage.kv import MemoryKV
from consilium.testkit.contracts import DORA, PETRA, SOUTH, Actor, ContractHarness, some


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
            read_service=self,  # type: ignore[arg-type]
            tip_ms=lambda: self.world.time_ms,
            state=lambda: self.world.state,
            submitter=self,
            clock_ms=lambda: self.clock_ms,
            on_backlog=self.seen.append,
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
