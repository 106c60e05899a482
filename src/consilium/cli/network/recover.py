"""`consilium network recover`: restart a chain that has halted because too many validators lost their vote logs."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import typer

from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target
from consilium.ledger.errors import Refused
from consilium.node.recovery import requests
from consilium.runtime.retry import Retry

POLL_S: Final = 0.2
RESTARTING: Final = ("rpc.unreachable", "rpc.shutting_down")
"""The errors of a node that is starting, or is restarting in the new generation."""

Status = Mapping[str, Any]


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium network`."""
    app.command("recover", epilog=example("consilium network recover ./node"))(recover)


@reported
def recover(
    folder: Annotated[Path, argument("DIR", "The folder of your running validator.")],
    without: Annotated[
        list[str] | None,
        option(
            "--without NAME",
            "Do not wait for this node, and discard any later blocks that it holds. Repeatable.",
        ),
    ] = None,
    from_image: Annotated[
        bool,
        option("--from-image", "This node was restored from a disk image, so its vote log may be outdated."),
    ] = False,
    confirm: Annotated[
        bool, option("--confirm", "Confirm that you have entered the lost revocations and erasures again.")
    ] = False,
    timeout_s: Annotated[
        int, option("--timeout SECONDS", "How long to wait for the other nodes and their blocks.", min=1)
    ] = 60,
) -> Answer:
    """Approve the recovery of a network that has halted because too many validators lost their data.

    Restore and start all nodes first, and then run this at each institution. It waits until your node has the highest
    block that any member holds, and signs an approval. The chain continues once a quorum has approved. If blocks may
    have been lost, custodians release nothing until the operators have run it again with --confirm.
    """
    if confirm and (without or from_image):
        raise Refused("cli.bad_value", "--confirm cannot be combined with --without or --from-image")
    node = _Node(folder, Retry(first_s=POLL_S, within_s=timeout_s))
    status = asyncio.run(_confirm(node) if confirm else _approve(node, without or (), from_image))
    return Answer({"height": status["height"], **status["recovery"]}, _summary(status["recovery"]))


class _Node:
    """A running node that takes recovery requests."""

    def __init__(self, folder: Path, retry: Retry) -> None:
        self._folder = folder
        self._data_dir = node_config(folder).data_dir
        self._retry = retry

    async def status(self, until: Callable[[Status], bool]) -> Status:
        """Poll the status until its `recovery` section satisfies a condition or the time is up."""
        return await self._retry.poll(
            lambda: self._retry.call(self._read, *RESTARTING), lambda status: until(status["recovery"])
        )

    async def _read(self) -> Status:
        status = await target(str(self._folder)).status()
        if "generation" not in status.get("recovery", {}):
            raise Refused("recovery.refused", "the node runs an older program: restart it with this one")
        return status

    async def request(
        self,
        action: Literal["approve", "confirm"],
        seen: Status,
        done: Callable[[Status], bool],
        distrust: bool = False,
    ) -> Status:
        """Send a request that is based on the status `seen`, and return the status once it is `done`."""
        generation, tip = seen["recovery"]["generation"], bytes.fromhex(seen["tip_hash"])
        request = requests.Request(secrets.token_hex(8), action, generation, tip, distrust)

        def refusal(section: Status) -> str:
            refused = section["refused"]
            return str(refused["reason"]) if refused and refused["id"] == request.id else ""

        requests.submit(self._data_dir, request)
        try:
            status = await self.status(
                lambda section: (
                    bool(refusal(section)) or (done(section) and not requests.is_waiting(self._data_dir))
                )
            )
        finally:
            requests.withdraw(self._data_dir)
        if not done(status["recovery"]):
            raise Refused(
                "recovery.refused",
                refusal(status["recovery"]) or "the node did not act on the request in time",
            )
        return status


async def _approve(node: _Node, without: Sequence[str], from_image: bool) -> Status:
    def awaited(section: Status) -> dict[str, list[str]]:
        reasons = {"unheard": "no answer yet, or an older program"}
        if section["halted"]:
            reasons |= {"absent": "not connected", "ahead": "later blocks"}
        found = {
            reason: [name for name in section[kind] if name not in without]
            for kind, reason in reasons.items()
        }
        return {reason: names for reason, names in found.items() if names}

    count = len((await node.status(lambda section: True))["validators"])

    def lacks_quorum(section: Status) -> bool:
        return bool(count - len(section["absent"]) < section["quorum"])

    def is_settled(section: Status) -> bool:
        has_recovered = section["latest"] is not None and not lacks_quorum(section)
        return (section["halted"] or has_recovered or not section["absent"]) and not awaited(section)

    status = await node.status(is_settled)
    section = status["recovery"]
    known = {one["name"] or one["key"][:16] for one in (*status["validators"], *status["peers"])}
    if unknown := [name for name in without if name not in known]:
        raise Refused("cli.bad_value", f"--without {unknown[0]}: the nodes are {', '.join(sorted(known))}")
    if waiting := awaited(section):
        raise Refused(
            "recovery.incomplete", "; ".join(f"{', '.join(names)}: {why}" for why, names in waiting.items())
        )
    if not section["halted"]:
        if section["latest"] is None or lacks_quorum(section):
            raise Refused("recovery.not_needed", str(status["reason"]) or "the chain is running")
        return status
    return await node.request(
        "approve",
        status,
        lambda now: now["approved_height"] == status["height"] or now["generation"] > section["generation"],
        from_image,
    )


async def _confirm(node: _Node) -> Status:
    status = await node.status(
        lambda section: section["latest"] is not None and not (section["unheard"] or section["problem"])
    )
    if problem := status["recovery"]["problem"]:
        raise Refused("recovery.refused", f"the recovery is not complete: {problem}")
    if status["recovery"]["latest"] is None:
        raise Refused("recovery.refused", "this node knows of no completed recovery")
    if not status["recovery"]["confirmation_due"]:
        return status
    return await node.request("confirm", status, lambda section: not section["confirmation_due"])


def _summary(section: Status) -> str:
    if section["approved_height"] is not None:
        return (
            f"approved a recovery from block {section['approved_height']}: {len(section['approved_by'])} of "
            f"{section['quorum']} approvals ({', '.join(section['approved_by'])})"
        )
    latest = section["latest"]
    if latest is None:
        return "the chain has continued without a recovery"
    recovered = f"recovered from block {latest['height']} at {when(latest['until_ms'])}"
    if section["warning"]:
        confirmed = ", ".join(latest["confirmed_by"]) or "no institution"
        return f"{recovered}; {section['warning']}; confirmed so far by {confirmed}"
    return f"{recovered}; " + (
        "releases have resumed" if latest["may_have_lost_blocks"] else "no block was lost"
    )
