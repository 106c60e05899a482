"""Request, contest and certify erasures, and place legal holds, as a patient, author or authority."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from consilium.client import follow_ups
from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import chain_from, counterpart
from consilium.client.operations.charts.charts import person_of
from consilium.client.operations.charts.erasure_plan import (
    ErasurePlan as ErasurePlan,
    is_unneeded,
    originals_outside,
    plan_erasure as plan_erasure,
    summary_holders as summary_holders,
)
from consilium.client.operations.charts.patient_data import merged_accounts_of
from consilium.client.operations.network.history import accesses_of, events_of, records_of
from consilium.client.operations.network.rules import shared_version
from consilium.client.operations.records.erasure_certificate import (
    CERTIFICATE_VERSION,
    FIRST_VERSION,
    Certificate,
    Recipient,
    encode_certificate,
    recipients_of,
)
from consilium.client.rpc import BEFORE_ALL, Committed, Cursor
from consilium.client.rpc.values import ErasureBacklogResult
from consilium.client.session import Session, new_id, require_at_most
from consilium.contracts.custody import erasure_restoration, guardian_erasure
from consilium.contracts.erasure import erasure_types, retention, retention_rules
from consilium.contracts.kernel import keys
from consilium.contracts.people import identity, representation
from consilium.contracts.records import (
    records,
    sharings,
    tombstones,
)
from consilium.contracts.registry import operation
from consilium.contracts.writing.corrections import VERSIONS, VERSIONS_MAX
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.ledger.state import StateReader

ERASURE_KINDS: Final = (erasure_types.REQUESTED.name, erasure_types.CARRIED.name, erasure_types.ATTESTED.name)

RULES_VERSION_MIN: Final = 5
MERGE_LOOKUP_S: Final = 10.0
CERTIFIED_S: Final = 10.0
"""The time to wait for the next block header, which certifies the previous block."""


class ErasureResult(tuple[erasure_types.ErasureVerdict, Committed]):
    """The pair of an erasure's verdict and its committed transaction.

    Attributes:
        linked_accounts: The patient's other accounts, which keep their records. Only the patient's own erasure of
            everything or of a compartment looks them up. It is None otherwise, and if the lookup failed before
            it found any.
        has_unread_links: Whether the lookup failed, so that she may have further linked accounts.
        merged_accounts: The accounts that an institution's staff have merged with this one, which keep their
            records too. It is None in the same cases.
        unreached_institutions: The institutions that did not say whether they have merged this account.
        erased_parts: The files, results, originals and content that the erasure takes with the named records.
        kept_files: The attached files and results that stay, because another record needs them or may need them. A
            request that names such a part erases it.
        unread_records: The records whose files may remain, because the record or the file could not be read.
        may_return: The lasting facts, such as allergies, that can return if their sender states them again.
        summary_holders: The institutions whose emergency summary stays, and may mention what was erased.
    """

    linked_accounts: tuple[bytes, ...] | None = None
    has_unread_links: bool = False
    merged_accounts: tuple[bytes, ...] | None = None
    unreached_institutions: tuple[bytes, ...] = ()
    erased_parts: tuple[bytes, ...] = ()
    kept_files: tuple[bytes, ...] = ()
    unread_records: tuple[bytes, ...] = ()
    may_return: tuple[bytes, ...] = ()
    summary_holders: tuple[bytes, ...] = ()


async def request(
    session: Session,
    basis: erasure_types.ErasureBasis,
    *,
    patient: bytes | None = None,
    record_ids: Sequence[bytes] | None = None,
    compartment: bytes | None = None,
    epoch: int | None = None,
    identifier: bytes | None = None,
    keeps_binaries: bool = False,
    finds_links: bool = True,
    plan: ErasurePlan | None = None,
) -> ErasureResult:
    """Request the erasure of records, of a compartment, or (if neither is given) of the whole patient.

    The erasure of a record covers its versions, the originals that contain it, and the results and files that no other
    record needs. What does not fit into one erasure gets further ones, which `contest` and `carry_out` include. A
    request for erased records removes what their erasure left. No erasure reaches a linked or merged account, so the
    result names those.

    Args:
        session: The requester's session.
        basis: The legal basis for the erasure.
        patient: The patient, if the requester is not the patient.
        record_ids: The records to erase.
        compartment: The compartment to erase.
        epoch: The last epoch of the compartment to erase. The default is the current one.
        identifier: The erasure's id. The default is a random one.
        keeps_binaries: Whether to keep the records' files, results and originals, because a copy still needs them.
        finds_links: Whether to look up the linked and merged accounts.
        plan: The result of `plan_erasure` for these records, if the requester has confirmed one.

    Returns:
        The verdict and the committed transaction. The verdict lists anything that legal holds retain, which is not
        an error.

    Raises:
        Refused: `records.unknown_compartment`, and as `Session.submit`.
    """
    advice = "erase them in several requests, or erase their compartment"
    require_at_most(record_ids, erasure_types.RECORDS_PER_ERASURE_MAX, "records", advice)
    if compartment is not None and epoch is None:
        compartment_state = await session.state(records.COMPARTMENTS, compartment)
        if compartment_state is None:
            raise Refused("records.unknown_compartment", compartment.hex())
        epoch = compartment_state.epoch
    if record_ids and plan is None:
        plan = await plan_erasure(session, record_ids, patient=patient, keeps_binaries=keeps_binaries)
    body = erasure_types.RequestErasure(
        erasure=identifier or (new_id() if plan is None else follow_ups.new_erasure_id(plan.coverage)),
        patient=patient or session.identity,
        records=plan.records if plan is not None else None if record_ids is None else list(record_ids),
        compartment=compartment,
        epoch=epoch,
        basis=basis,
    )
    if plan is not None:
        await _request_parts(session, body, plan.further, plan.files)
    elif compartment is not None and body.patient == session.identity:
        with suppress(Refused):  # The originals' authors follow up what fails here.
            await _request_parts(session, body, await originals_outside(session, compartment, epoch or 0), [])
    for further_erasure_id, first_record_id in (
        await _further_chains(session, body.erasure, body.patient, body.records)
    ).items():
        if await session.state(erasure_types.ERASURES, further_erasure_id) is None:
            further_body = msgspec.structs.replace(
                body, erasure=further_erasure_id, records=[first_record_id]
            )
            await session.submit([operation("erasure.request", further_body)])
    # The erasure destroys the links and merges, so they are looked up first.
    finds_links = finds_links and body.patient == session.identity and record_ids is None
    person = await person_of(session) if finds_links else None
    merges = None
    if finds_links:
        with suppress(Refused, TimeoutError):  # A member that is down must not hold up the erasure.
            merges = await asyncio.wait_for(merged_accounts_of(session), MERGE_LOOKUP_S)
    result = ErasureResult(
        _verdict(await session.submit([operation("erasure.request", body)], certified=True))
    )
    if plan is not None:
        later_ids = {line.later for line in plan.family.chart.lines.values()}
        result.erased_parts = tuple(sorted(plan.selection.taken - plan.family.versions))
        result.kept_files = tuple(sorted(plan.selection.left - later_ids))
        result.unread_records = tuple(sorted(plan.selection.unread))
        result.may_return, result.summary_holders = tuple(plan.may_return), plan.summary_holders
    elif compartment is not None:
        with suppress(Refused):  # The erasure is committed.
            result.summary_holders = tuple(await summary_holders(session, body.patient))
    if person is not None:
        result.has_unread_links = session.identity in person.unreached
        result.linked_accounts = person.accounts[1:] or (None if result.has_unread_links else ())
    if merges is not None:
        accounts = {bytes.fromhex(merged.account) for items in merges.items.values() for merged in items}
        result.merged_accounts, result.unreached_institutions = tuple(sorted(accounts)), tuple(merges.errors)
    return result


async def _request_parts(
    session: Session, body: erasure_types.RequestErasure, batches: list[list[bytes]], files: list[list[bytes]]
) -> None:
    """Request the further erasures and the follow-ups. They go first, so that a repeated request finds the rest."""
    requests = [
        *(
            (_parts_erasure_id(body.erasure, number), batch, body.basis)
            for number, batch in enumerate(batches, 1)
        ),
        *(
            (follow_ups.follow_up_id(body.erasure, session.identity, number), batch, follow_ups.CONDITIONAL)
            for number, batch in enumerate(files, 1)
        ),
    ]
    for erasure_id, batch, basis in requests:
        if await session.state(erasure_types.ERASURES, erasure_id) is None:
            parts_body = erasure_types.RequestErasure(erasure_id, body.patient, batch, None, None, basis)
            await session.submit([operation("erasure.request", parts_body)])


async def _waiting_files(session: Session, erasure_id: bytes) -> dict[bytes, erasure_types.Erasure]:
    """Return the pending follow-ups that an erasure's requester has made for its files."""

    def find(state: StateReader) -> dict[bytes, erasure_types.Erasure]:
        if (erasure := erasure_types.ERASURES.get(state, erasure_id)) is None:
            return {}
        by_id, _ = follow_ups.follow_ups_of(state, erasure_id, erasure.patient, erasure.requested_by)
        return {
            follow_up_id: follow_up
            for follow_up_id, follow_up in by_id.items()
            if (follow_up.outcome, follow_up.basis) == ("pending", follow_ups.CONDITIONAL)
        }

    return await CertifiedState(session.rpc).judge(find)


