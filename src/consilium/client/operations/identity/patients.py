"""Patient discovery: find a patient's id from a card that they present or from a national identifier.

    found = await patients.find(session, official_number("gb-nhs", "943 476 5919"), members)

The identifier never leaves the client. k members evaluate a blinded request, which yields the identifier's tag. The
tag derives the lookup key for each institution's directory (docs/adr/0050). A match only means that a hospital
registered a patient under this identifier, so the clinician must still check the records against the person
present.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Final

from nacl.utils import random

from consilium.client.crypto import boxes, tag_keys, tagging
from consilium.client.crypto.release import Partial
from consilium.client.crypto.tag_keys import Deal, TagKey
from consilium.client.custody import institutions
from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient, patients as rpc
from consilium.client.session import Session
from consilium.client.wallet import cards
from consilium.contracts.people import identity
from consilium.contracts.people.protection import PROTECTIONS
from consilium.formats.national_identifiers import OfficialNumber
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

FINDING: Final = "patients"
"""The label for deriving a national identifier's OPRF tag for the patient directories. Other labels yield unrelated
tags (see `tag`).
"""

SILENCE_S: Final = 2.0
"""If a member has not responded within this time, another is asked as well."""
LATE_S: Final = 5.0
"""How long a request to all institutions waits for each further response once the first has arrived. These requests are
normally quick.
"""

_LOCATOR: Final = Tag("consilium/patient-locator/1")
_SEAL: Final = Tag("consilium/patient-seal/1")


@dataclass(frozen=True, slots=True)
class Member:
    """An institution of the network with a client for its node."""

    institution: bytes
    rpc: RpcClient


async def member_of(client: RpcClient) -> Member:
    """Return the institution that a node claims to belong to. A false claim is detected when its tag proof fails.

    Args:
        client: The client for the node.

    Returns:
        The institution's id with the client.

    Raises:
        Refused: `patients.disabled` if the node belongs to no institution.
    """
    institution = (await client.status())["institution"]
    if not isinstance(institution, str):
        raise Refused("patients.disabled", client.urls[0])
    return Member(bytes.fromhex(institution), client)


async def all_members(session: Session) -> list[Member]:
    """Return every institution that runs a validator, reached through the session's node.

    Returns:
        Each institution's id with a client for it.
    """
    return [Member(*id_and_client) for id_and_client in (await institutions.discover(session.rpc)).items()]


@dataclass(frozen=True, slots=True)
class Fault:
    """An institution that failed to respond or responded incorrectly, with the error."""

    institution: bytes
    refusal: Refused


@dataclass(frozen=True, slots=True)
class Match:
    """A patient, and the institutions that registered them under the national identifier."""

    patient: bytes
    institutions: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class PatientMatches:
    """The result of a search by national identifier. Several matches mean duplicate accounts or a mistaken identifier.

    `faults` lists institutions that did not respond. An empty result is conclusive only if there are none.
    """

    matches: tuple[Match, ...]
    faults: tuple[Fault, ...]


Found = PatientMatches  # Earlier releases use this name.


@dataclass(frozen=True, slots=True)
class Shown:
    """The patient that a card identifies, whether their presence is verified, and the explanation."""

    patient: bytes
    verified: bool
    why: str


# --- the key --------------------------------------------------------------------------------------------------------


async def tag_key(session: Session) -> TagKey:
    """Return the public OPRF key for national identifiers from the session's node.

    Only that node is trusted for this, because with a forged key the directory lookups would reveal the identifier.

    Returns:
        The public key, with its members and threshold.

    Raises:
        Refused: `patients.no_key`.
    """
    return tag_keys.combine(await _load_deals(session), lambda dealer, key: True)


async def deal(session: Session, members: Sequence[bytes], threshold: int, *, fresh: bool = False) -> Deal:
    """Create this institution's contribution to the OPRF key, which must be sent to all members.

    Args:
        session: The institution's session.
        members: The institutions that will hold shares.
        threshold: The number of members needed to compute a tag.
        fresh: Whether to generate a new secret. Otherwise an existing key is reshared and all tags stay valid.

    Returns:
        The signed contribution, for `install`.

    Raises:
        Refused: `patients.bad_plan`, `patients.not_a_dealer`.
    """
    deals = () if fresh else tuple(await rpc.tag_key(session.rpc))
    previous_key = tag_keys.combine(deals, lambda dealer, key: True) if deals else None
    key_plan = tag_keys.plan(session.chain_id, members, threshold, previous_key)
    member_identities = [await session.identity_of(member) for member in key_plan.members]
    share = None
    if previous_key is not None:
        wallet = session.wallet
        share = tag_keys.share_of(deals, previous_key, session.identity, wallet.encryption)
    recipient_keys = [member_identity.encryption_key for member_identity in member_identities]
    return tag_keys.make_deal(key_plan, session.identity, session.wallet.signing, recipient_keys, share)


async def install(session: Session, deals: Sequence[Deal], *, replace: bool = False) -> TagKey:
    """Combine the members' contributions, install the key on the institution's own node, and return it.

    Args:
        deals: The members' results of `deal`.
        replace: Whether to overwrite a key that has a different secret. All patients must then be registered again.

    Returns:
        The public key.

    Raises:
        Refused: `patients.*`, `rpc.*`.
    """
    oprf_key = tag_keys.combine(deals, lambda dealer, oprf_key: True)
    await rpc.install_key(session.rpc, deals, replace=replace)
    return oprf_key


# --- tags -----------------------------------------------------------------------------------------------------------


async def tag(
    session: Session, number: OfficialNumber, members: Sequence[Member], use: str
) -> tuple[bytes, tuple[Fault, ...]]:
    """Compute a national identifier's tag, which is a pseudonym that several institutions derive jointly with an OPRF.
    Each `use` gives a different tag.

    Any member can compute the tag for any use, so never publish one: see `enrolment_tags`. Only as many members as
    needed are asked; others are added if one fails or is slow.

    Args:
        number: The national identifier.
        members: The institutions to ask, as from `all_members`.
        use: The label of the use. Each use gives a different tag.

    Returns:
        The tag, and the members that failed with their errors.

    Raises:
        Refused: `patients.no_key`, or `patients.too_few_parts` with the reasons.
    """
    tag_for, faults = await evaluate(session, number, members)
    return tag_for(use), faults


async def evaluate(
    session: Session, number: OfficialNumber, members: Sequence[Member]
) -> tuple[Callable[[str], bytes], tuple[Fault, ...]]:
    """Evaluate the OPRF once for a national identifier. Return a function that gives its tag for each use.

    The members that failed are returned too. See `tag`.
    """
    oprf_key = await tag_key(session)
    blinded_request = tagging.blind(number.encoded)
    unasked_members = [member for member in members if member.institution in oprf_key.members]
    partials_by_member: dict[bytes, Partial] = {}
    faults: list[Fault] = []
    awaited_members: set[bytes] = set()
    async with ConcurrentRequests[bytes, Partial]() as requests:
        while len(partials_by_member) < oprf_key.threshold:
            for member in list(
                unasked_members
            ):  # an institution may have several nodes but contributes one part
                if len(partials_by_member) + len(
                    awaited_members
                ) < oprf_key.threshold and member.institution not in {
                    *partials_by_member,
                    *awaited_members,
                }:
                    unasked_members.remove(member)
                    awaited_members.add(member.institution)
                    requests.start(
                        member.institution, _request_partial(session, member, oprf_key, blinded_request.point)
                    )
            if not requests.pending_ids:
                break
            reply = await requests.next(SILENCE_S if unasked_members else None)
            if reply is None:  # late responses still count
                awaited_members.clear()
                continue
            institution, partial_or_error = reply
            awaited_members.discard(institution)
            if isinstance(partial_or_error, Refused):
                faults.append(Fault(institution, partial_or_error))
            else:
                partials_by_member[institution] = partial_or_error
    if len(partials_by_member) < oprf_key.threshold:
        fault_details = "; ".join(f"{fault.institution.hex()}: {fault.refusal.words}" for fault in faults)
        count_text = f"{len(partials_by_member)} of {oprf_key.threshold} institutions answered"
        raise Refused(
            "patients.too_few_parts", f"{count_text}; {fault_details}" if fault_details else count_text
        )
    return lambda use: tagging.finish(blinded_request, oprf_key, partials_by_member.values(), use), tuple(
        faults
    )


def locator(institution: bytes, known: bytes) -> bytes:
    """Return the directory lookup key for a patient at an institution. `known` is their national identifier's tag."""
    return _LOCATOR.digest(institution, known)


