"""Set up structured logging to standard error, as JSON lines or as readable text on a terminal.

Logging never blocks on the reader (`writer`), and repeated lines are throttled. As a safety net, fields with
secret-sounding names are redacted, bytes and long text are truncated, and tracebacks omit local variables. Standard
output is reserved for command results.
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

from consilium.runtime.display_names import sanitise_name
from consilium.runtime.logging.console import console_renderer
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.logging.writer import LogState, LogWriter

TEXT_CHARS_MAX: Final = 4_000
TRACE_CHARS_MAX: Final = 20_000
BYTES_SHOWN_MAX: Final = 32
DEPTH_MAX: Final = 6
IDENTICAL_LINES_MAX: Final = 10
"""How many identical lines are written before throttling starts."""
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
"""A field is redacted if its name contains one of these words, as in `api_token` or `tokenValue`."""


_log = structlog.get_logger("consilium.log")
_writer: LogWriter | None = None


def configure_logging(level: str = "info", style: str = "auto", stream: TextIO | None = None) -> None:
    """Configure structlog and standard library logging (aiohttp, asyncio). Call this at process start.

    `style` is `json`, `console`, or `auto`, which chooses `console` on a terminal. If `stream` is given, lines are
    written to it synchronously.
    """
    processors: list[Any] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
        redact,
        add_known_names,
    ]
    output_stream = stream if stream is not None else sys.stderr
    on_terminal = _is_terminal(output_stream)
    renderer: Any = (
        console_renderer(colours=on_terminal)
        if style == "console" or (style == "auto" and on_terminal)
        else structlog.processors.JSONRenderer(sort_keys=False)
    )
    formatter = structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=[structlog.stdlib.ExtraAdder(), *processors],
        processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
    )
    handler = logging.StreamHandler(output_stream) if stream is not None else _Handler(_own_writer())
    handler.addFilter(_hide_malformed_request)
    handler.addFilter(_RepeatFilter())
    handler.setFormatter(formatter)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            *processors,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )


def log_uncaught() -> None:
    """Log uncaught exceptions from threads and destructors.

    Python's default writes them to standard error and can block.
    """

    def in_thread(hook_args: threading.ExceptHookArgs) -> None:
        thread_name = "" if hook_args.thread is None else hook_args.thread.name
        _log.error(
            "thread.failed",
            thread=thread_name,
            exc_info=_exception(hook_args.exc_value, hook_args.exc_traceback),
        )

    def unraisable(hook_args: Any) -> None:
        _log.error(
            "thread.failed",
            thread=threading.current_thread().name,
            exc_info=_exception(hook_args.exc_value, hook_args.exc_traceback),
        )

    threading.excepthook = in_thread
    sys.unraisablehook = unraisable


def log_state() -> LogState:
    """Return the log writer's health."""
    return LogState() if _writer is None else _writer.state()


def reopen_log() -> None:
    """Reopen the log file after rotation, without blocking. Does nothing if the log is not a file."""
    if _writer is not None:
        _writer.reopen()


def flush_log(timeout_s: float) -> None:
    """Wait up to `timeout_s` for all queued lines to be written."""
    if _writer is not None:
        _writer.flush(timeout_s)


def _own_writer() -> LogWriter:
    """Return the single writer for standard error. A second one would interleave its lines with the first."""
    global _writer
    if _writer is None:
        try:
            descriptor = None if None in (sys.stderr, sys.__stderr__) else sys.stderr.fileno()
        except OSError, ValueError:  # closed, or not a file
            descriptor = None
        _writer = LogWriter(
            descriptor, lambda dropped_count: _log.warning("log.lines_dropped", lines=dropped_count)
        )
    return _writer


def _is_terminal(stream: TextIO | None) -> bool:
    try:
        return stream is not None and stream.isatty()
    except ValueError:  # closed
        return False


def _exception(error: BaseException | None, trace: TracebackType | None) -> BaseException | None:
    return None if error is None else error.with_traceback(trace)


