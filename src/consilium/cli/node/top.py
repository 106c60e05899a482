"""`consilium top`: a live view of a node's activity."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping
from typing import Annotated, Any, Final

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.text import Text

from consilium.appkit.cli.output import Answer, Report, example, sheet, table
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import target
from consilium.cli.node.commands import summary
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.display_names import sanitise_name
from consilium.runtime.periodic import periodically

EPILOG = example("consilium top demo/node-0")
POLL_S: Final = 1.0
RATE_WINDOW_S: Final = 60
"""The window over which the block rate is measured."""
GIB: Final = 1024**3


@reported
def top(
    report: Report,
    node: Annotated[
        str, argument("[DIR|URL]", "The node's folder or RPC address.", show_default="the current folder")
    ] = ".",
) -> None:
    """Show a node's health, peers, block rate and failures until Ctrl-C.

    In a pipe or with --json, it prints a single snapshot.
    """
    if not report.as_json and report.console.is_terminal:
        asyncio.run(_watch(node, report.console))
    else:
        node_status = asyncio.run(_fetch_status(node))
        report.answer(Answer(node_status, render_status(node_status, BlockRate())))


class BlockRate:
    """The recent rate of new blocks."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque(maxlen=RATE_WINDOW_S + 1)

    def record(self, at_s: float, height: int) -> None:
        """Record the chain height at a time on the monotonic clock."""
        while self._samples and at_s - self._samples[0][0] > RATE_WINDOW_S:
            self._samples.popleft()
        self._samples.append((at_s, height))

    def __str__(self) -> str:
        if len(self._samples) < 2:
            return "-"
        (first_s, first_height), (last_s, last_height) = self._samples[0], self._samples[-1]
        return f"{(last_height - first_height) * 60 / max(POLL_S, last_s - first_s):.0f} a minute"


def render_status(node_status: Mapping[str, Any], block_rate: BlockRate) -> RenderableType:
    """Render a node's status as one screen."""
    programs_by_key = {peer["key"]: peer["program"] for peer in node_status["peers"] if peer["connected"]}
    rows = [
        (
            sanitise_name(validator["name"]) or validator["key"][:16],
            "connected" if validator["connected"] else "away",
            "primary" if validator["key"] == node_status["primary"] else "",
            "" if programs_by_key.get(validator["key"], "same") == "same" else "different software",
        )
        for validator in node_status["validators"]
    ]
    now_ms = wall_ms() + int(node_status["clock_ahead_ms"])
    storage, vault = node_status["storage"], node_status["vault"]
    activity_rows = [
        ("blocks", block_rate),
        ("newest block", f"{max(0, now_ms - int(node_status['tip_time_ms'])) // 1000} s ago"),
        ("pending transactions", node_status["mempool"]["pending"]),
        ("records stored", vault.get("envelopes", "-")),
        ("replication", node_status.get("replication", {}).get("note") or "complete"),
        ("free disk space", f"{storage['free'] / GIB:.1f} GiB" if "free" in storage else "-"),
        *((f"failing: {failure['part']}", failure["reason"]) for failure in node_status["failing"]),
    ]
    return Group(
        # wrap, because the reason for a stall is at the end
        Text(summary(node_status), no_wrap=False, overflow="fold"),
        table("Validators", ("who", "way", "now", "program"), rows),
        sheet("Activity", activity_rows),
    )


async def _fetch_status(folder_or_url: str) -> dict[str, Any]:
    return await target(folder_or_url).status()


async def _watch(folder_or_url: str, console: Console) -> None:
    """Refresh the view continuously.

    The node is resolved on every poll, because its ports may change after a restart.
    """
    block_rate, status = BlockRate(), await _fetch_status(folder_or_url)
    with Live(console=console, auto_refresh=False, screen=True) as live:

        def show() -> None:
            block_rate.record(monotonic_s(), int(status["height"]))
            live.update(render_status(status, block_rate), refresh=True)

        async def refresh() -> None:
            nonlocal status
            try:
                status = await _fetch_status(folder_or_url)
            except Refused as refusal:
                status = {**status, "healthy": False, "reason": f"does not answer: {refusal.detail}"}
            show()

        show()
        await periodically(POLL_S, refresh, wait_first=True)
