"""Export a package's names lazily, so that a module is imported only when one of its names is first used."""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any

around_import: Callable[[], AbstractContextManager[object]] = nullcontext
"""The context in which `lazy_module` imports a module. The command line sets one that makes imports faster."""


def lazy_exports(package: str) -> Callable[[str], Any]:
    """Return a module `__getattr__` that resolves the names in the package's `__all__`.

    The package imports those names in an `if TYPE_CHECKING:` block. Type checkers and this function both read that
    block, so they cannot disagree.
    """

    def resolve(name: str) -> Any:
        if name not in sys.modules[package].__all__:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        module, original_name = _origins(package)[name]
        if module == package:
            return import_module(f"{package}.{original_name}")
        return getattr(__import__(module, fromlist=[original_name]), original_name)

    return resolve


def lazy_module(name: str) -> Any:
    """Return a stand-in for a module, which imports the module when a program first reads one of its attributes.

    Import the module itself in an `if TYPE_CHECKING:` block, and assign the stand-in in the `else` block.
    """
    stand_in = ModuleType(name)

    def resolve(attribute: str) -> Any:
        if attribute.startswith("__"):
            raise AttributeError(attribute)
        with nullcontext() if name in sys.modules else around_import():
            return getattr(import_module(name), attribute)

    vars(stand_in)["__getattr__"] = resolve
    return stand_in


@cache
def _origins(package: str) -> dict[str, tuple[str, str]]:
    tree = ast.parse(Path(str(sys.modules[package].__file__)).read_bytes())
    type_checking_block = next(node for node in tree.body if isinstance(node, ast.If))
    return {
        alias.asname or alias.name: (str(node.module), alias.name)
        for node in type_checking_block.body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
