"""List the third-party code of a release, as a CycloneDX bill of materials and as a file of licences.

The versions come from the three lock files, and the licences come from the packages themselves.
"""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

IMAGE_PYTHONS: Final = ("3.11", "3.13")
"""The Python versions of the image's two usual bases. They install different LevelDB bindings."""
NPM_TOOLS: Final = re.compile(
    r"@lit-labs/ssr|@lit/react|@types/.*|axe-core|esbuild|http_ece|oxlint|typescript"
)
"""The npm packages that only build or test the portal, or that Web Awesome needs only on a server or with React.
Every other package counts as bundled."""
LICENCE_FILE: Final = re.compile(r"(licen[cs]e|copying|notice|copyright).*", re.IGNORECASE)
CODE_SUFFIXES: Final = (".js", ".mjs", ".ts", ".map", ".svg")
LICENCE_NAME_CHARS_MAX: Final = 100
"""Some packages put their licence's whole text into the field for its name."""


class Component(NamedTuple):
    """A third-party package. `ecosystem` is the type of its package URL, and `hashes` maps algorithms to digests."""

    ecosystem: str
    name: str
    version: str
    licence: str
    licence_texts: tuple[str, ...]
    hashes: dict[str, str]

    @property
    def url(self) -> str:
        """The package URL, by which scanners look up vulnerabilities."""
        return f"pkg:{self.ecosystem}/{quote(self.name)}@{quote(self.version)}"


def python_packages(source: Path, workspace: Path) -> list[Component]:
    """Install the image's packages into `workspace`, and describe them. They include all that the wheel requires."""
    components: dict[str, Component] = {}
    for version in IMAGE_PYTHONS:
        command = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--require-hashes", "--no-deps"]
        command += [
            "--python-version",
            version,
            "--python-platform",
            "x86_64-manylinux_2_28",
            "--only-binary",
            ":all:",
        ]
        command += ["--target", str(workspace / version), "-r", str(source / "requirements/image.lock")]
        subprocess.run(command, check=True)
        for distribution in distributions(path=[str(workspace / version)]):
            component = python_package(distribution)
            components[component.url] = component
    return [components[url] for url in sorted(components)]


def python_package(distribution: Distribution) -> Component:
    """Describe an installed package, which may name its licence in any of three fields."""
    metadata = distribution.metadata
    classifiers = [
        classifier.rpartition(" :: ")[2]
        for classifier in metadata.get_all("Classifier") or ()
        if classifier.startswith("License ::")
    ]
    names = [
        *(metadata.get_all("License-Expression") or ()),
        *(metadata.get_all("License") or ()),
        *classifiers,
    ]
    licence = next(
        (name for name in names if name not in ("", "UNKNOWN") and len(name) <= LICENCE_NAME_CHARS_MAX), ""
    )
    texts = _licence_texts(
        Path(str(file.locate())) for file in distribution.files or () if file.parts[0].endswith(".dist-info")
    )
    name = re.sub(r"[-_.]+", "-", distribution.name).lower()
    return Component("pypi", name, distribution.version, " ".join(licence.split()), texts, {})


def npm_packages(web: Path) -> list[Component]:
    """Describe the installed npm packages that the portal bundles."""
    packages = json.loads((web / "package-lock.json").read_text("utf-8"))["packages"]
    components = []
    for path in sorted(_bundled_paths(packages)):
        if not (web / path).is_dir():
            raise FileNotFoundError(f"{web / path} is not installed, so its licences cannot be read")
        package = packages[path]
        algorithm, _, digest = package["integrity"].partition("-")
        hashes = {algorithm.upper().replace("SHA", "SHA-"): base64.b64decode(digest).hex()}
        name, texts = path.rpartition("node_modules/")[2], _licence_texts(_own_files(web / path))
        components.append(
            Component("npm", name, package["version"], package.get("license", ""), texts, hashes)
        )
    return components


