"""Finding a patient whom an institution has never seen: by what they carry, or by an official number.

    found = await patients.find(session, official_number("gb-nhs", "943 476 5919"), members)

The number never leaves this program. k members of the tag key answer a blinded question with a part each; from these
follows the number's tag, and from the tag what each institution's directory is asked, which gives an id or nothing
(docs/adr/0050). An id that is found says that a hospital registered the person under this number, and no more: whoever
treats somebody compares what they then may read with who is there.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from nacl.utils import random

from consilium.client.crypto import boxes, tag_keys, tagging
from consilium.client.crypto.release import Partial
from consilium.client.crypto.tag_keys import Deal, TagKey
from consilium.client.custody import institutions
from consilium.client.custody.quorum_request import Gathering
from consilium.client.rpc import RpcClient, patients as rpc
from consilium.client.session import Session
from consilium.client.wallet import cards
from consilium.contracts.people import identity
from consilium.formats.national_identifiers import OfficialNumber
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

FINDING: Final = "patients"
"""The use of tags that directories know. Another use gives other tags (`tag`)."""

SILENCE_S: Final = 2.0
"""Who has said nothing for so long is not counted on: another is asked as well."""
LATE_S: Final = 5.0
"""For each further answer, once there are some: these questions are short."""

_LOCATOR: Final = Tag("consilium/patient-locator/1")
_SEAL: Final = Tag("consilium/patient-seal/1")

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Member:
    """An institution of the network, and its node."""

    institution: bytes
    rpc: RpcClient


async def member_of(client: RpcClient) -> Member:
    """The institution whose node this is, by the node's word: its part of a tag shows whether it lies.

    Raises Refused `patients.disabled` for the node of nobody.
    """
    institution = (await client.status())["institution"]
    if not isinstance(institution, str):
        raise Refused("patients.disabled", client.urls[0])
    return Member(bytes.fromhex(institution), client)


async def all_members(session: Session) -> list[Member]:
    """Return every institution that runs a validator, reached through the session's node."""
    return [Member(*one) for one in (await institutions.discover(session.rpc)).items()]


@dataclass(frozen=True, slots=True)
class Fault:
    """An institution that did not answer, or answered wrongly, and how."""

    institution: bytes
    refusal: Refused


@dataclass(frozen=True, slots=True)
class Match:
    """A patient, and the institutions that registered them under the number."""

    patient: bytes
    institutions: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Found:
    """Whom a number finds: nobody, or a patient. More than one: accounts of one person, or a number mistaken.

    `faults` are institutions whose answer is missing: nobody means nobody only where there are none."""

    matches: tuple[Match, ...]
    faults: tuple[Fault, ...]


@dataclass(frozen=True, slots=True)
class Shown:
    """Whom a card names, whether they were shown to be present, and why (not)."""

    patient: bytes
    verified: bool
    why: str


# --- the key --------------------------------------------------------------------------------------------------------


async def tag_key(session: Session) -> TagKey:
    """The tag key, as the session's own node has it. Raises Refused `patients.no_key`.

    Only that node is asked: under a key of a liar's making, what directories are asked would betray the number.
    """
    return tag_keys.combine(await _deals(session), lambda who, key: True)


async def deal(session: Session, members: Sequence[bytes], threshold: int, *, fresh: bool = False) -> Deal:
    """This institution's part of a tag key for these members, to be handed to all of them.

    Where the session's node has a key, its share is passed on, and all tags stay; `fresh` makes another secret, as does
    a network without one. Raises Refused `patients.bad_plan`, `patients.not_a_dealer`.
    """
    deals = () if fresh else tuple(await rpc.tag_key(session.rpc))
    previous = tag_keys.combine(deals, lambda who, key: True) if deals else None
    chosen = tag_keys.plan(session.chain_id, members, threshold, previous)
    known = [await session.identity_of(one) for one in chosen.members]
    share = None
    if previous is not None:
        wallet = session.wallet
        share = tag_keys.share_of(deals, previous, session.identity, wallet.encryption)
    recipients = [one.encryption_key for one in known]
    return tag_keys.make_deal(chosen, session.identity, session.wallet.signing, recipients, share)


async def install(session: Session, deals: Sequence[Deal], *, replace: bool = False) -> TagKey:
    """Give the session's node, the own institution's, the key that the deals make. Returns it.

    `replace`: in place of one with another secret. Whoever is registered then must be registered again.
    """
    key = tag_keys.combine(deals, lambda who, key: True)
    await rpc.install_key(session.rpc, deals, replace=replace)
    return key


# --- tags -----------------------------------------------------------------------------------------------------------


