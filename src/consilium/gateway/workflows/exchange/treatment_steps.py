"""Keep a treatment attested on a patient's other accounts for as long as the institution cares for her.

For example, North admits Mirela. It attests a treatment on her account at Harbour, which witnesses it. North renews it
during her stay, and lets it end 30 days after her discharge, when her last results are no longer due.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.discovery import messages, permissions
from consilium.contracts.access import treatment
from consilium.contracts.access.treatment import AttestTreatment
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import representation, vital_status
from consilium.contracts.writing.provider_rules import witnesses_of
from consilium.database import DatabaseTransaction, care_relationships, following, inbox
from consilium.gateway.workflows.exchange.choice_steps import Standing
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ingest.automatic_treatments import RENEW_BEFORE_MS, TREATMENT_MS, AutomaticTreatments
from consilium.ledger.state import StateReader

ATTESTED_MS_MIN: Final = 60_000
"""Care that ends sooner than this is not attested any more."""


async def update_treatments(turn: Turn, standing: Standing) -> None:
    """Attest, renew or end the treatments on the account itself and on its linked accounts."""
    graph = await turn.people.graph([turn.account])
    person = graph.person(turn.account)
    links_by_account = {
        link.other(account): link.to_json()
        for account in person.merged
        for link in graph.links.get(account, ())
        if link in graph.active_links and link.other(account) not in person.merged
    }

    def circumstances(state: StateReader) -> tuple[bool, bool, bool]:
        return (
            representation.account_of(state, turn.account).manager is None,
            permissions.is_represented(state, person.accounts, turn.now_ms),
            permissions.is_sharing(state, person.accounts),
        )

    is_claimed, has_representative, is_sharing = await turn.judge(circumstances)
    if not (links_by_account or is_claimed or standing.is_sharing or turn.registration.is_treated):
        return
    # A representative sees who treats her, so sensitive care is not attested while she has one.
    counts_sensitive_care = standing.has_agreed_here and not has_representative
    periods = await turn.read(_care_periods, person.accounts, counts_sensitive_care, turn.now_ms)
    for from_ms, _ in periods:
        if from_ms > turn.now_ms:
            turn.return_at(from_ms)
    is_hidden = (turn.is_part2 or turn.registration.is_hidden) and not counts_sensitive_care
    is_shared = standing.is_sharing and is_sharing and not is_hidden
    for account, link in links_by_account.items():
        await turn.attempt(_update(turn, account, link, periods, is_shared=is_shared))
    # Without a treatment, the holder reads only its own records, and the chart must say that others are withheld.
    await turn.attempt(_update(turn, turn.account, b"", periods, is_shared=is_claimed or is_shared))


def _care_periods(
    transaction: DatabaseTransaction, accounts: Collection[bytes], counts_sensitive_care: bool, now_ms: int
) -> list[tuple[int, int]]:
    """Return the start and the end of each period of present or booked care."""
    periods = [
        (period.from_ms, period.until_ms)
        for relationships in care_relationships.of_patients(transaction, accounts, now_ms).values()
        for relationship in relationships
        if counts_sensitive_care or not relationship.is_sensitive
        for period in relationship.periods
    ]
    periods += [
        (min(follower.since_ms, now_ms), follower.until_ms or now_ms + 2 * TREATMENT_MS)
        for follower in following.followers_of(transaction, accounts, now_ms)
        if counts_sensitive_care or not follower.is_sensitive
    ]
    return periods


async def _update(
    turn: Turn, account: bytes, link: bytes, periods: Collection[tuple[int, int]], *, is_shared: bool = True
) -> None:
    """Make the treatment on one account last as long as the care. If she has ended one, only newer care counts."""
    own_id, now_ms = turn.session.identity, turn.now_ms
    automatic = AutomaticTreatments(turn.session, turn.database)
    treatments = await automatic.of(account)

    def is_barred(state: StateReader) -> bool:
        is_denied = bool(link) and permissions.denies(state, (account, turn.account), own_id, now_ms)
        return is_denied or vital_status.has_died(state, account, now_ms)

    until_ms = max(
        (end_ms for start_ms, end_ms in periods if treatments.ended_ms <= start_ms <= now_ms), default=0
    )
    attested_ms, own_ids = treatments.until_ms, automatic.own_among(treatments.active)
    if until_ms <= now_ms or not is_shared or await turn.judge(is_barred):
        await automatic.end(account, own_ids)
        return
    if attested_ms < min(until_ms, now_ms + RENEW_BEFORE_MS) and until_ms > now_ms + ATTESTED_MS_MIN:
        attested_ms = min(until_ms, now_ms + TREATMENT_MS)
        witnesses = await turn.judge(partial(witnesses_of, patient=account, attester=own_id))
        # On its own account, an institution needs no treatment if no other member stores that account.
        if link or any(member != own_id for member in witnesses):
            if not turn.registration.is_treated:
                await turn.change(lambda stored: replace(stored, is_treated=True))
            body = AttestTreatment(automatic.new_id(), account, None, attested_ms, None)
            await automatic.attest(turn.members, witnesses, messages.Witness(body, link))
        # The ledger limits the number of relationships, so the new one replaces the older ones.
        await automatic.end(account, own_ids[:-1])
    turn.return_at(
        until_ms
        if until_ms <= attested_ms
        else max(attested_ms - RENEW_BEFORE_MS + 1, now_ms + ATTESTED_MS_MIN)
    )


async def end_between(turn: Turn, account: bytes, institution: bytes) -> None:
    """End an institution's treatments on an account, after the link on which they rested has ended."""
    automatic = AutomaticTreatments(turn.session, turn.database)
    relationships = await turn.judge(
        lambda state: treatment.relationships_between(state, account, institution)
    )
    if institution == turn.session.identity:
        await automatic.forget(account)
    await automatic.end(account, [key for key, entry in relationships if turn.now_ms < entry.not_after])


def warn_followers(transaction: DatabaseTransaction, turn: Turn) -> None:
    """Tell those who expect notices about the patient that another provider's records no longer reach them."""
    followers = following.followers_of(transaction, [turn.account], turn.now_ms)
    parts = (inbox.Part("The patient no longer shares her outside records with us", time_ms=turn.now_ms),)
    for clinician, team in sorted({(follower.clinician, follower.team) for follower in followers}):
        name = f"sharing ended {turn.now_ms // DAY_MS} {clinician.hex()} {team}"
        inbox.add(
            transaction,
            inbox.Item(turn.account, name, "sharing-ended", parts, b"", clinician, team),
            turn.now_ms,
        )
