"""Provide the managed wallets that sign an opt-out, and find the opt-out on the ledger."""

from consilium.client.operations.network.history import consents_of
from consilium.contracts.access.consent import DENY
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets, StoredWallet


def manage_wallets(hospital):
    """Give the hospital each patient's wallet, unless she is erased or has a new key. This blocks."""
    with open_database(hospital.cluster.nodes[0].config(), hospital.institution.wallet) as database:
        for state, patient in hospital.patients.items():
            if state not in ("recovered", "erased"):
                ManagedWallets(database).put(StoredWallet.of(patient.session.wallet, patient.id))


async def has_opted_out(hospital, patient):
    """Return whether the ledger has a denial of treatment that spares the patient's own requests, unlike a block."""
    return any(
        consent.effect == DENY and "TREAT" in consent.purposes and "PATRQT" not in consent.purposes
        for consent in await consents_of(hospital.institution.rpc, patient.identity)
    )