async def tag(
    session: Session, number: OfficialNumber, members: Sequence[Member], use: str
) -> tuple[bytes, tuple[Fault, ...]]:
    """The tag of a number for one use, from as many members as it takes; and who failed.

    Members are asked one after the other where others fail or are silent, and no more than needed. Raises Refused
    `patients.no_key`, `patients.too_few_parts` with the reasons.
    """
    key = await tag_key(session)
    asked = tagging.blind(number.encoded)
    left = [one for one in members if one.institution in key.members]
    parts: dict[bytes, Partial] = {}
    faults: list[Fault] = []
    counted_on: set[bytes] = set()
    async with Gathering[bytes, Partial]() as asking:
        while len(parts) < key.threshold:
            for one in list(left):  # an institution may have several nodes, and makes one part
                if len(parts) + len(counted_on) < key.threshold and one.institution not in {
                    *parts,
                    *counted_on,
                }:
                    left.remove(one)
                    counted_on.add(one.institution)
                    asking.ask(one.institution, _part(session, one, key, asked.point))
            if not asking.waiting:
                break
            answer = await asking.next(SILENCE_S if left else None)
            if answer is None:  # whoever comes late counts too
                counted_on.clear()
                continue
            institution, said = answer
            counted_on.discard(institution)
            if isinstance(said, Refused):
                faults.append(Fault(institution, said))
            else:
                parts[institution] = said
    if len(parts) < key.threshold:
        why = "; ".join(f"{one.institution.hex()}: {one.refusal.words}" for one in faults)
        missing = f"{len(parts)} of {key.threshold} institutions answered"
        raise Refused("patients.too_few_parts", f"{missing}; {why}" if why else missing)
    return tagging.finish(asked, key, parts.values(), use), tuple(faults)


async def find(
    session: Session, number: OfficialNumber, members: Sequence[Member], *, partial: bool = False
) -> Found:
    """Whom a number finds at these institutions. Each of them logs the question, and the patient can see it.

    Raises as `tag`, and with the reason where an institution does not say whom it knows; with `partial`, it is one of
    the `faults`.
    """
    known, faults = await tag(session, number, members, FINDING)
    matches: dict[bytes, list[bytes]] = {}
    missing = {one.institution: one for one in faults}
    answers = await _all(members, lambda one: _look(session, one, known))
    if not partial:
        _require_all(answers)
    for member, answer in answers:
        if isinstance(answer, Refused):
            missing[member.institution] = Fault(member.institution, answer)
        elif answer is not None:
            matches.setdefault(answer, []).append(member.institution)
    found = tuple(Match(patient, tuple(dict.fromkeys(where))) for patient, where in matches.items())
    return Found(found, tuple(missing.values()))


async def register(
    session: Session,
    patient: bytes,
    number: OfficialNumber,
    members: Sequence[Member],
    *,
    agreed: rpc.Agreed = "patient",
) -> None:
    """Let a patient of this institution be found by a number, as they or their representative `agreed`.

    The session is the institution's, with its own node and token. Raises as `tag`, and Refused
    `patients.not_enrolled_here`, `patients.number_taken`, `patients.too_many_numbers`.
    """
    known, _ = await tag(session, number, members, FINDING)
    institution = session.identity
    nonce = random(boxes.CIPHER_NONCE_BYTES)
    sealed = nonce + boxes.encrypt(_SEAL.digest(institution, known), nonce, patient, institution)
    await rpc.register(session.rpc, patient, _LOCATOR.digest(institution, known), sealed, agreed)


async def forget(session: Session, patient: bytes) -> int:
    """Let a patient be found at this institution no more. Returns by how many numbers they were."""
    return await rpc.forget(session.rpc, patient)


# --- what a patient does --------------------------------------------------------------------------------------------


async def seen(session: Session, member: Member) -> rpc.SeenValue:
    """By how many numbers the session's patient is found at an institution, and who looked for them."""
    return await rpc.seen(member.rpc, _asker(session), member.institution, session.clock_ms)


async def withdraw(session: Session, member: Member) -> int:
    """The session's patient wants to be found at an institution no more. Returns by how many numbers they were."""
    return await rpc.withdraw(member.rpc, _asker(session), member.institution, session.clock_ms)


def card(
    session: Session,
    *,
    ttl_ms: int = cards.CARD_TTL_MS,
    reader: bytes | None = None,
    now_ms: int | None = None,
) -> str:
    """What the session's patient shows at a desk; for one institution, or for any. It holds from `now_ms`
    on, by default the time by the session's clock."""
    if not 0 < ttl_ms <= cards.CARD_TTL_MS:
        raise Refused("patients.bad_card", f"a card holds for at most {cards.CARD_TTL_MS // 60_000} minutes")
    not_after_ms = (session.clock_ms if now_ms is None else now_ms) + ttl_ms
    return cards.make_card(session.wallet, session.identity, session.chain_id, not_after_ms, reader)


async def leave_card(session: Session, text: str) -> str:
    """Leave a card at the session's node. Returns the one-time key that stands for it."""
    key = cards.new_one_time_key()
    await rpc.leave_card(session.rpc, cards.place_of(key), text)
    return key


