"""Apply the ledger's erasures to the database once more, because releases before 0.5.0 applied them incompletely.

For example, 0.4.0 kept the original of an erased record in the review queue. `consilium node migrate` deletes it too,
but an operator can skip that command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from consilium.config.backup_status import EARLIER_ERASURES_FILE
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel import keys
from consilium.runtime.files import exists, write_atomically
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.storage.chain import ChainStore

PAGE_ROWS: Final = 1_000
IDLE_S: Final = 2.0
PAUSE_S: Final = 0.05
"""The pause between steps, which leaves the processor to consensus and the database to other writers."""

_log = structlog.get_logger("consilium.eraser")


class EarlierErasures:
    """A background task that scans the state for erasures, and applies them to one patient at a time.

    It waits until `is_ready` returns True. A node that restarts before the end begins again, so `erase_patient` and
    `erase_copies` must be idempotent.
    """

    def __init__(
        self,
        data_dir: Path,
        chain: ChainStore,
        *,
        is_ready: Callable[[], bool],
        erase_patient: Callable[[bytes], object],
        erase_copies: Callable[[bytes], object],
    ) -> None:
        self._marker_path = data_dir / EARLIER_ERASURES_FILE
        self._chain = chain
        self._is_ready = is_ready
        self._erase_patient = erase_patient
        self._erase_copies = erase_copies
        self._is_finished = False
        self._scan_cursor: bytes | None = b""
        """The position of the state scan, or None once it has ended."""
        self._remaining_patients: dict[bytes, bool] = {}
        """The patients in the order of their turns, each with True if the ledger has erased the whole patient."""

    def job(self) -> Periodic:
        """Declare the job that takes the steps."""

        async def work() -> Pause | None:
            return Pause(PAUSE_S) if not self._is_finished and await asyncio.to_thread(self.step) else None

        return Periodic("erasures of earlier releases", IDLE_S, work, wait_first=False)

    def step(self) -> bool:
        """Read one page of the state or handle one patient, and return whether more work is ready. This blocks.

        Raises:
            Refused: `database.*`.
        """
        self._is_finished = exists(self._marker_path)
        if self._is_finished or not self._is_ready():
            return False
        if self._scan_cursor is not None:
            self._scan_page(self._scan_cursor)
        elif self._remaining_patients:
            self._erase_next()
        else:
            write_atomically(self._marker_path, b"")
            _log.info("erasure.earlier_ones_applied")
        return True

    def _scan_page(self, cursor: bytes) -> None:
        rows = list(self._chain.state_rows(cursor, PAGE_ROWS))
        for _, key, value in rows:
            if key[:1] == keys.ERASED_PATIENT:
                self._remaining_patients[key[1:]] = True
            elif key[:1] == keys.ERASURE:
                self._remaining_patients.setdefault(ERASURES.decode(value).patient, False)
        self._scan_cursor = rows[-1][0] if len(rows) == PAGE_ROWS else None

    def _erase_next(self) -> None:
        patient = next(iter(self._remaining_patients))
        # The patient moves to the end first, so that a lasting failure does not hold up the others.
        is_erased = self._remaining_patients[patient] = self._remaining_patients.pop(patient)
        (self._erase_patient if is_erased else self._erase_copies)(patient)
        del self._remaining_patients[patient]
