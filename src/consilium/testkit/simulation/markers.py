"""The unique words that trace stored items through responses, stores and backups."""

from __future__ import annotations

import base64
import binascii
import re
from contextlib import suppress
from random import Random
from typing import Final

_LETTERS: Final = "bcdfghjklmnpqrstvwxz"
"""A marker has no vowels, so no classifier finds a medical term in it."""
_MARKER: Final = re.compile(rb"zq[%b]{8}qz" % _LETTERS.encode())
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/_-]{16,}")
_HEXADECIMAL: Final = re.compile(rb"7a71(?:[67][0-9a-f]){8}717a")


def new_marker(rng: Random) -> str:
    """Return a word such as `zqbkrtmdxsqz`."""
    return f"zq{''.join(rng.choices(_LETTERS, k=8))}qz"


def markers_in(value: object) -> set[str]:
    """Return the markers in bytes, or in any other value's `repr`, including those in base64 or hexadecimal."""
    content = value if isinstance(value, bytes) else repr(value).encode()
    decoded_parts = [bytes.fromhex(match.decode()) for match in _HEXADECIMAL.findall(content)]
    for encoded in _BASE64.findall(content):
        with suppress(binascii.Error):
            decoded_parts.append(base64.urlsafe_b64decode(encoded + b"=="))
    return {match.decode() for match in _MARKER.findall(b" ".join([content, *decoded_parts]).lower())}
