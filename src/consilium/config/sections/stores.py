"""The sections that say where a node stores and backs up its data."""

from __future__ import annotations

import re
from typing import Annotated, Literal

from msgspec import Meta

from consilium.config.sections.values import (
    HTTP_URL,
    Section,
    Text,
)


class StorageSection(Section, frozen=True):
    """Data retention and storage caches."""

    keep_blocks: Annotated[int, Meta(ge=0, description="How many recent blocks to keep. 0 keeps all.")] = 0
    snapshot_every_s: Annotated[
        int,
        Meta(
            ge=0,
            le=86_400,
            description="How often, in block time, to save a snapshot for joining nodes. 0: never.",
        ),
    ] = 600
    unanchored_grace_s: Annotated[
        int,
        Meta(
            ge=60,
            description="How long, in block time, an encrypted record is kept without an anchor on the chain. "
            "Keep it longer than your longest import. A value below 660 counts as 660.",
        ),
    ] = 86_400
    write_buffer_bytes: Annotated[
        int,
        Meta(
            ge=64 * 1024,
            le=2**30,
            description="LevelDB's write buffer, of which a node uses 75 to 100%. A larger buffer means less "
            "compaction; two may be in memory.",
        ),
    ] = 256 * 1024 * 1024
    cache_bytes: Annotated[int, Meta(ge=64 * 1024, le=2**34, description="LevelDB's block cache.")] = (
        32 * 1024 * 1024
    )
    trie_cache_bytes: Annotated[
        int,
        Meta(
            ge=1024 * 1024,
            le=2**40,
            description="The cache for state trie nodes. Other nodes of the trie are read from disk.",
        ),
    ] = 512 * 1024 * 1024


class DatabaseSection(Section, frozen=True):
    """The database that holds the institution's off-chain state."""

    url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A PostgreSQL database, as a libpq connection string such as postgresql://USER@HOST/NAME. "
            "Empty: SQLite in the folder `database`.",
        ),
    ] = ""
    password_file: Annotated[
        str, Meta(max_length=1_024, description="The file with the database user's password; mode 0600.")
    ] = ""
    erase_on_withdrawal: Annotated[
        bool, Meta(description="Whether withdrawing a retention rule also erases the data that it has kept.")
    ] = False


class BackupSection(Section, frozen=True):
    """Where `consilium backup` stores the institution's backups and journal. `consilium backup init` sets it up."""

    target: Annotated[
        str,
        Meta(max_length=1_024, description="A folder, or a bucket as s3://BUCKET/PREFIX. Empty: no backups."),
    ] = ""
    external: Annotated[
        bool,
        Meta(description="Whether other tools back up the node. If so, an empty target causes no warning."),
    ] = False
    key_file: Annotated[
        Text, Meta(description="The keys that encrypt and sign backups, but cannot decrypt them; mode 0600.")
    ] = "backup.key"
    keep_days: Annotated[
        int,
        Meta(
            ge=0, le=36_500, description="How long a backup is kept. The newest verified one is always kept."
        ),
    ] = 35
    endpoint: Annotated[
        str, Meta(max_length=1_024, description="The object store's URL. Empty: Amazon S3.")
    ] = ""
    region: Annotated[str, Meta(max_length=64, description="The bucket's region.")] = "us-east-1"
    addressing: Annotated[
        Literal["path", "virtual"],
        Meta(description="Whether URLs have the bucket's name in the path or in the host name."),
    ] = "path"
    ca_file: Annotated[
        str,
        Meta(max_length=1_024, description="A PEM file of the object store's CAs. Empty: the public CAs."),
    ] = ""
    access_key_id: Annotated[str, Meta(max_length=255, description="The access key id for the bucket.")] = ""
    secret_file: Annotated[Text, Meta(description="The file with the secret access key; mode 0600.")] = (
        "backup.secret"
    )

    def __post_init__(self) -> None:
        if self.endpoint and not HTTP_URL.fullmatch(self.endpoint):
            raise ValueError('Expected a URL as endpoint, such as "https://s3.hospital.example:9000"')
        if "://" in self.target and not re.fullmatch(r"s3://[^/\s]+(/\S*)?", self.target):
            raise ValueError('Expected a folder or a bucket as target, such as "s3://backups/st-anna"')


class S3Section(Section, frozen=True):
    """An S3-compatible bucket that stores encrypted records instead of the local disk. Disable its versioning."""

    bucket: Annotated[
        str, Meta(max_length=255, description="The bucket's name. Empty: records are stored on disk.")
    ] = ""
    endpoint: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The object store's URL. Empty: Amazon S3.",
        ),
    ] = ""
    region: Annotated[
        str,
        Meta(
            max_length=64,
            description="The bucket's region. Self-hosted stores often use a custom name.",
        ),
    ] = "us-east-1"
    addressing: Annotated[
        Literal["path", "virtual"],
        Meta(description="Whether URLs have the bucket's name in the path or in the host name."),
    ] = "path"
    ca_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A PEM file of CA certificates for the object store, such as the hospital's own CA. Empty: "
            "the public CAs.",
        ),
    ] = ""
    prefix: Annotated[
        str,
        Meta(
            max_length=255,
            description='The prefix of all object names, such as "clinic/". Each node needs its own.',
        ),
    ] = ""
    access_key_id: Annotated[str, Meta(max_length=255, description="This node's access key id.")] = ""
    secret_file: Annotated[Text, Meta(description="The file with the secret access key; mode 0600.")] = (
        "s3.secret"
    )

    def __post_init__(self) -> None:
        if self.endpoint and not HTTP_URL.fullmatch(self.endpoint):
            raise ValueError('Expected a URL as endpoint, such as "https://s3.hospital.example:9000"')
