"""Find the RPC address of a local node from its files."""

from __future__ import annotations

import shlex
import ssl
from typing import Final

from consilium.config.loader import Config, read_ports
from consilium.config.port_owners import node_processes
from consilium.ledger.errors import Refused
from consilium.runtime.files import load_token
from consilium.runtime.net import listener
from consilium.runtime.net.ports import LOOPBACK

ALL_INTERFACES: Final = listener.ANY_ADDRESS
THIS_MACHINE: Final = listener.LOOPBACK
HOST_RPC_PORT: Final = 7200
"""The default RPC port of a node that has its own computer or container."""
GENESIS_FILE: Final = "genesis.json"
"""The genesis file's name in a cluster folder."""


def own_tls(config: Config) -> ssl.SSLContext | None:
    """Return a TLS context for local calls to `rpc_url`, or None if the node does not use TLS.

    It does not verify the certificate, which is issued for the node's public name and may be due for renewal. The
    connection stays on this machine, as it does with plain HTTP.

    In a gateway's own folder, the node is on another machine, so the context verifies it.

    Raises:
        Refused: `config.invalid_value` if `[gateway] node_ca_file` cannot be read.
    """
    if config.gateway.node:
        return _tls_with(config, "[gateway] node_ca_file", config.gateway.node_ca_file)
    if not config.rpc.tls_certificate:
        return None
    tls_context = ssl.create_default_context()
    tls_context.check_hostname = False
    tls_context.verify_mode = ssl.CERT_NONE
    return tls_context


def own_token(config: Config) -> str | None:
    """Return the node's RPC token, or None if it cannot be read.

    A strict node needs the token for every call unless `rpc_url` is a loopback address.
    """
    try:
        return load_token(config.token_path)
    except Refused:
        return None


def listeners_tls(config: Config) -> ssl.SSLContext | None:
    """Return the TLS context for a remote member's validators. Raises Refused `config.invalid_value`."""
    return _tls_with(config, "[node] listeners_ca_file", config.node.listeners_ca_file)


def _tls_with(config: Config, setting: str, ca_file: str) -> ssl.SSLContext | None:
    if not ca_file:
        return None
    file = config.folder / ca_file
    try:
        return ssl.create_default_context(cafile=file)
    except OSError as error:
        raise Refused("config.invalid_value", f"{setting}: {file}: {error.strerror}") from None


def rpc_url(config: Config) -> str:
    """Return a running node's RPC URL from its `ports.json`, or from the configuration in a gateway's own folder.

    Raises:
        Refused: `rpc.unreachable` if the node is not running, or `config.*`.
    """
    if config.gateway.node:
        return config.gateway.node.rstrip("/")
    try:
        port = read_ports(config.ports_path)["rpc"]
    except Refused as refusal:
        if refusal.code != "config.missing":
            raise
        raise Refused("rpc.unreachable", _why_unreachable(config)) from None
    host = LOOPBACK if config.rpc.host in (ALL_INTERFACES, THIS_MACHINE, "0.0.0.0") else config.rpc.host
    scheme = "https" if config.rpc.tls_certificate else "http"
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def _why_unreachable(config: Config) -> str:
    """Explain why a node has no ports file: it is stopped, or starting, which can take minutes."""
    if config.node.is_remote:
        return f"the gateway is not running: start it with `consilium gateway start {shlex.quote(str(config.folder))}`"
    for pid, folder in node_processes():
        if folder.resolve() == config.folder:
            return f"the node is starting (process {pid}), and does not respond yet"
    return f"the node is not running: start it with `consilium node start {shlex.quote(str(config.folder))}`"
