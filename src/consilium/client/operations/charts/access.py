"""Request access to records, fetch what custodians release, and decrypt it.

The ledger decides on a request, and custodians release only what a decision allows. The reader verifies each
envelope against its on-chain anchor and each data key against the envelope's commitment, so the result is exactly what
the author encrypted. A record that cannot be decrypted is reported with the reason and does not block the others.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, overload

from consilium.client.certified_state import CertifiedState, judge_all
from consilium.client.content_ids import is_listing
from consilium.client.continuations import standing_of
from consilium.client.crypto import boxes, records as sealing
from consilium.client.crypto.envelope import (
    Context,
    EnvelopeHead,
    SignedHeader,
    key_commitment,
    parse_anchored,
)
from consilium.client.crypto.record_streams import Evidence, evidence_of
from consilium.client.crypto.release import Partial, SegmentPartial
from consilium.client.crypto.segments import SegmentKey, combine_segment
from consilium.client.crypto.sharing import CompartmentKey
from consilium.client.custody import institutions, resharing, routing
from consilium.client.custody.fanout import SILENT
from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.custody.releases import (
    FETCH_BYTES_MAX as FETCH_BYTES_MAX,
    FETCH_TIMEOUT_S as FETCH_TIMEOUT_S,
    PAGES_MAX as PAGES_MAX,
    WITHHELD_BYTES as WITHHELD_BYTES,
    Answer,
    fetch_release,
)
from consilium.client.documents import part2_notice
from consilium.client.operations.network.history import in_parts, records_of
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.session import Session, require_at_most
from consilium.contracts.access import access
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.contracts.writing import standing, writing
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.ledger.state import StateReader
from consilium.runtime.retry import Attempts, Retry

_RELEASE_TAG: Final = Tag("consilium/release-request/1")
COPIED_S: Final = 15.0
"""How long custodians may take to copy a new record's envelope from its author."""
COPIED_POLL_S: Final = 0.25
NOT_COPIED: Final = "vault.unknown"
LOST: Final = (NOT_COPIED, "custodian.no_share")
"""The error codes of a custodian that is working, but lacks a record or its key share."""
REPLACED: Final = ("custodian.no_share", "its author has since restricted or withdrawn this version")
"""The code and detail with which a custodian refuses an earlier version. Gateways of release 0.5.0 would take any other
code for an outage, and hold back the patient's new results.
"""
LARGE: Final = "vault.oversized"
"""The error code for a record too large for memory. `files.fetch` streams such records."""

LATE_S: Final = 0.5
"""How long to wait for slower custodians before checking on the ledger whether the responses so far suffice."""
SPARE_AFTER_S: Final = 2.0
"""How long to wait for the custodians that were asked first before also asking the spare ones."""
SPARE_AFTER_RECORD_S: Final = 0.001
"""How much each record of a listed chart adds to that wait."""
SEGMENT_READ_RECORDS_MIN: Final = 16
"""The number of listed records from which a read asks for segments. Fewer gain little."""
MANY_RECORDS: Final = 64
"""The number of listed records from which a read counts as large. A large read waives the proofs of partial
decryptions, and asks only as many direct clients as it needs. Each measure saves the custodians time, but can cost an
extra round trip.
"""


@dataclass(frozen=True, slots=True)
class DecidedRequest:
    """An access request with the ledger's decision.

    The `ephemeral` key decrypts the custodians' responses. It is only ever stored encrypted to the reader's wallet
    (`decisions`). With `with_evidence`, each decrypted record keeps its data key, as an export needs.

    A reader who has listed the chart names the records that it needs from whole compartments in `wanted_ids`, and no
    other record is decrypted. The custodians are asked to apply `only`.
    """

    transaction: bytes
    height: int
    decision: access.Decision
    ephemeral: boxes.BoxKey
    with_evidence: bool = False
    wanted_ids: frozenset[bytes] | None = None
    only: ReleaseFilter | None = None

    @property
    def allowed(self) -> bool:
        """Whether every verdict allows access."""
        return all(verdict.allow for verdict in self.decision.verdicts)


Asked = DecidedRequest  # Earlier releases use this name.


@dataclass(frozen=True, slots=True)
class Opened:
    """A decrypted record. `written` gives the author's authorisation to write to this chart and whether that is
    confirmed, or None if the network did not yet require one. `evidence` is None unless the request has
    `with_evidence`. With `is_listed`, `payload` is only a large record's listing (`documents.listings`).
    """

    record: bytes
    payload: bytes
    header: SignedHeader
    written: writing.Written | None = None
    evidence: Evidence | None = None
    is_listed: bool = False

    @property
    def notice(self) -> str | None:
        """The legal notice (42 CFR part 2) that must accompany the record, or None."""
        return part2_notice.notice_of(self.header.fields)


@dataclass(frozen=True, slots=True)
class Withheld:
    """An allowed record that could not be fetched or decrypted, with the error.

    `record` is None if the error applies to all the records of the verdict with the index `verdict`.
    """

    verdict: int
    record: bytes | None
    refusal: Refused


@dataclass(frozen=True, slots=True)
class Fetched(Sequence[Opened]):
    """The decrypted records in decision order, unconfirmed ones last, and the list of withheld records."""

    opened: tuple[Opened, ...]
    withheld: tuple[Withheld, ...] = ()

    def __len__(self) -> int:
        return len(self.opened)

    @overload
    def __getitem__(self, index: int) -> Opened: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[Opened]: ...

    def __getitem__(self, index: int | slice) -> Opened | Sequence[Opened]:
        return self.opened[index]


class _DecryptionInput(NamedTuple):
    """The inputs needed to decrypt one record."""

    identifier: bytes
    record: records.Record
    key: CompartmentKey
    envelope: bytes
    partials: list[Partial | SegmentPartial]
    with_evidence: bool = False