def _own_files(package: Path) -> Iterator[Path]:
    """Yield a package's files, but not those of its dependencies. PDF.js keeps its decoders' licences in subfolders."""
    for folder, subfolders, names in os.walk(package):
        subfolders[:] = [name for name in subfolders if name != "node_modules"]
        yield from (Path(folder, name) for name in names if not name.endswith(CODE_SUFFIXES))


def _bundled_paths(packages: dict[str, Any]) -> set[str]:
    pending_paths = list(_dependency_paths(packages, "", ("dependencies", "devDependencies")))
    paths: set[str] = set()
    while pending_paths:
        if (path := pending_paths.pop()) not in paths:
            paths.add(path)
            pending_paths += _dependency_paths(packages, path, ("dependencies",))
    return paths


def _dependency_paths(packages: dict[str, Any], path: str, groups: Sequence[str]) -> Iterator[str]:
    """Yield the folder of each dependency of a package, which Node.js looks for in the package and then above it."""
    for name in (name for group in groups for name in packages[path].get(group, ())):
        if not NPM_TOOLS.fullmatch(name):
            candidates = (
                (parent / "node_modules" / name).as_posix() for parent in (Path(path), *Path(path).parents)
            )
            yield next(candidate for candidate in candidates if candidate in packages)


def crates(crate: Path) -> list[Component]:
    """Describe the crates that the extension is built from."""
    lock = tomllib.loads((crate / "Cargo.lock").read_text("utf-8"))
    checksums = {
        (package["name"], package["version"]): package.get("checksum") for package in lock["package"]
    }
    metadata = subprocess.check_output(
        ["cargo", "metadata", "--quiet", "--locked", "--format-version=1"], cwd=crate
    )
    return [
        Component(
            "cargo",
            package["name"],
            package["version"],
            package["license"] or "",
            _licence_texts(Path(package["manifest_path"]).parent.iterdir()),
            {"SHA-256": checksum},
        )
        for package in json.loads(metadata)["packages"]
        if (checksum := checksums[package["name"], package["version"]])
    ]


def _licence_texts(paths: Iterable[Path]) -> tuple[str, ...]:
    return tuple(
        path.read_text("utf-8", errors="replace").strip()
        for path in sorted(paths)
        if (LICENCE_FILE.fullmatch(path.name) or path.parent.name.lower() == "licenses") and path.is_file()
    )


def cyclonedx(version: str, commit: str, components: Sequence[Component]) -> dict[str, Any]:
    """Return a CycloneDX 1.6 document. It has no time and no serial number, so that a commit always gives the same."""
    product = {
        "type": "application",
        "name": "consilium",
        "version": version,
        "licenses": [{"license": {"id": "Apache-2.0"}}],
        "properties": [{"name": "consilium:commit", "value": commit}],
    }
    libraries = [
        {
            "type": "library",
            "bom-ref": component.url,
            "purl": component.url,
            "name": component.name,
            "version": component.version,
            "licenses": [{"license": {"name": component.licence}}] if component.licence else [],
            "hashes": [
                {"alg": algorithm, "content": digest} for algorithm, digest in component.hashes.items()
            ],
        }
        for component in components
    ]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": product},
        "components": libraries,
    }


def notice(version: str, components: Sequence[Component]) -> str:
    """Return a list of the components with their licences, followed by the licences' texts."""
    lines = [
        f"Consilium {version} is licensed under Apache-2.0. It uses the following packages.",
        "The build replaces Web Awesome's icon libraries and the way in which dcmjs-imaging loads its decoders.",
        "The wheels contain the npm packages and the crates. The image also contains the Python packages.",
        "psycopg is licensed under the LGPL. It is a separate package in /opt/consilium, which you may replace.",
        "",
    ]
    lines += [f"{component.url}: {component.licence or 'see its text below'}" for component in components]
    for component in components:
        texts = component.licence_texts or (
            f"The package has no licence file. It declares: {component.licence}",
        )
        lines += ["", "=" * 100, component.url, *(f"\n{text}" for text in texts)]
    return "\n".join(lines) + "\n"
