"""Every reading is committed to once, in its order, whatever happens to the node and the network meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from hypothesis import given, settings, strategies as st

from consilium.client.rpc.local_access_log import COMMITTED_WITHIN_MS
from consilium.contracts.access import readings
from consilium.contracts.registry import SHARED, Registry
from consilium.node.custody.local_reads.committer import GATHER_MS
from consilium.storage.kv import MemoryKV
from consilium.testkit.contracts import PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.node.custody.local_reads.committer_fixtures import Hospital

STEPS = ["read", "read of another", "look", "wait", "restart", "back", "cut off", "answers are lost", "whole"]


@settings(max_examples=60, deadline=None)
@given(st.lists(st.sampled_from(STEPS), max_size=40))
def test_every_log_entry_is_committed_exactly_once(steps: Sequence[str]) -> None:
    hospital = Hospital()
    twin: list[bytes] = []
    for step in steps:
        if step.startswith("read"):
            twin.append(hospital.read(PETRA if step == "read" else PAUL))
        elif step == "look":
            asyncio.run(hospital.committer.check())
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
    asyncio.run(hospital.committer.check())
    assert hospital.committed() == twin
    assert hospital.committer.status()["uncommitted"] == 0


async def test_a_local_read_waits_for_a_batch_and_is_overdue_after_an_hour() -> None:
    hospital = Hospital()
    hospital.read()
    await hospital.committer.check()
    assert hospital.committer.status()["uncommitted"] == 1
    hospital.reach = "cut off"
    hospital.clock_ms += COMMITTED_WITHIN_MS
    await hospital.committer.check()
    assert not hospital.seen[-1].is_overdue
    hospital.clock_ms += 1
    await hospital.committer.check()
    assert hospital.seen[-1].is_overdue
    assert hospital.committer.status()["overdue"]
    hospital.reach = "whole"
    await hospital.committer.check()
    assert not hospital.committer.status()["overdue"]


async def test_on_an_older_protocol_version_the_log_waits_and_the_status_reports_it() -> None:
    """A network of the first release, until it agrees on others."""
    hospital = Hospital(ContractHarness(registry=Registry(SHARED[1])))
    hospital.read()
    hospital.clock_ms += GATHER_MS
    await hospital.committer.check()
    assert hospital.committer.status()["waits_for_rules"]
    assert hospital.committed() == []


def test_a_log_restored_from_an_older_backup_continues_from_the_ledgers_position() -> None:
    hospital = Hospital()
    for _ in range(3):
        hospital.read()
    older = list(hospital.store.iterate(b""))
    hospital.read()
    hospital.clock_ms += GATHER_MS
    asyncio.run(hospital.committer.check())
    hospital.store = MemoryKV()
    hospital.store.write(older, sync=True)
    hospital.start()
    hospital.read()
    hospital.clock_ms += GATHER_MS
    asyncio.run(hospital.committer.check())
    assert readings.log_of(hospital.world.state, SOUTH.id).lines == 5
    hospital.log.check(lambda sequence: sequence == 4)
    assert (hospital.log.damage, hospital.log.missing) == ("", 1)
