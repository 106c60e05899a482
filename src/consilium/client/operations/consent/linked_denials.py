"""Synchronise denials between linked accounts, although the ledger itself knows nothing about links.

Each denial is copied as an ordinary consent of the other account. The copies are a function of both accounts'
current consents (`client.linking.denials`), so `keep_up` is idempotent. Their ids derive from a secret that the two
wallets share, so both recognise a copy and never copy it back.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import denials
from consilium.client.linking.accounts import links_of
from consilium.client.linking.denials import AccessRegion
from consilium.client.linking.document import LinkedAccount
from consilium.client.operations.identity.keys import former_keys
from consilium.client.operations.network.history import events_of, in_parts
from consilium.client.operations.records import records as recording
from consilium.client.session import Session, slices
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.derived_ids import shared_id
from consilium.contracts.access import consent, delegation, treatment
from consilium.contracts.access.consent import EVERYBODY, Consent, Provision
from consilium.contracts.kernel import settings
from consilium.contracts.people import identity, preferences, representation
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader

COPIES_MAX: Final = 4_096
"""The lifetime limit of denials copied from one account to another."""
_NUMBER_BYTES: Final = 2


@dataclass(frozen=True, slots=True)
class KeptUp:
    """The ids of the copied denials that a synchronisation granted and revoked.

    `conditional` counts the other account's denials with encrypted conditions, which are not copied and must be
    granted manually.
    """

    granted: tuple[bytes, ...]
    revoked: tuple[bytes, ...]
    conditional: int


async def keep_up(
    session: Session, other: bytes, other_wallet: Wallet | None = None, *, linked: LinkedAccount | None = None
) -> KeptUp:
    """Copy a linked account's denials to the session's account. Call it whenever either account's consents change.

    Denials that predate the link exempt what this account permitted then, while that permit lasts. Later denials
    apply in full. The call is idempotent.

    Args:
        session: The session of the patient's wallet, whether self-held or managed.
        other: The linked account's id.
        other_wallet: Its wallet. Without it, a denial of one sensitive category applies to all sensitive
            categories.
        linked: The link, if the session's wallet cannot derive it (see `charts.links_in`).

    Returns:
        The copies that were granted and revoked.

    Raises:
        Refused: `links.unknown`.
    """
    account, now_ms = session.identity, await session.tip_ms()
    found = [linked] if linked is not None else await links_of(session, session.wallet)
    linked = next((one for one in found if one.account == other), None)
    if linked is None:
        raise Refused("links.unknown", f"accounts {account.hex()} and {other.hex()} are not linked")
    mine, theirs = await _copies(session, other, account), await _copies(session, other, other)
    here = await _consents(session, account)
    there = {one: value for one, value in (await _consents(session, other)).items() if one not in {*theirs}}
    own = {one: value for one, value in here.items() if one not in {*mine}}
    openings = await _openings(session, account, own.values(), linked.since_ms)
    every, places = await _places_here(session, other, other_wallet)
    touches = await _touching(session, [*own.values(), *there.values()], openings)
    boxes: list[AccessRegion] = []
    for value in there.values():
        denied = denials.denied(value, places, touches)
        if value.granted_ms <= linked.since_ms:
            denied = [left for box in denied for left in denials.subtract_regions(box, openings, touches)]
        boxes += denied
    wanted = denials.provisions(boxes, every, now_ms)
    return await _put_right(session, other, mine, here, wanted, now_ms, _conditional(there.values()))


async def drop_copies(session: Session, other: bytes) -> tuple[bytes, ...]:
    """Revoke all denials that were copied from `other` to the session's account, and return their ids.

    Args:
        other: The linked account's id.

    Returns:
        The ids of the revoked consents.

    Raises:
        Refused: `consent.unknown`, `consent.already_revoked`, `consent.not_the_patient`, and as `Session.submit`.
    """
    mine, here = await _copies(session, other, session.identity), await _consents(session, session.identity)
    now_ms = await session.tip_ms()
    done = await _put_right(session, other, mine, here, [], now_ms, 0)
    return done.revoked


async def _put_right(
    session: Session,
    other: bytes,
    copies: Sequence[bytes],
    here: Mapping[bytes, Consent],
    wanted: Sequence[Sequence[Provision]],
    now_ms: int,
    conditional: int,
) -> KeptUp:
    """Revoke outdated copies and grant missing ones, together in one transaction if they fit."""
    lacking = {_meaning(one, now_ms): one for one in wanted}
    revoked = []
    for identifier in copies:
        standing = here.get(identifier)
        meaning = None if standing is None else _meaning(standing.provisions, now_ms)
        if meaning and lacking.pop(meaning, None) is None:
            revoked.append(identifier)
    key = await _first_key(session, other)
    granted = {
        _copy_id(session, key, session.identity, len(copies) + number): one
        for number, one in enumerate(lacking.values())
    }
    operations = [operation("consent.revoke", consent.RevokeConsent(one)) for one in revoked]
    operations += [
        operation("consent.grant", consent.GrantConsent(one, session.identity, list(rules)))
        for one, rules in granted.items()
    ]
    for part in slices(operations):
        await session.submit(part, certified=True)
    return KeptUp(tuple(granted), tuple(revoked), conditional)


def _meaning(provisions: Sequence[Provision], now_ms: int) -> frozenset[tuple[object, ...]]:
    """Normalise denial provisions from `now_ms` on, for comparison."""
    return frozenset(
        (
            tuple(one.actors or ()),
            tuple(one.purposes or ()),
            tuple(one.compartments or ()),
            max(one.not_before, now_ms),
            one.not_after,
        )
        for one in provisions
        if one.not_after > now_ms
    )


def _conditional(there: Iterable[Consent]) -> int:
    return sum(
        any(one.effect == consent.DENY and one.conditional for one in value.provisions) for value in there
    )


async def _first_key(session: Session, account: bytes) -> bytes:
    """Return the first encryption key of an account's wallet, so that the copies' ids survive a key replacement."""
    known = await session.identity_of(account)
    former = await former_keys(session, account, known)
    return former[0].encryption_key if former else known.encryption_key


def _copy_id(session: Session, key: bytes, account: bytes, number: int) -> bytes:
    return shared_id(session.wallet, key, "copied denial", account, number.to_bytes(_NUMBER_BYTES, "big"))


async def _copies(session: Session, other: bytes, account: bytes) -> list[bytes]:
    """Return the ids of the consents in `account` that are copies from the other account."""
    key = await _first_key(session, other)
    found: list[bytes] = []
    while len(found) < COPIES_MAX:
        identifier = _copy_id(session, key, account, len(found))
        if await session.state(consent.CONSENTS, identifier) is None:
            break
        found.append(identifier)
    return found


async def _consents(session: Session, patient: bytes) -> dict[bytes, Consent]:
    """Return a patient's consents that are in force. Those from before an account claim keep only their denials."""
    named: list[bytes] = []
    async for item in events_of(session.rpc, (consent.GRANTED.name, delegation.PASSED_ON.name), patient):
        if item.event.subjects[0] != patient:
            continue
        if item.event.kind == consent.GRANTED.name:
            named.append(codec.decode(item.event.data, consent.GrantConsent, EVENT_BYTES_MAX).consent)
        else:
            named.append(codec.decode(item.event.data, delegation.PassOn, EVENT_BYTES_MAX).consent)
    state = CertifiedState(session.rpc)
    values = await in_parts(named, lambda one: state.judge(partial(_standing, identifier=one)))
    return {one: value for one, value in zip(named, values, strict=True) if value is not None}


