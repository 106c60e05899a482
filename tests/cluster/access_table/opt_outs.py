"""The opt-out that an EHR sends, and the managed wallets that sign it."""

from consilium.client.operations.network.history import consents_of
from consilium.contracts.access.consent import DENY
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets, StoredWallet

TERMINOLOGY = "http://terminology.hl7.org/CodeSystem"
OPT_OUT = {
    "resourceType": "Consent",
    "status": "active",
    "scope": {"coding": [{"system": f"{TERMINOLOGY}/consentscope", "code": "patient-privacy"}]},
    "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
    "policyRule": {"coding": [{"system": f"{TERMINOLOGY}/v3-ActCode", "code": "OPTOUT"}]},
    "provision": {"type": "deny"},
}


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
