"""`Path.exists`, `is_file` and `is_dir` report an unreadable file as missing, so the product calls `runtime.files`."""

import ast

from tests.architecture.rules import FLOORS, PACKAGE

METHODS = ("exists", "is_file", "is_dir")
NOT_PATHS = {
    ("alerts.py", "erased_query"),
    ("content.py", "member"),
    ("files.py", "member"),
    ("files.py", "zip_entry"),
    ("snapshots.py", "self._folder"),
}


def test_the_product_never_takes_an_unreadable_file_for_a_missing_one():
    sources = [path for floor in FLOORS if floor != "testkit" for path in (PACKAGE / floor).rglob("*.py")]
    texts = {path: path.read_text(encoding="utf-8") for path in sources if "tests" not in path.parts}
    calls = {
        (path.name, ast.unparse(node.func.value))
        for path, text in texts.items()
        if any(f".{method}()" in text for method in METHODS)
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in METHODS and not node.args
    }
    assert {call for call in calls if call[1] != "sa"} == NOT_PATHS
