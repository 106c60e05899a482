"""Parse the MSH segment alone, which is enough to acknowledge a message.

Source: HL7 v2.5.1 chapter 2 (MSH; 2.9.2, acceptance and application acknowledgments).
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from consilium.ledger.errors import Refused

HEADER_BYTES_MAX: Final = 4_096
FIELD_BYTES_MAX: Final = 250
"""The maximum length of a field that an acknowledgement echoes."""
_HEADER: Final = re.compile(rb"(?:\A[\s\xef\xbb\xbf]*|[\r\n])MSH([^\w\s])([^\r\n]{0,%d})" % HEADER_BYTES_MAX)
_UNSAFE: Final = bytes([*range(32), 127])
_SEPARATORS: Final = b"^~\\&"
_KINDS: Final = frozenset({"ADT", "ORU", "MDM", "VXU"})
_VERSION: Final = re.compile(r"2(?:\.\d+)*")
_PRODUCTION: Final = "P"
_ACCEPTED_ALWAYS, _ACCEPTED_OK, _ACCEPTED_NOT = "AL", "SU", "ER"


@dataclass(frozen=True, slots=True)
class Header:
    """The separators and raw fields of an MSH segment. Missing fields are empty."""

    separator: bytes = b"|"
    separators: bytes = _SEPARATORS
    fields: tuple[bytes, ...] = field(default=(), repr=False)

    def raw(self, number: int) -> bytes:
        """Return a field by its HL7 number, truncated and without control characters."""
        found = self.fields[number - 3] if 3 <= number < len(self.fields) + 3 else b""
        return found.translate(None, _UNSAFE)[:FIELD_BYTES_MAX]

    def text(self, number: int, component: int = 1) -> str:
        """Return a component of a field as text."""
        parts = self.raw(number).split(self.separators[:1] or b"^")
        return parts[component - 1].decode("ascii", "replace").strip() if component <= len(parts) else ""

    def require_taken(self) -> None:
        """Check that the listener supports this message.

        Raises:
            Refused: `mllp.other_kind`, `mllp.other_version`, `mllp.not_production` or `mllp.unnumbered`.
        """
        if self.text(9).upper() not in _KINDS:
            raise Refused("mllp.other_kind")
        version, processing = self.text(12), self.text(11).upper()
        if version and not _VERSION.fullmatch(version):
            raise Refused("mllp.other_version")
        if processing and processing != _PRODUCTION:
            raise Refused("mllp.not_production")
        if not self.text(10):
            raise Refused("mllp.unnumbered")

    @property
    def is_answer(self) -> bool:
        """Whether this is an acknowledgement. Acknowledging one would cause an endless exchange."""
        return self.text(9).upper() in ("ACK", "MCF")

    def mode(self, *, is_taken: bool) -> str:
        """Return the first letter of the acknowledgement code: `A`, `C` in enhanced mode, or empty if none is wanted.

        Each message gets at most one acknowledgement.
        """
        accept, application = self.text(15).upper(), self.text(16).upper()
        if not accept and not application:
            return "A"
        due = (_ACCEPTED_ALWAYS, _ACCEPTED_OK if is_taken else _ACCEPTED_NOT)
        return "C" if accept in due else "A" if application in due else ""


def header_of(content: bytes) -> Header | None:
    """Return the header of a message or of a batch's first message, or None if there is none."""
    found = _HEADER.search(content)
    if found is None:
        return None
    separators, *fields = found[2].split(found[1])
    return Header(found[1], separators if len(separators) > 1 else _SEPARATORS, tuple(fields))
