"""The custodians that a command talks to: those named with `--custodian`, or else all, through the command's node."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.cli.context.nodes import Target, target
from consilium.client.custody import institutions
from consilium.client.custody.fanout import SILENT
from consilium.client.rpc import RpcClient
from consilium.config.addresses import GENESIS_FILE
from consilium.ledger.errors import Refused
from consilium.runtime.files import is_dir, is_file

CUSTODIANS_MAX: Final = 64
CALL_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Custodian:
    """A custodian whose node is reachable. `takes_envelopes` is true if the command has that node's token."""

    institution: bytes
    rpc: RpcClient
    takes_envelopes: bool


def custodian_targets(custodian_names: Sequence[str] | None) -> list[Target]:
    """Return the nodes that `--custodian` names. A cluster's folder stands for all its running nodes.

    Raises Refused `config.*`, `cluster.*`, `rpc.unreachable`, `cli.bad_value` (too many).
    """
    custodian_nodes: list[Target] = []
    for custodian_name in custodian_names or ():
        folder = Path(custodian_name)
        custodian_nodes += (
            _running_nodes(folder)
            if "://" not in custodian_name and _is_cluster(folder)
            else [target(custodian_name)]
        )
    if len(custodian_nodes) > CUSTODIANS_MAX:
        raise Refused(
            "cli.bad_value", f"{len(custodian_nodes)} custodians were given; the limit is {CUSTODIANS_MAX}"
        )
    return list({node_target.url: node_target for node_target in custodian_nodes}.values())


def _is_cluster(folder: Path) -> bool:
    return is_file(folder / GENESIS_FILE) and is_dir(folder / "node-0")


def _running_nodes(folder: Path) -> list[Target]:
    """Return the nodes of a cluster that are running."""
    from consilium.testkit.cluster.folder import open_cluster

    running_nodes = []
    for node in open_cluster(folder):
        try:
            running_nodes.append(target(str(node.path)))
        except Refused as refusal:
            if refusal.code not in ("config.missing", "rpc.unreachable"):
                raise
    return running_nodes


@asynccontextmanager
async def custodians(
    rpc: RpcClient, custodian_nodes: Sequence[Target], *, silent: list[Refused] | None = None
) -> AsyncIterator[list[Custodian]]:
    """Open clients of the named nodes. If none is named, reach all available custodians through `rpc`.

    If a named node does not answer, its error is appended to `silent`, or raised if that list is not given.
    """
    async with AsyncExitStack() as stack:
        if custodian_nodes:
            clients = [
                await stack.enter_async_context(
                    RpcClient(
                        node_target.url, node_target.token, timeout_s=CALL_TIMEOUT_S, tls=node_target.tls
                    )
                )
                for node_target in custodian_nodes
            ]
            clients_by_institution, errors = await institutions.probe(clients)
            for error in errors.values():
                if silent is None or error.code not in SILENT:
                    raise error
                silent.append(error)
        else:
            clients_by_institution = await institutions.available_custodians(rpc)
        yield [
            Custodian(institution, client, client.has_token)
            for institution, client in clients_by_institution.items()
        ]
