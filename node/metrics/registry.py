"""A node's Prometheus metrics. Each node has its own registry, because tests run several nodes in one process.

Callers use typed methods, so series and label names appear only here. Labels have low cardinality (error codes,
kinds, channels). They never contain ids, which would leak data and use unbounded memory.

Source: prometheus.io/docs/practices/naming.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from consilium.node.custody.local_reads.committer import ReadBacklog
from consilium.node.metrics.backups import BackupCollector
from consilium.node.metrics.descriptions import describe
from consilium.node.metrics.emergency import EmergencyMetrics
from consilium.node.metrics.fault_tolerance import FaultToleranceCollector
from consilium.node.metrics.repair import RepairCollector
from consilium.node.metrics.replication import ReplicationCollector
from consilium.node.metrics.sections import SectionCollector
from consilium.p2p.frame import Lane
from consilium.p2p.metrics import MeshMetrics
from consilium.runtime.job_metrics import JobCollector
from consilium.runtime.process_metrics import add_process_metrics
from consilium.storage.vault.private_data import PrivateDataTotals

CONTENT_TYPE: Final = CONTENT_TYPE_LATEST

_FAST_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)
_LAG_S: Final = tuple(
    ms / 1e3 for ms in (1, 2.5, 5, 7.5, 10, 12.5, 15, 17.5, 20, 25, 30, 50, 100, 250, 1_000)
)
"""These buckets are dense around the acceptable lag (docs/performance.md), because buckets limit quantile precision.
"""
_SLOW_S: Final = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
_COUNTS: Final = (0, 1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000)

_log = structlog.get_logger("consilium.metrics")


class _SafeCollector(Collector):
    """A collector wrapper that logs failures, so that one failing collector does not break the scrape."""

    def __init__(self, collector: Collector) -> None:
        self._collector = collector

    def collect(self) -> Iterator[Metric]:
        try:
            metrics = list(self._collector.collect())
        except Exception as error:  # noqa: BLE001 - one failing collector must not break the others; it is logged
            _log.warning("metrics.missing", error=f"{type(error).__name__}: {error}")
            return
        yield from metrics


class _MeshCollector(Collector):
    """Collects the counters of the mesh and the consensus driver."""

    def __init__(self, mesh: MeshMetrics, view_changes: Callable[[], int]) -> None:
        self._mesh = mesh
        self._view_changes = view_changes

    def collect(self) -> Iterator[CounterMetricFamily]:
        mesh = self._mesh
        for name, value in (
            ("consilium_view_changes", self._view_changes()),
            ("consilium_peer_faults", mesh.faults),
            ("consilium_peer_bans", mesh.bans),
            ("consilium_peer_links", mesh.connects),
            ("consilium_peer_links_lost", mesh.disconnects),
            ("consilium_peer_dials_failed", mesh.dial_failures),
            ("consilium_peer_handshakes_failed", mesh.handshakes_refused + mesh.handshake_failures),
            ("consilium_peer_handshakes_displaced", mesh.handshakes_displaced),
        ):
            yield CounterMetricFamily(*describe(name), value=value)
        bytes_metric = CounterMetricFamily(*describe("consilium_peer_bytes"), labels=["lane", "direction"])
        dropped_metric = CounterMetricFamily(*describe("consilium_peer_messages_dropped"), labels=["lane"])
        for lane in Lane:
            name, lane_counters = lane.name.lower(), mesh.lane(lane)
            bytes_metric.add_metric([name, "in"], lane_counters.bytes_in)
            bytes_metric.add_metric([name, "out"], lane_counters.bytes_out)
            dropped_metric.add_metric([name], lane_counters.dropped + lane_counters.refused)
        yield bytes_metric
        yield dropped_metric


class _SyncCollector(Collector):
    """Collects snapshot synchronisation progress."""

    def __init__(self, status: Callable[[], dict[str, Any]]) -> None:
        self._status = status

    def collect(self) -> Iterator[GaugeMetricFamily]:
        status = self._status()
        sync_progress = status["fetching"] or {}
        for name, value in (
            ("consilium_base_height", status["base_height"]),
            ("consilium_snapshots", len(status["snapshots"])),
            ("consilium_sync_keys", sync_progress.get("keys", 0)),
            ("consilium_sync_blocks", sync_progress.get("blocks", 0)),
            ("consilium_sync_refused", sync_progress.get("refused", 0)),
        ):
            yield GaugeMetricFamily(*describe(name), value=value)


class _ExpiryCollector(Collector):
    """Collects the time until certificates and other items expire."""

    def __init__(self, soon: Callable[[], int], left_s: Callable[[], Mapping[str, float]]) -> None:
        self._soon = soon
        self._left_s = left_s

    def collect(self) -> Iterator[GaugeMetricFamily]:
        yield GaugeMetricFamily(*describe("consilium_ending_soon"), value=self._soon())
        expiry_metric = GaugeMetricFamily(*describe("consilium_ends_in_seconds"), labels=["what"])
        for kind, seconds_left in self._left_s().items():
            expiry_metric.add_metric([kind], seconds_left)
        yield expiry_metric


class _DiskCollector(Collector):
    """Collects disk usage."""

    def __init__(self, usage: Callable[[], Mapping[str, Any]]) -> None:
        self._usage = usage

    def collect(self) -> Iterator[GaugeMetricFamily]:
        usage = self._usage()
        if "free" in usage:  # It is absent before the first measurement, or if measuring failed.
            yield GaugeMetricFamily(*describe("consilium_disk_free_bytes"), value=usage["free"])
            yield GaugeMetricFamily(*describe("consilium_disk_warning"), value=int(bool(usage["warning"])))


class MissingRulesSource(Protocol):
    """Reports the approved contract versions that this program lacks."""

    @property
    def missing(self) -> Sequence[object]: ...


class _MissingRulesCollector(Collector):
    """Collects the number of missing contract versions."""

    def __init__(self, watch: MissingRulesSource) -> None:
        self._watch = watch

    def collect(self) -> Iterator[GaugeMetricFamily]:
        yield GaugeMetricFamily(*describe("consilium_rules_missing"), value=len(self._watch.missing))


class _FailureCollector(Collector):
    """Collects the failing components and dropped log lines."""

    def __init__(self, failing: Callable[[], int], lines_dropped: Callable[[], int]) -> None:
        self._failing = failing
        self._lines_dropped = lines_dropped

    def collect(self) -> Iterator[GaugeMetricFamily | CounterMetricFamily]:
        yield GaugeMetricFamily(*describe("consilium_parts_failing"), value=self._failing())
        yield CounterMetricFamily(*describe("consilium_log_lines_dropped"), value=self._lines_dropped())


class _ClockCollector(Collector):
    """Collects the clock skew and the age of the last freshness check."""

    def __init__(self, status: Callable[[], dict[str, Any]]) -> None:
        self._status = status

    def collect(self) -> Iterator[GaugeMetricFamily]:
        status = self._status()
        yield GaugeMetricFamily(*describe("consilium_clock_ahead_seconds"), value=status["ahead_ms"] / 1000)
        confirmed_age_ms = status["confirmed_age_ms"]
        if confirmed_age_ms is not None:
            yield GaugeMetricFamily(
                *describe("consilium_confirmed_age_seconds"), value=confirmed_age_ms / 1000
            )


class UnattestedReleases(Protocol):
    """A custodian's count of verdicts with unattested releases, and the time of the oldest in milliseconds."""

    @property
    def untold(self) -> int: ...

    @property
    def untold_since_ms(self) -> int | None: ...


