"""The model's facts, as each of several overlapping actions sees them.

For example, Ada revokes her consent while a doctor reads her chart. The doctor's action then sees that fact as unknown,
so both orders are correct. If the revocation had ended before the read began, the read sees it, and must fail.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from typing import Final

from consilium.runtime.retry import Retry

Answer = bool | None
TURN_POLL: Final = Retry(first_s=0.02, max_s=0.1, within_s=900.0)


@dataclass(eq=False)
class Participant:
    """One action of an overlap.

    Attributes:
        unfinished: The overlap's participants that have not ended, including this one.
        rival_changes: What the others have changed while this action ran, or were changing when it began.
        is_disturbed: Whether it runs beside a restore or a jump of the clocks, which count as faults.
    """

    unfinished: list[Participant]
    is_disturbed: bool = False
    is_waiting: bool = False
    reads: set[Hashable] = field(default_factory=set)
    changes: set[Hashable] = field(default_factory=set)
    rival_changes: set[Hashable] = field(default_factory=set)
    updates: list[Callable[[], None]] = field(default_factory=list)

    @property
    def rivals(self) -> list[Participant]:
        """The other participants that have not ended."""
        return [participant for participant in self.unfinished if participant is not self]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Let the block see the facts as this participant does."""
        self.rival_changes = {subject for rival in self.rivals for subject in rival.changes}
        token = _participant.set(self)
        try:
            yield
        finally:
            _participant.reset(token)
            self.unfinished.remove(self)
            self.rival_changes.clear()


_participant: ContextVar[Participant | None] = ContextVar("participant", default=None)


def note_read(subject: Hashable) -> None:
    """Note that the running action depends on a part of the model that is not a `Fact`."""
    if participant := _participant.get():
        participant.reads.add(subject)


def note_change(subject: Hashable) -> None:
    """Tell the overlapping actions that a part of the model has changed."""
    if participant := _participant.get():
        participant.changes.add(subject)
        for rival in participant.rivals:
            rival.rival_changes.add(subject)
            for update in rival.updates:
                update()


def kept_current(compute: Callable[[], dict[str, Answer]]) -> dict[str, Answer]:
    """Return computed answers, each of which becomes unknown if a rival changes it before the running action ends."""
    answers, context = compute(), copy_context()

    def update() -> None:
        for name, answer in context.run(compute).items():
            answers[name] = answer if answer == answers.get(name, False) else None

    if participant := _participant.get():
        participant.updates.append(update)
    return answers


def is_disturbed() -> bool:
    """Return whether the running action overlaps something that counts as a fault."""
    participant = _participant.get()
    return participant is not None and participant.is_disturbed


def is_contended() -> bool:
    """Return whether another action has changed something from which the running action predicted its result."""
    participant = _participant.get()
    return is_disturbed() or bool(participant and participant.reads & participant.rival_changes)


def watch_prediction() -> Callable[[], bool]:
    """Return a test of whether a rival has since changed a fact that the running action has seen as certain."""
    if (participant := _participant.get()) is None:
        return bool
    certain_reads = participant.reads - participant.rival_changes
    return lambda: not certain_reads.isdisjoint(participant.rival_changes)


async def wait_for_rivals() -> None:
    """Wait until the other actions have ended or wait too. Call this before the clocks jump."""
    if participant := _participant.get():
        participant.is_waiting = True

        async def are_all_waiting() -> bool:
            return all(rival.is_waiting for rival in participant.rivals)

        await TURN_POLL.poll(are_all_waiting)
        participant.is_waiting = False
        for rival in participant.rivals:
            rival.is_disturbed = True


class Fact:
    """A statement that an action can change through `World.changing`.

    Unless `explains_refusals` is False, the product may refuse an action if an overlapping one changes the fact.
    """

    def __init__(self, holds: Answer = False, *, explains_refusals: bool = True) -> None:
        self._holds = holds
        self._explains_refusals = explains_refusals

    @property
    def holds(self) -> Answer:
        """Whether the statement has been true, or false, for as long as the running action can have observed it."""
        if (participant := _participant.get()) is None:
            return self._holds
        if self._explains_refusals:
            participant.reads.add(self)
        return None if self in participant.rival_changes else self._holds

    @holds.setter
    def holds(self, answer: Answer) -> None:
        if answer is None or answer != self._holds:
            note_change(self)
        self._holds = answer

    def __repr__(self) -> str:
        return f"Fact({self._holds})"
