"""What time it is: this machine's clock, and for a test network how far that network has gone ahead of it.

Block time is wall time, and what applications do runs over months. The nodes of a test network therefore share a small
file that says how many milliseconds they are ahead. Each looks at it whenever it asks for the time, so that all of
them, and those that start later, are at once where the file says. Timers run by another clock and never jump. Time
only goes forward: a file that says less than before changes nothing. A network may be founded at another time than
this machine's, since what is tried on it may have dates that are long past: its file is then there before its nodes.

A network that people rely on has no such clock. A node follows one only where its environment names the file
(CONSILIUM_TEST_CLOCK), the file names the node's own chain, and the node and all peers that it knows are on loopback;
where the first is true and another is not, it does not start (`config.simulated_clock`). One that does says so at
its start (`node.test_clock` in the log) and in its status (`clock_ahead_ms`, 0 for every other node).
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime.files import alone, read_bounded, write_atomically

CLOCK_VARIABLE: Final = "CONSILIUM_TEST_CLOCK"
CLOCK_BYTES_MAX: Final = 1_024
AHEAD_MS_MAX: Final = 100 * 365 * 86_400_000
"""A hundred years; and so far behind this machine's clock may a network begin."""


def wall_ms() -> int:
    """This machine's clock: milliseconds since 1970, UTC."""
    return time.time_ns() // 1_000_000


class _Ahead(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the file says."""

    chain_id: str
    ahead_ms: Annotated[int, msgspec.Meta(ge=-AHEAD_MS_MAX, le=AHEAD_MS_MAX)]


class ForwardClock:
    """The clock of a test network: called, it tells the milliseconds since 1970. While there is no file, no time has
    been passed. `chain_id` is None for whoever does not know yet with which network it will speak.

    To make one, and every look at the time, raises Refused `clock.malformed`, `clock.other_network` or
    `config.unreadable` where the file is no good.
    """

    def __init__(self, path: Path, chain_id: bytes | None) -> None:
        self._path = path
        self._chain_id = chain_id
        self._seen: tuple[int, int] | None = None
        self._ahead_ms = -AHEAD_MS_MAX
        self._look()
        if self._seen is None:
            self._ahead_ms = 0

    def __call__(self) -> int:
        return wall_ms() + self.ahead_ms

    @property
    def ahead_ms(self) -> int:
        """How far the network is ahead of this machine's clock; negative where it is behind."""
        self._look()
        return self._ahead_ms

    def forward(self, ms: int) -> int:
        """Put the network's clock forward, and tell what time it is then. Raises Refused `clock.bad_step`."""
        if self._chain_id is None:
            raise ValueError("whose clock it is must be known before it can be put forward")
        with alone(self._path.parent):  # two programs may do this at the same time
            ahead_ms = self.ahead_ms + ms
            if ms < 0 or ahead_ms > AHEAD_MS_MAX:
                raise Refused("clock.bad_step", f"{ms} ms, {ahead_ms} in all: expected 0 to {AHEAD_MS_MAX}")
            _write(self._path, _Ahead(self._chain_id.hex(), ahead_ms))
        return self()

    def _look(self) -> None:
        """Whether it is another file than before takes microseconds to see; it is read only then."""
        try:
            found = self._path.stat()
        except FileNotFoundError:
            return
        seen = (found.st_ino, found.st_mtime_ns)
        if seen != self._seen:
            self._ahead_ms = max(self._ahead_ms, self._read())
            self._seen = seen

    def _read(self) -> int:
        try:
            with codec.reading_types:
                said = msgspec.json.decode(read_bounded(self._path, CLOCK_BYTES_MAX), type=_Ahead)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Refused("clock.malformed", f"{self._path}: {error}") from None
        if self._chain_id is not None and said.chain_id != self._chain_id.hex():
            raise Refused("clock.other_network", f"{self._path}: the clock of chain {said.chain_id[:100]}")
        return said.ahead_ms


def begin_clock(path: Path, chain_id: bytes, time_ms: int) -> None:
    """Let it be `time_ms` for a network that was founded at that time, and whose nodes have not run yet. Raises Refused
    `clock.bad_step`."""
    ahead_ms = time_ms - wall_ms()
    if time_ms < 0 or abs(ahead_ms) > AHEAD_MS_MAX:
        raise Refused("clock.bad_step", f"{time_ms} ms since 1970: expected a time within a hundred years")
    _write(path, _Ahead(chain_id.hex(), ahead_ms))


def _write(path: Path, said: _Ahead) -> None:
    write_atomically(path, msgspec.json.encode(said) + b"\n")


class NodeClock:
    """What time it is for a node (ms since 1970): by its host's clock, `host_ms`, until `follow` names what knows it
    better."""

    def __init__(self, host_ms: Callable[[], int]) -> None:
        self.host_ms = host_ms
        self._now_ms = host_ms

    def __call__(self) -> int:
        return self._now_ms()

    def follow(self, now_ms: Callable[[], int]) -> None:
        """From now on, this is the time."""
        self._now_ms = now_ms

    def apart_ms(self, said_ms: int) -> int:
        """How far a moment that somebody signed is from now. Who signs on a host whose clock is wrong agrees with that,
        and everybody else with the network's."""
        return min(abs(self() - said_ms), abs(self.host_ms() - said_ms))


def named_clock(chain_id: bytes | None, environment: Mapping[str, str] = os.environ) -> ForwardClock | None:
    """The clock that the environment names, if it names one."""
    path = environment.get(CLOCK_VARIABLE)
    return ForwardClock(Path(path), chain_id) if path else None