def _standing(state: StateReader, identifier: bytes) -> Consent | None:
    value = consent.CONSENTS.get(state, identifier)
    if value is None or not consent.stands(state, value):
        return None
    return value if consent.opens(state, value) else consent.without_permits(value)


async def _openings(
    session: Session, account: bytes, own: Iterable[Consent], since_ms: int
) -> list[AccessRegion]:
    """Return the access that the account allowed when it was linked and still allows, by consent, policy or
    guardianship.
    """
    opened = await session.state(records.PATIENTS, account)
    every = frozenset(opened.compartments if opened is not None else ())
    found = [
        box
        for value in own
        if value.granted_ms <= since_ms
        for box in denials.permitted(value, lambda named: every if named is None else frozenset(named))
    ]
    general, _, _ = await recording.general_compartment(session, account)
    institutions: dict[bytes, None] = {}
    async for item in events_of(session.rpc, (treatment.ATTESTED.name,), account):
        institutions[item.event.subjects[1]] = None
    state = CertifiedState(session.rpc)
    now_ms = await session.tip_ms()
    for institution in institutions:
        found += await state.judge(
            partial(_treating, account=account, institution=institution, general=general, since_ms=since_ms)
        )
    found += await state.judge(partial(_guarding, account=account, general=general, now_ms=now_ms))
    return found


