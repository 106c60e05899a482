"""Request access to records, fetch what custodians release, and decrypt it.

The ledger decides on a request, and custodians release only what a decision allows. The reader verifies each
envelope against its on-chain anchor and each data key against the envelope's commitment, so the result is exactly what
the author encrypted. A record that cannot be decrypted is reported with the reason and does not block the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Final, NamedTuple, overload

from consilium.client.crypto import boxes, records as sealing
from consilium.client.crypto.envelope import Context, SignedHeader, parse_anchored
from consilium.client.crypto.record_streams import Evidence, evidence_of
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CompartmentKey
from consilium.client.custody import institutions, resharing, routing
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
from consilium.client.rpc import RpcClient
from consilium.client.session import Session, require_at_most
from consilium.contracts.access import access
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.runtime.retry import Attempts, Retry

_RELEASE_TAG: Final = Tag("consilium/release-request/1")
COPIED_S: Final = 15.0
"""How long custodians may take to copy a new record's envelope from its author."""
COPIED_POLL_S: Final = 0.25
NOT_COPIED: Final = "vault.unknown"
LARGE: Final = "vault.oversized"
"""The error code for a record too large for memory. `files.fetch` streams such records."""

LATE_S: Final = 0.5
"""How long to wait for slower custodians before checking on the ledger whether the responses so far suffice."""
SPARE_AFTER_S: Final = 2.0
"""How long to wait for the custodians that were asked first before also asking the spare ones."""
MANY_RECORDS: Final = 64
"""From this many listed records on, a read waives the proofs of partial decryptions and asks no more direct clients
than it needs. Both save the custodians' time, and both can cost a round trip.
"""


@dataclass(frozen=True, slots=True)
class Asked:
    """An access request with the ledger's decision.

    The `ephemeral` key decrypts the custodians' responses. It is only ever stored encrypted to the reader's wallet
    (`decisions`). With `with_evidence`, each decrypted record keeps its data key, as an export needs.
    """

    transaction: bytes
    height: int
    decision: access.Decision
    ephemeral: boxes.BoxKey
    with_evidence: bool = False

    @property
    def allowed(self) -> bool:
        """Whether every verdict allows access."""
        return all(verdict.allow for verdict in self.decision.verdicts)


@dataclass(frozen=True, slots=True)
class Opened:
    """A decrypted record. `written` gives the basis for writing it and whether that is confirmed, or None if the
    network did not yet require one. `evidence` is None unless the request has `with_evidence`.
    """

    record: bytes
    payload: bytes
    header: SignedHeader
    written: writing.Written | None = None
    evidence: Evidence | None = None

    @property
    def notice(self) -> str | None:
        """The legal notice (42 CFR part 2) that must accompany the record, or None."""
        return part2_notice.notice_of(self.header.fields)


