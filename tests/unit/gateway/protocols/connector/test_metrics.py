"""The connector's `/metrics`."""

from types import SimpleNamespace

import aiohttp
import pytest
from prometheus_client.parser import text_string_to_metric_families

from consilium.gateway.protocols.connector.metrics import serving_metrics
from consilium.gateway.protocols.connector.status import StatusWriter
from consilium.gateway.protocols.connector.submission import SubmissionStats
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from consilium.ingest.review.items import Finding
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import Reservation


@pytest.mark.integration
async def test_the_metrics_reflect_the_status_report(database):
    ReviewQueue(database).hold(Finding(b"1", "merge", "lab", "A40", "none", b""))
    stats = SubmissionStats()
    status = StatusWriter(
        SimpleNamespace(save_status=lambda *_: None), "https://ehr.example/fhir", stats, round_ms=1
    )

    async def scrape():
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}/metrics") as response:
            families = text_string_to_metric_families(await response.text())
        return {
            next(iter(one.labels.values()))
            if one.labels.keys() & {"outcome", "kind"}
            else one.name: one.value
            for family in families
            for one in family.samples
        }

    with Reservation(1) as held:
        port = held.ports[0]
        held.yield_to_nodes()
        async with serving_metrics("127.0.0.1", port, status.report, BacklogMetrics(database)):
            status.record_retry(Refused("rpc.timeout"), 1)
            failing = await scrape()
            stats.imported_count = 3
            status.record_cycle({"Flag": Refused("rpc.timeout")})
            recovered = await scrape()
    assert (failing["merge"], failing["not-recorded"], failing["consilium_pending_writes_stuck"]) == (1, 0, 0)
    age, skipped = "consilium_connector_sync_age_seconds", "consilium_connector_types_skipped"
    assert (failing["consilium_connector_failing"], recovered["consilium_connector_failing"]) == (1, 0)
    assert recovered[age] < failing[age]
    assert (recovered["imported"], recovered[skipped], recovered["consilium_build_info"]) == (3, 1, 1)
