"""`consilium cluster`: run a network of several institutions on this computer."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console
from rich.live import Live
from rich.table import Table

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import beginning, duration, when
from consilium.appkit.cli.output import Answer, Report, example, one_line, table
from consilium.appkit.cli.parameters import argument, duration_option, option
from consilium.appkit.cli.runner import reported
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import terms
from consilium.runtime.clock import wall_ms
from consilium.runtime.periodic import periodically
from consilium.testkit.cluster import folder as clusters
from consilium.testkit.cluster.folder import NodeReport

WATCH_S: Final = 0.5
COLUMNS: Final = ("node", "pid", "height", "age", "view", "primary", "peers", "kept", "port", "state")
"""The columns that fit in 80 characters: `age` is the latest block's, `kept` counts envelopes, and `port` is the RPC
port.
"""


app = group()

FolderArgument = Annotated[Path, argument("DIR", "The cluster's folder.")]
OnlyOption = Annotated[
    list[int] | None, option("--only N", "Only this node. Repeatable.", min=0, show_default="all")
]


@app.command(
    "create",
    epilog=example(
        "consilium cluster create demo --nodes 4", "consilium cluster create past --begins 2022-03-01"
    ),
)
@reported
def create(
    report: Report,
    folder: FolderArgument,
    nodes: Annotated[int, option("--nodes", "The number of institutions.", min=1, max=60)] = 4,
    network: Annotated[str, option("--name", "The network's name.")] = "local",
    hosts: Annotated[
        str | None,
        option(
            "--hosts TEMPLATE",
            "For containers, each node's host name, with {} for its number. The nodes then listen on all "
            f"interfaces, on p2p port {clusters.HOST_P2P_PORT} and RPC port {clusters.HOST_RPC_PORT}.",
            show_default="all on this computer",
        ),
    ] = None,
    settings_file: Annotated[
        Path | None,
        option(
            "--settings FILE", "A TOML file with non-default network settings, such as `review_ms = 60000`."
        ),
    ] = None,
    begins_ms: Annotated[
        int | None,
        option(
            "--begins TIME",
            "Start the network's test clock at this time. Only for clusters on a single computer.",
            parser=beginning,
            show_default="now",
        ),
    ] = None,
) -> Answer:
    """Create a network of several institutions in a new folder, with keys, wallets, genesis and stores.

    The last institution is also a legal authority, and the last two issue credentials.
    """
    with report.progress("creating") as update_bar:
        step_numbers = iter(range(1, 2 * nodes + 1))
        node_folders = clusters.create_cluster(
            folder,
            nodes,
            network=network,
            hosts=hosts,
            decided={} if settings_file is None else terms.changes_from(settings_file),
            begins_ms=begins_ms,
            progress=lambda step: update_bar(next(step_numbers), 2 * nodes),
        )
    chain_id = clusters.cluster_genesis(folder).chain_id.hex()
    json_output = {
        "folder": str(folder),
        "genesis": str(folder / clusters.GENESIS_FILE),
        "chain_id": chain_id,
        "nodes": [
            {"folder": str(node.path), "name": node.name, "institution": node.card().institution.hex()}
            for node in node_folders
        ],
    }
    rows = [(node["name"], node["institution"], node["folder"]) for node in json_output["nodes"]]  # type: ignore[index]
    title = f"{network}, chain {chain_id}"
    return Answer(json_output, table(title, ("node", "institution", "folder"), rows))


@app.command("start", epilog=example("consilium cluster start demo"))
@reported
def start(
    report: Report,
    folder: FolderArgument,
    only: OnlyOption = None,
    timeout_s: Annotated[
        float,
        duration_option(
            "--timeout",
            "How long to wait for every node to become healthy.",
            "seconds",
            is_whole=False,
            min=1,
            max=3_600,
        ),
    ] = clusters.START_TIMEOUT_S,
) -> Answer:
    """Start the stopped nodes and wait until all are healthy. They keep running after this command exits."""
    started_nodes = asyncio.run(
        clusters.start_cluster(
            folder, only=_validate_only(folder, only), timeout_s=timeout_s, progress=report.note
        )
    )
    names = [node.name for node in started_nodes]
    reports = asyncio.run(clusters.cluster_status(folder))
    json_output = {"started": names, "nodes": [_report_json(node_report) for node_report in reports]}
    return Answer(json_output, _table(folder, reports))


@app.command(
    "status", epilog=example("consilium cluster status demo", "consilium cluster status demo --watch")
)
@reported
def status(
    report: Report,
    folder: FolderArgument,
    watch: Annotated[bool, option("--watch", "Refresh the display until Ctrl-C.")] = False,
) -> None:
    """Show each node's process, block height and peers.

    Exit status 1 means that a node is unhealthy, or that missing votes leave the chain one failure from halting.
    """
    if watch and report.as_json:
        raise typer.BadParameter(
            "--watch cannot be combined with --json: call the command repeatedly instead"
        )
    if watch:
        asyncio.run(_watch(folder, report.console))
        return
    reports = asyncio.run(clusters.cluster_status(folder))
    report.answer(Answer([_report_json(node_report) for node_report in reports], _table(folder, reports)))
    statuses = [node_report.status or {} for node_report in reports]
    if any(not node_status.get("healthy") or _risk(node_status) for node_status in statuses):
        raise typer.Exit(1)


@app.command("stop", epilog=example("consilium cluster stop demo"))
@reported
def stop(
    report: Report,
    folder: FolderArgument,
    only: OnlyOption = None,
    timeout_s: Annotated[
        float,
        duration_option(
            "--timeout",
            "How long to wait before killing a node.",
            "seconds",
            is_whole=False,
            min=0,
            max=3_600,
        ),
    ] = clusters.STOP_TIMEOUT_S,
) -> None:
    """Stop the running nodes, and kill any that exceed the timeout.

    Only processes that this cluster started are affected.
    """
    stop_results = asyncio.run(
        clusters.stop_cluster(folder, only=_validate_only(folder, only), timeout_s=timeout_s)
    )
    json_output = [{"name": node.name, "forced": not exited_cleanly} for node, exited_cleanly in stop_results]

    def show(console: Console) -> None:
        for node, exited_cleanly in stop_results:
            console.print(f"{node.name} {'stopped' if exited_cleanly else 'was forced to end'}")
        if not stop_results:
            console.print("no node was running")

    report.result(json_output, show)


@app.command(
    "clock", epilog=example("consilium cluster clock demo", "consilium cluster clock demo --forward 30d")
)
@reported
def clock(
    folder: FolderArgument,
    forward_ms: Annotated[
        int,
        option("--forward DURATION", "How far to advance the clock.", parser=duration, show_default="none"),
    ] = 0,
) -> Answer:
    """Show a cluster's test clock, or advance it by a duration such as 30d, 12h or 90m.

    The clock never goes back, and exists only for clusters on a single computer. Commands use it if
    CONSILIUM_TEST_CLOCK is set to DIR/clock.json.
    """
    test_clock = clusters.cluster_clock(folder)
    now_ms = test_clock.forward(forward_ms) if forward_ms else test_clock()
    if forward_ms:
        asyncio.run(clusters.reach_time(folder, now_ms))
    json_output = {"now_ms": now_ms, "ahead_ms": test_clock.ahead_ms}
    direction = "ahead" if test_clock.ahead_ms >= 0 else "behind"
    offset = timedelta(milliseconds=abs(test_clock.ahead_ms))
    return Answer(json_output, f"{when(now_ms)}, {offset} {direction}")


def _validate_only(folder: Path, node_numbers: Sequence[int] | None) -> Sequence[int] | None:
    """Return the node numbers given by `--only`, or None for all nodes. Raises `Refused` if a node does not exist."""
    node_count = len(clusters.open_cluster(folder))
    for index in node_numbers or ():
        if index >= node_count:
            raise Refused("cli.bad_value", f"--only {index}: the nodes are 0 to {node_count - 1}")
    return node_numbers or None


async def _watch(folder: Path, console: Console) -> None:
    with Live(console=console, auto_refresh=False, screen=console.is_terminal) as live:

        async def refresh() -> None:
            live.update(_table(folder, await clusters.cluster_status(folder)), refresh=True)

        await periodically(WATCH_S, refresh)


def _risk(node_status: Mapping[str, Any]) -> str:
    """Return why one more failure could halt the chain, or an empty string."""
    return one_line(node_status.get("fault_tolerance", {}).get("risk", ""))


def _report_json(report: NodeReport) -> dict[str, Any]:
    return asdict(report)


def _table(folder: Path, reports: Sequence[NodeReport]) -> Table:
    names = _names_by_key(folder)
    return table(str(folder), COLUMNS, [_row(report, names) for report in reports])


def _names_by_key(folder: Path) -> dict[str, str]:
    """Map node keys to names using the nodes' descriptor files, which also works for stopped nodes."""
    names_by_key: dict[str, str] = {}
    for node in clusters.open_cluster(folder):
        with contextlib.suppress(Refused):
            names_by_key[node.card().node_key.hex()] = node.name
    return names_by_key


def _row(report: NodeReport, names: Mapping[str, str]) -> tuple[object, ...]:
    node_status = report.status
    port = (report.rpc or "").rpartition(":")[2]
    if node_status is None:
        return (report.name, report.pid or "", *("",) * 6, port, report.error or "")
    primary = names.get(node_status["primary"], str(node_status["primary"])[:8])
    state = "healthy" if node_status["healthy"] else str(node_status.get("reason", "unhealthy"))
    if node_status["healthy"] and (risk := _risk(node_status)):
        state = f"at risk: {risk}"
    return (
        report.name,
        report.pid or "",
        node_status["height"],
        f"{max(0, wall_ms() + int(node_status.get('clock_ahead_ms', 0)) - int(node_status['tip_time_ms'])) // 1000} s",
        node_status["view"],
        primary,
        sum(1 for peer in node_status["peers"] if peer.get("connected")),
        node_status["vault"].get("envelopes", ""),
        port,
        state,
    )