def _treating(
    state: StateReader, account: bytes, institution: bytes, general: bytes, since_ms: int
) -> list[AccessRegion]:
    if preferences.preferences_of(state, account).opt_out:
        return []
    purposes = denials.covered(settings.current(state).policy_purposes)
    return [
        AccessRegion(institution, purposes, frozenset((general,)), one.begun_ms, one.not_after)
        for _, one in treatment.relationships_between(state, account, institution)
        if one.ended_ms is None and one.begun_ms <= since_ms
    ]


def _guarding(state: StateReader, account: bytes, general: bytes, now_ms: int) -> list[AccessRegion]:
    known = representation.account_of(state, account)
    return [
        AccessRegion(one.identity, denials.covered(("PATRQT",)), frozenset((general,)), 0, one.not_after)
        for one in representation.current(known, representation.GUARDIAN, now_ms)
    ]


async def _places_here(
    session: Session, other: bytes, other_wallet: Wallet | None
) -> tuple[frozenset[bytes], denials.Places]:
    """Return this account's compartments, and a function that maps the other account's compartments to them."""
    opened = await session.state(records.PATIENTS, session.identity)
    every = frozenset(opened.compartments if opened is not None else ())
    general, _, _ = await recording.general_compartment(session, session.identity)
    general_there, _, _ = await recording.general_compartment(session, other)
    here = await _class_map(session, session.wallet)
    there = None if other_wallet is None else await _class_map(session, other_wallet)

    def places(named: Sequence[bytes] | None) -> frozenset[bytes]:
        if named is None:
            return every
        if here is None or there is None:
            sensitive = every - {general} if any(one != general_there for one in named) else frozenset()
            return sensitive | ({general} if general_there in named else frozenset())
        codes = [there.class_of(one) for one in named]
        return frozenset(here.compartment(code) for code in codes if code is not None)

    return every, places


async def _class_map(session: Session, wallet: Wallet) -> ClassMap | None:
    """Return the wallet's category map, or None if another wallet created the compartments."""
    try:
        return await recording.class_map_from(session, wallet)
    except Refused as refusal:
        if refusal.code != "records.class_map_wrong":
            raise
        return None


async def _touching(
    session: Session, values: Sequence[Consent], openings: Sequence[AccessRegion]
) -> denials.Touches:
    """Build a predicate for whether two actor ids overlap.

    An institution overlaps its staff, and a team overlaps everyone.
    """
    named = {actor for value in values for actor in consent.actors_of(value.provisions)}
    named |= {one.actor for one in openings}
    listed = sorted(named - {EVERYBODY})
    known = await in_parts(listed, lambda one: session.state(identity.IDENTITIES, one))
    employers = {
        one: value.sponsor if value.kind == identity.PRACTITIONER else None
        for one, value in zip(listed, known, strict=True)
        if value is not None
    }

    def touches(one: bytes, other: bytes) -> bool:
        if one == other or EVERYBODY in (one, other):
            return True
        if one not in employers or other not in employers:  # a team
            return True
        return employers[one] == other or employers[other] == one

    return touches
