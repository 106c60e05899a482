"""Make the headers of an HTTP request valid text.

Source: RFC 9110, section 5.5.
"""

from __future__ import annotations

from aiohttp import web


def with_text_headers(request: web.Request) -> web.Request:
    """Return the request, with each header that is not UTF-8 read as ISO 8859-1, HTTP's original encoding.

    aiohttp passes such bytes on as lone surrogates, which no encoder accepts. Refusing them would lock out a browser
    that has another site's cookie. aiohttp itself refuses a NUL in a header.
    """
    if all(value.isascii() for _, value in request.raw_headers):
        return request
    return request.clone(headers=[(name, _text(value)) for name, value in request.headers.items()])


def _text(value: str) -> str:
    raw = value.encode("utf-8", "surrogateescape")
    try:
        return raw.decode("utf-8")
    except UnicodeDecodeError:
        return raw.decode("latin-1")
