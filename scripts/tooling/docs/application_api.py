"""docs/reference/application-api.md: every name that an application may import."""

from __future__ import annotations

import ast
import inspect
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Final

from scripts.tooling.docs.markdown import code, prose, table

API_MODULES: Final = (
    "consilium.appkit",
    "consilium.client",
    "consilium.database",
    "consilium.formats",
    "consilium.contracts.api",
    "consilium.ledger.api",
)


def page() -> str:
    """Return a section for each API module."""
    return "\n\n".join(_section(import_module(name)) for name in API_MODULES)


@cache
def members(api: ModuleType, name: str) -> tuple[str, ...] | None:
    """Return the names that applications may use in an exported module, or None if the export is not a module."""
    exported = getattr(api, name)
    if not isinstance(exported, ModuleType):
        return None
    if name in api.MODULE_MEMBERS:
        return tuple(api.MODULE_MEMBERS[name])
    defined_names = []
    for node in _tree(exported).body:
        match node:
            case ast.FunctionDef(name=member) | ast.AsyncFunctionDef(name=member) | ast.ClassDef(name=member):
                defined_names.append(member)
            case ast.Assign(targets=[ast.Name(id=member)]) | ast.AnnAssign(target=ast.Name(id=member)):
                defined_names.append(member)
    return tuple(sorted(member for member in defined_names if not member.startswith("_")))


def _section(api: ModuleType) -> str:
    rows = []
    for node in ast.walk(_tree(api)):
        if isinstance(node, ast.ImportFrom):
            for alias in node.names:
                if (name := alias.asname or alias.name) in api.__all__:
                    rows.append(_row(api, name, str(node.module)))
    rows.sort(key=lambda row: (row[2], row[0].lower()))
    return f"## `{api.__name__}`\n\n" + table(("name", "kind", "source"), rows)


def _row(api: ModuleType, name: str, module: str) -> tuple[str, str, str]:
    exported = getattr(api, name)
    if (allowed_members := members(api, name)) is not None:
        kind, module = f"module with {code(allowed_members)}", exported.__name__
    elif inspect.isfunction(exported):
        prefix = "async " if inspect.iscoroutinefunction(exported) else ""
        kind = f"{prefix}function of {code(inspect.signature(exported).parameters) or 'no arguments'}"
    else:
        kind = "constant" if name.isupper() else "type"
    path = module.removeprefix("consilium.").replace(".", "/")
    path += "/__init__.py" if hasattr(import_module(module), "__path__") else ".py"
    return f"`{name}`", prose(kind), f"[{path}](/src/consilium/{path})"


def _tree(module: ModuleType) -> ast.Module:
    return ast.parse(Path(str(module.__file__)).read_bytes())