@dataclass(frozen=True, slots=True)
class Withheld:
    """An allowed record that could not be fetched or decrypted, with the error.

    `record` is None for a whole verdict.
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
    partials: list[Partial]
    with_evidence: bool = False


class _ProofsNeeded(Exception):
    """A record did not open, and its partial decryptions lack the proofs that would show who is at fault."""


class _LedgerCache:
    """A cache of record entries and compartment keys for the duration of one read."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._records: dict[bytes, records.Record | None] = {}
        self._keys: dict[tuple[bytes, int], CompartmentKey] = {}
        self._allowed: list[bytes] | None = None

    async def entries(self, identifiers: Sequence[bytes]) -> dict[bytes, records.Record | None]:
        """Return the records' entries in certified state."""
        unknown = [one for one in identifiers if one not in self._records]
        found = await self.session.states(records.RECORDS, unknown)
        self._records.update(zip(unknown, found, strict=True))
        return {one: self._records[one] for one in identifiers}

    async def key(self, record: records.Record) -> CompartmentKey:
        """Return the compartment key to which a record is encrypted. Raises Refused `records.unknown_compartment`."""
        place = (record.compartment, record.epoch)
        if place not in self._keys:
            self._keys[place] = await compartment_key(self.session, *place)
        return self._keys[place]

    def forget_keys(self) -> None:
        """Drop the cached keys, whose commitments a re-sharing may have changed."""
        self._keys.clear()

    async def allowed(self, asked: Asked) -> dict[bytes, records.Record | None]:
        """Return all records that the decision allows: those it lists, and the visible records of allowed
        compartments.
        """
        if self._allowed is None:
            allows = [one for one in asked.decision.verdicts if one.allow]
            named = [record for one in allows for record in one.records or ()]
            for patient in dict.fromkeys(one.patient for one in allows if one.records is None):
                if patient is not None:
                    lines = await records_of(self.session.rpc, patient)
                    visible = await self.entries([line.record for line in lines if line.visible])
                    named += [
                        identifier
                        for identifier, record in visible.items()
                        if verdict_of(asked, identifier, record) is not None
                    ]
            self._allowed = list(dict.fromkeys(named))
        return await self.entries(self._allowed)

    async def prepare(self, asked: Asked) -> None:
        """Prefetch the entries and keys needed to decrypt the decision's records. Raises like `key`."""
        for record in (await self.allowed(asked)).values():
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
    way = "use `charts.read_records` to read any number"
    require_at_most(record_ids, access.RECORDS_PER_REQUEST_MAX, "records", way)
    way = "split them over several requests, or use `charts.read_patient` to read a patient's whole chart"
    require_at_most(compartments, access.COMPARTMENTS_PER_REQUEST_MAX, "compartments", way)
    ephemeral = boxes.new_box_key()
    body = access.AccessRequest(
        records=None if record_ids is None else list(record_ids),
        compartments=None if compartments is None else list(compartments),
        purpose=purpose,
        ephemeral=ephemeral.public,
        application=application,
        automated=automated,
    )
    committed = await session.submit([operation("access.request", body)], certified=certified)
    decision = codec.decode(committed.leaf.results[0], access.Decision, RESULT_BYTES_MAX)
    return Asked(committed.id, committed.height, decision, ephemeral)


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
    found = await collect(session, asked, *custodians)
    if found.withheld and not (partial and found.opened):
        raise withheld_refusal(found)
    return found


def withheld_refusal(found: Fetched) -> Refused:
    """Build the error for the first withheld record, with a hint about `partial=True` if others were decrypted.

    Args:
        found: A result of `collect` with at least one withheld record.

    Returns:
        The error, which the caller raises.
    """
    first = found.withheld[0]
    if not found.opened:
        return Refused(first.refusal.code, first.refusal.detail)
    count = f"{len(found.withheld)} of {len(found.withheld) + len(found.opened)} records could not be opened"
    told = first.refusal.words.removesuffix(".")
    return Refused(first.refusal.code, f"{told}. {count}; pass `partial=True` to get the others")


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
    known = _LedgerCache(session)
    opening = cache(opening)  # runs once, however many custodians answer
    attempts = copy_attempts()
    proofs = not _lists_many(asked)
    while True:
        try:
            found = await _collect(known, asked, custodians, envelope_bytes_max, opening, proofs=proofs)
        except _ProofsNeeded:
            proofs = True
        except Refused as refusal:
            is_new = refusal.code == NOT_COPIED and is_being_copied(
                asked, (await known.allowed(asked)).values()
            )
            whole = [Withheld(index, None, refusal) for index in range(len(asked.decision.verdicts))]
            if not ((is_new or await _met_resharing(known, asked, whole)) and await attempts.pause()):
                raise
        else:
            missing = [one.record for one in found.withheld if one.record and one.refusal.code == NOT_COPIED]
            is_new = bool(missing) and is_being_copied(asked, (await known.entries(missing)).values())
            if not (
                (is_new or await _met_resharing(known, asked, found.withheld)) and await attempts.pause()
            ):
                return found
        known.forget_keys()


