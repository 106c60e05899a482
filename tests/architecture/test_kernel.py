"""The kernel stays small, its import rule is complete and can fail, and its READMEs name files and tests that exist."""

from __future__ import annotations

import pkgutil
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.architecture.rules import PACKAGE, PROJECT

KERNEL_LINES_MAX = 21_000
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


def test_the_kernel_stays_below_its_line_limit() -> None:
    files = source_files(*KERNEL) - source_files(ERROR_CATALOGUE, *CUSTODY_STORES)
    line_count = sum(len(path.read_bytes().splitlines()) for path in files)
    assert line_count < KERNEL_LINES_MAX, (
        f"the kernel has {line_count} lines; move out what does not decide blocks"
    )


def test_the_import_rule_covers_the_kernel_and_forbids_every_package_that_is_not_permitted() -> None:
    packages = {module.name for module in pkgutil.iter_modules([str(PACKAGE)]) if module.ispkg}
    packages |= {f"node.{module.name}" for module in pkgutil.iter_modules([str(PACKAGE / "node")])}
    forbidden = (packages - {"node", *KERNEL, *PERMITTED}) | set(CUSTODY_STORES)
    assert set(RULE["forbidden_modules"]) == {f"consilium.{name}" for name in forbidden}
    assert {name.removesuffix(".*") for name in RULE["source_modules"]} == {
        f"consilium.{name}" for name in KERNEL
    }
    assert not {"allow_indirect_imports", "ignore_imports"} & RULE.keys()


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