def _parts_erasure_id(erasure_id: bytes, number: int) -> bytes:
    return hashlib.sha256(erasure_id + number.to_bytes(4, "big")).digest()[: len(erasure_id)]


async def _further_chains(
    session: Session, erasure_id: bytes, patient: bytes, record_ids: Sequence[bytes] | None
) -> dict[bytes, bytes]:
    """Return the additional erasures that are needed to cover all versions of these records.

    The ledger splits a long version history into several chains, and an erasure covers only the chains that it names.
    For each chain that contains none of `record_ids`, the result maps a derived erasure id to the chain's first record.
    """
    if not record_ids or not any(
        await session.states(VERSIONS, [*record_ids, *map(counterpart, record_ids)])
    ):
        return {}
    corrections_by_record = {
        record_summary.record: record_summary.later
        for record_summary in await records_of(session.rpc, patient)
        if record_summary.later
    }
    records_by_erasure: dict[bytes, bytes] = {}
    for oldest_version in sorted(corrections_by_record.keys() - set(corrections_by_record.values())):
        versions = chain_from(oldest_version, corrections_by_record)
        chains = [versions[start : start + VERSIONS_MAX] for start in range(0, len(versions), VERSIONS_MAX)]
        unlisted_chain_starts = [chain[0] for chain in chains if set(record_ids).isdisjoint(chain)]
        if len(unlisted_chain_starts) < len(chains):
            records_by_erasure |= {
                hashlib.sha256(erasure_id + chain_start).digest()[: len(erasure_id)]: chain_start
                for chain_start in unlisted_chain_starts
            }
    return records_by_erasure


