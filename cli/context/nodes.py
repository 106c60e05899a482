"""What `--node DIR|URL` means: a node's folder has its address, its token, its network's genesis, and the wallet of its
institution. `main` hands this to the commands that know no folders (`appkit.cli.nodes`).
"""

from __future__ import annotations

import re
import shlex
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.appkit.cli.inputs import passphrase
from consilium.client import wallet as wallets
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.config.addresses import own_tls, rpc_url
from consilium.config.layout import node_config as node_config, wallet_path
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis import ceremony
from consilium.runtime import files
from consilium.runtime.clock import named_clock
from consilium.runtime.display_names import Known, cleaned
from consilium.runtime.hardening import INSTITUTION_VARIABLE

_ADDRESS: Final = re.compile(r"([\w.-]+|\[[0-9a-fA-F:.]+\]):[0-9]{1,5}")
"""A host, or an IPv6 address in brackets, with its port."""


@dataclass(frozen=True, slots=True)
class Target:
    """A node by its address; a folder gives token and configuration too. Implements `appkit.cli.nodes.Node`."""

    url: str
    token: str | None = None
    config: Config | None = None

    @property
    def folder(self) -> Path | None:
        """The node's folder, as `appkit.cli.nodes.Placed`."""
        return None if self.config is None else self.config.folder

    @property
    def tls(self) -> ssl.SSLContext | None:
        """How its certificate is checked; None: by the public authorities."""
        return None if self.config is None else own_tls(self.config)

    def client(self) -> RpcClient:
        """A client of the node."""
        return RpcClient(self.url, self.token, tls=self.tls)

    async def status(self) -> dict[str, Any]:
        """What the node says of itself. Raises Refused `rpc.*`: also where the folder's node does not run, and another
        has taken its port."""
        async with self.client() as rpc:
            said = await rpc.status()
        config = self.config
        if config is not None and said.get("name") != config.node.name:
            own = files.load_node_key(config.key_path).public.hex()
            if said.get("node_id") != own:
                start = shlex.join(["consilium", "node", "start", str(config.folder)])
                other = cleaned(str(said.get("name")))
                raise Refused(
                    "rpc.unreachable",
                    f"the node is not running, and {other} has its port: start it with `{start}`",
                )
        return said

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[RpcClient, Genesis]]:
        """A client of the node, and the genesis of its network: from the node's folder, else the node's word.
        Raises Refused `clock.*` where the environment names the clock of another network."""
        async with self.client() as rpc:
            if self.config is not None and self.config.genesis_path.exists():
                genesis = ceremony.read_genesis(self.config.genesis_path)
            else:
                genesis = await rpc.genesis()
            named_clock(genesis.chain_id)  # refused where it is another network's
            yield rpc, genesis

    def acquaintances(self) -> Sequence[Known]:
        """Whom the node knows by name, as `appkit.cli.naming.Acquainted`. Raises Refused `rpc.*` where only the
        node itself can say it."""
        from consilium.cli.context import known_peers as acquaintances

        if self.config is None:
            return acquaintances.of_node(self.url)
        known, is_whole = acquaintances.of_folder(self.config)
        if not is_whole:
            with suppress(Refused):
                known += acquaintances.of_node(self.url, self.tls)
        return [*known, *acquaintances.staff_of(self.config)]

    def institution(self) -> Wallet:
        """The wallet of the node's institution. Raises Refused `cli.bad_value` where only an address was given."""
        if self.config is None:
            raise Refused(
                "cli.bad_value", f"{self.url}: give the node's folder: it has the institution's wallet"
            )
        return wallet_of(self.config)


def wallet_of(config: Config) -> Wallet:
    """The wallet of a node's institution. Raises Refused `wallet.*`, `cli.no_passphrase`, `config.*`."""
    return wallets.load(wallet_path(config), wallet_passphrase(config))


def wallet_passphrase(config: Config) -> str:
    """The passphrase of that wallet: from its file, the environment, or whoever sits at the terminal. Raises Refused
    `cli.no_passphrase`, `config.*`."""
    named = config.custodian.passphrase_file
    file = config.folder / named if named else None
    return passphrase(file, str(wallet_path(config)), variable=INSTITUTION_VARIABLE)


def target(text: str) -> Target:
    """A node from its folder or address, such as `127.0.0.1:7201`. Raises Refused `config.*` where the folder is none,
    `rpc.unreachable` where the node does not run."""
    if text.startswith(("http://", "https://")):
        return Target(text)
    if _ADDRESS.fullmatch(text) and not Path(text).exists():
        return Target(f"http://{text}")
    config = node_config(Path(text))
    return Target(rpc_url(config), files.load_token(config.token_path), config)
