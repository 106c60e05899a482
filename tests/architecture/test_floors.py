"""Every folder of code is a package, on a floor; and the contracts that keep the floors can fail."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest

from tests.architecture.rules import AGREED_PATH, FLOORS, PACKAGE, PROJECT, product_files

SETTINGS: dict[str, Any] = tomllib.loads((PROJECT / "pyproject.toml").read_text(encoding="utf-8"))
CONTRACTS = {contract["id"]: contract for contract in SETTINGS["tool"]["importlinter"]["contracts"]}
TOP_LEVEL_PACKAGES = {"consensus", "node", "p2p", "storage"}


def _folders_of_code() -> set[str]:
    return {path.parent.name for path in PACKAGE.glob("*/__init__.py")}


def test_every_code_folder_belongs_to_a_layer() -> None:
    on_floors = [name.strip() for layer in CONTRACTS["floors"]["layers"] for name in layer.split("|")]
    assert sorted(on_floors) == sorted(_folders_of_code()) == sorted(FLOORS)


def test_the_layers_are_in_the_order_of_the_architecture() -> None:
    assert CONTRACTS["floors"]["layers"] == [
        "cli",
        "sdk",
        "testkit",
        "node",
        "gateway | applications",
        "ingest | appkit",
        "database",
        "config",
        "client",
        "contracts | formats",
        "consensus | storage | p2p",
        "runtime",
        "ledger",
    ]


def test_only_the_four_top_level_packages_are_linked_into_the_package() -> None:
    links = {path.name: path.readlink() for path in PACKAGE.iterdir() if path.is_symlink()}
    assert links == {name: Path("..", "..", name) for name in TOP_LEVEL_PACKAGES}
    assert {path.parent.name for path in PROJECT.glob("*/__init__.py")} == TOP_LEVEL_PACKAGES


@pytest.mark.integration
def test_the_root_has_at_most_21_visible_entries() -> None:
    tracked = subprocess.check_output(["git", "ls-files"], cwd=PROJECT, text=True).splitlines()
    assert len({name.partition("/")[0] for name in tracked if not name.startswith(".")}) <= 21


def test_every_layer_has_a_py_typed_marker() -> None:
    assert [name for name in sorted(_folders_of_code()) if not (PACKAGE / name / "py.typed").is_file()] == []


def test_every_module_is_inside_a_package() -> None:
    modules = product_files()
    assert [str(path) for path in modules if not (path.parent / "__init__.py").is_file()] == []


def test_the_deterministic_core_may_not_import_io_time_or_randomness() -> None:
    purity = CONTRACTS["purity"]
    agreed = [*(f"consilium.{floor}" for floor in AGREED_PATH), "consilium.applications.*.contract"]
    assert purity["source_modules"] == agreed
    banned = {
        "aiohttp",
        "asyncio",
        "datetime",
        "logging",
        "nacl",
        "os",
        "pathlib",
        "plyvel",
        "plyvel_next",
        "random",
        "secrets",
    }
    assert banned | {"socket", "ssl", "structlog", "threading", "time", "uuid"} <= set(
        purity["forbidden_modules"]
    )
    assert purity["ignored_imports"] == ["consilium.ledger.crypto -> nacl"]


@pytest.fixture
def small_house(tmp_path: Path) -> Path:
    """A house of empty floors under the project's own contracts."""
    settings = (PROJECT / "pyproject.toml").read_text(encoding="utf-8")
    (tmp_path / "pyproject.toml").write_text(settings, encoding="utf-8")
    for name in ("", *FLOORS):
        folder = tmp_path / "consilium" / name
        folder.mkdir()
        (folder / "__init__.py").touch()
    for name in (*CONTRACTS["feeds"]["source_modules"], *CONTRACTS["feeds"]["forbidden_modules"]):
        module = tmp_path.joinpath(*name.split(".")).with_suffix(".py")
        module.parent.mkdir(exist_ok=True)
        module.with_name("__init__.py").touch()
        module.touch()
    for name in (*CONTRACTS["kernel"]["source_modules"], *CONTRACTS["kernel"]["forbidden_modules"]):
        folder = tmp_path.joinpath(*name.removesuffix(".*").split("."))
        folder.mkdir(exist_ok=True)
        (folder / "__init__.py").touch()
    for name in ("alpha", "beta"):
        folder = tmp_path / "consilium" / "applications" / name
        folder.mkdir()
        for module in ("__init__.py", "contract.py", "client.py"):
            (folder / module).touch()
    (tmp_path / "consilium" / "ledger" / "crypto.py").write_text("import nacl.bindings\n", encoding="utf-8")
    return tmp_path


def _lint(house: Path) -> subprocess.CompletedProcess[str]:
    program = (
        "import sys; sys.path.insert(0, ''); from importlinter.cli import lint_imports; "
        "sys.exit(lint_imports(no_cache=True))"
    )
    return subprocess.run(
        [sys.executable, "-I", "-c", program],
        cwd=house,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


@pytest.mark.integration
def test_the_import_linter_accepts_allowed_imports(small_house: Path) -> None:
    (small_house / "consilium" / "node" / "wire.py").write_text(
        "import asyncio\nfrom consilium import client, consensus, contracts, ledger, p2p, storage\n",
        "utf-8",
    )
    done = _lint(small_house)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.integration
@pytest.mark.parametrize(
    ("floor", "line"),
    [
        ("ledger", "from consilium import consensus"),
        ("contracts", "from consilium import client"),
        ("consensus", "from consilium import storage"),
        ("storage", "from consilium import p2p"),
        ("client", "def f():\n    from consilium.node import anything"),
        ("ledger", "import asyncio"),
        ("contracts", "from datetime import datetime"),
        ("consensus", "import random"),
        ("contracts", "from nacl import bindings"),
        ("contracts", "from consilium.applications.alpha import contract"),
        ("client", "from consilium import applications"),
        ("gateway", "from consilium.applications.alpha import contract"),
        ("node", "from consilium.applications.alpha import contract"),
        ("applications/alpha", "from consilium.applications.beta import contract"),
        ("cellar", "import json"),
    ],
)
def test_the_import_linter_rejects_forbidden_imports(small_house: Path, floor: str, line: str) -> None:
    folder = small_house / "consilium" / floor
    folder.mkdir(exist_ok=True)
    (folder / "__init__.py").touch()
    (small_house / "consilium" / "node" / "anything.py").touch()
    (folder / "intruder.py").write_text(line + "\n", encoding="utf-8")
    done = _lint(small_house)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "BROKEN" in done.stdout or floor == "cellar", done.stdout


@pytest.mark.integration
@pytest.mark.parametrize(
    "line", ["from consilium import client", "from consilium import storage", "import random"]
)
def test_the_import_linter_rejects_forbidden_imports_in_an_applications_contract(
    small_house: Path, line: str
) -> None:
    (small_house / "consilium" / "applications" / "alpha" / "contract.py").write_text(line + "\n", "utf-8")
    assert _lint(small_house).returncode == 1


@pytest.mark.integration
def test_the_import_linter_rejects_cycles_between_sibling_packages(small_house: Path) -> None:
    """Two rooms, by way of what stands in them."""
    for room, other in (("attic", "porch"), ("porch", "attic")):
        folder = small_house / "consilium" / "node" / room
        folder.mkdir()
        (folder / "__init__.py").touch()
        (folder / "door.py").touch()
        (folder / "window.py").write_text(f"from consilium.node.{other} import door\n", "utf-8")
    done = _lint(small_house)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "No cycles are allowed in consilium.node" in done.stdout, done.stdout
