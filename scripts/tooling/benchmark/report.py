"""Print benchmark results as tables, and plot them."""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import itertools
from pathlib import Path
from typing import Any, Final

from rich.console import Console
from rich.measure import Measurement
from rich.table import Table

WIDTH_MAX: Final = 1_000
"""An upper bound on the width of any table, in characters."""


def option_values(options: argparse.Namespace) -> dict[str, Any]:
    """Return a run's command-line options, for inclusion in its results."""
    return {name: value for name, value in vars(options).items() if isinstance(value, int | float | str)}


def show(title: str, results: dict[str, Any]) -> None:
    """Print a column for each round and the median. Rounds with and without added latency get separate medians."""
    rounds = results.get("rounds", [])
    median_names = (
        ("median_without_delay", "median_with_delay") if "median_with_delay" in results else ("median",)
    )
    table = Table(title=f"scripts/bench {title}")
    table.add_column("figure", no_wrap=True)
    for number in range(1, len(rounds) + 1):
        table.add_column(f"round {number}" if len(rounds) > 1 else "value", justify="right")
    for name in median_names:
        table.add_column(name.replace("_", " "), justify="right", style="bold")
    flat_columns = [flatten(column) for column in [*rounds, *(results[name] for name in median_names)]]
    for name in dict.fromkeys([*flatten(results["median"]), *itertools.chain.from_iterable(flat_columns)]):
        table.add_row(name, *(format_number(flat_column.get(name)) for flat_column in flat_columns))
    # Without a terminal, rich assumes 80 columns and truncates names, so many would look identical.
    console = Console()
    table_width = Measurement.get(console, console.options.update(max_width=WIDTH_MAX), table).maximum
    Console(width=max(console.width, table_width)).print(table)
    if "summary" in results:
        print(results["summary"])
    if "delayed_to_plain" in results:
        print(
            f"delayed_to_plain {format_number(results['delayed_to_plain'])}: ratio_to_ceiling with / without delay"
        )


def flatten(figures: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested figures into dotted names, omitting values that are not numbers."""
    flat_figures: dict[str, Any] = {}
    for name, value in figures.items():
        if isinstance(value, dict):
            flat_figures |= flatten(value, f"{prefix}{name}.")
        elif isinstance(value, int | float) and not isinstance(value, bool):
            flat_figures[f"{prefix}{name}"] = value
    return flat_figures


def format_number(value: float | None) -> str:
    """Format a number with a precision that suits its size."""
    if value is None:
        return ""
    if abs(value) >= 100:
        return f"{value:,.0f}"
    return f"{value:.3g}"


def require_plots() -> None:
    """Exit the program if plotting is not available."""
    if importlib.util.find_spec("matplotlib") is None:
        raise SystemExit(
            "error: --plot needs matplotlib, which is not part of the project: pip install matplotlib"
        )


def plot(results: dict[str, Any], path: Path) -> None:
    """Plot each round's throughput over time against the machine's theoretical maximum, and plot the latencies."""
    pyplot: Any = importlib.import_module("matplotlib.pyplot")
    figure, (throughput_axes, latency_axes) = pyplot.subplots(1, 2, figsize=(12, 4.5))
    for number, round_figures in enumerate(results["rounds"], 1):
        points = round_figures["sampled"]
        pairs = itertools.pairwise(points)
        rates = [
            (end_s, (end_count - start_count) / (end_s - start_s))
            for (start_s, start_count), (end_s, end_count) in pairs
            if end_s > start_s
        ]
        throughput_axes.plot(
            [time_s for time_s, _ in rates], [rate for _, rate in rates], label=f"round {number}"
        )
    throughput_axes.axhline(
        results["median"]["verify_ceiling_tps"], linestyle="--", color="black", label="verify ceiling"
    )
    throughput_axes.set(
        xlabel="seconds", ylabel="transactions/s answered", ylim=(0, None), title="throughput"
    )
    throughput_axes.legend(fontsize=8)
    percentiles = ("p50", "p95", "p99")
    for position, name in enumerate(percentiles):
        latencies_ms = [
            round_figures["latency_ms"][name]
            for round_figures in results["rounds"]
            if round_figures["latency_ms"][name] is not None
        ]
        latency_axes.scatter([position] * len(latencies_ms), latencies_ms)
    latency_axes.set(
        xticks=range(len(percentiles)),
        xticklabels=percentiles,
        ylabel="ms",
        ylim=(0, None),
        title="submit to commit notice",
    )
    figure.tight_layout()
    figure.savefig(path, dpi=120)
