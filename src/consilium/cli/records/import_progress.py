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
    """Yield a function to call with the number of further units that are done.

    A terminal shows a bar. Any other standard error gets a line every LINE_EVERY_S, also with `--json`.
    """
    begun_s = shown_s = monotonic_s()
    done = 0

    def advance(more: int) -> None:
        nonlocal done, shown_s
        done += more
        bar(done, total)
        if done and (now_s := monotonic_s()) - shown_s >= LINE_EVERY_S and not report.errors.is_terminal:
            shown_s, elapsed_s = now_s, now_s - begun_s
            left = timedelta(seconds=round(max(total - done, 0) * elapsed_s / done))
            line = (
                f"{stage}: {done:,} of {total:,} {unit}, {done / elapsed_s:,.0f} a second, about {left} left"
            )
            report.errors.print(line, markup=False)

    with report.progress(stage) as bar:
        yield advance
