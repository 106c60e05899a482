"""Decide how long a command retains readings in a database that it may share with the FHIR gateway."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.appkit import StoreLocation, exists
from consilium.applications.devices.database import http_use
from consilium.applications.devices.database.pruning import KEPT_MS, KEPT_MS_MIN
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.client import read_given
from consilium.contracts.api import DAY_MS
from consilium.formats import parse_toml, strict
from consilium.ledger.api import Refused

SETTINGS_FILE: Final = "applications.toml"
SETTINGS_BYTES_MAX: Final = 1024 * 1024


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[devices]` of `applications.toml`.

    `readings_days` is how long readings are retained. By default the FHIR gateway deletes none, because a separate
    device gateway may run with a longer `--keep`.
    """

    readings_days: Annotated[int, msgspec.Meta(ge=KEPT_MS_MIN // DAY_MS, le=36_500)] | None = None

    @property
    def retention_ms(self) -> int | None:
        """How long readings are retained, or None if the institution has set no period."""
        return None if self.readings_days is None else self.readings_days * DAY_MS


async def command_retention_ms(database: DeviceDatabase, keep_ms: int | None) -> int | None:
    """Return how long `devices gateway` retains readings, or None if it must delete none.

    The option `--keep`, given as `keep_ms`, can extend the institution's period but cannot shorten it. If neither is
    set, the default applies, unless the institution uses the HTTP routes, whose readings are kept indefinitely.
    Invalid settings cause a warning instead of an error, because they must not stop the intake of readings.
    """
    location, settings = database.source, Settings()
    if isinstance(location, StoreLocation) and location.is_in_node_folder:
        settings_path = location.path.parent / SETTINGS_FILE
        try:
            settings = await asyncio.to_thread(_read_settings, settings_path)
        except (Refused, ValueError, RecursionError, msgspec.ValidationError) as error:
            strict.note(f"No readings are deleted until you correct {settings_path}: {error}")
            return None
    if settings.retention_ms is not None:
        if keep_ms is not None and keep_ms < settings.retention_ms:
            strict.note(
                f"Readings are retained for {settings.readings_days} days, because --keep cannot shorten "
                f"`readings_days` in {SETTINGS_FILE}."
            )
        return max(settings.retention_ms, keep_ms or 0)
    if keep_ms is not None:
        return keep_ms
    return None if await database.ask(http_use.is_used) else KEPT_MS


def _read_settings(path: Path) -> Settings:
    if not exists(path):
        return Settings()
    document = parse_toml(read_given(path, SETTINGS_BYTES_MAX).decode("utf-8-sig"))
    return msgspec.convert(strict.whole_numbers(document.get("devices", {})), Settings)