async def _further_pending(session: Session, erasure_id: bytes) -> list[bytes]:
    """Return the ids of the additional erasures that `request` created together with this one and that are still
    pending. They cover the record versions that one erasure could not include.
    """
    erasure_state = await session.state(erasure_types.ERASURES, erasure_id)
    further_ids = (
        []
        if erasure_state is None
        else list(await _further_chains(session, erasure_id, erasure_state.patient, erasure_state.records))
    )
    for number in itertools.count(1):
        if await session.state(erasure_types.ERASURES, _parts_erasure_id(erasure_id, number)) is None:
            break
        further_ids.append(_parts_erasure_id(erasure_id, number))
    further_states = await session.states(erasure_types.ERASURES, further_ids) if further_ids else []
    return [
        further_id
        for further_id, further_state in zip(further_ids, further_states, strict=True)
        if further_state and further_state.outcome == "pending"
    ]


async def pending(session: Session) -> dict[bytes, erasure_types.Erasure]:
    """Return the pending erasures that the session's identity requested or may contest, oldest first.

    An institution finds here the requests of guardians to erase records that it wrote or holds.

    Returns:
        Each erasure's state, by its id.
    """
    actor, now_ms = session.identity, await session.tip_ms()
    backlog = session.erasure_backlog
    if backlog.position == BEFORE_ALL:
        await _start_from_node_backlog(session)
    async for event_entry in events_of(session.rpc, (erasure_types.REQUESTED.name,), None, backlog.position):
        requested = codec.decode_trusted(event_entry.event.data, erasure_types.ErasureAsked)
        if requested.outcome == "pending":
            backlog.ids[requested.erasure] = None
        backlog.position = event_entry.cursor

    def concerns_actor(stored_erasure: erasure_types.Erasure, state: StateReader) -> bool:
        capacity = representation.capacity_of(state, actor, stored_erasure.patient, now_ms)
        return (
            actor == stored_erasure.requested_by
            or capacity in (representation.PATIENT, representation.GUARDIAN)
            or guardian_erasure.may_contest_as_holder(state, actor, stored_erasure)
        )

    pending_erasures = {}
    erasure_ids = list(backlog.ids)
    stored_erasures = await session.states(erasure_types.ERASURES, erasure_ids) if erasure_ids else []
    for erasure_id, stored_erasure in zip(erasure_ids, stored_erasures, strict=True):
        if stored_erasure is None:  # The certified state may not include the newest request yet.
            continue
        if stored_erasure.outcome != "pending":
            backlog.ids.pop(erasure_id, None)
        elif await CertifiedState(session.rpc).judge(partial(concerns_actor, stored_erasure)):
            pending_erasures[erasure_id] = stored_erasure
    return pending_erasures


