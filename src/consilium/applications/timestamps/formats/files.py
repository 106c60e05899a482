"""Find and hash the files that a command names, and read and write their proofs. Every function blocks."""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from consilium.appkit import is_dir, sync_folder
from consilium.applications.timestamps.contract import EMPTY
from consilium.applications.timestamps.errors import BAD_DATA, BAD_PROOF
from consilium.applications.timestamps.formats.proofs import PROOF_BYTES_MAX, Proof, Verifier
from consilium.client import read_given
from consilium.ledger.api import Refused

SUFFIX: Final = ".timestamp"
SYNCED_SINGLY_MAX: Final = 1_000
"""The maximum number of proofs that are flushed to disk one by one. A larger batch is flushed with one sync."""
NAME_BYTES_MAX: Final = 255
"""The longest file name that common file systems allow."""

_TEMPORARY: Final = re.compile(r"\.[0-9a-f]{32}\.timestamp")


class Target(NamedTuple):
    """The paths of a file and its proof. They are strings, because a million `Path` objects need too much memory."""

    file: str
    proof: str


class Listing(NamedTuple):
    """The files that a command names, folder entries that are not regular files, and proofs whose file is missing."""

    targets: list[Target]
    skipped: list[str]
    orphans: list[str]


def find(paths: Sequence[Path], proofs_folder: Path | None) -> Listing:
    """List files, and all files below folders. Proofs are not listed, and links to folders are not followed.

    A proof is stored next to its file, or below `proofs_folder` under the file's or the named folder's name.

    Raises:
        Refused: `cli.unreadable`, `timestamps.empty`, or `cli.bad_value` if two files would share a proof.
    """
    targets_by_proof: dict[str, Target] = {}
    skipped, found_proofs = [], set()
    for path in paths:
        root_path, is_folder = os.path.abspath(path), is_dir(path)
        if not is_folder and proofs_folder is None and _is_next_to_its_file(root_path):
            root_path = root_path.removesuffix(SUFFIX)
        for file in _walk(root_path) if is_folder else [root_path]:
            if proofs_folder is None and _is_next_to_its_file(file):
                continue
            if file.endswith(SUFFIX) and _is_proof(file):
                found_proofs.update([file] if proofs_folder is None else [])
            elif is_folder and not os.path.isfile(file):
                skipped.append(file)
            else:
                relative_path = file.removeprefix(os.path.dirname(root_path)).lstrip(os.sep)
                proof_file = _proof_path(
                    file if proofs_folder is None else os.path.join(proofs_folder, relative_path)
                )
                if (
                    other_file := targets_by_proof.setdefault(proof_file, Target(file, proof_file)).file
                ) != file:
                    raise Refused(
                        "cli.bad_value", f"{other_file} and {file} would share the proof {proof_file}"
                    )
        if (
            is_folder
            and proofs_folder is not None
            and is_dir(proof_folder := proofs_folder / os.path.basename(root_path))
        ):
            unmatched_paths = (
                proof_path
                for proof_path in _walk(os.path.join(proofs_folder, proof_folder.name))
                if proof_path not in targets_by_proof
            )
            found_proofs.update(
                proof_path
                for proof_path in unmatched_paths
                if proof_path.endswith(SUFFIX) and _is_proof(proof_path)
            )
    if not targets_by_proof:
        raise EMPTY()
    return Listing(list(targets_by_proof.values()), skipped, sorted(found_proofs - targets_by_proof.keys()))


def _proof_path(file: str) -> str:
    """Append the suffix to a path. A name that would become too long is shortened, and stays unique."""
    name = os.path.basename(file)
    if len(os.fsencode(name + SUFFIX)) <= NAME_BYTES_MAX:
        return file + SUFFIX
    return f"{file.removesuffix(name)}{name[:50]}~{_hash_of_name(name)}{SUFFIX}"


def _hash_of_name(name: str) -> str:
    return hashlib.sha256(os.fsencode(name)).hexdigest()[:32]


def _is_next_to_its_file(path: str) -> bool:
    return path.endswith(SUFFIX) and os.path.isfile(path.removesuffix(SUFFIX))


def _is_proof(path: str) -> bool:
    """Return whether a file starts like a proof. Other programs also use the suffix."""
    if not os.path.isfile(path):
        return False
    with _os_errors_as("cli.unreadable", path), open(path, "rb") as stream:
        return b'"consilium-timestamp/' in stream.read(256)


def _walk(root_path: str) -> Iterator[str]:
    def fail(error: OSError) -> None:
        raise Refused("cli.unreadable", f"{error.filename}: {error.strerror}")

    for folder, folders, names in os.walk(root_path, onerror=fail):
        folders.sort()
        links = [name for name in folders if os.path.islink(os.path.join(folder, name))]
        file_names = [name for name in names if not _TEMPORARY.fullmatch(name)]
        yield from (os.path.join(folder, name) for name in sorted(file_names + links))


