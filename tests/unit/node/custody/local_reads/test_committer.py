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
