"""Store envelopes in an S3-compatible object store, for institutions that outgrow one disk.

The bucket holds only the bytes. Metadata and tombstones stay in the node's local index, so they need no requests
and are in its backup. Unindexed objects are never served and digests are verified on read, which detects tampering.
An object appears in the bucket only after its digest is verified.

Deletion updates the index without waiting for the store. `scrub` then deletes the objects until the store confirms.
For erased envelopes, it also deletes old versions and restored copies. If the bucket does not allow that, their
erasure is not attested, so prefer a bucket without versioning.

RECEIVING rows track objects that may be in the bucket but are not indexed (a digest), and this node's multipart
uploads (a digest and an upload id). Other clients' uploads are aborted only for erased envelopes.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import Final

from consilium.ledger.crypto import DIGEST_BYTES, Hasher
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.vault.cipher import StorageCipher
from consilium.storage.vault.disk_copies import DiskCopies
from consilium.storage.vault.encrypted import FINISHED, OBJECT_PROGRESS
from consilium.storage.vault.encrypted_objects import ObjectChunks, encrypted_size
from consilium.storage.vault.object_locks import ObjectLocks
from consilium.storage.vault.object_store import PART_BYTES, Bucket
from consilium.storage.vault.port import (
    ENVELOPE_BYTES_MAX,
    LIST_DIGESTS_MAX,
    PIECE_BYTES,
    STREAM_BYTES_MAX,
    Incoming,
    Totals,
    Undeleted,
    checked_envelopes,
)
from consilium.storage.vault.rows import Row, row_in, totals_row, totals_write

FOLDER: Final = "envelopes/"
RESTORED_SCAN_MS: Final = 3_600_000
"""The interval between full bucket listings, which cost one request per thousand objects."""
DELETED_AT_ONCE: Final = 256
STEP_OBJECTS_MAX: Final = 32
_SKIPPED: Final = schema.ENCRYPTED_UNTIL + b"d"
"""The prefix of the digests of the objects that the migration could not encrypt, because they were damaged."""


class S3Vault:
    """An `EnvelopeStore` that keeps envelopes in the S3 `bucket` and their metadata in the local store `index`."""

    def __init__(
        self,
        index: KeyValue,
        bucket: Bucket,
        hasher: Callable[[], Hasher],
        *,
        clock_ms: Callable[[], int] = wall_ms,
        cipher: StorageCipher | None = None,
    ) -> None:
        """Open the vault without contacting the bucket.

        Raises Refused `store.newer_format`, `store.older_format`, `store.corrupt`.
        """
        self._index = index
        self._bucket = bucket
        self.hasher = hasher
        self.chunks = ObjectChunks(bucket, cipher)
        self._clock_ms = clock_ms
        self._lock = threading.Lock()
        """Protects the index. It is never held during a bucket request."""
        self._in_use = ObjectLocks()
        self._on_disk = DiskCopies(index)
        schema.check_custody_format(index, schema.VAULT_FORMAT)
        self._totals = totals_row(index)
        self._last_scan_ms: int | None = None
        """The time of the last full scan for erased objects."""

    @property
    def remote(self) -> bool:
        return True

    @property
    def problem(self) -> str:
        return self._bucket.problem

    def interrupt(self) -> None:
        self._bucket.interrupt()

    def put_many(self, envelopes: Sequence[tuple[bytes, bytes]]) -> None:
        envelopes_by_digest = checked_envelopes(envelopes, self._digest)
        with self._in_use.putting(envelopes_by_digest):
            self.announce(envelopes_by_digest)
            self._bucket.put(
                {
                    name_of(digest): self.chunks.encrypt(name_of(digest), envelope)
                    for digest, envelope in envelopes_by_digest.items()
                }
            )
            self.adopt({digest: len(envelope) for digest, envelope in envelopes_by_digest.items()})

    def receive(self, digest: bytes) -> Incoming:
        if self.erased(digest):
            raise Refused("vault.deleted")
        return _Uploading(self, self._bucket, self._in_use, digest)

    def resume(self, digest: bytes) -> Incoming:
        return self.receive(digest)

    def received(self, digest: bytes) -> int:
        return 0

    def get(self, digest: bytes) -> bytes | None:
        size = self.size(digest)
        if size is None:
            return None
        if size > ENVELOPE_BYTES_MAX:
            raise Refused("vault.oversized", f"{size} bytes: read it as a stream")
        pieces = self.read(digest)
        return None if pieces is None else b"".join(pieces)

    def read(self, digest: bytes) -> Iterator[bytes] | None:
        row = self._row(digest)
        return None if row is None else self._pieces(digest, row.size, self._on_disk.read(digest, row))

    def piece(self, digest: bytes, number: int) -> bytes | None:
        row = self._row(digest)
        if row is None or number * PIECE_BYTES >= row.size:
            return None
        local_piece = self._on_disk.piece(digest, row, number)
        return local_piece or self.chunks.piece(name_of(digest), number)

    def size(self, digest: bytes) -> int | None:
        row = self._row(digest)
        return None if row is None else row.size

    def has(self, digest: bytes) -> bool:
        return self._row(digest) is not None

    def is_present(self, digest: bytes) -> bool:
        row = self._row(digest)
        if row is None:
            return False
        if self._on_disk.read(digest, row) is not None:
            return True
        return self._bucket.size(name_of(digest)) in (row.size, encrypted_size(row.size))

    def came_ms(self, digest: bytes) -> int | None:
        row = self._row(digest)
        return None if row is None else row.came_ms

    def erase(self, digests: Sequence[bytes]) -> int:
        return self._delete(digests, tombstones=True)

    def forget(self, digests: Sequence[bytes]) -> int:
        return self._delete(digests, tombstones=False)

    def scrub(self) -> bool:
        """Delete erased objects with their versions and unfinished uploads, and objects that were dropped or orphaned.

        At startup and periodically, it also deletes erased objects that were restored to the bucket. Return False
        while any is being uploaded. Raises Refused `vault.unavailable`, as `Undeleted` if all other work is done.
        """
        is_disk_clean = self._on_disk.scrub()
        busy_digests, errors = self._clean_up([key[1:] for key, _ in self._index.iterate(schema.RECEIVING)])
        now_ms = self._clock_ms()
        if self._last_scan_ms is None or now_ms >= self._last_scan_ms + RESTORED_SCAN_MS:
            restored_digests = [
                digest
                for name in self._bucket.names(FOLDER)
                if (digest := digest_in(name)) is not None and digest not in errors and self.erased(digest)
            ]
            self._index.write([(schema.RECEIVING + digest, b"") for digest in restored_digests], sync=False)
            restored_busy, restored_errors = self._clean_up(restored_digests)
            busy_digests, errors, self._last_scan_ms = (
                busy_digests | restored_busy,
                errors | restored_errors,
                now_ms,
            )
        if not errors:
            return is_disk_clean and not busy_digests
        suffix = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
        detail = f"not deleted: {next(iter(errors.values())).detail}{suffix}"
        raise (
            Undeleted(detail, {*errors, *busy_digests})
            if is_disk_clean
            else Refused("vault.unavailable", detail)
        )

    def _clean_up(self, pending_rows: Sequence[bytes]) -> tuple[set[bytes], dict[bytes, Refused]]:
        """Abort the unfinished uploads and delete the unindexed objects that `pending_rows` lists.

        Return the digests that were skipped because they are being uploaded, and the errors by digest.
        """
        busy_digests, errors = set[bytes](), dict[bytes, Refused]()
        for start in range(0, len(pending_rows), DELETED_AT_ONCE):
            rows = pending_rows[start : start + DELETED_AT_ONCE]
            digests = {row[:DIGEST_BYTES] for row in rows}
            with self._in_use.deleting(digests) as idle_digests:
                idle_rows = [row for row in rows if row[:DIGEST_BYTES] in idle_digests]
                busy_digests |= digests - idle_digests
                errors |= self._abort_uploads([row for row in idle_rows if len(row) > DIGEST_BYTES])
                errors |= self._delete_objects([row for row in idle_rows if len(row) == DIGEST_BYTES])
        return busy_digests, errors

    def _delete_objects(self, digests: Sequence[bytes]) -> dict[bytes, Refused]:
        """Delete unindexed objects, permanently if they are erased, and return the errors."""
        status_by_digest = {digest: (self.has(digest), self.erased(digest)) for digest in digests}
        erased_names = [
            name_of(digest) for digest, status in status_by_digest.items() if status == (False, True)
        ]
        orphaned_names = [
            name_of(digest) for digest, status in status_by_digest.items() if status == (False, False)
        ]
        errors_by_name = {**self._bucket.purge(erased_names), **self._bucket.delete(orphaned_names)}
        with self._lock:  # Keep the rows of objects that were erased or dropped in the meantime.
            finished_digests = [
                digest
                for digest, status in status_by_digest.items()
                if name_of(digest) not in errors_by_name and status == (self.has(digest), self.erased(digest))
            ]
            self._index.write([(schema.RECEIVING + digest, None) for digest in finished_digests], sync=False)
        return {
            digest: errors_by_name[name_of(digest)]
            for digest in status_by_digest
            if name_of(digest) in errors_by_name
        }

    def _abort_uploads(self, rows: Sequence[bytes]) -> dict[bytes, Refused]:
        errors: dict[bytes, Refused] = {}
        for row in rows:
            try:
                self.abort(row[:DIGEST_BYTES], row[DIGEST_BYTES:].decode())
            except Refused as refusal:
                errors[row[:DIGEST_BYTES]] = refusal
        return errors

    def erased(self, digest: bytes) -> bool:
        return self._index.get(schema.TOMBSTONE + digest) is not None

    def digests(self, after: bytes = b"", limit: int = LIST_DIGESTS_MAX) -> list[tuple[bytes, int]]:
        start = schema.ENVELOPE_SIZE + after + (b"\x00" if after else b"")
        rows = self._index.iterate(schema.ENVELOPE_SIZE, start=start, limit=min(limit, LIST_DIGESTS_MAX))
        return [(key[1:], row_in(row).size) for key, row in rows]

    def totals(self) -> Totals:
        return self._totals

    def close(self) -> None:
        """Close the index and the connection."""
        self._bucket.close()
        self._index.close()

    def migrate_step(self) -> bool:
        """Encrypt the next unencrypted objects in place, and return whether the migration has finished.

        An object under an earlier key stays, because older backups need it and have only the earlier wallet.
        """
        last_digest = self._index.get(OBJECT_PROGRESS) or b""
        if last_digest == FINISHED:
            return True
        page = self.digests(last_digest, STEP_OBJECTS_MAX)
        for digest, _ in page:
            if not self._encrypt_object(digest):
                self._index.write([(_SKIPPED + digest, b"")], sync=False)
        self._index.write([(OBJECT_PROGRESS, page[-1][0] if page else FINISHED)], sync=False)
        return not page

    def retry_skipped(self) -> int:
        """Try again to encrypt the objects that were damaged, and return how many remain unencrypted."""
        remaining_count = 0
        for key, _ in list(self._index.iterate(_SKIPPED, limit=LIST_DIGESTS_MAX)):
            digest = key.removeprefix(_SKIPPED)
            if self._encrypt_object(digest):
                self._index.write([(key, None)], sync=False)
            else:
                remaining_count += 1
        return remaining_count

    def count_exposed_versions(self) -> int:
        """Count the bucket's noncurrent versions, except those whose size shows that they are encrypted."""
        return sum(
            size != encrypted_size(self.size(digest) or 0)
            for name, size in self._bucket.old_versions(FOLDER)
            if (digest := digest_in(name)) is not None
        )

    def _encrypt_object(self, digest: bytes) -> bool:
        """Encrypt an object unless it is encrypted or absent. Return False if it is damaged."""
        size = self.size(digest)
        if size is None or self._bucket.size(name_of(digest)) in (None, encrypted_size(size)):
            return True
        try:
            with _Uploading(self, self._bucket, self._in_use, digest, is_rewrite=True) as upload:
                for chunk in self.chunks.read(name_of(digest), size):
                    upload.write(chunk)
                upload.finish()
        except Refused as refusal:
            if refusal.code not in ("vault.deleted", "vault.damaged"):
                raise
            return not self.has(digest)
        return True

    def announce(self, rows: Collection[bytes]) -> None:
        """Record pending uploads, so that leftovers from a crash or failure are found.

        Raises Refused `vault.deleted` if any of the envelopes has been erased.
        """
        with self._lock:
            if any(self.erased(row[:DIGEST_BYTES]) for row in rows):
                raise Refused("vault.deleted")
            self._index.write([(schema.RECEIVING + row, b"") for row in rows], sync=True)

    def adopt(
        self, sizes_by_digest: dict[bytes, int], upload_id: str | None = None, *, is_rewrite: bool = False
    ) -> None:
        """Index verified, completely uploaded objects.

        `upload_id` is their multipart upload id, if any. Raises Refused `vault.deleted`, after which `scrub` deletes
        them.
        """
        with self._lock:
            if any(self.erased(digest) for digest in sizes_by_digest):  # It was erased during the upload.
                raise Refused("vault.deleted")
            old_rows = {digest: self._row(digest) for digest in sizes_by_digest}
            new_sizes = {digest: size for digest, size in sizes_by_digest.items() if old_rows[digest] is None}
            if is_rewrite and new_sizes:  # It was dropped during the upload.
                raise Refused("vault.deleted")
            now_ms = self._clock_ms()
            writes: list[Write] = [(schema.RECEIVING + digest, None) for digest in sizes_by_digest]
            for digest, row in old_rows.items():
                if row is not None and not is_rewrite:
                    writes += self._on_disk.deletion(digest, row)
            if upload_id is not None:
                writes += [
                    (schema.RECEIVING + digest + upload_id.encode(), None) for digest in sizes_by_digest
                ]
            writes += [
                (schema.ENVELOPE_SIZE + digest, Row(size, now_ms, b"").encode())
                for digest, size in sizes_by_digest.items()
                if not is_rewrite
            ]
            self._write(writes, len(new_sizes), sum(new_sizes.values()))

    def abort(self, digest: bytes, upload_id: str) -> None:
        """Abort a multipart upload. Raises Refused `vault.unavailable`, after which `scrub` retries."""
        self._bucket.abort(name_of(digest), upload_id)
        self._index.write([(schema.RECEIVING + digest + upload_id.encode(), None)], sync=False)

    def _delete(self, digests: Sequence[bytes], *, tombstones: bool) -> int:
        with self._lock:
            rows = {digest: self._row(digest) for digest in digests}
            existing_rows = {digest: row for digest, row in rows.items() if row is not None}
            writes: list[Write] = [(schema.ENVELOPE_SIZE + digest, None) for digest in rows]
            for digest, row in existing_rows.items():
                writes += self._on_disk.deletion(digest, row)
            writes += [(schema.RECEIVING + digest, b"") for digest in rows]
            if tombstones:
                writes += [(schema.TOMBSTONE + digest, b"") for digest in rows]
            self._write(writes, -len(existing_rows), -sum(row.size for row in existing_rows.values()))
        return len(existing_rows)

    def _pieces(self, digest: bytes, size: int, pieces: Iterator[bytes] | None) -> Iterator[bytes]:
        """Yield the given chunks, or those from the bucket. The last is yielded only if the digest matches."""
        hasher = self.hasher()
        read_bytes = 0
        for piece in pieces or self.chunks.read(name_of(digest), size):
            read_bytes += len(piece)
            hasher.update(piece)
            if read_bytes >= size and (read_bytes > size or hasher.digest() != digest):
                raise Refused("vault.damaged", f"the object {digest.hex()[:16]} was altered in the store")
            yield piece
        if read_bytes < size:
            code = "vault.deleted" if self.erased(digest) else "vault.damaged"
            raise Refused(code, f"the object {digest.hex()[:16]} is missing or incomplete")

    def require_whole(self, digest: bytes, size: int) -> None:
        """Read an object back to check that it is complete. Use this if the bucket has forgotten its upload id.

        Raises Refused `vault.unavailable` if the object is missing or damaged, or the bucket is unavailable.
        """
        try:
            for _ in self._pieces(digest, size, None):
                pass
        except Refused as refusal:
            if refusal.code == "vault.unavailable":
                raise
            raise Refused("vault.unavailable", "the store lost the parts of an upload") from None

    def _write(self, writes: list[Write], added_count: int, added_bytes: int) -> None:
        totals = Totals(self._totals.envelopes + added_count, self._totals.bytes + added_bytes)
        self._index.write([*writes, totals_write(totals)], sync=True)
        self._totals = totals

    def _digest(self, envelope: bytes) -> bytes:
        hasher = self.hasher()
        hasher.update(envelope)
        return hasher.digest()

    def _row(self, digest: bytes) -> Row | None:
        raw = self._index.get(schema.ENVELOPE_SIZE + digest)
        return None if raw is None else row_in(raw)