class _ShortcutFailed(Exception):
    """Signals that a record did not open, and that the reader needs each custodian's envelope, partial decryption and
    proof for it. Those either open the record or identify the faulty party.
    """


class _LedgerCache:
    """A cache of record entries and compartment keys for the duration of one read."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._records: dict[bytes, records.Record | None] = {}
        self._keys: dict[tuple[bytes, int], CompartmentKey] = {}
        self._allowed_ids: list[bytes] | None = None

    async def entries(self, record_ids: Sequence[bytes]) -> dict[bytes, records.Record | None]:
        """Return the records' entries in certified state."""
        uncached_ids = [record_id for record_id in record_ids if record_id not in self._records]
        fetched_records = await self.session.states(records.RECORDS, uncached_ids)
        self._records.update(zip(uncached_ids, fetched_records, strict=True))
        return {record_id: self._records[record_id] for record_id in record_ids}

    async def key(self, record: records.Record) -> CompartmentKey:
        """Return the compartment key to which a record is encrypted. Raises Refused `records.unknown_compartment`."""
        epoch_id = (record.compartment, record.epoch)
        if epoch_id not in self._keys:
            self._keys[epoch_id] = await compartment_key(self.session, *epoch_id)
        return self._keys[epoch_id]

    def forget_keys(self) -> None:
        """Drop the cached keys, whose commitments a re-sharing may have changed."""
        self._keys.clear()

    async def allowed(self, access_request: DecidedRequest) -> dict[bytes, records.Record | None]:
        """Return all records that the decision allows: those it lists, and the visible records of allowed
        compartments.
        """
        if self._allowed_ids is None and access_request.wanted_ids is not None:
            self._allowed_ids = sorted(access_request.wanted_ids)
        if self._allowed_ids is None:
            allowing_verdicts = [verdict for verdict in access_request.decision.verdicts if verdict.allow]
            record_ids = [record_id for verdict in allowing_verdicts for record_id in verdict.records or ()]
            for patient in dict.fromkeys(
                verdict.patient for verdict in allowing_verdicts if verdict.records is None
            ):
                if patient is not None:
                    record_lines = await records_of(self.session.rpc, patient)
                    visible_records = await self.entries(
                        [line.record for line in record_lines if line.visible]
                    )
                    record_ids += [
                        record_id
                        for record_id, record in visible_records.items()
                        if verdict_of(access_request, record_id, record) is not None
                    ]
            self._allowed_ids = list(dict.fromkeys(record_ids))
        return await self.entries(self._allowed_ids)

    async def prepare(self, access_request: DecidedRequest) -> None:
        """Prefetch the entries and keys needed to decrypt the decision's records. Raises like `key`."""
        for record in (await self.allowed(access_request)).values():
            if record is not None:
                await self.key(record)


def release_digest(chain_id: bytes, transaction: bytes, operation_index: int) -> Digest:
    """Return the digest that a reader signs, with the key of the access request, to obtain a custodian's release.

    Args:
        chain_id: The network's 32-byte id.
        transaction: The id of the access request's transaction.
        operation_index: The request's position in that transaction, from 0.

    Returns:
        The digest to sign.
    """
    return _RELEASE_TAG.digest(chain_id, transaction, operation_index.to_bytes(2, "big"))


async def request(
    session: Session,
    purpose: str,
    *,
    record_ids: Sequence[bytes] | None = None,
    compartments: Sequence[bytes] | None = None,
    certified: bool = True,
    application: bytes | None = None,
    automated: bool = False,
) -> DecidedRequest:
    """Request access to records or whole compartments for one purpose.

    Args:
        session: The reader's session.
        purpose: The purpose of use code, such as `TREAT`.
        record_ids: The records to read.
        compartments: The compartments to read instead.
        certified: Whether to wait until the decision is certified.
        application: The identity of the application that acts for the reader.
        automated: Whether software made the request without a user action.

    Returns:
        The request and its decision. A denial is a result and raises no error.

    Raises:
        Refused: if the request lists too many records or compartments, or as `Session.submit`.
    """
    advice = "use `charts.read_records` to read any number"
    require_at_most(record_ids, access.RECORDS_PER_REQUEST_MAX, "records", advice)
    advice = "split them over several requests, or use `charts.read_patient` to read a patient's whole chart"
    require_at_most(compartments, access.COMPARTMENTS_PER_REQUEST_MAX, "compartments", advice)
    ephemeral_key = boxes.new_box_key()
    body = access.AccessRequest(
        records=None if record_ids is None else list(record_ids),
        compartments=None if compartments is None else list(compartments),
        purpose=purpose,
        ephemeral=ephemeral_key.public,
        application=application,
        automated=automated,
    )
    committed = await session.submit([operation("access.request", body)], certified=certified)
    decision = codec.decode(committed.leaf.results[0], access.Decision, RESULT_BYTES_MAX)
    return DecidedRequest(committed.id, committed.height, decision, ephemeral_key)


async def fetch(
    session: Session, asked: DecidedRequest, *custodians: RpcClient, partial: bool = False
) -> Fetched:
    """Fetch and decrypt all records that a decision allows.

    A failing, dishonest or unresponsive custodian is ignored if enough others respond.

    Args:
        session: The reader's session.
        asked: The result of `request`.
        custodians: The custodians to ask. By default, all institutions are asked through the session's node. If those
            named are too few to decrypt a record, that node also relays the request to the record's other custodians.
        partial: Whether to return the readable records and list the others as withheld.

    Returns:
        The decrypted records.

    Raises:
        Refused: the reason why a record cannot be decrypted (with `partial`, only if none can);
            `custodian.incomplete` if a record is omitted without a reason; `sealing.*` for a response that does not
            match the request.
    """
    fetched_records = await collect(session, asked, *custodians)
    if fetched_records.withheld and not (partial and fetched_records.opened):
        raise withheld_refusal(fetched_records)
    return fetched_records


