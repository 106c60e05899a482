"""Redact values for a support bundle, keeping only what is known to be safe.

Patient ids are personal data and look like any other id, so every key and id becomes an alias. Validators are
numbered in key order, so that two nodes' bundles use the same aliases.
"""

from __future__ import annotations

import builtins
import errno
import os
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.cli.error_catalogue import load_all
from consilium.cli.support.known_messages import source_allowlist

LEFT_OUT: Final = "…"
TEXT_CHARS_MAX: Final = 4_000
DEPTH_MAX: Final = 6
ITEMS_MAX: Final = 200
SAFE_NUMBER_LIMIT: Final = 1_000
"""Numbers below this, such as counts and status codes, cannot identify a person."""
ID_DIGITS_MIN: Final = 12
"""Two ids get the same alias if this many of their leading hexadecimal digits match."""
PUBLIC: Final = frozenset({"chain_id", "tip_hash"})
"""Network-wide values that are kept, so that two bundles can be compared."""
COUNT_FIELD_PATTERN: Final = re.compile(
    r"(?:.*_)?(?:ms|s|bytes|height|heights|floor|top|view|lines|lowest|sequence|pending|batches|transactions|"
    r"blocks|certificates|receipts|state|trie|history|events|chain|promise|vault|p2p|rpc|port|connections|"
    r"envelopes|compartments|records|letters|releases|shares|files|free|total|dropped|unsaid|rows|snapshots|memory)"
)
"""The names of fields whose numbers are counts or measurements."""
ENUM_FIELDS: Final = frozenset(
    {"event", "logger", "level", "role", "phase", "part", "memory", "code", "verdict", "outcome", "store", "lane",
     "method", "direction", "is"}
)  # fmt: skip
"""The names of fields whose values come from a short fixed list."""
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|\+00:00)")
_VERSION: Final = re.compile(r"\d{1,4}(?:\.\d{1,4}){1,3}(?:\.?(?:dev|rc|post|a|b)\d{1,4})?")
_RULES: Final = re.compile(r"[a-z]{1,32}=\d{1,4}:[0-9a-f]{16}(?: [a-z]{1,32}=\d{1,4}:[0-9a-f]{16}){0,31}")
_ID: Final = re.compile(r"([0-9a-f]{12,128})(?:…|\.\.\.)?")
_SYSTEM: Final = re.compile(r"\[Errno (\d{1,3})\].*", re.DOTALL)
"""An operating system error message, which may end with a file name."""
_FAILURES: Final = frozenset(os.strerror(number) for number in errno.errorcode)
_FRAME: Final = re.compile(r'File "[^"\n]*?/consilium/([\w/]+\.py)", line (\d{1,5})')
_RAISED: Final = re.compile(r"^([\w.]+)(?:: (.*))?$", re.MULTILINE)
_ERRORS: Final = frozenset(
    name
    for name, builtin in vars(builtins).items()
    if isinstance(builtin, type) and issubclass(builtin, BaseException)
) | {"Refused", "InvariantBroken", "PeerFault", "StoreFailed", "Contradicted", "CancelledError"}


