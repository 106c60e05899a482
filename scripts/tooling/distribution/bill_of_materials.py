"""List the third-party code of a release, as a CycloneDX bill of materials and as a file of licences.

The versions come from the three lock files and from the image, and the licences come from the packages themselves.
"""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from email.utils import getaddresses
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from packaging.licenses import InvalidLicenseExpression, canonicalize_license_expression
from packaging.utils import canonicalize_name

from scripts.tooling.distribution.portal_build import NPM_TOOLS, dependency_path
from scripts.tooling.distribution.wheel_contents import bundled_libraries, wheel_digest

IMAGE_PYTHON: Final = "3.14"
IMAGE_PLATFORM: Final = "x86_64-manylinux_2_40"
"""The closest platform to Debian 13 that uv knows. Some packages have different wheels for older C libraries."""
IMAGE_PYTHON_PREFIX: Final = "opt/python"
CPE_PRODUCTS: Final = {
    "bzip2": "bzip:bzip2",
    "libexpat": "libexpat_project:libexpat",
    "liblzma": "tukaani:xz",
    "libsqlite": "sqlite:sqlite",
    "libzlib": "zlib:zlib",
    "openssl": "openssl:openssl",
    "python": "python:python",
    "zstd": "facebook:zstandard",
}
"""The vendor and product of the conda packages that parse external input. Few scanners know conda's own names."""
LICENCE_FILE: Final = re.compile(r"(licen[cs]e|copying|notice|copyright).*", re.IGNORECASE)
CODE_SUFFIXES: Final = (".js", ".mjs", ".ts", ".map", ".svg")
LICENCE_NAME_CHARS_MAX: Final = 100
"""Some packages put their licence's whole text into the field for its name."""
SPDX_IDS: Final = {
    "Apache 2.0": "Apache-2.0",
    "Apache License 2.0": "Apache-2.0",
    "Apache License, Version 2.0": "Apache-2.0",
    "3-Clause BSD License": "BSD-3-Clause",
    "ISC License": "ISC",
    "MIT License": "MIT",
}
"""The other names that identify exactly one licence. "BSD License", for example, does not."""
PRODUCT: Final = "consilium"


class Component(NamedTuple):
    """A third-party package.

    Attributes:
        ecosystem: The type of its package URL.
        archive_hash: The algorithm and digest of the archive that it was installed from.
        supplier: The author or maintainer whom the package names, if any.
        dependents: The URLs of the packages that require it, and PRODUCT if Consilium itself does.
        libraries: The CycloneDX components of the third-party code inside it.
        cpe: Its name in the National Vulnerability Database, if scanners need one.
    """

    ecosystem: str
    name: str
    version: str
    licence: str
    licence_texts: tuple[str, ...]
    archive_hash: tuple[str, str] | None = None
    supplier: str = ""
    dependents: frozenset[str] = frozenset()
    libraries: tuple[dict[str, Any], ...] = ()
    cpe: str = ""

    @property
    def url(self) -> str:
        """The package URL, by which scanners look up vulnerabilities."""
        return _package_url(self.ecosystem, self.name, self.version)


def _package_url(ecosystem: str, name: str, version: str) -> str:
    return f"pkg:{ecosystem}/{quote(name)}@{quote(version)}"


def python_packages(source: Path, folder: Path) -> list[Component]:
    """Install the image's packages into `folder`, and describe them. They include all that the wheel requires."""
    lock = source / "requirements/image.lock"
    uv = [sys.executable, "-m", "uv", "pip"]
    options = ["--no-deps", "--only-binary", ":all:", "--python-version", IMAGE_PYTHON]
    options += ["--python-platform", IMAGE_PLATFORM]
    subprocess.run(
        [*uv, "install", *options, "--quiet", "--require-hashes", "--target", folder, "-r", lock], check=True
    )
    # The lock has the hashes of all platforms' wheels. This format also says which wheel each belongs to.
    wheel_list = folder / "pylock.toml"
    subprocess.run([*uv, "compile", *options, "--quiet", "--output-file", wheel_list, lock], check=True)
    wheels = {
        package["name"]: package["wheels"] for package in tomllib.loads(wheel_list.read_text())["packages"]
    }
    installed = [
        (python_package(distribution), distribution) for distribution in distributions(path=[str(folder)])
    ]
    urls = {PRODUCT: PRODUCT} | {component.name: component.url for component, _ in installed}
    dependents = locked_dependents(lock.read_text("utf-8"))
    components = [
        component._replace(
            archive_hash=("SHA-256", wheel_digest(distribution, wheels[component.name])),
            dependents=frozenset(urls[name] for name in dependents[component.name] if name in urls),
        )
        for component, distribution in installed
    ]
    return sorted(components, key=lambda component: component.url)


