"""The kernel stays small, its import rule is complete and can fail, and its READMEs name files and tests that exist."""

from __future__ import annotations

import ast
import pkgutil
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.architecture.rules import PACKAGE, PROJECT

KERNEL_STATEMENTS_MAX = 11_816
"""This is 8% more than the 10,941 statements of release 0.5.0. If you raise it, give the reason here."""
KERNEL = (
    "consensus",
    "ledger",
    "node.consensus",
    "node.mempool",
    "node.peers",
    "node.recovery",
    "node.sync",
    "p2p",
    "storage",
)
CUSTODY_STORES = ("storage.releases", "storage.shares", "storage.vault")
ERROR_CATALOGUE = "ledger.catalogue"
PERMITTED = ("contracts", "node.metrics", "node.stores", "runtime")
"""What the kernel may import besides itself, provided that the imported module reaches nothing forbidden."""

SETTINGS = (PROJECT / "pyproject.toml").read_text("utf-8")
RULE = next(
    rule for rule in tomllib.loads(SETTINGS)["tool"]["importlinter"]["contracts"] if rule["id"] == "kernel"
)


def source_files(*modules: str) -> set[Path]:
    """Return the Python files of the given modules and packages below `consilium`."""
    files: set[Path] = set()
    for module in modules:
        path = PACKAGE.joinpath(*module.split(".")).resolve()
        files.update(path.rglob("*.py") if path.is_dir() else [path.with_suffix(".py")])
    return files


def count_statements(source: str) -> int:
    """Count the statements at every depth, except docstrings and the placeholder `...`."""
    return sum(
        not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.stmt)
    )


def test_docstrings_comments_and_the_length_of_a_message_do_not_count() -> None:
    short_source = "def fail(): raise ValueError"
    long_source = """
def fail():
    "Reject the host."
    # The operator reads this message.
    raise ValueError(
        "This is not a valid host name. "
        "Correct the peer's address."
    )
"""
    assert count_statements(short_source) == count_statements(long_source) == 2


@pytest.mark.integration
def test_the_kernel_stays_within_its_statement_limit() -> None:
    files = source_files(*KERNEL) - source_files(ERROR_CATALOGUE, *CUSTODY_STORES)
    statement_count = sum(count_statements(path.read_text("utf-8")) for path in files)
    assert 0 < statement_count <= KERNEL_STATEMENTS_MAX, (
        f"The kernel has {statement_count} statements. Move out what does not decide blocks, or raise the "
        "limit and give the reason. Do not cut a check or a message."
    )


def test_the_import_rule_covers_the_kernel_and_forbids_every_package_that_is_not_permitted() -> None:
    packages = {module.name for module in pkgutil.iter_modules([str(PACKAGE)]) if module.ispkg}
    packages |= {f"node.{module.name}" for module in pkgutil.iter_modules([str(PACKAGE / "node")])}
    forbidden = (packages - {"node", *KERNEL, *PERMITTED}) | set(CUSTODY_STORES)
    assert set(RULE["forbidden_modules"]) == {f"consilium.{name}" for name in forbidden}
    assert {name.removesuffix(".*") for name in RULE["source_modules"]} == {
        f"consilium.{name}" for name in KERNEL
    }
    assert not {"allow_indirect_imports", "ignored_imports"} & RULE.keys()


def check_rule(project: Path, imports: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Run the rule on empty packages, after adding modules that each import one other module."""
    (project / "pyproject.toml").write_text(SETTINGS, "utf-8")
    for name in ("", "node", *KERNEL, *PERMITTED, *RULE["forbidden_modules"]):
        folder = project.joinpath("consilium", *name.removeprefix("consilium.").split("."))
        folder.mkdir(exist_ok=True)
        (folder / "__init__.py").touch()
    for importer, imported in imports.items():
        path = project.joinpath("consilium", *importer.split(".")).with_suffix(".py")
        path.write_text(f"import consilium.{imported}\n", "utf-8")
    program = (
        "import sys; sys.path.insert(0, ''); from importlinter.cli import lint_imports; "
        "sys.exit(lint_imports(limit_to_contracts=('kernel',), no_cache=True))"
    )
    return subprocess.run(
        [sys.executable, "-I", "-c", program],
        cwd=project,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


@pytest.mark.integration
def test_the_import_rule_accepts_permitted_imports(tmp_path: Path) -> None:
    result = check_rule(
        tmp_path, {"node.sync.reader": "node.stores.receipts", "node.stores.receipts": "runtime"}
    )
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.integration
def test_the_import_rule_reports_direct_and_indirect_imports(tmp_path: Path) -> None:
    imports = {
        "node.mempool.signer": "client",
        "node.consensus.rules": "appkit",
        "node.peers.envelopes": "node.custody",
        "storage.chain": "storage.vault",
        "node.sync.reader": "node.stores.disk",
        "node.stores.disk": "config",
    }
    result = check_rule(tmp_path, imports)
    assert result.returncode == 1, result.stdout + result.stderr
    report = " ".join(result.stdout.split())
    for importer, imported in imports.items():
        assert f"consilium.{importer} -> consilium.{imported}" in report


@pytest.mark.parametrize("folder", ["consensus", "node", "p2p", "storage"])
def test_a_readme_links_to_files_and_names_tests_that_exist(folder: str) -> None:
    text = (PROJECT / folder / "README.md").read_text("utf-8")
    links = re.findall(r"\]\(([^)#]+)", text)
    tests = re.findall(r"`(tests/[\w/]+\.py)::(test_\w+)`", text)
    assert links
    assert tests
    assert [link for link in links if not (PROJECT / folder / link).exists()] == []
    assert [name for file, name in tests if f"def {name}(" not in (PROJECT / file).read_text("utf-8")] == []
