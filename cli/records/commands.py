"""`consilium records`. Each larger command has its own module, which is imported on first use."""

from __future__ import annotations

from typing import Final

from consilium.appkit.cli.commands import lazy_group
from consilium.cli.records import files, writing

MODULES: Final = {
    "import_command": ("import",),
    "list_command": ("list",),
    "status_command": ("status",),
    "read": ("read",),
    "move": ("move",),
}
"""The commands of each module."""

app = lazy_group("consilium.cli.records", MODULES)
app.add_typer(writing.charts)
app.add_typer(files.charts)
