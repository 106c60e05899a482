"""Write and validate BagIt packages (RFC 8493) with SHA-256 manifests. Every function blocks on the disk.

The validator looks up a manifest's names among the files that it found, so that no name can lead outside the bag.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from consilium.client.documents.package_files import PackageFiles
from consilium.client.user_files import SECRET_MODE, private_folder

DECLARATION_FILE: Final = "bagit.txt"
DECLARATION: Final = b"BagIt-Version: 1.0\nTag-File-Character-Encoding: UTF-8\n"
INFO_FILE: Final = "bag-info.txt"
MANIFEST_FILE: Final = "manifest-sha256.txt"
TAG_MANIFEST_FILE: Final = "tagmanifest-sha256.txt"
PAYLOAD: Final = "data/"
MANIFEST_BYTES_MAX: Final = 128 * 1024 * 1024

_LINE: Final = re.compile(rb"([0-9a-fA-F]{64})[ \t]+([\w./-]{1,200})")


def write(folder: Path, name: str, pieces: Iterable[bytes]) -> None:
    """Write a new owner-only file. Raises OSError, or Refused `cli.unwritable`."""
    path = folder / name
    private_folder(path.parent)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, SECRET_MODE), "wb") as file:
        file.writelines(pieces)


def sha256_of(pieces: Iterable[bytes]) -> str:
    """Return the hexadecimal SHA-256 of a stream."""
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
    return digest.hexdigest()


def digests_of(files: PackageFiles) -> dict[str, str]:
    """Return the SHA-256 of every file, by name. Raises Refused `export.invalid` or `cli.unreadable`."""
    return {name: sha256_of(files.pieces(name)) for name in files.names()}


def manifest_of(digests: Mapping[str, str]) -> bytes:
    """Return the payload manifest for these files, sorted by name."""
    return _lines({name: digest for name, digest in digests.items() if name.startswith(PAYLOAD)})


def finish(folder: Path, digests: Mapping[str, str], tag_files: Mapping[str, bytes]) -> None:
    """Write the declaration, the manifests and further tag files for the payload with these digests."""
    size = sum((folder / name).stat().st_size for name in digests)
    tag_files = {
        DECLARATION_FILE: DECLARATION,
        INFO_FILE: f"Bag-Software-Agent: Consilium\nPayload-Oxum: {size}.{len(digests)}\n".encode(),
        MANIFEST_FILE: manifest_of(digests),
        **tag_files,
    }
    for name, raw in tag_files.items():
        write(folder, name, (raw,))
    write(folder, TAG_MANIFEST_FILE, (_lines({name: sha256_of((raw,)) for name, raw in tag_files.items()}),))


def faults_of(files: PackageFiles, digests: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each difference between the manifests and the files that `digests_of` found."""
    if DECLARATION_FILE not in digests:
        yield f"{DECLARATION_FILE} is missing"
    listed_names = {TAG_MANIFEST_FILE}
    for manifest in (MANIFEST_FILE, TAG_MANIFEST_FILE):
        if manifest not in digests:
            yield f"{manifest} is missing"
            return
        for line_number, line in enumerate(files.read(manifest, MANIFEST_BYTES_MAX).splitlines(), 1):
            if (match := _LINE.fullmatch(line)) is None:
                yield f"line {line_number} of {manifest} is malformed"
                return
            name = match[2].decode()
            if name.startswith(PAYLOAD) == (manifest == MANIFEST_FILE):
                listed_names.add(name)
            if name not in digests:
                yield f"{name} is missing"
            elif digests[name] != match[1].decode().lower():
                yield f"{name} does not match its checksum"
    yield from (f"{name!r} is in no manifest" for name in digests if name not in listed_names)


def _lines(digests: Mapping[str, str]) -> bytes:
    return "".join(f"{digests[name]}  {name}\n" for name in sorted(digests)).encode("utf-8", "replace")
