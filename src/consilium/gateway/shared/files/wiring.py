"""Assemble the gateway's store and reader of content, which routes find in their application."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from aiohttp import web

from consilium.client.operations.records.records import class_map_from
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.database import Database, wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.files.storing import ContentStore
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

CONTENT_STORE: Final = web.AppKey("content store", ContentStore)
CONTENT_READER: Final = web.AppKey("content reader", ContentReader)


def content_store(session: Session, database: Database, folder: Path) -> ContentStore:
    """Return a store that spools uploads in `folder`, and takes category maps from the managed wallets."""

    def managed_wallet(patient: bytes) -> Wallet | None:
        wallets = ManagedWallets(database)
        if not wallets.has_account(patient):
            return None
        wallets_folder = (database.config and wallet_folder.folder_of(database.config)) or folder
        accounts = ManagedAccounts(wallets, wallets_folder, only_account=patient, reads_folder=True)
        return accounts.patient(PatientKey(patient.hex()))

    async def class_map_of(patient: bytes) -> ClassMap | None:
        try:
            wallet = await asyncio.to_thread(managed_wallet, patient)
            return None if wallet is None else await class_map_from(session, wallet)
        except Refused as refusal:
            if not refusal.code.startswith(("wallet.", "records.class_map")):
                raise
            return None  # Sensitive content is then filed under all sensitive categories.

    return ContentStore(session, folder, class_map_of)
