"""The demo reads at one hospital what another hospital wrote, so it must not trust a node that lags."""

import io

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Teller
from consilium.cli.demo import network, story
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster

pytestmark = pytest.mark.extended


async def test_the_access_log_is_not_read_from_a_node_that_lags(tmp_path, monkeypatch):
    revoke = story.consenting.revoke
    async with LocalCluster(len(story.HOSPITALS), tmp_path / "demo", cuttable=True) as cluster:

        async def revoke_and_disconnect_the_witness(*arguments):
            await revoke(*arguments)
            cluster.cut_off(story.WITNESS)

        monkeypatch.setattr(story.consenting, "revoke", revoke_and_disconnect_the_witness)
        with pytest.raises(Refused, match=r"rpc\.behind") as refused:
            await story.Story(cluster.folder, Teller(Console(file=io.StringIO()))).tell(network._chart())
    assert "accesses_of" in [entry.name for entry in refused.traceback]
