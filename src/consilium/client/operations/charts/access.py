"""Request access to records, fetch what custodians release, and decrypt it.

The ledger decides on a request, and custodians release only what a decision allows. A record that cannot be
decrypted is reported with the reason and does not block the others.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.custody import institutions, resharing, routing
from consilium.client.custody.fanout import SILENT
from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.custody.releases import (
    FETCH_BYTES_MAX,
    FETCH_TIMEOUT_S,
    PAGES_MAX,
    WITHHELD_BYTES,
    Answer,
    fetch_release,
)
from consilium.client.operations.charts.access_results import (
    LARGE,
    LOST,
    NOT_COPIED,
    REPLACED,
    Asked,
    Fetched,
    Opened,
    Withheld,
    by_relevance,
    verdict_of,
)
from consilium.client.operations.charts.decryption import (
    LedgerCache,
    ShortcutFailedError,
    check_author,
    compartment_key,
    decrypt_released,
    select_allowed,
    withheld_reasons,
)
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.session import Session, require_at_most
from consilium.contracts.access import access
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.runtime.retry import Attempts, Retry

__all__ = [
    "COPIED_POLL_S",
    "COPIED_S",
    "FETCH_BYTES_MAX",
    "FETCH_TIMEOUT_S",
    "LARGE",
    "LATE_S",
    "LOST",
    "MANY_RECORDS",
    "NOT_COPIED",
    "PAGES_MAX",
    "REPLACED",
    "SEGMENT_READ_RECORDS_MIN",
    "SPARE_AFTER_RECORD_S",
    "SPARE_AFTER_S",
    "WITHHELD_BYTES",
    "Asked",
    "Fetched",
    "Opened",
    "Withheld",
    "by_relevance",
    "check_author",
    "collect",
    "compartment_key",
    "copy_attempts",
    "fetch",
    "is_being_copied",
    "lacks_copy",
    "release_digest",
    "request",
    "verdict_of",
    "withheld_refusal",
]


_RELEASE_TAG: Final = Tag("consilium/release-request/1")
COPIED_S: Final = 15.0
"""How long custodians may take to copy a new record's envelope from its author."""
COPIED_POLL_S: Final = 0.25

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
) -> Asked:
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
    return Asked(committed.id, committed.height, decision, ephemeral_key)


async def fetch(session: Session, asked: Asked, *custodians: RpcClient, partial: bool = False) -> Fetched:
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
    asked: Asked,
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
    ledger_cache = LedgerCache(session)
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
        except ShortcutFailedError:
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


def _may_have_segments(access_request: Asked) -> bool:
    return any(
        verdict.allow and (verdict.records is None or len(verdict.records) >= SEGMENT_READ_RECORDS_MIN)
        for verdict in access_request.decision.verdicts
    )


def _lists_many(access_request: Asked) -> bool:
    if access_request.wanted_ids is not None:
        return len(access_request.wanted_ids) >= MANY_RECORDS
    return (
        sum(len(verdict.records or ()) for verdict in access_request.decision.verdicts if verdict.allow)
        >= MANY_RECORDS
    )


async def _overlapped_resharing(
    ledger_cache: LedgerCache, access_request: Asked, withheld: Sequence[Withheld]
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


def is_being_copied(asked: Asked, missing: Iterable[records.Record | None]) -> bool:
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
    ledger_cache: LedgerCache,
    access_request: Asked,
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
    ShortcutFailedError if one of those may be why a record does not open.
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
    fetched_records = await decrypt_released(ledger_cache, access_request, _in_order(responses))
    client_answers = [(clients[index], responses[index]) for index in sorted(responses)]
    return replace(
        fetched_records,
        withheld=(
            *fetched_records.withheld,
            *await _unanswered_records(ledger_cache, access_request, client_answers, fetched_records),
        ),
    )


async def _wait(
    ledger_cache: LedgerCache,
    access_request: Asked,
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
    ledger_cache: LedgerCache, access_request: Asked, responses: Mapping[int, Answer | Refused]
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
    ledger_cache: LedgerCache, access_request: Asked, responses: Sequence[Answer | Refused]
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
    for record_id, (_, verdict_index) in select_allowed(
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
    ledger_cache: LedgerCache,
    access_request: Asked,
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
    for record_id, (record, verdict_index) in select_allowed(access_request, allowed_records).items():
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
            for withheld_record in withheld_reasons(verdict_index, custodian_responses)
            if withheld_record.record is None
        ]
        if len(verdict_refusals) == len(custodian_responses) and (reasons := verdict_refusals or refusals):
            withheld += [Withheld(verdict_index, record_id, reasons[0]) for record_id in record_ids]
    return withheld


def _has_records(response: Answer | Refused) -> bool:
    return isinstance(response, Answer) and bool(response.partials)


def _in_order(responses: Mapping[int, Answer | Refused]) -> list[Answer | Refused]:
    return [responses[index] for index in sorted(responses)]


async def _try_decrypt_early(
    ledger_cache: LedgerCache, access_request: Asked, responses: Sequence[Answer | Refused]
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
        fetched_records = await decrypt_released(ledger_cache, access_request, responses)
    except Refused:  # a custodian sent invalid data
        return None
    return None if fetched_records.withheld else fetched_records


async def _expected(
    ledger_cache: LedgerCache, access_request: Asked, responses: Sequence[Answer]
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
