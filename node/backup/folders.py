"""Back up and restore the files of a node's folder and data folder. An item is one chunk of a file.

Every file is included unless another section covers it, or a restore must not bring it back. This covers the stores
that applications declare by path. Files that the configuration names outside the folder are included too.
"""

from __future__ import annotations

import os
import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path, PurePosixPath
from typing import BinaryIO, Final, TypeAlias

import msgspec

from consilium.config import backup_status, gateway_address
from consilium.config.loader import Config
from consilium.config.sections import HISTORY_FILE, PORTS_FILE, SECTIONS
from consilium.database import layout
from consilium.ledger.errors import Refused
from consilium.node.backup import workspace
from consilium.node.backup.baseline import Baseline
from consilium.node.backup.keys import RECOVERY_PREFIX
from consilium.node.backup.owners import Owners
from consilium.node.backup.packs import PackReader, PackWriter
from consilium.node.backup.repository import Section
from consilium.node.membership import recovery_approvals
from consilium.node.recovery import requests as recovery_requests, state as recovery_state
from consilium.node.stores import backup, backup_format, disk
from consilium.runtime import files
from consilium.runtime.clock import wall_ms

CHUNK_BYTES: Final = 1024 * 1024
SETTLED_MS: Final = 5_000
"""The age from which a file's timestamps reveal the next change, even on a file system with coarse timestamps."""
EXTERNAL_FOLDER: Final = "external"
"""The name of the folder that holds the configured files from outside the node's folder, in a backup and after a
restore.
"""

Chunk: TypeAlias = tuple[bytes, int, int, bytes]
"""A file's relative path and mode, and the offset and bytes of one of its chunks."""

_SQLITE_MAGIC: Final = b"SQLite format 3\x00"
_PROCESS_FILE: Final = re.compile(r".*\.(log(\.[0-9]+)?|pid)")
"""Matches log and process id files.

They are excluded only at the top level, because an application's store may use such names.
"""
_TEMPORARY_FILE: Final = re.compile(r"\..*\.[0-9a-f]{8}")
_SQLITE_COMPANION: Final = re.compile(r"(.+)-(wal|shm|journal)")
_PATIENT_NAME: Final = re.compile(r"([0-9a-f]{32})([-.].*)?")
_OTHER_FILE_SETTINGS: Final = ("tls_certificate", "tls_key", "client_secret")
_NOT_IN_DATA: Final = (
    *disk.FOLDERS,
    disk.RESTORED_FOLDER,
    backup.RESTORING_FOLDER,
    workspace.FOLDER,
    backup_status.FILE,
    recovery_state.FILE,
    recovery_requests.FILE,
    recovery_approvals.FILE,
    gateway_address.FILE,
    PORTS_FILE,
    HISTORY_FILE,
)


def save_files(writer: PackWriter, config: Config, owners: Owners, baseline: Baseline) -> None:
    """Add the node's files to a backup. A file that is named after a patient is encrypted with that patient's key."""
    folder, data_dir = config.folder, config.data_dir
    stores = [data_dir, folder / layout.FOLDER, *(data_dir / name for name in disk.FOLDERS)]
    # A store that was set aside, such as `shares.damaged`, may hold an old vote log or erased patients' keys.
    excluded_paths = [
        path for store in stores for path in store.parent.glob(f"{store.name}.*") if files.is_dir(path)
    ]
    excluded_paths += [
        path for path in folder.iterdir() if _PROCESS_FILE.fullmatch(path.name) and files.is_file(path)
    ]
    excluded_paths += [folder / layout.FOLDER, folder / layout.ID_FILE]
    excluded_paths += [*(data_dir / name for name in _NOT_IN_DATA), folder / config.backup.target]
    visited_folders = {path.resolve() for path in (folder, data_dir, *excluded_paths)}
    paths_by_name = {
        path.relative_to(folder): path for path in _walk(folder, visited_folders, set(excluded_paths))
    }
    paths_by_name |= {
        Path(EXTERNAL_FOLDER, key): path
        for key, path in external_files(config).items()
        if files.is_file(path)
    }
    earlier_statuses, baseline.files = baseline.files, {}

    def save(name: Path, path: Path) -> None:
        status = _settled_status(path)
        is_kept = (
            status is not None and earlier_statuses.get(name) == status and _keep_file(writer, name, status)
        )
        if not is_kept:
            _save_file(writer, config, name, path, owners)
        if status is not None and (is_kept or _settled_status(path) == status):
            baseline.files[name] = status

    # A restore reads the first section before it has the patients' keys, and the second one afterwards.
    writer.begin(Section.FOLDER)
    writer.release(b"", is_prefix=True)
    for name, path in paths_by_name.items():
        if _patient_of(path, owners) is None:
            save(name, path)
    writer.begin(Section.DATA)
    writer.release(b"", is_prefix=True)
    for name, path in paths_by_name.items():
        if _patient_of(path, owners) is not None:
            save("folder" / name, path)
    for path in (
        _walk(data_dir, visited_folders, set(excluded_paths))
        if data_dir.resolve() != folder.resolve()
        else ()
    ):
        save("data" / path.relative_to(data_dir), path)


def external_files(config: Config) -> dict[str, Path]:
    """Return the files that the configuration names outside the node's folder, by setting."""
    paths_by_setting = {
        f"{section}.{key}": Path(os.path.normpath(config.folder / value))
        for section in SECTIONS
        for key, value in msgspec.structs.asdict(getattr(config, section)).items()
        if value and isinstance(value, str) and (key.endswith("_file") or key in _OTHER_FILE_SETTINGS)
    }
    return {key: path for key, path in paths_by_setting.items() if not path.is_relative_to(config.folder)}