def withheld_refusal(found: Fetched) -> Refused:
    """Build the error for the first withheld record, with a hint about `partial=True` if others were decrypted.

    Args:
        found: A result of `collect` with at least one withheld record.

    Returns:
        The error, which the caller raises.
    """
    first_withheld = found.withheld[0]
    if not found.opened:
        return Refused(first_withheld.refusal.code, first_withheld.refusal.detail)
    count_text = (
        f"{len(found.withheld)} of {len(found.withheld) + len(found.opened)} records could not be opened"
    )
    reason = first_withheld.refusal.words.removesuffix(".")
    return Refused(
        first_withheld.refusal.code, f"{reason}. {count_text}; pass `partial=True` to get the others"
    )


async def collect(
    session: Session,
    asked: DecidedRequest,
    *custodians: RpcClient,
    envelope_bytes_max: int | None = None,
    opening: Callable[[], None] = lambda: None,
) -> Fetched:
    """Fetch and decrypt like `fetch`, but list every unreadable record as withheld, even if that is all of them.

    If custodians are still copying a new record from its author or switching to a new sharing, this waits
    for up to COPIED_S.

    Args:
        asked: The access decision from `request`.
        custodians: The custodians to ask. If none is given, all are asked through the session's node.
        envelope_bytes_max: Larger envelopes are withheld with the code LARGE.
        opening: Called once, when the first custodian releases a record.

    Returns:
        The decrypted records, and the withheld ones with their errors.

    Raises:
        Refused: if every custodian rejects the whole request; otherwise as `fetch`.
    """
    custodians = custodians or tuple(await institutions.all_nodes(session.rpc))
    ledger_cache = _LedgerCache(session)
    opening = functools.cache(opening)  # runs once, however many custodians answer
    attempts = copy_attempts()
    with_shortcuts = True
    while True:
        responses: dict[int, Answer | Refused] = {}
        try:
            fetched_records = await _collect(
                ledger_cache,
                asked,
                custodians,
                responses,
                envelope_bytes_max,
                opening,
                with_shortcuts=with_shortcuts,
            )
        except _ShortcutFailed:
            with_shortcuts = False
        except Refused as refusal:
            is_new = lacks_copy(refusal, responses.values()) and is_being_copied(
                asked, (await ledger_cache.allowed(asked)).values()
            )
            withheld_verdicts = [
                Withheld(index, None, refusal) for index in range(len(asked.decision.verdicts))
            ]
            if not (
                (is_new or await _overlapped_resharing(ledger_cache, asked, withheld_verdicts))
                and await attempts.pause()
            ):
                raise
        else:
            missing_ids = [
                withheld_record.record
                for withheld_record in fetched_records.withheld
                if withheld_record.record and lacks_copy(withheld_record.refusal, responses.values())
            ]
            is_new = bool(missing_ids) and is_being_copied(
                asked, (await ledger_cache.entries(missing_ids)).values()
            )
            if not (
                (is_new or await _overlapped_resharing(ledger_cache, asked, fetched_records.withheld))
                and await attempts.pause()
            ):
                return fetched_records
        ledger_cache.forget_keys()


def _may_have_segments(access_request: DecidedRequest) -> bool:
    return any(
        verdict.allow and (verdict.records is None or len(verdict.records) >= SEGMENT_READ_RECORDS_MIN)
        for verdict in access_request.decision.verdicts
    )


def _lists_many(access_request: DecidedRequest) -> bool:
    if access_request.wanted_ids is not None:
        return len(access_request.wanted_ids) >= MANY_RECORDS
    return (
        sum(len(verdict.records or ()) for verdict in access_request.decision.verdicts if verdict.allow)
        >= MANY_RECORDS
    )


async def _overlapped_resharing(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, withheld: Sequence[Withheld]
) -> bool:
    """Return whether a re-sharing during this read may explain why records are withheld."""
    suspect_failures = [failure for failure in withheld if resharing.is_symptom(failure.refusal)]
    if not suspect_failures:
        return False
    records_by_id = await ledger_cache.entries(
        [failure.record for failure in suspect_failures if failure.record]
    )
    epochs = [(record.compartment, record.epoch) for record in records_by_id.values() if record is not None]
    for index, verdict in enumerate(access_request.decision.verdicts):
        if (
            verdict.allow
            and verdict.compartment
            and any(failure.verdict == index for failure in suspect_failures)
        ):
            epochs.append((verdict.compartment, verdict.epoch))
    return await resharing.overlapped(ledger_cache.session, access_request.decision.time_ms, epochs)


def copy_attempts() -> Attempts:
    """Start the attempts to read records that custodians may still be copying from their author.

    Returns:
        A retry schedule that lasts COPIED_S seconds.
    """
    return Retry(first_s=COPIED_POLL_S, within_s=COPIED_S).schedule()


def lacks_copy(refusal: Refused, responses: Iterable[Answer | Refused]) -> bool:
    """Return whether a read might succeed once a working custodian has copied the record.

    Args:
        refusal: The read's error. It names a custodian that is down, even if another one only lacks the record.
        responses: The custodians' responses.

    Returns:
        True if the error, or a response that it hides, says that a custodian lacks the record.
    """
    hidden_responses = responses if refusal.code in SILENT else ()
    return any(
        isinstance(error, Refused) and error.code == NOT_COPIED for error in (refusal, *hidden_responses)
    )


