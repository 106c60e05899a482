"""Log what applications disclose about patients, and let patients fetch those entries and the applications' data.

The chain must not show which insurer, pharmacy or buyer has a patient's data, so a patient asks every member.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, cast

import msgspec

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import envelope_digest
from consilium.client.crypto.obligations import open_conditions
from consilium.client.custody import institutions
from consilium.client.operations.charts.own_records import committed_at
from consilium.client.operations.network.history import in_parts
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient
from consilium.client.rpc.disclosure_log import (
    PATIENTS_PER_CALL_MAX,
    DataItem,
    Disclosure,
    LoggedValue,
    MergedAccount,
    PageValue,
    Part,
    ProvedDisclosure,
    ResearchUse,
    RetainedData,
    StaffRead,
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
"""The maximum number of pages that a patient fetches from one institution, which bounds the memory that its response
can use.
"""
CATCH_UP: Final = Retry(first_s=0.05, max_s=0.5, within_s=5.0)
"""How long a member's node may take to commit the block with a request for an accounting, or with an erasure."""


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
class Collected[T]:
    """The items from each institution that answered, and the error of each that did not."""

    items: dict[bytes, list[T]]
    errors: dict[bytes, Refused]


async def log_disclosure(session: Session, disclosure: Disclosure, patients: Sequence[bytes]) -> bool:
    """Log a disclosure of patients' data at the node of the session's institution, before the data leaves.

    This is idempotent. It does nothing if the institution has no log, because it runs neither a node nor a
    gateway that can be reached, or because that node is of an earlier release.

    Args:
        disclosure: The recipient, the purpose, and the object that contains the data.
        patients: The patients whose data is disclosed.

    Returns:
        False if the institution has no such log.

    Raises:
        Refused: `rpc.*` or `database.*` if the log is unavailable, `readings.*`, `consent.unknown_purpose`.
    """
    validators = await institutions.discover(session.rpc)
    node = validators.get(session.identity) or await institutions.node_of(session.rpc, session.identity)
    if node is None:
        return False
    signing_key, distinct_patients = session.wallet.signing, sorted(set(patients))
    for start in range(0, len(distinct_patients), PATIENTS_PER_CALL_MAX):
        batch, requested_ms = distinct_patients[start : start + PATIENTS_PER_CALL_MAX], session.clock_ms
        params = {
            "disclosure": codec.encode(disclosure),
            "patients": [patient.hex() for patient in batch],
            "key": signing_key.public.hex(),
            "asked_ms": requested_ms,
            "signature": signing_key.sign(
                log_request_digest(session.chain_id, disclosure, batch, requested_ms)
            ).hex(),
        }
        try:
            await node.ask("disclosures.log", params, LoggedValue)
        except Refused as refusal:
            has_no_node = refusal.code == "rpc.unreachable" and session.identity not in validators
            if refusal.code not in (NO_LOG, "rpc.unknown_method") and not has_no_node:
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
    erasures = await session.states(ERASED_PATIENTS, patients)
    return [patient for patient, erasure in zip(patients, erasures, strict=True) if erasure is not None]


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
    responses = await _collect(session, "disclosures", ProvedDisclosure)
    disclosures_by_institution: dict[bytes, list[Disclosed]] = {}
    for institution, proved_disclosures in responses.items.items():
        try:
            _require_no_gap(proved_disclosures)
            disclosures_by_institution[institution] = [
                await _verify_disclosure(session, institution, proved_disclosure)
                for proved_disclosure in proved_disclosures
            ]
        except Refused as refusal:
            responses.errors[institution] = refusal
    return Collected(disclosures_by_institution, responses.errors)


async def research_uses_of(session: Session, patient: bytes, consultation: bytes) -> Collected[ResearchUse]:
    """Ask every member, as an auditor or a representative, when it used a patient's data for research.

    Args:
        patient: The patient's id.
        consultation: The transaction in which the session requested the accounting (`Accounting.consultation`).

    Returns:
        The uses that each institution reports. They have no proof, because a proof would reveal the order or inquiry.
    """
    return await _collect(session, "research", ResearchUse, consultation, patient)


async def staff_reads_of(
    session: Session, patient: bytes | None = None, consultation: bytes | None = None
) -> Collected[StaffRead]:
    """Ask every member which of its staff read a patient's data, in the chart or in an application.

    Args:
        patient: The patient's id, if the session is a representative's or an auditor's.
        consultation: The transaction in which such a session requested the accounting (`Accounting.consultation`).

    Returns:
        The reads that each institution reports. Anyone but the patient gets only the openings of general records.
    """
    return await _collect(session, "reads", StaffRead, consultation, patient)


async def retained_data_of(session: Session) -> Collected[RetainedData]:
    """Ask every member what its retention rules have kept about the session's patient, who must be erased.

    Returns:
        For each institution, an entry for each of its rules that applied to the erasure. Nothing proves the answers.

    Raises:
        Refused: `erasure.unknown` if the whole patient is not erased.
    """
    if not await is_erased(session, session.identity):
        raise Refused("erasure.unknown", f"patient {session.identity.hex()} has no erasure of all their data")
    return await _collect(session, "retained", RetainedData)


async def data_of(session: Session) -> Collected[DataItem]:
    """Ask every member what its applications store about the session's patient.

    Returns:
        The items of each institution, such as claims and device readings. Nothing proves that they are accurate.
    """
    return await _collect(session, "data", DataItem)


