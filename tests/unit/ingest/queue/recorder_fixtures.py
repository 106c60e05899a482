"""Fixtures and sample data that `test_recorder.py` shares with other test modules."""

from __future__ import annotations

import asyncio

import pytest

from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.pipeline import background_recording
from tests.unit.ingest.queue.pipeline_fixtures import Ended


async def cut_off(opened, monkeypatch, where=None):
    """Record until the process ends: before the first transaction leaves, once it has, or when all is recorded."""

    def end(*_, **__):
        raise Ended

    with monkeypatch.context() as patch:
        async with opened(records=False) as hospital:
            if where == "arrived":
                patch.setattr(Inbox, "finish_parts", end)
            elif where:
                hospital.care.rpc.fail[where] = [Ended()]
            async with background_recording(hospital.road) as recording, asyncio.timeout(60):
                with pytest.raises(BaseExceptionGroup) as ended:
                    await recording
            assert all(isinstance(one, Ended) for one in ended.value.exceptions)
            await hospital.care.tick()
