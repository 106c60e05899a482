"""Which nodes `--custodian` means, and what import says when it stops."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.consent.commands import class_codes
from consilium.cli.context import custodians
from consilium.cli.context.nodes import Target
from consilium.cli.main import app
from consilium.cli.records import import_run
from consilium.client.custody import institutions
from consilium.config.loader import write_ports
from consilium.ledger.errors import Refused
from consilium.testkit.cluster.folder import open_cluster
from tests.unit.client.rpc.failover_fixtures import silent as frozen
from tests.unit.node.fake_node import FakeNode, served

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster(tmp_path: Path) -> Path:
    folder = tmp_path / "demo"
    assert CliRunner().invoke(app, ["cluster", "create", str(folder), "--nodes", "3"]).exit_code == 0
    for node in open_cluster(folder)[:2]:  # the third never ran
        write_ports(node.config(), {"p2p": 1, "rpc": 7000 + node.index})
    return folder


URLS = ["http://127.0.0.1:7000", "http://127.0.0.1:7001"]


def test_a_cluster_folder_resolves_to_its_running_nodes(cluster: Path) -> None:
    found = custodians.custodian_targets([str(cluster)])
    assert [one.url for one in found] == URLS
    assert all(one.token for one in found)


def test_individually_named_custodians_are_deduplicated(cluster: Path) -> None:
    named = ["https://a.example", str(cluster / "node-1"), "https://a.example"]
    found = custodians.custodian_targets(named)
    assert [(one.url, one.token is not None) for one in found] == [
        ("https://a.example", False),
        (URLS[1], True),
    ]
    with pytest.raises(Refused):  # who is named must be there
        custodians.custodian_targets([str(cluster / "node-2")])
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        custodians.custodian_targets([f"http://{n}" for n in range(65)])


async def test_an_unresponsive_custodian_is_reported_quickly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(institutions, "STATUS_TIMEOUT_S", 0.1)
    node = FakeNode()
    monkeypatch.setattr(node, "status", lambda: {"institution": "11" * 16})
    async with frozen() as (url, _), served(node) as running, asyncio.timeout(5):
        targets = [Target(f"http://{url}"), Target(running.url, "token")]
        unused: Any = None
        silent: list[Refused] = []
        async with custodians.custodians(unused, targets, silent=silent) as known:
            assert [(one.institution, one.takes_envelopes) for one in known] == [(b"\x11" * 16, True)]
            assert [one.code for one in silent] == ["rpc.unreachable"]
        with pytest.raises(Refused, match=r"rpc\.unreachable"):
            async with custodians.custodians(unused, targets):
                pass


def test_an_error_message_ends_with_one_full_stop() -> None:
    assert import_run.as_sentence(Refused("bundle.empty", "no entries")) == "no entries."
    assert import_run.as_sentence(Refused("bundle.empty", "no entries.")) == "no entries."
    assert import_run.as_sentence(Refused("bundle.empty")).endswith(".")


def test_category_names_are_converted_to_codes_and_unknown_ones_are_refused() -> None:
    assert class_codes(["hiv", "general", "hiv"]) == [0, 3]
    assert class_codes(["general", "all"]) is None
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        class_codes(["secret"])
