"""Find this computer's time zone by name, so that dates on both sides of a daylight saving change are right."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

LOCALTIME: Final = Path("/etc/localtime")


def local_zone() -> ZoneInfo:
    """Return the zone that `TZ` or the operating system names, or UTC if neither names a known one."""
    zone_name = os.environ.get("TZ", "").lstrip(":") or str(LOCALTIME.resolve()).rpartition("zoneinfo/")[2]
    try:
        return ZoneInfo(zone_name or "UTC")
    except ZoneInfoNotFoundError, ValueError, OSError:
        return ZoneInfo("UTC")