def _lists_many(asked: Asked) -> bool:
    return sum(len(one.records or ()) for one in asked.decision.verdicts if one.allow) >= MANY_RECORDS


async def _met_resharing(known: _LedgerCache, asked: Asked, withheld: Sequence[Withheld]) -> bool:
    """Return whether a re-sharing during this read may explain why records are withheld."""
    suspect = [one for one in withheld if resharing.is_symptom(one.refusal)]
    if not suspect:
        return False
    entries = await known.entries([one.record for one in suspect if one.record])
    epochs = [(one.compartment, one.epoch) for one in entries.values() if one is not None]
    for index, verdict in enumerate(asked.decision.verdicts):
        if verdict.allow and verdict.compartment and any(one.verdict == index for one in suspect):
            epochs.append((verdict.compartment, verdict.epoch))
    return await resharing.overlapped(known.session, asked.decision.time_ms, epochs)


def copy_attempts() -> Attempts:
    """Start the attempts to read records that custodians may still be copying from their author.

    Returns:
        A retry schedule that lasts COPIED_S seconds.
    """
    return Retry(first_s=COPIED_POLL_S, within_s=COPIED_S).schedule()


def is_being_copied(asked: Asked, missing: Iterable[records.Record | None]) -> bool:
    """Return whether a missing record is so new that custodians may still be copying it from its author.

    Args:
        asked: The access decision from `request`.
        missing: The state entries of the missing records. None is ignored.

    Returns:
        True if any record was anchored later than COPIED_S seconds before the decision.
    """
    since_ms = asked.decision.time_ms - COPIED_S * 1_000
    return any(one and one.anchored_ms > since_ms for one in missing)


async def _collect(
    known: _LedgerCache,
    asked: Asked,
    custodians: Sequence[RpcClient],
    envelope_bytes_max: int | None,
    opening: Callable[[], None],
    *,
    proofs: bool,
) -> Fetched:
    """Ask each custodian at most once.

    For a decision that lists its records, the first round asks only enough custodians to decrypt them.
    Without `proofs`, this raises _ProofsNeeded as soon as a record does not open.
    """
    session, clients = known.session, list(custodians)
    allows = [one for one in asked.decision.verdicts if one.allow]
    names_all = all(one.records is not None for one in allows)
    answers: dict[int, Answer | Refused] = {}
    signature = session.wallet.signing.sign(release_digest(session.chain_id, asked.transaction, 0))

    async def release(custodian: RpcClient) -> Answer | Refused:
        answer = await fetch_release(
            asked.transaction, signature, asked.ephemeral, custodian, envelope_bytes_max, proofs=proofs
        )
        if _has_records(answer):
            opening()
        return answer

    async with ConcurrentRequests[int, Answer | Refused]() as custody:

        def ask(places: Iterable[int]) -> None:
            for place in sorted(places):
                custody.ask(place, release(clients[place]))

        named = await routing.identified(clients) if _lists_many(asked) else routing.relayed(clients)
        spare = set(named.values()) if names_all else set()
        ask(set(range(len(clients))) - spare)
        if names_all:
            with suppress(Refused):  # the code that needs these entries retries later
                epochs = {(one.compartment, one.epoch) for one in allows if one.compartment is not None}
                needed = await routing.needed_clients(session, clients, named, epochs)
                ask(needed)
                spare -= needed
                await known.prepare(asked)  # while the custodians are working
        late_s = 0.0 if names_all else LATE_S

        async def wait(spare: Collection[int]) -> Fetched | None:
            if (
                spare
                and (found := await _wait(known, asked, custody, answers, late_s, SPARE_AFTER_S)) is not None
            ):
                return found
            ask(spare)
            return await _wait(known, asked, custody, answers, late_s, None)

        if (found := await wait(spare)) is not None:
            return found
        indexes, lacking = await _below_threshold(known, asked, answers)
        clients += await routing.further_custodians(session, clients, indexes)
        further = range(len(custodians), len(clients))
        ask(further[:lacking])
        if (found := await wait(further[lacking:])) is not None:
            return found
    found = await _read(known, asked, _in_order(answers))
    by_client = [(clients[place], answers[place]) for place in sorted(answers)]
    return replace(found, withheld=(*found.withheld, *await _unanswered(known, asked, by_client, found)))


