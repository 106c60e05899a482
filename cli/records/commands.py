"""`consilium records`: each of its larger commands is a module, which is imported once the command is run."""

from __future__ import annotations

from typing import Final

from consilium.appkit.cli.commands import lazy_group
from consilium.cli.records import files, writing

MODULES: Final = {
    "import_command": ("import",),
    "list_command": ("list",),
    "read": ("read",),
    "move": ("move",),
}
"""The commands of each module."""

app = lazy_group("consilium.cli.records", MODULES)
app.add_typer(writing.charts)
app.add_typer(files.charts)
