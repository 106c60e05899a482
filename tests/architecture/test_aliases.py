"""Module paths that a release documented lead to today's modules, and the project itself does not use them."""

from __future__ import annotations

import ast
import importlib
import re
import subprocess
import sys

import pytest

from consilium._aliases import ALIASES, PACKAGES
from tests.architecture.rules import PROJECT, parse, product_files, source_of, statements
from tests.support.tables import for_each


@for_each("alias", sorted(ALIASES))
def test_a_module_alias_imports_the_same_module_as_its_target(alias):
    target = importlib.import_module(f"consilium.{ALIASES[alias]}")
    assert importlib.import_module(f"consilium.{alias}") is target
    assert target.__name__ == target.__spec__.name == f"consilium.{ALIASES[alias]}"
    parent, _, name = f"consilium.{alias}".rpartition(".")
    assert getattr(__import__(parent, fromlist=[name]), name) is target


@for_each("alias", sorted({*ALIASES, *PACKAGES}))
def test_no_alias_hides_a_module(alias):
    path = PROJECT.joinpath(*alias.split("."))
    assert not path.with_suffix(".py").exists()
    assert not (path / "__init__.py").exists()


def test_an_unknown_module_of_an_aliased_package_is_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("consilium.client.terminal.no_such_module")


@pytest.mark.integration
def test_python_runs_an_alias_as_a_program():
    command = [sys.executable, "-P", "-m", "consilium.node.cli.main", "--version"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.startswith("consilium ")


def possible_imports(source):
    """Return every name that a `from` statement in the text might import. This is much faster than parsing."""
    imports = re.findall(r"from ([\w.]+) import (\([^)]*\)|.*)", re.sub(r"#.*", "", source))
    names = {f"{module}.{name}" for module, listed in imports for name in re.findall(r"\w+", listed)}
    return names | {module for module, _ in imports}


def test_the_product_imports_no_alias():
    aliases = {f"consilium.{name}" for name in (*ALIASES, *PACKAGES)}
    found = [
        f"{path.relative_to(PROJECT)}:{node.lineno}"
        for path in product_files()
        if aliases & possible_imports(source_of(path))
        for node in statements(parse(path))
        if isinstance(node, ast.ImportFrom)
        and aliases & {node.module, *(f"{node.module}.{one.name}" for one in node.names)}
    ]
    assert found == []


@pytest.mark.integration
def test_an_error_code_can_be_raised_without_importing_the_package_that_declares_it():
    program = "from consilium.ledger.errors import Refused; print(Refused('gateway.denied').code)"
    result = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=True)
    assert result.stdout == "gateway.denied\n"