async def find(
    session: Session, number: OfficialNumber, members: Sequence[Member], *, partial: bool = False
) -> PatientMatches:
    """Search institutions' directories for a national identifier. Each logs the search, and the patient can see it.

    Args:
        session: The searcher's session.
        number: The national identifier.
        members: The institutions to search.
        partial: Whether to list failing institutions in `faults` instead of raising.

    Returns:
        The matching patients.

    Raises:
        Refused: as `tag`, or the error of an institution that does not respond.
    """
    directory_tag, faults = await tag(session, number, members, FINDING)
    institutions_by_patient: dict[bytes, list[bytes]] = {}
    faults_by_institution = {fault.institution: fault for fault in faults}
    responses = await ask_all(members, lambda member: _look_up_patient(session, member, directory_tag))
    if not partial:
        _require_all(responses)
    for member, response in responses:
        if isinstance(response, Refused):
            faults_by_institution[member.institution] = Fault(member.institution, response)
        elif response is not None:
            institutions_by_patient.setdefault(response, []).append(member.institution)
    matches = tuple(
        Match(patient, tuple(dict.fromkeys(institution_ids)))
        for patient, institution_ids in institutions_by_patient.items()
    )
    return PatientMatches(matches, tuple(faults_by_institution.values()))


async def register(
    session: Session,
    patient: bytes,
    number: OfficialNumber,
    members: Sequence[Member],
    *,
    agreed: rpc.Agreed = "patient",
) -> None:
    """Register a patient of this institution for discovery by national identifier.

    Args:
        session: The institution's session, with its own node's token.
        patient: The patient's id.
        number: The patient's national identifier.
        members: The institutions that compute the identifier's tag, as from `all_members`.
        agreed: Who agreed to the registration: the patient or a representative.

    Raises:
        Refused: `patients.not_enrolled_here`, `patients.number_taken`, `patients.too_many_numbers`, and as `tag`.
    """
    directory_tag, _ = await tag(session, number, members, FINDING)
    institution = session.identity
    nonce = random(boxes.CIPHER_NONCE_BYTES)
    encrypted_patient = nonce + boxes.encrypt(
        _SEAL.digest(institution, directory_tag), nonce, patient, institution
    )
    await rpc.register(session.rpc, patient, locator(institution, directory_tag), encrypted_patient, agreed)


