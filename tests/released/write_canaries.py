"""Write one canary of each kind to a network of two nodes, and print the patient's id and the relayed calls.

`test_quantum_adversary.py` runs this program with release 0.4.0, and again with this one.
"""

import asyncio
import json
import sys
from datetime import date
from pathlib import Path

from consilium import sdk
from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.tests.duplicates_fixtures import HCPCS
from consilium.applications.claims.tests.resources import coded, raw
from consilium.applications.claims.tests.town import billed, covered, visit
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.applications.vaccination import client as vaccinations
from consilium.applications.vaccination.tests.clinic import ada
from consilium.client import Session, deposits
from consilium.client.rpc import RpcClient
from consilium.client.session import new_id
from consilium.client.wallet import Wallet
from consilium.config.addresses import own_token, rpc_url
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.ingest.importer import open_chart
from consilium.node.stores.disk import read_genesis


class RecordingClient(RpcClient):
    """Keeps the calls that its node relays."""

    relayed_calls = ()

    async def ask(self, method, params, *arguments, **options):
        response = await super().ask(method, params, *arguments, **options)
        if method == "institutions.ask":
            self.relayed_calls += ((params["sealed"].hex(), response.sealed.hex()),)
        return response


async def bill(clinic, payer, folders, patient, label, day):
    async with (
        ClaimsDatabase(folders[0] / "claims") as clinic_store,
        ClaimsDatabase(folders[1] / "claims") as payer_store,
    ):
        await clinic_store.require_owner(clinic.identity)
        await payer_store.require_owner(payer.identity)
        period = {"start": day, "end": f"{date.fromisoformat(day).year + 1}-12-31"}
        (coverage,) = fhir.read_covers(raw(covered(label, period=period)))
        card = await PayerService(payer, payer_store).cover(coverage, patient, None)
        billing = Billing(clinic, clinic_store)
        await billing.register_card(card.shown)
        service = visit(productOrService=coded("G0402", HCPCS), servicedDate=day)
        (claim,) = fhir.read_bills(raw(billed(label, service, cover=label, created=day)))
        await billing.submit(claim)


async def write(label, day, *folders):
    configs = [node_config(folder) for folder in folders]
    async with RecordingClient(rpc_url(configs[0]), own_token(configs[0])) as rpc:
        wallets = [*map(open_wallet, configs), Wallet.create(label, "patient")]
        clinic, payer, patient = (
            Session(rpc, read_genesis(configs[0]), wallet, certified=True) for wallet in wallets
        )
        async with RpcClient(rpc_url(configs[1])) as other_rpc:
            await open_chart(clinic, patient, lambda _: None, [rpc, other_rpc])
        header = sdk.records.HeaderFields("Binary", "", "text/plain")
        await sdk.records.import_records(
            clinic, patient.identity, [sdk.records.Payload(f"{label} record".encode(), header)]
        )
        await vaccinations.certify(clinic, ada(name=f"Ada {label}"))
        await bill(clinic, payer, folders, patient.identity, label, day)
        # The first node relays this note to the second, which stores it in its database.
        note = deposits.Deposit(
            patient.identity, "visit", new_id(), new_id(), f"{label} note", clinic.clock_ms + 3_600_000
        )
        assert await deposits.store(patient, payer.identity, note)
    return {"patient": patient.identity.hex(), "calls": rpc.relayed_calls}


if __name__ == "__main__":
    json.dump(asyncio.run(write(*sys.argv[1:3], *map(Path, sys.argv[3:]))), sys.stdout)