def is_being_copied(asked: DecidedRequest, missing: Iterable[records.Record | None]) -> bool:
    """Return whether a missing record is so new that custodians may still be copying it from its author.

    Args:
        asked: The access decision from `request`.
        missing: The state entries of the missing records. None is ignored.

    Returns:
        True if any record was anchored later than COPIED_S seconds before the decision.
    """
    since_ms = asked.decision.time_ms - COPIED_S * 1_000
    return any(record and record.anchored_ms > since_ms for record in missing)


async def _collect(
    ledger_cache: _LedgerCache,
    access_request: DecidedRequest,
    custodians: Sequence[RpcClient],
    responses: dict[int, Answer | Refused],
    envelope_bytes_max: int | None,
    on_first_release: Callable[[], None],
    *,
    with_shortcuts: bool,
) -> Fetched:
    """Fetch and decrypt the records that a decision allows, asking each custodian at most once, and fill `responses`.

    For a decision that lists its records, the first round asks only enough custodians to decrypt them.
    `with_shortcuts` accepts segments, and lets a large read waive proofs and second copies of envelopes. This raises
    _ShortcutFailed if one of those may be why a record does not open.
    """
    session, clients = ledger_cache.session, list(custodians)
    allowing_verdicts = [verdict for verdict in access_request.decision.verdicts if verdict.allow]
    lists_all_records = access_request.wanted_ids is not None or all(
        verdict.records is not None for verdict in allowing_verdicts
    )
    signing_key = await request_key(session)
    signature = signing_key.sign(release_digest(session.chain_id, access_request.transaction, 0))

    is_large = with_shortcuts and _lists_many(access_request)
    sends_envelopes: dict[int, bool] = {}

    async def release(index: int) -> Answer | Refused:
        only = access_request.only
        if with_shortcuts and _may_have_segments(access_request):
            only = (only or ReleaseFilter())._replace(
                segments=True, envelopes=not is_large or sends_envelopes.get(index, True)
            )
        response = await fetch_release(
            access_request.transaction,
            signature,
            access_request.ephemeral,
            clients[index],
            envelope_bytes_max,
            proofs=not is_large,
            only=only,
        )
        if _has_records(response):
            on_first_release()
        return response

    async with ConcurrentRequests[int, Answer | Refused]() as requests:

        def ask_custodians(client_indexes: Iterable[int]) -> None:
            for index in sorted(client_indexes):
                requests.start(index, release(index))

        index_by_institution = (
            await routing.identified(clients) if _lists_many(access_request) else routing.relayed(clients)
        )
        spare_indexes = set(index_by_institution.values()) if lists_all_records else set()
        ask_custodians(set(range(len(clients))) - spare_indexes)
        if lists_all_records:
            with suppress(Refused):  # the code that needs these entries retries later
                epochs = {
                    (verdict.compartment, verdict.epoch)
                    for verdict in allowing_verdicts
                    if verdict.compartment is not None
                }
                sends_envelopes |= await routing.needed_clients(
                    session, clients, index_by_institution, epochs
                )
                ask_custodians(sends_envelopes)
                spare_indexes.difference_update(sends_envelopes)
                await ledger_cache.prepare(access_request)  # while the custodians are working
        spare_after_s = SPARE_AFTER_S + SPARE_AFTER_RECORD_S * len(access_request.wanted_ids or ())
        late_s = 0.0 if lists_all_records else LATE_S

        async def wait(spare_indexes: Collection[int]) -> Fetched | None:
            if (
                spare_indexes
                and (
                    fetched_records := await _wait(
                        ledger_cache, access_request, requests, responses, late_s, spare_after_s
                    )
                )
                is not None
            ):
                return fetched_records
            ask_custodians(spare_indexes)
            return await _wait(ledger_cache, access_request, requests, responses, late_s, None)

        if (fetched_records := await wait(spare_indexes)) is not None:
            return fetched_records
        indexes_by_epoch, missing_count = await _below_threshold(ledger_cache, access_request, responses)
        clients += await routing.further_custodians(session, clients, indexes_by_epoch)
        further_indexes = range(len(custodians), len(clients))
        ask_custodians(further_indexes[:missing_count])
        if (fetched_records := await wait(further_indexes[missing_count:])) is not None:
            return fetched_records
    fetched_records = await _decrypt_released(ledger_cache, access_request, _in_order(responses))
    client_answers = [(clients[index], responses[index]) for index in sorted(responses)]
    return replace(
        fetched_records,
        withheld=(
            *fetched_records.withheld,
            *await _unanswered_records(ledger_cache, access_request, client_answers, fetched_records),
        ),
    )


async def _wait(
    ledger_cache: _LedgerCache,
    access_request: DecidedRequest,
    requests: ConcurrentRequests[int, Answer | Refused],
    responses: dict[int, Answer | Refused],
    late_s: float,
    timeout_s: float | None,
) -> Fetched | None:
    """Add each custodian's response to `responses`. Return the records if they decrypt before all custodians have
    responded.

    The responses are examined after `late_s` without a new one. With `timeout_s`, the wait ends after that long
    without a response, and the last response is examined too, because the caller has spare custodians.
    """
    examined_count = len(responses)
    while requests.pending_ids or (timeout_s is not None and len(responses) > examined_count):
        if (
            response := await requests.next(late_s if len(responses) > examined_count else timeout_s)
        ) is not None:
            responses[response[0]] = response[1]
            continue
        if len(responses) == examined_count:
            break
        examined_count = len(responses)
        if (
            fetched_records := await _try_decrypt_early(ledger_cache, access_request, _in_order(responses))
        ) is not None:
            return fetched_records
    return None


