"""The operator's settings for the applications: one table for each in `applications.toml`, in the gateway's folder."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog

from consilium.appkit.routes import Routes
from consilium.config.loader import CONFIG_BYTES_MAX
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_toml

SETTINGS_FILE: Final = "applications.toml"

_log = structlog.get_logger("gateway")


class ApplicationSettings:
    """A view of the settings file that reloads when the file changes. The constructor and `of` block.

    The constructor raises Refused `config.*` if the file is invalid.
    """

    def __init__(self, folder: Path, applications: Mapping[str, Routes]) -> None:
        self._path = folder / SETTINGS_FILE
        self._types = {name: one.settings for name, one in applications.items() if one.settings}
        self._stamp = self._current_stamp()
        self._values = self._read(self._stamp)

    def of(self, application: str) -> Any:
        """Return an application's settings. If an edit has made the file invalid, log that and keep the old values."""
        if (stamp := self._current_stamp()) != self._stamp:
            try:
                self._values = self._read(stamp)
            except Refused as refusal:
                _log.error("gateway.settings_invalid", reason=refusal.words)
            self._stamp = stamp
        return self._values.get(application)

    def _current_stamp(self) -> tuple[int, ...]:
        try:
            found = self._path.stat()
        except FileNotFoundError:
            return ()
        return (found.st_mtime_ns, found.st_size, found.st_ino)

    def _read(self, stamp: tuple[int, ...]) -> dict[str, Any]:
        tables = read_toml(self._path, CONFIG_BYTES_MAX).document if stamp else {}
        if unknown := sorted(tables.keys() - self._types.keys()):
            known = ", ".join(f"[{name}]" for name in self._types)
            raise Refused("config.unknown_key", f"{self._path}: {unknown[0]}: expected one of {known}")
        values = {}
        for name, kind in self._types.items():
            try:
                values[name] = msgspec.convert(tables.get(name, {}), kind)
            except msgspec.ValidationError as error:
                raise Refused("config.invalid_value", f"{self._path}: [{name}]: {error}") from None
        return values
