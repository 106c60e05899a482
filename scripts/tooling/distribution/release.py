"""Build and sign a release of the checked-out commit: `scripts/release --key ~/.ssh/release_key`.

The release has the source distribution, the wheels, the image, a bill of materials, the dependencies' licences and
signed checksums. The output folder appears only when all of them are complete.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.tooling import ROOT

SIGNATURE_NAMESPACE: Final = "consilium-release"
"""The purpose that the signature names, so that a signature made for another purpose does not verify."""
CHECKSUMS: Final = "SHA256SUMS"


class CannotRelease(Exception):
    """The release cannot be built. The message says why."""


def main(arguments: list[str]) -> int:
    """Build a release, and return the exit status."""
    parser = argparse.ArgumentParser(prog="scripts/release", description=__doc__)
    parser.add_argument("--key", type=Path, required=True, help="the SSH key that signs the checksums")
    parser.add_argument(
        "--out", type=Path, default=ROOT / "build/release", help="a folder that does not exist yet"
    )
    parser.add_argument(
        "--without", choices=("image", "extension"), action="append", default=[], help="leave this part out"
    )
    options = parser.parse_args(arguments)
    try:
        release(options.out.resolve(), options.key.resolve(), set(options.without))
    except (CannotRelease, subprocess.CalledProcessError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    print(f"The release is in {options.out}.")
    return 0


def release(output: Path, key: Path, omitted_parts: set[str]) -> None:
    """Build all files in a temporary folder, and rename it to `output`."""
    from scripts.tooling.distribution import bill_of_materials as materials

    if output.exists():
        raise CannotRelease(f"{output} exists. Remove it, or name another folder with --out.")
    if not key.is_file():
        raise CannotRelease(f"there is no signing key at {key}.")
    has_native_code = not {"image", "extension"} <= omitted_parts
    is_needed_by_program = {
        "ssh-keygen": True,
        "cargo": has_native_code,
        **dict.fromkeys(("buildah", "debootstrap", "micromamba"), "image" not in omitted_parts),
    }
    for program, is_needed in is_needed_by_program.items():
        if is_needed and shutil.which(program) is None:
            raise CannotRelease(f"{program} is not installed.")
    if _git("status", "--porcelain", "--untracked-files=no"):
        raise CannotRelease("the checkout has uncommitted changes, and a release is built from a commit.")
    commit = _git("rev-parse", "HEAD")
    output.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=output.parent) as temporary:
        workspace = Path(temporary)
        folder, source = workspace / "release", _export(commit, workspace / "source")
        version = _build("sdist", source, folder).name.removeprefix("consilium-").removesuffix(".tar.gz")
        wheel = _build("wheel", source, folder)
        second_wheel = _build(
            "wheel", _export(commit, workspace / "second source"), workspace / "second build"
        )
        if wheel.read_bytes() != second_wheel.read_bytes():
            raise CannotRelease("two builds of the pure wheel differ.")
        if "extension" not in omitted_parts:
            _build("wheel", source, folder, compiled="required")
        components = [
            *materials.python_packages(source, workspace / "python"),
            *materials.npm_packages(source / "web"),
            *(materials.crates(source / "src/native") if has_native_code else ()),
        ]
        if "image" not in omitted_parts:
            tag = _build_image(_export(commit, workspace / "image source"), folder, version)
            with _mounted(tag) as image_root:
                components += materials.conda_packages(image_root)
        bill = json.dumps(materials.cyclonedx(version, commit, components), indent=2)
        (folder / f"consilium-{version}.cdx.json").write_text(bill + "\n", "utf-8")
        (folder / "NOTICE").write_text(materials.notice(version, components), "utf-8")
        sign(folder, key)
        folder.rename(output)


def sign(folder: Path, key: Path) -> None:
    """Write the checksums of a folder's files, and their signature."""
    lines = []
    for path in sorted(folder.iterdir()):
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    (folder / CHECKSUMS).write_text("".join(lines), "utf-8")
    command = ["ssh-keygen", "-q", "-Y", "sign", "-n", SIGNATURE_NAMESPACE, "-f", str(key), CHECKSUMS]
    subprocess.run(command, cwd=folder, check=True)


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def _export(commit: str, folder: Path) -> Path:
    """Write a commit's files to a new folder, so that no ignored or untracked file enters the release."""
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive, check=True)
    return folder


def _build(kind: str, source: Path, folder: Path, compiled: str = "0") -> Path:
    """Build a wheel or a source distribution with the locked build tools, and return its path."""
    program = f"import sys, hatchling.build; print(hatchling.build.build_{kind}(sys.argv[1]))"
    environment = {**os.environ, "CONSILIUM_COMPILED": compiled, "CONSILIUM_PORTAL": "1"}
    environment.pop("SOURCE_DATE_EPOCH", None)  # Hatchling then gives every file the same fixed time.
    output = subprocess.check_output(
        [sys.executable, "-P", "-c", program, str(folder)], cwd=source, env=environment, text=True
    )
    return folder / output.splitlines()[-1]


def _build_image(source: Path, folder: Path, version: str) -> str:
    """Build the image, write its archive to `folder`, and return its tag."""
    tag = f"consilium:{version}"
    subprocess.run([source / "scripts/image", "--tag", tag], check=True)
    archive = f"docker-archive:consilium-{version}-image.tar:{tag}"
    subprocess.run(["buildah", "push", "--quiet", tag, archive], cwd=folder, check=True)
    return tag


@contextmanager
def _mounted(tag: str) -> Iterator[Path]:
    """Yield the root folder of an image's files."""
    container = subprocess.check_output(["buildah", "from", "--pull-never", tag], text=True).strip()
    try:
        yield Path(subprocess.check_output(["buildah", "mount", container], text=True).strip())
    finally:
        subprocess.run(["buildah", "rm", container], stdout=subprocess.DEVNULL, check=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
