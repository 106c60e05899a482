"""The key layout and format versions of all stores. No other module builds keys.

A key starts with one byte for its kind. Numbers are big-endian, so keys sort numerically. Per-height keys start
with the height, so a block's rows are adjacent and old ones can be deleted without a search. `+` means
concatenation.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.ledger.merkle import NodePosition
from consilium.ledger.trie_nodes import NodeRef
from consilium.storage.kv import KeyValueReader

STORE_FORMAT: Final = 3
"""The chain store's format version. Increase it for any change that an older program would misread."""

PROOF_HEIGHTS: Final = 512
"""The number of heights below the tip whose state can be read and proved. Older history is deleted."""
BRANCH_HEIGHTS_MAX: Final = 64
"""The maximum number of heights between a trie branch's change and its write."""

# ---- the chain's store
FORMAT: Final = b"F"  # -> STORE_FORMAT:u32
MIGRATING: Final = b"m"  # -> source format:u32 + next height:u64; present only during a migration
TIP: Final = b"T"  # -> storage.chain.Tip: the last committed height and its roots
LOWEST: Final = (
    b"P"  # -> height:u64: the lowest unpruned height; absent if nothing is pruned (storage.pruning)
)
BASE: Final = b"g"  # -> height:u64 of the store's base snapshot; absent if the store started at genesis
EVENTS_FETCHED: Final = b"&"  # -> height:u64 up to which peers have supplied the events that precede BASE
BLOCK: Final = b"b"  # height:u64 -> ledger.block.Block
BATCH: Final = b"B"  # height:u64 + place in the block:u16 -> ledger.batch.Batch, as it was signed
BATCH_PLACE: Final = b"d"  # batch digest:32 -> height:u64 + place:u16
HEIGHT_OF: Final = b"h"  # block hash:32 -> height:u64
CERTIFICATE: Final = b"c"  # height:u64 -> ledger.block.CommitCertificate (none for genesis)
LEAVES: Final = (
    b"r"  # height:u64 -> [ledger.execution.ReceiptLeaf as bytes]: the receipts of the block's execution
)
TRANSACTION: Final = b"t"  # transaction id:32 -> height:u64 + index of its receipt leaf:u32
SEEN: Final = b"i"  # height:u64 -> block time, ms:u64 + ids:32 each
SET_CHANGE: Final = b"a"  # height:u64 -> nothing: the header at this height announces a new validator set
VALIDATORS: Final = b"v"  # hash of a validator set:32 -> [ledger.validators.Validator]
STATE: Final = b"s"  # key hash:32 -> length of the key:u8 + key + value: state after the tip
ROOT: Final = b"R"  # height:u64 -> root hash:32 + whether it is a branch:u8, or empty if the state is empty
BRANCH: Final = (
    b"k"  # depth:u8 + packed nibbles -> branch of the trie (ledger.trie_nodes), as of its last write
)
BUCKET: Final = b"q"  # depth:u8 + packed nibbles -> a bucket that the first release cached; deleted unread
MOVES: Final = b"o"  # height:u64 -> {node key: move (ledger.trie_nodes)}: how this height changed the trie
UNDO: Final = b"u"  # height:u64 -> {key hash: value before this height, or nil}, by ascending key hash
HISTORY: Final = b"H"  # level:u8 + number:u64 -> hash of a perfect subtree over the headers (ledger.merkle)
EVENT: Final = (
    b"e"  # height:u64 + index of the first:u32 -> [ledger.execution.Event as bytes], EVENTS_PER_ROW of them
)
SUBJECT: Final = b"l"  # subject:16 + height:u64 -> indexes of its events there, u32 each (local index)
KIND: Final = b"w"  # length:u8 + kind + has one subject:u8 + height:u64 -> indexes of its events, u32 each
KINDS_INDEXED: Final = b"z"  # -> height:u64: the lowest height that KIND lacks (storage.kind_index)

# --- snapshot staging (storage.staging); deleted once the store is complete -------------------------------------------
SYNC_FORMAT: Final = b"f"  # -> STORE_FORMAT:u32 of the program that started the download
SYNC_PART: Final = b"y"  # nibbles of a prefix, a byte each -> hash:32 + whether it is a branch:u8 + keys:u64
SYNC_RUNS: Final = b"Y"  # -> [[lowest height, highest]] of the downloaded ranges of blocks

