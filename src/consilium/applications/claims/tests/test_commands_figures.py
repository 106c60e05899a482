"""`consilium claims figures` by itself, as a payer types it, and whoever checks what it published."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from consilium.applications.claims.cli.figures import app
from consilium.applications.claims.contract import claim_of
from consilium.applications.claims.model.figures import figures, to_csv
from consilium.applications.claims.tests.cases import answering, submitting
from consilium.testkit.contracts import some
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

NORTH = wallet_of("institution 0").identity.hex()


async def asked(care: MemoryNetwork) -> None:
    """The clinic `south` asks `north` twice, and is answered once."""
    payer: Any = SimpleNamespace(id=care.north.identity)
    for name in ("one", "two"):
        body = submitting(name, payer, use="standard", lines=[])
        await care.south.act("claims.submit", replace(body, claim=sent(care, name)))
    await care.north.act("claims.answer", replace(answering("granted", "one"), claim=sent(care, "one")))


def sent(care: MemoryNetwork, name: str) -> bytes:
    """The id of what the clinic sent under a name."""
    return claim_of(care.south.wallet.point, some(name))


@pytest.mark.parametrize("name", ["figures.csv", "figures.json"])
def test_a_payer_publishes_its_figures(tmp_path: Path, name: str) -> None:
    node, file = MemoryNode(asked), tmp_path / name
    shown = node.run(app, "figures", "2023")
    assert shown["payer"].endswith(NORTH)
    assert next(one for one in shown["figures"] if one["figure"] == "approved")["percent"] == "50.0"
    written = node.run(app, "figures", "2023", NORTH, "--out", str(file))
    assert [one["count"] for one in written["figures"]] == [one["count"] for one in shown["figures"]]
    assert (b'"approved"' in file.read_bytes()) is (name == "figures.json")


def test_check_figures_detects_an_altered_metric(tmp_path: Path) -> None:
    file = tmp_path / "figures.csv"

    def published(wrongly: bytes) -> MemoryNode:
        """Each command finds a network of its own, so the file comes with it."""

        async def prepare(care: MemoryNetwork) -> None:
            await asked(care)
            found = await figures(care.north, care.north.identity, 2023)
            file.write_bytes(to_csv(found).replace(b"50.0", wrongly))

        return MemoryNode(prepare)

    assert published(b"50.0").run(app, "check-figures", str(file)) == {"right": True, "differing": []}
    found = published(b"99.9").run(app, "check-figures", str(file), status=1)
    assert "standard, approved: percent is 99.9, and should be 50.0" in found["differing"]


def test_check_figures_rejects_an_invalid_file(tmp_path: Path) -> None:
    (tmp_path / "none").write_text("payer,year\r\n")
    found = MemoryNode().run(app, "check-figures", str(tmp_path / "none"), status=1)
    assert found["error"]["code"] == "claims.bad_figures"
