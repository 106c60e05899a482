"""Bodies of the register for tests, the cases of its golden files, and what happened in a world that was lived in."""

from __future__ import annotations

from hashlib import sha256

from consilium.applications.register import contract
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import documents
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PETRA, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

TRIAL = contract.trial_id(NORTH.id, w.some("trial"))
SECOND_TRIAL = contract.trial_id(NORTH.id, w.some("another trial"))
OTHER = contract.trial_id(SOUTH.id, w.some("trial"))
NUMBER = "NCT99000001"
SALT = w.some("salt", 32)
TODAY = w.START_MS // DAY_MS
FILE, SECOND = b"Pain on a 0-10 scale, at 12 weeks", b"Pain on a 0-10 scale, at 4 weeks"


def entering(trial: bytes = TRIAL, *numbers: str) -> contract.Enter:
    return contract.Enter(trial, list(numbers or (NUMBER,)))


def published(who: Actor, content: bytes = FILE, version: int = 1) -> tuple[tuple[Actor, Body], ...]:
    """What makes a document of some bytes."""
    body = w.publishing(who, content, "register.registration", version)
    return (who, documents.Supply(body.document, 0, content)), (who, body)


def document(who: Actor, content: bytes = FILE, version: int = 1) -> bytes:
    return w.publishing(who, content, "register.registration", version).document


def amending(
    version: int = 1,
    paper: contract.Paper = "registration",
    *,
    who: Actor = NORTH,
    content: bytes = FILE,
    of: int = 1,
) -> contract.Amend:
    return contract.Amend(TRIAL, version, paper, document(who, content, of))


def committing(
    version: int = 1, content: bytes = FILE, paper: contract.Paper = "protocol"
) -> contract.Commit:
    commitment = contract.commitment_of(TRIAL, SALT, sha256(content).digest())
    return contract.Commit(TRIAL, version, paper, commitment)


def opening(version: int = 1, content: bytes = FILE, of: int = 1) -> contract.Open:
    return contract.Open(TRIAL, version, document(NORTH, content, of), SALT)


def approving(version: int = 1, from_day: int = TODAY) -> contract.Approve:
    return contract.Approve(TRIAL, version, from_day)


def revoking(version: int = 1) -> contract.Revoke:
    return contract.Revoke(TRIAL, version)


def live(world: ContractHarness) -> None:
    """A trial with a registration, a closed protocol, and an approval."""
    for who, body in ENTERED + published(NORTH):
        world.ok(who, body)  # type: ignore[arg-type]
    world.ok(NORTH, amending())
    world.ok(NORTH, committing(2, SECOND))
    world.ok(SOUTH, approving())


def _said(who: Actor, body: codec.Wire, *before: tuple[Actor, Body]) -> Prepare:
    """After North has entered the trial, and published a file."""
    return by(who, body, *ENTERED, *published(NORTH), *before)


ENTERED: tuple[tuple[Actor, Body], ...] = ((NORTH, entering()),)
REGISTERED = (NORTH, amending())
CLOSED = (NORTH, committing())

CASES: dict[str, list[Case]] = {
    "register.enter": [
        ("a trial", by(NORTH, entering())),
        ("with a further number", by(NORTH, entering(TRIAL, NUMBER, "2022-500123-12-00"), *ENTERED)),
        ("another institution's, under the same number", by(SOUTH, entering(OTHER), *ENTERED)),
        ("its own second one, under the same number", by(NORTH, entering(SECOND_TRIAL), *ENTERED)),
        ("in another's place", by(SOUTH, entering(), *ENTERED)),
        ("in another's place, before the other does", by(SOUTH, entering())),
        ("by somebody of the staff", by(DORA, entering())),
    ],
    "register.amend": [
        ("the first registration", _said(NORTH, amending())),
        ("an analysis plan behind it", _said(NORTH, amending(2, "plan"), REGISTERED)),
        ("a version that is there already", _said(NORTH, amending(), REGISTERED)),
        ("by another institution", _said(SOUTH, amending())),
        ("with another's document", by(NORTH, amending(who=SOUTH), *ENTERED, *published(SOUTH))),
        ("with a document that nobody published", by(NORTH, amending(), *ENTERED)),
    ],
    "register.commit": [
        ("a protocol that nobody reads yet", by(NORTH, committing(), *ENTERED)),
        ("of a trial that nobody entered", by(NORTH, committing())),
        ("out of order", by(NORTH, committing(3), *ENTERED)),
    ],
    "register.open": [
        ("the very file", _said(NORTH, opening(), CLOSED)),
        ("another file", by(NORTH, opening(1, SECOND), *ENTERED, CLOSED, *published(NORTH, SECOND))),
        ("what is open", _said(NORTH, opening(), REGISTERED)),
        ("by another institution", _said(SOUTH, opening(), CLOSED)),
        ("a version that is not there", _said(NORTH, opening(7), CLOSED)),
    ],
    "register.approve": [
        ("by a committee", _said(SOUTH, approving(), REGISTERED)),
        ("of a closed version", by(WEST, approving(), *ENTERED, CLOSED)),
        ("by the owner", _said(NORTH, approving(), REGISTERED)),
        ("twice", _said(SOUTH, approving(), REGISTERED, (SOUTH, approving()))),
        ("from a day in two years", _said(SOUTH, approving(from_day=TODAY + 730), REGISTERED)),
        ("by a patient", _said(PETRA, approving(), REGISTERED)),
        ("of a version that is not there", by(SOUTH, approving(), *ENTERED)),
    ],
    "register.revoke": [
        ("an approval", _said(SOUTH, revoking(), REGISTERED, (SOUTH, approving()))),
        ("another committee's", _said(WEST, revoking(), REGISTERED, (SOUTH, approving()))),
    ],
}
