"""Descriptions for OAuth errors, limited to the characters that RFC 6749, section 5.2, allows."""

from __future__ import annotations

from typing import Final

from authlib.oauth2 import OAuth2Error

SENTENCE_CHARS_MAX: Final = 500
SENTENCES: Final = {
    "invalid_grant": "The code or token is unknown, expired, already used, or was issued to another application.",
    "invalid_request": "The request lacks a parameter.",
    "unsupported_token_type": "The token_type_hint must be access_token or refresh_token.",
}
"""Default descriptions by error code."""


def sanitise_description(text: str) -> str:
    """Truncate a description and replace the characters that OAuth forbids."""
    without_quotes = text.replace('"', "'").replace("\\", "/")
    return "".join(character if " " <= character <= "~" else "?" for character in without_quotes)[
        :SENTENCE_CHARS_MAX
    ]


def sentence_of(error: OAuth2Error) -> str:
    """Return an error's description, or the default for its code."""
    description = error.get_error_description() or SENTENCES.get(str(error.error), str(error.error))
    return sanitise_description(str(description))
