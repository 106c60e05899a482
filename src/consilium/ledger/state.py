"""Read the ledger state, and write to it through an overlay that can be rolled back.

State is a map from short byte keys to byte values. Contracts read and write it one key at a time: there is no
iteration, so no result can depend on the order of a store, and every answer has a proof of presence or absence.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol, cast

from consilium.ledger import compiled
from consilium.ledger.errors import InvariantBroken

STATE_KEY_BYTES_MAX: Final = 128
STATE_VALUE_BYTES_MAX: Final = 64 * 1024

_UNREAD: Final = b"unread"
"""A sentinel for a key that has not been read. It is compared by identity."""

_Call = tuple[object, ...]
"""A function and its arguments."""

Change = tuple[bytes, bytes | None]
"""A key and its new value, or None if the key is deleted."""


class StateReader(Protocol):
    """Committed state, or an overlay on it."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value stored under `key`, or None."""
        ...


class MemoryState:
    """State in a dict, for genesis, tests and simulation."""

    __slots__ = ("values",)

    def __init__(self, values: dict[bytes, bytes] | None = None) -> None:
        self.values: dict[bytes, bytes] = values if values is not None else {}

    def get(self, key: bytes) -> bytes | None:
        """Return the value stored under `key`, or None."""
        return self.values.get(key)

    def apply(self, changes: list[Change]) -> None:
        """Write the changes of one block."""
        for key, value in changes:
            if value is None:
                self.values.pop(key, None)
            else:
                self.values[key] = value


class Overlay:
    """A copy-on-write view of an unchanging state reader, used for one block or one query.

    `drop` rolls back the writes since the last `keep`, which makes transactions atomic. Cached reads survive a
    rollback. Keep the native version (`block_overlay`) in step with this class.
    """

    __slots__ = ("_base", "_base_values", "_calls_by_key", "_memoised_results", "_undo", "_values")

    def __init__(self, base: StateReader) -> None:
        self._base = base
        self._values: dict[bytes, bytes | None] = {}
        self._base_values: dict[bytes, bytes | None] = {}
        """The base's value for each key that was written."""
        self._undo: dict[bytes, bytes | None] = {}
        """The previous value of each key written since the last `keep`."""
        self._memoised_results: dict[_Call, Any] = {}
        """The results memoised by `recall`."""
        self._calls_by_key: dict[bytes, list[_Call]] = {}
        """The memoised calls that read each key."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value that this overlay has for `key`, or otherwise the base's value."""
        _require_bytes(key)
        value = self._values.get(key, _UNREAD)
        if value is _UNREAD:
            value = self._values[key] = self._base.get(key)
        return value

    def recall[Result, *Arguments](
        self, question: Callable[[StateReader, *Arguments], Result], *arguments: *Arguments
    ) -> Result:
        """Return `question(self, *arguments)`, memoised until a key that it read changes.

        This pays off because a block's transactions usually involve few senders and patients. The function must
        depend only on state and its arguments, and callers must not mutate its result. Exceptions are not cached.
        """
        call = (question, arguments)
        query_result: Result = self._memoised_results.get(call, _UNREAD)
        if query_result is _UNREAD:
            query_result = self._memoised_results[call] = question(
                _TrackingReader(self, self._calls_by_key, call), *arguments
            )
        return query_result

    def put(self, key: bytes, value: bytes) -> None:
        """Write a value. Contracts must respect the size limits, so exceeding them raises InvariantBroken."""
        _require_fits(key, value)
        self._write(key, value)

    def delete(self, key: bytes) -> None:
        """Remove a value. Removing an absent key has no effect."""
        _require_bytes(key)
        self._write(key, None)

    def keep(self) -> None:
        """Set a savepoint, so that the next `drop` rolls back only later writes."""
        if self._undo:
            self._undo = {}

    def drop(self) -> None:
        """Roll back the writes since the last savepoint, which `keep` sets."""
        for key in self._undo:
            self._invalidate(key)
        self._values.update(self._undo)
        self._undo = {}

    def growth(self) -> int:
        """Return the net change in bytes of keys and values since the last savepoint, which `keep` sets."""
        values, growth_bytes = self._values, 0
        for key, old_value in self._undo.items():
            value = values[key]
            if old_value is None:
                growth_bytes += 0 if value is None else len(key) + len(value)
            else:
                growth_bytes += -len(key) - len(old_value) if value is None else len(value) - len(old_value)
        return growth_bytes

    def changes(self) -> list[Change]:
        """Return the differences from the base, sorted by key so that the result is deterministic."""
        values, base_values = self._values, self._base_values
        return [(key, value) for key in sorted(base_values) if (value := values[key]) != base_values[key]]

    def _write(self, key: bytes, value: bytes | None) -> None:
        old_value = self._values.get(key, _UNREAD)
        if old_value is _UNREAD:
            old_value = self._base.get(key)
        self._base_values.setdefault(key, old_value)
        self._undo.setdefault(key, old_value)
        self._values[key] = value
        if key in self._calls_by_key:
            self._invalidate(key)

    def _invalidate(self, key: bytes) -> None:
        """Discard the memoised results that depend on a key."""
        for call in self._calls_by_key.pop(key, ()):
            self._memoised_results.pop(call, None)


def block_overlay(base: StateReader) -> Overlay:
    """Create the overlay for one block. If the extension is available, the overlay is its native version."""
    if compiled.loops is not None:
        return cast("Overlay", compiled.loops.Overlay(base, _require_fits))
    return Overlay(base)


def _require_bytes(key_or_value: object) -> None:
    """Raise TypeError for any type but bytes, as the native overlay does, so that all nodes agree."""
    if not isinstance(key_or_value, bytes):
        raise TypeError(f"state keys and values must be bytes, not {type(key_or_value).__name__}")


def _require_fits(key: bytes, value: bytes) -> None:
    _require_bytes(key)
    _require_bytes(value)
    if not 0 < len(key) <= STATE_KEY_BYTES_MAX or len(value) > STATE_VALUE_BYTES_MAX:
        raise InvariantBroken(f"a state entry of {len(key)} + {len(value)} bytes exceeds the limits")


class _TrackingReader:
    """A reader that records which keys a memoised call reads."""

    __slots__ = ("_call", "_calls_by_key", "_state")

    def __init__(self, state: StateReader, calls_by_key: dict[bytes, list[_Call]], call: _Call) -> None:
        self._state = state
        self._calls_by_key = calls_by_key
        self._call = call

    def get(self, key: bytes) -> bytes | None:
        self._calls_by_key.setdefault(key, []).append(self._call)
        return self._state.get(key)
