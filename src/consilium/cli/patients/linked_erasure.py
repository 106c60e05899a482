"""Carry a patient's erasure to a linked account, and name the linked accounts that it does not reach."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consilium.appkit.cli.output import Report
from consilium.client.linking.accounts import as_patient
from consilium.client.linking.person import describe_unreached
from consilium.client.operations.charts import charts, erasure, patient_data
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.erasure.erasure_types import ErasureBasis
from consilium.ledger.errors import Refused


async def linked_accounts(session: Session, other_wallet: Wallet | None, report: Report) -> list[bytes]:
    """Return the signer's linked and merged accounts.

    Raises Refused `links.unknown` if `other_wallet` belongs to none of them.
    """
    other_wallets = [] if other_wallet is None else [other_wallet]
    person = await charts.person_of(session, *other_wallets)
    for wallet in (session.wallet, *other_wallets):
        if wallet.identity in person.unreached:
            report.note(f"the linked accounts of {wallet.identity.hex()} could not all be looked up")
    merges = await patient_data.merged_accounts_of(session)
    for institution in merges.errors:
        report.note(
            f"institution {institution.hex()} did not say whether it has merged this account with another"
        )
    merged_accounts = [bytes.fromhex(merged.account) for items in merges.items.values() for merged in items]
    accounts = list(dict.fromkeys([*person.accounts[1:], *merged_accounts]))
    if other_wallet is not None and other_wallet.identity not in accounts:
        raise Refused(
            "links.unknown",
            f"accounts {session.identity.hex()} and {other_wallet.identity.hex()} are not linked",
        )
    return accounts


async def carry_over(
    session: Session,
    accounts: Sequence[bytes],
    other_wallet: Wallet | None,
    basis: ErasureBasis,
    report: Report,
) -> list[dict[str, Any]]:
    """Erase the linked account whose wallet is given, and return the outcome for each linked account.

    The first erasure is already committed, so a failure here is reported as a note and never raised.
    """
    results = []
    for account in accounts:
        erasure_id, outcome, reason = None, "not-reached", "order its erasure with its own wallet"
        if other_wallet is not None and other_wallet.identity == account:
            try:
                verdict, _ = await erasure.request(
                    as_patient(session, other_wallet), basis, finds_links=False
                )
                erasure_id, outcome = verdict.erasure.hex(), str(verdict.outcome)
            except Refused as refusal:
                reason = refusal.words
        report.note(
            describe_unreached(account, f"keeps its records: {reason}")
            if erasure_id is None
            else f"The erasure {erasure_id} of the linked account {account.hex()} has the outcome {outcome}."
        )
        results.append({"account": account.hex(), "erasure": erasure_id, "outcome": outcome})
    return results