def restore_files(reader: PackReader, section: Section, roots: dict[str, Path]) -> None:
    """Write a section's files.

    `roots` maps the first part of their paths to folders, and other files are skipped. The key "" matches all files.
    """
    folders: set[Path] = set()
    for chunks in reader.read(section, Chunk):
        for raw_name, mode, offset, content in chunks:
            name = PurePosixPath(os.fsdecode(raw_name))
            if name.is_absolute() or ".." in name.parts:
                raise Refused("backup.malformed", f"the path {name} leaves the node's folder")
            if "" not in roots and name.parts[0] not in roots:
                continue
            root, parts = (roots[""], name.parts) if "" in roots else (roots[name.parts[0]], name.parts[1:])
            for depth in range(len(parts)):
                folders.add(parent := root.joinpath(*parts[:depth]))
                parent.mkdir(0o700, exist_ok=True)
            descriptor = os.open(root.joinpath(*parts), os.O_WRONLY | os.O_CREAT, mode)
            with os.fdopen(descriptor, "wb") as file:
                file.seek(offset)
                file.write(content)
                file.flush()
                os.fsync(descriptor)
    for folder in folders:
        files.sync_folder(folder)


def _walk(folder: Path, visited_folders: set[Path], excluded_paths: set[Path]) -> Iterator[Path]:
    """Yield the regular files below a folder. It follows symbolic links, and enters each folder once."""
    for name in sorted(files.names_in(folder)):
        path = folder / name
        if path in excluded_paths or name in files.NAMES_OF_DISKS:
            continue
        if files.is_dir(path):
            if path.resolve() not in visited_folders:
                visited_folders.add(path.resolve())
                yield from _walk(path, visited_folders, excluded_paths)
        elif files.is_file(path) and not _is_transient(path):
            yield path


def _is_transient(path: Path) -> bool:
    companion = _SQLITE_COMPANION.fullmatch(path.name)
    return bool(
        _TEMPORARY_FILE.fullmatch(path.name) or (companion and files.is_file(path.with_name(companion[1])))
    )


def _patient_of(path: Path, owners: Owners) -> bytes | None:
    match = _PATIENT_NAME.fullmatch(path.name)
    return bytes.fromhex(match[1]) if match and owners.is_patient(bytes.fromhex(match[1])) else None


def _settled_status(path: Path) -> tuple[int, ...] | None:
    """Return a file's mode, size, identity and times, or None if its contents could change without changing them."""
    try:
        status = path.stat()
        has_write_ahead_log = files.exists(Path(f"{path.resolve()}-wal"))
    except OSError:
        return None  # Reading the file reports the error.
    if has_write_ahead_log or status.st_ctime_ns // 1_000_000 > wall_ms() - SETTLED_MS:
        return None
    return (
        status.st_mode,
        status.st_size,
        status.st_dev,
        status.st_ino,
        status.st_mtime_ns,
        status.st_ctime_ns,
    )


def _keep_file(writer: PackWriter, relative_path: Path, status: tuple[int, ...]) -> bool:
    """Keep the chunks of an unchanged file without reading it. Return False if the last backup lacks one of them."""
    mode, size = _saved_mode(status[0]), status[1]
    names = [_chunk_name(writer, relative_path, mode, offset) for offset in range(0, size or 1, CHUNK_BYTES)]
    if all(writer.keep(name, None) for name in names):
        return True
    for name in names:
        writer.release(name)
    return False


def _saved_mode(mode: int) -> int:
    """A file that only its group shares with the owner becomes private, because the group may not exist later."""
    return mode & (0o755 if mode & 0o004 else 0o700) | 0o600


def _chunk_name(writer: PackWriter, relative_path: Path, mode: int, offset: int) -> bytes:
    return writer.fingerprint(msgspec.msgpack.encode((os.fsencode(relative_path), mode, offset)))


def _save_file(writer: PackWriter, config: Config, relative_path: Path, path: Path, owners: Owners) -> None:
    patient_id, patient_key = _patient_of(path, owners), None
    try:
        mode = _saved_mode(path.stat().st_mode)
        with _open_consistent(path, workspace.workspace(config) / "copy") as file:
            offset = 0
            while (content := file.read(CHUNK_BYTES)) or not offset:
                if not offset and content.startswith((backup_format.MAGIC, RECOVERY_PREFIX.encode())):
                    return  # An older backup would preserve erased data, and the recovery key belongs offline.
                if not writer.keep(_chunk_name(writer, relative_path, mode, offset), content):
                    if (
                        patient_id is not None
                        and (patient_key := patient_key or owners.of_file(patient_id)) is None
                    ):
                        return
                    writer.add(
                        (os.fsencode(relative_path), mode, offset, content), patient_key, is_chunk=offset > 0
                    )
                offset += len(content) or 1
    except FileNotFoundError:
        return  # Its owner has deleted it since the folder was listed.
    except (OSError, sqlite3.Error) as error:
        raise Refused("config.unreadable", f"{path}: {error}") from None


@contextmanager
def _open_consistent(path: Path, copy_path: Path) -> Iterator[BinaryIO]:
    """Open a file. For an SQLite database, open a copy that includes its write-ahead log."""
    with path.open("rb") as file:
        if file.read(len(_SQLITE_MAGIC)) != _SQLITE_MAGIC:
            file.seek(0)
            yield file
            return
    try:
        copy_path.unlink(missing_ok=True)
        with (
            closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=rw", uri=True)) as source,
            closing(sqlite3.connect(copy_path)) as destination,
        ):
            source.execute(
                "SELECT count(*) FROM sqlite_master"
            )  # Fail if it is locked; `backup` would wait forever.
            source.backup(destination)
        with copy_path.open("rb") as file:
            yield file
    finally:
        copy_path.unlink(missing_ok=True)
