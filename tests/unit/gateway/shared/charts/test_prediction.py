"""A prediction does not mistake a record that awaits certification for a forbidden one."""

import asyncio

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import records
from consilium.contracts.records.records import RECORDS
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.network import HEADER, network


async def test_a_record_that_only_events_show_is_readable():
    async with network() as care:
        rpc, patient = care.lagging_rpc, care.petra.identity
        await records.import_records(care.north, patient, [records.Payload(b"sodium", HEADER)])
        while not (lines := await records_of(rpc, patient)):  # noqa: ASYNC110 - the lagging node has no signal
            await asyncio.sleep(0.001)
        record_id = lines[0].record
        assert await rpc.states([RECORDS.key(record_id)]) == [None]
        author = FhirRequester(care.session(care.north.wallet, rpc))
        assert await LedgerAccessPredictor(rpc).readable(author, [record_id, bytes(16)]) == {record_id}
