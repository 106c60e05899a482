"""Open a remote member's stores, and convert a node's stores into such ones. All functions block."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import islice
from typing import Final

import msgspec

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.contracts.custody import resharing
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.decided_set import VALIDATORS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records, tombstones
from consilium.database import Database, watched_patients
from consilium.ledger.errors import Refused
from consilium.node.stores import disk
from consilium.node.stores.backup import tip_of
from consilium.node.stores.encryption import SHARES, with_encryption
from consilium.node.stores.promises import promise_owner
from consilium.runtime import files
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.kv import KeyValue
from consilium.storage.leveldb import LevelKV

STAGING_FOLDER: Final = "remote.staging"
STAGED_FOLDER: Final = "remote.staged"
"""The complete new stores. While this folder exists, the old ones are being deleted."""
OTHER_NODE_DATA: Final = ("emergency", "patients")
ROWS_AT_ONCE: Final = 500


def open_stores(config: Config, stack: ExitStack) -> disk.Stores:
    """Open a remote member's stores. Raises Refused `store.*` or `config.invalid_value`."""
    for setting, is_set in (
        ("[database] erase_on_withdrawal", config.database.erase_on_withdrawal),
        ("[gateway] mllp_port", bool(config.gateway.mllp_port)),
        ("[follow] url", bool(config.follow.url)),
    ):
        if is_set:
            raise Refused("config.invalid_value", f"remove {setting}, which needs a copy of the ledger")
    stores = _open(config, stack)
    if tip_of(stores.chain).height > 0 or _has_other_chains(config):
        raise Refused(
            "config.invalid_value",
            f"{config.data_dir} holds a node's data, which erasures would no longer reach: "
            "convert the member with `consilium apply --prune`",
        )
    return stores


def log_store(stores: disk.Stores, wallet: Wallet) -> KeyValue:
    """Return the store of the log of disclosures. Raises Refused `vault.wrong_wallet`."""
    return with_encryption(stores.shares, wallet, SHARES)


def holds_ledger(config: Config) -> bool:
    """Return whether a stopped member's folder has blocks, or an unfinished conversion. Raises Refused `store.*`."""
    if files.exists(config.data_dir / STAGED_FOLDER) or _has_other_chains(config):
        return True
    with ExitStack() as stack:
        return tip_of(_open(config, stack).chain).height > 0


def obstacles(config: Config, member: bytes) -> list[str]:
    """Say what the network still needs a stopped node for, according to that node's own chain."""
    if files.exists(config.data_dir / STAGED_FOLDER):
        return []
    genesis = disk.read_genesis(config)
    with ExitStack() as stack:
        chain = ChainStore(_open(config, stack).chain, genesis.chain_id)
        validator_set = VALIDATORS.get(chain.state) or genesis.validator_set
        is_validator = any(validator.institution == member for validator in validator_set.validators)
        conditions = {
            "it is a validator": is_validator,
            "it still has the role custodian": identity.has_role(chain.state, member, identity.CUSTODIAN),
        }
        return sorted({*(text for text, applies in conditions.items() if applies), *_duties(chain, member)})


def convert(config: Config, wallet: Wallet, database: Database) -> None:
    """Replace a stopped node's stores with those of a remote member, or finish doing so. It keeps the log of reads."""
    data_dir = config.data_dir
    if not files.exists(data_dir / STAGED_FOLDER):
        _stage(config, wallet, database)
    for name in files.names_in(data_dir):
        if name.partition(".")[0] in (*disk.FOLDERS, *OTHER_NODE_DATA):
            shutil.rmtree(data_dir / name) if files.is_dir(data_dir / name) else (data_dir / name).unlink()
    (data_dir / STAGED_FOLDER).rename(data_dir / disk.RESTORED_FOLDER)
    files.sync_folder(data_dir)
    disk.install_restored(config)


def _open(config: Config, stack: ExitStack) -> disk.Stores:
    owner = promise_owner(disk.read_genesis(config).chain_id, files.load_node_public_key(config.key_path))
    return disk.open_stores(config, owner, stack)


def _has_other_chains(config: Config) -> bool:
    """Return whether the data folder has a chain that a snapshot or a repair has set aside."""
    return any(files.is_dir(path) for path in config.data_dir.glob(f"{disk.CHAIN_FOLDER}.*"))


def _duties(chain: ChainStore, member: bytes) -> Iterator[str]:
    state = chain.state
    for _, key, value in chain.state_rows():
        prefix, entry_id = key[:1], key[1 : 1 + ID_BYTES]
        if member not in value:
            continue
        if prefix == keys.EPOCH:
            epoch = resharing.live_epoch(state, entry_id, int.from_bytes(key[1 + ID_BYTES :], "big"))
            if epoch is not None and member in epoch.custodians:
                yield "it is a custodian of patients' records"
        elif prefix == keys.RECORD:
            record = records.RECORDS.decode(value)
            if record.author == member and not records.is_erased(state, record):
                yield "it has written patients' records"
        elif prefix == keys.ACCOUNT:
            is_manager = representation.ACCOUNTS.decode(value).manager == member
            if is_manager and not tombstones.patient_erased(state, entry_id):
                yield "it manages patients' accounts"


def _stage(config: Config, wallet: Wallet, database: Database) -> None:
    staging_folder = config.data_dir / STAGING_FOLDER
    shutil.rmtree(staging_folder, ignore_errors=True)
    node_section = msgspec.structs.replace(config.node, data_dir=str(staging_folder))
    disk.init_stores(msgspec.structs.replace(config, node=node_section))
    with ExitStack() as stack:
        old_stores = _open(config, stack)
        _list_patients(ChainStore(old_stores.chain, disk.read_genesis(config).chain_id), database)
        old_log = log_store(old_stores, wallet)
        new_shares = stack.enter_context(closing(LevelKV(staging_folder / disk.SHARES_FOLDER)))
        new_log = with_encryption(new_shares, wallet, SHARES)
        for prefix in (schema.OWN_READING, schema.OWN_READING_OF):
            rows = iter(old_log.iterate(prefix))
            while page := list(islice(rows, ROWS_AT_ONCE)):
                new_log.write(page, sync=True)
    staging_folder.rename(config.data_dir / STAGED_FOLDER)
    files.sync_folder(config.data_dir)


def _list_patients(chain: ChainStore, database: Database) -> None:
    """List every patient for whom the database or a backup has a key, so that her erasure still reaches it."""
    patients = (
        key[1:]
        for _, key, value in chain.state_rows()
        if key[:1] == keys.IDENTITY and identity.IDENTITIES.decode(value).kind == identity.PATIENT
    )
    while page := list(islice(patients, ROWS_AT_ONCE)):
        patients_by_ref = {database.patient_ref(patient): patient for patient in page}
        known_refs = database.keys.of_patients(list(patients_by_ref))
        watched_patients.add(database, [patients_by_ref[patient_ref] for patient_ref in known_refs])
