"""The PostgreSQL database and the buckets of the canary sweep's clinic, on servers that the tests start."""

from contextlib import closing

import pytest

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.storage.vault.object_store import Bucket, BucketAddress
from tests.cluster.erasure_buckets_fixtures import KEY, SECRET
from tests.support.servers.object_server import make_bucket, object_server

VAULT, BACKUPS = "vault", "backups"


class WatchedBucket:
    """A bucket without versioning, read from outside."""

    def __init__(self, endpoint, name):
        make_bucket(endpoint, name)
        self._bucket = Bucket(BucketAddress(endpoint, "us-east-1", name, "", KEY, SECRET))
        self._contents_by_version = {}

    def objects(self):
        """Return the name and content of each object. An object that has not changed is fetched only once."""
        return self._bucket._client.wait(
            self._read_objects(self._bucket._client._s3, self._bucket._address.bucket)
        )

    async def _read_objects(self, client, bucket):
        objects = []
        async for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
            for entry in page.get("Contents", []):
                if (version := (entry["Key"], entry["ETag"])) not in self._contents_by_version:
                    try:
                        response = await client.get_object(Bucket=bucket, Key=entry["Key"])
                    except client.exceptions.NoSuchKey:  # The node has just deleted it.
                        continue
                    async with response["Body"] as body:
                        self._contents_by_version[version] = await body.read()
                objects.append((entry["Key"], self._contents_by_version[version]))
        return objects

    def close(self):
        self._bucket.close()


class Hosting:
    """The clinic's database `url`, and its `buckets` for the vault and for the backups."""

    backup_target = f"s3://{BACKUPS}"

    def __init__(self, url, endpoint, buckets):
        self.url, self._endpoint, self.buckets = url, endpoint, buckets

    def prepare(self, cluster):
        """Configure the first node before it starts."""
        folder, settings = cluster.nodes[0].path, {"database.url": self.url, "s3.bucket": VAULT}
        for section in ("s3", "backup"):
            settings |= {f"{section}.endpoint": self._endpoint, f"{section}.access_key_id": KEY}
            (folder / f"{section}.secret").touch(mode=0o600)
            (folder / f"{section}.secret").write_text(SECRET)
        change_config(folder / CONFIG_FILE, settings)


@pytest.fixture
def hosting(postgresql):
    url = postgresql.new_database()
    with (
        object_server() as endpoint,
        closing(WatchedBucket(endpoint, VAULT)) as vault,
        closing(WatchedBucket(endpoint, BACKUPS)) as backups,
    ):
        yield Hosting(url, endpoint, (vault, backups))
    postgresql.drop_database(url)