async def merged_accounts_of(session: Session) -> Collected[MergedAccount]:
    """Ask every member which accounts its staff have merged with that of the session's patient.

    Returns:
        The accounts that each institution reports. A member of an earlier release has no merges, and is left out.
    """
    responses = await _collect(session, "merges", MergedAccount)
    errors = {
        institution: error
        for institution, error in responses.errors.items()
        if error.code not in ("rpc.invalid_params", "rpc.unknown_method")
    }
    return Collected(responses.items, errors)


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
    consent_entry = await session.state(CONSENTS, consent)
    if consent_entry is None:
        raise Refused("consent.unknown", consent.hex())
    if consent_entry.obligations is None:
        return ()
    consent_ids = [consent_id for consent_id in (consent, consent_entry.parent) if consent_id is not None]
    try:
        raw = await session.rpc.get_envelope(consent_entry.obligations)
    except Refused:  # The node is not a custodian, or the caller lacks its token.
        responses = (await _collect(session, "conditions", bytes, consent)).items.values()
        matching_documents = [
            document
            for documents in responses
            for document in documents
            if envelope_digest(document) == consent_entry.obligations
        ]
        if not matching_documents:
            raise Refused("vault.unknown", "no member returned the consent's conditions") from None
        raw = matching_documents[0]
    return open_conditions(
        raw, consent_entry.obligations, session.chain_id, consent_ids, session.wallet.encryption
    ).conditions


async def _collect[T](
    session: Session,
    part: Part,
    item_type: type[T],
    selector: bytes | None = None,
    patient: bytes | None = None,
) -> Collected[T]:
    nodes = await institutions.all_members(session.rpc)
    responses: Collected[T] = Collected({}, {})

    async def ask(institution: bytes) -> list[T] | Refused:
        node, patient_id = nodes[institution], patient or session.identity
        fetch = partial(_fetch, session, node, institution, patient_id, part, item_type, selector)
        try:
            return await CATCH_UP.call(
                fetch, "erasure.unknown" if part == "retained" else "accounting.unknown"
            )
        except Refused as refusal:
            return [] if refusal.code == NO_LOG else refusal

    for institution, response in zip(nodes, await in_parts(nodes, ask), strict=True):
        if isinstance(response, Refused):
            responses.errors[institution] = response
        else:
            responses.items[institution] = response
    return responses


async def _fetch[T](
    session: Session,
    node: RpcClient,
    institution: bytes,
    patient: bytes,
    part: Part,
    item_type: type[T],
    selector: bytes | None,
) -> list[T]:
    ephemeral_key, signing_key = boxes.new_box_key(), await request_key(session)
    decode = msgspec.msgpack.decode if part in ("disclosures", "conditions") else msgspec.json.decode
    decoded_items: list[T] = []
    for _ in range(PAGES_MAX):
        requested_ms = session.clock_ms
        digest = data_request_digest(
            chain_id=session.chain_id,
            institution=institution,
            patient=patient,
            part=part,
            asked_ms=requested_ms,
            ephemeral=ephemeral_key.public,
        )
        params = {
            "patient": patient.hex(),
            "part": part,
            "after": len(decoded_items),
            "key": signing_key.public.hex(),
            "asked_ms": requested_ms,
            "ephemeral": ephemeral_key.public.hex(),
            "signature": signing_key.sign(digest).hex(),
        }
        if selector is not None:
            params["consent" if part == "conditions" else "consultation"] = selector.hex()
        page = await node.ask("patients.data", params, PageValue)
        try:
            raw_items = msgspec.msgpack.decode(
                boxes.open_sealed(ephemeral_key, page.sealed), type=list[bytes]
            )
            decoded_items += (
                cast("list[T]", raw_items)
                if item_type is bytes
                else [decode(raw_item, type=item_type) for raw_item in raw_items]
            )
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused(
                "codec.malformed", f"the answer of institution {institution.hex()}: {error}"
            ) from None
        if not page.more:
            return decoded_items
    raise Refused("codec.oversized", f"institution {institution.hex()} sent more than {PAGES_MAX} pages")


def _require_no_gap(disclosures: Sequence[ProvedDisclosure]) -> None:
    for number, entry in enumerate(
        (disclosure.entry for disclosure in disclosures if disclosure.entry is not None), 1
    ):
        if entry.number != number:
            raise Refused("accounting.broken", f"disclosure {number} is missing")


async def _verify_disclosure(
    session: Session, institution: bytes, proved_disclosure: ProvedDisclosure
) -> Disclosed:
    entry, signed_leaf = proved_disclosure.entry, proved_disclosure.logged
    if entry is not None and (entry.patient, entry.disclosure) != (
        session.identity,
        proved_disclosure.disclosure,
    ):
        raise Refused("accounting.broken", f"entry {entry.number} is for another patient or disclosure")
    if entry is None or signed_leaf is None:
        return Disclosed(institution, proved_disclosure.disclosure, None, None, proved_disclosure)
    leaf = signed_leaf.entry
    if (leaf.entry, leaf.institution) != (entry.digest, institution):
        raise Refused("accounting.broken", f"disclosure {entry.number} does not match its entry in the log")
    key_entry = await session.state(identity.KEYS, signed_leaf.institution_key)
    if (
        key_entry is None
        or key_entry.identity != institution
        or not verify(signed_leaf.institution_key, leaf.hash, signed_leaf.signature)
    ):
        raise Refused("accounting.broken", f"disclosure {entry.number} is not signed by {institution.hex()}")
    committed_ms = await committed_at(
        session, leaf, proved_disclosure.batch, proved_disclosure.proof, f"disclosure {entry.number}"
    )
    return Disclosed(institution, entry.disclosure, leaf.read_ms, committed_ms, proved_disclosure)
