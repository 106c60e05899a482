"""The human-readable log format: the time, then the event's sentence if it has one, or else its name and fields."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any, Final

from structlog.typing import EventDict, WrappedLogger

SENTENCES: Final[Mapping[str, str]] = {
    "node.started": "started at height {height}; p2p port {p2p}, RPC port {rpc}",
    "node.waiting": "waiting for {whom}: {reachable} of {validators} validators reachable, {needed} are needed",
    "node.deciding": "{reachable} of {validators} validators reachable: the network has a quorum",
    "node.stopping": "stopping",
    "node.peer_moved": "{peer} has moved to {address}",
    "node.peer_move_ignored": "{peer} has moved to {address}; correct its entry in consilium.toml",
    "node.address_learned": "learned the address of {peer}: {address}",
    "node.key_taken": "switched to a new node key: {key}",
    "node.wallet_taken": "switched to the institution's new signing key: {key}",
    "node.wallet_not_taken": "the changed wallet file cannot be opened, so the previous key stays in use: {problem}",
    "node.online_key_expiring": "{reason}: replace it with `consilium keys online revoke`",
    "node.reloaded": "configuration reloaded",
    "restart.memory": "voting from height {floor} on",
    "snapshot.taken": "saved a snapshot of height {height} for joining nodes",
    "node.removed": "{reason}",
    "chain.rival": "{reason}",
    "key.doubled": "{reason}",
    "inviting.progress": "{told}",
    "node.halted": "halted: {reason}",
    "node.part_failed": "{part} failed and will be retried; the node keeps running: {reason}",
    "node.part_recovered": "{part} has recovered",
    "p2p.dial_failed": "{peer_name} is unreachable: {error} ({address})",
    "p2p.peer_back": "{peer_name} is connected",
    "p2p.link_ended": "{peer_name} disconnected: {reason}",
    "log.lines_dropped": "{lines} log lines were dropped: the log was not being read, or the disk was full",
}
"""The message template of each event. If a field is missing, the event is shown by its name instead."""
STANDARD_FIELDS: Final = ("event", "level", "logger", "timestamp", "exception", "stack")
KEY_CHARS: Final = 64
"""Values of this length (keys and digests) are shortened to SHORT_CHARS. The JSON format shows them in full."""
SHORT_CHARS: Final = 12
_COLOURS: Final = {"warning": "33", "error": "31", "critical": "1;31"}


def console_renderer(*, colours: bool) -> Callable[[WrappedLogger, str, EventDict], str]:
    """Return the final structlog processor, which renders an event as one line followed by any traceback."""

    def render(_logger: WrappedLogger, _method: str, event: EventDict) -> str:
        level = str(event.get("level", "info"))
        sentence = _sentence(event)
        text = _printable(sentence or _columns(event))
        if level in _COLOURS:
            text = text if sentence else f"{level}: {text}"
            text = f"\x1b[{_COLOURS[level]}m{text}\x1b[0m" if colours else text
        tracebacks = [str(event[name]) for name in ("exception", "stack") if event.get(name)]
        return "\n".join([f"{_clock(event.get('timestamp'))}  {text}", *map(_printable, tracebacks)])

    return render


def _clock(timestamp: Any) -> str:
    """Format a timestamp as the local time of day."""
    try:
        return datetime.fromisoformat(str(timestamp)).astimezone().strftime("%H:%M:%S")
    except ValueError:
        return "--:--:--"


def _sentence(event: Mapping[str, Any]) -> str:
    template = SENTENCES.get(str(event.get("event")))
    if template is None:
        return ""
    peer_fields = {"peer_name": f"node {_short(event['peer'])}"} if "peer" in event else {}
    try:
        return template.format_map({**peer_fields, **event})
    except KeyError:
        return ""


def _columns(event: Mapping[str, Any]) -> str:
    fields = (f"{name}={_short(value)}" for name, value in event.items() if name not in STANDARD_FIELDS)
    return "  ".join([str(event.get("event", "")), *fields])


def _printable(text: str) -> str:
    """Escape control characters, so that untrusted text cannot control the terminal."""
    return "".join(
        character if character.isprintable() or character == "\n" else ascii(character)[1:-1]
        for character in text
    )


def _short(value: Any) -> str:
    text = str(value)
    return f"{text[:SHORT_CHARS]}…" if len(text) == KEY_CHARS and text.isalnum() else text
