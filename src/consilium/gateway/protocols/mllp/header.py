"""Parse the MSH segment alone, which is enough to acknowledge a message.

Source: HL7 v2.5.1 chapter 2 (MSH; 2.9.2 and 2.9.3, the original and the enhanced mode).
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from consilium.ingest.readers.hl7v2 import message_types
from consilium.ingest.readers.hl7v2.profiles import SenderProfile
from consilium.ledger.errors import Refused

ACCEPT: Final = 15
APPLICATION: Final = 16
"""The fields of MSH that request the two levels of acknowledgement."""
HEADER_BYTES_MAX: Final = 4_096
FIELD_BYTES_MAX: Final = 250
"""The maximum length of a field that an acknowledgement echoes."""
_HEADER: Final = re.compile(rb"(?:\A[\s\xef\xbb\xbf]*|[\r\n])MSH([^\w\s])([^\r\n]{0,%d})" % HEADER_BYTES_MAX)
_UNSAFE: Final = bytes([*range(32), 127])
_SEPARATORS: Final = b"^~\\&"
_VERSION: Final = re.compile(r"2(?:\.\d+)*")
_PRODUCTION: Final = "P"
_CONDITIONS: Final = frozenset({"AL", "NE", "ER", "SU"})


@dataclass(frozen=True, slots=True)
class Header:
    """The separators and raw fields of an MSH segment. Missing fields are empty."""

    separator: bytes = b"|"
    separators: bytes = _SEPARATORS
    fields: tuple[bytes, ...] = field(default=(), repr=False)

    def raw(self, number: int) -> bytes:
        """Return a field by its HL7 number, truncated and without control characters."""
        raw_field = self.fields[number - 3] if 3 <= number < len(self.fields) + 3 else b""
        return raw_field.translate(None, _UNSAFE)[:FIELD_BYTES_MAX]

    def text(self, number: int, component: int = 1) -> str:
        """Return a component of a field as text."""
        parts = self.raw(number).split(self.separators[:1] or b"^")
        return parts[component - 1].decode("ascii", "replace").strip() if component <= len(parts) else ""

    def names(self, number: int) -> list[str]:
        """Return the local name and the universal id in a field that names a system, such as MSH-3."""
        return [
            component.decode("utf-8", "replace")
            for component in self.raw(number).split(self.separators[:1])[:2]
        ]

    def require_acceptable(self, profile: SenderProfile) -> None:
        """Check the version, the processing id, the control ID and the message type against the sender's profile.

        If the profile sets no processing id, MSH-11 must be P or empty.

        Raises:
            Refused: `mllp.other_version`, `mllp.not_production`, `mllp.unnumbered` or `mllp.other_kind`.
        """
        version = self.text(12)
        if version and not _VERSION.fullmatch(version):
            raise Refused("mllp.other_version")
        if (self.text(11).upper() or _PRODUCTION) != (profile.processing_id or _PRODUCTION):
            raise Refused("mllp.not_production")
        if not self.text(10):
            raise Refused("mllp.unnumbered")
        if self.text(9).upper() not in message_types.SUPPORTED and not profile.holds_unsupported_types:
            raise Refused("mllp.other_kind")

    @property
    def is_answer(self) -> bool:
        """Whether this is an acknowledgement. Acknowledging one would cause an endless exchange."""
        return self.text(9).upper() in ("ACK", "MCF")

    @property
    def is_enhanced(self) -> bool:
        """Whether the sender uses the enhanced mode. A value that is not in HL7 table 0155 counts as absent."""
        return any(self.text(number).upper() in _CONDITIONS for number in (ACCEPT, APPLICATION))

    def wants(self, level: int, *, is_success: bool) -> bool:
        """Return whether the sender wants the acknowledgement of a level (ACCEPT or APPLICATION) for an outcome."""
        if not self.is_enhanced:
            return level == APPLICATION
        return self.text(level).upper() in ("AL", "SU" if is_success else "ER")


def header_of(content: bytes) -> Header | None:
    """Return the header of a message or of a batch's first message, or None if there is none."""
    match = _HEADER.search(content)
    if match is None:
        return None
    separators, *fields = match[2].split(match[1])
    return Header(match[1], separators if len(separators) > 1 else _SEPARATORS, tuple(fields))
