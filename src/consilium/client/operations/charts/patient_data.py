"""Log what applications disclose about patients, and let patients fetch those entries and the applications' data.

The chain must not show which insurer, pharmacy or buyer has a patient's data, so a patient asks every member.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Generic, TypeVar, cast

import msgspec

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import envelope_digest
from consilium.client.crypto.obligations import open_conditions
from consilium.client.custody import institutions
from consilium.client.operations.charts.own_records import committed_at
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc import RpcClient
from consilium.client.rpc.disclosure_log import (
    PATIENTS_PER_CALL_MAX,
    DataItem,
    Disclosure,
    LoggedValue,
    PageValue,
    Part,
    ProvedDisclosure,
    ResearchUse,
    data_request_digest,
    log_request_digest,
)
from consilium.client.session import Session
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.people import identity
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

NO_LOG: Final = "readings.not_yours"
"""The error of a node that has no institution's wallet, and therefore no log and no database."""
PAGES_MAX: Final = 256
"""The number of pages after which a patient stops asking one institution, which bounds the memory that it can cost."""
CATCH_UP: Final = Retry(first_s=0.05, max_s=0.5, within_s=5.0)
"""How long a member's node may take to commit the block with a request for an accounting."""

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Disclosed:
    """A disclosure that `institution` reports.

    `logged_ms` is None if it is not in the institution's signed log. `committed_ms` is None until the ledger has
    committed to the entry.
    """

    institution: bytes
    disclosure: Disclosure
    logged_ms: int | None
    committed_ms: int | None
    proof: ProvedDisclosure


@dataclass(frozen=True, slots=True)
class Collected(Generic[_T]):
    """The items from each institution that answered, and the error of each that did not."""

    items: dict[bytes, list[_T]]
    errors: dict[bytes, Refused]


async def log_disclosure(session: Session, disclosure: Disclosure, patients: Sequence[bytes]) -> bool:
    """Log a disclosure of patients' data at the node of the session's institution, before the data leaves.

    This is idempotent. It does nothing if the institution has no log that patients could reach, because it runs no
    validator, or one of an earlier release.

    Args:
        disclosure: The recipient, the purpose, and the object that contains the data.
        patients: The patients whose data is disclosed.

    Returns:
        False if the institution has no such log.

    Raises:
        Refused: `rpc.*` or `database.*` if the log is unavailable, `readings.*`, `consent.unknown_purpose`.
    """
    node = (await institutions.discover(session.rpc)).get(session.identity)
    if node is None:
        return False
    signing, distinct = session.wallet.signing, sorted(set(patients))
    for start in range(0, len(distinct), PATIENTS_PER_CALL_MAX):
        some, asked_ms = distinct[start : start + PATIENTS_PER_CALL_MAX], session.clock_ms
        params = {
            "disclosure": codec.encode(disclosure),
            "patients": [one.hex() for one in some],
            "key": signing.public.hex(),
            "asked_ms": asked_ms,
            "signature": signing.sign(log_request_digest(session.chain_id, disclosure, some, asked_ms)).hex(),
        }
        try:
            await node.ask("disclosures.log", params, LoggedValue)
        except Refused as refusal:
            if refusal.code not in (NO_LOG, "rpc.unknown_method"):
                raise
            return False
    return True


async def is_erased(session: Session, patient: bytes) -> bool:
    """Check whether the ledger has erased a whole patient.

    Args:
        patient: The patient's id.

    Returns:
        Whether the patient is erased. It is False for an id that the ledger does not know.
    """
    return await session.state(ERASED_PATIENTS, patient) is not None


async def erased_patients(session: Session, patients: Sequence[bytes]) -> list[bytes]:
    """Check many patients like `is_erased`, in batched requests.

    Args:
        patients: The patients' ids.

    Returns:
        The ids of those whom the ledger has erased.
    """
    found = await session.states(ERASED_PATIENTS, patients)
    return [patient for patient, erasure in zip(patients, found, strict=True) if erasure is not None]


async def require_not_erased(session: Session, patient: bytes) -> None:
    """Check that the ledger has not erased a patient, before an application stores new data about them.

    Args:
        patient: The patient's id. An id that the ledger does not know passes.

    Raises:
        Refused: `erasure.erased`.
    """
    if await is_erased(session, patient):
        raise Refused("erasure.erased", f"patient {patient.hex()}")


async def disclosures_of(session: Session) -> Collected[Disclosed]:
    """Ask every member what its applications have disclosed about the session's patient, and verify the entries.

    Returns:
        The disclosures of each institution. One that alters an entry or leaves a gap has the error
        `accounting.broken`. Nothing shows whether an institution has left out its newest entries.
    """
    collected = await _collect(session, "disclosures", ProvedDisclosure)
    verified: dict[bytes, list[Disclosed]] = {}
    for institution, found in collected.items.items():
        try:
            _require_no_gap(found)
            verified[institution] = [await _verified(session, institution, one) for one in found]
        except Refused as refusal:
            collected.errors[institution] = refusal
    return Collected(verified, collected.errors)


async def research_uses_of(session: Session, patient: bytes, consultation: bytes) -> Collected[ResearchUse]:
    """Ask every member, as an auditor or a representative, when it used a patient's data for research.

    Args:
        patient: The patient's id.
        consultation: The transaction in which the session requested the accounting (`Accounting.consultation`).

    Returns:
        The uses that each institution reports. They have no proof, because a proof would reveal the order or inquiry.
    """
    return await _collect(session, "research", ResearchUse, consultation, patient)


