"""Convert simple option values (text, numbers, paths, choices and custom parsers) without importing pydantic.

Typer uses pydantic for conversion, and importing it takes longer than most commands. Other types and all invalid
values still go to Typer, so its error messages are unchanged.
"""

from __future__ import annotations

import os
from enum import Enum
from pathlib import Path
from typing import Any, Final, get_args, get_origin

_NOT_PLAIN: Final = object()


def use_fast_conversion(parameter: Any) -> None:
    """Make a parameter convert simple values without pydantic, if this version of Typer uses pydantic."""
    if getattr(parameter, "_runtime_param", _NOT_PLAIN) is None:
        parameter._runtime_param = _Plain()


class _Plain:
    """A replacement for Typer's runtime converter of a parameter."""

    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        """Convert the value, falling back to Typer if it is not simple or is invalid."""
        is_many = getattr(param, "multiple", False) or param.nargs == -1
        if value is None:
            return () if is_many else None
        kind, info = param.type_descriptor.annotation, param.type_descriptor.parameter_info
        if is_many and get_origin(kind) is list:
            converted_values = [_convert_simple(raw_value, get_args(kind)[0], info) for raw_value in value]
            if not any(converted_value is _NOT_PLAIN for converted_value in converted_values):
                return converted_values
        elif not is_many:
            converted_value = _convert_simple(value, kind, info)
            if converted_value is not _NOT_PLAIN:
                return converted_value
        param._runtime_param = None
        return param.get_runtime_param().coerce(value, param=param, ctx=ctx)


def _convert_simple(value: Any, kind: Any, info: Any) -> Any:
    try:
        if info.parser is not None:  # a value that is not text is an already converted default
            return info.parser(value) if isinstance(value, str) else value
        if kind is str and isinstance(value, str):
            return value
        if kind in (int, float):
            return _number(kind(value), info)
        if kind is Path:
            return _path(Path(value), info)
        if isinstance(kind, type) and issubclass(kind, Enum):
            return kind(value)
    except (ValueError, TypeError):
        return _NOT_PLAIN
    return _NOT_PLAIN


def _number(number: float, info: Any) -> Any:
    is_within = (info.min is None or number >= info.min) and (info.max is None or number <= info.max)
    return number if is_within else _NOT_PLAIN


def _path(path: Path, info: Any) -> Any:
    is_checked = info.exists or info.writable or info.resolve_path or info.path_type is not None
    is_checked = is_checked or not info.file_okay or not info.dir_okay
    # `Path.exists` would raise for a file in an inaccessible folder. The command reports that case itself.
    if is_checked or (info.readable and os.path.exists(path) and not os.access(path, os.R_OK)):
        return _NOT_PLAIN
    return path