CHAIN_KINDS: Final = {
    "blocks": (BLOCK, HEIGHT_OF),
    "batches": (BATCH, BATCH_PLACE),
    "certificates": (CERTIFICATE,),
    "receipts": (LEAVES, TRANSACTION, SEEN),
    "state": (STATE, ROOT, UNDO),
    "trie": (BRANCH, BUCKET, MOVES),
    "history": (HISTORY, VALIDATORS, SET_CHANGE),
    "events": (EVENT, SUBJECT, KIND),
}
"""The key prefixes of the chain store, grouped by the categories in disk usage reports."""

# --- keys of formats 1 and 2 (node.stores.migration) ------------------------------------------------------------------
OLD_NODE: Final = b"n"  # version:u64 + depth:u8 + packed nibbles -> node of the trie
OLD_STALE: Final = b"x"  # height:u64 -> [node keys] that this height replaced

# ---- the vault's store
PLAIN_FORMAT: Final = 1
ENCRYPTED_FORMAT: Final = 2  # A vault or share store of this format may have encrypted values.
VAULT_FORMAT: Final = 2
STORAGE_KEY: Final = b"$"  # key id:8 -> nothing: this key encrypts values here; the share store has it too
ENCRYPTED_UNTIL: Final = b"%"  # kind:1 -> the progress of encrypting old values (storage.vault.encrypted)
ENVELOPE: Final = b"V"  # digest of the envelope:32 -> envelope
ENVELOPE_SIZE: Final = (
    b"Z"  # digest:32 -> length:u64 + time stored, ms:u64 + stream id:8 if it is stored in chunks
)
PIECE: Final = b"W"  # stream id:8 + number:u32 -> a chunk of a streamed envelope
RECEIVING: Final = b"U"  # stream id:8 -> nothing, or digest:32 + came_ms:u64: an unfinished upload
ANCHORED: Final = b"N"  # digest of an envelope:32 -> id of the record that anchors it on the chain:16
ANCHORED_IN: Final = (
    b"G"  # compartment:16 + when, ms:u64 + record:16 -> nothing: what a snapshot's state anchored
)
ANCHORS_SEEN: Final = b"C"  # -> height:u64 + index:u32: the last indexed event
TOMBSTONE: Final = b"X"  # digest of an erased envelope:32 -> nothing: it cannot be stored again
DELETED: Final = b"D"  # prefix of deleted keys -> nothing: their bytes may still be in the store's files
ERASURE_OWED: Final = b"A"  # erasure:16 -> nothing: this institution has not attested to it yet
ERASURE_UNFINISHED: Final = b"+"  # erasure:16 -> the parts that it may have left (node.custody.completion)
ERASURE_WITHHELD: Final = b"-"  # erasure:16 -> nothing: custodians withhold the records of this follow-up
ERASURES_SCANNED: Final = (
    b"="  # -> key hash:32 up to which earlier erasures were checked for parts, or "done"
)
VAULT_TOTALS: Final = b"S"  # -> envelopes:u64 + their bytes:u64
LETTER: Final = b"E"  # private data digest:32 -> vault digest:32 + depositor:16 + bytes:u32 + state key
LETTER_AS: Final = b"I"  # vault digest of private data:32 -> nothing
LETTER_TRIES: Final = b"Q"  # private data digest:32 -> hashes of wrong passcodes, 16 bytes each
LETTERS_OF: Final = b"O"  # institution:16 -> private data items:u64 + their bytes:u64


# ---- a custodian's store of shares
SHARES_FORMAT: Final = 2
SHARE: Final = b"K"  # compartment:16 + epoch:u64 -> key share, encrypted for the institution
STAGED_SHARE: Final = b"p"  # compartment:16 + epoch:u64 + sender:16 + expiry:u64 + hash:8 -> staged share
HANDED_KEY: Final = (
    b"j"  # digest:32 -> key of an envelope's header or of conditions, encrypted for the institution
)
RELEASED: Final = (
    b"J"  # transaction:32 + operation:u16 + verdict:u16 -> what was released on it (storage.releases)
)
OWN_READING: Final = b"L"  # sequence:u64 -> client.readings.LoggedReading
OWN_READING_OF: Final = b"M"  # patient:16 + number:u64 -> sequence:u64 of the log entry about this patient


def at_height(key_prefix: bytes, height: int) -> bytes:
    """Return the database key for a height, under the key prefix `key_prefix`."""
    return key_prefix + height.to_bytes(8, "big")


def height_in(key: bytes) -> int:
    """Return the height in a key from `at_height`, `batch_key` or `event_key`."""
    return int.from_bytes(key[1:9], "big")


def batch_key(height: int, index: int) -> bytes:
    """Return the database key of the batch at index `index` in a block."""
    return BATCH + height.to_bytes(8, "big") + index.to_bytes(2, "big")


