"""Read a SMART Health Link, and decrypt a file that the user has downloaded from it. Nothing here opens its URL."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final

from joserfc import jwe
from joserfc.errors import JoseError
from joserfc.jwa import JWEZipModel
from joserfc.jwk import OctKey

from consilium.applications.vaccination.errors import BAD_CARD
from consilium.applications.vaccination.formats.health_cards import jws

FILE_BYTES_MAX: Final = 8 * 1024 * 1024
"""The limit for a file, both before and after decryption and decompression."""
LINK: Final = re.compile(r"(?:https?://[^\s#]*#)?shlink:/([A-Za-z0-9_-]+)=*")
ENCRYPTED: Final = re.compile(r"eyJ[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*(?:\.[A-Za-z0-9_-]+){3}")

_KEY: Final = re.compile(r"[A-Za-z0-9_-]{43}")


@dataclass(frozen=True, slots=True)
class Link:
    """The payload of a link. `exp` is in seconds since 1970."""

    url: str
    flag: str
    label: str
    exp: float | None
    key: str = field(repr=False)


class _BoundedDeflate(JWEZipModel):
    """Replaces the library's decompression, whose limit is too small for a patient summary."""

    name = "DEF"
    description = "DEFLATE"

    def compress(self, s: bytes) -> bytes:
        return jwe.default_registry.get_zip(self.name).compress(s)

    def decompress(self, s: bytes) -> bytes:
        return jws.inflate(s, FILE_BYTES_MAX)


class _Registry(jwe.JWERegistry):
    max_ciphertext_length = FILE_BYTES_MAX

    def get_zip(self, name: str) -> JWEZipModel:
        super().get_zip(name)  # This call rejects every algorithm except DEF.
        return _BoundedDeflate()


def read(text: str) -> Link:
    """Parse a `shlink:/` URI, with or without a viewer's address before it. Raises `vaccination.bad_card`."""
    if (match := LINK.fullmatch(text.strip())) is None:
        raise BAD_CARD("the link is not shlink:/ followed by base64url")
    payload = jws.json_object(jws.from_base64url(match[1], "the link"), "the link")
    if payload.get("v", 1) != 1:
        raise BAD_CARD("the link's version (v) is not 1, which is the only supported version")
    url, key, expires_s = _read_text(payload, "url"), _read_text(payload, "key"), payload.get("exp")
    if not url or not _KEY.fullmatch(key):
        raise BAD_CARD("the link needs a url, and a key of 43 base64url characters")
    expires_s = expires_s if isinstance(expires_s, int | float) else None
    return Link(url, _read_text(payload, "flag"), _read_text(payload, "label"), expires_s, key)


def decrypt(text: str, key_or_link: str) -> bytes:
    """Decrypt a link's file with the link or with its key. Raises `vaccination.bad_card`."""
    key = key_or_link.strip()
    secret = jws.from_base64url(key if _KEY.fullmatch(key) else read(key).key, "the key")
    registry = _Registry(algorithms=["dir", "A256GCM", "DEF"], strict_check_header=False)
    try:
        return jwe.decrypt_compact(text, OctKey.import_key(secret), registry=registry).plaintext or b""
    except JoseError, ValueError, TypeError, KeyError:
        raise BAD_CARD(
            "the file cannot be decrypted: the key belongs to another link, or the file is damaged"
        ) from None


def _read_text(payload: dict[str, Any], field_name: str) -> str:
    text = payload.get(field_name, "")
    if not isinstance(text, str):
        raise BAD_CARD(f"the link's {field_name} is not a string")
    return text
