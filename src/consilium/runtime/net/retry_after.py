"""Read how long an HTTP server asks its client to wait (RFC 9110, section 10.2.3)."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime

from consilium.runtime.clock import wall_s


def retry_after_s(headers: Mapping[str, str], max_s: float, default_s: float = 0.0) -> float:
    """Parse `Retry-After`, which is either seconds or a date on the server's clock. Return `default_s` if it is
    missing or unreadable.
    """
    retry_after = headers.get("Retry-After", "")
    if retry_after.isascii() and retry_after.isdigit():
        return min(float(retry_after[:9]), max_s)
    if (until_s := _parse_date_s(retry_after)) is None:
        return default_s
    now_s = _parse_date_s(headers.get("Date", "")) or wall_s()
    return min(max(until_s - now_s, 0.0), max_s)


def _parse_date_s(text: str) -> float | None:
    """Parse an HTTP date. It is in UTC even in the form that names no time zone."""
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
