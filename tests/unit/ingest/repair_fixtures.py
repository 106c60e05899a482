"""Helpers for the tests that repair a chart or reclassify its letters."""

import asyncio
import base64
from contextlib import asynccontextmanager
from unittest.mock import patch

from consilium.client.rpc.durability import ANCHORED, RecordDurability
from consilium.contracts.records import records
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.intake import ExternalAccount, Intake
from consilium.ingest.matching import catching_up
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue.accounts import Accounts
from consilium.ledger.errors import Refused
from tests.unit.ingest.correction_cases import facts


async def send(sources, route, *messages):
    for message in messages:
        await getattr(sources, route)(message)
        await sources.drain()


async def current_facts(sources):
    current_lines = [line for line in await sources.lines() if line.later is None]
    return facts([(await read_own_record(sources.session, line.record)).resource for line in current_lines])


async def repair(sources, *, apply=True):
    session, database, account = sources.session, sources.database, sources.account()
    accounts = Accounts(wallet_folder.folder_of(database.config), ManagedWallets(database), sources.journal)
    intake = Intake(
        session.rpc, session.genesis, session.wallet, accounts.wallet_source(account), sources.journal
    )
    plan = await intake.repair(account, sources.senders, apply=apply)
    await sources.drain()
    return plan


def letter(name, text, content_type="text/plain", **elements):
    attachment = {"contentType": content_type, "data": base64.b64encode(text.encode()).decode()}
    return {
        "resourceType": "DocumentReference",
        "id": name,
        "status": "current",
        "subject": {"reference": "Patient/p100"},
        "content": [{"attachment": attachment}],
        **elements,
    }


def confidentiality(code):
    return {
        "security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": code}]
    }


async def general_letters(sources):
    return {
        resource["id"]
        for line, resource in await sources.chart("DocumentReference")
        if await sources.is_general(line)
    }


async def reclassify(sources, step, *, has_keys=True):
    session, database, account = sources.session, sources.database, sources.account()
    accounts = Accounts(wallet_folder.folder_of(database.config), ManagedWallets(database), sources.journal)
    wallets = accounts.wallet_source(account) if has_keys else ExternalAccount(account)
    intake = Intake(session.rpc, session.genesis, session.wallet, wallets, sources.journal)
    return await intake.reclassify_letters(account, step)


@asynccontextmanager
async def without(sources, record_ids, *, is_lost=False, code="vault.unknown"):
    """Remove some envelopes from the node. Yield an event that is set once somebody has asked who has them."""
    session, has_asked = sources.session, asyncio.Event()
    digests = {record.envelope for record in await session.states(records.RECORDS, record_ids)}
    get_envelope = session.rpc.get_envelope

    async def remaining_envelope(digest):
        if digest in digests:
            raise Refused(code)
        return await get_envelope(digest)

    async def durability_of(rpc, missing_ids):
        has_asked.set()
        return [RecordDurability(record_id, ANCHORED, 0, 2, is_lost) for record_id in missing_ids]

    with (
        patch.object(session.rpc, "get_envelope", remaining_envelope),
        patch.object(catching_up, "durability_of", durability_of),
    ):
        yield has_asked