async def _wait(
    known: _LedgerCache,
    asked: Asked,
    custody: ConcurrentRequests[int, Answer | Refused],
    answers: dict[int, Answer | Refused],
    late_s: float,
    patience_s: float | None,
) -> Fetched | None:
    """Add the custodians' responses to `answers`, and return the records if they decrypt before all have responded.

    The responses are examined after `late_s` without a new one. With `patience_s`, the wait ends after that long
    without a response, and the last response is examined too, because the caller has spare custodians.
    """
    tried = len(answers)
    while custody.waiting or (patience_s is not None and len(answers) > tried):
        if (heard := await custody.next(late_s if len(answers) > tried else patience_s)) is not None:
            answers[heard[0]] = heard[1]
            continue
        if len(answers) == tried:
            break
        tried = len(answers)
        if (found := await _early(known, asked, _in_order(answers))) is not None:
            return found
    return None


async def _below_threshold(
    known: _LedgerCache, asked: Asked, answers: Mapping[int, Answer | Refused]
) -> tuple[dict[routing.EpochId, set[int]], int]:
    """Return the share indexes that have answered for each epoch with a record that needs more of them.

    Also return the most partial decryptions that any such record lacks.
    """
    indexes: dict[bytes, set[int]] = {one: set() for one in await _lacked(known, asked, _in_order(answers))}
    for answer in answers.values():
        for identifier, partial in answer.partials.items() if isinstance(answer, Answer) else ():
            indexes.setdefault(identifier, set()).add(partial.index)
    short: dict[routing.EpochId, set[int]] = {}
    most = 0
    for identifier, record in (await known.entries(list(indexes))).items():
        answered = indexes[identifier]
        if record is not None and (lacking := (await known.key(record)).threshold - len(answered)) > 0:
            place = record.compartment, record.epoch
            short[place], most = short.get(place, answered) & answered, max(most, lacking)
    return short, most


async def _lacked(known: _LedgerCache, asked: Asked, answers: Sequence[Answer | Refused]) -> list[bytes]:
    """Return the unreleased records that other custodians may release, because those asked lack a share or envelope."""
    heard = [answer for answer in answers if isinstance(answer, Answer)]
    has_fault = any(routing.is_local_fault(one.code) for one in answers if isinstance(one, Refused))
    reasons: dict[tuple[int, bytes | None], list[str]] = {}
    for one in (one for answer in heard for one in answer.withheld):
        reasons.setdefault((one.verdict, one.record), []).append(one.code)
    released = {identifier for answer in heard for identifier in answer.partials}
    # A custodian omits the listed records that it does not keep, without a reason.
    omitted = {
        identifier
        for verdict in asked.decision.verdicts
        if heard and verdict.allow and not verdict.obligations
        for identifier in verdict.records or ()
        if identifier not in released
    }
    if not (has_fault or omitted or reasons):
        return []
    lacked = []
    for identifier, (_, index) in _decided(asked, await known.allowed(asked)).items():
        codes = [*reasons.get((index, identifier), ()), *reasons.get((index, None), ())]
        is_lacked = all(map(routing.is_local_fault, codes)) if codes else has_fault or identifier in omitted
        if is_lacked and identifier not in released:
            lacked.append(identifier)
    return lacked


