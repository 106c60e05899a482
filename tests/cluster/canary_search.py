"""Search institutions' files for canaries, either as the files are or with every key that the institutions hold."""

import sqlite3
import zlib
from collections import defaultdict
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache, lru_cache
from itertools import islice, product
from pathlib import Path

import msgspec
import psycopg

from consilium.cli.demo.canaries import CANARY_PREFIX, files_below, forms_of
from consilium.client.crypto import boxes, records, texts
from consilium.client.crypto.envelope import envelope_digest
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.database.keys import GENERATION_VERSION, HEADER_BYTES, INSTITUTION_KEY_ID, PATIENT_KEYS
from consilium.ledger.errors import Refused
from consilium.node.backup.keys import HYBRID_MAGIC, load_recovery_key
from consilium.node.backup.repository import MAGIC
from consilium.node.services.private_data.service import in_vault
from consilium.storage import schema
from consilium.storage.vault.s3 import digest_in
from tests.cluster.erasure_needles import windows_of
from tests.support.stored_remnants import plaintext_of, remnants, storage_secrets

SQLITE_MAGIC = b"SQLite format 3\0"
BACKUP_HEADER_BYTES = len(MAGIC) + 1 + 64
COMPRESSED_MAGICS = (b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda", b"\x1f\x8b\x08")
REMNANT_BYTES = 4_096
"""How much is decrypted of a ciphertext in a database file, where its length is unknown."""
BOXED_SECRET_BYTES = (16, 32)
"""The sizes of the secrets in the sealed boxes with which private data begins."""
BOXES_MAX = 4
FORM_BYTES_MAX = 128
"""The length of the longest encoding of a word."""
ENCRYPTED_RECORD = "encrypted record"
"""The canary for the ciphertext of her records, which a store's files could keep after it has deleted the rows."""
VAULT_PREFIX = in_vault(b"")[1]
TABLES, BUCKET = "tables", "bucket"
"""The imaginary subfolders of a node's folder for its database's tables and for its vault's objects."""
POSTGRESQL_TABLES = (
    "SELECT schemaname, tablename FROM pg_tables WHERE schemaname IN ('public', 'consilium_keys')"
)


class Canaries:
    """Named values that must not leak. `found_in` returns the names of those that some bytes contain."""

    def __init__(self):
        self.words, self.secrets = {}, {}

    def word(self, name):
        """Return the unique word with this name."""
        word = self.words.setdefault(name, f"{CANARY_PREFIX}{len(self.words):02}{name.replace(' ', '')}")
        assert max(map(len, forms_of(word).values())) <= FORM_BYTES_MAX
        return word

    def secret(self, name, *forms):
        """Add a value that the product has chosen, such as a key, in the forms in which it could be stored."""
        self.secrets.setdefault(name, set()).update(forms)

    def names(self):
        return self.words.keys() | self.secrets.keys()

    def found_in(self, raw):
        found = {name for name, forms in self.secrets.items() if any(form in raw for form in forms)}
        if excerpts := _around_stems(raw):
            words = self.words.items()
            found |= {name for name, word in words if any(form in excerpts for form in _forms(word))}
        return found


@dataclass(frozen=True)
class Institution:
    """A node's folder, its backup target and the recovery key of that target.

    An institution may have a PostgreSQL database at `url`, and keep its vault and its backups in `buckets`.
    """

    name: str
    folder: Path
    backups: Path
    recovery_key: Path
    url: str = ""
    buckets: tuple = ()

    def has(self, path):
        return path.is_relative_to(self.folder) or path.is_relative_to(self.backups)

    def files(self):
        """Yield the name and content of each file and object, and the values of each table as one more file.

        The tables are read too, because a database's files split long values across pages. A PostgreSQL server's
        own files are left out, because an erasure does not reach them.
        """
        for path in files_below([self.folder, self.backups]):
            with suppress(FileNotFoundError):  # A running store replaces its files.
                yield path, (raw := path.read_bytes())
                if raw.startswith(SQLITE_MAGIC):
                    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
                        yield from self._tables(
                            database, "SELECT 'main', name FROM sqlite_master WHERE type = 'table'"
                        )
        if self.url:
            with psycopg.connect(self.url, autocommit=True) as database:
                yield from self._tables(database, POSTGRESQL_TABLES)
        for folder, bucket in zip((self.folder / BUCKET, self.backups), self.buckets, strict=False):
            for name, raw in bucket.objects():
                yield folder / name, raw

    def _tables(self, database, listing):
        for schema_name, table in database.execute(listing).fetchall():
            rows = database.execute(f'SELECT * FROM "{schema_name}"."{table}"').fetchall()
            values = [
                value if isinstance(value, bytes) else str(value).encode() for row in rows for value in row
            ]
            if values:
                yield self.folder / TABLES / table, msgspec.msgpack.encode(values)


def readable(institutions, canaries):
    """Return the files in which each canary can be read without a key."""
    found = defaultdict(set)
    for institution in institutions:
        for path, raw in institution.files():
            for name in set().union(*map(canaries.found_in, (raw, *_decompressed(raw)))):
                found[name].add(path)
    return dict(found)


class Recovery:
    """Decrypts whatever the institutions' wallets, key stores and recovery keys open, and whatever that reveals.

    The backups supply the rows of the LevelDB stores, which a running node has locked. Take one before each search.

    Args:
        contexts: The encryption context of each record, by the digest of its envelope.
    """

    def __init__(self, institutions, canaries, contexts):
        self._institutions, self._canaries, self._contexts = institutions, canaries, contexts
        self._wallets = {one.name: open_wallet(node_config(one.folder)) for one in institutions}
        self._wrapped_keys = {}
        self._storage_secrets = storage_secrets(self._wallets.values())

    def recoverable(self, below=None):
        """Return the files from which each canary can be recovered. All institutions' wallets are tried on each.

        Args:
            below: The folder to which the search is limited.
        """
        found = defaultdict(set)
        for institution in self._institutions:
            self._revealed, self._keys = {}, self._database_keys(institution)
            self._recovery = load_recovery_key(institution.recovery_key)
            for path, raw in institution.files():
                if below is not None and not path.is_relative_to(below):
                    continue
                if raw.startswith(MAGIC):
                    plaintexts = self._reveal(raw[BACKUP_HEADER_BYTES:])
                elif path.parent == institution.folder / TABLES:
                    plaintexts = self._reveal(raw)
                elif path.is_relative_to(institution.folder / BUCKET):
                    digest = digest_in(str(path.relative_to(institution.folder / BUCKET)))
                    plaintexts = self._with_contents(
                        self._vault_contents(digest, plaintext_of(raw, self._storage_secrets))
                    )
                else:
                    plaintexts = self._with_contents([*_decompressed(raw), *self._remnants(raw)])
                plaintexts = {
                    *plaintexts,
                    *remnants(raw, self._storage_secrets, is_log=path.suffix == ".log"),
                }
                for name in self._canaries.found_in(b"\n".join([raw, *plaintexts])):
                    found[name].add(path)
        return dict(found)

    def _database_keys(self, institution):
        """Return the database's keys by id. A key that has left the key store becomes a canary."""
        with open_database(node_config(institution.folder), self._wallets[institution.name]) as database:
            with database.keys.backend.connection() as connection:
                wrapped = {row.id: row.wrapped for row in connection.execute(PATIENT_KEYS.select())}
            for key_id, was in self._wrapped_keys.get(institution.name, {}).items():
                if key_id not in wrapped:
                    self._canaries.secret(f"destroyed key at {institution.name}", was)
            self._wrapped_keys[institution.name] = wrapped
            keys = {key_id: database.keys.by_id(key_id) for key_id in (INSTITUTION_KEY_ID, *wrapped)}
            return {key_id: key for key_id, key in keys.items() if key is not None}

    def _remnants(self, raw):
        """Decrypt the database's ciphertexts wherever they lie in a file, which includes deleted rows."""
        for key_id, key in self._keys.items():
            for at in _offsets(raw, bytes((GENERATION_VERSION,)) + key_id):
                locked = raw[at + HEADER_BYTES + 1 : at + REMNANT_BYTES]
                if locked.count(0, 0, boxes.CIPHER_NONCE_BYTES) < 6:  # A nonce is random, and padding is not.
                    with suppress(Refused, IndexError):  # A remnant may have lost its generation.
                        secret = key.wallet_keys.combine(key.secret, raw[at + HEADER_BYTES])
                        yield _without_authentication(secret, locked)

    def _with_contents(self, plaintexts):
        """Return the plaintexts and everything that they reveal."""
        plaintexts = set(plaintexts)
        return plaintexts.union(*map(self._reveal, plaintexts))

    def _reveal(self, raw):
        """Return everything that can be decrypted or decompressed from the bytes, at any depth.

        The fields of a MessagePack value are left out, because a search of the whole value covers them.
        """
        if raw not in self._revealed:
            try:
                value = msgspec.msgpack.decode(raw)
            except msgspec.DecodeError, UnicodeDecodeError, TypeError:
                plaintexts = self._with_contents(self._open(raw))
            else:
                plaintexts = set().union(*map(self._reveal, _leaves(value)))
                for digest, stored in _vault_rows(value, self._storage_secrets):
                    plaintexts.add(stored)
                    plaintexts |= self._with_contents(self._vault_contents(digest, stored))
            self._revealed[raw] = plaintexts
        return self._revealed[raw]

    def _open(self, raw):
        if raw.startswith(COMPRESSED_MAGICS):
            yield from _decompressed(raw)
        if (key := self._keys.get(raw[1:HEADER_BYTES])) is not None:
            with suppress(Refused):
                yield key.decrypt(raw)
        elif raw.startswith(HYBRID_MAGIC):
            yield self._recovery.decrypt(raw)
        elif len(raw) > boxes.BOX_OVERHEAD_BYTES:
            secrets = [self._recovery.secret, *(one.encryption_secret for one in self._wallets.values())]
            yield from islice(filter(None, (_unboxed(secret, raw) for secret in secrets)), 1)

    def _vault_contents(self, digest, stored):
        """Open a record as its author, or private data as any institution for which it has a sealed box."""
        for wallet in self._wallets.values():
            if (context := self._contexts.get(digest)) is None:
                yield from _private_data(wallet.encryption_secret, stored.removeprefix(VAULT_PREFIX))
            elif context.author == wallet.identity:
                yield records.open_as_author(stored, context, wallet.point_secret).payload
                self._canaries.secret(ENCRYPTED_RECORD, windows_of(stored)[-1])


@cache
def _forms(word):
    return frozenset(forms_of(word).values())


def _around_stems(raw):
    """Return the parts of the bytes that can hold a word. Each form of a word contains a form of the stem."""
    starts = {max(0, at - FORM_BYTES_MAX) for form in _forms(CANARY_PREFIX) for at in _offsets(raw, form)}
    return b"\n".join({raw[start : start + 2 * FORM_BYTES_MAX] for start in starts})


def _private_data(secret, stored):
    """Yield the secrets in the sealed boxes with which private data begins, and the text if one of them is its key."""
    for size, first in product(BOXED_SECRET_BYTES, (0, 1)):  # A byte that counts the boxes may precede them.
        step = size + boxes.BOX_OVERHEAD_BYTES
        starts = range(first, (BOXES_MAX + 1) * step, step)
        for boxed in filter(None, (_unboxed(secret, stored[at : at + step]) for at in starts)):
            yield boxed
            for at in starts if size == boxes.CIPHER_KEY_BYTES else ():
                if stored[at : at + 1] == bytes((texts.VERSION,)):
                    yield from _decompressed(_without_authentication(boxed, stored[at + 1 :]))


def _unboxed(secret, sealed):
    """Open a sealed box, or return None. A box begins with an X25519 public key, whose highest bit is always 0."""
    return _try_box(secret, sealed) if sealed[31:32] < b"\x80" else None


@lru_cache(maxsize=500_000)
def _try_box(secret, sealed):
    with suppress(Refused):
        return boxes.open_sealed(_box_key(secret), sealed)
    return None


_box_key = lru_cache(boxes.box_key_of)


def _without_authentication(key, locked):
    """Decrypt a nonce and a ciphertext that may be cut or overlong. A stream cipher's encryption is its own inverse."""
    size = boxes.CIPHER_NONCE_BYTES
    return boxes.encrypt(key, locked[:size].ljust(size), locked[size:], b"")


def _leaves(value):
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if isinstance(value, list | tuple):
        for one in value:
            yield from _leaves(one)
    elif isinstance(value, bytes):
        yield value


def _vault_rows(value, secrets):
    for row in value if isinstance(value, list) else ():
        match row:
            case [bytes(name), bytes(stored)] if len(name) == 33 and name.startswith(schema.ENVELOPE):
                yield name[1:], plaintext_of(stored, secrets)
            case [bytes(name), bytes(stored)] if name == schema.piece_key(name[1:9], 0):
                # A small envelope that arrived in bulk is a stream of one chunk.
                envelope = plaintext_of(stored, secrets)
                yield envelope_digest(envelope), envelope


def _offsets(raw, needle):
    at = raw.find(needle)
    while at >= 0:
        yield at
        at = raw.find(needle, at + 1)


def _decompressed(raw):
    """Yield the content of each zlib or gzip stream, wherever it begins."""
    for magic in COMPRESSED_MAGICS:
        for at in _offsets(raw, magic):
            with suppress(zlib.error):
                if plain := zlib.decompressobj(zlib.MAX_WBITS | 32).decompress(memoryview(raw)[at:]):
                    yield plain
