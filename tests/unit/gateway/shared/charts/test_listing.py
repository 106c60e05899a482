"""A few records are listed from the state exactly as the whole chart is listed from the events."""

from __future__ import annotations

from dataclasses import replace

from consilium.client.operations.charts import erasure
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import corrections
from consilium.contracts.kernel.classes import SUBSTANCE_USE
from consilium.gateway.shared.charts.listing import lines_of
from consilium.testkit.memory.network import later, network
from tests.unit.gateway.shared.charts.cache_fixtures import record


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


async def test_an_erased_patients_records_stay_hidden_under_a_legal_hold() -> None:
    async with network() as care:
        record_id, patient = await record(care, care.petra), care.petra.identity
        await erasure.hold(care.north, patient, "legal-obligation", not_after_ms=later(care))
        await erasure.request(care.patient, "consent-withdrawn")
        await care.catch_up()
        (line,) = await lines_of(care.rpc, patient, [record_id])
        assert (line.kept, line.visible) == (True, False)
        assert [line] == [replace(listed, transaction=b"") for listed in await records_of(care.rpc, patient)]
