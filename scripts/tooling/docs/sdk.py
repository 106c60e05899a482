"""Generate the tables that map operations to SDK functions and commands, and the SDK's application imports."""

from __future__ import annotations

from collections.abc import Iterator

from consilium import sdk
from consilium.appkit import plugins
from consilium.cli.operations import COMMANDS
from scripts.tooling.docs.markdown import prose, table


def subjects() -> str:
    """Return a table of the SDK's modules, including those of applications."""
    application_summaries = {name: plugins.summary(name) for name in plugins.names()}
    descriptions = {
        **sdk.SUBJECTS,
        **{name: text[:1].lower() + text[1:].rstrip(".") for name, text in application_summaries.items()},
    }
    return table(
        ("module", "what it is for"),
        [(f"`{name}`", prose(descriptions[name])) for name in sorted(descriptions)],
    )


def operations() -> str:
    """Return a table of the operations that programs and users can submit."""
    rows = [(operation, function, COMMANDS[operation]) for operation, function in _shared()] + list(
        _of_applications()
    )
    return table(
        ("operation", "function", "command"),
        [
            (f"`{operation}`", f"`{function}`", f"`consilium {command}`")
            for operation, function, command in sorted(rows)
        ],
    )


def others() -> str:
    """Return a table of the operations that only nodes or the genesis block submit."""
    reasons = {**sdk.NODES, **sdk.FOUNDERS}
    return table(
        ("operation", "who submits it"),
        [(f"`{operation}`", prose(reason)) for operation, reason in reasons.items()],
    )


def imports() -> str:
    """Generate the imports that tell type checkers what `sdk.<application>` is."""
    names = plugins.names()
    lines = [
        f"    from {plugin.package} import {plugin.manifest.client} as {name}"
        for name, plugin in plugins.installed().items()
    ]
    export_lines = [f'        "{name}",' for name in names]
    return "\n".join(["if TYPE_CHECKING:", *lines, "", "    __all__ += [", *export_lines, "    ]"])


def _shared() -> Iterator[tuple[str, str]]:
    for operation, function in sdk.OPERATIONS.items():
        yield operation, f"{function.__module__.rpartition('.')[2]}.{function.__name__}"


def _of_applications() -> Iterator[tuple[str, str, str]]:
    """Yield each application operation with its function and command, which are named after it."""
    for contract in plugins.contracts():
        for spec in contract.operations:
            yield spec.name, spec.name, spec.name.replace(".", " ").replace("_", "-")
