"""Find the line number of each value in a JSON text, so that errors can point to it."""

from __future__ import annotations

import json
import re
from typing import Final

_TOKEN: Final = re.compile(r'(?P<text>"(?:[^"\\]|\\.)*+")(?P<colon>\s*:)?|[{}\[\],\n]|[^\s"{}\[\],]+')


def lines_of(text: str) -> dict[str, int]:
    """Map each value's path, such as `entry[2].resource`, to its one-based line number.

    Top-level values in NDJSON have the paths `[0]`, `[1]` and so on. The result is empty if the text is not JSON.
    """
    if text.lstrip()[:1] not in ("{", "["):
        return {}
    lines_by_path: dict[str, int] = {}
    container_paths: list[str] = []
    """The paths of the enclosing objects and arrays."""
    current_keys: list[str | int] = []
    """For each enclosing object or array, the current key or index."""
    line_number, top_level_count = 1, 0
    for token in _TOKEN.finditer(text):
        first_character = token[0][0]
        if first_character in "}]":
            if container_paths:
                container_paths.pop()
                current_keys.pop()
        elif first_character == ",":
            if current_keys and isinstance(current_keys[-1], int):
                current_keys[-1] += 1
        elif token["colon"] and current_keys:
            current_keys[-1] = str(json.loads(token["text"]))
            lines_by_path.setdefault(_child_path(container_paths[-1], current_keys[-1]), line_number)
        elif first_character != "\n":
            path = _child_path(container_paths[-1], current_keys[-1]) if container_paths else ""
            lines_by_path.setdefault(path, line_number)
            if not container_paths:
                lines_by_path.setdefault(f"[{top_level_count}]", line_number)
                top_level_count += 1
            if first_character in "{[":
                container_paths.append(path)
                current_keys.append(0 if first_character == "[" else "")
        line_number += token[0].count("\n")
    return lines_by_path


def _child_path(parent_path: str, key: str | int) -> str:
    if isinstance(key, int):
        return f"{parent_path}[{key}]"
    return f"{parent_path}.{key}" if parent_path else key
