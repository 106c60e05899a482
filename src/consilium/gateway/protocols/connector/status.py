"""The connector's status report, stored in the database so that other processes can read it."""

from __future__ import annotations

from typing import Any

from consilium.database import TRANSIENT, Database
from consilium.gateway.protocols.connector.state_store import SyncStateStore, stored_sources
from consilium.gateway.protocols.connector.submission import SubmissionStats
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms


class StatusWriter:
    """Saves the FHIR connector's progress and last error. Updates block on disk I/O, but are infrequent."""

    def __init__(
        self, state_store: SyncStateStore, url: str, stats: SubmissionStats, round_ms: int | None = None
    ) -> None:
        self._state_store = state_store
        self._stats = stats
        self._status: dict[str, Any] = {
            "url": url,
            "round_ms": round_ms,
            "trouble": None,
            "types_left_out": {},
        }
        self._last_error: dict[str, Any] | None = None

    def record_retry(self, refusal: Refused | None, pause_s: float) -> None:
        """Record an error and the delay before the retry. None records recovery."""
        if refusal is None:
            self._last_error = None
        else:
            now_ms = wall_ms()
            since_ms = self._last_error["since_ms"] if self._last_error else now_ms
            self._last_error = {
                "code": refusal.code,
                "detail": refusal.detail,
                "since_ms": since_ms,
                "again_ms": now_ms + int(pause_s * 1000),
            }
        self._write()

    def record_cycle(self, errors_by_type: dict[str, Refused]) -> None:
        """Record a completed sync cycle and the types that it skipped."""
        self._last_error = None
        self._status["round_ms"] = wall_ms()
        self._status["types_left_out"] = {
            resource_type: str(refusal) for resource_type, refusal in errors_by_type.items()
        }
        self._write()

    def report(self) -> dict[str, Any]:
        """Return the current status. This does not block."""
        return self._status | {
            "trouble": self._last_error,
            "taken": self._stats.imported_count,
            "taken_out": self._stats.retracted_count,
            "left_out": self._stats.errors_by_name,
            "merged": self._stats.merged,
        }

    def _write(self) -> None:
        try:
            self._state_store.save_status(self.report())
        except Refused as refusal:
            # The connector must outlast an outage, which its log reports, but must not continue without its lock.
            if refusal.code not in TRANSIENT or refusal.code == "database.lock_lost":
                raise


def statuses(database: Database) -> list[dict[str, Any]]:
    """Return each source server's last status, with resource counts and whether a connector is running (`runs`).

    `review` is the number of the server's open items in the review queue.

    Raises:
        Refused: `database.*`.
    """
    reports, queue = [], ReviewQueue(database)
    for source in stored_sources(database):
        state_store = SyncStateStore(database, source)
        counts_by_status = {
            sync_status.name.lower(): count for sync_status, count in state_store.counts().items()
        }
        if (release_lock := database.backend.try_lock(state_store.lock_name)) is not None:
            release_lock()
        status = state_store.status()
        open_items = queue.totals(status.get("url", "")).open
        reports.append(
            {**status, "resources": counts_by_status, "runs": release_lock is None, "review": open_items}
        )
    return reports
