"""Show the progress of an import's stages on standard error, with an estimate of the time that is left."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Final

from consilium.appkit.cli.output import Report
from consilium.runtime.clock import monotonic_s

LINE_EVERY_S: Final = 10.0


@contextmanager
def progress(report: Report, stage: str, unit: str, total: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that the caller calls with the number of units completed since its last call.

    A terminal shows a bar. Any other standard error gets a line every LINE_EVERY_S, also with `--json`.
    """
    start_s = last_line_s = monotonic_s()
    done_count = 0

    def advance(increment: int) -> None:
        nonlocal done_count, last_line_s
        done_count += increment
        update_bar(done_count, total)
        if (
            done_count
            and (now_s := monotonic_s()) - last_line_s >= LINE_EVERY_S
            and not report.errors.is_terminal
        ):
            last_line_s, elapsed_s = now_s, now_s - start_s
            remaining_time = timedelta(seconds=round(max(total - done_count, 0) * elapsed_s / done_count))
            line = (
                f"{stage}: {done_count:,} of {total:,} {unit}, {done_count / elapsed_s:,.0f} a second, "
                f"about {remaining_time} left"
            )
            report.errors.print(line, markup=False)

    with report.progress(stage) as update_bar:
        yield advance
