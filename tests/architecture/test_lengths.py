"""No function or file of the product is so long that it must have several jobs."""

from __future__ import annotations

import ast

import pytest

from tests.architecture.rules import PACKAGE, parse, product_files, source_of, statements

BODY_LINES_MAX = 100
FILE_LINES_MAX = 1_100


def long_functions(tree: ast.Module) -> list[str]:
    """Return the names of the functions that are too long, not counting their signatures and docstrings."""
    names = []
    for node in statements(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            body = node.body[ast.get_docstring(node, clean=False) is not None :]
            if body and node.end_lineno - body[0].lineno >= BODY_LINES_MAX:
                names.append(node.name)
    return names


@pytest.mark.parametrize(("line_count", "names"), [(BODY_LINES_MAX, []), (BODY_LINES_MAX + 1, ["run"])])
def test_the_check_counts_only_the_body(line_count: int, names: list[str]) -> None:
    assert long_functions(ast.parse('def run():\n    """Run."""\n' + "    step()\n" * line_count)) == names


@pytest.mark.integration
def test_no_function_is_too_long() -> None:
    found = [
        f"{path.relative_to(PACKAGE)}:{name}"
        for path in product_files()
        for name in long_functions(parse(path))
    ]
    # A contract's source is hashed, so it changes only with the rules.
    assert found == ["contracts/access/facts.py:gather"], "Split the function by job."


def test_only_the_error_catalogue_is_a_long_file() -> None:
    paths = [path for path in product_files() if source_of(path).count("\n") > FILE_LINES_MAX]
    assert paths == [PACKAGE / "ledger" / "catalogue.py"], "Split the file by job."
