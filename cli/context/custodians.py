"""The custodians that commands talk to: by their nodes' folders or addresses, or all nodes of a cluster's folder."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.appkit.cli.inputs import hexadecimal
from consilium.cli.context.nodes import Target, target
from consilium.client.custody.fanout import SILENT
from consilium.client.custody.quorum_request import Gathering
from consilium.client.rpc import RpcClient
from consilium.config.addresses import GENESIS_FILE
from consilium.ledger.errors import Refused

CUSTODIANS_MAX: Final = 64
CALL_TIMEOUT_S: Final = 10.0
LATE_S: Final = 3.0
"""For each further answer, once there are some."""


@dataclass(frozen=True, slots=True)
class Custodian:
    """A custodian whose node answers. `takes_envelopes` where its token is at hand."""

    institution: bytes
    rpc: RpcClient
    takes_envelopes: bool


def custodian_targets(given: Sequence[str] | None, node: Target) -> list[Target]:
    """The nodes that `--custodian` names; without it, those of the cluster that the node's folder is in, if any.

    Raises Refused `config.*`, `cluster.*`, `rpc.unreachable`, `cli.bad_value` (too many).
    """
    found: list[Target] = []
    if given:
        for text in given:
            folder = Path(text)
            found += _running(folder) if "://" not in text and _is_cluster(folder) else [target(text)]
    elif node.config is not None and _is_cluster(node.config.folder.parent):
        found = _running(node.config.folder.parent)
    if len(found) > CUSTODIANS_MAX:
        raise Refused("cli.bad_value", f"{len(found)} custodians; at most {CUSTODIANS_MAX}")
    return list({one.url: one for one in found}.values())


def _is_cluster(folder: Path) -> bool:
    return (folder / GENESIS_FILE).is_file() and (folder / "node-0").is_dir()


def _running(folder: Path) -> list[Target]:
    """The nodes of a cluster that were started. Nobody named them one by one: those that do not run are left out."""
    from consilium.testkit.cluster.folder import open_cluster

    found = []
    for node in open_cluster(folder):
        try:
            found.append(target(str(node.path)))
        except Refused as refusal:
            if refusal.code not in ("config.missing", "rpc.unreachable"):
                raise
    return found


@asynccontextmanager
async def custodians(
    targets: Sequence[Target], *, named: bool, silent: list[Refused] | None = None
) -> AsyncIterator[list[Custodian]]:
    """Clients of the custodians' nodes, which are all asked at a time. One that does not answer is left out, unless it
    was `named`: then it is refused, `rpc.unreachable`, or comes into `silent`, for who serves the others first."""
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(
                RpcClient(one.url, one.token, timeout_s=CALL_TIMEOUT_S, tls=one.tls)
            )
            for one in targets
        ]
        found: list[Custodian] = []
        for one, rpc, status in zip(targets, clients, await _statuses(clients), strict=True):
            if isinstance(status, Refused):
                if status.code in SILENT and named and silent is not None:
                    silent.append(status)
                elif named or status.code not in SILENT:
                    raise status
            elif isinstance(status["institution"], str):
                institution = hexadecimal(status["institution"], 16, "an institution")
                found.append(Custodian(institution, rpc, one.token is not None))
        yield found


async def _statuses(clients: Sequence[RpcClient]) -> list[dict[str, Any] | Refused]:
    """What nodes say of themselves, or why they do not: who is much later than the others is silent."""
    told: dict[int, dict[str, Any] | Refused] = {}
    async with Gathering[int, dict[str, Any]]() as asking:
        for place, rpc in enumerate(clients):
            asking.ask(place, rpc.status())
        while (answer := await asking.next(LATE_S if told else None)) is not None:
            told[answer[0]] = answer[1]
    return [
        told.get(place, Refused("rpc.unreachable", f"{rpc.urls[0]} says nothing"))
        for place, rpc in enumerate(clients)
    ]
