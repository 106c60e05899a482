"""Build the Rust extension in `src/native`, for a wheel (`wheel_hook.py`) or for a checkout (`scripts/compiled`).

This module uses only the standard library, because it also runs in pip's isolated build environment.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[3]
CRATE: Final = ROOT / "src" / "native"
LIBRARY: Final = Path("ledger", "_native.abi3.so")
"""The extension's path in the package `consilium`."""
SWITCH: Final = "CONSILIUM_COMPILED"
"""The environment variable that omits the extension (`0`), or makes a missing extension an error (`required`)."""
CARGO_SETTINGS: Final = {"PYO3_BUILD_EXTENSION_MODULE": "1", "PYO3_NO_PYTHON": "1"}
"""The stable ABI needs no interpreter at build time, so all environments can share cargo's results."""
LOAD: Final = (
    "import sys, importlib.util as u; u.module_from_spec(u.spec_from_file_location('_native', sys.argv[1]))"
)


class CannotBuild(Exception):
    """The extension cannot be built. The message gives the reason."""


class CargoMissing(CannotBuild):
    """Rust is not installed."""


def is_wanted() -> bool:
    """Return whether the extension should be built."""
    return os.environ.get(SWITCH) != "0"


def is_required() -> bool:
    """Return whether a missing extension is an error."""
    return os.environ.get(SWITCH) == "required"


def source_digest() -> str:
    """Hash the files that the extension is built from."""
    files = [Path(__file__), CRATE / "Cargo.toml", CRATE / "Cargo.lock", *sorted(CRATE.glob("src/**/*.rs"))]
    return hashlib.sha256(b"".join(hashlib.sha256(file.read_bytes()).digest() for file in files)).hexdigest()


def build(destination: Path, default_target_folder: Path) -> None:
    """Build the extension, check that this Python can load it, and store it at `destination`. Raises CannotBuild.

    cargo works in a subfolder of CARGO_TARGET_DIR if that is set, and otherwise of `default_target_folder`.
    """
    if shutil.which("cargo") is None:
        raise CargoMissing("cargo is not on PATH (https://rustup.rs provides it)")
    target_folder = Path(os.environ.get("CARGO_TARGET_DIR") or default_target_folder).absolute()
    temporary_path = destination.with_suffix(f".{os.getpid()}.so")
    try:
        target_folder.mkdir(parents=True, exist_ok=True)
        with (target_folder / "consilium.lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            shutil.copy(_compile(target_folder), temporary_path)
        _run([sys.executable, "-I", "-c", LOAD, str(temporary_path)], "this Python cannot load the library")
        # Renaming keeps the old file intact for the processes that have loaded it.
        temporary_path.replace(destination)
    except OSError as error:
        raise CannotBuild(str(error)) from error
    finally:
        temporary_path.unlink(missing_ok=True)


def _compile(target_folder: Path) -> Path:
    """Run cargo, and return the path of the library."""
    # cargo cleans only a folder that it has created itself, so it cannot use the one that holds our lock.
    cargo_folder = target_folder / "extension"
    options = ["--release", "--locked", "--quiet", "--target-dir", str(cargo_folder)]
    stamp, digest = target_folder / "extension-sources", source_digest()
    if not stamp.is_file() or stamp.read_text() != digest:
        # cargo compares modification times, so it could mistake another checkout's newer build for ours.
        stamp.unlink(missing_ok=True)
        _run(["cargo", "clean", *options, "--package", "consilium-compiled"], "cargo failed")
    is_mac = sys.platform == "darwin"
    linker = ["--", "-C", "link-arg=-undefined", "-C", "link-arg=dynamic_lookup"] if is_mac else []
    _run(["cargo", "rustc", *options, *linker], "cargo failed")
    stamp.write_text(digest)
    return cargo_folder / "release" / f"libconsilium_compiled.{'dylib' if is_mac else 'so'}"


def _run(command: list[str], failure_message: str) -> None:
    environment = {**os.environ, **CARGO_SETTINGS}
    if subprocess.run(command, cwd=CRATE, env=environment, stdout=sys.stderr, check=False).returncode:
        raise CannotBuild(f"{failure_message} (see the message above)")


def main() -> int:
    """Bring the checkout's extension up to date, or remove it. Return the exit status."""
    library = ROOT / "src" / "consilium" / LIBRARY
    stamp, digest = library.with_suffix(".stamp"), source_digest()
    if is_wanted() and library.is_file() and stamp.is_file() and stamp.read_text() == digest:
        return 0
    # Remove a build from other sources, even if it cannot be replaced.
    stamp.unlink(missing_ok=True)
    library.unlink(missing_ok=True)
    if not is_wanted():
        return 0
    print("compiled extension: building; the first build takes about half a minute", file=sys.stderr)
    try:
        build(library, Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "consilium", "cargo"))
    except CannotBuild as error:
        print(f"compiled extension: not built, because {error}", file=sys.stderr)
        return 0 if isinstance(error, CargoMissing) and not is_required() else 1
    stamp.write_text(digest)
    return 0


if __name__ == "__main__":
    sys.exit(main())
