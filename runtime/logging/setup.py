"""Structured logs on standard error: one JSON object a line, or lines for people where a terminal shows them.

Nobody who logs waits for whoever reads (`log_writer`), and what happens again and again is said ever less often.

What must never be in a log is taken out here as well, for the day somebody forgets: fields whose name says *secret*
lose their value, bytes become short hexadecimal, long text is cut, and tracebacks show no local variables.
Standard output stays free: it belongs to what a command prints.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Mapping
from types import TracebackType
from typing import Any, Final, TextIO

import structlog
from structlog.typing import EventDict, WrappedLogger

from consilium.runtime.display_names import cleaned
from consilium.runtime.logging.console import for_people
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.logging.writer import LogState, LogWriter

TEXT_CHARS_MAX: Final = 4_000
TRACE_CHARS_MAX: Final = 20_000
BYTES_SHOWN_MAX: Final = 32
DEPTH_MAX: Final = 6
SAID_AT_ONCE: Final = 10
"""So often the very same line is written; then seldom."""
REDACTED: Final = "[redacted]"

SECRET_WORDS: Final = frozenset(
    {
        "authorization",
        "cookie",
        "mnemonic",
        "partial",
        "partials",
        "passphrase",
        "passwd",
        "password",
        "payload",
        "plaintext",
        "private",
        "resource",
        "secret",
        "seed",
        "share",
        "shares",
        "token",
        "words",
    }
)
"""A field is redacted where one of these is among the words of its name, `api_token` and `tokenValue` alike."""


_log = structlog.get_logger("consilium.log")
_writer: LogWriter | None = None


def configure_logging(level: str = "info", style: str = "auto", stream: TextIO | None = None) -> None:
    """Set up structlog and the standard library's logging (aiohttp's, asyncio's) alike. For the process's start.

    `style` is `json`, `console`, or `auto`: whichever fits standard error. A `stream` is written to at once, by whoever
    logs.
    """
    chain: list[Any] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
        redact,
        call_by_name,
    ]
    target = stream if stream is not None else sys.stderr
    on_terminal = _is_terminal(target)
    renderer: Any = (
        for_people(colours=on_terminal)
        if style == "console" or (style == "auto" and on_terminal)
        else structlog.processors.JSONRenderer(sort_keys=False)
    )
    formatter = structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=[structlog.stdlib.ExtraAdder(), *chain],
        processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
    )
    handler = logging.StreamHandler(target) if stream is not None else _Handler(_own_writer())
    handler.addFilter(_Repeated())
    handler.setFormatter(formatter)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            *chain,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )


def log_uncaught() -> None:
    """Have the process log what threads and destructors fail with. Python itself would write it to standard error, and
    wait there."""

    def in_thread(failed: threading.ExceptHookArgs) -> None:
        name = "" if failed.thread is None else failed.thread.name
        _log.error("thread.failed", thread=name, exc_info=_exception(failed.exc_value, failed.exc_traceback))

    def unraisable(failed: Any) -> None:
        _log.error(
            "thread.failed",
            thread=threading.current_thread().name,
            exc_info=_exception(failed.exc_value, failed.exc_traceback),
        )

    threading.excepthook = in_thread
    sys.unraisablehook = unraisable


def log_state() -> LogState:
    """How the process's log is."""
    return LogState() if _writer is None else _writer.state()


def reopen_log() -> None:
    """Go on in the file that now has the log's name, where it is a file. Does not wait."""
    if _writer is not None:
        _writer.reopen()


def flush_log(timeout_s: float) -> None:
    """Wait until all lines have left, at most so long."""
    if _writer is not None:
        _writer.flush(timeout_s)


def _own_writer() -> LogWriter:
    """The one of standard error: a second thread would mix its lines with the first one's."""
    global _writer
    if _writer is None:
        try:
            descriptor = None if None in (sys.stderr, sys.__stderr__) else sys.stderr.fileno()
        except (OSError, ValueError):  # closed, or not a file
            descriptor = None
        _writer = LogWriter(descriptor, lambda missing: _log.warning("log.lines_dropped", lines=missing))
    return _writer


