"""The rule for the URLs to which the gateway sends credentials, browsers or patient data."""

from __future__ import annotations

from urllib.parse import urlsplit

from consilium.runtime.net.listener import is_loopback


def is_safe(address: str) -> bool:
    """Return whether a URL is well-formed and uses HTTPS, or HTTP on a loopback address."""
    try:
        parts = urlsplit(address)
        host = parts.hostname or ""
    except ValueError:
        return False
    if not address.isascii() or not address.isprintable() or set(address) & set(' "\\#') or parts.username:
        return False
    return bool(host) and (parts.scheme == "https" or (parts.scheme == "http" and is_loopback(host)))