async def _start_from_node_backlog(session: Session) -> None:
    """Skip the requests that the node knows to be settled. A portal or an earlier release's node does not tell."""
    try:
        node_backlog = await session.rpc.ask("erasures.backlog", {}, ErasureBacklogResult)
    except Refused as refusal:
        if refusal.code not in ("rpc.unknown_method", "rpc.unauthorised"):
            raise
        return
    session.erasure_backlog.ids.update(dict.fromkeys(map(bytes, node_backlog.erasures)))
    session.erasure_backlog.position = Cursor.parse(node_backlog.position)


async def contest(session: Session, erasure: bytes) -> Committed:
    """Contest a pending erasure that an author or a guardian requested, so that nothing is erased.

    Args:
        erasure: The erasure's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `erasure.unknown`, `erasure.not_pending`, `erasure.not_yours`, and as `Session.submit`.
    """
    for further_erasure_id in (
        *await _further_pending(session, erasure),
        *await _waiting_files(session, erasure),
    ):
        await session.submit([operation("erasure.contest", erasure_types.ContestErasure(further_erasure_id))])
    return await session.submit([operation("erasure.contest", erasure_types.ContestErasure(erasure))])


async def carry_out(session: Session, erasure: bytes) -> tuple[erasure_types.ErasureVerdict, Committed]:
    """Carry out the session's own erasure request after its contest period has passed uncontested.

    A file stays if a record that arrived in the meantime needs it or may need it. `remaining` then names the file.

    Args:
        erasure: The erasure's id.

    Returns:
        The ledger's verdict and the committed transaction.

    Raises:
        Refused: `erasure.not_yours`, `erasure.contestable`, `erasure.too_large`, and as `Session.submit`.
    """
    await _refuse_newer_records(session, erasure)
    await _refuse_needed_parts(session, erasure)
    for further_erasure_id in await _further_pending(session, erasure):
        await session.submit(
            [operation("erasure.carry_out", erasure_types.CarryOutErasure(further_erasure_id))]
        )
    body = erasure_types.CarryOutErasure(erasure)
    verdict, committed = _verdict(
        await session.submit([operation("erasure.carry_out", body)], certified=True)
    )
    for follow_up_id in await _waiting_files(session, erasure):
        try:
            await carry_out(session, follow_up_id)
        except Refused as refusal:  # The author's node may have been faster.
            if refusal.code not in ("erasure.contestable", "erasure.not_pending"):
                raise
    return verdict, committed


async def _refuse_needed_parts(session: Session, erasure_id: bytes) -> None:
    """Raise Refused `erasure.contestable` if a follow-up would destroy a part that another record may need."""
    erasure = await session.state(erasure_types.ERASURES, erasure_id)
    if erasure is None or erasure.outcome != "pending" or erasure.records is None:
        return
    parent = await CertifiedState(session.rpc).judge(
        lambda state: follow_ups.parent_of(state, erasure_id, erasure)
    )
    if parent is not None and not await is_unneeded(session, erasure.patient, erasure.records):
        raise Refused(
            "erasure.contestable", "another record needs this file or may need it; the patient can erase it"
        )


