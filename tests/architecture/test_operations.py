"""Every operation of the ledger can be done by an application and by a person, or says why not."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from functools import cache
from typing import Any

import typer

from consilium import sdk
from consilium.appkit import plugins
from consilium.cli.main import app
from consilium.cli.operations import COMMANDS
from consilium.contracts.kernel.key_uses import VOTING, use_of
from consilium.contracts.registry import CONTRACTS
from tests.support.tables import for_each

SHARED = sorted(spec.name for contract in CONTRACTS for spec in contract.operations)
OF_APPLICATIONS = sorted(spec.name for contract in plugins.contracts() for spec in contract.operations)


def _function(operation: str) -> Callable[..., Any]:
    """Of an application it is named as the operation is."""
    if operation in sdk.OPERATIONS:
        return sdk.OPERATIONS[operation]
    name, verb = operation.split(".")
    found: Callable[..., Any] = getattr(plugins.installed()[name].module("client"), verb)
    return found


@cache
def _root_command() -> Any:
    return typer.main.get_command(app)


def _command(operation: str) -> list[str]:
    """Of an application it is named as the operation is."""
    return COMMANDS.get(operation, operation.replace(".", " ").replace("_", "-")).split()


def test_every_operation_has_an_sdk_function_or_a_documented_exemption() -> None:
    assert sorted([*sdk.OPERATIONS, *sdk.NODES, *sdk.FOUNDERS]) == SHARED
    assert all(len(reason) > 20 for reason in (*sdk.NODES.values(), *sdk.FOUNDERS.values()))


def test_every_operation_has_a_command_or_a_documented_exemption() -> None:
    assert sorted([*COMMANDS, *sdk.NODES, *sdk.FOUNDERS]) == SHARED


@for_each("operation", [*sorted(sdk.OPERATIONS), *OF_APPLICATIONS])
def test_each_operations_function_is_documented_and_exported_by_the_sdk(operation: str) -> None:
    function = _function(operation)
    module = operation.split(".")[0] if operation in OF_APPLICATIONS else function.__module__.split(".")[-1]
    assert getattr(sdk, module).__name__ == function.__module__
    assert inspect.iscoroutinefunction(function)
    assert inspect.getdoc(function)


@for_each("operation", [*sorted(COMMANDS), *OF_APPLICATIONS])
def test_each_operations_command_exists(operation: str) -> None:
    found: Any = _root_command()
    for name in _command(operation):
        assert name in found.commands, operation
        found = found.commands[name]


@for_each("operation", [*sorted(sdk.OPERATIONS), *OF_APPLICATIONS])
def test_each_sdk_functions_module_names_its_operation(operation: str) -> None:
    """Its module, or the one that it calls, names the operation: a table that points elsewhere is caught. An
    application may name it without itself."""
    function = _function(operation)
    used_globals = [function.__globals__.get(name) for name in function.__code__.co_names]
    called_modules = [
        module
        for module in used_globals
        if inspect.ismodule(module) and "consilium.client." in module.__name__
    ]
    source = "".join(map(inspect.getsource, [sys.modules[function.__module__], *called_modules]))
    short = operation.partition(".")[2] if operation in OF_APPLICATIONS else operation
    assert f'"{operation}"' in source or f'"{short}"' in source


def test_each_command_that_votes_accepts_a_key_that_is_kept_off_the_node() -> None:
    votes = [operation for operation in (*COMMANDS, *OF_APPLICATIONS) if use_of(operation) == VOTING]
    # The node itself proposes an invited member, so `network invite` signs nothing.
    commands = [_command(operation) for operation in votes if operation != "governance.admit"]
    for words in (*commands, ["node", "new-key"], ["network", "leave"], ["keys", "propose-restoration"]):
        command: Any = _root_command()
        for name in words:
            command = command.commands[name]
        assert any("--wallet" in parameter.opts for parameter in command.params), words
