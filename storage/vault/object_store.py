"""A blocking interface to an S3-compatible bucket.

Implementations differ, so important results are verified. Objects are deleted individually, because bulk deletion
reports failures inside a successful response and needs a checksum type that stores disagree on. Permanent deletions
are confirmed by listing the object and its versions. A request whose response was lost may have succeeded.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.storage.vault.object_client import BucketAddress as BucketAddress, ObjectClient, Request

PART_BYTES: Final = 8 * 1024 * 1024
"""The part size of a multipart upload. S3 requires at least 5 MiB and allows at most 10,000 parts."""
COMPLETE_TIMEOUT_S: Final = 300.0
"""The timeout for completing a multipart upload. Some stores copy all parts before they respond."""
TOGETHER_MAX: Final = 8
"""The number of concurrent uploads or deletions per call."""
PURGE_ROUNDS_MAX: Final = 3
PARTIAL_CONTENT: Final = 206
UNSUPPORTED: Final = frozenset({"NotImplemented", "MethodNotAllowed", "501", "405"})
ABSENT: Final = frozenset({"404", "NoSuchKey", "NotFound", "NoSuchVersion"})
NO_UPLOAD: Final = frozenset({"404", "NoSuchUpload", "NoSuchKey", "NotFound"})
BEYOND: Final = frozenset({"416", "InvalidRange"})


class Bucket:
    """An S3 bucket. Calls block, and raise Refused `vault.unavailable`."""

    def __init__(self, address: BucketAddress) -> None:
        """Create the client without contacting the store. Raises Refused `vault.no_client`, `vault.unavailable`."""
        self._address = address
        self._client = ObjectClient(address)

    @property
    def problem(self) -> str:
        """The reason why the last request failed, or an empty string."""
        return self._client.problem

    def put(self, objects: Mapping[str, bytes]) -> None:
        """Durably store objects by name. After a failure, some may have been stored."""
        sums = {name: _md5(body) for name, body in objects.items()}

        async def put(name: str) -> None:
            body = objects[name]
            await self._told(
                "ETag",
                lambda s3: s3.put_object(**self._named(name), Body=body, ContentMD5=sums[name]),
                len(body),
            )

        for refusal in self._together(put, list(objects)).values():
            raise refusal

    def get(self, name: str, first: int, length: int) -> bytes | None:
        """Return up to `length` bytes from offset `first`, or None if the object is missing or ends before that
        offset.
        """

        async def read(s3: Any) -> bytes:
            found = await s3.get_object(**self._named(name), Range=f"bytes={first}-{first + length - 1}")
            async with found["Body"] as body:
                if first and found["ResponseMetadata"]["HTTPStatusCode"] != PARTIAL_CONTENT:
                    raise Refused("vault.unavailable", "the store answers a range with the whole object")
                raw = bytearray()
                while len(raw) < length and (more := await body.read(length - len(raw))):
                    raw += more
            return bytes(raw)

        return self._client.wait(self._client.find(read, ABSENT | BEYOND, moved_bytes=length))

    def size(self, name: str) -> int | None:
        """Return an object's size in bytes, or None if it is missing."""
        head = self._client.wait(self._client.find(lambda s3: s3.head_object(**self._named(name)), ABSENT))
        return None if head is None else head.get("ContentLength")

    def read(self, name: str, piece_bytes: int) -> Iterator[bytes] | None:
        """Return an iterator over an object's chunks, or None if it is missing.

        Every chunk except the last has exactly `piece_bytes` bytes.
        """
        first = self.get(name, 0, piece_bytes)
        return None if first is None else self._pieces(name, first, piece_bytes)

    def _pieces(self, name: str, piece: bytes, piece_bytes: int) -> Iterator[bytes]:
        at = 0
        while piece:
            yield piece
            if len(piece) < piece_bytes:
                return
            at += piece_bytes
            piece = self.get(name, at, piece_bytes) or b""

    # --- multipart uploads --------------------------------------------------------------------------------------------

    def begin(self, name: str) -> str:
        """Start a multipart upload and return its id. The object does not exist until `complete` is called."""
        begun = self._told("UploadId", lambda s3: s3.create_multipart_upload(**self._named(name)))
        return self._client.wait(begun)

    def part(self, name: str, upload: str, number: int, body: bytes) -> str:
        """Upload a part, numbered from 1, and return its ETag."""
        named = {**self._named(name), "UploadId": upload, "PartNumber": number, "ContentMD5": _md5(body)}
        return self._client.wait(self._told("ETag", lambda s3: s3.upload_part(**named, Body=body), len(body)))

    def complete(self, name: str, upload: str, tags: Sequence[str]) -> bool:
        """Complete a multipart upload.

        Return False if the result is uncertain: the upload is unknown, perhaps because an earlier response was
        lost, or the response has no ETag.
        """
        parts = [{"PartNumber": number, "ETag": tag} for number, tag in enumerate(tags, 1)]
        named = {**self._named(name), "UploadId": upload, "MultipartUpload": {"Parts": parts}}
        done = self._client.find(
            lambda s3: s3.complete_multipart_upload(**named), NO_UPLOAD, timeout_s=COMPLETE_TIMEOUT_S
        )
        return "ETag" in (self._client.wait(done) or {})

    def abort(self, name: str, upload: str) -> None:
        """Abort a multipart upload and discard its parts."""
        self._client.wait(self._abort(name, upload))

    # ---- deleting

    def delete(self, names: Sequence[str]) -> dict[str, Refused]:
        """Delete objects, ignoring missing ones, and return the errors by name.

        A versioned bucket keeps old versions.
        """
        return self._together(self._delete, names)

    def purge(self, names: Sequence[str]) -> dict[str, Refused]:
        """Delete objects with all versions, delete markers and unfinished uploads, and verify that they are gone.

        Return the errors by name.
        """
        return self._together(self._purge, names)

    async def _purge(self, name: str) -> None:
        await self._delete(name)
        async for _ in Retry(attempts=PURGE_ROUNDS_MAX).schedule():
            # Anything listed now, including version "null", was only hidden by the plain deletion.
            versions, uploads = await self._versions(name), await self._uploads(name)
            for version in versions:
                await self._delete_version(name, version)
            for upload in uploads:
                await self._abort(name, upload)
            if not versions and not uploads:
                if not await self._exists(name):
                    return
                await self._delete(name)
        raise Refused("vault.unavailable", f"{name} is still there after the store said that it deleted it")

    async def _delete(self, name: str, **version: str) -> None:
        await self._client.find(lambda s3: s3.delete_object(**self._named(name), **version), ABSENT)

    async def _delete_version(self, name: str, version: str) -> None:
        try:
            await self._delete(name, VersionId=version)
        except Refused as refusal:
            detail = f"a version of {name} cannot be deleted; is there an object lock? {refusal.detail}"
            raise Refused("vault.unavailable", detail) from None

    async def _abort(self, name: str, upload: str) -> None:
        named = {**self._named(name), "UploadId": upload}
        await self._client.find(lambda s3: s3.abort_multipart_upload(**named), NO_UPLOAD)

    async def _exists(self, name: str) -> bool:
        head = await self._client.find(lambda s3: s3.head_object(**self._named(name)), ABSENT)
        return head is not None

    # ---- listing

    def names(self, below: str = "") -> Iterator[str]:
        """Yield the object names that start with the prefix `below`."""
        pages = self._pages("list_objects_v2", below, {"ContinuationToken": "NextContinuationToken"})

        async def following() -> dict[str, Any] | None:
            return await anext(pages, None)

        while (page := self._client.wait(following())) is not None:
            yield from (one["Key"].removeprefix(self._address.prefix) for one in page.get("Contents", []))

    async def _versions(self, name: str) -> list[str]:
        """Return the ids of an object's versions and delete markers."""
        markers = {"KeyMarker": "NextKeyMarker", "VersionIdMarker": "NextVersionIdMarker"}
        found: list[dict[str, str]] = []
        listed = False
        async for page in self._pages("list_object_versions", name, markers, none_for=UNSUPPORTED):
            listed = True
            found += [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
        if not listed and await self._keeps_versions():
            raise Refused("vault.unavailable", "the bucket keeps versions, and the store does not list them")
        return [one["VersionId"] for one in found if one["Key"] == self._key(name)]

    async def _keeps_versions(self) -> bool:
        bucket = self._address.bucket
        kept = await self._client.find(lambda s3: s3.get_bucket_versioning(Bucket=bucket), UNSUPPORTED)
        return bool(kept and kept.get("Status"))

    async def _uploads(self, name: str) -> list[str]:
        """Return the ids of all unfinished uploads of an object, from any client."""
        markers = {"KeyMarker": "NextKeyMarker", "UploadIdMarker": "NextUploadIdMarker"}
        found: list[dict[str, str]] = []
        async for page in self._pages("list_multipart_uploads", name, markers, none_for=UNSUPPORTED):
            found += page.get("Uploads", [])
        return [one["UploadId"] for one in found if one["Key"] == self._key(name)]

    async def _pages(
        self, operation: str, below: str, markers: Mapping[str, str], none_for: frozenset[str] = frozenset()
    ) -> AsyncIterator[dict[str, Any]]:
        """Yield all pages of a listing, some of which may be empty.

        `markers` maps request parameters to the response fields that continue the listing.
        """
        given = {"Bucket": self._address.bucket, "Prefix": self._key(below)}
        at: dict[str, str] = {}

        async def request(s3: Any) -> dict[str, Any]:
            answer: dict[str, Any] = await getattr(s3, operation)(**given, **at)
            if answer.keys() <= {"ResponseMetadata"}:
                raise Refused("vault.unavailable", "the listing response has no content; is there a proxy?")
            return answer

        while True:
            page = await self._client.find(request, none_for)
            if page is None:
                return
            yield page
            if not page.get("IsTruncated"):
                return
            following = {parameter: page[name] for parameter, name in markers.items() if page.get(name)}
            if not following or following == at:
                raise Refused(
                    "vault.unavailable", "the store's listing is truncated but has no continuation marker"
                )
            at = following

    # --- internals ----------------------------------------------------------------------------------------------------

    def interrupt(self) -> None:
        """Cancel pending calls and reject new ones, without blocking."""
        self._client.interrupt()

    def close(self) -> None:
        """Cancel all calls and close the client. This is idempotent."""
        self._client.close()

    def _together(self, work: Callable[[str], Awaitable[None]], names: Sequence[str]) -> dict[str, Refused]:
        """Run `work` on the objects concurrently, and return the errors by name."""
        failed: dict[str, Refused] = {}
        free = asyncio.Semaphore(TOGETHER_MAX)

        async def one(name: str) -> None:
            async with free:
                try:
                    await work(name)
                except Refused as refusal:
                    failed[name] = refusal

        async def every() -> None:
            await asyncio.gather(*map(one, names))

        if names:
            self._client.wait(every())
        return failed

    async def _told(self, name: str, request: Request[dict[str, Any]], moved_bytes: int = 0) -> str:
        """Return a field that every store includes on success. A proxy's maintenance page would succeed without it."""

        async def ask(s3: Any) -> str:
            answer = await request(s3)
            if not answer.get(name):
                raise Refused(
                    "vault.unavailable", f"the store reported a success without {name}; is there a proxy?"
                )
            return str(answer[name])

        return await self._client.ask(ask, moved_bytes=moved_bytes)

    def _key(self, name: str) -> str:
        return self._address.prefix + name

    def _named(self, name: str) -> dict[str, str]:
        return {"Bucket": self._address.bucket, "Key": self._key(name)}


def _md5(body: bytes) -> str:
    """Return the Content-MD5 value. Some stores require it, and unlike newer checksums, all support it."""
    return base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
