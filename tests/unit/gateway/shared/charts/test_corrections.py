"""An open chart has exactly one version of a resource while a correction is committed and certified."""

from __future__ import annotations

import json

import pytest

from consilium.client.operations.charts.access import Opened
from consilium.client.operations.charts.moving import open_own
from consilium.contracts.records import records
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, observation

pytestmark = pytest.mark.integration


async def test_the_old_version_stays_until_the_new_one_can_be_opened(opened, monkeypatch):
    async def own(asker, patient, wanted) -> list[Opened]:
        """Open the certified records, as the node does for its institution's staff."""
        known = [(one, await asker.session.state(records.RECORDS, one)) for one in wanted]
        return [await open_own(asker.session, one, record) for one, record in known if record is not None]

    async def results():
        charts.mark_outdated(patient)
        chart = await charts.open(asker, patient)
        found = [one for one in chart if one.type == "Observation"]
        return [(one.id, one.version, json.loads(one.original)["valueQuantity"]["value"]) for one in found]

    monkeypatch.setattr(chart_records, "_read_own", own)
    async with opened() as hospital:
        sources, care = Sources(hospital), hospital.care
        first = (await sources.connector(NORA, observation("a", 1, 1))).records[1].hex()
        await sources.drain()
        patient, asker = sources.account(), FhirRequester(care.north)
        charts = OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms)
        assert await results() == [(first, "1", 1)]

        (second,) = (await sources.connector(observation("a", 2, 2))).records
        (bundle,) = (one.bundle for one in await sources.lines() if one.record == second)
        state = asker.session.state

        async def lagging(slot, *parts):
            return None if {second, bundle} & {*parts} else await state(slot, *parts)

        with monkeypatch.context() as patch:
            patch.setattr(asker.session, "state", lagging)
            assert await results() == [(first, "1", 1)]
            assert charts.is_behind(asker, patient)
        assert await results() == [(first, "2", 2)]
