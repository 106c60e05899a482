"""A log for people: the time, a sentence where the event has one, else its name and fields."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any, Final

from structlog.typing import EventDict, WrappedLogger

SENTENCES: Final[Mapping[str, str]] = {
    "node.started": "started at height {height}; nodes reach it at port {p2p}, programs at port {rpc}",
    "node.waiting": "waits for {whom}: {reachable} of {validators} answer, {needed} are needed",
    "node.deciding": "{reachable} of {validators} validators reachable: the network decides",
    "node.stopping": "stopping",
    "node.key_taken": "goes on with another key: {key}",
    "node.wallet_taken": "signs for the institution with another key: {key}",
    "node.wallet_not_taken": "the wallet's file was changed and does not open, so the old one stays in use: {problem}",
    "node.reloaded": "configuration read again",
    "restart.memory": "validates from height {floor} on",
    "snapshot.taken": "took a snapshot of height {height} for nodes that begin",
    "node.removed": "{reason}",
    "key.doubled": "{reason}",
    "inviting.progress": "{told}",
    "node.halted": "halted: {reason}",
    "node.part_failed": "{part} failed, and is tried again; the node goes on: {reason}",
    "node.part_recovered": "{part} works again",
    "p2p.dial_failed": "{peer_name} is away: {error} ({address})",
    "p2p.peer_back": "{peer_name} is connected",
    "p2p.link_ended": "{peer_name} has gone: {reason}",
    "log.lines_dropped": "{lines} lines are missing here: nobody took them, or the disk was full",
}
"""An event's own words, with the names of its fields. Where one is not there, the event is shown by its name."""
OWN: Final = ("event", "level", "logger", "timestamp", "exception", "stack")
KEY_CHARS: Final = 64
"""Keys and digests are cut to their first SHORT_CHARS characters: who needs them whole reads JSON."""
SHORT_CHARS: Final = 12
_COLOURS: Final = {"warning": "33", "error": "31", "critical": "1;31"}


def for_people(*, colours: bool) -> Callable[[WrappedLogger, str, EventDict], str]:
    """The last processor: makes a line, and what was raised beneath it."""

    def render(_logger: WrappedLogger, _method: str, event: EventDict) -> str:
        level = str(event.get("level", "info"))
        sentence = _sentence(event)
        text = _printable(sentence or _columns(event))
        if level in _COLOURS:
            text = text if sentence else f"{level}: {text}"
            text = f"\x1b[{_COLOURS[level]}m{text}\x1b[0m" if colours else text
        raised = [str(event[name]) for name in ("exception", "stack") if event.get(name)]
        return "\n".join([f"{_clock(event.get('timestamp'))}  {text}", *map(_printable, raised)])

    return render


def _clock(timestamp: Any) -> str:
    """The time of day where the terminal stands."""
    try:
        return datetime.fromisoformat(str(timestamp)).astimezone().strftime("%H:%M:%S")
    except ValueError:
        return "--:--:--"


def _sentence(event: Mapping[str, Any]) -> str:
    template = SENTENCES.get(str(event.get("event")))
    if template is None:
        return ""
    peer = {"peer_name": f"node {_short(event['peer'])}"} if "peer" in event else {}
    try:
        return template.format_map({**peer, **event})
    except KeyError:
        return ""


def _columns(event: Mapping[str, Any]) -> str:
    fields = (f"{name}={_short(value)}" for name, value in event.items() if name not in OWN)
    return "  ".join([str(event.get("event", "")), *fields])


def _printable(text: str) -> str:
    """What others wrote must not steer the terminal."""
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def _short(value: Any) -> str:
    text = str(value)
    return f"{text[:SHORT_CHARS]}…" if len(text) == KEY_CHARS and text.isalnum() else text
