"""Whom a node knows by name, and the address book's commands."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.context import known_peers
from consilium.cli.context.nodes import target
from consilium.cli.main import app
from consilium.config.loader import write_ports
from consilium.node.membership.genesis.ceremony import read_card
from consilium.runtime.display_names import KnownName
from consilium.testkit.cluster.folder import create_cluster

pytestmark = pytest.mark.integration

WHO = "5b" * 16


@pytest.fixture(autouse=True)
def here(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    monkeypatch.delenv("CONSILIUM_NODE", raising=False)
    monkeypatch.chdir(tmp_path)


def cluster(folder: Path) -> None:
    """Two nodes that have run, and do not now."""
    for node in create_cluster(folder, 2):
        write_ports(node.config(), {"p2p": 1, "rpc": 1})


def run(*arguments: str, status: int = 0) -> Any:
    done = CliRunner().invoke(app, [*arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def test_names_can_be_added_listed_and_removed(tmp_path: Path) -> None:
    cluster(tmp_path / "demo")
    anna, bert = (
        read_card(tmp_path / "demo" / node / "card.json").institution for node in ("node-0", "node-1")
    )
    assert run("names", "list") == []
    run("names", "add", "Dr Lee", WHO)
    run("names", "add", "St. Anna", "demo/node-0/card.json")
    listed = run("names", "list", "--node", "demo/node-1")
    assert [(one["name"], one["id"], one["vouched_by"]) for one in listed] == [
        ("Dr Lee", WHO, "you"),
        ("node-1", bert.hex(), "its own node"),
        ("St. Anna", anna.hex(), "you"),
    ]
    people = CliRunner().invoke(app, ["names", "list"]).stdout
    assert "Dr Lee" in people
    assert WHO in people
    assert run("names", "remove", "dr. lee") == {"id": WHO}
    assert run("names", "add", "5b5b5b5b", WHO, status=2)["error"]["code"] == "cli.bad_value"
    assert [one["name"] for one in run("names", "list")] == ["St. Anna"]


def test_a_node_folder_provides_the_names_of_the_node_and_its_peers(tmp_path: Path) -> None:
    cluster(tmp_path / "demo")
    known = target("demo/node-0").acquaintances()
    assert [(one.name, one.voucher) for one in known] == [
        ("node-0", "its own node"),
        ("node-1", "node-0, which has this name on file"),
    ]
    assert {len(one.id) for one in known} == {16}


def test_a_nodes_own_name_is_listed_as_self_declared() -> None:
    validators = [
        {"name": "St. Anna", "institution": WHO},
        {"name": "Bert", "institution": "aa" * 16},
        {"institution": "bb" * 16},
    ]
    assert known_peers.named_in({"institution": WHO, "validators": validators}, "URL") == [
        KnownName(bytes.fromhex(WHO), "St. Anna", ""),
        KnownName(b"\xaa" * 16, "Bert", "the node at URL"),
        KnownName(b"\xbb" * 16, "", "the node at URL"),
    ]
