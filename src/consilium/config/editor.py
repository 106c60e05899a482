"""Change individual keys of a configuration file, preserving its comments and order.

A key's existing line is replaced, or else the comment that shows its default. The result is parsed again before it
replaces the file. Forms that this cannot handle, such as multi-line values, must be edited by hand.
"""

from __future__ import annotations

import os
import re
import stat
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.config.loader import CONFIG_BYTES_MAX, fields_of, load_config, toml_of, value_of
from consilium.config.sections import SECTIONS, TABLE_LISTS
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_edited
from consilium.runtime.files import exclusive_folder_lock, write_atomically

_HEADER: Final = re.compile(r"\s*\[{1,2}\s*([^\[\]]+?)\s*\]")


def change_config(
    path: Path, changes: Mapping[str, str | list[str]], environment: Mapping[str, str] = os.environ
) -> None:
    """Set keys such as `rpc.port`. An empty value restores the default.

    An existing error elsewhere in the file does not prevent the change.

    Raises:
        Refused: `config.*` if a value is invalid. The file is then unchanged.
    """
    with exclusive_folder_lock(path.parent):
        text = read_edited(path, CONFIG_BYTES_MAX).decode("utf-8", errors="surrogateescape")
        for key, value in changes.items():
            text = _changed(path, text, key, value)
        was_sound = False
        with suppress(Refused):
            load_config(path, environment)
            was_sound = True
        trial = path.with_name(f".{path.name}.{os.getpid()}")
        mode = stat.S_IMODE(path.stat().st_mode)
        raw = text.encode("utf-8", errors="surrogateescape")
        try:
            write_atomically(trial, raw, mode)
            if was_sound:
                load_config(trial, environment)
        except Refused as refusal:
            raise Refused(refusal.code, refusal.detail.replace(str(trial), str(path))) from None
        finally:
            trial.unlink(missing_ok=True)
        write_atomically(path, raw, mode)


def _changed(path: Path, text: str, key: str, value: str | list[str]) -> str:
    section, _, name = key.partition(".")
    if section not in SECTIONS or not re.fullmatch(r"\w+", name):
        known = ", ".join(SECTIONS)
        raise Refused(
            "config.unknown_key", f"{key}: expected a section and a key, such as rpc.port; sections: {known}"
        )
    fields = {field.name: field for field in fields_of(SECTIONS[section])}
    wanted: Any = None
    if value:
        if name not in fields or name in TABLE_LISTS:
            raise Refused(
                "config.unknown_key", f"[{section}] {name}: expected one of {', '.join(sorted(fields))}"
            )
        try:
            field = fields[name]
            wanted = value_of(field, value) if isinstance(value, str) else msgspec.convert(value, field.type)
        except msgspec.ValidationError as error:
            raise Refused("config.invalid_value", f"[{section}] {name}: {error}") from None
    lines = _exchanged(text.split("\n"), section, name, f"{name} = {toml_of(wanted)}" if value else None)
    made = "\n".join(lines)
    with suppress(tomllib.TOMLDecodeError):
        before = tomllib.loads(text)  # if the file was already invalid, there is nothing to compare
        if _parsed(made).get(section, {}).get(name) != wanted or _others(before, section, name) != _others(
            _parsed(made), section, name
        ):
            raise Refused(
                "config.malformed",
                f"{path}: [{section}] {name} is written in a form that must be changed in a text editor",
            )
    return made


def _exchanged(lines: list[str], section: str, name: str, line: str | None) -> list[str]:
    """Return the lines with the key's line replaced by `line`, or commented out if `line` is None."""
    own = re.compile(rf"\s*{name}\s*=")
    shown = re.compile(rf"#\s*{name}\s*=")
    here, header, default = "", None, None
    for place, old in enumerate(lines):
        if found := _HEADER.match(old):
            here = found[1]
            header = place if here == section else header
        elif here == section and own.match(old):
            return [*lines[:place], f"# {old}" if line is None else line, *lines[place + 1 :]]
        elif here == section and shown.match(old):
            default = place
    if line is None:
        return lines
    if default is not None:
        return [*lines[:default], line, *lines[default + 1 :]]
    if header is not None:
        return [*lines[: header + 1], line, *lines[header + 1 :]]
    return [*lines, f"[{section}]", line, ""]


def _parsed(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return {}


def _others(document: Mapping[str, Any], section: str, name: str) -> dict[str, Any]:
    """Return the document without this key and without empty sections."""
    rest = {key: value for key, value in document.get(section, {}).items() if key != name}
    return {key: value for key, value in {**document, section: rest}.items() if value != {}}
