"""A slip: sixteen random bytes, from which everything follows that speaks for a prescription, finds it and opens it.

    secret ── signing key                           the patient's word, for this one prescription
       └───── view ──┬── names: where it stands     whoever has the view alone can look, and not speak
                     └── document key: what it says

People have it as a code of 28 letters (`formats/secret_codes.py`).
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
    """Who has it finds the slip and opens what is sealed, and cannot speak for the patient: the institution that issued
    it, a pharmacy that it was sent to.

    `seen` is the number of the name under which the slip stood last: looking begins there. `opened` are sealed texts by
    their digests: they need not be fetched again (`remember`). `key` is the slip's own, once that is known.
    """

    _KIND = secret_codes.SLIP_VIEW

    def __init__(self, secret: bytes, seen: int = 0, opened: dict[bytes, Any] | None = None) -> None:
        """Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != SECRET_BYTES:
            raise ValueError(f"a slip's secret has {SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.seen = seen
        self.opened: Final[dict[bytes, Any]] = {} if opened is None else opened
        self.key: bytes | None = None
        self._names: Final = self._shown()
        self.document_key: Final[bytes] = _DOCUMENT.digest(self._names)
        """Under which text and notes are encrypted (32 bytes)."""

    def _shown(self) -> bytes:
        return self.secret

    def remember(self, digest: bytes, opened: Any) -> None:
        """Keep what a sealed text said."""
        if len(self.opened) >= OPENED_MAX:
            self.opened.clear()
        self.opened[digest] = opened

    @property
    def view(self) -> View:
        """For who may look and not speak."""
        view = View(self._names, self.seen, self.opened)
        view.key = self.key
        return view

    def name(self, number: int) -> bytes:
        """The slip's name for its operation of that number, from 0 (16 bytes)."""
        return _NAME.digest(self._names, number.to_bytes(8, "big"))[:SECRET_BYTES]

    def place(self, number: int) -> bytes:
        """Where it stands before that operation (16 bytes)."""
        return contract.place_of(self.name(number))

    @property
    def code(self) -> str:
        """As people read and type it."""
        return secret_codes.write(self._KIND, self.secret)

    def link(self, page: str = "") -> str:
        """For a QR code. `page` is the address of a portal; the code stands behind a `#`, which browsers keep to
        themselves."""
        return f"{page}#{self.code}" if page else LINK + self.code

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.secret == getattr(other, "secret", None)

    def __hash__(self) -> int:
        return hash((self._KIND, self.secret))

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


class Slip(View):
    """All of it: speaks for the patient, too."""

    _KIND = secret_codes.SLIP

    def __init__(self, secret: bytes, seen: int = 0, opened: dict[bytes, Any] | None = None) -> None:
        super().__init__(secret, seen, opened)
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.key = self.signing.public

    def _shown(self) -> bytes:
        return _VIEW.digest(self.secret)[:SECRET_BYTES]


def new() -> Slip:
    """A slip that nobody has."""
    return Slip(random(SECRET_BYTES))


def read(text: str) -> Slip | View:
    """The slip of a code that somebody typed, or of the link that a picture says. Raises Refused
    `prescription.bad_code`."""
    kind, secret = secret_codes.read(text, BAD_CODE)
    if kind not in (secret_codes.SLIP, secret_codes.SLIP_VIEW):
        raise BAD_CODE("it is the code of something else")
    return Slip(secret) if kind == secret_codes.SLIP else View(secret)


def require_whole(found: View) -> Slip:
    """The same slip, which speaks for the patient. Raises Refused `prescription.look_only`."""
    if not isinstance(found, Slip):
        raise LOOK_ONLY()
    return found