async def _refuse_newer_records(session: Session, erasure_id: bytes) -> None:
    """Raise Refused `erasure.contestable` if a category's erasure would destroy records newer than the request.

    The ledger erases whole epochs, and refuses this itself only from protocol version 10.
    """
    erasure = await session.state(erasure_types.ERASURES, erasure_id)
    if erasure is None or erasure.outcome != "pending" or erasure.epoch is None:
        return
    newer_ids = [
        record_line.record
        for record_line in await records_of(session.rpc, erasure.patient)
        if record_line.compartment == erasure.compartment
        and record_line.anchored_ms > erasure.requested_ms
        and not record_line.erased
    ]
    newer_records = await session.states(records.RECORDS, newer_ids) if newer_ids else []
    if any(record is not None and record.epoch <= erasure.epoch for record in newer_records):
        raise Refused(
            "erasure.contestable",
            "records were added after the request; request the erasure again, or name the records",
        )


async def departed(session: Session, holders: Sequence[bytes]) -> list[bytes]:
    """Return those of the institutions holding erased data that no longer run a validator, and so may never attest that
    they destroyed it.

    Args:
        holders: The institutions' ids.

    Returns:
        The ids of the institutions that have left the network.
    """
    members = {validator["institution"] for validator in (await session.rpc.status())["validators"]}
    return [holder for holder in holders if holder.hex() not in members]


async def attest(session: Session, erasure: bytes) -> Committed:
    """Attest that a departed institution has destroyed its copies. A member's node attests automatically.

    Args:
        session: The departed institution's session on any member's node.
        erasure: The erasure's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `erasure.unknown`, `erasure.not_a_holder`, `erasure.attested_already`, `erasure.still_a_member`, and as
            `Session.submit`.
    """
    if not await departed(session, [session.identity]):
        raise Refused("erasure.still_a_member", session.identity.hex())
    body = erasure_types.AttestErasure(erasure)
    return await session.submit([operation("erasure.attest", body)], certified=True)


async def require_unneeded(session: Session, patient: bytes) -> None:
    """Check that the session's institution may destroy its mapping from a pseudonym to a patient.

    It may if the ledger does not know the patient, or if the patient is fully erased and this institution retains
    nothing. Destroying it earlier would lose access to the chart and the account.

    Args:
        patient: The patient's id.

    Raises:
        Refused: `erasure.mapping_needed`.
    """
    if await session.state(identity.IDENTITIES, patient) is None:
        return
    erased_patient = await session.state(tombstones.ERASED_PATIENTS, patient)
    patient_tombstones = erased_patient.stones if erased_patient is not None else []
    if not any(session.identity not in tombstone.spared for tombstone in patient_tombstones):
        reason = (
            "this institution's legal hold retains the records that it wrote"
            if patient_tombstones
            else "the patient has not been fully erased"
        )
        raise Refused("erasure.mapping_needed", f"{patient.hex()}: {reason}")


async def require_linkable(session: Session, patient: bytes) -> None:
    """Check an id that a user has typed, before an application links its data to that patient.

    Args:
        patient: The patient's id.

    Raises:
        Refused: `identity.unknown`, `records.not_a_patient`, `erasure.erased`.
    """
    if (await session.identity_of(patient)).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", patient.hex())
    if await session.state(tombstones.ERASED_PATIENTS, patient) is not None:
        raise Refused("erasure.erased", f"patient {patient.hex()}")