async def forget(session: Session, patient: bytes) -> int:
    """Remove a patient from this institution's directory.

    Args:
        patient: The patient's id.

    Returns:
        The number of identifiers removed.
    """
    return await rpc.forget(session.rpc, patient)


# --- patient operations -----------------------------------------------------------------------------------------------


async def seen(session: Session, member: Member) -> rpc.SeenValue:
    """Return how many identifiers an institution has registered for the session's patient, and who searched for them.

    Args:
        member: The institution to ask.

    Returns:
        The institution's own report.
    """
    requester = rpc.Asker(session.chain_id, session.identity, await request_key(session))
    return await rpc.seen(member.rpc, requester, member.institution, session.clock_ms)


async def withdraw(session: Session, member: Member) -> int:
    """Remove the session's patient from an institution's directory.

    Args:
        member: The institution to ask.

    Returns:
        The number of identifiers removed.
    """
    requester = rpc.Asker(session.chain_id, session.identity, await request_key(session))
    return await rpc.withdraw(member.rpc, requester, member.institution, session.clock_ms)


def card(
    session: Session,
    *,
    ttl_ms: int = cards.CARD_TTL_MS,
    reader: bytes | None = None,
    now_ms: int | None = None,
) -> str:
    """Create a signed, short-lived card that the session's patient presents at reception.

    Args:
        ttl_ms: The validity period in milliseconds, at most `cards.CARD_TTL_MS`.
        reader: The only institution that may use the card. None means any.
        now_ms: The start of the period, in milliseconds since 1970. The default is the session's clock.

    Returns:
        The card's text.

    Raises:
        Refused: `patients.bad_card` if `ttl_ms` is out of range.
    """
    if not 0 < ttl_ms <= cards.CARD_TTL_MS:
        raise Refused(
            "patients.bad_card", f"a card can be valid for at most {cards.CARD_TTL_MS // 60_000} minutes"
        )
    not_after_ms = (session.clock_ms if now_ms is None else now_ms) + ttl_ms
    return cards.make_card(session.wallet, session.identity, session.chain_id, not_after_ms, reader)


