"""Read any number of records by splitting them into slices, each with its own access decision."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from consilium.client.content_ids import content_ids_in, is_content, is_listing
from consilium.client.documents import listings
from consilium.client.linking import blocks
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import (
    COPIED_POLL_S,
    COPIED_S,
    LOST,
    Asked,
    Fetched,
    Opened,
    Withheld,
)
from consilium.client.operations.charts.decisions import ENDED, FROM_LEDGER, Decisions
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import access
from consilium.contracts.people import choices
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import identity_of
from consilium.runtime.clock import monotonic_s
from consilium.runtime.lazy_exports import lazy_module
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from consilium.client.operations.charts import linking
    from consilium.client.operations.records import records as recording
else:
    linking = lazy_module("consilium.client.operations.charts.linking")
    recording = lazy_module("consilium.client.operations.records.records")

Custodians = RpcClient | Sequence[RpcClient]
"""One custodian's node or several. The session's node relays to the others if a record needs more."""
SLICE_RECORDS: Final = access.RECORDS_PER_REQUEST_MAX
WHOLE_BYTES_MAX: Final = listings.WHOLE_BYTES_MAX
"""The largest envelope that is decrypted in memory if the caller can stream larger ones to files."""
NAMED_OWN_RECORDS_MAX: Final = 16
PROVIDER_LINKS_TIMEOUT_S: Final = 30.0
"""How long `person_of` searches one chart, so that a slow custodian does not hold up an erasure."""
WITHHELD_SLICES_MAX: Final = 4
"""Reading stops after this many consecutive slices in which every allowed record was withheld, because the custodian
is then at fault.
"""

AHEAD_S: Final = 60.0
"""How long a prefetched slice's decision is used for files.

After that it is requested again, because its window may close.
"""


@dataclass(frozen=True, slots=True)
class Chart(Fetched):
    """A patient's decrypted records, the allowed records that were withheld, and the verdicts that denied access."""

    denied: tuple[access.Verdict, ...] = ()


@dataclass(frozen=True, slots=True)
class Slice:
    """One access decision and the records decrypted under it. Nothing is fetched if every verdict denies access.

    `withheld` lists allowed records that could not be decrypted. `linked` lists the patient's other accounts
    (`read_patient`). `files` lists records too large for memory if `with_files` was set; read them with
    `files.fetch`.
    """

    asked: Asked
    opened: tuple[Opened, ...]
    withheld: tuple[Withheld, ...] = ()
    linked: tuple[bytes, ...] = ()
    files: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class Asker:
    """How a request appears in the access log: the application that made it, and whether it was automated."""

    application: bytes | None = None
    automated: bool = False


BY_HAND: Final = Asker()


async def read_chart(
    session: Session,
    custodian: Custodians,
    purpose: str,
    patient: bytes,
    asker: Asker = BY_HAND,
    *,
    hidden: bool = False,
    older: bool = False,
    patience_s: float = COPIED_S,
    partial: bool = False,
) -> Chart:
    """Read into memory all of a patient's records that the session's identity may access.

    The other arguments are those of `read_patient`, which streams the same records in slices.

    Args:
        partial: Whether to return the readable records and list the others in `withheld`.

    Returns:
        The chart, which is empty if the ledger denies all access.

    Raises:
        Refused: as `read_patient`. Without `partial`, one unreadable record fails the call, such as a record
            of which too few custodians answer.
    """
    slices: list[Slice] = []
    slice_stream = read_patient(
        session, custodian, purpose, patient, asker, hidden=hidden, older=older, patience_s=patience_s
    )
    try:
        async for slice_ in slice_stream:
            slices.append(slice_)
    except Refused as refusal:
        if refusal.code == "links.blocked":
            return Chart((), ())
        if not partial:
            opened_count = sum(len(slice_.opened) for slice_ in slices)
            advice = (
                f" Pass `partial=True` to get the {opened_count} that were decrypted." if opened_count else ""
            )
            raise Refused(refusal.code, f"{refusal.words}{advice}") from None
        last_slices = slices[-WITHHELD_SLICES_MAX:]
        has_given_up = len(last_slices) == WITHHELD_SLICES_MAX and not any(
            slice_.opened for slice_ in last_slices
        )
        if (
            has_given_up
            or not any(slice_.withheld for slice_ in slices)
            or not any(slice_.opened for slice_ in slices)
        ):
            raise
    return Chart(
        tuple(record for slice_ in slices for record in slice_.opened),
        tuple(withheld_record for slice_ in slices for withheld_record in slice_.withheld),
        tuple(
            verdict for slice_ in slices for verdict in slice_.asked.decision.verdicts if not verdict.allow
        ),
    )


