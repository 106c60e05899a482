"""Read any number of records by splitting them into slices, each with its own access decision."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import (
    COPIED_POLL_S,
    COPIED_S,
    Asked,
    Fetched,
    Opened,
    Withheld,
)
from consilium.client.operations.charts.decisions import ENDED, FROM_LEDGER, Decisions
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import access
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
WHOLE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest envelope that is decrypted in memory if the caller can stream larger ones to files."""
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
    parts = read_patient(
        session, custodian, purpose, patient, asker, hidden=hidden, older=older, patience_s=patience_s
    )
    try:
        async for part in parts:
            slices.append(part)
    except Refused as refusal:
        if not partial:
            opened = sum(len(part.opened) for part in slices)
            way = f" Pass `partial=True` to get the {opened} that were decrypted." if opened else ""
            raise Refused(refusal.code, f"{refusal.words}{way}") from None
        last = slices[-WITHHELD_SLICES_MAX:]
        given_up = len(last) == WITHHELD_SLICES_MAX and not any(part.opened for part in last)
        if given_up or not any(part.withheld for part in slices) or not any(part.opened for part in slices):
            raise
    return Chart(
        tuple(one for part in slices for one in part.opened),
        tuple(one for part in slices for one in part.withheld),
        tuple(one for part in slices for one in part.asked.decision.verdicts if not one.allow),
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
    in_a_row = 0
    waiting = [
        record_ids[start : start + SLICE_RECORDS] for start in range(0, len(record_ids), SLICE_RECORDS)
    ]

    async def read(part: Sequence[bytes], allowed: Callable[[], None]) -> tuple[Asked, Slice | Refused]:
        asked = await decisions.request(
            session, purpose, record_ids=part, application=asker.application, automated=asker.automated
        )
        if with_evidence:
            asked = replace(asked, with_evidence=True)
        if any(verdict.allow for verdict in asked.decision.verdicts):
            allowed()
        try:
            return asked, await _fetched(session, custodian, asked, patience_s, with_files=with_files)
        except Refused as refusal:
            return asked, refusal

    def following() -> Sequence[bytes] | None:
        # Do not prefetch if this slice may be the last, because every request appears in the patient's access log.
        return waiting[0] if waiting and in_a_row < WITHHELD_SLICES_MAX - 1 else None

    async with _Prefetcher(read, following) as ahead:
        while waiting:
            part = waiting.pop(0)
            asked, slice_ = await ahead.read(part)
            if isinstance(slice_, Refused):
                if slice_.code in ENDED and decisions.ended(asked, slice_):
                    waiting.insert(0, part)
                    continue
                if slice_.code != "custodian.release_too_large" or len(part) == 1:
                    raise slice_
                waiting[:0] = [part[: len(part) // 2], part[len(part) // 2 :]]
                continue
            ended = next((one.refusal for one in slice_.withheld if one.refusal.code in ENDED), None)
            if ended is not None and decisions.ended(asked, ended):
                waiting.insert(0, part)
                continue
            withheld += slice_.withheld
            in_a_row = in_a_row + 1 if slice_.withheld and not slice_.opened else 0
            yield slice_
            if in_a_row == WITHHELD_SLICES_MAX:
                break
    if withheld:
        last = withheld[-1]
        what = "a verdict" if last.record is None else f"record {last.record.hex()}"
        told = f"{what}, one of {len(withheld)} withheld: {last.refusal.detail}"
        raise Refused(last.refusal.code, told)


_Outcome = tuple[Asked, Slice | Refused]


class _Prefetcher:
    """Prefetches the next slice once the ledger has allowed the current one, so at most two are in memory.

    The next decision is then certified while the custodians work on the current slice.
    As an async context manager, it cancels an unused prefetch on exit.
    """

    def __init__(
        self,
        read: Callable[[Sequence[bytes], Callable[[], None]], Coroutine[Any, Any, _Outcome]],
        following: Callable[[], Sequence[bytes] | None],
    ) -> None:
        self._read = read
        self._following = following
        self._current: Sequence[bytes] = ()
        self._next: tuple[Sequence[bytes], asyncio.Task[_Outcome], float] | None = None
        self._allowed: Sequence[bytes] | None = None

    async def read(self, part: Sequence[bytes]) -> _Outcome:
        """Return a slice's decision and result, using the prefetched one if available."""
        self._current = part
        if self._next is None or self._next[0] is not part:
            return await self._read(part, partial(self._on_allowed, part))
        (_, running, begun_s), self._next = self._next, None
        if self._allowed is part:
            self._begin()
        asked, slice_ = await running
        is_late = monotonic_s() - begun_s > AHEAD_S
        if is_late and isinstance(slice_, Slice) and slice_.files:
            return await self._read(part, partial(self._on_allowed, part))
        return asked, slice_

    def _on_allowed(self, part: Sequence[bytes]) -> None:
        self._allowed = part
        if part is self._current:
            self._begin()

    def _begin(self) -> None:
        part = self._following()
        if self._next is None and part is not None:
            running = asyncio.create_task(self._read(part, partial(self._on_allowed, part)))
            self._next = part, running, monotonic_s()

    async def __aenter__(self) -> _Prefetcher:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._next is not None:
            self._next[1].cancel()
            await asyncio.gather(self._next[1], return_exceptions=True)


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
            compartments.
    """
    accounts, problem = [patient], None
    for account in accounts:
        try:
            parts = _read_account(
                session,
                custodian,
                purpose,
                account,
                asker,
                hidden=hidden,
                older=older,
                places=places,
                patience_s=patience_s,
                decisions=decisions,
                with_files=with_files,
            )
            async for slice_ in parts:
                found = [one.other for one in await linking.found(session, slice_.opened) if one.stands]
                if linked:
                    accounts.extend(one for one in found if one not in accounts)
                yield replace(slice_, linked=tuple(found))
        except Refused as refusal:
            problem = problem or refusal
    if problem is not None:
        raise problem


async def _read_account(
    session: Session,
    custodian: Custodians,
    purpose: str,
    patient: bytes,
    asker: Asker,
    *,
    hidden: bool,
    older: bool,
    places: Collection[bytes] | None,
    patience_s: float,
    decisions: Decisions,
    with_files: bool,
) -> AsyncIterator[Slice]:
    lines = await records_of(session.rpc, patient)
    shown = [
        line
        for line in lines
        if line.visible and (hidden or line.written is None or not line.written.is_hidden)
    ]
    # A record is outdated even if its correction is in another compartment.
    standing = shown if older else newest_lines(lines, shown)
    visible = [line.record for line in standing if places is None or line.compartment in places]
    if visible:
        parts = read_records(
            session,
            custodian,
            purpose,
            visible,
            asker,
            patience_s=patience_s,
            decisions=decisions,
            with_files=with_files,
        )
        async for slice_ in parts:
            yield slice_
        return
    opened = await session.state(records.PATIENTS, patient)
    if opened is None:
        raise Refused("records.unknown_compartment", f"patient {patient.hex()} has no compartments")
    asked = await reading.request(
        session,
        purpose,
        compartments=[one for one in opened.compartments if places is None or one in places],
        application=asker.application,
        automated=asker.automated,
    )
    slice_ = await _fetched(session, custodian, asked, patience_s)
    yield slice_
    if slice_.withheld:
        raise reading.withheld_refusal(Fetched(slice_.opened, slice_.withheld))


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
    found = await linking.links_of(session, wallet)
    if identity_of(wallet.signing.public) == wallet.identity:
        return found
    patient = linking.as_patient(session, wallet)
    general, _, _ = await recording.general_compartment(session, wallet.identity)
    alone = [
        line.record
        for line in await records_of(session.rpc, wallet.identity)
        if line.visible and line.count == 1 and line.compartment == general
    ]
    known = {one.record for one in found}
    async for slice_ in read_records(patient, custodians, "PATRQT", alone, asker):
        for sealed in await linking.found(session, slice_.opened):
            if sealed.linked is not None and sealed.linked.record not in known:
                found.append(sealed.linked)
    return found


async def _fetched(
    session: Session,
    custodian: Custodians,
    asked: Asked,
    patience_s: float,
    *,
    with_files: bool = False,
) -> Slice:
    """Fetch and decrypt the slice that a decision allows."""
    if not any(verdict.allow for verdict in asked.decision.verdicts):
        return Slice(asked, ())
    several = custodian if isinstance(custodian, Sequence) else (custodian,)
    bytes_max = WHOLE_BYTES_MAX if with_files else None
    found = await Retry(first_s=COPIED_POLL_S, within_s=patience_s).poll(
        lambda: reading.collect(session, asked, *several, envelope_bytes_max=bytes_max),
        until=lambda read: all(one.refusal.code != "vault.unknown" for one in read.withheld),
    )
    large = [one for one in found.withheld if one.refusal.code == reading.LARGE and one.record is not None]
    if not with_files or not large:
        return Slice(asked, found.opened, found.withheld)
    files = tuple(dict.fromkeys(one.record for one in large if one.record is not None))
    withheld = tuple(one for one in found.withheld if one.record not in files)
    return Slice(asked, found.opened, withheld, files=files)
