"""A bucket of an S3-compatible object store, for calls from threads.

Stores differ, and where it matters none is taken at its word. Objects are deleted one by one: a request for many is
answered with success and a list of failures, and needs a checksum of which some stores demand the old kind and refuse
the newer ones. What is to be gone for good is looked for afterwards, with its versions. An answer that got lost may
have been a success.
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
"""Of a multipart upload; S3 wants 5 MiB at least, and takes 10,000 parts at most."""
COMPLETE_TIMEOUT_S: Final = 300.0
"""Some stores copy all parts before they answer."""
TOGETHER_MAX: Final = 8
"""So many objects are put or deleted at a time, of one call."""
PURGE_ROUNDS_MAX: Final = 3
PARTIAL_CONTENT: Final = 206
UNSUPPORTED: Final = frozenset({"NotImplemented", "MethodNotAllowed", "501", "405"})
ABSENT: Final = frozenset({"404", "NoSuchKey", "NotFound", "NoSuchVersion"})
NO_UPLOAD: Final = frozenset({"404", "NoSuchUpload", "NoSuchKey", "NotFound"})
BEYOND: Final = frozenset({"416", "InvalidRange"})


class Bucket:
    """See the module. Calls block, and raise Refused `vault.unavailable`."""

    def __init__(self, address: BucketAddress) -> None:
        """Does not wait for the store. Raises Refused `vault.no_client`, `vault.unavailable`."""
        self._address = address
        self._client = ObjectClient(address)

    @property
    def problem(self) -> str:
        """Why the store did not do what it was last asked; empty where it did."""
        return self._client.problem

    def put(self, objects: Mapping[str, bytes]) -> None:
        """Keep objects by name, durably. Where that fails, some may be there."""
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
        """A range of an object; None where there is no such object, or it is not that long."""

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

    def read(self, name: str, piece_bytes: int) -> Iterator[bytes] | None:
        """An object's bytes in pieces of exactly `piece_bytes`, the last one shorter; None where there is none."""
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

    # ---- uploads in parts

    def begin(self, name: str) -> str:
        """Begin an upload; nothing is there until `complete`. Returns its id."""
        begun = self._told("UploadId", lambda s3: s3.create_multipart_upload(**self._named(name)))
        return self._client.wait(begun)

    def part(self, name: str, upload: str, number: int, body: bytes) -> str:
        """The part with this number, from 1. Returns its tag."""
        named = {**self._named(name), "UploadId": upload, "PartNumber": number, "ContentMD5": _md5(body)}
        return self._client.wait(self._told("ETag", lambda s3: s3.upload_part(**named, Body=body), len(body)))

    def complete(self, name: str, upload: str, tags: Sequence[str]) -> bool:
        """Make the parts an object, durably. False where that is not sure: the store does not know the upload, since it
        completed it and the answer was lost, perhaps; or the answer names no object."""
        parts = [{"PartNumber": number, "ETag": tag} for number, tag in enumerate(tags, 1)]
        named = {**self._named(name), "UploadId": upload, "MultipartUpload": {"Parts": parts}}
        done = self._client.find(
            lambda s3: s3.complete_multipart_upload(**named), NO_UPLOAD, timeout_s=COMPLETE_TIMEOUT_S
        )
        return "ETag" in (self._client.wait(done) or {})

    def abort(self, name: str, upload: str) -> None:
        """Forget an upload's parts."""
        self._client.wait(self._abort(name, upload))

    # ---- deleting

    def delete(self, names: Sequence[str]) -> dict[str, Refused]:
        """Delete objects, there or not; a bucket that keeps versions keeps them. Returns why, for those that it could
        not."""
        return self._together(self._delete, names)

    def purge(self, names: Sequence[str]) -> dict[str, Refused]:
        """Delete objects with every version and delete marker that the bucket keeps of them, and the parts of uploads
        that were not completed; then see that they are gone. Returns why, for those that are not."""
        return self._together(self._purge, names)

    async def _purge(self, name: str) -> None:
        await self._delete(name)
        async for _ in Retry(attempts=PURGE_ROUNDS_MAX).schedule():
            # After the plain deletion: what is listed now, one called "null" too, is what that only hid.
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
        """Names of the objects that begin with `below`."""
        pages = self._pages("list_objects_v2", below, {"ContinuationToken": "NextContinuationToken"})

        async def following() -> dict[str, Any] | None:
            return await anext(pages, None)

        while (page := self._client.wait(following())) is not None:
            yield from (one["Key"].removeprefix(self._address.prefix) for one in page.get("Contents", []))

    async def _versions(self, name: str) -> list[str]:
        """Ids of an object's versions and delete markers."""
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
        """Ids of uploads of an object that were not completed, whoever began them."""
        markers = {"KeyMarker": "NextKeyMarker", "UploadIdMarker": "NextUploadIdMarker"}
        found: list[dict[str, str]] = []
        async for page in self._pages("list_multipart_uploads", name, markers, none_for=UNSUPPORTED):
            found += page.get("Uploads", [])
        return [one["UploadId"] for one in found if one["Key"] == self._key(name)]

    async def _pages(
        self, operation: str, below: str, markers: Mapping[str, str], none_for: frozenset[str] = frozenset()
    ) -> AsyncIterator[dict[str, Any]]:
        """The pages of a list, to its end: a page may be empty, and others follow. `markers` says what of an answer is
        which parameter of the next request."""
        given = {"Bucket": self._address.bucket, "Prefix": self._key(below)}
        at: dict[str, str] = {}

        async def request(s3: Any) -> dict[str, Any]:
            answer: dict[str, Any] = await getattr(s3, operation)(**given, **at)
            if answer.keys() <= {"ResponseMetadata"}:
                raise Refused(
                    "vault.unavailable", "a list without a word, not even that it is empty; a proxy?"
                )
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
                raise Refused("vault.unavailable", "the store says that its list goes on, and not where")
            at = following

    # ---- inside

    def interrupt(self) -> None:
        """End the calls that wait, and refuse more. Does not wait itself."""
        self._client.interrupt()

    def close(self) -> None:
        """End all calls, also those that wait, and let go of the store. Closing twice is allowed."""
        self._client.close()

    def _together(self, work: Callable[[str], Awaitable[None]], names: Sequence[str]) -> dict[str, Refused]:
        """Do something with every object, several at a time. Returns why, for those with which it failed."""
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
        """What every store says of what it took. A proxy's page, of maintenance perhaps, is a success without it."""

        async def ask(s3: Any) -> str:
            answer = await request(s3)
            if not answer.get(name):
                raise Refused("vault.unavailable", f"a success without {name}: no store says so; a proxy?")
            return str(answer[name])

        return await self._client.ask(ask, moved_bytes=moved_bytes)

    def _key(self, name: str) -> str:
        return self._address.prefix + name

    def _named(self, name: str) -> dict[str, str]:
        return {"Bucket": self._address.bucket, "Key": self._key(name)}


def _md5(body: bytes) -> str:
    """As some stores demand it with every upload. All know it, other than newer checksums."""
    return base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
