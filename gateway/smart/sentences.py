"""Refusals in OAuth's terms: a code, and always a sentence that an application may show.

Source: RFC 6749, section 5.2, with the characters that a description may have.
"""

from __future__ import annotations

from typing import Final

from authlib.oauth2 import OAuth2Error

SENTENCE_CHARS_MAX: Final = 500
SENTENCES: Final = {
    "invalid_grant": "The code or token is unknown, of another application, used before, or over.",
    "invalid_request": "The request lacks a parameter.",
    "unsupported_token_type": "The token_type_hint is access_token or refresh_token.",
}
"""Of errors that say nothing themselves."""


def plain(text: str) -> str:
    """A sentence with the characters that an error may have."""
    shown = text.replace('"', "'").replace("\\", "/")
    return "".join(one if " " <= one <= "~" else "?" for one in shown)[:SENTENCE_CHARS_MAX]


def sentence_of(error: OAuth2Error) -> str:
    """What an error says, or else what its code means."""
    told = error.get_error_description() or SENTENCES.get(str(error.error), str(error.error))
    return plain(str(told))
