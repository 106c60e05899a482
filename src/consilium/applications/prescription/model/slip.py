"""Prescription tokens (slips): 16-byte secrets from which all of a prescription's keys and names are derived.

    secret ── signing key                 authorises operations for the patient
       └───── view ──┬── names            locate the slip on the ledger
                     └── document key     decrypts the prescription

The view alone gives read-only access. Both are written as 28-character codes (`formats/secret_codes.py`).
"""

from __future__ import annotations

from typing import Any, Final

from nacl.utils import random

from consilium.applications.prescription import contract
from consilium.applications.prescription.errors import BAD_CODE, LOOK_ONLY
from consilium.formats import (
    CODE_CHARS as CODE_CHARS,
    CODE_TEXT_CHARS_MAX as CODE_TEXT_CHARS_MAX,
    GROUP_CHARS as GROUP_CHARS,
    SECRET_BYTES as SECRET_BYTES,
    secret_codes,
)
from consilium.ledger.api import SigningKey, Tag

OPENED_MAX: Final = 8
LINK: Final = "consilium:slip/"

_SIGNING: Final = Tag("consilium/prescription/slip/1")
_VIEW: Final = Tag("consilium/prescription/view/1")
_NAME: Final = Tag("consilium/prescription/name/1")
_DOCUMENT: Final = Tag("consilium/prescription/document/1")


class View:
    """A read-only slip, as held by the issuer or a pharmacy. It locates and decrypts a prescription but cannot sign.

    `seen` is the number of the last known name, where look-ups start. `opened` caches decrypted texts by digest.
    `key` is the slip's public key, once it is known.
    """

    _KIND = secret_codes.SLIP_VIEW

    def __init__(self, secret: bytes, seen: int = 0, opened: dict[bytes, Any] | None = None) -> None:
        """Create a read-only prescription token from its secret. Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != SECRET_BYTES:
            raise ValueError(f"a slip's secret has {SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.seen = seen
        self.opened: Final[dict[bytes, Any]] = {} if opened is None else opened
        self.key: bytes | None = None
        self._name_secret: Final = self._view_secret()
        self.document_key: Final[bytes] = _DOCUMENT.digest(self._name_secret)
        """The 32-byte key that encrypts the prescription and its dispensing records."""

    def _view_secret(self) -> bytes:
        return self.secret

    def remember(self, digest: bytes, opened: Any) -> None:
        """Cache a decrypted text under its digest."""
        if len(self.opened) >= OPENED_MAX:
            self.opened.clear()
        self.opened[digest] = opened

    @property
    def view(self) -> View:
        """The read-only view of this slip."""
        view = View(self._name_secret, self.seen, self.opened)
        view.key = self.key
        return view

    def name(self, number: int) -> bytes:
        """Derive the single-use 16-byte identifier by which the operation with this zero-based number addresses the
        prescription on the ledger.
        """
        return _NAME.digest(self._name_secret, number.to_bytes(8, "big"))[:SECRET_BYTES]

    def place(self, number: int) -> bytes:
        """Return the 16-byte state key of the slip before the operation with this number."""
        return contract.place_of(self.name(number))

    @property
    def code(self) -> str:
        """The secret as a code that a person can read and type."""
        return secret_codes.write(self._KIND, self.secret)

    def link(self, page: str = "") -> str:
        """Return a link for a QR code.

        With a portal `page`, the code is in the fragment, which browsers do not send.
        """
        return f"{page}#{self.code}" if page else LINK + self.code

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.secret == getattr(other, "secret", None)

    def __hash__(self) -> int:
        return hash((self._KIND, self.secret))

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


class Slip(View):
    """A full slip, which can also sign operations for the patient."""

    _KIND = secret_codes.SLIP

    def __init__(self, secret: bytes, seen: int = 0, opened: dict[bytes, Any] | None = None) -> None:
        super().__init__(secret, seen, opened)
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.key = self.signing.public

    def _view_secret(self) -> bytes:
        return _VIEW.digest(self.secret)[:SECRET_BYTES]


def new() -> Slip:
    """Generate a random slip."""
    return Slip(random(SECRET_BYTES))


def read(text: str) -> Slip | View:
    """Parse a slip or a view from a typed code or a scanned link. Raises Refused `prescription.bad_code`."""
    kind, secret = secret_codes.read(text, BAD_CODE)
    if kind not in (secret_codes.SLIP, secret_codes.SLIP_VIEW):
        raise BAD_CODE("the code is not for a prescription")
    return Slip(secret) if kind == secret_codes.SLIP else View(secret)


def require_whole(slip: View) -> Slip:
    """Return the slip if it can sign. Raises Refused `prescription.look_only` for a read-only view."""
    if not isinstance(slip, Slip):
        raise LOOK_ONLY()
    return slip