async def read_records(
    session: Session,
    custodian: Custodians,
    purpose: str,
    record_ids: Sequence[bytes],
    asker: Asker = BY_HAND,
    *,
    patience_s: float = 0.0,
    decisions: Decisions = FROM_LEDGER,
    with_files: bool = False,
    with_evidence: bool = False,
) -> AsyncIterator[Slice]:
    """Request, fetch and decrypt records in slices, prefetching the next slice.

    A denied slice does not stop the others, because the records may belong to many patients. A slice too large for
    memory is halved and requested again. Any author can anchor an undecryptable record, so such a record is listed
    as withheld in its slice, and the error is raised only after all others were read.

    Args:
        session: The reader's session.
        custodian: The custodians to fetch from.
        purpose: The purpose of use code.
        record_ids: The records to read.
        asker: The application and automation flag for the access log.
        patience_s: How long to wait for custodians that are still copying records from their author.
        decisions: The source of decisions, which may reuse those of an earlier attempt.
        with_files: Whether to list large records in `Slice.files` instead of loading them.
        with_evidence: Whether each record keeps its data key, in `Opened.evidence`.

    Yields:
        One slice per access decision.

    Raises:
        Refused: the last withheld record's error, or as `access.request` and `access.collect`.
    """
    withheld: list[Withheld] = []
    withheld_streak = 0
    pending_batches = [
        record_ids[start : start + SLICE_RECORDS] for start in range(0, len(record_ids), SLICE_RECORDS)
    ]

    async def read_batch(
        batch: Sequence[bytes], on_allowed: Callable[[], None]
    ) -> tuple[Asked, Slice | Refused]:
        access_request = await decisions.request(
            session, purpose, record_ids=batch, application=asker.application, automated=asker.automated
        )
        if with_evidence:
            access_request = replace(access_request, with_evidence=True)
        if any(verdict.allow for verdict in access_request.decision.verdicts):
            on_allowed()
        try:
            return access_request, await _fetch_slice(
                session, custodian, access_request, patience_s, with_files=with_files
            )
        except Refused as refusal:
            if refusal.detail == reading.REPLACED[1]:
                return access_request, Slice(access_request, ())
            if refusal.code not in LOST:
                return access_request, refusal
            lost_records = tuple(
                Withheld(index, record_id, refusal)
                for index, verdict in enumerate(access_request.decision.verdicts)
                if verdict.allow
                for record_id in verdict.records or (None,)
            )
            return access_request, Slice(access_request, (), lost_records)

    def next_batch() -> Sequence[bytes] | None:
        # Do not prefetch if this slice may be the last, because every request appears in the patient's access log.
        return pending_batches[0] if pending_batches and withheld_streak < WITHHELD_SLICES_MAX - 1 else None

    async with _Prefetcher(read_batch, next_batch) as prefetcher:
        while pending_batches:
            batch = pending_batches.pop(0)
            access_request, slice_ = await prefetcher.read(batch)
            if isinstance(slice_, Refused):
                if slice_.code in ENDED and decisions.ended(access_request, slice_):
                    pending_batches.insert(0, batch)
                    continue
                if slice_.code != "custodian.release_too_large" or len(batch) == 1:
                    raise slice_
                pending_batches[:0] = [batch[: len(batch) // 2], batch[len(batch) // 2 :]]
                continue
            expiry_error = next(
                (
                    withheld_record.refusal
                    for withheld_record in slice_.withheld
                    if withheld_record.refusal.code in ENDED
                ),
                None,
            )
            if expiry_error is not None and decisions.ended(access_request, expiry_error):
                pending_batches.insert(0, batch)
                continue
            withheld += slice_.withheld
            withheld_streak = withheld_streak + 1 if slice_.withheld and not slice_.opened else 0
            yield slice_
            if withheld_streak == WITHHELD_SLICES_MAX:
                break
    if withheld:
        last_withheld = withheld[-1]
        subject = "a verdict" if last_withheld.record is None else f"record {last_withheld.record.hex()}"
        message = f"{subject}, one of {len(withheld)} withheld: {last_withheld.refusal.detail}"
        raise Refused(last_withheld.refusal.code, message)


_Outcome = tuple[Asked, Slice | Refused]


async def read_own_records(session: Session, lines: Collection[RecordLine]) -> AsyncIterator[Slice]:
    """Read records of the session's patient as `read_records` does, but with less of her quota.

    A decision stores every id that it names, so many records are requested by their compartments. The slices can
    therefore have other records too.

    Args:
        session: The patient's session.
        lines: The records.

    Yields:
        One slice per access decision.

    Raises:
        Refused: as `read_records`.
    """
    unread_ids = dict.fromkeys(line.record for line in lines)
    if len(unread_ids) > NAMED_OWN_RECORDS_MAX:
        compartments = sorted({line.compartment for line in lines})
        access_request = await reading.request(session, "PATRQT", compartments=compartments)
        with suppress(Refused):  # The request by name reports what still fails.
            opened = (await _fetch_slice(session, (), access_request, 0.0, with_files=True)).opened
            yield Slice(access_request, opened)
            for record in opened:
                unread_ids.pop(record.record, None)
    async for slice_ in read_records(session, (), "PATRQT", list(unread_ids)):
        yield slice_


class _Prefetcher:
    """Prefetches the next slice once the ledger has allowed the current one, so at most two are in memory.

    The next decision is then certified while the custodians work on the current slice.
    As an async context manager, it cancels an unused prefetch on exit.
    """

    def __init__(
        self,
        read_batch: Callable[[Sequence[bytes], Callable[[], None]], Coroutine[Any, Any, _Outcome]],
        next_batch: Callable[[], Sequence[bytes] | None],
    ) -> None:
        self._read_batch = read_batch
        self._next_batch = next_batch
        self._current_batch: Sequence[bytes] = ()
        self._prefetch: tuple[Sequence[bytes], asyncio.Task[_Outcome], float] | None = None
        self._allowed_batch: Sequence[bytes] | None = None

    async def read(self, batch: Sequence[bytes]) -> _Outcome:
        """Return a slice's decision and result, using the prefetched one if available."""
        self._current_batch = batch
        if self._prefetch is None or self._prefetch[0] is not batch:
            return await self._read_batch(batch, partial(self._on_allowed, batch))
        (_, task, started_s), self._prefetch = self._prefetch, None
        if self._allowed_batch is batch:
            self._start_prefetch()
        access_request, slice_ = await task
        is_late = monotonic_s() - started_s > AHEAD_S
        if is_late and isinstance(slice_, Slice) and slice_.files:
            return await self._read_batch(batch, partial(self._on_allowed, batch))
        return access_request, slice_

    def _on_allowed(self, batch: Sequence[bytes]) -> None:
        self._allowed_batch = batch
        if batch is self._current_batch:
            self._start_prefetch()

    def _start_prefetch(self) -> None:
        batch = self._next_batch()
        if self._prefetch is None and batch is not None:
            task = asyncio.create_task(self._read_batch(batch, partial(self._on_allowed, batch)))
            self._prefetch = batch, task, monotonic_s()

    async def __aenter__(self) -> _Prefetcher:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._prefetch is not None:
            self._prefetch[1].cancel()
            await asyncio.gather(self._prefetch[1], return_exceptions=True)


async def read_patient(
    session: Session,
    custodian: Custodians,
    purpose: str,
    patient: bytes,
    asker: Asker = BY_HAND,
    *,
    hidden: bool = False,
    older: bool = False,
    linked: bool = False,
    places: Collection[bytes] | None = None,
    patience_s: float = 0.0,
    decisions: Decisions = FROM_LEDGER,
    with_files: bool = False,
) -> AsyncIterator[Slice]:
    """Read a patient's visible records in slices, confirmed records first.

    If there are no records, the compartments are requested instead, so the request always appears in the access
    log. The other arguments are those of `read_records`.

    Args:
        patient: The patient's id.
        hidden: Whether to include records that the patient has hidden.
        older: Whether to include superseded versions of corrected records.
        linked: Whether to also read linked accounts, as far as the reader is allowed.
        places: The compartments to read. The default is all.

    Yields:
        One slice per access decision, with any linked accounts found in it.

    Raises:
        Refused: as `read_records`, after all readable records; `records.unknown_compartment` if the patient has no
            compartments; `links.blocked` on finding a link to an account in which she has blocked the reader.
    """
    accounts, first_error = [patient], None
    for account in accounts:
        try:
            slice_stream = _read_account(
                session,
                custodian,
                purpose,
                account,
                asker,
                include_hidden=hidden,
                include_superseded=older,
                compartments=places,
                patience_s=patience_s,
                decisions=decisions,
                with_files=with_files,
            )
            async for slice_ in slice_stream:
                links = [link for link in await linking.found(session, slice_.opened) if link.stands]
                await blocks.require_unblocked(session, purpose, account, [link.link for link in links])
                linked_accounts = [link.other for link in links]
                if linked:
                    accounts.extend(
                        linked_account for linked_account in linked_accounts if linked_account not in accounts
                    )
                yield replace(slice_, linked=tuple(linked_accounts))
        except Refused as refusal:
            first_error = first_error or refusal
    if first_error is not None:
        raise first_error


async def _read_account(
    session: Session,
    custodian: Custodians,
    purpose: str,
    patient: bytes,
    asker: Asker,
    *,
    include_hidden: bool,
    include_superseded: bool,
    compartments: Collection[bytes] | None,
    patience_s: float,
    decisions: Decisions,
    with_files: bool,
) -> AsyncIterator[Slice]:
    record_lines = await records_of(session.rpc, patient, with_parts=with_files)
    listed_lines = [
        line
        for line in record_lines
        if line.visible
        and not is_listing(line.record)
        and (include_hidden or line.written is None or not line.written.is_hidden)
    ]
    # A record is outdated even if its correction is in another compartment.
    current_lines = listed_lines if include_superseded else newest_lines(record_lines, listed_lines)
    record_ids = [
        line.record for line in current_lines if compartments is None or line.compartment in compartments
    ]
    content_ids = set(filter(is_content, record_ids))
    if record_ids := [record_id for record_id in record_ids if record_id not in content_ids]:
        read = functools.partial(
            read_records,
            session,
            custodian,
            purpose,
            asker=asker,
            patience_s=patience_s,
            decisions=decisions,
            with_files=with_files,
        )
        # Content is current only while a current record names it.
        named_ids: set[bytes] = set()
        async for slice_ in read(record_ids):
            for record in slice_.opened if content_ids else ():
                named_ids.update(content_ids.intersection(content_ids_in(record.payload)))
            yield slice_
        if named_ids:
            async for slice_ in read(sorted(named_ids)):
                yield slice_
        return
    patient_entry = await session.state(records.PATIENTS, patient)
    if patient_entry is None:
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no compartments")
    access_request = await reading.request(
        session,
        purpose,
        compartments=[
            compartment
            for compartment in patient_entry.compartments
            if compartments is None or compartment in compartments
        ],
        application=asker.application,
        automated=asker.automated,
    )
    slice_ = await _fetch_slice(session, custodian, access_request, patience_s)
    yield slice_
    if slice_.withheld:
        raise reading.withheld_refusal(Fetched(slice_.opened, slice_.withheld))


async def person_of(session: Session, *other_wallets: Wallet) -> linking.Person:
    """Return the accounts of the session's patient. An erasure or a denial reaches only the account that signs it.

    Call this before an erasure, because the erasure also removes the account's links. If the members have chosen a
    default for sharing, this reads her chart, because only the chart has the links that her providers have made.

    Args:
        other_wallets: The wallets of linked accounts, whose own links are then followed too.

    Returns:
        The accounts. `unreached` has those without a wallet here, and those whose links could not all be read.
    """
    wallets = {wallet.identity: wallet for wallet in (session.wallet, *other_wallets)}
    partly_read_accounts: list[bytes] = []

    async def linked_accounts(account: bytes) -> list[bytes] | None:
        if account not in wallets:
            return None
        try:
            accounts = [link.account for link in await links_in(session, wallets[account], [session.rpc])]
        except Refused:
            return None
        try:
            async with asyncio.timeout(PROVIDER_LINKS_TIMEOUT_S):
                async for other_account in _provider_links(session, wallets[account]):
                    accounts.append(other_account)
        except Refused, TimeoutError:  # One unreadable record must not hide the links that were found.
            partly_read_accounts.append(account)
        return accounts

    person = await linking.accounts_of(session.identity, linked_accounts)
    return replace(person, unreached=(*partly_read_accounts, *person.unreached))


async def _provider_links(session: Session, wallet: Wallet) -> AsyncIterator[bytes]:
    """Yield the accounts that providers have linked to a wallet's account. Such a link can be a sensitive record."""
    if await session.state(choices.RULE) is None:
        return
    lines = await records_of(session.rpc, wallet.identity)
    single_lines = [line for line in lines if line.visible and line.count == 1 and not line.has_listing]
    async for slice_ in read_own_records(linking.as_patient(session, wallet), single_lines):
        for link in await linking.found(session, slice_.opened):
            if link.stands and link.link.is_by_providers:
                yield link.other


async def links_in(
    session: Session, wallet: Wallet, custodians: Sequence[RpcClient], asker: Asker = BY_HAND
) -> list[linking.LinkedAccount]:
    """Return the accounts linked to a wallet's account, including links made with an earlier wallet.

    Finding those earlier links reads the chart, from `custodians` or else through the session's node.

    Args:
        wallet: The patient's wallet.
        custodians: The custodians to read the chart from.
        asker: The application and automation flag for the access log.

    Returns:
        The linked accounts.

    Raises:
        Refused: as `read_records`, if the chart must be read.
    """
    linked_accounts = await linking.links_of(session, wallet)
    if identity_of(wallet.signing.public) == wallet.identity:
        return linked_accounts
    patient_session = linking.as_patient(session, wallet)
    general_compartment, _, _ = await recording.general_compartment(session, wallet.identity)
    single_record_ids = [
        line.record
        for line in await records_of(session.rpc, wallet.identity)
        if line.visible and line.count == 1 and line.compartment == general_compartment
    ]
    link_record_ids = {linked_account.record for linked_account in linked_accounts}
    async for slice_ in read_records(patient_session, custodians, "PATRQT", single_record_ids, asker):
        for link in await linking.found(session, slice_.opened):
            if link.linked is not None and link.linked.record not in link_record_ids:
                linked_accounts.append(link.linked)
    return linked_accounts


async def _fetch_slice(
    session: Session,
    custodian: Custodians,
    access_request: Asked,
    wait_s: float,
    *,
    with_files: bool = False,
) -> Slice:
    """Fetch and decrypt the slice that a decision allows."""
    if not any(verdict.allow for verdict in access_request.decision.verdicts):
        return Slice(access_request, ())
    custodians = custodian if isinstance(custodian, Sequence) else (custodian,)
    bytes_max = WHOLE_BYTES_MAX if with_files else None
    fetched_records = await Retry(first_s=COPIED_POLL_S, within_s=wait_s).poll(
        lambda: reading.collect(session, access_request, *custodians, envelope_bytes_max=bytes_max),
        until=lambda attempt: all(
            withheld_record.refusal.code != "vault.unknown" for withheld_record in attempt.withheld
        ),
    )
    large_records = [
        withheld_record
        for withheld_record in fetched_records.withheld
        if withheld_record.refusal.code == reading.LARGE and withheld_record.record is not None
    ]
    if not with_files or not large_records:
        return Slice(access_request, fetched_records.opened, fetched_records.withheld)
    large_record_ids = tuple(
        dict.fromkeys(
            withheld_record.record for withheld_record in large_records if withheld_record.record is not None
        )
    )
    withheld = tuple(
        withheld_record
        for withheld_record in fetched_records.withheld
        if withheld_record.record not in large_record_ids
    )
    return Slice(access_request, fetched_records.opened, withheld, files=large_record_ids)
