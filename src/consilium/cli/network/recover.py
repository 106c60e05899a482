"""`consilium network recover`: restart a chain that has halted because too many validators lost their vote logs."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet, when
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, duration_option, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.membership.recovery_approvals import Step, add_signature
from consilium.node.recovery import requests
from consilium.runtime.retry import Retry

POLL_S: Final = 0.2
CALLERS_WITHIN_S: Final = 5
"""The time after a node's start within which running members that it has forgotten try to connect."""
RESTARTING: Final = ("rpc.unreachable", "rpc.shutting_down")
"""The RPC errors to expect while a node starts, or restarts after a recovery."""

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
        int,
        duration_option(
            "--timeout", "How long to wait for the other nodes and their blocks.", "seconds", min=1
        ),
    ] = 60,
    wallet_file: Annotated[
        Path | None,
        variant(options.Wallet, "Your operator's wallet, if the institution requires two operators."),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Approve the recovery of a network that has halted because too many validators lost their data.

    Restore and start all nodes first, and then run this at each institution. It waits until your node has the highest
    block that any member holds, and signs an approval. The chain continues once a quorum has approved. If blocks may
    have been lost, custodians release nothing until the operators have run it again with --confirm.
    """
    if confirm and (without or from_image):
        raise Refused("cli.bad_value", "--confirm cannot be combined with --without or --from-image")
    operator_key = None if wallet_file is None else open_wallet(wallet_file, passphrase_file).signing
    node = _Node(folder, Retry(first_s=POLL_S, within_s=timeout_s), operator_key)
    status = asyncio.run(_confirm(node) if confirm else _approve(node, without or (), from_image))
    return Answer({"height": status["height"], **status["recovery"]}, _summary(status["recovery"]))


class _Node:
    """A running node that takes recovery requests."""

    def __init__(self, folder: Path, retry: Retry, operator_key: SigningKey | None = None) -> None:
        self._operator_key = operator_key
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

    def sign(self, step: Step, status: Status) -> None:
        """Save the operator's signature on a step, if the operator has given a wallet."""
        if self._operator_key is not None:
            chain_id, validator = bytes.fromhex(status["chain_id"]), bytes.fromhex(status["node_id"])
            add_signature(self._data_dir, self._operator_key, chain_id, validator, step)

    async def request(
        self,
        action: Literal["approve", "confirm"],
        base_status: Status,
        is_done: Callable[[Status], bool],
        distrust: bool = False,
    ) -> Status:
        """Send the node a chain recovery request that is based on `base_status`, and return the node's status once
        `is_done` is true for it.
        """
        generation, tip = base_status["recovery"]["generation"], bytes.fromhex(base_status["tip_hash"])
        request = requests.Request(secrets.token_hex(8), action, generation, tip, distrust)

        def refusal_reason(section: Status) -> str:
            last_refusal = section["refused"]
            return str(last_refusal["reason"]) if last_refusal and last_refusal["id"] == request.id else ""

        self.sign(Step.of(request), base_status)
        requests.submit(self._data_dir, request)
        try:
            status = await self.status(
                lambda section: (
                    bool(refusal_reason(section))
                    or (is_done(section) and not requests.is_waiting(self._data_dir))
                )
            )
        finally:
            requests.withdraw(self._data_dir)
        if not is_done(status["recovery"]):
            raise Refused(
                "recovery.refused",
                refusal_reason(status["recovery"]) or "the node did not act on the request in time",
            )
        return status


async def _approve(node: _Node, excluded_nodes: Sequence[str], from_image: bool) -> Status:
    def awaited_nodes(recovery: Status) -> dict[str, list[str]]:
        reasons = {"unheard": "no answer yet, or an older program"}
        if recovery["halted"]:
            reasons |= {
                "absent": "not connected",
                "ahead": "later blocks",
                "possible_validators": "not connected, and may be a current validator",
            }
        names_by_reason = {
            reason: [name for name in recovery.get(kind, ()) if name not in excluded_nodes]
            for kind, reason in reasons.items()
        }
        return {reason: names for reason, names in names_by_reason.items() if names}

    validator_count = len((await node.status(lambda recovery: True))["validators"])

    def lacks_quorum(recovery: Status) -> bool:
        return bool(validator_count - len(recovery["absent"]) < recovery["quorum"])

    def is_settled(recovery: Status) -> bool:
        has_recovered = recovery["latest"] is not None and not lacks_quorum(recovery)
        return (recovery["halted"] or has_recovered or not recovery["absent"]) and not awaited_nodes(recovery)

    status = await node.status(is_settled)
    if status["recovery"].get("may_have_grown") and status["uptime_s"] < CALLERS_WITHIN_S:
        await asyncio.sleep(CALLERS_WITHIN_S - status["uptime_s"])
        status = await node.status(is_settled)
    recovery = status["recovery"]
    node_names = {
        member["name"] or member["key"][:16] for member in (*status["validators"], *status["peers"])
    } | {*recovery.get("possible_validators", ())}
    if unknown_names := [name for name in excluded_nodes if name not in node_names]:
        raise Refused(
            "cli.bad_value", f"--without {unknown_names[0]}: the nodes are {', '.join(sorted(node_names))}"
        )
    if names_by_reason := awaited_nodes(recovery):
        raise Refused(
            "recovery.incomplete",
            "; ".join(f"{', '.join(names)}: {reason}" for reason, names in names_by_reason.items()),
        )
    if not recovery["halted"]:
        if recovery["latest"] is None or lacks_quorum(recovery):
            raise Refused("recovery.not_needed", str(status["reason"]) or "the chain is running")
        return status
    if not excluded_nodes:  # An excluded node's wrong clock must not prevent the recovery.
        _require_plausible_clock(status)
    return await node.request(
        "approve",
        status,
        lambda new_section: (
            new_section["approved_height"] == status["height"]
            or new_section["generation"] > recovery["generation"]
        ),
        from_image,
    )


def _require_plausible_clock(status: Status) -> None:
    """Refuse to approve with a fast clock that no quorum corrects.

    The approval would carry a generation that no peer follows, and the node could not vote until that time had come.
    """
    from consilium.node.recovery.coordinator import AHEAD_S_MAX

    clock = status.get("clock") or {}
    if not clock.get("quorum") and clock.get("ahead_ms", 0) > AHEAD_S_MAX * 1_000:
        raise Refused("recovery.refused", f"{clock['note']}: correct the wrong clock, and run this again")


async def _confirm(node: _Node) -> Status:
    status = await node.status(
        lambda section: section["latest"] is not None and not (section["unheard"] or section["problem"])
    )
    if problem := status["recovery"]["problem"]:
        raise Refused("recovery.refused", f"the recovery is not complete: {problem}")
    if status["recovery"]["latest"] is None:
        raise Refused("recovery.refused", "this node knows of no completed recovery")
    if not status["recovery"]["confirmation_due"]:
        # The peers may still need a signature, for example because the institution's operators have just changed.
        node.sign(Step("confirm", status["recovery"]["generation"], b"", distrust_vote_log=False), status)
        return status
    return await node.request("confirm", status, lambda section: not section["confirmation_due"])


def _summary(recovery: Status) -> str:
    if recovery["approved_height"] is not None:
        return (
            f"approved a recovery from block {recovery['approved_height']}: {len(recovery['approved_by'])} of "
            f"{recovery['quorum']} approvals ({', '.join(recovery['approved_by'])})"
        )
    latest_recovery = recovery["latest"]
    if latest_recovery is None:
        return "the chain has continued without a recovery"
    recovered_text = (
        f"recovered from block {latest_recovery['height']} at {when(latest_recovery['until_ms'])}"
    )
    if recovery["warning"]:
        confirmed_by = ", ".join(latest_recovery["confirmed_by"]) or "no institution"
        return f"{recovered_text}; {recovery['warning']}; confirmed so far by {confirmed_by}"
    return f"{recovered_text}; " + (
        "releases have resumed" if latest_recovery["may_have_lost_blocks"] else "no block was lost"
    )
