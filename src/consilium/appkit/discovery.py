"""Find the installed applications and validate their manifests.

An application that cannot be loaded stops start-up. If a node skipped it, the node would reject transactions that the
other nodes accept.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import consilium
from consilium.appkit.manifest import Application
from consilium.ledger.errors import Refused
from consilium.runtime.path_checks import is_dir, is_file
from consilium.runtime.transient_errors import Nature, declare_natures

ENTRY_POINT_GROUP: Final = "consilium.applications"
BUNDLED_PACKAGE: Final = "consilium.applications"
BUNDLED_FOLDER: Final = Path(consilium.__file__).with_name("applications")


@dataclass(frozen=True, slots=True)
class Plugin:
    """An installed application: its manifest, and the package that contains it."""

    manifest: Application
    package: str
    folder: Path

    def module(self, name: str) -> ModuleType:
        """Import a module of the application. Raises Refused `application.broken`."""
        return _import(f"{self.package}.{name}")

    def attribute(self, module: str, name: str) -> Any:
        """Return a value that a module of the application must export. Raises Refused `application.broken`."""
        return _attribute(self.module(module), name)


def discover() -> dict[str, Plugin]:
    """Return the installed applications, sorted by name. Raises Refused `application.broken`."""
    plugins: dict[str, Plugin] = {}
    for plugin in _candidates():
        name = plugin.manifest.name
        if name in plugins:
            raise Refused(
                "application.broken",
                f"two packages provide the application {name}: {plugins[name].folder} and {plugin.folder}",
            )
        _require_files(plugin)
        plugins[name] = plugin
    _require_separate_stores(plugins)
    for plugin in plugins.values():
        declare_natures(Nature.OUTAGE, plugin.manifest.outage_errors)
        declare_natures(Nature.LATER, plugin.manifest.delay_errors)
    return dict(sorted(plugins.items()))


def entry_points() -> Iterator[tuple[str, str]]:
    """Yield the name and target of each entry point in `ENTRY_POINT_GROUP`.

    This function reads the metadata files directly, because importing `importlib.metadata` would slow down every
    command. If a distribution is on the path twice, the first one applies, as it does for imports.
    """
    seen_distributions: set[str] = set()
    for folder in sys.path:
        try:
            file_names = sorted(os.listdir(folder or "."))
        except OSError:
            continue  # Python also ignores a path entry that it cannot list.
        for file_name in file_names:
            stem, _, suffix = file_name.lower().rpartition(".")
            distribution = stem.partition("-")[0].replace(".", "_")
            if suffix in ("dist-info", "egg-info") and distribution not in seen_distributions:
                seen_distributions.add(distribution)
                yield from _read_entry_points(os.path.join(folder, file_name, "entry_points.txt"))


def source_file(folder: Path, module: str) -> Path | None:
    """Return the source file of a module or package below `folder`, or None if it does not exist."""
    path = folder.joinpath(*module.split("."))
    return next((file for file in (path / "__init__.py", path.with_suffix(".py")) if is_file(file)), None)


def _read_entry_points(path: str) -> Iterator[tuple[str, str]]:
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            lines = [line.strip() for line in file]
    except FileNotFoundError, NotADirectoryError:
        return
    except OSError as error:
        raise Refused("application.broken", f"cannot read {path}: {error.strerror}") from None
    section = ""
    for line in lines:
        if line.startswith("["):
            section = line.strip("[]")
        elif section == ENTRY_POINT_GROUP and line and not line.startswith(("#", ";")):
            name, _, target = line.partition("=")
            yield name.strip(), "".join(target.partition("[")[0].split())


def _candidates() -> Iterator[Plugin]:
    """Yield the applications that entry points name, then those that were copied into the bundled package."""
    packages = set()
    for name, target in entry_points():
        plugin = _load(name, target)
        packages.add(plugin.package)
        yield plugin
    for folder in sorted(BUNDLED_FOLDER.iterdir()):
        package = f"{BUNDLED_PACKAGE}.{folder.name}"
        if is_dir(folder) and folder.name != "__pycache__" and package not in packages:
            if source_file(folder, "manifest"):
                yield _load(folder.name, f"{package}.manifest:APPLICATION")
            else:
                yield Plugin(_infer_manifest(package, folder), package, folder)


def _load(name: str, target: str) -> Plugin:
    module_name, _, attribute = target.partition(":")
    package = module_name.rpartition(".")[0]
    if not package or not attribute:
        raise Refused(
            "application.broken",
            f"the entry point {name} is {target!r}; expected the form 'package.manifest:APPLICATION'",
        )
    module = _import(module_name)
    manifest = _attribute(module, attribute)
    if not isinstance(manifest, Application) or manifest.name != name:
        raise Refused("application.broken", f"{target} is not an Application with the name {name!r}")
    return Plugin(manifest, package, Path(str(module.__file__)).parent)


def _infer_manifest(package: str, folder: Path) -> Application:
    """Build the manifest of a folder that has none, from the file names that release ef180154 documented."""

    def optional(module: str) -> str | None:
        return module if source_file(folder, module) else None

    if not is_file(folder / "__init__.py"):
        raise Refused("application.broken", f"{folder} is not an application: it has no __init__.py")
    try:
        return Application(
            name=folder.name,
            summary=(_import(package).__doc__ or "").partition("\n")[0],
            contracts=("contract",),
            client="client",
            commands="commands",
            errors=optional("refusals"),
            hooks=optional("offers"),
            staff_actions=optional("staff"),
            portal="portal" if is_dir(folder / "portal") else None,
            demo=optional("demo"),
        )
    except ValueError as error:
        raise Refused("application.broken", f"{folder}: {error}") from None


def _require_files(plugin: Plugin) -> None:
    # The portal folder is not checked: only a portal build reads it, and a wheel need not contain it.
    missing_modules = [name for name in plugin.manifest.modules if source_file(plugin.folder, name) is None]
    if missing_modules:
        raise Refused("application.broken", f"{plugin.folder} has no module {', '.join(missing_modules)}")


def _require_separate_stores(plugins: dict[str, Plugin]) -> None:
    owners: dict[str, str] = {}
    for name, plugin in plugins.items():
        for store in plugin.manifest.stores:
            if (owner := owners.setdefault(store.path, name)) != name:
                raise Refused("application.broken", f"{owner} and {name} both declare the store {store.path}")


def _import(module: str) -> ModuleType:
    try:
        return importlib.import_module(module)
    except Exception as error:  # An application's module can raise anything while it loads.
        raise Refused(
            "application.broken", f"cannot import {module}: {type(error).__name__}: {error}"
        ) from error


def _attribute(module: ModuleType, name: str) -> Any:
    if not hasattr(module, name):
        raise Refused("application.broken", f"{module.__name__} does not define {name}")
    return getattr(module, name)
