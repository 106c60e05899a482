"""What should be true. This module imports nothing from the product, and it refers to everybody by name.

An answer is True, False or None. None means that both outcomes are correct, for example because a request timed out
during a partition and may still take effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

Answer = bool | None

GENERAL: Final = "general"
CLOCK_MARGIN_MS: Final = 5 * 60_000
"""The ledger's time lags behind the clock, so a deadline is uncertain within this distance."""


def any_of(answers: Iterable[Answer]) -> Answer:
    """Return True if an answer is True, or else None if an answer is None."""
    distinct_answers = set(answers)
    return True if True in distinct_answers else None if None in distinct_answers else False


def negate(answer: Answer) -> Answer:
    """Return the opposite of a certain answer."""
    return None if answer is None else not answer


def all_of(*answers: Answer) -> Answer:
    """Return False if an answer is False, or else None if an answer is None."""
    return negate(any_of(map(negate, answers)))


@dataclass(eq=False)
class Fact:
    """A statement that an action can change through `World.changing`."""

    holds: Answer = False


@dataclass
class Person:
    """A patient or a staff member. `institution` enrolled or employs them, and `states` are labels for the report."""

    name: str
    institution: str
    is_staff: bool = False
    states: set[str] = field(default_factory=set)


@dataclass
class Item:
    """Stored content with a unique marker.

    Attributes:
        author: The institution that stored it.
        kind: A FHIR resource type, or the name of an application's kind of data.
        stored: Whether the product has acknowledged it, and must still have it.
        rule: Decides who may receive an application's item. The default is the rule for charts.
        is_logged: Whether the patient's log must show each read by another person.
    """

    marker: str
    patient: str
    author: str
    kind: str
    category: str = GENERAL
    stored: Fact = field(default_factory=Fact)
    erased: Fact = field(default_factory=Fact)
    rule: Callable[[Person], Answer] | None = None
    is_logged: bool = True


@dataclass
class Consent:
    """A patient's permission for a person or an institution to read some categories for treatment."""

    patient: str
    grantee: str
    categories: frozenset[str]
    until_ms: int
    granted: Fact = field(default_factory=Fact)
    revoked: Fact = field(default_factory=Fact)


@dataclass(frozen=True)
class Disclosure:
    """A response that showed one person another person's content."""

    reader: str
    patient: str
    time_ms: int
    route: str


class Model:
    """The people, items and consents of one story."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self.now_ms = now_ms
        self.people: dict[str, Person] = {}
        self.items: dict[str, Item] = {}
        self.consents: dict[str, Consent] = {}
        self.disclosures: list[Disclosure] = []

    @property
    def patients(self) -> list[str]:
        """The patients' names."""
        return [person.name for person in self.people.values() if not person.is_staff]

    @property
    def staff(self) -> list[str]:
        """The staff members' names."""
        return [person.name for person in self.people.values() if person.is_staff]

    def chart(self, patient: str) -> list[Item]:
        """Return a patient's items, except those of applications."""
        return [item for item in self.items.values() if item.patient == patient and item.rule is None]

    def is_before(self, deadline_ms: int) -> Answer:
        """Return whether a deadline is still in the future."""
        return None if abs(deadline_ms - self.now_ms()) < CLOCK_MARGIN_MS else self.now_ms() < deadline_ms

    def allows(self, reader_name: str, item: Item) -> Answer:
        """Return whether a person may receive an item. Somebody whom the model does not know receives nothing."""
        if (reader := self.people.get(reader_name)) is None:
            return False
        has_access = self._may_read_chart(reader, item) if item.rule is None else item.rule(reader)
        return all_of(has_access, negate(item.erased.holds))

    def owes(self, reader_name: str, item: Item) -> bool:
        """Return whether a complete read must include an item."""
        return all_of(item.stored.holds, self.allows(reader_name, item)) is True

    def _may_read_chart(self, reader: Person, item: Item) -> Answer:
        if not reader.is_staff:
            return reader.name == item.patient
        if reader.institution == item.author:
            return True
        return any_of(
            all_of(consent.granted.holds, negate(consent.revoked.holds), self.is_before(consent.until_ms))
            for consent in self.consents.values()
            if consent.patient == item.patient
            and consent.grantee in (reader.name, reader.institution)
            and item.category in consent.categories
        )

    def states_of(self, name: str) -> set[str]:
        """Return the labels of a person's states, for the report of what a run has reached."""
        person = self.people[name]
        states = {*person.states}
        for consent in self.consents.values():
            if consent.patient == name:
                is_current = self.is_before(consent.until_ms)
                states.add(
                    "consent revoked"
                    if consent.revoked.holds
                    else "consent"
                    if is_current
                    else "consent expired"
                )
        if any(item.category != GENERAL for item in self.chart(name)):
            states.add("sensitive records")
        return states
