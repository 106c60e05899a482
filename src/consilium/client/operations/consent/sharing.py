"""A patient's choice about sharing with the providers who treat her, and the members' default.

    await sharing.choose(session, patient, "refused")

These functions need protocol version 10. Each acts on one account. The providers' gateways carry a choice to the
patient's other accounts.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.identity.attestation import attested
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access.sharing import Choose, CopyChoice, ProposeSharing
from consilium.contracts.network.ballot import VoteCounted
from consilium.contracts.network.rules import SHARING_VERSION_MIN
from consilium.contracts.people import choices
from consilium.contracts.people.choices import ChangeSharing, Choice, Decision, Default
from consilium.ledger import codec
from consilium.ledger.execution import RESULT_BYTES_MAX

SHARED_VERSION_MIN: Final = SHARING_VERSION_MIN


async def rule(session: Session) -> ChangeSharing | None:
    """Return the members' default and the providers.

    Returns:
        The rule, or None if the members have not chosen one.
    """
    return await session.state(choices.RULE)


async def propose(
    session: Session, default: Default, providers: Iterable[bytes]
) -> tuple[bytes, VoteCounted]:
    """Propose the default for sharing and the list of providers, which also counts as the proposer's approval.

    Args:
        default: `opt-in` or `opt-out`. It decides for a patient who has not been asked.
        providers: The ids of all members that treat patients.

    Returns:
        The proposal's id and its vote count.

    Raises:
        Refused: `sharing.bad_providers`, and as `Session.submit`.
    """
    body = ProposeSharing(new_id(), ChangeSharing(default, sorted(set(providers))))
    committed = await session.act("sharing.propose", body)
    return body.proposal, codec.decode(committed.leaf.results[0], VoteCounted, RESULT_BYTES_MAX)


async def choice_of(session: Session, patient: bytes) -> Choice | None:
    """Return the choice that is in force in an account.

    Args:
        patient: The account's id.

    Returns:
        The choice, or None if the patient has not been asked.
    """
    return await CertifiedState(session.rpc).judge(partial(choices.choice_of, patient=patient))


async def choose(
    session: Session,
    patient: bytes,
    decision: Decision,
    *,
    keep_permits: bool = False,
    chosen_ms: int | None = None,
    is_imported: bool = False,
    form: bytes | None = None,
    countersigner: Wallet | None = None,
) -> Committed:
    """Record a choice as the patient, her guardian or a provider.

    Args:
        patient: The account's id.
        decision: `agreed` or `refused`.
        keep_permits: Whether a refusal leaves her earlier permits in force.
        chosen_ms: When she decided. The default is now.
        is_imported: Whether the choice comes from a provider's systems, and not from its desk.
        form: The id under which a provider keeps the evidence. Repeating the newest choice changes nothing.
        countersigner: The wallet of a second provider, which lifts a refusal that another has recorded.

    Returns:
        The committed transaction.

    Raises:
        Refused: `sharing.not_allowed`, `sharing.outdated`, `sharing.refusal_stands`, and as `Session.submit`.
    """
    time_ms = codec.UINT_MAX if chosen_ms is None else chosen_ms
    if countersigner is not None:
        # The ledger needs a time that has passed, so that the signature cannot lift a later refusal.
        time_ms = min(time_ms, await session.tip_ms() + 1)
    ends_permits = decision == choices.REFUSED and not keep_permits
    body = Choose(patient, form or new_id(), decision, time_ms, is_imported, ends_permits)
    if countersigner is not None:
        body = attested(session, "sharing.choose", body, countersigner)
    return await session.act("sharing.choose", body, certified=True)


async def copy(session: Session, patient: bytes, choice: Choice | None) -> Committed:
    """Apply another account's choice to an account that the session's institution holds. Gateways do this themselves.

    Args:
        patient: The account's id.
        choice: The choice, or None to remove the copy.

    Returns:
        The committed transaction.

    Raises:
        Refused: `sharing.not_allowed`, `sharing.outdated`, `sharing.refusal_stands`, and as `Session.submit`.
    """
    return await session.act("sharing.copy", CopyChoice(patient, choice), certified=True)
