"""The backup targets: a folder, or an S3-compatible bucket. Both store named objects atomically."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Final, Protocol

from consilium.config.sections.stores import BackupSection
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.net.outbound import DIRECT, Outbound
from consilium.storage.vault.object_store import Bucket, BucketAddress

S3_SCHEME: Final = "s3://"
OBJECT_BYTES_MAX: Final = 256 * 1024 * 1024
READ_BYTES: Final = 16 * 1024 * 1024


class Target(Protocol):
    """A store of named objects. Its methods block, and raise Refused `backup.unreachable`."""

    def put(self, name: str, raw: bytes) -> None:
        """Store or replace an object durably."""

    def get(self, name: str) -> bytes | None:
        """Return an object, or None if it is missing. An oversized object is truncated."""

    def names(self, folder: str) -> list[str]:
        """Return the sorted names of the objects directly in a folder."""

    def delete(self, names: Sequence[str], *, shred: bool = False) -> None:
        """Delete objects. With `shred`, also destroy their contents and earlier versions."""

    def delete_old_versions(self, prefix: str, spared: Collection[str] = ()) -> None:
        """Delete what a versioned bucket keeps of the replaced and deleted objects with a prefix, except `spared`."""

    def close(self) -> None:
        """Release the target, and cancel pending requests."""


def open_target(section: BackupSection, folder: Path, outbound: Outbound = DIRECT) -> Target:
    """Return the target that the settings name. Relative paths start at `folder`."""
    if not section.target.startswith(S3_SCHEME):
        return FolderTarget(folder / section.target)
    bucket, _, prefix = section.target.removeprefix(S3_SCHEME).partition("/")
    address = BucketAddress(
        endpoint=section.endpoint,
        region=section.region,
        bucket=bucket,
        prefix=f"{prefix.strip('/')}/".lstrip("/"),
        access_key_id=section.access_key_id,
        secret_access_key=files.read_secret(folder / section.secret_file),
        addressing=section.addressing,
        ca_file=str(folder / section.ca_file) if section.ca_file else "",
        outbound=outbound,
    )
    with _translate_errors(section.target):
        return BucketTarget(Bucket(address), section.target)


class FolderTarget:
    """A `Target` in a folder. It never creates that folder, which may be on a disk that is not mounted."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def __str__(self) -> str:
        return str(self._root)

    def put(self, name: str, raw: bytes) -> None:
        path = self._root / name
        with _translate_errors(self):
            if not files.exists(path.parent) and path.parent != self._root:
                path.parent.mkdir(0o700, exist_ok=True)
                files.sync_folder(self._root)
            files.write_atomically(path, raw, files.SECRET_MODE)

    def get(self, name: str) -> bytes | None:
        with _translate_errors(self):
            try:
                with (self._root / name).open("rb") as file:
                    return file.read(min(os.fstat(file.fileno()).st_size, OBJECT_BYTES_MAX))
            except FileNotFoundError:
                return None

    def names(self, folder: str) -> list[str]:
        with _translate_errors(self):
            return sorted(f"{folder}/{name}" for name in files.names_in(self._root / folder))

    def delete(self, names: Sequence[str], *, shred: bool = False) -> None:
        from consilium.database.legacy import destroy

        paths = [self._root / name for name in names]
        with _translate_errors(self):
            for path in paths:
                if shred:
                    destroy(path)
                path.unlink(missing_ok=True)
            for parent in {path.parent for path in paths}:
                files.sync_folder(parent)

    def delete_old_versions(self, prefix: str, spared: Collection[str] = ()) -> None:
        """Do nothing, because a folder has no versions."""

    def close(self) -> None:
        """Do nothing, because no file stays open."""


class BucketTarget:
    """A `Target` in a bucket."""

    def __init__(self, bucket: Bucket, url: str) -> None:
        self._bucket, self._url = bucket, url

    def __str__(self) -> str:
        return self._url

    def put(self, name: str, raw: bytes) -> None:
        with _translate_errors(self):
            self._bucket.put({name: raw})

    def get(self, name: str) -> bytes | None:
        with _translate_errors(self):
            pieces = self._bucket.read(name, READ_BYTES)
            return None if pieces is None else b"".join(islice(pieces, OBJECT_BYTES_MAX // READ_BYTES))

    def names(self, folder: str) -> list[str]:
        with _translate_errors(self):
            return sorted(self._bucket.names(f"{folder}/"))

    def delete(self, names: Sequence[str], *, shred: bool = False) -> None:
        with _translate_errors(self):
            for refusal in (self._bucket.purge if shred else self._bucket.delete)(names).values():
                raise refusal

    def delete_old_versions(self, prefix: str, spared: Collection[str] = ()) -> None:
        with _translate_errors(self):
            self._bucket.delete_old_versions(prefix, spared)

    def close(self) -> None:
        self._bucket.close()


@contextmanager
def _translate_errors(target: object) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise Refused("backup.unreachable", f"{error.filename or target}: {error.strerror}") from None
    except Refused as refusal:
        if refusal.code != "vault.unavailable":
            raise
        raise Refused("backup.unreachable", f"{target}: {refusal.detail}") from None
