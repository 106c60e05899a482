"""Collect the warnings and errors of the simulated processes."""

from __future__ import annotations

import logging
import sys
import traceback
from collections import deque
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any, Final, NoReturn
from unittest.mock import patch

import structlog

from consilium.runtime.logging import setup
from consilium.testkit.simulation.loop import current_process, is_killed

LINES_MAX: Final = 2_000


class Logs(logging.Handler):
    """The latest log lines. `on_exception` receives each line that has a traceback."""

    def __init__(self, on_exception: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self.lines: deque[str] = deque(maxlen=LINES_MAX)
        self._on_exception = on_exception

    @contextmanager
    def capturing(self) -> Iterator[None]:
        """Receive the lines of structlog and of the standard library instead of their usual handlers."""
        root, configuration = logging.getLogger(), structlog.get_config()
        handlers, root.handlers = root.handlers, [self]
        structlog.configure(
            processors=[self._process],
            wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
            cache_logger_on_first_use=False,
        )
        try:
            # A command would otherwise take over the log of every simulated process, also in later stories.
            with patch.object(setup, "configure_logging"):
                yield
        finally:
            root.handlers = handlers
            structlog.configure(**configuration)

    def emit(self, record: logging.LogRecord) -> None:
        self._add(record.getMessage(), record.exc_info[1] if record.exc_info else None)

    def _process(self, logger: object, level: str, event: MutableMapping[str, Any]) -> NoReturn:
        error = event.pop("exc_info", None)
        if error and not isinstance(error, BaseException):
            error = sys.exception()
        self._add(
            " ".join([str(event.pop("event")), *(f"{key}={value}" for key, value in event.items())]), error
        )
        raise structlog.DropEvent

    def _add(self, text: str, error: BaseException | None) -> None:
        if is_killed():
            return
        process = current_process.get()
        line = f"{process.name if process else 'a client'}: {text}"
        self.lines.append(line)
        if error:
            self._on_exception(f"{line}\n{''.join(traceback.format_exception(error))}")
