"""The operator's settings for the applications: one table for each in `applications.toml`, in the gateway's folder."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog

from consilium.appkit.routes import Routes
from consilium.config.loader import CONFIG_BYTES_MAX
from consilium.formats import strict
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
        self._types_by_application = {
            name: routes.settings for name, routes in applications.items() if routes.settings
        }
        self._stamp = self._current_stamp()
        self._settings_by_application = self._read(self._stamp)

    def of(self, application: str) -> Any:
        """Return an application's settings. If an edit has made the file invalid, log that and keep the old values."""
        if (stamp := self._current_stamp()) != self._stamp:
            try:
                self._settings_by_application = self._read(stamp)
            except Refused as refusal:
                _log.error("gateway.settings_invalid", reason=refusal.words)
            self._stamp = stamp
        return self._settings_by_application.get(application)

    def doubtful_values(self) -> Iterator[str]:
        """Yield the messages of each settings type that has a method `doubtful_values`."""
        for name, settings in self._settings_by_application.items():
            for message in getattr(settings, "doubtful_values", list)():
                yield f"{SETTINGS_FILE}, [{name}]: {message}"

    def file_names(self) -> Iterator[str]:
        """Yield the paths of the files that the settings name, from each settings type with a method `file_names`."""
        for settings in self._settings_by_application.values():
            yield from getattr(settings, "file_names", list)()

    def _current_stamp(self) -> tuple[int, ...]:
        try:
            file_stat = self._path.stat()
        except FileNotFoundError:
            return ()
        return (file_stat.st_mtime_ns, file_stat.st_size, file_stat.st_ino)

    def _read(self, stamp: tuple[int, ...]) -> dict[str, Any]:
        tables = read_toml(self._path, CONFIG_BYTES_MAX).document if stamp else {}
        if unknown_tables := sorted(tables.keys() - self._types_by_application.keys()):
            expected_tables = ", ".join(f"[{name}]" for name in self._types_by_application)
            raise Refused(
                "config.unknown_key", f"{self._path}: {unknown_tables[0]}: expected one of {expected_tables}"
            )
        settings_by_application = {}
        for name, settings_type in self._types_by_application.items():
            try:
                settings_by_application[name] = msgspec.convert(
                    strict.whole_numbers(tables.get(name, {})), settings_type
                )
            except msgspec.ValidationError as error:
                raise Refused("config.invalid_value", f"{self._path}: [{name}]: {error}") from None
        return settings_by_application