def conda_packages(image_root: Path) -> list[Component]:
    """Describe an image's Python and its libraries. They come from conda-forge, so Debian's database omits them."""
    prefix = image_root / IMAGE_PYTHON_PREFIX
    packages = {
        path.stem: json.loads(path.read_text("utf-8")) for path in sorted(prefix.glob("conda-meta/*.json"))
    }
    if not packages:
        raise FileNotFoundError(
            f"the image has no conda packages in /{IMAGE_PYTHON_PREFIX}, so its Python is unknown"
        )
    dependents: dict[str, set[str]] = defaultdict(set, python={PRODUCT})
    for package in packages.values():
        for requirement in package["depends"]:
            dependents[requirement.split()[0]].add(_package_url("conda", package["name"], package["version"]))
    return [
        Component(
            "conda",
            package["name"],
            package["version"],
            package.get("license", ""),
            _texts(_conda_licence_files(prefix, folder_name, package["files"])),
            ("SHA-256", package["sha256"]),
            "conda-forge",
            frozenset(dependents[package["name"]]),
            cpe=_cpe(package["name"], package["version"]),
        )
        for folder_name, package in packages.items()
    ]


def _conda_licence_files(prefix: Path, folder_name: str, installed_files: Iterable[str]) -> Iterator[Path]:
    """Yield the licences that `scripts/image` copied from a package's metadata, and those that it installed."""
    yield from (prefix / "share/licenses" / folder_name).rglob("*")
    yield from (prefix / name for name in installed_files if name.startswith("share/licenses/"))


def _cpe(conda_name: str, version: str) -> str:
    product = CPE_PRODUCTS.get(conda_name)
    return f"cpe:2.3:a:{product}:{version}:*:*:*:*:*:*:*" if product else ""


def locked_dependents(lock_text: str) -> dict[str, set[str]]:
    """Return the names of the packages that require each package, from the `# via` comments of a lock file."""
    dependents: dict[str, set[str]] = defaultdict(set)
    for name, details in re.findall(r"^([\w.-]+)==.*\n((?: .*\n)*)", lock_text, re.MULTILINE):
        dependents[name].update(re.findall(r"# (?:via |  )(\w[\w.-]*)", details))
    return dependents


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
    people = [*(metadata.get_all("Maintainer") or ()), *(metadata.get_all("Author") or ())]
    addresses = [*(metadata.get_all("Maintainer-email") or ()), *(metadata.get_all("Author-email") or ())]
    people += [name or address for name, address in getaddresses(addresses)]
    return Component(
        "pypi",
        canonicalize_name(distribution.name),
        distribution.version,
        " ".join(licence.split()),
        texts,
        supplier=_first_name(people),
        libraries=tuple(bundled_libraries(distribution)),
    )


def _first_name(people: Iterable[str]) -> str:
    """Return the first person or organisation in a list, without the address that may follow the name."""
    names = (re.split(r"\s*[<(]", person)[0].strip() for person in people)
    return next((name for name in names if name not in ("", "UNKNOWN")), "")


def npm_packages(web: Path) -> list[Component]:
    """Describe the installed npm packages that the portal bundles."""
    packages = json.loads((web / "package-lock.json").read_text("utf-8"))["packages"]
    urls = {"": PRODUCT} | {
        path: _package_url("npm", path.rpartition("node_modules/")[2], package["version"])
        for path, package in packages.items()
        if path
    }
    components: dict[str, Component] = {}
    for path, dependent_paths in sorted(_bundled_paths(packages).items()):
        if not (web / path).is_dir():
            raise FileNotFoundError(f"{web / path} is not installed, so its licences cannot be read")
        package = packages[path]
        algorithm, _, digest = package["integrity"].partition("-")
        author = json.loads((web / path / "package.json").read_text("utf-8")).get("author", "")
        # npm may install one version in several folders.
        earlier_dependents = components[urls[path]].dependents if urls[path] in components else ()
        components[urls[path]] = Component(
            "npm",
            path.rpartition("node_modules/")[2],
            package["version"],
            package.get("license", ""),
            _licence_texts(_own_files(web / path)),
            (algorithm.upper().replace("SHA", "SHA-"), base64.b64decode(digest).hex()),
            _first_name([author.get("name", "") if isinstance(author, dict) else author]),
            frozenset({*earlier_dependents, *(urls[dependent] for dependent in dependent_paths)}),
        )
    return list(components.values())


def _own_files(package: Path) -> Iterator[Path]:
    """Yield a package's files, but not those of its dependencies. PDF.js keeps its decoders' licences in subfolders."""
    for folder, subfolders, names in os.walk(package):
        subfolders[:] = [name for name in subfolders if name != "node_modules"]
        yield from (Path(folder, name) for name in names if not name.endswith(CODE_SUFFIXES))