async def hold(
    session: Session,
    patient: bytes,
    basis: retention.HoldBasis,
    *,
    not_after_ms: int,
    compartment: bytes | None = None,
    everything: bool = False,
    identifier: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Place a legal hold on the institution's own records of a patient.

    Args:
        patient: The patient's id.
        basis: The legal basis.
        not_after_ms: When the hold ends, in milliseconds since 1970.
        compartment: The compartment to hold. None means all.
        everything: Whether to hold the records of all authors, which only an authority may do.
        identifier: The hold's id. The default is a random one.

    Returns:
        The hold's id and the committed transaction.

    Raises:
        Refused: `identity.role_missing`, `records.not_a_patient`, `retention.id_taken`, `retention.bad_period`,
            `retention.too_many_holds`, `records.unknown_compartment`, and as `Session.submit`.
    """
    hold_id = identifier or new_id()
    body = retention.PlaceHold(hold_id, patient, compartment, everything, basis, not_after_ms)
    return hold_id, await session.submit([operation("retention.hold", body)])


async def lift(session: Session, held: bytes) -> Committed:
    """Lift a legal hold that the session's institution placed.

    Args:
        held: The hold's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `retention.unknown_hold`, `retention.not_yours`, `retention.lifted_already`, and as
            `Session.submit`.
    """
    return await session.submit([operation("retention.lift", retention.LiftHold(held))])


async def retain(
    session: Session, application: str, basis: retention.HoldBasis, *, period_ms: int
) -> Committed:
    """Declare that the institution keeps an application's data for a period after each erasure of a whole patient.

    The rule replaces the institution's earlier rule for the application. Earlier erasures keep their periods.

    Args:
        application: The application's name.
        basis: The legal basis.
        period_ms: The period, which is at most 30 years. A period of 0 withdraws the rule.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `retention.bad_period`, `retention.too_many_rules`, and as
            `Session.submit`.
    """
    if not 0 <= period_ms <= retention.HOLD_MS_MAX:
        raise Refused("retention.bad_period", f"the period of {period_ms} ms is negative or over 30 years")
    body = retention_rules.DeclareRetention(application, basis, period_ms)
    return await session.submit([operation("retention.declare", body)], certified=True)


async def retain_by_default(
    session: Session, application: str, basis: retention.HoldBasis, *, period_ms: int
) -> bool:
    """Declare a retention rule as `retain` does, unless the institution has one for the application.

    Args:
        application: The application's name.
        basis: The legal basis.
        period_ms: The period.

    Returns:
        Whether this call has declared the rule. It is False before protocol version 5, which has no such rules.

    Raises:
        Refused: as `retain`.
    """
    declared_rules = {(rule.holder, rule.application) for rule in await rules(session)}
    if (session.identity, application) in declared_rules or await shared_version(session) < RULES_VERSION_MIN:
        return False
    await retain(session, application, basis, period_ms=period_ms)
    return True


async def rules(session: Session) -> list[retention_rules.RetentionRule]:
    """Return the retention rules of all institutions.

    Returns:
        The current rules, oldest first.
    """
    rules_state = await session.state(retention_rules.RULES)
    return [] if rules_state is None else rules_state.rules


async def status(session: Session, erasure: bytes) -> erasure_types.Erasure:
    """Return an erasure from certified state.

    Args:
        erasure: The erasure's id.

    Returns:
        The erasure's state entry.

    Raises:
        Refused: `erasure.unknown`.
    """
    erasure_state = await session.state(erasure_types.ERASURES, erasure)
    if erasure_state is None:
        raise Refused("erasure.unknown", erasure.hex())
    return erasure_state


async def remaining(session: Session, erasure: bytes) -> dict[bytes, bytes | None]:
    """Return the parts that an executed erasure has left. The patient erases them by repeating the request.

    If its pending erasure has the basis `follow_ups.SUSPECTED`, a record only may be a part, and waits for her choice.

    Args:
        erasure: The erasure's id.

    Returns:
        Each part's id, with the id of the pending erasure that will erase it, or with None if there is none yet.
    """
    return await CertifiedState(session.rpc).judge(partial(follow_ups.remaining_parts, erasure_id=erasure))


async def erasures_of(session: Session, patient: bytes) -> list[tuple[bytes, erasure_types.Erasure]]:
    """Return a patient's erasure requests with their ids, oldest first.

    Args:
        patient: The patient's id.

    Returns:
        Pairs of an id and its state entry.
    """
    erasures = []
    async for event_entry in events_of(session.rpc, (erasure_types.REQUESTED.name,), patient):
        request_event = codec.decode(event_entry.event.data, erasure_types.ErasureAsked, RESULT_BYTES_MAX)
        erasures.append((request_event.erasure, await status(session, request_event.erasure)))
    return erasures


async def _receipt(session: Session, transaction_id: bytes) -> bytes:
    """Fetch a transaction's receipt, waiting for the next header if it is not yet certified."""
    try:
        return await session.rpc.verdict_receipt(transaction_id)
    except Refused as refusal:
        if refusal.code != "receipt.not_certified":
            raise
    await session.rpc.wait(transaction_id, timeout_s=CERTIFIED_S, certified=True)
    return await session.rpc.verdict_receipt(transaction_id)


async def certificate(session: Session, erasure: bytes) -> bytes:
    """Build an erasure's certificate with the attestations made so far. Build it again to include later ones.

    Args:
        erasure: The erasure's id.

    Returns:
        The certificate file, for `erasure_certificate.verify_certificate`.

    Raises:
        Refused: `erasure.unknown` or `receipt.not_certified`.
    """
    erasure_state = await status(session, erasure)
    request_receipt: bytes | None = None
    execution_receipt: bytes | None = None
    is_restored = False
    attestations: list[bytes] = []
    async for event_entry in events_of(
        session.rpc, (*ERASURE_KINDS, erasure_restoration.RESTORED.name), erasure
    ):
        receipt = await _receipt(session, event_entry.event.transaction)
        if event_entry.event.kind == erasure_types.ATTESTED.name:
            attestations.append(receipt)
        elif event_entry.event.kind == erasure_types.REQUESTED.name:
            request_receipt = receipt
        elif event_entry.event.kind == erasure_restoration.RESTORED.name:
            is_restored = True
        else:
            attestations.clear()  # The holders attest again if a restored erasure destroys its key later.
            execution_receipt = receipt if erasure_state.due_ms > erasure_state.requested_ms else None
    if (
        is_restored
    ):  # The blocks with the request's receipts may be lost, so the state entry proves the erasure.
        request_receipt = await session.rpc.state_receipt(erasure_types.ERASURES.key(erasure))
        execution_receipt = None
    if request_receipt is None:
        raise Refused("erasure.unknown", erasure.hex())
    epoch_keys = await _epoch_state_keys(session, erasure_state)
    has_former = any(key.startswith(keys.SHARING) for key in epoch_keys)
    return encode_certificate(
        Certificate(
            version=CERTIFICATE_VERSION if has_former else FIRST_VERSION,
            erasure=erasure,
            order=request_receipt,
            carried_out=execution_receipt,
            attestations=attestations,
            epochs=[await session.rpc.state_receipt(key) for key in epoch_keys],
            recipients=await _recipients(session, erasure_state),
            checksum=bytes(32),
        )
    )


async def _affected_compartments(
    session: Session, erasure_state: erasure_types.Erasure
) -> dict[bytes, int | None]:
    """Map each compartment that an erasure affects to the last epoch whose key it destroys, or None if it destroys no
    key.
    """
    if erasure_state.compartment is not None:
        return {erasure_state.compartment: erasure_state.epoch}
    if erasure_state.records is not None:
        record_states = [
            await session.state(records.RECORDS, record_id) for record_id in erasure_state.records
        ]
        return {record_state.compartment: None for record_state in record_states if record_state is not None}
    patient_state = await session.state(records.PATIENTS, erasure_state.patient)
    last_epoch_by_compartment: dict[bytes, int | None] = {}
    for compartment_id in patient_state.compartments if patient_state is not None else []:
        compartment = await session.state(records.COMPARTMENTS, compartment_id)
        last_epoch_by_compartment[compartment_id] = compartment.epoch if compartment is not None else 0
    return last_epoch_by_compartment


async def _epoch_state_keys(session: Session, erasure_state: erasure_types.Erasure) -> list[bytes]:
    """Return the state keys of the ledger entries for each key epoch that the erasure destroys, and for the list of
    that epoch's former custodians.
    """
    if erasure_state.carried_out_ms is None:
        return []
    state_keys = []
    for compartment_id, last_epoch in (await _affected_compartments(session, erasure_state)).items():
        for epoch_key in map(records.epoch_bytes, range(0 if last_epoch is None else last_epoch + 1)):
            state_keys.append(records.EPOCHS.key(compartment_id, epoch_key))
            history = await session.state(sharings.SHARINGS, compartment_id, epoch_key)
            if history is not None and history.former:
                state_keys.append(sharings.SHARINGS.key(compartment_id, epoch_key))
    return state_keys


async def _recipients(session: Session, erasure_state: erasure_types.Erasure) -> list[Recipient]:
    """Return the readers that were allowed access to the affected compartments before the erasure."""
    affected_compartments = await _affected_compartments(session, erasure_state)
    until_ms = erasure_state.carried_out_ms or erasure_state.requested_ms
    recipients = [
        Recipient(
            access_entry.reader, access_entry.institution, 1, access_entry.time_ms, access_entry.transaction
        )
        for access_entry in await accesses_of(session.rpc, erasure_state.patient)
        if access_entry.allow
        and access_entry.compartment in affected_compartments
        and access_entry.time_ms <= until_ms
    ]
    return recipients_of(recipients)


def _verdict(committed: Committed) -> tuple[erasure_types.ErasureVerdict, Committed]:
    raw = committed.leaf.results[0]
    return codec.decode(raw, erasure_types.ErasureVerdict, RESULT_BYTES_MAX), committed
