"""The bundled applications. Each folder is a plugin whose `manifest.py` declares what it provides.

`consilium.appkit.plugins` is the registry, and docs/reference/contracts.md explains how to add an application.
"""

from consilium.appkit.plugins import offered

__all__ = ["offered"]