def _bundled_paths(packages: dict[str, Any]) -> dict[str, set[str]]:
    """Return the folder of each bundled package, with the folders of those that require it. The portal's is empty."""
    dependents: dict[str, set[str]] = defaultdict(set)
    pending_paths = [""]
    while pending_paths:
        path = pending_paths.pop()
        groups = ("dependencies",) if path else ("dependencies", "devDependencies")
        for dependency in _dependency_paths(packages, path, groups):
            if dependency not in dependents:
                pending_paths.append(dependency)
            dependents[dependency].add(path)
    return dict(dependents)


def _dependency_paths(packages: dict[str, Any], path: str, groups: Sequence[str]) -> Iterator[str]:
    """Yield the folder of each bundled dependency of a package."""
    for name in (name for group in groups for name in packages[path].get(group, ())):
        if not NPM_TOOLS.fullmatch(name):
            yield dependency_path(packages, path, name)


def crates(crate: Path) -> list[Component]:
    """Describe the crates that the extension is built from."""
    lock = tomllib.loads((crate / "Cargo.lock").read_text("utf-8"))
    checksums = {
        (package["name"], package["version"]): package.get("checksum") for package in lock["package"]
    }
    metadata = json.loads(
        subprocess.check_output(["cargo", "metadata", "--quiet", "--locked", "--format-version=1"], cwd=crate)
    )
    urls = {
        package["id"]: _package_url("cargo", package["name"], package["version"])
        if package["source"]
        else PRODUCT
        for package in metadata["packages"]
    }
    return [
        Component(
            "cargo",
            package["name"],
            package["version"],
            (package["license"] or "").replace(
                "/", " OR "
            ),  # Older crates separate alternatives with a slash.
            _licence_texts(Path(package["manifest_path"]).parent.iterdir()),
            ("SHA-256", checksum),
            _first_name(package["authors"]),
            frozenset(
                urls[node["id"]]
                for node in metadata["resolve"]["nodes"]
                if package["id"] in node["dependencies"]
            ),
        )
        for package in metadata["packages"]
        if (checksum := checksums[package["name"], package["version"]])
    ]


def _licence_texts(paths: Iterable[Path]) -> tuple[str, ...]:
    return _texts(
        path for path in paths if LICENCE_FILE.fullmatch(path.name) or path.parent.name.lower() == "licenses"
    )


def _texts(paths: Iterable[Path]) -> tuple[str, ...]:
    return tuple(
        path.read_text("utf-8", errors="replace").strip() for path in sorted(paths) if path.is_file()
    )


def cyclonedx(version: str, commit: str, components: Sequence[Component]) -> dict[str, Any]:
    """Return a CycloneDX 1.6 document. It has no time and no serial number, so that builds can be compared."""
    product = {
        "type": "application",
        "bom-ref": PRODUCT,
        "name": PRODUCT,
        "version": version,
        "licenses": [{"license": {"id": "Apache-2.0"}}],
        "properties": [{"name": "consilium:commit", "value": commit}],
    }
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": product},
        "components": [_cyclonedx_component(component) for component in components],
        "dependencies": [
            {
                "ref": url,
                "dependsOn": [component.url for component in components if url in component.dependents],
            }
            for url in (PRODUCT, *(component.url for component in components))
        ],
    }


def _cyclonedx_component(component: Component) -> dict[str, Any]:
    fields = {
        "type": "library",
        "bom-ref": component.url,
        "purl": component.url,
        "cpe": component.cpe,
        "name": component.name,
        "version": component.version,
        "supplier": component.supplier and {"name": component.supplier},
        "licenses": component.licence and [_cyclonedx_licence(component.licence)],
        "hashes": component.archive_hash
        and [dict(zip(("alg", "content"), component.archive_hash, strict=True))],
        "components": list(component.libraries),
    }
    return {name: value for name, value in fields.items() if value}


def _cyclonedx_licence(licence: str) -> dict[str, Any]:
    """Return an SPDX identifier or expression if the text is one, and otherwise the package's own words."""
    try:
        expression = canonicalize_license_expression(SPDX_IDS.get(licence, licence))
    except InvalidLicenseExpression:
        return {"license": {"name": licence}}
    is_identifier = re.fullmatch(r"(?!LicenseRef-)[\w.-]+", expression)
    return {"license": {"id": expression}} if is_identifier else {"expression": expression}


def notice(version: str, components: Sequence[Component]) -> str:
    """Return a list of the components with their licences, followed by the licences' texts."""
    lines = [
        f"Consilium {version} is licensed under Apache-2.0. It uses the following packages.",
        "The build replaces Web Awesome's icon libraries and the way in which dcmjs-imaging loads its decoders.",
        "The wheels contain the npm packages and the crates. The image also contains the PyPI and conda packages.",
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