async def _below_threshold(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, responses: Mapping[int, Answer | Refused]
) -> tuple[dict[routing.EpochId, set[int]], int]:
    """For each epoch with a record that lacks partial decryptions, return the share indexes of the custodians that have
    answered.

    Also return the largest number of partial decryptions that any such record lacks.
    """
    indexes_by_record: dict[bytes, set[int]] = {
        record_id: set()
        for record_id in await _unavailable_records(ledger_cache, access_request, _in_order(responses))
    }
    for response in responses.values():
        for record_id, partial in response.partials.items() if isinstance(response, Answer) else ():
            indexes_by_record.setdefault(record_id, set()).add(partial.index)
    indexes_by_epoch: dict[routing.EpochId, set[int]] = {}
    missing_max = 0
    for record_id, record in (await ledger_cache.entries(list(indexes_by_record))).items():
        share_indexes = indexes_by_record[record_id]
        if (
            record is not None
            and (missing_count := (await ledger_cache.key(record)).threshold - len(share_indexes)) > 0
        ):
            epoch_id = record.compartment, record.epoch
            indexes_by_epoch[epoch_id], missing_max = (
                indexes_by_epoch.get(epoch_id, share_indexes) & share_indexes,
                max(missing_max, missing_count),
            )
    return indexes_by_epoch, missing_max


async def _unavailable_records(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, responses: Sequence[Answer | Refused]
) -> list[bytes]:
    """Return the ids of records that the contacted custodians lack a share or envelope for, but that others may
    release.
    """
    valid_responses = [response for response in responses if isinstance(response, Answer)]
    has_fault = any(
        routing.is_local_fault(response.code) for response in responses if isinstance(response, Refused)
    )
    codes_by_record: dict[tuple[int, bytes | None], list[str]] = {}
    for withheld_record in (
        withheld_record for response in valid_responses for withheld_record in response.withheld
    ):
        codes_by_record.setdefault((withheld_record.verdict, withheld_record.record), []).append(
            withheld_record.code
        )
    released_ids = {record_id for response in valid_responses for record_id in response.partials}
    # A custodian omits the listed records that it does not keep, without a reason.
    omitted_ids = {
        record_id
        for verdict in access_request.decision.verdicts
        if valid_responses and verdict.allow and not verdict.obligations
        for record_id in verdict.records or ()
        if record_id not in released_ids
    }
    if not (has_fault or omitted_ids or codes_by_record):
        return []
    unavailable_ids = []
    for record_id, (_, verdict_index) in _select_allowed(
        access_request, await ledger_cache.allowed(access_request)
    ).items():
        codes = [
            *codes_by_record.get((verdict_index, record_id), ()),
            *codes_by_record.get((verdict_index, None), ()),
        ]
        is_unavailable = (
            all(map(routing.is_local_fault, codes)) if codes else has_fault or record_id in omitted_ids
        )
        if is_unavailable and record_id not in released_ids:
            unavailable_ids.append(record_id)
    return unavailable_ids


async def _unanswered_records(
    ledger_cache: _LedgerCache,
    access_request: DecidedRequest,
    responses: Sequence[tuple[RpcClient, Answer | Refused]],
    fetched_records: Fetched,
) -> list[Withheld]:
    """Return the allowed records that are missing because none of their own custodians gave an answer.

    A custodian says nothing about records that it does not keep, and nothing about those that the patient's conditions
    exclude. An omission is therefore deliberate only if a custodian of that record has answered.
    """
    valid_responses = [(client, response) for client, response in responses if isinstance(response, Answer)]
    refusals = by_relevance([response for _, response in responses if isinstance(response, Refused)])
    if not refusals and all(
        withheld_record.record for _, response in valid_responses for withheld_record in response.withheld
    ):
        return []
    allowed_records = await ledger_cache.allowed(access_request)
    released_ids = {record_id for _, response in valid_responses for record_id in response.partials}
    served_epochs = {
        (released_record.compartment, released_record.epoch)
        for released_record in map(allowed_records.get, released_ids)
        if released_record is not None
    }
    reported_keys = {
        (withheld_record.verdict, withheld_record.record) for withheld_record in fetched_records.withheld
    }
    missing_by_epoch: dict[tuple[int, bytes, int], list[bytes]] = {}
    for record_id, (record, verdict_index) in _select_allowed(access_request, allowed_records).items():
        is_reported = (verdict_index, record_id) in reported_keys or (verdict_index, None) in reported_keys
        if not is_reported and (record.compartment, record.epoch) not in served_epochs:
            missing_by_epoch.setdefault((verdict_index, record.compartment, record.epoch), []).append(
                record_id
            )
    clients = (
        (await institutions.probe([client for client, _ in valid_responses])).clients
        if missing_by_epoch
        else {}
    )
    withheld: list[Withheld] = []
    for (verdict_index, compartment, epoch_number), record_ids in missing_by_epoch.items():
        epoch = await ledger_cache.session.state(
            records.EPOCHS, compartment, records.epoch_bytes(epoch_number)
        )
        custodian_clients = [clients.get(custodian) for custodian in (epoch.custodians if epoch else ())]
        custodian_responses = [
            response for client, response in valid_responses if client in custodian_clients
        ]
        verdict_refusals = [
            withheld_record.refusal
            for withheld_record in _withheld_reasons(verdict_index, custodian_responses)
            if withheld_record.record is None
        ]
        if len(verdict_refusals) == len(custodian_responses) and (reasons := verdict_refusals or refusals):
            withheld += [Withheld(verdict_index, record_id, reasons[0]) for record_id in record_ids]
    return withheld


def by_relevance(refusals: Sequence[Refused]) -> list[Refused]:
    """Sort custodians' errors so that "this record is not kept here" never hides why its custodian failed.

    Args:
        refusals: The custodians' errors.

    Returns:
        The errors, with `custodian.not_ours` and `custodian.disabled` last. Those in LOST precede them, because a
        record is not lost if an unreachable custodian may have it.
    """
    return sorted(
        refusals,
        key=lambda refusal: (
            refusal.code in ("custodian.not_ours", "custodian.disabled"),
            refusal.code in LOST,
        ),
    )


