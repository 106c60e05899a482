"""Each attempt to deliver events to a webhook is audited."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest

from consilium.gateway.protocols.audit.events import activity_events
from tests.unit.gateway.endpoints import CLINIC, PATIENT
from tests.unit.gateway.protocols.subscriptions.desk import desk


@pytest.mark.integration
async def test_failed_and_successful_deliveries_are_audited(database, monkeypatch) -> None:
    activities = asyncio.Queue()
    async with desk(database, monkeypatch) as one, asyncio.timeout(60):
        one.parts._sender._audit = SimpleNamespace(record=activities.put)
        await one.until(await one.subscribe(), "active")
        one.hook.answers = [500]
        await one.happens(one.record(1))
        failed, delivered = await activities.get(), await activities.get()
    assert (failed.outcome, delivered.outcome) == ("8", "0")
    assert (delivered.patients, delivered.records) == ([PATIENT], [one.record(1).record])
    (event,) = activity_events(delivered, CLINIC, 0)
    assert (event["type"]["display"], event["agent"][0]["network"]) == ("Export", {"address": "127.0.0.1"})
    assert "/hook" not in json.dumps(event)
