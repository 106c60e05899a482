"""Take backups on request, and upload the change journal. The node does this because only it can read its open stores.

    POST /backups           take a backup; compare everything with `?compare=all`, or if due with `?compare=weekly`
    POST /backups/verify    verify the backups
    POST /backups/missing   list the records and the work that a restore has not brought back

All respond with lines of JSON: `{"done": N}` each second, and then `{"result": …}` or `{"error": …}`. The database's
libraries are imported only if backups are configured.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog
from aiohttp import web

from consilium.appkit import plugins
from consilium.config import backup_status
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.config.sections.stores import BackupSection
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.backup.baseline import BackupMemory
from consilium.node.backup.upgrade import upgrade_warning
from consilium.node.rpc.streams import PIECE_TIMEOUT_S, Route
from consilium.node.stores.disk import Stores
from consilium.runtime import disk_errors
from consilium.runtime.clock import monotonic_s, thread_cpu_s, wall_ms
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.retry import Retry
from consilium.runtime.threads import own_threads

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.node.backup.journal import Shipper
    from consilium.storage.chain import ChainStore

CREATE_PATH: Final = "/backups"
VERIFY_PATH: Final = "/backups/verify"
MISSING_PATH: Final = "/backups/missing"
POLL_EVERY_S: Final = 0.5
SHIP_EVERY_S: Final = 1.0
"""The interval between rounds that upload changes, unless a process waits for one (`journal.wait_until_shipped`)."""
HEAD_EVERY_S: Final = 60.0
STATUS_EVERY_S: Final = 5.0
PROGRESS_EVERY_S: Final = 1.0
PAUSE_MAX_S: Final = 1.0
UPGRADE_RETRY_S: Final = 300.0
CAUGHT_UP_POLL: Final = Retry(first_s=0.5)

_log = structlog.get_logger("consilium.backup")


class BackupService:
    """Serves the backup routes, and runs the journal's task. `database` is None if the node has no wallet."""

    def __init__(
        self,
        config: Config,
        stores: Stores,
        database: Callable[[], Database] | None,
        chain: ChainStore | None = None,
        holds_share: Callable[[bytes, int], bool] = lambda compartment, epoch: False,
    ) -> None:
        self._chain, self._holds_share = chain, holds_share
        self._config, self._stores, self._database = config, stores, database
        self._is_current: Callable[[], bool] = lambda: False
        self._memory = BackupMemory()
        self._recorded_status = backup_status.BackupStatus()
        self._overdue_warning = ""
        self._missing_keys_warning = ""
        self._upgrade_warning = ""
        self._upgrade_due_s = 0.0
        self._upgrade_lock = asyncio.Lock()
        self._unconfigured_warning = ""
        self._shipped_s = monotonic_s()
        self._reconfigured = asyncio.Event()

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return (
            Route("POST", CREATE_PATH, self._respond_with_backup),
            Route("POST", VERIFY_PATH, partial(self._respond, self._verify)),
            Route("POST", MISSING_PATH, partial(self._respond, self._list_missing)),
        )

    @property
    def settings(self) -> BackupSection:
        """The backup settings in use, which a backup reads again from the configuration file."""
        return self._config.backup

    def ages_s(self) -> tuple[float, float, float] | None:
        """Return the ages of the newest backup, the newest verified one and the journal, or None without a target."""
        if not self._config.backup.target:
            return None
        newest_s, verified_s = (
            max(0, wall_ms() - time_ms) / 1_000 if time_ms else float("inf")
            for time_ms in (self._recorded_status.latest_ms, self._recorded_status.verified_ms)
        )
        return newest_s, verified_s, monotonic_s() - self._shipped_s

    def status(self) -> dict[str, Any]:
        """Return the `backup` section of `NodeApi.status`."""
        is_configured = bool(self._config.backup.target)
        return {
            "configured": is_configured,
            "latest_ms": self._recorded_status.latest_ms or None,
            "verified_ms": self._recorded_status.verified_ms or None,
            "warning": (self._overdue_warning or self._missing_keys_warning or self._upgrade_warning)
            if is_configured
            else self._unconfigured_warning,
        }

    def lacks_target(self) -> bool:
        """Return whether the status warns that backups are not set up."""
        return not self._config.backup.target and bool(self._unconfigured_warning)

    def status_job(self) -> Periodic:
        """Declare the job that rereads the status file, which commands also write, and backs up after an upgrade."""

        async def check() -> None:
            await asyncio.to_thread(self._read_status)
            if self._upgrade_warning and monotonic_s() >= self._upgrade_due_s:
                await self._finish_upgrade()
                self._upgrade_due_s = monotonic_s() + UPGRADE_RETRY_S

        return Periodic("backup status", STATUS_EVERY_S, check, wait_first=False)

    async def _finish_upgrade(self) -> None:
        """Take a backup, which the journal of the new tables can continue. A failure is logged."""
        progress_throttle = _ProgressThrottle()
        try:
            async with self._upgrade_lock:
                with own_threads("backups"):
                    await self._outcome(self._create, progress_throttle)
        finally:
            progress_throttle.cancelled.set()

    def restore_job(self, is_current: Callable[[], bool], reapply_erasures: Callable[[], object]) -> Periodic:
        """Declare the job that applies the ledger's erasures to restored or migrated rows, both immediately and after
        the node has caught up. It then finds the work that the restore has lost.
        """
        self._is_current = is_current
        marker_path = self._config.data_dir / backup_status.RESTORED_FILE

        async def has_caught_up() -> bool:
            return is_current()

        async def reapply_if_requested() -> Pause | None:
            if (marker_version := await asyncio.to_thread(_version_of, marker_path)) is None:
                return None
            await asyncio.to_thread(reapply_erasures)
            await CAUGHT_UP_POLL.poll(has_caught_up)
            await asyncio.to_thread(reapply_erasures)
            if await asyncio.to_thread(_version_of, marker_path) != marker_version:
                return Pause(0)  # Another process has imported more files meanwhile.
            try:
                await asyncio.to_thread(self._compare_with_ledger)
            except Refused as refusal:  # `consilium backup missing` tries again, and shows the error.
                _log.warning("backup.failed", code=refusal.code, reason=refusal.detail)
            await asyncio.to_thread(marker_path.unlink)
            _log.info("backup.erasures_reapplied")
            return None

        return Periodic("erasures after a restore", STATUS_EVERY_S, reapply_if_requested, wait_first=False)

    def journal_job(self) -> Periodic:
        """Declare the job that uploads the change journal to the backup target for as long as one is configured."""
        stack, head_due_s, round_due_s = ExitStack(), 0.0, 0.0
        config: Config | None = None
        shipper: Shipper | None = None

        async def close() -> None:
            nonlocal config, shipper
            config = shipper = None
            await asyncio.to_thread(stack.close)

        async def ship_changes() -> Pause | None:
            nonlocal config, shipper, head_due_s, round_due_s
            if config is not self._config:
                await close()
                config, head_due_s = self._config, 0.0
                if not config.backup.target or self._database is None:
                    await asyncio.to_thread(self._turn_off)
                    return Pause(0)
                shipper = await asyncio.to_thread(self._open_shipper, config, stack)
            if shipper is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(HEAD_EVERY_S):
                        await self._reconfigured.wait()
                self._reconfigured.clear()
                return Pause(0)
            began_s = monotonic_s()
            if began_s < min(round_due_s, head_due_s) and not await asyncio.to_thread(shipper.is_awaited):
                return None
            await asyncio.to_thread(_ship, self._config, shipper, writes_head=began_s >= head_due_s)
            round_due_s = began_s + SHIP_EVERY_S - POLL_EVERY_S / 2  # the last poll of the interval
            self._shipped_s = began_s
            if began_s >= head_due_s:
                head_due_s = began_s + HEAD_EVERY_S
            return None

        return Periodic("backup journal", POLL_EVERY_S, ship_changes, wait_first=False, clean_up=close)

    def _open_shipper(self, config: Config, stack: ExitStack) -> Shipper:
        from consilium.node.backup.journal import Shipper
        from consilium.node.backup.repository import open_repository

        repository = stack.enter_context(open_repository(config))
        return Shipper(repository, self._open_database(), plugins.schemas(), wall_ms, self._memory)

    def _turn_off(self) -> None:
        """Remove the journal's triggers if backups were configured before."""
        status_file = self._config.data_dir / backup_status.FILE
        if self._database is not None and backup_status.read_status(status_file.parent).newest:
            from consilium.node.backup.journal import stop_recording

            stop_recording(self._database(), plugins.schemas())
            status_file.unlink()

    def _open_database(self) -> Database:
        if self._database is None:
            raise Refused("backup.not_configured", "the node has no institution wallet")
        return self._database()

    def _read_status(self) -> None:
        self._recorded_status = backup_status.read_status(self._config.data_dir)
        self._overdue_warning = backup_status.overdue(self._config, wall_ms())
        self._missing_keys_warning = backup_status.lacks_keys(self._config)
        self._upgrade_warning = upgrade_warning(self._config)
        self._unconfigured_warning = backup_status.not_configured(self._config, wall_ms())

    def _create(
        self, config: Config, progress: Callable[[int], None], *, compare: str = ""
    ) -> dict[str, Any]:
        from consilium.node.backup.create import create_backup

        is_due = compare == "weekly" and backup_status.is_verification_due(config, wall_ms())
        report = create_backup(
            config,
            self._open_database(),
            self._stores,
            wall_ms,
            progress,
            self._memory,
            compares_all=is_due or compare == "all",
        )
        if report["warning"]:
            _log.warning("backup.old_versions_kept", reason=report["warning"])
        self._read_status()
        _log.info("backup.created", backup=report["backup"], bytes=report["bytes_written"])
        return (report | {"verification_due": is_due}) if compare == "weekly" else report

    def _verify(self, config: Config, progress: Callable[[int], None]) -> dict[str, Any]:
        from consilium.node.backup.verify import verify_backups

        report = verify_backups(config, progress)
        self._read_status()
        return report

    def _compare_with_ledger(self) -> None:
        if self._chain is None or self._database is None or (wallet := self._database().wallet) is None:
            return
        from consilium.node.backup.losses import compare_with_ledger
        from consilium.node.backup.owners import NewestState

        compare_with_ledger(self._database(), self._chain, NewestState(self._stores.chain), wallet.identity)

    def _list_missing(self, _: Config, progress: Callable[[int], None]) -> dict[str, Any]:
        from consilium.node.backup.losses import list_losses
        from consilium.node.backup.missing import list_missing
        from consilium.node.backup.owners import NewestState

        if (wallet := self._open_database().wallet) is None:
            raise Refused("backup.not_configured", "the node has no institution wallet")
        if not self._is_current():
            raise Refused("vault.behind", "the node has not caught up yet")
        self._compare_with_ledger()
        state = NewestState(self._stores.chain)
        missing_records = list_missing(self._stores, state, wallet.identity, self._holds_share, progress)
        return missing_records | list_losses(self._open_database(), state)

    async def _respond_with_backup(self, request: web.Request) -> web.StreamResponse:
        return await self._respond(partial(self._create, compare=request.query.get("compare", "")), request)

    async def _respond(
        self, work: Callable[[Config, Callable[[int], None]], dict[str, Any]], request: web.Request
    ) -> web.StreamResponse:
        """Run the work in a thread and stream its progress. The work stops if the client disconnects."""
        response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
        progress_throttle = _ProgressThrottle()

        async def run_after_upgrade() -> dict[str, Any]:
            async with self._upgrade_lock:  # The operator's request waits for the node's own backup.
                pass
            return await self._outcome(work, progress_throttle)

        with own_threads("backups"):
            job = asyncio.create_task(run_after_upgrade())
        try:
            with suppress(TimeoutError, ConnectionError):
                await response.prepare(request)
                is_done = False
                while not is_done:
                    is_done = bool((await asyncio.wait([job], timeout=PROGRESS_EVERY_S))[0])
                    line = job.result() if is_done else {"done": progress_throttle.done}
                    async with asyncio.timeout(PIECE_TIMEOUT_S):
                        await response.write(msgspec.json.encode(line) + b"\n")
                await response.write_eof()
        finally:
            progress_throttle.cancelled.set()
            job.cancel()
        return response

    async def _outcome(
        self,
        work: Callable[[Config, Callable[[int], None]], dict[str, Any]],
        progress_throttle: _ProgressThrottle,
    ) -> dict[str, Any]:
        try:
            # The operator may have set a new target or key. Replacing the configuration reopens the journal.
            new_config = await asyncio.to_thread(load_config, self._config.folder / CONFIG_FILE)
            if not self._config.backup.target:
                self._shipped_s = monotonic_s()
            self._config = msgspec.structs.replace(self._config, backup=new_config.backup)
            if new_config.backup.target:
                self._reconfigured.set()
            return {"result": await asyncio.to_thread(work, self._config, progress_throttle)}
        except Refused as refusal:
            failure = refusal
        except InvariantBroken as invariant_error:
            failure = disk_errors.damage(invariant_error)
        except OSError as error:
            failure = disk_errors.refusal_of(error) or Refused("backup.unreachable", str(error))
        _log.warning("backup.failed", code=failure.code, reason=failure.detail)
        return {"error": {"code": failure.code, "detail": failure.detail}}


class _ProgressThrottle:
    """A progress callback that leaves at least half of the interpreter's time to consensus, and can cancel the work."""

    def __init__(self) -> None:
        self.done = 0
        self.cancelled = threading.Event()
        self._cpu_s: float | None = None

    def __call__(self, done_count: int) -> None:
        self.done = done_count
        used_s = 0.0 if self._cpu_s is None else thread_cpu_s() - self._cpu_s
        if self.cancelled.wait(min(used_s, PAUSE_MAX_S)):
            raise Refused("rpc.shutting_down", "the backup was cancelled")
        self._cpu_s = thread_cpu_s()


def _ship(config: Config, shipper: Shipper, *, writes_head: bool) -> int:
    from consilium.node.backup.workspace import journal_lock

    with journal_lock(config):
        return shipper.ship(always_writes_head=writes_head)


def _version_of(path: Path) -> int | None:
    try:
        return path.stat().st_mtime_ns
    except FileNotFoundError:
        return None
