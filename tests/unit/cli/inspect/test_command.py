"""`consilium inspect` over files, standard input and the store of a stopped node."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.testkit.cluster.folder import create_cluster

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Path:
    (only,) = create_cluster(tmp_path_factory.mktemp("one") / "cluster", 1)
    return only.path


def said(*arguments: object, status: int = 0, given: bytes | None = None) -> dict[str, Any]:
    answer = CliRunner().invoke(main.app, ["inspect", *map(str, arguments), "--json"], input=given)
    assert answer.exit_code == status, answer.output
    value: dict[str, Any] = json.loads(answer.stdout)
    return value


def test_inspect_reads_a_nodes_card_genesis_and_wallet(node: Path) -> None:
    assert said(node / "card.json")["kind"] == "card"
    genesis = said(node / "genesis.json")
    assert genesis["kind"] == "genesis"
    assert "encryption_key" in genesis["value"]["operations"][0]["body"]
    wallet = said(node / "institution.wallet")
    assert wallet["kind"] == "wallet"
    votes = [path for path in (node / "data" / "promise").iterdir() if path.name == "votes"]
    assert said(votes[0])["value"]["votes"]["height"] == 0, "the node has not voted yet"


def test_inspect_reads_standard_input_like_a_file(node: Path) -> None:
    raw = (node / "genesis.json").read_bytes()
    assert said("-", given=raw) == said(node / "genesis.json")


def test_inspect_reads_a_block_from_a_stopped_node(node: Path) -> None:
    found = said(node, "--height", 0)
    assert found["kind"] == "block"
    assert found["value"]["block"]["header"]["height"] == 0
    assert found["value"]["certificate"] is None
    assert said(node) == found
    assert said(node, "--height", 38, status=1)["error"]["code"] == "chain.unknown_height"


def test_inspect_reports_unsupported_input_with_an_error_code(node: Path, tmp_path: Path) -> None:
    assert said(node / "node.key", status=2)["error"]["code"] in ("cli.not_ours", "cli.cut_off")
    assert said(tmp_path / "nothing", status=2)["error"]["code"] == "cli.unreadable"
    assert said(node / "card.json", "--height", 1, status=2)["error"]["code"] == "cli.bad_value"


def test_data_pasted_in_place_of_a_file_name_is_reported_as_unreadable() -> None:
    assert said("ab" * 300, status=2)["error"]["code"] == "cli.unreadable"


def test_inspect_keeps_unicode_names_and_escapes_terminal_control_characters(tmp_path: Path) -> None:
    file = tmp_path / "card.json"
    file.write_text(
        json.dumps({"format": "consilium-card/1", "name": "Spital Zürich\x9b31m\u202e"}, ensure_ascii=False)
    )
    shown = CliRunner().invoke(main.app, ["inspect", str(file)]).stdout
    assert "Spital Zürich\\u009b31m\\u202e" in shown


def test_only_the_owner_may_open_a_stopped_nodes_store(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Opened by root, it would have files of root's, and the node could not start."""
    before = sorted((node / "data" / "chain").iterdir())
    monkeypatch.setattr("consilium.cli.inspect.blocks.os.geteuid", lambda: 12_345)
    assert said(node, status=1)["error"]["code"] == "store.no_rights"
    assert sorted((node / "data" / "chain").iterdir()) == before
