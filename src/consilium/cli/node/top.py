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
LOOK_S: Final = 1.0
RATE_S: Final = 60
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
        asyncio.run(_follow(node, report.console))
    else:
        said = asyncio.run(_ask(node))
        report.answer(Answer(said, view(said, BlockRate())))


class BlockRate:
    """The recent rate of new blocks."""

    def __init__(self) -> None:
        self._seen: deque[tuple[float, int]] = deque(maxlen=RATE_S + 1)

    def note(self, at_s: float, height: int) -> None:
        """Record the chain height at a time on the monotonic clock."""
        while self._seen and at_s - self._seen[0][0] > RATE_S:
            self._seen.popleft()
        self._seen.append((at_s, height))

    def __str__(self) -> str:
        if len(self._seen) < 2:
            return "-"
        (first_s, first), (last_s, last) = self._seen[0], self._seen[-1]
        return f"{(last - first) * 60 / max(LOOK_S, last_s - first_s):.0f} a minute"


def view(said: Mapping[str, Any], pace: BlockRate) -> RenderableType:
    """Render a node's status as one screen."""
    programs = {peer["key"]: peer["program"] for peer in said["peers"] if peer["connected"]}
    rows = [
        (
            sanitise_name(one["name"]) or one["key"][:16],
            "connected" if one["connected"] else "away",
            "primary" if one["key"] == said["primary"] else "",
            "" if programs.get(one["key"], "same") == "same" else "different software",
        )
        for one in said["validators"]
    ]
    now_ms = wall_ms() + int(said["clock_ahead_ms"])
    storage, vault = said["storage"], said["vault"]
    facts = [
        ("blocks", pace),
        ("newest block", f"{max(0, now_ms - int(said['tip_time_ms'])) // 1000} s ago"),
        ("pending transactions", said["mempool"]["pending"]),
        ("records stored", vault.get("envelopes", "-")),
        ("replication", said.get("replication", {}).get("note") or "complete"),
        ("free disk space", f"{storage.get('free', 0) / GIB:.1f} GiB"),
        *((f"failing: {one['part']}", one["reason"]) for one in said["failing"]),
    ]
    return Group(
        # wrap, because the reason for a stall is at the end
        Text(summary(said), no_wrap=False, overflow="fold"),
        table("Validators", ("who", "way", "now", "program"), rows),
        sheet("Activity", facts),
    )


async def _ask(node: str) -> dict[str, Any]:
    return await target(node).status()


async def _follow(node: str, console: Console) -> None:
    """Refresh the view continuously.

    The node is resolved on every poll, because its ports may change after a restart.
    """
    pace, status = BlockRate(), await _ask(node)
    with Live(console=console, auto_refresh=False, screen=True) as live:

        def show() -> None:
            pace.note(monotonic_s(), int(status["height"]))
            live.update(view(status, pace), refresh=True)

        async def refresh() -> None:
            nonlocal status
            try:
                status = await _ask(node)
            except Refused as refusal:
                status = {**status, "healthy": False, "reason": f"does not answer: {refusal.detail}"}
            show()

        show()
        await periodically(LOOK_S, refresh, wait_first=True)
