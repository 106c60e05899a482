"""Keep a treatment attested on a patient's other accounts for as long as the institution cares for her.

For example, North admits Mirela. It attests a treatment on her account at Harbour, which witnesses it. North renews it
during her stay, and lets it end 30 days after her discharge, when her last results are no longer due.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Final

from msgspec.structs import replace
from nacl.utils import random

from consilium.client.discovery import messages, permissions
from consilium.contracts.access import treatment
from consilium.contracts.access.treatment import AttestTreatment, EndTreatment, Relationship
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import representation, vital_status
from consilium.contracts.people.attestation import Attestation
from consilium.contracts.writing.provider_rules import witnesses_of
from consilium.database import Database, DatabaseTransaction, care_relationships, following, inbox
from consilium.gateway.exchange.choice_steps import Standing
from consilium.gateway.exchange.turn import Turn
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

TREATMENT_MS: Final = treatment.RELATIONSHIP_MS_MAX - DAY_MS
"""The length of one attestation. It is below the ledger's limit, because clocks differ."""
RENEW_BEFORE_MS: Final = 7 * DAY_MS
ATTESTED_MS_MIN: Final = 60_000
"""Care that ends sooner than this is not attested any more."""
_NONCE_BYTES: Final = ID_BYTES // 2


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
    if not (links_by_account or is_claimed or standing.is_sharing or turn.registration.treatments):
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
    last_id = turn.registration.treatments.get(account)

    def read(state: StateReader) -> tuple[dict[bytes, Relationship], bool, bool, int]:
        is_denied = bool(link) and permissions.denies(state, (account, turn.account), own_id, now_ms)
        last = None if last_id is None else treatment.RELATIONSHIPS.get(state, last_id)
        return (
            _current(state, account, own_id, now_ms),
            is_denied or not is_shared,
            vital_status.has_died(state, account, now_ms),
            (last and last.ended_ms) or 0,
        )

    relationships, is_denied, has_died, ended_ms = await turn.judge(read)
    until_ms = max((end_ms for start_ms, end_ms in periods if ended_ms <= start_ms <= now_ms), default=0)
    attested_ms = max(
        (
            relationship.not_after
            for relationship in relationships.values()
            if relationship.practitioners is None
        ),
        default=0,
    )
    if until_ms <= now_ms or is_denied or has_died:
        own_ids = [key for key in relationships if _is_automatic(turn.database, key)]
        if own_ids and link and until_ms > now_ms and not has_died:
            await turn.write(warn_followers, turn)
        if own_ids and not ended_ms:
            await _forget_treatment(turn, account)
        await _end(turn, own_ids)
        return
    if attested_ms < min(until_ms, now_ms + RENEW_BEFORE_MS) and until_ms > now_ms + ATTESTED_MS_MIN:
        attested_ms = min(until_ms, now_ms + TREATMENT_MS)
        new_id = _new_id(turn.database)
        await _attest(turn, AttestTreatment(new_id, account, None, attested_ms, None), link)
        await turn.change(lambda stored: replace(stored, treatments=stored.treatments | {account: new_id}))
        # The ledger limits the number of relationships, so the new one replaces the older ones.
        await _end(turn, [key for key in relationships if _is_automatic(turn.database, key)][:-1])
    turn.return_at(
        until_ms
        if until_ms <= attested_ms
        else max(attested_ms - RENEW_BEFORE_MS + 1, now_ms + ATTESTED_MS_MIN)
    )


def _current(
    state: StateReader, account: bytes, institution: bytes, now_ms: int
) -> dict[bytes, Relationship]:
    relationships = treatment.relationships_between(state, account, institution)
    return {key: relationship for key, relationship in relationships if now_ms < relationship.not_after}


async def _attest(turn: Turn, body: AttestTreatment, link: bytes) -> None:
    """Submit a treatment with the first witness that answers. A holder's refusal to witness is final for this turn."""
    witnesses = await turn.judge(partial(witnesses_of, patient=body.patient, attester=turn.session.identity))
    error = (
        Refused("discovery.not_witnessed", "no other member holds or stores the account") if link else None
    )
    for witness in [member for member in witnesses if member != turn.session.identity]:
        try:
            attestation: Attestation = await turn.members.call(
                witness, messages.Witness(body, link), Attestation
            )
        except Refused as refusal:
            if refusal.code == "discovery.not_witnessed":
                raise
            error = refusal
        else:
            await turn.session.act("treatment.attest", replace(body, witness=attestation), certified=True)
            return
    if error is not None:
        raise error


async def end_between(turn: Turn, account: bytes, institution: bytes) -> None:
    """End an institution's treatments on an account, after the link on which they rested has ended."""
    await _forget_treatment(turn, account)
    await _end(turn, await turn.judge(lambda state: list(_current(state, account, institution, turn.now_ms))))


async def _forget_treatment(turn: Turn, account: bytes) -> None:
    """Keep an ending by this institution from looking like the patient's."""
    await turn.change(
        lambda stored: replace(
            stored, treatments={key: value for key, value in stored.treatments.items() if key != account}
        )
    )


async def _end(turn: Turn, relationship_ids: Collection[bytes]) -> None:
    for relationship_id in relationship_ids:
        try:
            await turn.session.act("treatment.end", EndTreatment(relationship_id), certified=True)
        except Refused as refusal:
            if refusal.code != "treatment.ended_already":
                raise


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


def _new_id(database: Database) -> bytes:
    """Return a random id by which only this institution can recognise an automatic treatment."""
    nonce = random(_NONCE_BYTES)
    return (nonce + database.lookup("exchange.treatment", nonce))[:ID_BYTES]


def _is_automatic(database: Database, relationship_id: bytes) -> bool:
    return database.lookup("exchange.treatment", relationship_id[:_NONCE_BYTES]).startswith(
        relationship_id[_NONCE_BYTES:]
    )
