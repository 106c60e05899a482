"""An insurer that follows the page "Work without a copy of the ledger" beside a local cluster."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

from consilium import sdk
from consilium.applications.claims.tests.gateways import APP, ok
from consilium.applications.claims.tests.x12_messages import Person
from consilium.cli.context.nodes import target
from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.editor import set_values
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import CONFIG_FILE, node_config
from consilium.testkit.local_cluster import LocalCluster
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.application_gateway import Gateway
from tests.cluster.endpoint import endpoint_at
from tests.cluster.page_reader import PageReader

PAGE = "docs/guides/operators/remote-member.md"
APPLY, PROPOSE, START, FINISH, BACK_UP, RESTORE, CONVERT = code_blocks(PAGE, "sh")
(MEMBER_FILE,) = code_blocks(PAGE, "toml")
LISTENERS = ("https://portal.st-anna.example", "https://portal.north.example")
BACKUPS = "/srv/backups/consilium"


def with_listeners(ports):
    """Return a cluster's `prepare`, which opens a portal listener on the nodes after the first."""

    def prepare(cluster: LocalCluster) -> None:
        for node, port in zip(cluster.nodes[1:], ports, strict=False):
            set_values(node.path / CONFIG_FILE, {"rpc.portal_port": port, "rpc.require_token": True})

    return prepare


class Insurer:
    """The insurer's folder, and the commands that its operator types."""

    def __init__(
        self, cluster: LocalCluster, folder: Path, listener_ports, rpc_port: int, portal_port: int = 0
    ) -> None:
        self.cluster, self.folder, self.node = cluster, folder, folder / "node"
        folder.mkdir()
        self.reader = PageReader(folder)
        self.reader.replacements = {BACKUPS: str(folder / "backups")}
        text = MEMBER_FILE.replace(BACKUPS, str(folder / "backups"))
        for example_url, port in zip(LISTENERS, listener_ports, strict=True):
            text = text.replace(example_url, f"http://127.0.0.1:{port}")
        text += f"\n[node]\nstrict = true\nerasure_check_s = 1\n[rpc]\nport = {rpc_port}\nportal_port = {portal_port}\n"
        (folder / "member.toml").write_text(text + "[gateway]\ndeny_unassigned = true\nport = 0\n")
        shutil.copy(cluster.genesis_path, folder / "genesis.json")

    def take_over(self, node) -> None:
        """Let the file describe a cluster's node, which is to be converted."""
        self.node.symlink_to(node.path)
        file = self.folder / "member.toml"
        file.write_text(file.read_text().replace("Northstar Health", node.name))

    async def type(self, commands: str, status: int = 0) -> str:
        return await asyncio.to_thread(self.reader.run, commands, status)

    @asynccontextmanager
    async def gateway(self) -> AsyncIterator[Gateway]:
        """Run the gateway. The demo login stands in for an identity provider, which strict mode would refuse."""
        environment = {**os.environ, "CONSILIUM_LOGIN_DEMO": "true", "CONSILIUM_NODE_STRICT": "false"}
        async with (
            endpoint_at(self.node, None, environment) as endpoint,
            target(str(self.node)).connect() as (rpc, genesis),
        ):
            self.session = Session(rpc, genesis, open_wallet(node_config(self.node)))
            own_node = SimpleNamespace(path=self.node, config=lambda: node_config(self.node))
            own_view = SimpleNamespace(
                nodes=[own_node], session=lambda _: self.session, wait_level=self.catch_up
            )
            yield Gateway(own_view, 0, endpoint)

    async def catch_up(self) -> None:
        """Wait until the insurer's reads include everything that the cluster has committed."""
        await self.cluster.wait_level()
        await wait_until_visible(self.session.rpc, height=await self.cluster.clients[0].certified_height())


async def admit(desk, insurer):
    await insurer.type(APPLY)
    application = str(insurer.folder / "northstar.application")
    proposal = await desk.run("governance", "propose", "--node", desk.node(0), "--admit", application)
    for index in (1, 2):
        await desk.run("governance", "vote", proposal["proposal"], "--node", desk.node(index))
    await desk.cluster.wait_level()


async def insure(cluster, payer, given):
    """Enrol a patient at the clinic and cover her. Return her session and her card."""
    wallet = Wallet.create(given, "patient")
    await sdk.records.enrol(cluster.session(0), "patient", wallet)
    await cluster.wait_level()
    terms = {
        "plan": "northstar-gold",
        "resource": Person(given, given).coverage(),
        "payor": "Northstar Health",
    }
    card = ok(await payer.post(f"{APP}/coverages", {"patient": wallet.identity.hex(), **terms})).json
    await cluster.wait_level()
    return cluster.session(0, wallet), card
