"""A request opens the charts of a person's other accounts."""

import asyncio
from unittest.mock import AsyncMock, Mock

from consilium.client.rpc.quorum import FRESH_S, Quorum, outage_since_ms
from consilium.gateway.shared.charts import merged
from consilium.gateway.shared.core.requester import FhirRequester


async def test_another_account_does_not_wait_for_an_outage_that_began_during_the_request(monkeypatch):
    async def open_account(reader, account):
        outages[account] = outage_since_ms()

    outages, status = {}, {}
    monkeypatch.setattr(merged, "other_accounts", AsyncMock(return_value=[b"first", b"second"]))
    gate = Mock(hidden_patients=AsyncMock(return_value=set()))
    async with Quorum(AsyncMock(return_value=status)).without_waiting():
        status["outage_since_ms"] = 1_000
        await asyncio.sleep(2 * FRESH_S)
        await merged.open_other_accounts(gate, FhirRequester(Mock()), b"first", open_account)
    assert outages == {b"second": 1_000}