def _has_records(response: Answer | Refused) -> bool:
    return isinstance(response, Answer) and bool(response.partials)


def _in_order(responses: Mapping[int, Answer | Refused]) -> list[Answer | Refused]:
    return [responses[index] for index in sorted(responses)]


async def _try_decrypt_early(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, responses: Sequence[Answer | Refused]
) -> Fetched | None:
    """Return the allowed records if these responses suffice to decrypt all of them, otherwise None."""
    successful_responses = [response for response in responses if isinstance(response, Answer)]
    if not successful_responses:
        return None
    try:
        for record_id, record in (
            await _expected(ledger_cache, access_request, successful_responses)
        ).items():
            partial_count = sum(record_id in response.partials for response in successful_responses)
            if record is None or partial_count < (await ledger_cache.key(record)).threshold:
                return None
        fetched_records = await _decrypt_released(ledger_cache, access_request, responses)
    except Refused:  # a custodian sent invalid data
        return None
    return None if fetched_records.withheld else fetched_records


async def _expected(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, responses: Sequence[Answer]
) -> dict[bytes, records.Record | None]:
    """Return the records that must open before a read can end without waiting for the other custodians.

    Only custodians know which records have the requested types. Once they have released something from an epoch, the
    reader therefore expects only the records of that epoch that one of them has released.
    """
    allowed_records = await ledger_cache.allowed(access_request)
    if access_request.only is None or not access_request.only.types:
        return allowed_records
    released_ids = {record_id for response in responses for record_id in response.partials}
    served_epochs = {
        (record.compartment, record.epoch)
        for record_id, record in allowed_records.items()
        if record is not None and record_id in released_ids
    }
    return {
        record_id: record
        for record_id, record in allowed_records.items()
        if record is None
        or record_id in released_ids
        or (record.compartment, record.epoch) not in served_epochs
    }


async def _decrypt_released(
    ledger_cache: _LedgerCache, access_request: DecidedRequest, responses: Sequence[Answer | Refused]
) -> Fetched:
    """Decrypt the released records and list the rest as withheld."""
    session = ledger_cache.session
    refusals = by_relevance([response for response in responses if isinstance(response, Refused)])
    successful_responses = [response for response in responses if isinstance(response, Answer)]
    released_ids = list(
        dict.fromkeys(record_id for response in successful_responses for record_id in response.partials)
    )
    allowed_records = _select_allowed(access_request, await ledger_cache.entries(released_ids))
    if any(
        isinstance(partial, SegmentPartial)
        for response in successful_responses
        for partial in response.partials.values()
    ):
        allowed_records = _in_decision_order(access_request, allowed_records)
    valid_responses = [
        response
        for response in successful_responses
        if all(record_id in allowed_records for record_id in response.partials)
    ]
    if len(valid_responses) < len(successful_responses):
        refusals.append(
            Refused(
                "sealing.wrong_request",
                "a custodian returned a record that the access decision does not cover",
            )
        )
    if not valid_responses:
        raise refusals[0] if refusals else Refused("sealing.too_few_partials", "no custodian was asked")
    withheld = _unreleased_records(access_request, valid_responses, refusals)
    decryption_inputs: list[_DecryptionInput] = []
    for record_id, (record, verdict_index) in allowed_records.items():
        if access_request.wanted_ids is not None:
            is_wanted = record_id in access_request.wanted_ids
        else:
            is_wanted = bool(access_request.decision.verdicts[verdict_index].records) or not is_listing(
                record_id
            )
        if not is_wanted or not any(record_id in response.partials for response in valid_responses):
            continue
        key = await ledger_cache.key(record)
        partials = [
            response.partials[record_id] for response in valid_responses if record_id in response.partials
        ]
        if len(partials) < key.threshold:
            withheld.append(
                Withheld(
                    verdict_index,
                    record_id,
                    _missing_partials_error(verdict_index, record_id, valid_responses, refusals),
                )
            )
            continue
        envelopes = [
            response.envelopes[record.envelope]
            for response in valid_responses
            if record.envelope in response.envelopes
        ]
        if not envelopes and any(response.waived_envelopes for response in valid_responses):
            raise _ShortcutFailed
        if not envelopes:
            missing_error = Refused(
                "sealing.wrong_anchor", f"the envelope of record {record_id.hex()} is missing"
            )
            withheld.append(Withheld(verdict_index, record_id, missing_error))
            continue
        decryption_inputs.append(
            _DecryptionInput(record_id, record, key, envelopes[0], partials, access_request.with_evidence)
        )
    outcomes = await asyncio.to_thread(_open_all, session.chain_id, decryption_inputs)
    if any(response.waived_proofs for response in valid_responses) and any(
        isinstance(outcome, Refused) and outcome.code == "sealing.bad_partial" for outcome in outcomes
    ):
        raise _ShortcutFailed
    authors = {
        decryption_input.identifier: decryption_input.record.author for decryption_input in decryption_inputs
    }
    signer_errors = await _signer_errors(
        session, [(outcome, authors[outcome.record]) for outcome in outcomes if isinstance(outcome, Opened)]
    )
    for outcome, decryption_input in zip(outcomes, decryption_inputs, strict=True):
        problem = (
            outcome
            if isinstance(outcome, Refused)
            else signer_errors.get((outcome.header.key, decryption_input.record.author))
        )
        if problem is not None:
            withheld.append(
                Withheld(
                    allowed_records[decryption_input.identifier][1], decryption_input.identifier, problem
                )
            )
    withheld_ids = {withheld_record.record for withheld_record in withheld}
    valid_records = [
        outcome for outcome in outcomes if isinstance(outcome, Opened) and outcome.record not in withheld_ids
    ]
    return Fetched(await _with_writing_basis(session, valid_records, allowed_records), tuple(withheld))