async def _unanswered(
    known: _LedgerCache, asked: Asked, answers: Sequence[tuple[RpcClient, Answer | Refused]], found: Fetched
) -> list[Withheld]:
    """Return the allowed records that are missing because none of their own custodians gave an answer.

    A custodian says nothing about records that it does not keep, and nothing about those that the patient's conditions
    exclude. An omission is therefore deliberate only if a custodian of that record has answered.
    """
    heard = [(client, answer) for client, answer in answers if isinstance(answer, Answer)]
    refusals = by_relevance([answer for _, answer in answers if isinstance(answer, Refused)])
    if not refusals and all(one.record for _, answer in heard for one in answer.withheld):
        return []
    allowed = await known.allowed(asked)
    released = {identifier for _, answer in heard for identifier in answer.partials}
    served = {(one.compartment, one.epoch) for one in map(allowed.get, released) if one is not None}
    reported = {(one.verdict, one.record) for one in found.withheld}
    missing: dict[tuple[int, bytes, int], list[bytes]] = {}
    for identifier, (record, verdict) in _decided(asked, allowed).items():
        is_reported = (verdict, identifier) in reported or (verdict, None) in reported
        if not is_reported and (record.compartment, record.epoch) not in served:
            missing.setdefault((verdict, record.compartment, record.epoch), []).append(identifier)
    clients = (await institutions.probe([client for client, _ in heard])).clients if missing else {}
    withheld: list[Withheld] = []
    for (verdict, compartment, number), identifiers in missing.items():
        epoch = await known.session.state(records.EPOCHS, compartment, records.epoch_bytes(number))
        keepers = [clients.get(one) for one in (epoch.custodians if epoch else ())]
        own = [answer for client, answer in heard if client in keepers]
        declined = [one.refusal for one in _withheld_reasons(verdict, own) if one.record is None]
        if len(declined) == len(own) and (reasons := declined or refusals):
            withheld += [Withheld(verdict, identifier, reasons[0]) for identifier in identifiers]
    return withheld


def by_relevance(refusals: Sequence[Refused]) -> list[Refused]:
    """Sort custodians' errors so that "this record is not kept here" never hides why its custodian failed.

    Args:
        refusals: The custodians' errors.

    Returns:
        The errors, with `custodian.not_ours` and `custodian.disabled` last.
    """
    return sorted(refusals, key=lambda one: one.code in ("custodian.not_ours", "custodian.disabled"))


def _has_records(answer: Answer | Refused) -> bool:
    return isinstance(answer, Answer) and bool(answer.partials)


def _in_order(answers: Mapping[int, Answer | Refused]) -> list[Answer | Refused]:
    return [answers[place] for place in sorted(answers)]


async def _early(known: _LedgerCache, asked: Asked, answers: Sequence[Answer | Refused]) -> Fetched | None:
    """Return the allowed records if these responses suffice to decrypt all of them, otherwise None."""
    heard = [answer for answer in answers if isinstance(answer, Answer)]
    if not heard:
        return None
    try:
        for identifier, record in (await known.allowed(asked)).items():
            given = sum(identifier in answer.partials for answer in heard)
            if record is None or given < (await known.key(record)).threshold:
                return None
        found = await _read(known, asked, answers)
    except Refused:  # a custodian sent invalid data
        return None
    return None if found.withheld else found


