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
        parameter._runtime_param = _FastConverter()


class _FastConverter:
    """A replacement for Typer's runtime converter of a parameter."""

    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        """Convert the value, falling back to Typer if it is not simple or is invalid."""
        if value is None:  # An omitted repeatable option stays None, which often means "all".
            return None
        is_many = getattr(param, "multiple", False) or param.nargs == -1
        value_type, parameter_info = param.type_descriptor.annotation, param.type_descriptor.parameter_info
        if is_many and get_origin(value_type) is list:
            converted_values = [
                _convert_simple(raw_value, get_args(value_type)[0], parameter_info) for raw_value in value
            ]
            if not any(converted_value is _NOT_PLAIN for converted_value in converted_values):
                return converted_values
        elif not is_many:
            converted_value = _convert_simple(value, value_type, parameter_info)
            if converted_value is not _NOT_PLAIN:
                return converted_value
        param._runtime_param = None
        return param.get_runtime_param().coerce(value, param=param, ctx=ctx)


def _convert_simple(value: Any, value_type: Any, parameter_info: Any) -> Any:
    try:
        if parameter_info.parser is not None:  # a value that is not text is an already converted default
            return parameter_info.parser(value) if isinstance(value, str) else value
        if value_type is str and isinstance(value, str):
            return value
        if value_type in (int, float):
            return _number(value_type(value), parameter_info)
        if value_type is Path:
            return _path(Path(value), parameter_info)
        if isinstance(value_type, type) and issubclass(value_type, Enum):
            return value_type(value)
    except ValueError, TypeError:
        return _NOT_PLAIN
    return _NOT_PLAIN


def _number(number: float, parameter_info: Any) -> Any:
    is_within = (parameter_info.min is None or number >= parameter_info.min) and (
        parameter_info.max is None or number <= parameter_info.max
    )
    return number if is_within else _NOT_PLAIN


def _path(path: Path, parameter_info: Any) -> Any:
    is_checked = (
        parameter_info.exists
        or parameter_info.writable
        or parameter_info.resolve_path
        or parameter_info.path_type is not None
    )
    is_checked = is_checked or not parameter_info.file_okay or not parameter_info.dir_okay
    # `Path.exists` would raise for a file in an inaccessible folder. The command reports that case itself.
    if is_checked or (parameter_info.readable and os.path.exists(path) and not os.access(path, os.R_OK)):
        return _NOT_PLAIN
    return path
