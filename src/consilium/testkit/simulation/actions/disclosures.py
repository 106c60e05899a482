"""Patients read their logs, which must show every disclosure once."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Final, Self

from msgspec.structs import replace

from consilium.client.operations.charts import disclosures, openings, patient_data
from consilium.contracts.access.accounting import Decided
from consilium.testkit.simulation.declarations import DRAINED, LOGGED_ONCE, Action, Violation, invariant, pick
from consilium.testkit.simulation.model import Disclosure
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
MARGIN_MS: Final = 10 * 60_000
"""The log joins a person's reads into one entry until they pause for this long."""
PERIOD_MS: Final = 5 * 60_000
"""An institution stores one entry for all equal reads in each period of this length."""
SPOOLED_S: Final = 3.0
"""If its database is slow, a gateway logs a read in its spool. The patient sees that read within this time."""
APPLICATION_ROUTE: Final = re.compile(r" /apps/([^/?]+)")
REPORT_ROUNDS_MAX: Final = 15
REPORT_STRIDE_S: Final = 20


async def check_log(world: World, patient: str) -> None:
    """Compare a patient's log with the disclosures that the model has seen."""
    earlier_disclosures = list(world.model.disclosures)
    if await _log_problem(world, patient, earlier_disclosures):
        await asyncio.sleep(SPOOLED_S)
        if problem := await _log_problem(world, patient, earlier_disclosures):
            raise Violation(LOGGED_ONCE, problem)


async def _log_problem(world: World, patient: str, earlier_disclosures: Sequence[Disclosure]) -> str:
    """Describe the first disclosure that a patient's log lacks, or return an empty string."""
    log = await world.call(patient, openings.openings_of)
    await _check_for_duplicates(world, patient)
    # An erasure deletes the institutions' own logs of their staff's reads.
    if world.network.faults or world.person(patient).erased.holds is not False:
        return ""
    for disclosure in earlier_disclosures:
        if disclosure.patient != patient:
            continue
        if (disclosure.logged_at or world.person(disclosure.reader).institution) not in world.members:
            continue
        if not any(_shows(world, opening, disclosure) for opening in log.openings):
            detail = f"{patient}'s log lacks the read by {disclosure.reader} through {disclosure.route}"
            return f"{detail}; the unreachable logs are {list(log.errors.values())}"
    return ""


def _shows(world: World, opening: openings.Opening, disclosure: Disclosure) -> bool:
    """Return whether an entry reports a disclosure. For a read in an application, it must name that application."""
    application = APPLICATION_ROUTE.search(disclosure.route)
    is_lookup = opening.outcome == "lookup" and disclosure.route.endswith("/staff/patients/_search")
    return (
        opening.reader == world.identity(disclosure.reader)
        and (opening.outcome in ("read", "allowed") or is_lookup)
        and opening.start_ms - MARGIN_MS <= disclosure.time_ms <= opening.end_ms + MARGIN_MS
        and (application is None or application[1] in opening.read)
    )


async def _check_for_duplicates(world: World, patient: str) -> None:
    """Check the logs from which the patient's list is merged, because the merge would hide a duplicate."""
    accounting = await world.call(patient, disclosures.consult, world.identity(patient))
    staff_reads = await world.call(patient, patient_data.staff_reads_of)
    transfers = await world.call(patient, patient_data.disclosures_of)
    entries_by_kind: dict[str, list[object]] = {
        "a decision": [
            (line.transaction, line.operation, line.content.verdict)
            for line in accounting.lines
            if isinstance(line.content, Decided)
        ],
        "a read": [
            replace(read, time_ms=read.time_ms // PERIOD_MS)
            for reads in staff_reads.items.values()
            for read in reads
        ],
        "an application's disclosure": [
            (transfer.institution, transfer.disclosure)
            for institution_transfers in transfers.items.values()
            for transfer in institution_transfers
        ],
    }
    for kind, entries in entries_by_kind.items():
        for entry, count in Counter(entries).items():
            if count > 1:
                raise Violation(LOGGED_ONCE, f"{patient}'s log has {kind} {count} times: {entry}")


class ReadLog(Action, frozen=True):
    """{patient} checks who has read the chart."""

    is_concurrent = True
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, world.model.accounts))

    async def run(self, world: World) -> None:
        await check_log(world, self.patient)


async def _unreported_reads(world: World) -> str:
    for member in world.network.members:
        status = await member.rpc.status()
        if status["custodian"]["untold"] or status["own_readings"]["overdue"]:
            return f"{member.name} has reads that it does not report to the ledger"
    return ""


@invariant("end")
async def every_read_reaches_the_ledger(world: World) -> None:
    """A jump of the clocks makes the nodes' reports expire, so the nodes get some minutes to repeat them."""
    for _ in range(REPORT_ROUNDS_MAX):
        if not (backlog := await _unreported_reads(world)):
            return
        await world.network.jump(REPORT_STRIDE_S)
        await world.settle()
    raise Violation(DRAINED, backlog)


@invariant("end")
async def every_disclosure_is_logged(world: World) -> None:
    """Every patient reads their log."""
    for patient in world.model.accounts:
        await check_log(world, patient)