async def _with_writing_basis(
    session: Session,
    opened_records: Sequence[Opened],
    allowed_records: Mapping[bytes, tuple[records.Record, int]],
) -> tuple[Opened, ...]:
    """Attach to each record its author's authorisation to write to the chart, as the ledger stores it. Sort the records
    whose authorisation is unconfirmed last.
    """
    bundles = list(
        dict.fromkeys(
            (allowed_records[record.record][0].author, allowed_records[record.record][0].bundle)
            for record in opened_records
        )
    )
    bases = await judge_all(
        session.rpc.states, [functools.partial(_basis_of, bundle=bundle) for bundle in bundles]
    )
    basis_by_bundle = dict(zip(bundles, bases, strict=True))
    annotated_records = [
        Opened(
            record.record,
            record.payload,
            record.header,
            basis_by_bundle[
                allowed_records[record.record][0].author, allowed_records[record.record][0].bundle
            ],
            record.evidence,
        )
        for record in opened_records
    ]
    state = CertifiedState(session.rpc)

    async def with_inherited_standing(record: Opened) -> Opened:
        if not standing.lacks_basis(record.written):
            return record
        return replace(record, written=await state.judge(lambda reader: standing_of(reader, record.record)))

    if any(map(standing.lacks_basis, bases)):
        annotated_records = await in_parts(annotated_records, with_inherited_standing)
    return tuple(sorted(annotated_records, key=lambda record: writing.confirmation_rank(record.written)))


def _basis_of(state: StateReader, bundle: tuple[bytes, bytes]) -> writing.Written | None:
    return writing.WRITTEN.get(state, *bundle)


def _select_allowed(
    access_request: DecidedRequest, records_by_id: Mapping[bytes, records.Record | None]
) -> dict[bytes, tuple[records.Record, int]]:
    """Select the records that the decision allows, each with the index of its verdict."""
    allowed_records: dict[bytes, tuple[records.Record, int]] = {}
    for record_id, record in records_by_id.items():
        verdict_index = verdict_of(access_request, record_id, record)
        if record is not None and verdict_index is not None:
            allowed_records[record_id] = (record, verdict_index)
    return allowed_records


def _in_decision_order(
    access_request: DecidedRequest, allowed_records: Mapping[bytes, tuple[records.Record, int]]
) -> dict[bytes, tuple[records.Record, int]]:
    """Sort records by verdict, and then as it lists them, or else oldest first. A release has its segments last."""
    listed_positions = {
        record_id: position
        for verdict in access_request.decision.verdicts
        for position, record_id in enumerate(verdict.records or ())
    }
    oldest_first = sorted(
        (record for record, _ in allowed_records.values()), key=lambda record: record.anchored_ms
    )
    bundles = dict.fromkeys(record.bundle for record in oldest_first)
    bundle_ranks = {bundle_id: rank for rank, bundle_id in enumerate(bundles)}

    def order(record_id: bytes) -> tuple[int, ...]:
        record, verdict_index = allowed_records[record_id]
        return verdict_index, listed_positions.get(record_id, 0), bundle_ranks[record.bundle], record.position

    return {record_id: allowed_records[record_id] for record_id in sorted(allowed_records, key=order)}


def _unreleased_records(
    access_request: DecidedRequest, responses: Sequence[Answer], refusals: Sequence[Refused]
) -> list[Withheld]:
    """List the allowed records that no custodian released, with the reasons given.

    Records excluded by the patient's consent conditions are omitted legitimately, and the reader cannot tell which
    they are. Raises Refused `custodian.incomplete` if any other record is omitted without a reason.
    """
    released_ids = {record_id for response in responses for record_id in response.partials}
    withheld: list[Withheld] = []
    missing_ids: list[bytes] = []
    for index, verdict in enumerate(access_request.decision.verdicts):
        if not verdict.allow:
            continue
        failures = _withheld_reasons(index, responses)
        verdict_failure = next((failure for failure in failures if failure.record is None), None)
        if verdict.records is None:
            failures_by_record = {
                failure.record: failure
                for failure in failures
                if failure.record is not None
                and (access_request.wanted_ids is None or failure.record in access_request.wanted_ids)
            }
            withheld += [
                failure for record_id, failure in failures_by_record.items() if record_id not in released_ids
            ]
            if (
                sum(failure.record is None for failure in failures) == len(responses)
                and verdict_failure is not None
            ):
                withheld.append(verdict_failure)
            continue
        # "Too large" takes precedence over the error of another custodian, which may not have the record yet.
        reversed_failures = failures[::-1]
        reasons_by_record = {
            failure.record: failure
            for failure in sorted(reversed_failures, key=lambda failure: failure.refusal.code == LARGE)
        }
        for record_id in verdict.records:
            reason = reasons_by_record.get(record_id) or verdict_failure
            if record_id in released_ids or (reason is None and verdict.obligations):
                continue
            if reason is not None and (reason.refusal.code, reason.refusal.detail) == REPLACED:
                continue
            if reason is not None:
                withheld.append(Withheld(index, record_id, reason.refusal))
            elif refusals:
                withheld.append(Withheld(index, record_id, refusals[0]))
            else:
                missing_ids.append(record_id)
    if missing_ids:
        raise Refused(
            "custodian.incomplete",
            f"custodians omitted {len(missing_ids)} records, starting with {missing_ids[0].hex()}",
        )
    return withheld


def _withheld_reasons(verdict_index: int, responses: Sequence[Answer]) -> list[Withheld]:
    """Return the custodians' reasons for withholding records of one verdict."""
    return [
        Withheld(verdict_index, withheld_record.record, Refused(withheld_record.code, withheld_record.detail))
        for response in responses
        for withheld_record in response.withheld
        if withheld_record.verdict == verdict_index
    ]


