"""Resolve `--node DIR|URL`. A node's folder provides its address, token, genesis and institution wallet.

`main` passes this resolver to the commands, which know nothing about folders (`appkit.cli.nodes`).
"""

from __future__ import annotations

import re
import shlex
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final
from zoneinfo import ZoneInfo

from consilium.appkit.cli.inputs import passphrase
from consilium.client.rpc import RpcClient
from consilium.client.rpc.local_client import LocalClient
from consilium.client.rpc.loopback import is_loopback
from consilium.client.wallet import Wallet
from consilium.config import wallet_passphrase as sources
from consilium.config.addresses import own_tls, rpc_url
from consilium.config.command_wallets import open_for_command
from consilium.config.layout import node_config as node_config, wallet_path
from consilium.config.loader import Config
from consilium.config.sections.values import time_zone_of
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis import ceremony
from consilium.runtime import files
from consilium.runtime.clock import named_clock
from consilium.runtime.display_names import KnownName, sanitise_name
from consilium.runtime.hardening import INSTITUTION_VARIABLE

_ADDRESS: Final = re.compile(r"([\w.-]+|\[[0-9a-fA-F:.]+\]):[0-9]{1,5}")
"""A host, or an IPv6 address in brackets, with its port."""


@dataclass(frozen=True, slots=True)
class Target:
    """A node's address, plus its token and configuration if a folder was given. Implements `appkit.cli.nodes.Node`."""

    url: str
    token: str | None = None
    config: Config | None = None

    @property
    def folder(self) -> Path | None:
        """The node's folder, or None if only an address was given."""
        return None if self.config is None else self.config.folder

    @property
    def time_zone(self) -> ZoneInfo | None:
        """The institution's time zone, or None if it is not set or only an address was given."""
        return None if self.config is None else time_zone_of(self.config.node.time_zone)

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The TLS context that verifies the node's certificate, or None to use the public CAs."""
        return None if self.config is None else own_tls(self.config)

    def client(self) -> RpcClient:
        """Return an RPC client. It is a lighter one if the node was named by its folder and listens on loopback."""
        if self.config is not None and not self.config.gateway.node and is_loopback(self.url):
            return LocalClient(self.url, self.token)
        return RpcClient(self.url, self.token, tls=self.tls)

    async def status(self) -> dict[str, Any]:
        """Return the node's status.

        Raises `Refused` (`rpc.*`), also if a different node is listening on this node's port.
        """
        async with self.client() as rpc:
            node_status = await rpc.status()
        config = self.config
        if config is not None and node_status.get("name") != config.node.name:
            expected_node_id = files.load_node_public_key(config.key_path).hex()
            if node_status.get("node_id") != expected_node_id:
                start_command = shlex.join(["consilium", "node", "start", str(config.folder)])
                other_node_name = sanitise_name(str(node_status.get("name")))
                raise Refused(
                    "rpc.unreachable",
                    f"the node is not running, and {other_node_name} has its port: start it with `{start_command}`",
                )
        return node_status

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[RpcClient, Genesis]]:
        """Yield an RPC client and the network's genesis, read from the node's folder if possible and otherwise from
        the node.

        Raises:
            Refused: `clock.*` if the environment selects another network's test clock.
        """
        async with self.client() as rpc:
            if self.config is not None and files.exists(self.config.genesis_path):
                genesis = ceremony.read_genesis(self.config.genesis_path)
            else:
                genesis = await rpc.genesis()
            named_clock(genesis.chain_id)  # raises if the test clock belongs to another network
            yield rpc, genesis

    def acquaintances(self) -> Sequence[KnownName]:
        """Return the institutions and staff that the node knows by name.

        Raises `Refused` (`rpc.*`) if the node must be asked and fails.
        """
        from consilium.cli.context import known_peers as acquaintances

        if self.config is None:
            return acquaintances.of_node(self.url)
        known_names, is_complete = acquaintances.of_folder(self.config)
        if not is_complete:
            with suppress(Refused):
                known_names += acquaintances.of_node(self.url, self.tls, self.token)
        return [*known_names, *acquaintances.staff_of(self.config)]

    def institution(self) -> Wallet:
        """Return the wallet of the node's institution.

        Raises `Refused` (`cli.bad_value`) if only an address was given.
        """
        if self.config is None:
            raise Refused(
                "cli.bad_value",
                f"{self.url}: give the node's folder instead, because this command needs the "
                "institution's wallet",
            )
        return wallet_of(self.config)


def config_of(node: object) -> Config:
    """Return the configuration of a node that the user specified by its folder.

    Raises `Refused` (`cli.bad_value`) if the user gave only an address.
    """
    if not isinstance(node, Target) or node.config is None:
        raise Refused("cli.bad_value", "give the node's folder instead of its address")
    return node.config


def wallet_of(config: Config) -> Wallet:
    """Open the wallet of a node's institution. It follows a change of keys while the command runs.

    Raises `Refused` (`wallet.*`, `cli.no_passphrase`, `config.*`).
    """
    return open_for_command(config, partial(ask_passphrase, config))


def wallet_passphrase(config: Config) -> str:
    """Read the institution wallet's passphrase from its configured source, the environment or a terminal prompt.

    Raises:
        Refused: `cli.no_passphrase`, `wallet.*` or `config.*`.
    """
    return sources.wallet_passphrase(config, partial(ask_passphrase, config))


def ask_passphrase(config: Config) -> str:
    """Prompt for the passphrase of an institution's wallet. Raises `Refused` (`cli.no_passphrase`)."""
    return passphrase(None, str(wallet_path(config)), variable=INSTITUTION_VARIABLE)


def target(folder_or_address: str) -> Target:
    """Resolve a node's folder or address, such as `127.0.0.1:7201`.

    Raises:
        Refused: `config.*` if the folder is not a node's, or `rpc.unreachable` if the node is not running.
    """
    if folder_or_address.startswith(("http://", "https://")):
        return Target(folder_or_address)
    if _ADDRESS.fullmatch(folder_or_address) and not files.exists(Path(folder_or_address)):
        return Target(f"http://{folder_or_address}")
    config = node_config(Path(folder_or_address))
    return Target(rpc_url(config), files.load_token(config.token_path), config)