class _Handler(logging.Handler):
    """A logging handler that queues lines for the writer thread."""

    def __init__(self, writer: LogWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record. If it cannot be formatted, queue an error line instead of raising."""
        try:
            line = self.format(record)
        except (TypeError, ValueError, KeyError, RecursionError) as error:
            line = (
                f'{{"event": "log.bad_line", "logger": "{record.name}", "error": "{type(error).__name__}"}}'
            )
        self._writer.put(line)

    def flush(self) -> None:
        """Wait for queued lines. The logging module calls this at exit."""
        self._writer.flush()


def _hide_malformed_request(record: logging.LogRecord) -> bool:
    """Remove an HTTP parser's error. It quotes the URL or a header, which may have a patient's name or a token."""
    error = record.exc_info[1] if record.exc_info else None
    # Importing aiohttp here would slow every command. It wraps the error if it finds it in a request's body.
    if type(error).__module__ == "aiohttp.http_exceptions" or type(error).__name__ == "RequestPayloadError":
        record.msg, record.args = "http.malformed_request: %s", (type(error).__name__,)
        record.exc_info = record.exc_text = None
    return True


class _RepeatFilter(logging.Filter):
    """A filter that throttles identical lines, and reports how many were suppressed."""

    def __init__(self) -> None:
        super().__init__()
        self._throttle = LogThrottle(IDENTICAL_LINES_MAX)
        self._lock = threading.Lock()

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether the record should be logged now."""
        event = record.msg
        line_key = (
            sorted((name, repr(value)) for name, value in event.items() if name != "timestamp")
            if isinstance(event, dict)
            else (event, repr(record.args))
        )
        with self._lock:
            suppressed_count = self._throttle.due(hash((record.name, str(line_key))))
        if suppressed_count and isinstance(event, dict):
            event["unsaid"] = suppressed_count
        return suppressed_count is not None


def redact(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Redact secret fields and truncate long values (a structlog processor)."""
    # Names with a leading underscore are internal to structlog, and are removed before output.
    return {
        name: value if name.startswith("_") else _redact_field(name, value, DEPTH_MAX)
        for name, value in event.items()
    }


_names_by_id: Final[dict[str, str]] = {}


def register_log_names(names: Mapping[bytes, str]) -> None:
    """Register the names of nodes and institutions, by key or id, for use in logs. Never register a patient."""
    _names_by_id.update(
        {identifier.hex(): sanitise_name(name) for identifier, name in names.items() if sanitise_name(name)}
    )


def add_known_names(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Add a `<field>_name` for each field that holds a known key or id (a structlog processor)."""
    annotated_event: EventDict = {}
    for field, value in event.items():
        annotated_event[field] = value
        if isinstance(value, str) and value in _names_by_id:
            annotated_event[f"{field}_name"] = _names_by_id[value]
    return annotated_event


def is_secret(name: str) -> bool:
    """Return whether a field with this name is redacted."""
    word = ""
    for character in f"{name}_":
        if character.isalpha() and not (character.isupper() and word and word[-1].islower()):
            word += character
            continue
        if word.lower() in SECRET_WORDS:
            return True
        word = character if character.isalpha() else ""
    return False


def _redact_field(name: str, value: Any, depth: int) -> Any:
    if is_secret(name):
        return REDACTED
    limit = TRACE_CHARS_MAX if name in ("exception", "stack") else TEXT_CHARS_MAX
    return _to_loggable(value, depth, limit)


def _to_loggable(value: Any, depth: int, limit: int) -> Any:
    if isinstance(value, str):
        return value if len(value) <= limit else f"{value[:limit]}… ({len(value)} characters)"
    if value is None or isinstance(value, bool | int | float):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        hex_prefix = bytes(value[:BYTES_SHOWN_MAX]).hex()
        return hex_prefix if len(value) <= BYTES_SHOWN_MAX else f"{hex_prefix}… ({len(value)} bytes)"
    if depth == 0:
        return f"<{type(value).__name__}>"
    if isinstance(value, Mapping):
        return {
            str(name): _redact_field(str(name), nested_value, depth - 1)
            for name, nested_value in value.items()
        }
    if isinstance(value, list | tuple | set | frozenset):
        return [_to_loggable(nested_value, depth - 1, limit) for nested_value in value]
    return _to_loggable(str(value), depth, limit)
