"""A checkout, its source distribution and its zip archive give the same wheel, and that wheel is complete."""

import os
import subprocess
import sys
import tarfile
import zipfile

import pytest

from tests.architecture.rules import PACKAGE, PROJECT, product_files

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]

HOOK_SWITCHES = {"CONSILIUM_COMPILED": "0", "CONSILIUM_PORTAL": "0"}
"""test_wheel.py tests the extension, and the portal is built for one of the three wheels."""


def build(kind, source, output, **switches):
    """Build a wheel or a source distribution as pip does, and return its path."""
    program = f"import sys, hatchling.build; hatchling.build.build_{kind}(sys.argv[1])"
    environment = {**os.environ, **HOOK_SWITCHES, **switches}
    subprocess.run([sys.executable, "-P", "-c", program, output], cwd=source, env=environment, check=True)
    (path,) = output.iterdir()
    return path


def checksums(wheel):
    with zipfile.ZipFile(wheel) as archive:
        return {
            file.filename: file.CRC for file in archive.infolist() if not file.filename.endswith("RECORD")
        }


def copy_without_links(folder):
    """Copy the project as a zip archive unpacks: each symbolic link becomes a file that contains its target."""
    listing = [
        "git",
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
        "--",
        ":!tests",
        ":!docs",
    ]
    for name in subprocess.check_output(listing, cwd=PROJECT, text=True).split("\0"):
        source, copy = PROJECT / name, folder / name
        if source.is_symlink() or source.is_file():
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(bytes(source.readlink()) if source.is_symlink() else source.read_bytes())
    return folder


@pytest.mark.extended
def test_every_kind_of_source_gives_the_same_complete_wheel(tmp_path):
    from_checkout = checksums(build("wheel", PROJECT, tmp_path / "checkout"))
    modules = {f"consilium/{path.relative_to(PACKAGE)}" for path in product_files()}
    assert modules - {*from_checkout} == set()
    assert {"consilium/formats/fhir/fhir_r4.json", "consilium/cli/help_index.json"} < {*from_checkout}
    assert [name for name in from_checkout if "/tests/" in name or name.endswith((".ts", ".so"))] == []
    assert {name.partition("/")[0].partition("-")[0] for name in from_checkout} == {"consilium"}

    archive_source = copy_without_links(tmp_path / "archive")
    assert checksums(build("wheel", archive_source, tmp_path / "from-archive")) == from_checkout

    with tarfile.open(build("sdist", PROJECT, tmp_path / "sdist")) as archive:
        archive.extractall(tmp_path / "unpacked", filter="tar")
    (sdist_source,) = (tmp_path / "unpacked").iterdir()
    from_sdist = checksums(build("wheel", sdist_source, tmp_path / "from-sdist", CONSILIUM_PORTAL="1"))
    portal = {name for name in from_sdist if name.startswith("consilium/node/portal/built/")}
    assert "consilium/node/portal/built/index.html" in portal
    assert {name: checksum for name, checksum in from_sdist.items() if name not in portal} == from_checkout