class _Uploading:
    """An upload to the bucket, multipart if it is large. The object appears only if its digest matches.

    A rewrite replaces an indexed object, and never brings back a deleted one.
    """

    def __init__(
        self, vault: S3Vault, bucket: Bucket, in_use: ObjectLocks, digest: bytes, *, is_rewrite: bool = False
    ) -> None:
        self._is_rewrite = is_rewrite
        self._vault = vault
        self._bucket = bucket
        self._in_use = in_use
        self._digest = digest
        self._hasher = vault.hasher()
        self._buffer = bytearray()
        self._putting = ExitStack()
        self._upload_id: str | None = None
        self._etags: list[str] = []
        self._size = 0

    @property
    def size(self) -> int:
        return self._size

    def write(self, piece: bytes) -> None:
        self._size += len(piece)
        if self._size > STREAM_BYTES_MAX:
            raise Refused("vault.oversized", f"the envelope has more than {STREAM_BYTES_MAX} bytes")
        self._hasher.update(piece)
        self._buffer += piece
        while len(self._buffer) > PART_BYTES:
            self._send(bytes(memoryview(self._buffer)[:PART_BYTES]))
            del self._buffer[:PART_BYTES]

    def finish(self) -> int:
        if self._hasher.digest() != self._digest:
            raise Refused(
                "vault.damaged", f"the bytes given for {self._digest.hex()[:16]} do not match that digest"
            )
        name = name_of(self._digest)
        if self._upload_id is None:
            self._putting.enter_context(self._in_use.putting([self._digest]))
            self._vault.announce([self._digest])
            self._bucket.put({name: self._vault.chunks.encrypt(name, bytes(self._buffer))})
        else:
            self._send(bytes(self._buffer))
            self._vault.announce([self._digest])
            if not self._bucket.complete(name, self._upload_id, self._etags):
                self._vault.require_whole(self._digest, self._size)
        self._vault.adopt({self._digest: self._size}, self._upload_id, is_rewrite=self._is_rewrite)
        self._upload_id = None
        return self._size

    def _send(self, part: bytes) -> None:
        name = name_of(self._digest)
        if self._upload_id is None:
            self._putting.enter_context(self._in_use.putting([self._digest]))
            self._upload_id = self._bucket.begin(name)
            self._vault.announce([self._digest + self._upload_id.encode()])
        elif self._vault.erased(self._digest):
            raise Refused("vault.deleted")
        part = self._vault.chunks.encrypt(name, part, len(self._etags) * PART_BYTES)
        self._etags.append(self._bucket.part(name, self._upload_id, len(self._etags) + 1, part))

    def __enter__(self) -> _Uploading:
        return self

    def __exit__(self, *_: object) -> None:
        with self._putting:
            if self._upload_id is not None:
                with suppress(Refused):  # `scrub` retries the abort.
                    self._vault.abort(self._digest, self._upload_id)


def name_of(digest: bytes) -> str:
    """Return the object name of an envelope."""
    return FOLDER + digest.hex()


def digest_in(name: str) -> bytes | None:
    """Return the envelope digest in an object name, or None if it is not one of this vault's names."""
    try:
        digest = bytes.fromhex(name.removeprefix(FOLDER))
    except ValueError:
        return None
    return digest if name_of(digest) == name else None
