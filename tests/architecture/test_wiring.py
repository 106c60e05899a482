"""The product behaves the same whether or not a node's folder is inside a test cluster's folder."""

from __future__ import annotations

import ast
import re

import pytest

from tests.architecture.rules import PACKAGE, files_matching, source_of, walk

TEST_NETWORKS = ("testkit/", "cli/demo/", "cli/node/cluster.py")
"""The code whose job is to create and run test networks."""
EXCEPTIONS = {
    ("cli/context/custodians.py", "imports the test kit"),  # `--custodian` may name a cluster's folder
    ("cli/context/custodians.py", "knows a cluster's layout"),
    ("cli/error_catalogue.py", "imports the test kit"),  # reads only its error codes
    ("config/layout.py", "knows a cluster's layout"),  # the error for a cluster's folder given as `--node`
    ("cli/node/join.py", "looks above a folder"),  # `node init` avoids the default ports of other new nodes
    ("database/wallet_folder.py", "looks above a folder"),  # finds the node that contains a wallet folder
    ("node/custody/lost_erasures/requests.py", "looks above a folder"),  # syncs the data folder
    ("runtime/files.py", "looks above a folder"),  # finds the nearest folder that exists
    ("storage/promise.py", "looks above a folder"),  # syncs the data folder
}
ABOVE_A_FOLDER = re.compile(r"folder(\.(absolute|resolve)\(\))?\.parents?$")
MAY_HAVE_FINDINGS = r"""testkit|node-[\d*{'"]|\.parent"""


def findings(source: str) -> set[str]:
    found = set()
    for node in walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom) and re.search(r"\btestkit\b", ast.unparse(node)):
            found.add("imports the test kit")
        elif isinstance(node, ast.Constant) and re.fullmatch(r"node-(\d+|\*)?", str(node.value)):
            found.add("knows a cluster's layout")
        elif (
            isinstance(node, ast.Attribute)
            and "parent" in node.attr
            and ABOVE_A_FOLDER.search(ast.unparse(node))
        ):
            found.add("looks above a folder")
    return found


def test_the_product_does_not_depend_on_the_layout_of_test_clusters() -> None:
    sources = {path.relative_to(PACKAGE).as_posix(): path for path in files_matching(MAY_HAVE_FINDINGS)}
    found = {
        (name, finding)
        for name, path in sources.items()
        if not name.startswith(TEST_NETWORKS)
        for finding in findings(source_of(path))
    }
    assert found == EXCEPTIONS


@pytest.mark.parametrize(
    ("source", "finding"),
    [
        ("from consilium.testkit.cluster import folder", "imports the test kit"),
        ("path / f'node-{index}'", "knows a cluster's layout"),
        ("node.config.folder.parent.glob('*/card.json')", "looks above a folder"),
    ],
)
def test_the_layout_check_detects_each_kind_of_dependency_on_test_clusters(source: str, finding: str) -> None:
    assert re.search(MAY_HAVE_FINDINGS, source)
    assert findings(source) == {finding}