async def leave_card(session: Session, text: str) -> str:
    """Deposit a card on the session's node and return the one-time key that retrieves it.

    Args:
        text: The result of `card`.

    Returns:
        The one-time key, for `take_card`.
    """
    one_time_key = cards.new_one_time_key()
    await rpc.leave_card(session.rpc, cards.one_time_key_hash(one_time_key), text)
    return one_time_key


# --- reception operations ---------------------------------------------------------------------------------------------


async def read_card(session: Session, text: str) -> Shown:
    """Read a patient's card and check whether it proves their presence.

    Args:
        text: The card's text.

    Returns:
        The patient's id, whether the card proves presence, and why. An expired card does not raise an error.

    Raises:
        Refused: `patients.bad_card`, `genesis.wrong_network`, `identity.unknown`.
    """
    parsed_card = cards.read_card(text)
    if parsed_card.network != session.chain_id[:4]:
        raise Refused("genesis.wrong_network", "the card is for another network")
    patient_identity = await session.identity_of(parsed_card.patient)
    if patient_identity.kind != identity.PATIENT:
        raise Refused("patients.bad_card", "the identity on the card is not a patient")
    if await session.state(PROTECTIONS, parsed_card.patient) is not None:
        return Shown(parsed_card.patient, False, "an institution holds this account's key, not the patient")
    employer = (await session.identity_of(session.identity)).sponsor or session.identity
    readers = (session.identity, employer)
    if not any(
        parsed_card.is_signed_by(key, session.chain_id, reader)
        for key in patient_identity.keys
        for reader in readers
    ):
        return Shown(
            parsed_card.patient, False, "no key of this patient signed the card for this institution"
        )
    remaining_ms = parsed_card.not_after_ms - session.clock_ms
    if remaining_ms <= -cards.CLOCK_MS_MAX:
        return Shown(parsed_card.patient, False, f"the card expired {-remaining_ms // 60_000} minutes ago")
    if remaining_ms > cards.CARD_TTL_MS + cards.CLOCK_MS_MAX:
        return Shown(parsed_card.patient, False, "the card's validity period is longer than allowed")
    return Shown(parsed_card.patient, True, "the patient's own key signed the card minutes ago")