# --- what a desk does -----------------------------------------------------------------------------------------------


async def read_card(session: Session, text: str) -> Shown:
    """Who shows this card, and whether that is proved. Raises Refused `patients.bad_card`, `genesis.wrong_network`,
    `identity.unknown`."""
    found = cards.read_card(text)
    if found.network != session.chain_id[:4]:
        raise Refused("genesis.wrong_network", "the card is for another network")
    known = await session.identity_of(found.patient)
    if known.kind != identity.PATIENT:
        raise Refused("patients.bad_card", "it names somebody who is no patient")
    employer = (await session.identity_of(session.identity)).sponsor or session.identity
    readers = (session.identity, employer)
    if not any(found.is_signed_by(key, session.chain_id, one) for key in known.keys for one in readers):
        return Shown(found.patient, False, "no key of this patient signed the card for this institution")
    left_ms = found.not_after_ms - session.clock_ms
    if left_ms <= -cards.CLOCK_MS_MAX:
        return Shown(found.patient, False, f"the card ended {-left_ms // 60_000} minutes ago")
    if left_ms > cards.CARD_TTL_MS + cards.CLOCK_MS_MAX:
        return Shown(found.patient, False, "the card holds for longer than any may")
    return Shown(found.patient, True, "the patient's own key signed the card minutes ago")


async def take_card(session: Session, one_time_key: str, members: Sequence[Member]) -> Shown:
    """Who gave this one-time key. Raises Refused `patients.unknown_card`, and as `read_card`."""
    place = cards.place_of(one_time_key)

    async def take(member: Member) -> str | None:
        return await rpc.take_card(member.rpc, _asker(session), member.institution, place, session.clock_ms)

    answers = await _all(members, take, is_enough=lambda said: isinstance(said, str))
    for _, answer in answers:
        if isinstance(answer, str):
            return await read_card(session, answer)
    failed = [f"{one.institution.hex()}: {said.words}" for one, said in answers if isinstance(said, Refused)]
    raise Refused("patients.unknown_card", "; ".join(failed))


# --- inside ---------------------------------------------------------------------------------------------------------


async def _deals(session: Session) -> tuple[Deal, ...]:
    deals = await rpc.tag_key(session.rpc)
    if not deals:
        raise Refused("patients.no_key")
    return deals


async def _all(
    members: Sequence[Member],
    ask: Callable[[Member], Coroutine[Any, Any, _T]],
    is_enough: Callable[[_T | Refused], bool] = lambda said: False,
) -> list[tuple[Member, _T | Refused]]:
    """Ask all of them at a time, until an answer is enough. A refusal is one, and so is silence behind the others."""
    answers: dict[int, _T | Refused] = {}
    async with Gathering[int, _T]() as asking:
        for place, member in enumerate(members):
            asking.ask(place, ask(member))
        while asking.waiting:
            answer = await asking.next(LATE_S if answers else None)
            if answer is None:
                break
            answers[answer[0]] = answer[1]
            if is_enough(answer[1]):
                break
    silent = Refused("rpc.timeout", "no answer, when others had given theirs")
    return [(member, answers.get(place, silent)) for place, member in enumerate(members)]


def _require_all(answers: Sequence[tuple[Member, bytes | Refused | None]]) -> None:
    """Raises Refused where no node of an institution answered."""
    heard = {member.institution for member, answer in answers if not isinstance(answer, Refused)}
    for member, answer in answers:
        if isinstance(answer, Refused) and member.institution not in heard:
            reason = answer.words.removesuffix(".")
            told = f"{member.institution.hex()}: {reason}; `partial=True` gives what the others know"
            raise Refused(answer.code, told, answer.entry)


async def _part(session: Session, member: Member, key: TagKey, point: bytes) -> Partial:
    asker = _asker(session)
    part = await rpc.part(member.rpc, asker, member.institution, key.digest(), point, session.clock_ms)
    index = key.members.index(member.institution) + 1
    if part.index != index or not tagging.part_is_sound(part, key, point):
        raise Refused("patients.bad_part", member.institution.hex())
    return part


async def _look(session: Session, member: Member, known: bytes) -> bytes | None:
    institution = member.institution
    locator = _LOCATOR.digest(institution, known)
    sealed = await rpc.look(member.rpc, _asker(session), institution, locator, session.clock_ms)
    if sealed is None:
        return None
    nonce, rest = sealed[: boxes.CIPHER_NONCE_BYTES], sealed[boxes.CIPHER_NONCE_BYTES :]
    # Only who knows the tag could seal this: a directory cannot invent somebody.
    return boxes.decrypt(_SEAL.digest(institution, known), nonce, rest, institution)


def _asker(session: Session) -> rpc.Asker:
    return rpc.Asker(session.chain_id, session.identity, session.wallet.signing)
