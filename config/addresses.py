"""Where a node of this computer answers, by its files."""

from __future__ import annotations

import shlex
import ssl
from typing import Final

from consilium.config.loader import Config, read_ports
from consilium.config.port_owners import node_processes
from consilium.ledger.errors import Refused
from consilium.runtime.net import listener
from consilium.runtime.net.ports import LOOPBACK

ALL_INTERFACES: Final = listener.ANY_ADDRESS
THIS_MACHINE: Final = listener.LOOPBACK
HOST_RPC_PORT: Final = 7200
"""Where a node's RPC listens that has a computer or container to itself."""
GENESIS_FILE: Final = "genesis.json"
"""Of a cluster's folder."""


def own_tls(config: Config) -> ssl.SSLContext | None:
    """For calls to `rpc_url`. The certificate is for the name by which others call the node, and may be about to be
    renewed: this machine speaks to itself, as it does over plain HTTP."""
    if not config.rpc.tls_certificate:
        return None
    unchecked = ssl.create_default_context()
    unchecked.check_hostname = False
    unchecked.verify_mode = ssl.CERT_NONE
    return unchecked


def rpc_url(config: Config) -> str:
    """Where a started node's RPC is, as its `ports.json` says. Raises Refused `rpc.unreachable` where it does not run,
    `config.*`."""
    try:
        port = read_ports(config.ports_path)["rpc"]
    except Refused as refusal:
        if refusal.code != "config.missing":
            raise
        raise Refused("rpc.unreachable", _why_silent(config)) from None
    host = LOOPBACK if config.rpc.host in (ALL_INTERFACES, THIS_MACHINE, "0.0.0.0") else config.rpc.host
    scheme = "https" if config.rpc.tls_certificate else "http"
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def _why_silent(config: Config) -> str:
    """Why a node has no ports: with a large chain, it takes minutes to start."""
    for pid, folder in node_processes():
        if folder.resolve() == config.folder:
            return f"the node starts (process {pid}), and does not answer yet"
    return f"the node is not running: start it with `consilium node start {shlex.quote(str(config.folder))}`"
