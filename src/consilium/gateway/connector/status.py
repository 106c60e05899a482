"""The connector's status report, stored in the database so that other processes can read it."""

from __future__ import annotations

from typing import Any

from consilium.database import TRANSIENT, Database
from consilium.gateway.connector.state_store import SyncStateStore, stored_sources
from consilium.gateway.connector.submission import SubmissionStats
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms


class StatusWriter:
    """Saves the FHIR connector's progress and last error. Updates block on disk I/O, but are infrequent."""

    def __init__(
        self, known: SyncStateStore, url: str, told: SubmissionStats, round_ms: int | None = None
    ) -> None:
        self._known = known
        self._told = told
        self._said: dict[str, Any] = {"url": url, "round_ms": round_ms, "trouble": None, "types_left_out": {}}
        self._trouble: dict[str, Any] | None = None

    def waits(self, refusal: Refused | None, pause_s: float) -> None:
        """Record an error and the delay before the retry. None records recovery."""
        if refusal is None:
            self._trouble = None
        else:
            now_ms = wall_ms()
            since_ms = self._trouble["since_ms"] if self._trouble else now_ms
            self._trouble = {
                "code": refusal.code,
                "detail": refusal.detail,
                "since_ms": since_ms,
                "again_ms": now_ms + int(pause_s * 1000),
            }
        self._write()

    def whole(self, left_out: dict[str, Refused]) -> None:
        """Record a completed sync cycle and the types that it skipped."""
        self._trouble = None
        self._said["round_ms"] = wall_ms()
        self._said["types_left_out"] = {kind: str(refusal) for kind, refusal in left_out.items()}
        self._write()

    def report(self) -> dict[str, Any]:
        """Return the current status. This does not block."""
        return self._said | {
            "trouble": self._trouble,
            "taken": self._told.taken,
            "taken_out": self._told.taken_out,
            "left_out": self._told.left_out,
            "merged": self._told.merged,
        }

    def _write(self) -> None:
        try:
            self._known.save_status(self.report())
        except Refused as refusal:
            if refusal.code not in TRANSIENT:  # The connector must outlast an outage, which its log reports.
                raise


def statuses(database: Database) -> list[dict[str, Any]]:
    """Return each source server's last status, with resource counts and whether a connector is running (`runs`).

    `review` is the number of the server's open items in the review queue.

    Raises:
        Refused: `database.*`.
    """
    found, queue = [], ReviewQueue(database)
    for source in stored_sources(database):
        known = SyncStateStore(database, source)
        resources = {fate.name.lower(): count for fate, count in known.counts().items()}
        if (release := database.backend.try_lock(known.lock_name)) is not None:
            release()
        status = known.status()
        review = queue.totals(status.get("url", "")).open
        found.append({**status, "resources": resources, "runs": release is None, "review": review})
    return found
