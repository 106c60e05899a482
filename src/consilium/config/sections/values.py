"""The base class of the sections, and the types and parsers of the values that several of them share."""

from __future__ import annotations

import re
from typing import Annotated, Final
from zoneinfo import ZoneInfo

import msgspec
from msgspec import Meta

_ADDRESS: Final = re.compile(r"(?:\[([0-9a-fA-F:.]{2,45})\]|([A-Za-z0-9._-]{1,253})):([0-9]{1,5})")
HTTP_URL: Final = re.compile(r"https?://[^\s/?#]+(/[^\s?#]*)?")

Port = Annotated[int, Meta(ge=0, le=65_535)]
Text = Annotated[str, Meta(min_length=1, max_length=1_024)]
Host = Annotated[str, Meta(min_length=1, max_length=253)]


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The base class of a table in the configuration file."""


GATEWAY_WORKERS_MAX: Final = 64


def time_zone_of(name: str) -> ZoneInfo | None:
    """Return the IANA time zone with this name, or None for an empty name. Raises ValueError if it is unknown."""
    try:
        return ZoneInfo(name) if name else None
    except KeyError, ValueError, OSError:
        raise ValueError('Expected an IANA name as time_zone, such as "Europe/Berlin"') from None


def host_and_port(address: str) -> tuple[str, int]:
    """Split `host:port` or `[IPv6]:port`. Raises ValueError if the address is invalid."""
    match = _ADDRESS.fullmatch(address)
    if match is None or int(match[3]) > 65_535:
        raise ValueError("Expected an address, `host:port` or `[IPv6]:port`")
    return match[1] or match[2], int(match[3])