class _AttestationCollector(Collector):
    """Collects a custodian's unattested releases and erasures."""

    def __init__(
        self, releases: UnattestedReleases, unattested: Callable[[], int], clock_ms: Callable[[], int]
    ) -> None:
        self._releases = releases
        self._unattested = unattested
        self._clock_ms = clock_ms

    def collect(self) -> Iterator[GaugeMetricFamily]:
        unattested_count, since_ms = self._releases.untold, self._releases.untold_since_ms
        age_s = 0.0 if since_ms is None else max(0, self._clock_ms() - since_ms) / 1000
        for name, value in (
            ("consilium_releases_untold", unattested_count),
            ("consilium_releases_untold_age_seconds", age_s),
            ("consilium_erasures_unattested", self._unattested()),
        ):
            yield GaugeMetricFamily(*describe(name), value=value)


class _PrivateDataCollector(Collector):
    """Collects the count and size of stored private data."""

    def __init__(self, totals: Callable[[], PrivateDataTotals]) -> None:
        self._totals = totals

    def collect(self) -> Iterator[GaugeMetricFamily]:
        totals = self._totals()
        yield GaugeMetricFamily(*describe("consilium_letters"), value=totals.letters)
        yield GaugeMetricFamily(*describe("consilium_letter_bytes"), value=totals.bytes)


class VerifierPool(Protocol):
    """Reports the number of running signature verifier processes."""

    @property
    def process_count(self) -> int: ...


