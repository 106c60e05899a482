"""The bundled applications. Each folder is a plugin whose `manifest.py` declares what it provides.

`consilium.appkit.plugins` is the registry, and docs/contracts.md explains how to add an application.
"""

from importlib import import_module
from typing import Any

from consilium.appkit import plugins
from consilium.appkit.plugins import offered

__all__ = ["offered"]


def __getattr__(name: str) -> Any:
    """Forward the calls of tests that do not use the registry yet."""
    return getattr(import_module("consilium.appkit.contract_digests") if name == "about" else plugins, name)
