"""`consilium records`. Each command's module is imported on first use."""

from __future__ import annotations

from typing import Final

from consilium.appkit.cli.commands import lazy_group

MODULES: Final = {
    "import_command": ("import",),
    "list_command": ("list",),
    "status_command": ("status",),
    "read": ("read",),
    "move": ("move",),
    "repair": ("repair",),
    "reclassify": ("reclassify",),
    "writing": ("order", "confirm", "hide", "correct"),
    "files": ("send", "contribute"),
}
"""The commands of each module."""

app = lazy_group("consilium.cli.records", MODULES)
