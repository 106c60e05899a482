"""Write the package of a new application from the files in `templates/`."""

from __future__ import annotations

import keyword
import shutil
from pathlib import Path
from string import Template
from typing import Final

import consilium
from consilium import sdk
from consilium.appkit import plugins
from consilium.appkit.manifest import NAME_PATTERN, NAME_RULE
from consilium.cli.groups import is_built_in
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused

TEMPLATES: Final = Path(__file__).with_name("templates")
FILES: Final = (
    "README.md",
    "pyproject.toml",
    "src/$package/__init__.py",
    "src/$package/cli.py",
    "src/$package/client.py",
    "src/$package/contract.py",
    "src/$package/database.py",
    "src/$package/manifest.py",
    "tests/test_application.py",
)
"""The files of a new package. Each has a template with the same file name and the suffix `.tmpl`."""


def write_package(name: str, folder: Path) -> list[str]:
    """Create `folder` with a new application in it, and return the relative paths of its files.

    Raises:
        Refused: `cli.bad_value` if the name is invalid or in use; `cli.unwritable` if the folder exists or cannot be
            written. A failed call leaves no partial package.
    """
    _require_available(name)
    substitutions = {"name": name, "package": f"consilium_{name}", "version": consilium.__version__}
    files = {
        Template(path).substitute(substitutions): Template(
            (TEMPLATES / f"{Path(path).name}.tmpl").read_text("utf-8")
        ).substitute(substitutions)
        for path in FILES
    }
    try:
        folder.mkdir(parents=True)
    except OSError as error:
        raise Refused("cli.unwritable", f"{folder}: {error.strerror}") from None
    try:
        for path, text in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text, "utf-8")
    except OSError as error:
        shutil.rmtree(folder, ignore_errors=True)
        raise Refused("cli.unwritable", f"{folder}: {error.strerror}") from None
    return list(files)


def _require_available(name: str) -> None:
    if not NAME_PATTERN.fullmatch(name):
        raise Refused("cli.bad_value", f"{name[:80]!r} is not a valid application name: {NAME_RULE}")
    conflicts = {
        "ends with an underscore, which a package name must not": name.endswith("_"),
        "is a Python keyword": keyword.iskeyword(name),
        "is an installed application": name in plugins.names(),
        "is a built-in command": is_built_in(name),
        "is used by the shared contracts": name in plugins.reserved_names(),
        "is used by the SDK": hasattr(sdk, name),
        "is the prefix of other error codes": any(code.startswith(f"{name}.") for code in CATALOGUE),
    }
    for reason, applies in conflicts.items():
        if applies:
            raise Refused("cli.bad_value", f"{name!r} {reason}: choose another name")