async def take_card(session: Session, one_time_key: str, members: Sequence[Member]) -> Shown:
    """Retrieve and read the card behind a one-time key.

    Args:
        one_time_key: The key from `leave_card`.
        members: The institutions to ask, as from `all_members`.

    Returns:
        The same result as `read_card`.

    Raises:
        Refused: `patients.unknown_card`, and as `read_card`.
    """
    key_hash = cards.one_time_key_hash(one_time_key)

    async def fetch_card(member: Member) -> str | None:
        return await rpc.take_card(
            member.rpc, asker_of(session), member.institution, key_hash, session.clock_ms
        )

    responses = await ask_all(members, fetch_card, is_enough=lambda response: isinstance(response, str))
    for _, response in responses:
        if isinstance(response, str):
            return await read_card(session, response)
    failures = [
        f"{member.institution.hex()}: {response.words}"
        for member, response in responses
        if isinstance(response, Refused)
    ]
    raise Refused("patients.unknown_card", "; ".join(failures))


# --- internal ---------------------------------------------------------------------------------------------------------


async def _load_deals(session: Session) -> tuple[Deal, ...]:
    deals = await rpc.tag_key(session.rpc)
    if not deals:
        raise Refused("patients.no_key")
    return deals


async def ask_all[T](
    members: Sequence[Member],
    ask: Callable[[Member], Coroutine[Any, Any, T]],
    is_enough: Callable[[T | Refused], bool] = lambda response: False,
) -> list[tuple[Member, T | Refused]]:
    """Ask all members concurrently until a response satisfies `is_enough`.

    Errors and timeouts are returned as results.
    """
    responses_by_index: dict[int, T | Refused] = {}
    async with ConcurrentRequests[int, T]() as requests:
        for index, member in enumerate(members):
            requests.start(index, ask(member))
        while requests.pending_ids:
            reply = await requests.next(LATE_S if responses_by_index else None)
            if reply is None:
                break
            responses_by_index[reply[0]] = reply[1]
            if is_enough(reply[1]):
                break
    timeout_error = Refused("rpc.timeout", "this institution did not respond in time, although others did")
    return [(member, responses_by_index.get(index, timeout_error)) for index, member in enumerate(members)]


def _require_all(responses: Sequence[tuple[Member, bytes | Refused | None]]) -> None:
    """Raise the error of any institution for which no node responded."""
    responding_institutions = {
        member.institution for member, response in responses if not isinstance(response, Refused)
    }
    for member, response in responses:
        if isinstance(response, Refused) and member.institution not in responding_institutions:
            reason = response.words.removesuffix(".")
            detail = (
                f"{member.institution.hex()}: {reason}; pass `partial=True` to get the other institutions' "
                "results"
            )
            raise Refused(response.code, detail, response.entry)


async def _request_partial(
    session: Session, member: Member, oprf_key: TagKey, blinded_point: bytes
) -> Partial:
    requester = asker_of(session)
    partial_evaluation = await rpc.part(
        member.rpc, requester, member.institution, oprf_key.digest(), blinded_point, session.clock_ms
    )
    index = oprf_key.members.index(member.institution) + 1
    if partial_evaluation.index != index or not tagging.part_is_valid(
        partial_evaluation, oprf_key, blinded_point
    ):
        raise Refused("patients.bad_part", member.institution.hex())
    return partial_evaluation


async def _look_up_patient(session: Session, member: Member, directory_tag: bytes) -> bytes | None:
    institution = member.institution
    encrypted_patient = await rpc.look(
        member.rpc, asker_of(session), institution, locator(institution, directory_tag), session.clock_ms
    )
    if encrypted_patient is None:
        return None
    nonce, ciphertext = (
        encrypted_patient[: boxes.CIPHER_NONCE_BYTES],
        encrypted_patient[boxes.CIPHER_NONCE_BYTES :],
    )
    # Encrypting this requires the tag, so a directory cannot forge a match.
    return boxes.decrypt(_SEAL.digest(institution, directory_tag), nonce, ciphertext, institution)


def asker_of(session: Session) -> rpc.Asker:
    """Return the signer of the session's discovery requests."""
    return rpc.Asker(session.chain_id, session.identity, session.wallet.signing)