class Metrics:
    """All collectors of one node."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry(auto_describe=False)
        self._children: dict[tuple[Any, ...], Any] = {}
        add_process_metrics(self.registry)
        self._create_chain_metrics()
        self._create_network_metrics()
        self._create_service_metrics()
        self.emergencies = EmergencyMetrics(self.registry)
        self._uncommitted = Gauge(*describe("consilium_own_readings_uncommitted"), registry=self.registry)
        self._readings_alarm = Gauge(*describe("consilium_own_readings_alarm"), registry=self.registry)

    def own_readings(self, backlog: ReadBacklog) -> None:
        """Record the backlog of uncommitted local reads."""
        self._uncommitted.set(backlog.count)
        self._readings_alarm.set(int(backlog.is_overdue or bool(backlog.damage)))

    def _create_chain_metrics(self) -> None:
        registry = self.registry
        self._height = Gauge(*describe("consilium_height"), registry=registry)
        self._view = Gauge(*describe("consilium_view"), registry=registry)
        self._blocks = Counter(*describe("consilium_blocks"), registry=registry)
        self._transactions = Counter(*describe("consilium_transactions"), ["outcome"], registry=registry)
        self._block_transactions = Histogram(
            *describe("consilium_block_transactions"), buckets=_COUNTS, registry=registry
        )
        self._execute = Histogram(
            *describe("consilium_block_execute_seconds"), buckets=_FAST_S, registry=registry
        )
        self._fsync = Histogram(
            *describe("consilium_fsync_seconds"), ["store"], buckets=_FAST_S, registry=registry
        )
        self._commit = Histogram(*describe("consilium_commit_seconds"), buckets=_SLOW_S, registry=registry)

    def _create_network_metrics(self) -> None:
        registry = self.registry
        self._peers = Gauge(*describe("consilium_peers_connected"), registry=registry)

    def _create_service_metrics(self) -> None:
        registry = self.registry
        self._checking = Gauge(*describe("consilium_checking_processes"), registry=registry)
        self._mempool = Gauge(*describe("consilium_mempool_transactions"), registry=registry)
        self._mempool_bytes = Gauge(*describe("consilium_mempool_bytes"), registry=registry)
        self._refused = Counter(*describe("consilium_refused"), ["code"], registry=registry)
        self._releases = Counter(*describe("consilium_releases"), ["outcome"], registry=registry)
        self._attestations = Counter(
            *describe("consilium_release_attestations"), ["outcome"], registry=registry
        )
        self._lag = Histogram(
            *describe("consilium_event_loop_lag_seconds"), buckets=_LAG_S, registry=registry
        )
        self._rpc = Histogram(
            *describe("consilium_rpc_seconds"), ["method", "outcome"], buckets=_SLOW_S, registry=registry
        )
        self._rpc_connections = Gauge(*describe("consilium_rpc_connections"), registry=registry)
        self._subscriptions = Gauge(*describe("consilium_rpc_subscriptions"), registry=registry)
        self._slow_subscribers = Counter(*describe("consilium_rpc_slow_subscribers"), registry=registry)

    def committed(self, height: int, outcomes: dict[str, int]) -> None:
        """Record a committed block. `outcomes` counts its executed and skipped transactions."""
        self._height.set(height)
        self._blocks.inc()
        self._block_transactions.observe(sum(outcomes.values()))
        for outcome, count in outcomes.items():
            self._child(self._transactions, outcome).inc(count)

    def set_height(self, height: int) -> None:
        """Set the height after startup or a snapshot sync."""
        self._height.set(height)

    def view(self, view: int) -> None:
        """Set the current consensus view."""
        self._view.set(view)

    def watch(self, mesh: MeshMetrics, view_changes: Callable[[], int]) -> None:
        """Register the mesh and view change counters. Call this once."""
        self._register(_MeshCollector(mesh, view_changes))

    def syncing(self, status: Callable[[], dict[str, Any]]) -> None:
        """Register the snapshot metrics. Call this once."""
        self._register(_SyncCollector(status))

    def fault_tolerance(self, status: Callable[[], dict[str, Any]]) -> None:
        """Register the metrics of missing votes. Call this once."""
        self._register(FaultToleranceCollector(status))

    def disks(self, usage: Callable[[], Mapping[str, Any]]) -> None:
        """Register the disk metrics. Call this once."""
        self._register(_DiskCollector(usage))

    def ending(self, soon: Callable[[], int], left_s: Callable[[], Mapping[str, float]]) -> None:
        """Register the expiry metrics. Call this once."""
        self._register(_ExpiryCollector(soon, left_s))

    def register_unattested(
        self, releases: UnattestedReleases, unattested: Callable[[], int], clock_ms: Callable[[], int]
    ) -> None:
        """Register the metrics for unattested releases and erasures. Call this once."""
        self._register(_AttestationCollector(releases, unattested, clock_ms))

    def replication(self, status: Callable[[], dict[str, Any]]) -> None:
        """Register the metrics of record replication. Call this once."""
        self._register(ReplicationCollector(status))

    def repair(self, status: Callable[[], dict[str, Any]]) -> None:
        """Register the metrics of key share repair. Call this once."""
        self._register(RepairCollector(status))

    def letters(self, totals: Callable[[], PrivateDataTotals]) -> None:
        """Register the private data metrics. Call this once."""
        self._register(_PrivateDataCollector(totals))

    def backups(
        self, ages_s: Callable[[], tuple[float, float, float] | None], lacks_target: Callable[[], bool]
    ) -> None:
        """Register the ages of the newest backups and of the journal. Call this once."""
        self._register(BackupCollector(ages_s, lacks_target))

    def checking(self, checker: VerifierPool) -> None:
        """Register the count of signature verifier processes."""
        self._checking.set_function(lambda: checker.process_count)

    def sections(self, sections: Mapping[str, Callable[[], Any]]) -> None:
        """Register the gauges that are read from the status sections. Call this once."""
        self._register(SectionCollector(sections))
        self._register(JobCollector(sections.get("jobs", list)))

    def clock(self, status: Callable[[], dict[str, Any]]) -> None:
        """Register the clock metrics. Call this once."""
        self._register(_ClockCollector(status))

    def rules(self, watch: MissingRulesSource) -> None:
        """Register the count of missing contract versions. Call this once."""
        self._register(_MissingRulesCollector(watch))

    def register_failures(self, failing: Callable[[], int], lines_dropped: Callable[[], int]) -> None:
        """Register the counts of failing components and dropped log lines. Call this once."""
        self._register(_FailureCollector(failing, lines_dropped))

    def _register(self, collector: Collector) -> None:
        self.registry.register(_SafeCollector(collector))

    def executed(self, seconds: float) -> None:
        """Record a block's execution time."""
        self._execute.observe(seconds)

    def synced(self, store: str, seconds: float) -> None:
        """Record the duration of a synced write. `store` is `chain` or `promise`."""
        self._child(self._fsync, store).observe(seconds)

    def commit_latency(self, seconds: float) -> None:
        """Record the time from a transaction's admission to its commit."""
        self._commit.observe(seconds)

    def mempool(self, transactions: int, bytes_held: int) -> None:
        """Set the mempool's size."""
        self._mempool.set(transactions)
        self._mempool_bytes.set(bytes_held)

    def refused(self, code: str, count: int = 1) -> None:
        """Count rejected transactions by error code."""
        self._child(self._refused, code).inc(count)

    def peers(self, connected: int) -> None:
        """Set the number of connected peers."""
        self._peers.set(connected)

    def released(self, outcome: str) -> None:
        """Count a release request by its outcome, "ok" or an error code."""
        self._releases.labels(outcome).inc()

    def attested(self, outcome: str, count: int) -> None:
        """Count release attestations for `count` verdicts by outcome, "ok" or an error code."""
        self._attestations.labels(outcome).inc(count)

    def loop_lag(self, seconds: float) -> None:
        """Record the event loop's delay."""
        self._lag.observe(seconds)

    def rpc_call(self, method: str, outcome: str, seconds: float) -> None:
        """Record an RPC call. `method` is a known method name or `-`."""
        self._child(self._rpc, method, outcome).observe(seconds)

    def rpc_connections(self, count: int) -> None:
        """Set the number of open RPC connections."""
        self._rpc_connections.set(count)

    def subscriptions(self, change: int) -> None:
        """Count a subscription that opened (+1) or ended (-1)."""
        self._subscriptions.inc(change)

    def slow_subscriber(self) -> None:
        """Count a subscriber that was dropped for being slow."""
        self._slow_subscribers.inc()

    def _child(self, parent: Any, *labels: str) -> Any:
        """Return the series with these labels from a cache.

        The Prometheus client's own lookup is slower than counting.
        """
        key = parent, *labels
        series = self._children.get(key)
        if series is None:
            series = self._children[key] = parent.labels(*labels)
        return series

    def value(self, name: str, **labels: str) -> float:
        """Return a sample's current value, or 0 if it does not exist yet."""
        return self.registry.get_sample_value(name, labels) or 0.0

    def exposition(self) -> bytes:
        """Return all series in the Prometheus text format."""
        return generate_latest(self.registry)