class Redactor:
    """Redacts the values of one support bundle.

    Each id gets an alias when it is first seen, unless `set_alias` has already assigned one.
    """

    def __init__(self) -> None:
        self._aliases_by_id: dict[str, str] = {}
        self._aliases_by_name: dict[str, str] = {}
        self._redacted_texts: dict[str, str] = {}
        self._codes = load_all(skip_broken=True)

    def set_alias(self, alias: str, identifier: str, name: str = "") -> None:
        """Set the alias of an id, and optionally of the name that belongs to it."""
        self._aliases_by_id.setdefault(identifier[:ID_DIGITS_MIN], alias)
        if name:
            self._aliases_by_name.setdefault(name, self._aliases_by_id[identifier[:ID_DIGITS_MIN]])

    def alias_of(self, identifier: str) -> str:
        """Return the alias of an id or id prefix."""
        return self._aliases_by_id.setdefault(
            identifier[:ID_DIGITS_MIN], f"id {len(self._aliases_by_id) + 1}"
        )

    def redact_fields(self, fields: Mapping[str, Any], depth: int = DEPTH_MAX) -> dict[str, Any]:
        """Redact a mapping, dropping keys that do not occur in this program's source."""
        return {
            str(name): self.value(str(name), field_value, depth)
            for name, field_value in fields.items()
            if name in source_allowlist().names
        }

    def value(self, name: str, value: Any, depth: int = DEPTH_MAX) -> Any:
        """Redact the value of the field with this name."""
        if value is None or isinstance(value, bool):
            return value
        if isinstance(value, int | float):
            return (
                value if abs(value) < SAFE_NUMBER_LIMIT or COUNT_FIELD_PATTERN.fullmatch(name) else LEFT_OUT
            )
        if isinstance(value, str):
            return self._redact_string(name, value)
        if depth and isinstance(value, Mapping):
            return self.redact_fields(value, depth - 1)
        if depth and isinstance(value, Sequence):
            return [self.value(name, element, depth - 1) for element in value[:ITEMS_MAX]]
        return LEFT_OUT

    def _redact_string(self, name: str, text: str) -> str:
        if name in ("exception", "stack"):
            return self.trace(text)
        is_enum_value = name in ENUM_FIELDS and text in source_allowlist().names
        is_public = name in PUBLIC and len(text) == 64 and _ID.fullmatch(text)
        safe_pattern = {"timestamp": _TIME, "version": _VERSION, "program": _RULES}.get(name)
        if (
            is_enum_value
            or is_public
            or (safe_pattern and safe_pattern.fullmatch(text))
            or (name == "program" and text == "same")
        ):
            return text
        return self.text(text)

    def text(self, text: str) -> str:
        """Redact a message, keeping only the parts that match this program's own templates."""
        if text not in self._redacted_texts:
            self._redacted_texts[text] = self._redact_message(text[:TEXT_CHARS_MAX], DEPTH_MAX)
        return self._redacted_texts[text]

    def trace(self, text: str) -> str:
        """Reduce a traceback to this program's module locations and known exception types, without paths."""
        lines = [
            f"{module}:{line}"
            for module, line in _FRAME.findall(text)
            if module in source_allowlist().modules
        ]
        for qualified_name, message in _RAISED.findall(text):
            exception_name = qualified_name.rpartition(".")[2]
            if exception_name in _ERRORS:
                lines.append(f"{exception_name}: {self.text(message)}" if message else exception_name)
        return "\n".join(lines)

    def _redact_message(self, text: str, depth: int) -> str:
        if not text or (text.isascii() and text.isdigit() and len(text) < 4):
            return text
        if text in self._aliases_by_name:
            return self._aliases_by_name[text]
        if id_match := _ID.fullmatch(text):
            return self.alias_of(id_match[1])
        if text in self._codes or text in _ERRORS or text in _FAILURES:
            return text
        if errno_match := _SYSTEM.fullmatch(text):
            return f"[Errno {errno_match[1]}] {os.strerror(int(errno_match[1]))}"
        if not depth:
            return LEFT_OUT
        for template in source_allowlist().templates:
            if template.longest in text and (slots := template.slots(text)) is not None:
                redacted_slots = [self._redact_message(fragment, depth - 1) for fragment in slots]
                return "".join(
                    part for pair in zip(template.pieces, [*redacted_slots, ""], strict=True) for part in pair
                )
        for separator in ("; ", ", ", ": "):
            if separator in text:
                parts = [self._redact_message(fragment, depth - 1) for fragment in text.split(separator)]
                if any(part != LEFT_OUT and not part.isdigit() for part in parts):
                    return separator.join(parts)
        return LEFT_OUT
