"""The register of trials: a function for each operation, and what anybody may look at.

    (taken,) = await client.enter(session, forms.read([raw]))      # a registration, or a new version of one
    closed = await client.commit(session, "protocol", pdf, taken.trial)
    for known in await client.find(session.rpc, "NCT04523987"):
        print(known.facts)

What broke off is done by the same call again: the same registration is known already, and so is the same file.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from typing import Final

from consilium.appkit import CONFLICT
from consilium.applications.register import contract
from consilium.applications.register.contract import Paper
from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats import readers
from consilium.applications.register.model import dates, registration
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.operations import commitments, matching, queries
from consilium.applications.register.operations.matching import Place
from consilium.applications.register.operations.publishing import TOGETHER_BYTES_MAX, Desk, submit
from consilium.applications.register.operations.queries import find as find, look as look, read as read
from consilium.client import Committed, RefusedByLedger, Session, registry
from consilium.contracts.api import MediaType
from consilium.ledger.api import Operation, Refused

TOGETHER_MAX: Final = 12
"""Registrations in one transaction."""
OVERTAKEN: Final = frozenset({"documents.not_newer", "register.not_next"})
"""What the ledger says where somebody else of the institution was faster."""
JSON: Final[MediaType] = "application/json"


@dataclass(frozen=True, slots=True)
class Taken:
    """What became of a registration or a file: which version of which trial it is. `done` is None where it was known
    before; `refusal` says why it was not taken."""

    trial: bytes = b""
    version: int = 0
    done: Committed | None = None
    refusal: Refused | None = None

    @property
    def is_new(self) -> bool:
        """Whether it was not known before."""
        return self.done is not None


@dataclass(frozen=True, slots=True)
class Closed:
    """A closed version, and the code with which somebody checks the file (16 bytes). `done` is None where it was
    known before."""

    trial: bytes
    version: int
    code: bytes
    done: Committed | None

    @property
    def is_new(self) -> bool:
        """Whether it was not known before."""
        return self.done is not None


# --- what the owner says ----------------------------------------------------------------------------------------------


async def enter(
    session: Session, registrations: Sequence[Registration], trial: bytes | None = None
) -> list[Taken]:
    """Enter trials, as their owner. Where this institution has a trial already, by its number or its own, what it says
    is a new version; and what was said before is known. Each is taken or refused by itself. All are of one `trial`
    where somebody names it."""
    taken: list[Taken] = []
    for group in _groups(registrations):
        taken += await _enter_together(session, group, trial)
    return taken


async def amend(session: Session, trial: bytes, paper: Paper, content: bytes, media_type: MediaType) -> Taken:
    """Publish a protocol, an analysis plan, a consent form or a registration as the next version of a trial. The same
    again is known already. Raises Refused `register.*`, `documents.*`."""
    if paper == "registration":
        return await _amend_registration(session, trial, content)

    async def attempt() -> Taken:
        (known,) = await look(session.rpc, [trial])
        if same := commitments.versions_of(known, content):
            return Taken(trial, same[0])
        version = known.trial.versions + 1
        operations = await _said(Desk(session), trial, version, paper, content, media_type=media_type)
        return Taken(trial, version, await submit(session, operations))

    return await CONFLICT.call(attempt, *OVERTAKEN)


async def commit(session: Session, paper: Paper, content: bytes, trial: bytes | None = None) -> Closed:
    """Commit to a file as the next version of a trial; without one, of a new trial. Nobody reads it until it is
    opened. Keep it to the last byte. Raises Refused `register.*`."""
    operations: list[Operation] = []
    versions = 0
    own = trial or commitments.new_trial(session.wallet, session.identity, content)
    code = commitments.code_of(session.wallet, own, content)
    (entry,) = await queries.entries(session.rpc, contract.TRIALS, [(own,)])
    if entry is not None or trial is not None:
        (known,) = await look(session.rpc, [own])
        if same := commitments.versions_of(known, content, code):
            return Closed(own, same[0], code, None)
        versions = known.trial.versions
    else:
        operations.append(registry.operation("register.enter", contract.Enter(own, [])))
    body = contract.Commit(own, versions + 1, paper, commitments.commitment(own, code, content))
    done = await session.submit([*operations, registry.operation("register.commit", body)], certified=True)
    return Closed(own, versions + 1, code, done)


async def open(
    session: Session,
    trial: bytes,
    version: int,
    content: bytes,
    media_type: MediaType,
    code: bytes | None = None,
) -> Committed:
    """Publish a file of a closed version. Without its code it is this wallet that committed to it. Raises Refused
    `register.other_file` before anything is sent, `register.*`, `documents.*`."""
    (known,) = await look(session.rpc, [trial])
    said = known.said(version)
    if not said.is_closed:
        raise contract.OPEN_ALREADY(f"version {version}")
    code = code or commitments.code_of(session.wallet, trial, content)
    if commitments.commitment(trial, code, content) != said.version.commitment:
        raise contract.OTHER_FILE(f"version {version}")
    digest, operations = await Desk(session).publish(content, said.version.paper, media_type)
    operations.append(
        registry.operation("register.open", contract.Open(trial, version, digest, commitments.salt_of(code)))
    )
    found = queries.registration_of(content) if said.version.paper == "registration" else None
    if found and (numbers := matching.added(known.trial.numbers, found)):
        operations.append(registry.operation("register.enter", contract.Enter(trial, numbers)))
    return await submit(session, operations)


# --- what a committee says --------------------------------------------------------------------------------------------


async def approve(session: Session, trial: bytes, version: int, from_day: date) -> Committed:
    """Say, as an ethics committee, that it approved a version, from a day on. Raises Refused `register.*`."""
    body = contract.Approve(trial, version, max(0, dates.number_of(from_day)))
    return await session.act("register.approve", body, certified=True)


async def revoke(session: Session, trial: bytes, version: int) -> Committed:
    """Take an approval back, from now on. That it was there stays to be seen. Raises Refused `register.*`."""
    return await session.act("register.revoke", contract.Revoke(trial, version), certified=True)


# --- inside -----------------------------------------------------------------------------------------------------------


def _groups(registrations: Iterable[Registration]) -> Iterator[list[Registration]]:
    """So many as one transaction has room for."""
    group: list[Registration] = []
    size = 0
    for one in registrations:
        added = len(registration.written(one))
        if group and (len(group) == TOGETHER_MAX or size + added > TOGETHER_BYTES_MAX):
            yield group
            group, size = [], 0
        group.append(one)
        size += added
    if group:
        yield group


async def _amend_registration(session: Session, trial: bytes, content: bytes) -> Taken:
    found = readers.read([content])
    if len(found) != 1:
        raise BAD_FILE(f"it has {len(found)} registrations, and a version is one")
    (taken,) = await enter(session, found, trial)
    if taken.refusal is not None:
        raise taken.refusal
    return taken


async def _enter_together(
    session: Session, group: Sequence[Registration], trial: bytes | None
) -> list[Taken]:
    """In one transaction; where that is refused, each by itself."""

    async def attempt() -> list[Taken]:
        places = await matching.places(session.rpc, session.identity, group, trial)
        desk = Desk(session)
        found: list[Place | Refused] = []
        operations: list[Operation] = []
        for one in group:
            try:
                registration.require_complete(one)
            except Refused as refusal:
                found.append(refusal)
                continue
            place = places.take(one, trial)
            found.append(place)
            operations += await _entered(desk, place, one) if place.is_new else []
        done = await submit(session, operations) if operations else None
        return [_taken(one, done) for one in found]

    try:
        return await (CONFLICT.call(attempt, *OVERTAKEN) if len(group) == 1 else attempt())
    except RefusedByLedger as refusal:
        if len(group) == 1:
            return [Taken(refusal=refusal)]
    return [each for one in group for each in await _enter_together(session, [one], trial)]


def _taken(found: Place | Refused, done: Committed | None) -> Taken:
    if isinstance(found, Refused):
        return Taken(refusal=found)
    return Taken(found.trial, found.version, done if found.is_new else None)


async def _entered(desk: Desk, place: Place, found: Registration) -> list[Operation]:
    content = registration.written(found)
    said = await _said(desk, place.trial, place.version, "registration", content, media_type=JSON)
    if place.numbers is None:
        return said
    return [registry.operation("register.enter", contract.Enter(place.trial, place.numbers)), *said]


async def _said(
    desk: Desk, trial: bytes, version: int, paper: Paper, content: bytes, *, media_type: MediaType
) -> list[Operation]:
    """A document, and the version that it is."""
    digest, operations = await desk.publish(content, paper, media_type)
    body = contract.Amend(trial, version, paper, digest)
    return [*operations, registry.operation("register.amend", body)]
