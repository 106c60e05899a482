"""Run a process's background jobs, and keep the status of each.

    runner = JobRunner([Periodic("exports", 60.0, exports.sweep), Service("charts", watcher.run, is_critical=True)])
    await runner.run()

A failure affects only its own job, which the runner logs and starts again. A *critical* job ends access to records, so
its failure stops the process instead. `database.jobs` adds the jobs that work through items: followers of the ledger
and work queues.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext
from dataclasses import KW_ONLY, dataclass
from typing import Final, NoReturn, Protocol

import msgspec
import structlog

from consilium.ledger.errors import Refused, sole_error
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.periodic import Tolerance, periodically
from consilium.runtime.retry import RESTART, Retry
from consilium.runtime.threads import own_threads
from consilium.runtime.transient_errors import Nature, nature_of

RECOVERED_AFTER_S: Final = 30.0
"""A restarted job counts as recovered after running this long."""
RESUME_AFTER_OUTAGE_S: Final = 2.0
RESUME_PART_MAX_S: Final = 10.0
"""The longest delay before a node's job restarts after an error that may pass, such as a database's failover."""

_log = structlog.get_logger("consilium.jobs")


class JobStatus(msgspec.Struct, frozen=True):
    """What one process knows about one of its jobs. It names no patient.

    Attributes:
        last_success_ms: When the job last worked, or None if it has not worked since the process started.
        last_error: The code of the error that keeps the whole job from working, or an empty string.
        failing_since_ms: When that series of errors began.
        waiting_since_ms: Since when the oldest item that is due has been waiting, or None if there is none.
    """

    name: str
    is_critical: bool = False
    last_success_ms: int | None = None
    last_error: str = ""
    failing_since_ms: int | None = None
    waiting_since_ms: int | None = None


def code_of(error: BaseException) -> str:
    """Return an error's code, or the name of its type. Unlike its message, neither can contain personal data."""
    return error.code if isinstance(error, Refused) else type(error).__name__


def is_transient(error: BaseException) -> bool:
    """Return whether an error may pass by itself. An unexpected exception is a bug, which does not."""
    return isinstance(error, Refused) and nature_of(error) is not Nature.FINAL


async def in_own_task[Result](work: Awaitable[Result]) -> Result:
    """Await work for a loop that tolerates any exception. Raise CancelledError exactly if the loop is cancelled.

    Work that fails while it is being cancelled raises its own error, which would keep the loop running. Work that
    awaits a cancelled task raises CancelledError, which would end the loop silently.
    """
    caller = asyncio.current_task()
    cancel_count = caller.cancelling() if caller else 0
    try:
        return await asyncio.ensure_future(work)
    except (Exception, asyncio.CancelledError) as error:
        if caller and caller.cancelling() > cancel_count:
            raise asyncio.CancelledError from error
        if isinstance(error, asyncio.CancelledError):
            raise RuntimeError("the work awaited a task that was cancelled") from error
        raise


async def despite_failures(steps: Iterable[Callable[[], Awaitable[object]]]) -> None:
    """Run every step even if one fails, and then raise the first error.

    Use this for work that must run without a database, and that the next round finds again. Otherwise, use
    `database.jobs.for_each`.
    """
    errors: list[Exception] = []
    for step in steps:
        try:
            await in_own_task(step())
        except Exception as error:  # noqa: BLE001 - The first one is raised below, and hides the others until it passes.
            errors.append(error)
    if errors:
        raise errors[0]


