"""The modules of the database layer import each other in one direction. Imports of types count too."""

import ast
from graphlib import CycleError, TopologicalSorter

import pytest

from tests.architecture.rules import PROJECT

PACKAGE = "consilium.database"


def imported_names(path):
    """Yield the full name of everything that a module imports, wherever the import is."""
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def import_order(folder):
    """Return the layer's modules, each after those that it imports. A CycleError names the modules of a cycle."""
    sorter, modules = TopologicalSorter(), {path.stem for path in folder.iterdir()}
    for path in folder.glob("*.py"):
        for name in imported_names(path):
            if name.startswith(f"{PACKAGE}."):
                member = name.split(".")[2]
                sorter.add(path.stem, member if member in modules else "__init__")
    return list(sorter.static_order())


def test_the_database_layer_has_no_import_cycle():
    order = import_order(PROJECT / "src" / "consilium" / "database")
    assert order.index("schema") < order.index("transaction") < order.index("connection")


@pytest.mark.parametrize(
    "line",
    [
        f"import {PACKAGE}.connection",
        f"from {PACKAGE} import connection",
        f"from {PACKAGE} import Database",
        f"from {PACKAGE}.connection import Database",
    ],
)
def test_an_import_of_a_type_can_close_a_cycle(tmp_path, line):
    (tmp_path / "__init__.py").write_text(f"from {PACKAGE}.connection import Database")
    (tmp_path / "connection.py").write_text(f"from {PACKAGE} import schema")
    (tmp_path / "schema.py").write_text(f"if TYPE_CHECKING:\n    {line}")
    with pytest.raises(CycleError):
        import_order(tmp_path)
