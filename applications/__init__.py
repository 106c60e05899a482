"""The bundled applications. Each folder is a plugin whose `manifest.py` declares what it provides.

`consilium.appkit.plugins` is the registry, and docs/contracts.md explains how to add an application.
"""

from importlib import import_module
from types import ModuleType
from typing import Any

from consilium.appkit import plugins
from consilium.appkit.plugins import offered, rulebook

__all__ = ["offered", "rulebook"]


def module(name: str, part: str) -> ModuleType:
    """Import a module of an application."""
    return plugins.installed()[name].module(part)


def __getattr__(name: str) -> Any:
    """Forward the calls that do not use the registry yet."""
    if name in ("about", "agreed_files", "differing"):
        return getattr(import_module("consilium.appkit.contract_digests"), name)
    if name == "has_hooks":
        return lambda application: bool(plugins.installed()[application].manifest.hooks)
    return getattr(plugins, {"desks": "staff_actions", "shown": "demos"}.get(name, name))
