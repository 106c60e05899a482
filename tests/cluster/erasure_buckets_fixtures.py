"""Fixtures and sample data that `test_erasure_buckets.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.s3 import name_of
from tests.cluster.erasure_needles import Needles
from tests.support.servers.object_server import make_bucket, object_server

BUCKET, KEY, SECRET = "envelopes", "key", "secret"


class Store:
    """The bucket of all nodes, looked at from outside: every version of every object."""

    def __init__(self, endpoint: str) -> None:
        self.bucket = Bucket(BucketAddress(endpoint, "us-east-1", BUCKET, "", KEY, SECRET))
        self._client: Any = self.bucket._client._s3
        enabled = {"Status": "Enabled"}
        self._call(self._client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration=enabled))

    def _call(self, work: Any) -> Any:
        return self.bucket._client.wait(work)

    def versions(self) -> list[tuple[str, str, bytes]]:
        """(name, version, bytes); a delete marker has none."""
        listed = self._call(self._client.list_object_versions(Bucket=BUCKET))
        found = [(one["Key"], one["VersionId"], b"") for one in listed.get("DeleteMarkers", [])]
        for one in listed.get("Versions", []):
            found.append((one["Key"], one["VersionId"], self._read(one["Key"], one["VersionId"])))
        return found

    def _read(self, name: str, version: str) -> bytes:
        async def read() -> bytes:
            got = await self._client.get_object(Bucket=BUCKET, Key=name, VersionId=version)
            async with got["Body"] as body:
                raw: bytes = await body.read()
            return raw

        return bytes(self._call(read()))

    def put(self, name: str, raw: bytes) -> None:
        self._call(self._client.put_object(Bucket=BUCKET, Key=name, Body=raw))

    def uploads(self) -> list[str]:
        listed = self._call(self._client.list_multipart_uploads(Bucket=BUCKET))
        return [one["Key"] for one in listed.get("Uploads", [])]

    def found(self, sought: Needles, folder: Path) -> set[str]:
        """What of it is in any version of any object. `folder` is for the copies that are looked through."""
        folder.mkdir()
        for number, (_, _, raw) in enumerate(self.versions()):
            (folder / str(number)).write_bytes(raw)
        return set(sought.found(folder))

    def names_of(self, digests: list[bytes]) -> list[str]:
        """Objects, hidden ones and delete markers that are there under these digests. Nothing is read: a node may be
        deleting it."""
        wanted = {name_of(digest) for digest in digests}
        listed = self._call(self._client.list_object_versions(Bucket=BUCKET))
        names = [one["Key"] for kind in ("DeleteMarkers", "Versions") for one in listed.get(kind, [])]
        return [name for name in names if name.split("/", 1)[1] in wanted]


@pytest.fixture
def endpoint() -> Iterator[str]:
    with object_server() as url:
        make_bucket(url, BUCKET)
        yield url