def digest_of(file: str) -> bytes:
    """Return the SHA-256 hash of a regular file of any size. Raises Refused `cli.unreadable`."""
    with _os_errors_as("cli.unreadable", file):
        if not stat.S_ISREG(os.stat(file).st_mode):
            raise Refused("cli.unreadable", f"{file} is not a regular file")
        with open(file, "rb", buffering=0) as stream:
            digest = hashlib.sha256()
            while chunk := stream.read(64 * 1024):
                digest.update(chunk)
    return digest.digest()


def read_proof(target: Target) -> Proof:
    """Read a file's proof. Raises Refused `cli.*` or `timestamps.bad_proof`."""
    raw = read_given(Path(target.proof), PROOF_BYTES_MAX)
    try:
        return Proof.decode(raw)
    except Refused as error:
        raise Refused(error.code, f"{target.proof}: {error.detail}") from None


def without_proof(targets: Iterable[Target], *, force: bool) -> tuple[list[Target], list[bytes]]:
    """Return the files that need a proof and their hashes. An existing proof is kept, because it is older.

    Raises:
        Refused: `timestamps.bad_data` or `timestamps.bad_proof` if an existing proof does not fit, or `cli.*`.
    """
    pending_targets, digests = [], []
    for target in targets:
        digest, exists = digest_of(target.file), _exists(target.proof)
        if exists and not _is_proof(target.proof) and not _is_empty(target.proof):
            raise BAD_PROOF(f"{target.proof} is not a proof, so it is not replaced; move it away")
        if force or not exists:
            pending_targets.append(target)
            digests.append(digest)
        elif read_proof(target).sha256 != digest:
            raise BAD_DATA(f"{target.file} has changed since {target.proof} was written")
    return pending_targets, digests


def require_valid(targets: Iterable[Target], verifier: Verifier) -> None:
    """Verify existing proofs without reading their files. Raises Refused `timestamps.*`, `receipt.*` or `cli.*`."""
    for target in targets:
        proof = read_proof(target)
        try:
            verifier.verify(proof.sha256, proof)
        except Refused as error:
            raise Refused(error.code, f"{target.proof}: {error.words}") from None


def _is_empty(path: str) -> bool:
    return os.path.isfile(path) and os.path.getsize(path) == 0


def _exists(proof_path: str) -> bool:
    """Return whether a proof exists. Raises Refused `cli.unwritable` if its path cannot be used."""
    with _os_errors_as("cli.unwritable", proof_path):
        try:
            os.lstat(proof_path)
        except FileNotFoundError:
            return False
    return True


def prepare_folders(targets: Iterable[Target]) -> None:
    """Create the proofs' folders, and check that they are writable. Raises Refused `cli.unwritable`."""
    for folder in {os.path.dirname(target.proof) for target in targets}:
        with _os_errors_as("cli.unwritable", folder):
            os.makedirs(folder, exist_ok=True)
        if not os.access(folder, os.W_OK | os.X_OK):
            raise Refused("cli.unwritable", f"{folder} is not writable; --proofs names another folder")


def write_proofs(targets: Sequence[Target], proofs: Iterable[Proof]) -> None:
    """Write each target's proof atomically and durably, so that a crash cannot damage an existing proof.

    Raises Refused `cli.unwritable`.
    """
    is_large = len(targets) > SYNCED_SINGLY_MAX

    def temporary_paths() -> Iterator[str]:
        """Yield a temporary path for each proof, which `find` ignores. If a crash leaves such a file behind, the next
        run replaces it.
        """
        for target in targets:
            folder, name = os.path.split(target.proof)
            yield os.path.join(folder, f".{_hash_of_name(name)}{SUFFIX}")

    try:
        for target, temporary_path, proof in zip(targets, temporary_paths(), proofs, strict=True):
            with suppress(OSError):
                os.unlink(temporary_path)
            with _os_errors_as("cli.unwritable", target.proof), open(temporary_path, "xb") as stream:
                stream.write(proof.encode())
                if not is_large:
                    stream.flush()
                    os.fsync(stream.fileno())
        if is_large:
            os.sync()
        for target, temporary_path in zip(targets, temporary_paths(), strict=True):
            with _os_errors_as("cli.unwritable", target.proof):
                os.replace(temporary_path, target.proof)
    except Refused:
        for temporary_path in temporary_paths():
            with suppress(OSError):
                os.unlink(temporary_path)
        raise
    for folder in {os.path.dirname(target.proof) for target in targets}:
        with _os_errors_as("cli.unwritable", folder):
            sync_folder(Path(folder))


@contextmanager
def _os_errors_as(error_code: str, path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Refused(error_code, f"{path}: {error.strerror}") from None
