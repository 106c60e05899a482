"""What `--node` means."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.cli.context.nodes import target
from consilium.client.wallet.file import LOCAL_COST
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from tests.support.servers.certificates import self_signed
from tests.unit.node.fake_node import TOKEN, FakeNode, served


@pytest.mark.parametrize(
    "address", ["127.0.0.1:7201", "localhost:1", "node.st-anna.example:7200", "[::1]:7201"]
)
def test_an_address_needs_no_scheme(address: str) -> None:
    assert target(address).url == f"http://{address}"
    assert target(f"https://{address}").url == f"https://{address}"


def test_a_folder_whose_name_looks_like_an_address_is_treated_as_a_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("node:1").mkdir()
    with pytest.raises(Refused, match=r"node:1/consilium\.toml"):
        target("node:1")


@pytest.mark.integration
async def test_another_node_on_the_port_of_a_stopped_node_is_detected(tmp_path: Path) -> None:
    """It has the port of one that was stopped."""
    async with served(FakeNode()) as running:
        folder = tmp_path / "a node"
        ceremony.make_folder(
            folder,
            "anna",
            NodeEndpoints("127.0.0.1:7100", ("127.0.0.1", 7100)),
            "a passphrase",
            cost=LOCAL_COST,
        )
        (folder / "data").mkdir(exist_ok=True)
        (folder / "data" / "ports.json").write_text(f'{{"p2p": 1, "rpc": {running.server.port}}}')
        with pytest.raises(
            Refused, match=r"not running, and .* has its port: .*consilium node start '/.*a node'"
        ):
            await target(str(folder)).status()


@pytest.mark.extended
@pytest.mark.integration
async def test_connecting_by_folder_trusts_the_nodes_own_tls_certificate(tmp_path: Path) -> None:
    certificate, key = self_signed(tmp_path)
    async with served(FakeNode(), tls_certificate=certificate, tls_key=key) as running:
        written = f'[rpc]\nhost = "127.0.0.1"\ntls_certificate = "{certificate}"\ntls_key = "{key}"\n'
        (tmp_path / "consilium.toml").write_text(written)
        (tmp_path / "data").mkdir()
        (tmp_path / "data" / "ports.json").write_text(f'{{"p2p": 1, "rpc": {running.server.port}}}')
        (tmp_path / "rpc.token").write_text(TOKEN)
        (tmp_path / "rpc.token").chmod(0o600)
        async with target(str(tmp_path)).connect() as (rpc, _):
            assert (await rpc.status())["height"] == 0
        with pytest.raises(Refused, match="certificate"):
            async with target(running.url.replace("http:", "https:")).connect():
                pass
