"""A few records are listed from the state exactly as the whole chart is listed from the events."""

from __future__ import annotations

from dataclasses import replace

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import corrections
from consilium.contracts.kernel.classes import SUBSTANCE_USE
from consilium.gateway.charts.listing import lines_of
from consilium.testkit.memory.network import network
from tests.unit.gateway.charts.cache_fixtures import record


async def test_any_version_lists_all_versions_and_nothing_else() -> None:
    async with network() as care:
        first, second, other = [await record(care, care.petra) for _ in range(3)]
        third = await record(care, care.petra, of_class=SUBSTANCE_USE)
        await corrections.correct(care.north, {second: first, third: second})
        await care.catch_up()
        patient = care.petra.identity
        expected = {
            replace(line, transaction=b"")
            for line in await records_of(care.rpc, patient)
            if line.record != other
        }
        for version in (first, second, third):
            assert set(await lines_of(care.rpc, patient, [version])) == expected
        assert await lines_of(care.rpc, patient, [first, bytes(16)]) is None
        assert await lines_of(care.rpc, bytes(16), [first]) is None
