"""Plan the ledger's requests that erase some records with their parts. `web/client/erasure-plan.ts` is the twin."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, NamedTuple

from consilium.client import follow_ups
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts.family import Family, Selection, batches_of, split_files
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.network.history import events_of, records_of
from consilium.client.session import Session
from consilium.contracts.access.summaries import SUMMARIES
from consilium.contracts.erasure.erasure_types import CARRIED, RECORDS_PER_ERASURE_MAX, Erased
from consilium.contracts.records.records import RECORDS
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX

_RESTATED_TYPES: Final = (
    "AllergyIntolerance",
    "Condition",
    "Coverage",
    "Immunization",
    "MedicationStatement",
    "Procedure",
)
"""The types of the lasting facts that senders repeat, for example with each admission."""


class ErasurePlan(NamedTuple):
    """What an erasure of records would take and leave, and how it is divided among the ledger's requests.

    Attributes:
        family: The records' family.
        selection: What goes and what stays.
        records: The records of the main request.
        further: The records of each further request, which did not fit into the main one.
        files: The records of each follow-up. A request that must wait has one for each file, because a new record may
            need that file before the wait ends.
        coverage: Whether the requests certainly name every part.
        summary_holders: The institutions whose emergency summary stays, and may mention the records.
    """

    family: Family
    selection: Selection
    records: list[bytes]
    further: list[list[bytes]]
    files: list[list[bytes]]
    coverage: follow_ups.Coverage
    summary_holders: tuple[bytes, ...] = ()

    @property
    def may_return(self) -> list[bytes]:
        """The lasting facts, such as allergies, that can return if their sender states them again."""
        chart = self.family.chart
        return sorted(
            record_id
            for record_id in self.selection.taken
            if chart.type_of(record_id) in _RESTATED_TYPES and chart.lines[record_id].later is None
        )


async def plan_erasure(
    session: Session,
    record_ids: Sequence[bytes],
    *,
    patient: bytes | None = None,
    keeps_binaries: bool = False,
) -> ErasurePlan:
    """Find what an erasure of records would take and leave, without erasing anything. This reads the chart.

    Args:
        session: The requester's session.
        record_ids: The records to erase. If they are erased already, the plan has what their erasure left.
        patient: The patient, if the requester is not the patient.
        keeps_binaries: Whether to keep the records' files, results and originals, because a copy still needs them.

    Returns:
        The plan, for `erasure.request`.

    Raises:
        Refused: `rpc.*` if a record cannot be read at present.
    """
    patient = patient or session.identity
    leftover_ids = () if keeps_binaries else await _leftovers(session, patient, record_ids)
    family = await family_of(
        session, patient, record_ids, leftover_ids=leftover_ids, only_content=keeps_binaries
    )
    selection = family.select("replace" if keeps_binaries else "erase")
    if keeps_binaries:
        selection = selection._replace(unread=frozenset())
    is_own, part_ids = session.identity == patient, selection.taken - family.versions
    is_repeated = not family.versions and bool(part_ids) and family.chart.lines.keys() >= set(record_ids)
    files: list[list[bytes]] = []
    if not is_repeated and len(family.versions.intersection(record_ids)) < len(record_ids):
        part_ids = (
            frozenset()
        )  # The ledger refuses an unknown, erased or repeated id, and nothing must be erased then.
    elif not is_own and not is_repeated:
        files, part_ids = split_files(family.chart, part_ids)
    # The ledger adds the named records' versions.
    room = RECORDS_PER_ERASURE_MAX - len(family.versions)
    first, *further = batches_of(family.chart, part_ids, room)
    is_checked = keeps_binaries or (is_own and family.is_complete)
    return ErasurePlan(
        family,
        selection,
        first if is_repeated else [*record_ids, *first],
        further,
        files,
        "all-parts" if is_checked else "known-parts",
        () if keeps_binaries else tuple(await summary_holders(session, patient)),
    )


async def summary_holders(
    session: Session, patient: bytes, placed_until_ms: int | None = None
) -> list[bytes]:
    """Return the institutions that store an emergency summary, which an erasure of single records does not change.

    Args:
        patient: The patient's id.
        placed_until_ms: If given, a newer summary does not count. Pass an erasure's `carried_out_ms`.

    Returns:
        The institutions' ids.
    """
    validators = (await session.rpc.status())["validators"]
    return [
        member
        for member in dict.fromkeys(bytes.fromhex(validator["institution"]) for validator in validators)
        if (summary := await session.state(SUMMARIES, patient, member)) is not None
        and (placed_until_ms is None or summary.placed_ms <= placed_until_ms)
    ]


async def originals_outside(session: Session, compartment: bytes, epoch: int) -> list[list[bytes]]:
    """Return batches of the originals that contain a category's records, but are filed in another category."""
    lines = await records_of(session.rpc, session.identity)
    record_ids = [line.record for line in lines if compartment in (line.compartment, *line.also)]
    entries = zip(record_ids, await session.states(RECORDS, record_ids) if record_ids else [], strict=True)
    record_ids = [
        record_id
        for record_id, entry in entries
        if entry and (entry.compartment != compartment or entry.epoch <= epoch)
    ]
    family = await family_of(session, session.identity, record_ids)
    part_ids = {
        part_id for original_id in family.originals for part_id in family.chart.with_content(original_id)
    }
    return [batch for batch in batches_of(family.chart, part_ids) if batch]


async def is_unneeded(session: Session, patient: bytes, part_ids: Collection[bytes]) -> bool:
    """Return whether no other record needs any of a follow-up's parts, as far as the session can tell."""
    return not (await family_of(session, patient, (), leftover_ids=part_ids)).select("erase").left


async def _leftovers(session: Session, patient: bytes, record_ids: Sequence[bytes]) -> set[bytes]:
    """Return the parts that earlier erasures of these records are known to have left."""
    leftover_ids: set[bytes] = set()
    if all(entry is None or any(entry.envelope) for entry in await session.states(RECORDS, record_ids)):
        return leftover_ids
    async for entry in events_of(session.rpc, (CARRIED.name,), patient):
        erased = codec.decode(entry.event.data, Erased, EVENT_BYTES_MAX)
        if not set(record_ids).isdisjoint(erased.records or ()):
            remaining = partial(follow_ups.remaining_parts, erasure_id=erased.erasure)
            leftover_ids.update(await CertifiedState(session.rpc).judge(remaining))
    return leftover_ids
