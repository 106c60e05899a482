"""Link two accounts of the same patient, so that readers of one chart learn of the other and denials apply to both.

    await linking.link(hospital, ada, ada_elsewhere)

`client.linking.document` describes who signs what. Nothing here matches patients automatically; the signers assert
the link. The chain does not connect the accounts, because each gets an ordinary record in a separate transaction.
`unlinking` reverses a link.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import accounts, document
from consilium.client.linking.accounts import as_patient as as_patient, links_of as links_of
from consilium.client.linking.document import Link, LinkedAccount as LinkedAccount, VerifiedLink
from consilium.client.linking.person import Person as Person, accounts_of as accounts_of
from consilium.client.operations.charts import linked_denials
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.charts.linked_denials import KeptUp
from consilium.client.operations.records import records as recording, writing
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class LocalAccount:
    """An account whose wallet is available locally.

    `kept` means that the session's institution manages it for the patient.
    """

    wallet: Wallet
    kept: bool = False


Held = LocalAccount  # Earlier releases use this name.


async def link(
    session: Session, one: Wallet, other: Wallet, reason: str = "", *, vaults: Sequence[RpcClient] = ()
) -> Link:
    """Link two accounts for a patient who has both wallets. Calling it again resumes after an interruption.

    Args:
        session: The session of the institution that records the link.
        one: One account's wallet.
        other: The other account's wallet.
        reason: Free text for the link document.
        vaults: Additional nodes that store the records.

    Returns:
        The signed link document.

    Raises:
        Refused: `links.one_account`, `links.linked_already`, and as `import_records`.
    """
    local_accounts = [LocalAccount(one), LocalAccount(other)]
    signed_link = await sign(
        session, await propose(session, one.identity, other.identity, reason), local_accounts
    )
    await enter(session, signed_link, local_accounts, vaults=vaults)
    return signed_link


async def propose(session: Session, one: bytes, other: bytes, reason: str = "") -> Link:
    """Create an unsigned link between two patient accounts.

    Args:
        one: The first account's id.
        other: The second account's id.
        reason: The reason to record in the link.

    Returns:
        The link, for `sign`.

    Raises:
        Refused: `identity.unknown`, `records.not_a_patient`, `links.one_account`.
    """
    for account in (one, other):
        if (await session.identity_of(account)).kind != identity.PATIENT:
            raise Refused("records.not_a_patient", account.hex())
    return document.create_link(session.chain_id, (one, other), await session.tip_ms(), reason)


async def sign(session: Session, drawn: Link, held: Sequence[LocalAccount]) -> Link:
    """Sign a link with the available wallets and return it.

    The session's institution also attests if it manages one of the wallets, or if no wallet is given.

    Args:
        drawn: The link from `propose`, which may be partly signed.
        held: The wallets of the accounts that are available here.

    Returns:
        The link with the new signatures, for `enter`.

    Raises:
        Refused: `links.not_managed` if the institution does not manage a `kept` account, `links.linked_already`,
            `links.bad_document`.
    """
    for local_account in held:
        if local_account.kept:
            await _require_managed(session, local_account.wallet.identity)
        record_id = await accounts.record_for(
            session, local_account.wallet, drawn.other(local_account.wallet.identity)
        )
        wallet_manager = session.identity if local_account.kept else None
        drawn = document.signed_by_account(drawn, local_account.wallet, record_id, wallet_manager)
    await _require_new(session, held)
    if not held or any(local_account.kept for local_account in held):
        drawn = document.vouched_for(drawn, session)
    await _require_signed(session, drawn)
    return drawn


async def enter(
    session: Session, drawn: Link, held: Sequence[LocalAccount], *, vaults: Sequence[RpcClient] = ()
) -> list[KeptUp]:
    """Record a fully signed link in the available accounts and copy denials to them.

    Each account gets its own transaction. The link takes effect once both accounts have it.

    Args:
        drawn: The fully signed link.
        held: The wallets of the accounts that are available here.
        vaults: Other custodians' nodes, as in `records.import_records`.

    Returns:
        The result of copying denials, for each account.

    Raises:
        Refused: `links.incomplete`, `links.bad_document`, and as `import_records`.
    """
    if drawn.lacks is not None:
        raise Refused("links.incomplete", f"the link still needs {drawn.lacks}")
    await _require_signed(session, drawn)
    wallets = {local_account.wallet.identity: local_account.wallet for local_account in held}
    for account, wallet in wallets.items():
        record_id, other_account = drawn.record_in(account), drawn.other(account)
        if await session.state(records.RECORDS, record_id) is not None:
            continue
        payload = Payload(drawn.to_json(), document.HEADER, (GENERAL,), record_id)
        bundle_id = accounts.bundle_of(wallet, record_id, other_account)
        await writing.invite(as_patient(session, wallet), session.identity)
        import_result = await recording.import_records(
            session, account, [payload], vaults=vaults, bundle=bundle_id
        )
        await session.rpc.wait(import_result.transactions[-1], certified=True)
    results = []
    for account, wallet in wallets.items():
        other_account = drawn.other(account)
        links = (
            replace(linked, other_end=drawn.end_in(other_account))
            for linked in await accounts.links_of(session, wallet)
            if linked.account == other_account
        )
        results.append(
            await linked_denials.keep_up(
                as_patient(session, wallet),
                other_account,
                wallets.get(other_account),
                linked=next(links, None),
            )
        )
    return results


async def found(session: Session, opened: Iterable[Opened]) -> list[VerifiedLink]:
    """Return the verified link documents among decrypted records, one per linked account.

    Args:
        opened: The decrypted records.

    Returns:
        The verified links. Other records are skipped.
    """
    links_by_account = {}
    for record in opened:
        verified_link = await document.verified_link_in(
            session, record.record, record.header.fields, record.payload
        )
        if verified_link is not None:
            links_by_account[verified_link.other] = verified_link
    return list(links_by_account.values())


# --- internal ---------------------------------------------------------------------------------------------------------


async def _require_signed(session: Session, link_document: Link) -> None:
    now_ms = await session.tip_ms()
    await CertifiedState(session.rpc).judge(
        lambda state: document.require_signed(state, link_document, session.chain_id, now_ms)
    )


async def _require_managed(session: Session, account: bytes) -> None:
    """Check that the session's institution manages the account. After the patient claims it, no institution does."""
    account_entry = await CertifiedState(session.rpc).judge(
        lambda state: representation.account_of(state, account)
    )
    if account_entry.manager != session.identity:
        raise Refused("links.not_managed", account.hex())


async def _require_new(session: Session, local_accounts: Sequence[LocalAccount]) -> None:
    """Reject accounts already linked through a third, because they would copy each other's denials endlessly."""
    neighbours = [
        {linked_account.account for linked_account in await links_of(session, local_account.wallet)}
        for local_account in local_accounts
    ]
    if len(neighbours) == 2 and neighbours[0] & neighbours[1]:
        common_account = min(neighbours[0] & neighbours[1])
        raise Refused(
            "links.linked_already",
            f"the two accounts are already linked through account {common_account.hex()}",
        )
