"""Generate the metrics reference."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from consilium.node.custody.resharing.report import RepairReport
from consilium.node.metrics.descriptions import SERIES
from consilium.node.metrics.registry import Metrics
from consilium.p2p.metrics import MeshMetrics
from consilium.storage.vault.private_data import PrivateDataTotals
from scripts.tooling.docs.markdown import prose, table


class _Nothing(NamedTuple):
    """A stub that reports no pending work."""

    untold: int = 0
    untold_since_ms: int | None = None
    missing: tuple[str, ...] = ()


def page() -> str:
    """Return the table in the order of `SERIES`. Raises KeyError if a described series does not exist."""
    types = {family.name: family.type for family in _everything().registry.collect()}
    rows = []
    for name, text in SERIES.items():
        series_name = f"{name}_total" if types[name] == "counter" else name
        rows.append((f"`{series_name}`", types[name], prose(text)))
    return table(("series", "type", "meaning"), rows)


def _everything() -> Metrics:
    """Return a node's metrics with every run-time collector attached."""
    metrics = Metrics()
    metrics.watch(MeshMetrics(), lambda: 0)
    metrics.syncing(lambda: {"base_height": 0, "snapshots": [], "fetching": None})
    metrics.rules(_Nothing())
    metrics.ending(int, dict)
    metrics.disks(lambda: {"free": 0, "warning": ""})
    metrics.clock(lambda: {"ahead_ms": 0, "confirmed_age_ms": 0})
    metrics.register_unattested(_Nothing(), lambda: 0, lambda: 0)
    metrics.sections(
        defaultdict(lambda: lambda: {"ahead_ms": 0, "lapsed": (), "halted": False, "warning": ""})
    )
    metrics.backups(lambda: (0, 0, 0), lambda: False)
    metrics.letters(lambda: PrivateDataTotals(0, 0))
    metrics.replication(lambda: {"replicated": True, "under_replicated": 0, "missing": 0, "fetched": 0})
    metrics.repair(RepairReport()._asdict)
    metrics.register_failures(lambda: 0, lambda: 0)
    metrics.fault_tolerance(
        lambda: {"failures_tolerated": 1, "failures_tolerated_max": 1, "missing_votes": [{"name": "east"}]}
    )
    return metrics
