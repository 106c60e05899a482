"""What a node counts: under names that operators know, and nothing that nobody counts."""

from __future__ import annotations

import inspect
import re
import sys
from collections import defaultdict
from types import SimpleNamespace

import msgspec
import pytest

from consilium.node.custody.resharing.report import RepairReport
from consilium.node.metrics.descriptions import SERIES
from consilium.node.metrics.registry import Metrics
from consilium.p2p.metrics import LaneMetrics, MeshMetrics
from consilium.runtime.jobs import JobStatus
from consilium.storage.vault.private_data import PrivateDataTotals
from tests.architecture.rules import product_files

ANSWERING = {"watch", "value", "exposition"}
"""Methods that record nothing."""


def everything() -> Metrics:
    metrics = Metrics()
    metrics.watch(MeshMetrics(), lambda: 0)
    metrics.syncing(lambda: {"base_height": 0, "snapshots": [], "fetching": None})
    metrics.rules(SimpleNamespace(missing=[]))
    metrics.ending(lambda: 1, lambda: {"certificate": 86_400.0})
    metrics.disks(lambda: {"free": 0, "warning": ""})
    metrics.register_unattested(SimpleNamespace(untold=0, untold_since_ms=None), lambda: 0, lambda: 0)
    metrics.sections(
        defaultdict(
            lambda: lambda: {"ahead_ms": 0, "lapsed": (), "halted": False, "warning": ""},
            jobs=lambda: [msgspec.to_builtins(JobStatus("eraser", last_success_ms=1))],
        )
    )
    metrics.repair(RepairReport()._asdict)
    metrics.backups(lambda: (60.0, 3_600.0, 0.25), lambda: False)
    metrics.letters(lambda: PrivateDataTotals(0, 0))
    metrics.replication(lambda: {"replicated": True, "under_replicated": 0, "missing": 0, "fetched": 0})
    metrics.register_failures(lambda: 0, lambda: 0)
    metrics.fault_tolerance(
        lambda: {"failures_tolerated": 1, "failures_tolerated_max": 2, "missing_votes": [{"name": "east"}]}
    )
    metrics.clock(lambda: {"ahead_ms": 0, "confirmed_age_ms": 0})
    return metrics


def test_each_metric_appears_under_its_documented_name() -> None:
    metrics = Metrics()
    metrics.committed(7, {"ok": 3, "consent.unknown": 1})
    metrics.committed(8, {})
    metrics.view(2)
    mesh = MeshMetrics(
        votes=LaneMetrics(bytes_out=100),
        bulk=LaneMetrics(dropped=1, refused=2),
        connects=4,
        disconnects=3,
        dial_failures=5,
        handshakes_refused=6,
        handshake_failures=1,
        handshakes_displaced=8,
        faults=1,
        bans=2,
    )
    metrics.watch(mesh, lambda: 9)
    fetching = {"keys": 70, "blocks": 12, "refused": 1}
    metrics.syncing(lambda: {"base_height": 40, "snapshots": [41, 51], "fetching": fetching})
    metrics.register_unattested(SimpleNamespace(untold=3, untold_since_ms=1_000), lambda: 2, lambda: 4_500)
    checker = SimpleNamespace(process_count=1)
    metrics.checking(checker)
    checker.process_count = 2
    metrics.executed(0.002)
    metrics.synced("chain", 0.004)
    metrics.commit_latency(0.1)
    metrics.mempool(5, 4_096)
    metrics.refused("mempool.full")
    metrics.peers(3)
    metrics.released("ok")
    metrics.released("access.not_allowed")
    metrics.loop_lag(0.001)
    metrics.rpc_call("node.status", "ok", 0.01)
    metrics.rpc_connections(4)
    metrics.subscriptions(1)
    metrics.slow_subscriber()
    expected: dict[tuple[str, tuple[tuple[str, str], ...]], float] = {
        ("consilium_height", ()): 8,
        ("consilium_blocks_total", ()): 2,
        ("consilium_releases_untold", ()): 3,
        ("consilium_releases_untold_age_seconds", ()): 3.5,
        ("consilium_erasures_unattested", ()): 2,
        ("consilium_transactions_total", (("outcome", "ok"),)): 3,
        ("consilium_transactions_total", (("outcome", "consent.unknown"),)): 1,
        ("consilium_block_transactions_sum", ()): 4,
        ("consilium_view", ()): 2,
        ("consilium_view_changes_total", ()): 9,
        ("consilium_block_execute_seconds_count", ()): 1,
        ("consilium_fsync_seconds_sum", (("store", "chain"),)): 0.004,
        ("consilium_commit_seconds_count", ()): 1,
        ("consilium_base_height", ()): 40,
        ("consilium_snapshots", ()): 2,
        ("consilium_sync_keys", ()): 70,
        ("consilium_sync_blocks", ()): 12,
        ("consilium_sync_refused", ()): 1,
        ("consilium_checking_processes", ()): 2,
        ("consilium_mempool_transactions", ()): 5,
        ("consilium_mempool_bytes", ()): 4_096,
        ("consilium_refused_total", (("code", "mempool.full"),)): 1,
        ("consilium_peers_connected", ()): 3,
        ("consilium_peer_bytes_total", (("direction", "out"), ("lane", "votes"))): 100,
        ("consilium_peer_faults_total", ()): 1,
        ("consilium_peer_messages_dropped_total", (("lane", "bulk"),)): 3,
        ("consilium_peer_links_total", ()): 4,
        ("consilium_peer_links_lost_total", ()): 3,
        ("consilium_peer_dials_failed_total", ()): 5,
        ("consilium_peer_handshakes_failed_total", ()): 7,
        ("consilium_peer_handshakes_displaced_total", ()): 8,
        ("consilium_peer_bans_total", ()): 2,
        ("consilium_releases_total", (("outcome", "ok"),)): 1,
        ("consilium_releases_total", (("outcome", "access.not_allowed"),)): 1,
        ("consilium_event_loop_lag_seconds_count", ()): 1,
        ("consilium_rpc_seconds_count", (("method", "node.status"), ("outcome", "ok"))): 1,
        ("consilium_rpc_connections", ()): 4,
        ("consilium_rpc_subscriptions", ()): 1,
        ("consilium_rpc_slow_subscribers_total", ()): 1,
    }
    found = {(name, labels): metrics.value(name, **dict(labels)) for name, labels in expected}
    assert found == expected
    text = metrics.exposition().decode()
    for (name, _), _ in expected.items():
        assert name in text


def test_two_nodes_in_one_process_have_separate_metrics() -> None:
    first, second = Metrics(), Metrics()
    first.set_height(5)
    assert (first.value("consilium_height"), second.value("consilium_height")) == (5, 0)
    assert first.value("consilium_refused_total", code="never.seen") == 0


@pytest.mark.parametrize(
    "method", [name for name, _ in inspect.getmembers(Metrics, inspect.isfunction) if name[0] != "_"]
)
def test_every_metrics_method_is_called_by_the_node(method: str) -> None:
    """A series that nothing feeds says that all is well."""
    if method in ANSWERING:
        return
    called = re.compile(rf"metrics\.{method}\b")
    sources = [path for path in product_files("node") if path.parent.name != "metrics"]
    assert any(called.search(path.read_text(encoding="utf-8")) for path in sources)


def test_every_series_has_a_help_text() -> None:
    families = {family.name: family.documentation for family in everything().registry.collect()}
    assert {name: text for name, text in families.items() if not name.startswith("process_")} == SERIES
    assert "process_resident_memory_bytes" in families or sys.platform != "linux"
    assert [name for name, text in SERIES.items() if not text.endswith(".")] == []
