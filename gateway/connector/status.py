"""The connector's status report, stored in its state database so that other processes can read it."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from consilium.gateway.connector.state_store import FOLDER, KNOWN_FILE, SyncStateStore
from consilium.gateway.connector.submission import SubmissionStats
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.locks import folder_lock

_KEPT: Final = "status"


class StatusWriter:
    """Saves the FHIR connector's progress and last error. Updates block on disk I/O, but are infrequent."""

    def __init__(self, known: SyncStateStore, url: str, told: SubmissionStats) -> None:
        self._known = known
        self._told = told
        self._said: dict[str, Any] = {"url": url, "round_ms": None, "trouble": None, "types_left_out": {}}
        self._said |= {"round_ms": (known.said(_KEPT) or {}).get("round_ms")}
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

    def _write(self) -> None:
        self._said |= {
            "trouble": self._trouble,
            "taken": self._told.taken,
            "taken_out": self._told.taken_out,
            "left_out": self._told.left_out,
            "merged": self._told.merged,
        }
        self._known.say(_KEPT, self._said)


def statuses(data: Path) -> list[dict[str, Any]]:
    """Return each source server's last status, with resource counts and whether a connector is running (`runs`).

    Raises:
        Refused: `following.unusable`.
    """
    found = []
    for path in sorted((data / FOLDER).glob(f"*/{KNOWN_FILE}")):
        known = SyncStateStore(path.parent)
        try:
            resources = {fate.name.lower(): count for fate, count in known.counts().items()}
            found.append(
                {**(known.said(_KEPT) or {}), "resources": resources, "runs": _is_locked(path.parent)}
            )
        finally:
            known.close()
    return found


def _is_locked(folder: Path) -> bool:
    try:
        with folder_lock(folder):
            return False
    except Refused as refusal:
        return refusal.code == "store.locked"