class JobProgress:
    """Receives a running job's successes and failures, and logs each kind of failure at a limited rate."""

    def __init__(
        self, name: str, *, is_critical: bool = False, failing_parts: FailingParts | None = None
    ) -> None:
        self.status = JobStatus(name, is_critical)
        self.failing_parts = failing_parts
        self._throttle = LogThrottle()

    def note_success(self) -> None:
        """Record that the job has finished a round or an item, or has found nothing to do."""
        if self.failing_parts is not None:
            self.failing_parts.mark_healthy(self.status.name)
        elif self.status.last_error:
            _log.info("jobs.recovered", job=self.status.name)
            self._throttle = LogThrottle()
        self._update(last_success_ms=wall_ms(), last_error="", failing_since_ms=None)

    def note_failure(self, error: BaseException) -> None:
        """Record an error that keeps the whole job from working."""
        if self.failing_parts is not None:
            self.failing_parts.record_failure(self.status.name, error, is_job=True)
        else:
            self._log_error("jobs.paused", error)
        self._update(last_error=code_of(error), failing_since_ms=self.status.failing_since_ms or wall_ms())

    def note_round(self, problem: str) -> None:
        """Record a round without an exception. `problem` is the code of an error that the job has logged itself."""
        if problem:
            self._update(last_error=problem, failing_since_ms=self.status.failing_since_ms or wall_ms())
        else:
            self.note_success()

    def note_item_failure(self, error: BaseException) -> None:
        """Log an error that affects one item."""
        self._log_error("jobs.item_delayed" if is_transient(error) else "jobs.item_failed", error)

    def note_waiting(self, since_ms: int | None) -> None:
        """Record since when the oldest item that is due has been waiting, or None if none is."""
        self._update(waiting_since_ms=since_ms)

    def _update(self, **values: object) -> None:
        self.status = msgspec.structs.replace(self.status, **values)

    def _log_error(self, event: str, error: BaseException) -> None:
        if (suppressed_count := self._throttle.due((event, code_of(error)))) is None:
            return
        fields = {"job": self.status.name, "code": code_of(error), "suppressed": suppressed_count}
        if isinstance(error, Refused):
            _log.warning(event, detail=error.detail, **fields)
        else:
            _log.error(event, exc_info=error, **fields)


class BackgroundJob(Protocol):
    """The declaration of a job. Its name is unique in its process."""

    @property
    def name(self) -> str:
        """The name that operators see, such as `inbox.checks`."""

    @property
    def is_critical(self) -> bool:
        """Whether the process must stop if `run` fails."""

    async def run(self, progress: JobProgress) -> object:
        """Work until cancelled. If this raises an exception or returns, the runner calls it again."""


@dataclass(frozen=True, slots=True)
class Periodic:
    """Work that repeats `interval_s` after its last round has ended, or after the `Pause` that the round returns.

    A failed round is repeated after the interval, or after the delay of `backoff`. A critical job survives only an
    error that may pass, and damaged data. See `runtime.periodic.periodically` for `wait_first` and `rest_factor`.

    In a node, a failed round restarts a job that has no `backoff`. `prepare` runs at each start, and `clean_up` at
    each end. A job that handles its own errors gives `problem`, which returns the code of the current one, or "".
    """

    name: str
    interval_s: float
    work: Callable[[], Awaitable[object]]
    _: KW_ONLY
    wait_first: bool = True
    rest_factor: float = 0.0
    backoff: Retry | None = None
    prepare: Callable[[], Awaitable[object]] | None = None
    clean_up: Callable[[], Awaitable[object]] | None = None
    problem: Callable[[], str] = str
    is_critical: bool = False

    async def run(self, progress: JobProgress) -> NoReturn:
        """Run rounds until cancelled."""

        async def run_round() -> object:
            round_result = await in_own_task(self.work())
            progress.note_round(self.problem())
            return round_result

        def report(error: Exception) -> None:
            # A restart cannot repair a damaged row, so the process would exit again after each start.
            is_damage = code_of(sole_error(error)) == "database.damaged"
            if self.is_critical and not (is_transient(sole_error(error)) or is_damage):
                raise error
            if progress.failing_parts is not None and self.backoff is None:
                raise error
            progress.note_failure(sole_error(error))

        try:
            if self.prepare is not None:
                await self.prepare()
            await periodically(
                self.interval_s,
                run_round,
                wait_first=self.wait_first,
                rest_factor=self.rest_factor,
                tolerance=Tolerance((Exception,), lambda failure: report(failure.error), self.backoff),
            )
        finally:
            if self.clean_up is not None:
                await self.clean_up()

    async def run_once(self) -> None:
        """Run one round now, and raise its error. Tests and the simulator call this instead of `run`."""
        await self.work()