async def _read(known: _LedgerCache, asked: Asked, answers: Sequence[Answer | Refused]) -> Fetched:
    """Decrypt the released records and list the rest as withheld."""
    session = known.session
    refusals = by_relevance([answer for answer in answers if isinstance(answer, Refused)])
    sent = [answer for answer in answers if isinstance(answer, Answer)]
    named = list(dict.fromkeys(one for answer in sent for one in answer.partials))
    decided = _decided(asked, await known.entries(named))
    heard = [answer for answer in sent if all(one in decided for one in answer.partials)]
    if len(heard) < len(sent):
        refusals.append(
            Refused(
                "sealing.wrong_request",
                "a custodian returned a record that the access decision does not cover",
            )
        )
    if not heard:
        raise refusals[0] if refusals else Refused("sealing.too_few_partials", "no custodian was asked")
    withheld = _left_out(asked, heard, refusals)
    wanted: list[_DecryptionInput] = []
    for identifier, (record, verdict) in decided.items():
        if not any(identifier in answer.partials for answer in heard):
            continue
        key = await known.key(record)
        given = [answer.partials[identifier] for answer in heard if identifier in answer.partials]
        if len(given) < key.threshold:
            withheld.append(Withheld(verdict, identifier, _reason(verdict, identifier, heard, refusals)))
            continue
        envelopes = [
            answer.envelopes[record.envelope] for answer in heard if record.envelope in answer.envelopes
        ]
        if not envelopes:
            missing = Refused("sealing.wrong_anchor", f"the envelope of record {identifier.hex()} is missing")
            withheld.append(Withheld(verdict, identifier, missing))
            continue
        wanted.append(_DecryptionInput(identifier, record, key, envelopes[0], given, asked.with_evidence))
    opened = await asyncio.to_thread(_open_all, session.chain_id, wanted)
    if any(answer.waived_proofs for answer in heard) and any(
        isinstance(one, Refused) and one.code == "sealing.bad_partial" for one in opened
    ):
        raise _ProofsNeeded
    authors = {one.identifier: one.record.author for one in wanted}
    vouched = await _vouched(
        session, [(one, authors[one.record]) for one in opened if isinstance(one, Opened)]
    )
    for one, want in zip(opened, wanted, strict=True):
        problem = one if isinstance(one, Refused) else vouched.get((one.header.key, want.record.author))
        if problem is not None:
            withheld.append(Withheld(decided[want.identifier][1], want.identifier, problem))
    kept = {one.record for one in withheld}
    sound = [one for one in opened if isinstance(one, Opened) and one.record not in kept]
    return Fetched(await _with_reasons(session, sound, decided), tuple(withheld))


async def _with_reasons(
    session: Session, opened: Sequence[Opened], decided: Mapping[bytes, tuple[records.Record, int]]
) -> tuple[Opened, ...]:
    """Attach each record's basis for writing, and sort unconfirmed records last."""
    bundles = list(
        dict.fromkeys((decided[one.record][0].author, decided[one.record][0].bundle) for one in opened)
    )
    found = await in_parts(bundles, lambda bundle: session.state(writing.WRITTEN, *bundle))
    known = dict(zip(bundles, found, strict=True))
    told = [
        replace(one, written=known[decided[one.record][0].author, decided[one.record][0].bundle])
        for one in opened
    ]
    return tuple(sorted(told, key=lambda one: writing.confirmation_rank(one.written)))


def _decided(
    asked: Asked, found: Mapping[bytes, records.Record | None]
) -> dict[bytes, tuple[records.Record, int]]:
    """Select the records that the decision allows, each with the index of its verdict."""
    decided: dict[bytes, tuple[records.Record, int]] = {}
    for identifier, record in found.items():
        verdict = verdict_of(asked, identifier, record)
        if record is not None and verdict is not None:
            decided[identifier] = (record, verdict)
    return decided


def _left_out(asked: Asked, heard: Sequence[Answer], refusals: Sequence[Refused]) -> list[Withheld]:
    """List the allowed records that no custodian released, with the reasons given.

    Records excluded by the patient's consent conditions are omitted legitimately, and the reader cannot tell which
    they are. Raises Refused `custodian.incomplete` if any other record is omitted without a reason.
    """
    released = {record for answer in heard for record in answer.partials}
    withheld: list[Withheld] = []
    missing: list[bytes] = []
    for index, verdict in enumerate(asked.decision.verdicts):
        if not verdict.allow:
            continue
        said = _withheld_reasons(index, heard)
        whole = next((one for one in said if one.record is None), None)
        if verdict.records is None:
            found = {one.record: one for one in said if one.record is not None}
            withheld += [one for record, one in found.items() if record not in released]
            if sum(one.record is None for one in said) == len(heard) and whole is not None:
                withheld.append(whole)
            continue
        # "Too large" takes precedence over the error of another custodian, which may not have the record yet.
        last_first = said[::-1]
        reasons = {one.record: one for one in sorted(last_first, key=lambda one: one.refusal.code == LARGE)}
        for record in verdict.records:
            reason = reasons.get(record) or whole
            if record in released or (reason is None and verdict.obligations):
                continue
            if reason is not None:
                withheld.append(Withheld(index, record, reason.refusal))
            elif refusals:
                withheld.append(Withheld(index, record, refusals[0]))
            else:
                missing.append(record)
    if missing:
        raise Refused(
            "custodian.incomplete",
            f"custodians omitted {len(missing)} records, starting with {missing[0].hex()}",
        )
    return withheld