async def data_of(session: Session) -> Collected[DataItem]:
    """Ask every member what its applications store about the session's patient.

    Returns:
        The items of each institution, such as claims and device readings. They are that institution's unproven word.
    """
    return await _collect(session, "data", DataItem)


async def conditions_of(session: Session, consent: bytes) -> Sequence[Condition]:
    """Fetch and decrypt the conditions of a consent of the session's patient, through any node.

    Args:
        consent: The consent's id.

    Returns:
        The conditions, which are empty if the consent has none.

    Raises:
        Refused: `consent.unknown`, `vault.unknown` if no member returns them, or `sealing.wrong_key` if they are
            not encrypted for this wallet.
    """
    held = await session.state(CONSENTS, consent)
    if held is None:
        raise Refused("consent.unknown", consent.hex())
    if held.obligations is None:
        return ()
    ids = [one for one in (consent, held.parent) if one is not None]
    try:
        raw = await session.rpc.get_envelope(held.obligations)
    except Refused:  # The node is not a custodian, or the caller lacks its token.
        answers = (await _collect(session, "conditions", bytes, consent)).items.values()
        matching = [one for items in answers for one in items if envelope_digest(one) == held.obligations]
        if not matching:
            raise Refused("vault.unknown", "no member returned the consent's conditions") from None
        raw = matching[0]
    return open_conditions(raw, held.obligations, session.chain_id, ids, session.wallet.encryption).conditions


async def _collect(
    session: Session, part: Part, kind: type[_T], selector: bytes | None = None, patient: bytes | None = None
) -> Collected[_T]:
    nodes = await institutions.discover(session.rpc)
    collected: Collected[_T] = Collected({}, {})

    async def ask(institution: bytes) -> list[_T] | Refused:
        node, whose = nodes[institution], patient or session.identity
        fetch = partial(_fetch, session, node, institution, whose, part, kind, selector)
        try:
            return await CATCH_UP.call(fetch, "accounting.unknown")
        except Refused as refusal:
            return [] if refusal.code == NO_LOG else refusal

    for institution, answer in zip(nodes, await in_parts(nodes, ask), strict=True):
        if isinstance(answer, Refused):
            collected.errors[institution] = answer
        else:
            collected.items[institution] = answer
    return collected


async def _fetch(
    session: Session,
    node: RpcClient,
    institution: bytes,
    patient: bytes,
    part: Part,
    kind: type[_T],
    selector: bytes | None,
) -> list[_T]:
    ephemeral, signing = boxes.new_box_key(), session.wallet.signing
    decode = msgspec.json.decode if part in ("data", "research") else msgspec.msgpack.decode
    found: list[_T] = []
    for _ in range(PAGES_MAX):
        asked_ms = session.clock_ms
        digest = data_request_digest(
            chain_id=session.chain_id,
            institution=institution,
            patient=patient,
            part=part,
            asked_ms=asked_ms,
            ephemeral=ephemeral.public,
        )
        params = {
            "patient": patient.hex(),
            "part": part,
            "after": len(found),
            "key": signing.public.hex(),
            "asked_ms": asked_ms,
            "ephemeral": ephemeral.public.hex(),
            "signature": signing.sign(digest).hex(),
        }
        if selector is not None:
            params["consultation" if part == "research" else "consent"] = selector.hex()
        page = await node.ask("patients.data", params, PageValue)
        try:
            items = msgspec.msgpack.decode(boxes.open_sealed(ephemeral, page.sealed), type=list[bytes])
            found += cast("list[_T]", items) if kind is bytes else [decode(one, type=kind) for one in items]
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused(
                "codec.malformed", f"the answer of institution {institution.hex()}: {error}"
            ) from None
        if not page.more:
            return found
    raise Refused("codec.oversized", f"institution {institution.hex()} sent more than {PAGES_MAX} pages")


def _require_no_gap(found: Sequence[ProvedDisclosure]) -> None:
    for number, entry in enumerate((one.entry for one in found if one.entry is not None), 1):
        if entry.number != number:
            raise Refused("accounting.broken", f"disclosure {number} is missing")


async def _verified(session: Session, institution: bytes, proved: ProvedDisclosure) -> Disclosed:
    entry, logged = proved.entry, proved.logged
    if entry is not None and (entry.patient, entry.disclosure) != (session.identity, proved.disclosure):
        raise Refused("accounting.broken", f"entry {entry.number} is for another patient or disclosure")
    if entry is None or logged is None:
        return Disclosed(institution, proved.disclosure, None, None, proved)
    leaf = logged.entry
    if (leaf.entry, leaf.institution) != (entry.digest, institution):
        raise Refused("accounting.broken", f"disclosure {entry.number} does not match its entry in the log")
    known = await session.state(identity.KEYS, logged.institution_key)
    if (
        known is None
        or known.identity != institution
        or not verify(logged.institution_key, leaf.hash, logged.signature)
    ):
        raise Refused("accounting.broken", f"disclosure {entry.number} is not signed by {institution.hex()}")
    committed_ms = await committed_at(session, leaf, proved.batch, proved.proof, f"disclosure {entry.number}")
    return Disclosed(institution, entry.disclosure, leaf.read_ms, committed_ms, proved)
