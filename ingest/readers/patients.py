"""The patients of a document, and how its records call them.

A Patient that has faults is no record, but still says whose the others are, if the faults are not in its numbers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from consilium.ingest.readers import reference_names as names
from consilium.ingest.readers.resource_checks import Checked
from consilium.ingest.validation.problems import PROBLEMS_MAX

_SAME_PERSON: Final = frozenset({"refer", "replaced-by", "replaces", "seealso"})
"""How a Patient names other resources of the same person: by an older id, or one of another system."""


@dataclass(slots=True)
class Person:
    """A Patient of a document: what is known of whose the records are, and by which names these call them."""

    full_url: str | None
    places: list[int]
    """Where the resource stands in the spool: several times where it was sent again, never where it is left out."""
    names: set[str]
    aliases: set[str] = field(default_factory=set)
    left_out: Mapping[str, Any] | None = None
    """What a Patient that is left out says of who it is all the same; None where it does not."""

    def may_be(self, other: Person) -> bool:
        """Whether no number speaks against it that two Patients of the same name are one person."""
        ours, theirs = ({name for name in one.names if name.startswith("?")} for one in (self, other))
        return not ours or not theirs or not ours.isdisjoint(theirs)

    @property
    def called(self) -> str:
        """One of its names."""
        return next((name for name in sorted(self.names) if not name.startswith("?")), "the patient")


def person_of(checked: Checked, place: int | None, called: Iterable[str]) -> Person:
    """Who a Patient resource is, which is called so; `place` is where it stands, None where it is left out."""
    value = _sound(checked) if checked.faults else checked.value
    numbers = [one for one in value.get("identifier", []) if "value" in one]
    links = [link for link in value.get("link", []) if link.get("type") in _SAME_PERSON]
    others = {link.get("other", {}).get("reference") for link in links} - {None}
    return Person(
        checked.resource.full_url,
        [] if place is None else [place],
        {*called, *(f"?{one.get('system') or ''}|{one['value']}" for one in numbers)},
        {names.plain(other) for other in others},
        value if place is None and "resourceType" in value else None,
    )


class Directory:
    """Finds patients by what records call them."""

    ANYBODY: Final = -1
    """An identifier that speaks neither for a patient nor against one."""

    def __init__(self, people: Iterable[Person]) -> None:
        self._people = list(people)
        self._by_name: dict[str, set[int]] = {}
        self._by_tail: dict[str, set[int]] = {}
        self._by_alias: dict[str, set[int]] = {}
        self._systems: set[str] = set()
        for number, person in enumerate(self._people):
            for name in person.names:
                self._by_name.setdefault(name, set()).add(number)
                if name.startswith("?"):
                    self._systems.add(name.partition("|")[0])
            for name in person.aliases:
                self._by_alias.setdefault(name, set()).add(number)
            if person.full_url is None or names.is_urn(person.full_url) or "://" not in person.full_url:
                for name in person.names:
                    self._by_tail.setdefault(name, set()).add(number)

    def find(self, name: str) -> int | None:
        """The number of the patient; None where nobody is called so, or several are."""
        found = self._by_name.get(name)
        if not found and "://" in name:
            found = self._by_tail.get(names.tail(name) or "")
        found = found or self._by_alias.get(name)
        if found:
            return next(iter(found)) if len(found) == 1 else None
        if name.startswith("?") and name.partition("|")[0] not in self._systems:
            return self.ANYBODY
        return None


def _sound(checked: Checked) -> Mapping[str, Any]:
    """What a faulty Patient says of who it is, without the elements that have the faults; nothing where its numbers
    have some, for they decide."""
    bad = {
        re.split(r"[.\[]", problem.path.removeprefix("Patient."))[0].lstrip("_") for problem in checked.faults
    }
    if bad & {"", "identifier"} or len(checked.faults) >= PROBLEMS_MAX:
        return {}
    kept = ("resourceType", "id", "identifier", "name", "gender", "birthDate", "link")
    return {name: checked.value[name] for name in kept if name in checked.value and name not in bad}