def _is_terminal(target: TextIO | None) -> bool:
    try:
        return target is not None and target.isatty()
    except ValueError:  # closed
        return False


def _exception(error: BaseException | None, trace: TracebackType | None) -> BaseException | None:
    return None if error is None else error.with_traceback(trace)


class _Handler(logging.Handler):
    """Hands lines to the writer."""

    def __init__(self, writer: LogWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        """As logging.Handler. A line that cannot be made is no reason to fail either."""
        try:
            line = self.format(record)
        except (TypeError, ValueError, KeyError, RecursionError) as error:
            line = (
                f'{{"event": "log.bad_line", "logger": "{record.name}", "error": "{type(error).__name__}"}}'
            )
        self._writer.put(line)

    def flush(self) -> None:
        """As logging.Handler: at the process's end."""
        self._writer.flush()


class _Repeated(logging.Filter):
    """Lets the very same line pass a few times, and then seldom, with how often it was left out."""

    def __init__(self) -> None:
        super().__init__()
        self._throttle = LogThrottle(SAID_AT_ONCE)
        self._lock = threading.Lock()

    def filter(self, record: logging.LogRecord) -> bool:
        """As logging.Filter."""
        event = record.msg
        said = (
            sorted((name, repr(value)) for name, value in event.items() if name != "timestamp")
            if isinstance(event, dict)
            else (event, repr(record.args))
        )
        with self._lock:
            unsaid = self._throttle.due(hash((record.name, str(said))))
        if unsaid and isinstance(event, dict):
            event["unsaid"] = unsaid
        return unsaid is not None


def redact(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """The processor that takes out what must not be logged."""
    # Names that start with an underscore are structlog's own, and are gone before anything is written.
    return {
        name: value if name.startswith("_") else _field(name, value, DEPTH_MAX)
        for name, value in event.items()
    }


_called: Final[dict[str, str]] = {}


def know(names: Mapping[bytes, str]) -> None:
    """Nodes and institutions, by key and id, that logs are to name. A patient is never among them."""
    _called.update({one.hex(): cleaned(name) for one, name in names.items() if cleaned(name)})


def call_by_name(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """The processor that puts `peer_name` behind `peer`, and so on, where the name is known."""
    named: EventDict = {}
    for field, value in event.items():
        named[field] = value
        if isinstance(value, str) and value in _called:
            named[f"{field}_name"] = _called[value]
    return named


def is_secret(name: str) -> bool:
    """Whether a field of this name is redacted."""
    word = ""
    for character in f"{name}_":
        if character.isalpha() and not (character.isupper() and word and word[-1].islower()):
            word += character
            continue
        if word.lower() in SECRET_WORDS:
            return True
        word = character if character.isalpha() else ""
    return False


def _field(name: str, value: Any, depth: int) -> Any:
    if is_secret(name):
        return REDACTED
    limit = TRACE_CHARS_MAX if name in ("exception", "stack") else TEXT_CHARS_MAX
    return _plain(value, depth, limit)


def _plain(value: Any, depth: int, limit: int) -> Any:
    if isinstance(value, str):
        return value if len(value) <= limit else f"{value[:limit]}… ({len(value)} characters)"
    if value is None or isinstance(value, bool | int | float):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        shown = bytes(value[:BYTES_SHOWN_MAX]).hex()
        return shown if len(value) <= BYTES_SHOWN_MAX else f"{shown}… ({len(value)} bytes)"
    if depth == 0:
        return f"<{type(value).__name__}>"
    if isinstance(value, Mapping):
        return {str(name): _field(str(name), item, depth - 1) for name, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_plain(item, depth - 1, limit) for item in value]
    return _plain(str(value), depth, limit)