def event_key(height: int, index: int) -> bytes:
    """Return the database key of the row of a block's events that starts at `index`."""
    return EVENT + height.to_bytes(8, "big") + index.to_bytes(4, "big")


def subject_key(subject: bytes, height: int) -> bytes:
    """Return the database key of the index entry for a 16-byte subject's events at a height."""
    return SUBJECT + subject + height.to_bytes(8, "big")


def kind_prefix(kind: str, has_single_subject: bool) -> bytes:
    """Return the prefix of the index entries for a kind of event, which a height follows."""
    name = kind.encode(errors="replace")[:255]
    return KIND + bytes((len(name),)) + name + bytes((has_single_subject,))


def piece_key(stream_id: bytes, chunk_number: int) -> bytes:
    """Return the database key of one chunk of a streamed envelope."""
    return PIECE + stream_id + chunk_number.to_bytes(4, "big")


def share_key(compartment_id: bytes, epoch: int) -> bytes:
    """Return the database key of the key share for one epoch of a compartment."""
    return SHARE + compartment_id + epoch.to_bytes(8, "big")


def release_key(transaction_id: bytes, operation_index: int, verdict_index: int) -> bytes:
    """Return the database key of the release record for one verdict of an access decision."""
    return RELEASED + transaction_id + operation_index.to_bytes(2, "big") + verdict_index.to_bytes(2, "big")


def history_key(position: NodePosition) -> bytes:
    """Return the database key of a perfect subtree in the Merkle tree of block headers."""
    return HISTORY + position.level.to_bytes(1, "big") + position.number.to_bytes(8, "big")


def format_bytes(format_version: int) -> bytes:
    """Encode a format version as the value of the FORMAT key."""
    return format_version.to_bytes(4, "big")


class PartRow(NamedTuple):
    """A downloaded subtree of the state and its number of keys."""

    subtree: NodeRef
    keys: int


def part_row(row: PartRow) -> bytes:
    """Encode a downloaded subtree as the value of a SYNC_PART key."""
    return root_row(row.subtree) + row.keys.to_bytes(8, "big")


def part_of(raw: bytes) -> PartRow:
    """Decode the output of `part_row`."""
    return PartRow(NodeRef(raw[:32], bool(raw[32])), int.from_bytes(raw[33:41], "big"))


def root_row(root: NodeRef | None) -> bytes:
    """Encode the trie's root as the value of a ROOT key."""
    return b"" if root is None else root.hash + bytes((root.branch,))


def root_of(row: bytes) -> NodeRef | None:
    """Decode the output of `root_row`."""
    return NodeRef(row[:32], bool(row[32])) if row else None


def state_row(key: bytes, value: bytes) -> bytes:
    """Encode a state entry as the value of a STATE key."""
    return bytes((len(key),)) + key + value


def state_of(row: bytes) -> tuple[bytes, bytes]:
    """Decode the output of `state_row` into a key and a value."""
    return row[1 : 1 + row[0]], row[1 + row[0] :]


def check_custody_format(store: KeyValueReader, supported_format: int) -> None:
    """Check a vault's or share store's format like `check_format`, but accept one that awaits encryption."""
    if supported_format != ENCRYPTED_FORMAT or store.get(FORMAT) != format_bytes(PLAIN_FORMAT):
        check_format(store, supported_format)


def check_format(store: KeyValueReader, supported_format: int, key: bytes = FORMAT) -> None:
    """Check that the store's format version equals `supported_format`, the version that this program supports.

    Raises:
        Refused: `store.newer_format` if the version is higher, `store.older_format` if it is lower or a migration
            was interrupted, or `store.corrupt` if it is missing or malformed.
    """
    raw = store.get(key)
    if raw is None or len(raw) != 4:
        raise Refused("store.corrupt", "the store's format version is missing or malformed")
    stored_format = int.from_bytes(raw, "big")
    if stored_format > supported_format:
        raise Refused(
            "store.newer_format",
            f"the store has format {stored_format}; this program knows {supported_format}",
        )
    if key == FORMAT and store.get(MIGRATING) is not None:
        raise Refused("store.older_format", "the store's migration was interrupted")
    if stored_format < supported_format:
        raise Refused(
            "store.older_format",
            f"the store has format {stored_format}; this program reads {supported_format}",
        )


def reading_key(sequence: int) -> bytes:
    """Return the key of a local read log entry."""
    return OWN_READING + sequence.to_bytes(8, "big")


def reading_of_key(patient: bytes, number: int) -> bytes:
    """Return the index key of a patient's local read log entry."""
    return OWN_READING_OF + patient + number.to_bytes(8, "big")
