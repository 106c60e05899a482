"""`consilium node resync` costs nobody a sound chain, and a script that calls it goes on."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from consilium.cli.node import storage
from consilium.node.stores.disk import CHAIN_FOLDER, is_staging
from consilium.testkit.cluster import folder

pytestmark = pytest.mark.integration


def test_resync_keeps_an_undamaged_chain_unless_forced(tmp_path: Path) -> None:
    (node,) = folder.create_cluster(tmp_path / "cluster", 1)
    data = node.config().data_dir
    app = typer.Typer()
    storage.add_to(app)

    def resync(*options: str) -> dict[str, object]:
        answer = CliRunner().invoke(app, ["resync", str(node.path), "--json", *options])
        assert answer.exit_code == 0, answer.output
        said: dict[str, object] = json.loads(answer.stdout)
        return said

    assert resync() == {"folder": str(node.path), "set_aside": [], "sound": True, "created": []}
    assert [path.name for path in data.glob("chain*")] == [CHAIN_FOLDER]
    assert resync("--snapshot")["set_aside"] == []
    assert is_staging(node.config())
    assert resync("--even-if-sound")["set_aside"] == [str(data / "chain.damaged-1")]
    (data / CHAIN_FOLDER / "CURRENT").write_bytes(b"nonsense\n")
    assert resync() == {
        "folder": str(node.path),
        "set_aside": [str(data / "chain.damaged-2")],
        "sound": False,
        "created": [],
    }
