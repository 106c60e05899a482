"""The region benchmark's history has the stated size, and real nodes continue its chain."""

from collections import Counter

import pytest

from consilium.appkit.demo_network import DemoSite
from consilium.appkit.policy.roles import PRIVACY_OFFICER
from consilium.client.events import events_of
from consilium.gateway.workflows.oversight.access_tables import ACCESSES
from scripts.tooling.benchmark import region_network

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.cluster]


async def test_nodes_serve_and_continue_a_generated_history(tmp_path):
    expected_counts = {"consent.granted": 3, "records.anchored": 120, "access.decided": 30}
    region_network.create(tmp_path / "region", 3, lambda _: None)
    async with region_network.running(tmp_path / "region") as hospitals:
        hospital = hospitals[DemoSite.HOSPITAL]
        await hospital.employ("Kim", [PRIVACY_OFFICER])
        events = events_of(hospital.session.rpc, list(expected_counts), None)
        assert Counter([entry.event.kind async for entry in events]) == expected_counts
        with hospital.database.read() as transaction:
            assert len(transaction.execute(ACCESSES.select()).all()) == 30
    assert [hospital.node.running() for hospital in hospitals] == [None] * 4
