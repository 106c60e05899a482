"""Merge a patient's logs into one list, with one entry for each opening of the chart.

The logs are the ledger's accounting, each institution's log of reads of its own records, and each institution's log of
staff's reads. The list is for display only: the proofs belong to the logs. `web/portal/pages/access-openings.ts` is
its twin.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal

from consilium.client.custody import institutions
from consilium.client.operations.charts import disclosures, own_records, patient_data
from consilium.client.operations.charts.disclosures import Accounting
from consilium.client.operations.charts.own_records import Reading
from consilium.client.operations.consent import emergency
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc.disclosure_log import NAME_LOOKUP, NamedCare, StaffRead
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.accounting import Decided, Opened, Released, compartments_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused

PAUSE_MS_MAX: Final = 10 * 60_000
"""A longer pause between two reads by one person begins a new opening."""
EMERGENCY_SUMMARY: Final = "emergency summary"


@dataclass(frozen=True, slots=True)
class Opening:
    """Everything that one person read or was refused, for one purpose and without a long pause.

    Attributes:
        roles: The titles of the roles in which the reader acted, by the roles' names.
        released: The number of records that custodians released under the ledger's decisions.
        own_records: The ids of the records that the reader's own institution wrote.
        read: What was read: sensitivity categories, `chart`, `name`, or the names of applications.
        refused: What was refused, in the same terms.
        bases: Why the ledger allowed the reads, such as `consent`.
        count: The number of name lookups that the entry groups, or else 1.
        reasons: The reasons that the reader stated in place of a treatment relationship.
        care: The bookings, visits, admissions, orders and referrals that explain the reads.
    """

    reader: bytes
    institution: bytes | None
    purpose: str
    start_ms: int
    end_ms: int
    roles: Mapping[str, str] = field(default_factory=dict)
    released: int = 0
    own_records: frozenset[bytes] = frozenset()
    read: frozenset[str] = frozenset()
    refused: frozenset[str] = frozenset()
    bases: frozenset[str] = frozenset()
    is_automated: bool = False
    count: int = 1
    reasons: frozenset[str] = frozenset()
    care: frozenset[NamedCare] = frozenset()

    @property
    def records(self) -> int:
        """The number of records that were read."""
        return self.released + len(self.own_records)

    @property
    def outcome(self) -> Literal["lookup", "read", "allowed", "refused"]:
        """What happened. `allowed` means that no release has been reported yet."""
        if self.read == {NAME_LOOKUP} and not self.refused and not self.bases and self.records <= 1:
            return "lookup"
        return "read" if self.records or self.read else "allowed" if self.bases else "refused"


@dataclass(frozen=True, slots=True)
class OpeningList:
    """The openings, newest first, and the error of each institution whose reads are missing from them."""

    openings: list[Opening]
    errors: dict[bytes, Refused]


async def openings_of(
    session: Session,
    patient: bytes | None = None,
    credential: bytes | None = None,
    class_map: ClassMap | None = None,
) -> OpeningList:
    """Fetch a patient's logs from the ledger and from every member, and merge them. The request itself is logged.

    Args:
        patient: The patient's id. The default is the session's own.
        credential: An auditor's credential, if the requester is an auditor.
        class_map: The patient's category map, to name the sensitive categories.

    Returns:
        The list. A representative gets only the entries about general records.

    Raises:
        Refused: as `disclosures.consult`.
    """
    patient_id = patient or session.identity
    is_own = patient_id == session.identity
    accounting = await disclosures.consult(session, patient_id, credential, class_map)
    staff_reads = await patient_data.staff_reads_of(
        session, patient_id, None if is_own else accounting.consultation
    )
    readings, errors = await _own_readings(session) if is_own else ([], {})
    return OpeningList(merge(accounting, readings, staff_reads.items), errors | staff_reads.errors)


def merge(
    accounting: Accounting, readings: Iterable[Reading], staff_reads: Mapping[bytes, Sequence[StaffRead]]
) -> list[Opening]:
    """Merge logs that have already been fetched.

    Args:
        accounting: The ledger's log.
        readings: The institutions' reads of their own records.
        staff_reads: The reads of each institution's staff.

    Returns:
        The openings, newest first. One person's name lookups on one UTC day form one entry.
    """
    parts = [
        *_ledger_parts(accounting),
        *map(_reading_part, readings),
        *(_staff_part(institution, read) for institution, reads in staff_reads.items() for read in reads),
    ]
    openings: list[Opening] = []
    latest: dict[tuple[bytes, str], int] = {}
    for part in sorted(parts, key=lambda opening: opening.start_ms):
        index = latest.get((part.reader, part.purpose))
        if index is not None and part.start_ms - openings[index].end_ms <= PAUSE_MS_MAX:
            openings[index] = _joined(openings[index], part)
        else:
            latest[part.reader, part.purpose] = len(openings)
            openings.append(part)
    grouped: dict[object, Opening] = {}
    for index, opening in enumerate(openings):
        is_lookup = opening.outcome == "lookup"
        key = (opening.reader, opening.purpose, opening.start_ms // DAY_MS) if is_lookup else index
        first = grouped.get(key)
        grouped[key] = (
            opening if first is None else replace(first, end_ms=opening.end_ms, count=first.count + 1)
        )
    return [*reversed(grouped.values())]


async def _own_readings(session: Session) -> tuple[list[Reading], dict[bytes, Refused]]:
    nodes = await institutions.all_members(session.rpc)
    errors: dict[bytes, Refused] = {}

    async def ask(institution: bytes) -> list[Reading]:
        try:
            return await own_records.readings_of(session, nodes[institution])
        except Refused as refusal:
            if refusal.code != patient_data.NO_LOG:
                errors[institution] = refusal
            return []

    return [reading for readings in await in_parts(nodes, ask) for reading in readings], errors


def _ledger_parts(accounting: Accounting) -> Iterator[Opening]:
    released_counts: dict[tuple[bytes, int, int], int] = {}
    for line in accounting.lines:
        if isinstance(release := line.content, Released):  # The custodians release the same records.
            verdict = (release.request, release.request_operation, release.verdict)
            released_counts[verdict] = max(released_counts.get(verdict, 0), release.records)
    for line in accounting.lines:
        content = line.content
        if isinstance(content, Opened):
            part = Opening(
                content.opener, content.institution, emergency.PURPOSE, content.opened_ms, content.opened_ms
            )
            yield replace(part, read=frozenset({EMERGENCY_SUMMARY}), bases=frozenset({"break-glass"}))
        elif isinstance(content, Decided):
            categories = frozenset(
                accounting.categories[compartment] for compartment in compartments_of(line)
            )
            released = released_counts.get((line.transaction, line.operation, content.verdict), 0)
            yield Opening(
                content.reader,
                content.institution,
                content.purpose,
                line.time_ms,
                line.time_ms,
                released=released,
                read=categories if released else frozenset(),
                refused=frozenset() if content.allow else categories or frozenset({"chart"}),
                bases=frozenset({content.basis} if content.allow else ()),
                is_automated=content.automated,
            )


def _reading_part(reading: Reading) -> Opening:
    return Opening(
        reading.reader,
        reading.institution,
        reading.purpose,
        reading.read_ms,
        reading.read_ms,
        own_records=frozenset(reading.records),
    )


def _staff_part(institution: bytes, read: StaffRead) -> Opening:
    sources = frozenset({read.source})
    return Opening(
        bytes.fromhex(read.reader),
        institution,
        read.purpose,
        read.time_ms,
        read.time_ms,
        roles={read.role: read.role_title} if read.role else {},
        read=frozenset() if read.is_refused else sources,
        refused=sources if read.is_refused else frozenset(),
        is_automated=read.is_automated,
        reasons=frozenset({read.reason} if read.reason else ()),
        care=frozenset({read.care} if isinstance(read.care, NamedCare) else ()),
    )


def _joined(opening: Opening, part: Opening) -> Opening:
    return replace(
        opening,
        institution=opening.institution or part.institution,
        end_ms=part.end_ms,
        roles={**opening.roles, **part.roles},
        released=opening.released + part.released,
        own_records=opening.own_records | part.own_records,
        read=opening.read | part.read,
        refused=opening.refused | part.refused,
        bases=opening.bases | part.bases,
        reasons=opening.reasons | part.reasons,
        care=opening.care | part.care,
        is_automated=opening.is_automated or part.is_automated,
    )
