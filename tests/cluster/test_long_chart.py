"""Real custodians release another hospital's long chart under one decision, with the summary's types first."""

from __future__ import annotations

import json
from collections import Counter

import pytest

from consilium.client.custody import institutions
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import accesses_of
from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.wallet import Wallet
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.local_cluster import LocalCluster

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


def payloads(resource_type: str, count: int) -> list[Payload]:
    return [
        Payload(
            json.dumps({"resourceType": resource_type, "id": str(number)}).encode(),
            HeaderFields(resource_type, str(number), "application/fhir+json"),
        )
        for number in range(count)
    ]


async def test_a_row_and_then_the_whole_chart_need_one_decision() -> None:
    async with LocalCluster(4) as cluster:
        author, reader, wallet = cluster.session(0), cluster.session(3), Wallet.create("Ada", "patient")
        await records.enrol(author, "patient", wallet)
        await cluster.wait_level()
        wallet = await records.open_compartments(
            cluster.session(0, wallet), wallet, author.identity, lambda _: None
        )
        await records.import_records(
            author, wallet.identity, payloads("Observation", 600) + payloads("Condition", 3)
        )
        await consent.grant(
            cluster.session(0, wallet), reader.identity, ["TREAT"], not_after_ms=consent.FOREVER
        )
        await cluster.wait_level()
        charts = OpenCharts(await institutions.all_nodes(reader.rpc), clock_ms=lambda: reader.clock_ms)
        requester = FhirRequester(reader)
        row = await charts.open(requester.for_excerpt("Condition"), wallet.identity)
        assert (Counter(entry.type for entry in row), row.is_incomplete) == (
            {"Patient": 1, "Condition": 3},
            False,
        )
        chart = await charts.open(requester, wallet.identity)
        assert (len(chart.entries), chart.is_incomplete) == (604, False)
        assert [line.records for line in await accesses_of(reader.rpc, wallet.identity)] == [None]
