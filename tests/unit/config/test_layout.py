"""What is taken for a node's folder, and what people are told of the rest."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.cli.context.nodes import target
from consilium.config.layout import node_config, require_node
from consilium.ledger.errors import Refused
from consilium.testkit.cluster.folder import create_cluster

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Path:
    (only,) = create_cluster(tmp_path_factory.mktemp("one") / "a 'net' $(of) ours", 1)
    return only.path


def refused(folder: Path) -> str:
    with pytest.raises(Refused) as refusal:
        require_node(folder)
    return refusal.value.code


def test_a_file_is_rejected_as_a_node_folder(node: Path) -> None:
    with pytest.raises(Refused, match=r"consilium\.toml is a file"):
        node_config(node / "consilium.toml")
    assert refused(node / "consilium.toml") == "cli.bad_value"


def test_a_cluster_or_unrelated_folder_is_rejected_as_a_node_folder(node: Path, tmp_path: Path) -> None:
    assert refused(node.parent) == "cli.bad_value"
    assert refused(tmp_path) == refused(tmp_path / "nowhere") == "config.missing"


def test_a_node_folder_with_a_broken_or_missing_configuration_is_accepted(node: Path, tmp_path: Path) -> None:
    require_node(node)
    (tmp_path / "card.json").write_bytes((node / "card.json").read_bytes())
    require_node(tmp_path)
    (tmp_path / "consilium.toml").write_text("[nonsense", "utf-8")
    require_node(tmp_path)


def test_the_suggested_start_command_is_quoted_for_the_shell(node: Path) -> None:
    with pytest.raises(Refused) as refusal:
        target(str(node))
    line = refusal.value.detail.partition("`")[2].rpartition("`")[0]
    assert shlex.split(line) == ["consilium", "node", "start", str(node)]


def test_a_starting_node_is_reported_as_starting(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.config.addresses.node_processes", lambda: iter([(812, node)]))
    with pytest.raises(Refused, match=r"the node is starting \(process 812\)"):
        target(str(node))


@pytest.mark.parametrize("command", [["node", "status"], ["top"]])
def test_the_node_defaults_to_the_current_folder(
    node: Path, monkeypatch: pytest.MonkeyPatch, command: list[str]
) -> None:
    monkeypatch.chdir(node)
    answer = CliRunner().invoke(main.app, command)
    assert answer.exit_code == 3
    assert "the node is not running" in answer.stderr