def _withheld_reasons(verdict: int, heard: Sequence[Answer]) -> list[Withheld]:
    """Return the custodians' reasons for withholding records of one verdict."""
    return [
        Withheld(verdict, one.record, Refused(one.code, one.detail))
        for answer in heard
        for one in answer.withheld
        if one.verdict == verdict
    ]


def _reason(verdict: int, record: bytes, heard: Sequence[Answer], refusals: Sequence[Refused]) -> Refused:
    """Return the error that explains why a record has too few partial decryptions."""
    named = [one.refusal for one in _withheld_reasons(verdict, heard) if one.record in (record, None)]
    if named or refusals:
        return [*named, *refusals][0]
    return Refused("sealing.too_few_partials", f"record {record.hex()}")


def verdict_of(asked: Asked, identifier: bytes, record: records.Record | None) -> int | None:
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


async def _vouched(
    session: Session, read: Sequence[tuple[Opened, bytes]]
) -> dict[tuple[bytes, bytes], Refused]:
    """Return an error for each (header signing key, author) pair whose key is not authorised to sign for the author."""
    found: dict[tuple[bytes, bytes], Refused] = {}
    for signer in dict.fromkeys((one.header.key, author) for one, author in read):
        try:
            await check_author(session, *signer)
        except Refused as refusal:
            if refusal.code != "sealing.bad_signature":
                raise
            found[signer] = refusal
    return found


async def check_author(session: Session, key: bytes, author: bytes) -> None:
    """Check that a header's signing key belongs, or belonged, to the authoring institution or its staff.

    The signature itself must already be verified.

    Args:
        key: The public key that signed the header.
        author: The authoring institution's id.

    Raises:
        Refused: `sealing.bad_signature`.
    """
    entry = await session.state(identities.KEYS, key)
    if entry is not None and entry.identity == author:
        return
    signer = None if entry is None else await session.state(identities.IDENTITIES, entry.identity)
    if signer is not None and (signer.kind, signer.sponsor) == (identities.PRACTITIONER, author):
        return
    # The ledger checked the representative who anchored a patient-supplied record, and the anchor covers the header.
    known = None if signer is None else await session.state(identities.IDENTITIES, author)
    if known is None or known.kind != identities.PATIENT:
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


def _open_all(chain_id: bytes, wanted: Sequence[_DecryptionInput]) -> list[Opened | Refused]:
    """Decrypt records, returning each record or its error."""
    return [_open_record(chain_id, one) for one in wanted]


def _open_record(chain_id: bytes, wanted: _DecryptionInput) -> Opened | Refused:
    record = wanted.record
    context = Context(chain_id, wanted.identifier, record.compartment, record.epoch, record.author)
    try:
        parsed = parse_anchored(wanted.envelope, context, record.anchor)
        data_key, _ = sealing.data_key_with_partials(parsed.head, context, wanted.key, wanted.partials)
        opened = sealing.open_parsed(parsed, context, data_key)
        evidence = evidence_of(wanted.envelope, data_key) if wanted.with_evidence else None
    except Refused as refusal:
        return refusal
    return Opened(wanted.identifier, opened.payload, opened.header, evidence=evidence)