def _missing_partials_error(
    verdict_index: int, record_id: bytes, responses: Sequence[Answer], refusals: Sequence[Refused]
) -> Refused:
    """Return the error that explains why a record has too few partial decryptions."""
    reported_errors = [
        failure.refusal
        for failure in _withheld_reasons(verdict_index, responses)
        if failure.record in (record_id, None)
    ]
    if reported_errors or refusals:
        return [*reported_errors, *refusals][0]
    return Refused("sealing.too_few_partials", f"record {record_id.hex()}")


def verdict_of(asked: DecidedRequest, identifier: bytes, record: records.Record | None) -> int | None:
    """Find the verdict that allows reading a record.

    Args:
        asked: The access decision from `request`.
        identifier: The record's id.
        record: The record's state entry, or None if it is unknown.

    Returns:
        An index into `asked.decision.verdicts`, or None if no verdict allows it.
    """
    if record is None:
        return None
    for index, verdict in enumerate(asked.decision.verdicts):
        if access.opens(verdict, record, identifier):
            return index
    return None


async def _signer_errors(
    session: Session, records_with_authors: Sequence[tuple[Opened, bytes]]
) -> dict[tuple[bytes, bytes], Refused]:
    """Return an error for each (header signing key, author) pair whose key is not authorised to sign for the author."""
    errors_by_signer: dict[tuple[bytes, bytes], Refused] = {}
    for signer in dict.fromkeys((record.header.key, author) for record, author in records_with_authors):
        try:
            await check_author(session, *signer)
        except Refused as refusal:
            if refusal.code != "sealing.bad_signature":
                raise
            errors_by_signer[signer] = refusal
    return errors_by_signer


async def check_author(session: Session, key: bytes, author: bytes) -> None:
    """Check that a header's signing key belongs, or belonged, to the authoring institution or its staff.

    The signature itself must already be verified.

    Args:
        key: The public key that signed the header.
        author: The authoring institution's id.

    Raises:
        Refused: `sealing.bad_signature`.
    """
    key_entry = await session.state(identities.KEYS, key)
    if key_entry is not None and key_entry.identity == author:
        return
    try:
        signer = None if key_entry is None else await session.state(identities.IDENTITIES, key_entry.identity)
    except Refused as refusal:
        # A portal listener hides the identity of a patient's representative from her readers.
        if (
            refusal.code != "portal.unauthorised"
            or (await session.identity_of(author)).kind != identities.PATIENT
        ):
            raise
        return
    if signer is not None and (signer.kind, signer.sponsor) == (identities.PRACTITIONER, author):
        return
    # The ledger checked the representative who anchored a patient-supplied record, and the anchor covers the header.
    author_identity = None if signer is None else await session.state(identities.IDENTITIES, author)
    if author_identity is None or author_identity.kind != identities.PATIENT:
        raise Refused(
            "sealing.bad_signature",
            f"key {key.hex()[:16]}… is not authorised to sign for the record's author",
        )


async def compartment_key(session: Session, compartment: bytes, number: int) -> CompartmentKey:
    """Return the public key of a compartment's epoch.

    Args:
        compartment: The compartment's id.
        number: The epoch number, from 0.

    Returns:
        The epoch's public key and share commitments.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    epoch = await session.state(records.EPOCHS, compartment, records.epoch_bytes(number))
    if epoch is None:
        raise Refused("records.unknown_compartment", compartment.hex())
    return CompartmentKey(session.chain_id, compartment, number, tuple(epoch.commitments))


def _open_all(chain_id: bytes, decryption_inputs: Sequence[_DecryptionInput]) -> list[Opened | Refused]:
    """Decrypt records, returning each record or its error."""
    segment_keys: dict[bytes, SegmentKey] = {}
    return [_open_record(chain_id, decryption_input, segment_keys) for decryption_input in decryption_inputs]


def _data_key(
    head: EnvelopeHead,
    context: Context,
    decryption_input: _DecryptionInput,
    segment_keys: dict[bytes, SegmentKey],
) -> bytes:
    """Return a record's data key, from its segment's partial decryptions if there are any, or else from its own."""
    key, partials = decryption_input.key, decryption_input.partials
    own_partials = [partial for partial in partials if isinstance(partial, Partial)]
    segment_partials = [partial for partial in partials if isinstance(partial, SegmentPartial)]
    if not segment_partials:
        return sealing.data_key_with_partials(head, context, key, own_partials)[0]
    with suppress(Refused):
        if len(segment_partials) < key.threshold:
            return sealing.data_key_with_partials(head, context, key, own_partials)[0]
        point = segment_partials[0].segment
        if point not in segment_keys:
            points_by_index = {partial.index: partial.point for partial in segment_partials[: key.threshold]}
            segment_keys[point] = combine_segment(point, key.point, points_by_index)
        data_key = segment_keys[point].data_key(context)
        if key_commitment(data_key, context) == head.key_commitment:
            return data_key
    raise _ShortcutFailed


def _open_record(
    chain_id: bytes, decryption_input: _DecryptionInput, segment_keys: dict[bytes, SegmentKey]
) -> Opened | Refused:
    record = decryption_input.record
    context = Context(chain_id, decryption_input.identifier, record.compartment, record.epoch, record.author)
    try:
        parsed = parse_anchored(decryption_input.envelope, context, record.anchor)
        data_key = _data_key(parsed.head, context, decryption_input, segment_keys)
        decrypted_record = sealing.open_parsed(parsed, context, data_key)
        evidence = (
            evidence_of(decryption_input.envelope, data_key) if decryption_input.with_evidence else None
        )
    except Refused as refusal:
        return refusal
    return Opened(
        decryption_input.identifier, decrypted_record.payload, decrypted_record.header, evidence=evidence
    )
