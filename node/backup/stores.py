"""Back up and restore the chain, the vault and the key shares. An item is a list of rows.

Envelopes and the contents of blocks never change, so a backup reads only the new ones. It compares all other rows.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import cache, partial
from pathlib import Path
from typing import Final, TypeAlias

from consilium.node.backup.owners import Owners
from consilium.node.backup.packs import PackReader, PackWriter
from consilium.node.backup.repository import Section
from consilium.node.stores import disk
from consilium.storage import pruning, schema
from consilium.storage.kv import KeyValueReader
from consilium.storage.leveldb import LevelKV
from consilium.storage.shares import SHARE_KEY_BYTES
from consilium.storage.vault.port import Totals
from consilium.storage.vault.rows import row_in, totals_write

FOLDERS: Final = {
    Section.CHAIN: disk.CHAIN_FOLDER,
    Section.VAULT: disk.VAULT_FOLDER,
    Section.SHARES: disk.SHARES_FOLDER,
}
_BLOCK_CONTENTS: Final = (schema.BATCH, schema.LEAVES, schema.EVENT)

Rows: TypeAlias = list[tuple[bytes, bytes]]


def save_chain(writer: PackWriter, chain: KeyValueReader, height: int) -> None:
    """Add a snapshot of the chain, whose tip is at `height`."""
    writer.begin(Section.CHAIN)
    first_height = min(height, max(pruning.lowest_kept(chain), pruning.base_of(chain) + 1))
    store_format = chain.get(schema.FORMAT) or b""
    # The next block commits to a block's contents and results, so it identifies their version.
    for key, next_block in chain.iterate(
        schema.BLOCK, start=schema.at_height(schema.BLOCK, first_height + 1)
    ):
        block_height = schema.height_in(key) - 1
        if block_height < height and not writer.keep(
            schema.at_height(b"\x00", block_height), store_format + next_block
        ):
            writer.add(
                [
                    row
                    for key_prefix in _BLOCK_CONTENTS
                    for row in chain.iterate(schema.at_height(key_prefix, block_height))
                ]
            )
    for key_prefix in _BLOCK_CONTENTS:
        _save_rows(
            writer,
            itertools.takewhile(
                lambda row: schema.height_in(row[0]) < first_height, chain.iterate(key_prefix)
            ),
        )
        _save_rows(writer, chain.iterate(key_prefix, start=schema.at_height(key_prefix, height)))
    _save_rows(writer, _rows_except(chain, _BLOCK_CONTENTS))


def save_vault(writer: PackWriter, vault: KeyValueReader, owners: Owners) -> None:
    """Add a snapshot of the vault, without the chunks of unfinished uploads."""
    writer.begin(Section.VAULT)
    for row_key, metadata in vault.iterate(schema.ENVELOPE_SIZE):
        digest = row_key[1:]
        get_owner_key = cache(partial(owners.of_envelope, digest))
        if not writer.keep(row_key, metadata) and (key := get_owner_key()) is not None:
            writer.add([(row_key, metadata), *vault.iterate(schema.ENVELOPE + digest)], key)
        for piece_key in row_in(metadata).piece_keys():
            if not writer.keep(piece_key, digest) and (key := get_owner_key()) is not None:
                writer.add(list(vault.iterate(piece_key)), key, is_chunk=True)
    _save_rows(writer, _rows_except(vault, (schema.ENVELOPE_SIZE, schema.ENVELOPE, schema.PIECE)))


def save_shares(writer: PackWriter, shares: KeyValueReader, owners: Owners) -> None:
    """Add a snapshot of the share store."""
    writer.begin(Section.SHARES)
    for row_key, share in itertools.chain(shares.iterate(schema.SHARE), shares.iterate(schema.STAGED_SHARE)):
        if (
            not writer.keep(row_key, share)
            and (key := owners.of_share(schema.SHARE + row_key[1:SHARE_KEY_BYTES])) is not None
        ):
            writer.add([(row_key, share)], key)
    for row_key, handed_key in shares.iterate(schema.HANDED_KEY):
        if (
            handed_key
            and not writer.keep(row_key, handed_key)
            and (key := owners.of_envelope(row_key[1:])) is not None
        ):
            writer.add([(row_key, handed_key)], key)
    _save_rows(writer, _rows_except(shares, (schema.SHARE, schema.STAGED_SHARE, schema.HANDED_KEY)))


def restore_store(reader: PackReader, section: Section, staging_folder: Path) -> None:
    """Write a section's rows to a new store below `staging_folder`."""
    envelope_count = total_bytes = 0
    with closing(LevelKV(staging_folder / FOLDERS[section], create=True)) as store:
        for items in reader.read(section, Rows):
            rows = [row for item in items for row in item]
            store.write(rows, sync=False)
            if section == Section.VAULT:
                sizes = [row_in(value).size for key, value in rows if key.startswith(schema.ENVELOPE_SIZE)]
                envelope_count, total_bytes = envelope_count + len(sizes), total_bytes + sum(sizes)
        # The stored totals also count the envelopes that have been erased since.
        store.write(
            [totals_write(Totals(envelope_count, total_bytes))] if section == Section.VAULT else [], sync=True
        )


def _save_rows(writer: PackWriter, rows: Iterable[tuple[bytes, bytes]]) -> None:
    for row in rows:
        if not writer.keep(*row):
            writer.add([row])


def _rows_except(
    store: KeyValueReader, excluded_prefixes: tuple[bytes, ...]
) -> Iterator[tuple[bytes, bytes]]:
    for first_byte in range(256):
        if (key_prefix := bytes((first_byte,))) not in excluded_prefixes:
            yield from store.iterate(key_prefix)
