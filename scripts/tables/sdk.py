"""Generate the tables that map operations to SDK functions and commands, and the SDK's application imports."""

from __future__ import annotations

from collections.abc import Iterator

from consilium import sdk
from consilium.appkit import plugins
from consilium.cli.operations import COMMANDS
from scripts.tables.markdown import prose, table


def subjects() -> str:
    """Return a table of the SDK's modules, including those of applications."""
    own = {name: plugins.summary(name) for name in plugins.names()}
    about = {**sdk.SUBJECTS, **{name: text[:1].lower() + text[1:].rstrip(".") for name, text in own.items()}}
    return table(("module", "what it is for"), [(f"`{name}`", prose(about[name])) for name in sorted(about)])


def operations() -> str:
    """Return a table of the operations that programs and users can submit."""
    rows = [(one, function, COMMANDS[one]) for one, function in _shared()] + list(_of_applications())
    return table(
        ("operation", "function", "command"),
        [(f"`{one}`", f"`{function}`", f"`consilium {command}`") for one, function, command in sorted(rows)],
    )


def others() -> str:
    """Return a table of the operations that only nodes or the genesis block submit."""
    reasons = {**sdk.NODES, **sdk.FOUNDERS}
    return table(("operation", "who submits it"), [(f"`{one}`", prose(why)) for one, why in reasons.items()])


def imports() -> str:
    """Generate the imports that tell type checkers what `sdk.<application>` is."""
    names = plugins.names()
    lines = [
        f"    from {plugin.package} import {plugin.manifest.client} as {name}"
        for name, plugin in plugins.installed().items()
    ]
    offered = [f'        "{name}",' for name in names]
    return "\n".join(["if TYPE_CHECKING:", *lines, "", "    __all__ += [", *offered, "    ]"])


def _shared() -> Iterator[tuple[str, str]]:
    for operation, function in sdk.OPERATIONS.items():
        yield operation, f"{function.__module__.rpartition('.')[2]}.{function.__name__}"


def _of_applications() -> Iterator[tuple[str, str, str]]:
    """Yield each application operation with its function and command, which are named after it."""
    for contract in plugins.contracts():
        for spec in contract.operations:
            yield spec.name, spec.name, spec.name.replace(".", " ").replace("_", "-")