@dataclass(frozen=True, slots=True)
class Service:
    """Work with a loop and an error policy of its own, such as the audit spool. It works for as long as it runs.

    Attributes:
        may_end: Whether `serve` may return, which ends the job. A node then restarts.
        halts_on: Returns whether an error must stop the process, although the job is restarted after others.
        problem: Returns the code of the error that keeps the running job from working, or an empty string.
    """

    name: str
    serve: Callable[[], Awaitable[object]]
    _: KW_ONLY
    is_critical: bool = False
    may_end: bool = False
    halts_on: Callable[[BaseException], bool] | None = None
    problem: Callable[[], str] = str

    async def run(self, progress: JobProgress) -> None:
        """Serve until cancelled."""

        async def note_running() -> None:
            progress.note_round(self.problem())

        if not progress.status.last_error:
            progress.note_success()
        heartbeat = asyncio.create_task(periodically(RECOVERED_AFTER_S, note_running, wait_first=True))
        try:
            await self.serve()
        finally:
            heartbeat.cancel()


class JobRunner:
    """Runs one process's jobs. Raises ValueError if two of them have the same name.

    A node passes `failing_parts`, which then receives and logs the failures. Each job also gets its own thread pool,
    so that a job that hangs cannot hold up consensus.
    """

    def __init__(
        self, jobs: Iterable[BackgroundJob] = (), *, failing_parts: FailingParts | None = None
    ) -> None:
        self._failing_parts = failing_parts
        self._is_stopping = False
        self.jobs: list[BackgroundJob] = []
        self._progress_by_name: dict[str, JobProgress] = {}
        self.add(*jobs)

    def add(self, *jobs: BackgroundJob) -> None:
        """Declare more jobs, before `run` is called."""
        for job in jobs:
            if job.name in self._progress_by_name:
                raise ValueError(f"two background jobs are called {job.name}")
            self._progress_by_name[job.name] = JobProgress(
                job.name, is_critical=job.is_critical, failing_parts=self._failing_parts
            )
            self.jobs.append(job)

    def status(self) -> list[JobStatus]:
        """Return the status of each job, in the order of their declaration."""
        return [progress.status for progress in self._progress_by_name.values()]

    async def run(self) -> None:
        """Run all jobs until cancelled. If a critical job fails, cancel the others and raise its error."""
        try:
            async with asyncio.TaskGroup() as group:
                for job in self.jobs:
                    group.create_task(self.keep_running(job), name=job.name)
        except ExceptionGroup as errors:
            raise sole_error(errors) from None

    def stop_restarting(self) -> None:
        """Let jobs end if they fail. Call this before you cancel the tasks of `keep_running`.

        A job that fails while it is being cancelled raises its own error, which can hide the cancellation.
        """
        self._is_stopping = True

    async def keep_running(self, job: BackgroundJob) -> None:
        """Run one declared job, and restart it after failures. Use this instead of `run` to watch other tasks too."""
        progress, failure_count = self._progress_by_name[job.name], 0
        may_end, halts_on = (job.may_end, job.halts_on) if isinstance(job, Service) else (False, None)
        with nullcontext() if self._failing_parts is None else own_threads(job.name):
            while True:
                started_s = monotonic_s()
                try:
                    # A task in between would delay the news of such a job's end, or hide its last error.
                    await (job.run(progress) if may_end or halts_on else in_own_task(job.run(progress)))
                    if may_end:
                        return
                    raise RuntimeError(f"the job {job.name} ended unexpectedly")
                except Exception as error:
                    cause = sole_error(error)
                    if halts_on is not None and halts_on(cause):
                        raise cause from None
                    progress.note_failure(cause)
                    if job.is_critical:
                        raise
                if self._is_stopping:
                    return
                failure_count = 1 if monotonic_s() - started_s > RECOVERED_AFTER_S else failure_count + 1
                await asyncio.sleep(self._restart_delay_s(cause, failure_count))

    def _restart_delay_s(self, error: BaseException, failure_count: int) -> float:
        delay_s = RESTART.delay_s(failure_count)
        if not is_transient(error):
            return delay_s
        return RESUME_AFTER_OUTAGE_S if self._failing_parts is None else min(delay_s, RESUME_PART_MAX_S)
