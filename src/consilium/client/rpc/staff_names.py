"""The signed request and response formats for staff display names, shared by node and client.

Names are never on the chain.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

PRACTITIONERS_MAX: Final = 64
"""The maximum number of practitioners in one request."""
PATIENTS_MAX: Final = 8
"""The maximum number of patients on whose behalf one request is made."""

_REQUEST: Final = Tag("consilium/staff-names-question/1")
_RESPONSE: Final = Tag("consilium/staff-names/1")


@dataclass(frozen=True, slots=True)
class StaffNamesRequest:
    """A request for practitioners' names.

    `asker` is or represents one of the `patients`, and signs `digest` with `key`.
    """

    asker: bytes
    key: bytes
    patients: tuple[bytes, ...]
    practitioners: tuple[bytes, ...]
    asked_ms: int
    signature: bytes = b""

    def digest(self, chain_id: bytes, institution: bytes) -> Digest:
        """Return the digest that the requester signs."""
        signed_fields = (self.asker, list(self.patients), list(self.practitioners), self.asked_ms)
        return _REQUEST.digest(codec.encode((chain_id, institution, *signed_fields)))


class StaffName(NamedTuple):
    """A practitioner's id and display name."""

    practitioner: bytes
    name: str


@dataclass(frozen=True, slots=True)
class SignedNames:
    """An institution's response, which omits names it does not disclose to the requester.

    `key` signs `names_digest`.
    """

    institution: bytes
    names: tuple[StaffName, ...]
    key: bytes
    signature: bytes


def names_digest(request_digest: Digest, names: Sequence[StaffName]) -> Digest:
    """Return the digest that the institution signs, which binds the names to the request."""
    return _RESPONSE.digest(
        codec.encode((request_digest, [[staff_name.practitioner, staff_name.name] for staff_name in names]))
    )
