"""Check the institution's database."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import plugins
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, owners
from consilium.database.layout import was_created


@check(after=(configuration, owners))
def database(node: Examined) -> Iterator[Finding]:
    """If the institution has a database, it is complete and accepts writes, and no restore awaits confirmation."""
    if not was_created(node.config):
        return
    from consilium.database.checking import probe

    for activity in probe(node.config, plugins.schemas()):
        command = shell_command(["consilium", "database", "confirm", node.folder, activity])
        yield Finding("database.suspended", f"a restore has suspended {activity}", command)
