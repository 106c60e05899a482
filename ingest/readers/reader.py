"""What a form of health records provides: it recognises its files, and reads them into FHIR R4 resources.

A form knows nothing of patients, classes or the ledger. Whatever it yields is checked, told apart by patient and sealed
in the same way, whether it came as FHIR or was made from something older. To add one, write a class with the members of
`Form` and name it in `ingest/readers/registry.py`:

    class Letters:
        name = "letters"

        def is_form_of(self, content: Content) -> bool:
            return content.beginning.startswith("LETTER")

        def read(self, content: Content) -> Iterator[Document]:
            letter = content.whole()
            yield Document([Resource(made, "line 1"), kept(letter, "text/plain", patient)])

Where resources are *made* from something else, the original goes beside them: `original.kept` makes a resource of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

from consilium.ingest.readers.content import Content
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.problems import Problem


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource of FHIR R4 as JSON in UTF-8: the very bytes that came, where they were that.

    `place` says where it stood in the file, for people: `entry[3]`, `line 17`. `full_url` is how other resources of its
    document may refer to it, besides `Type/id`. `value` is what `read_json` made of the bytes, where the
    form has that at hand. `condition` is what a transaction asks for beside recording it.
    """

    raw: bytes = field(repr=False)
    place: str
    full_url: str | None = None
    value: Any = field(default=None, repr=False, compare=False)
    checked: Any = field(default=None, repr=False, compare=False)
    """What `checking.check` found, where the form has asked it."""
    condition: Condition | None = None


@dataclass(frozen=True, slots=True)
class Claim:
    """What a sender says of two of its patients: that they are one person (`one`), that they are two after all
    (`two`), or that records of the other belong to the first (`moved`).

    Both are lists of identifiers, as a Patient has them. No chart changes by a claim: a person is told, and decides.
    """

    says: Literal["one", "two", "moved"]
    patient: tuple[Mapping[str, Any], ...] = field(repr=False)
    other: tuple[Mapping[str, Any], ...] = field(repr=False)
    place: str = ""


@dataclass(frozen=True, slots=True)
class Document:
    """What was sent together: references among its resources are resolved, and it may be about several patients.

    `items` may be a generator, and is gone through once. A `Problem` in it is a record that the form could not read: it
    is left out, or refuses the file, as the user chose. What is wrong with the whole file is raised as `Refused`.
    `is_part` marks one part of an export of many files, whose references lead to the others in its folder. `remarks`
    are about what is odd around the records; they are read last, so that a generator can add to them.
    """

    items: Iterable[Resource | Problem]
    is_part: bool = False
    remarks: Sequence[Problem] = ()
    claims: Sequence[Claim] = ()


class Form(Protocol):
    """One form of health records."""

    @property
    def name(self) -> str:
        """As messages say it: `FHIR XML`."""
        ...

    def is_form_of(self, content: Content) -> bool:
        """Whether the file has this form. It looks at the beginning only, and never raises."""
        ...

    def read(self, content: Content) -> Iterator[Document]:
        """The documents of a file, one after the other. Raises Refused `bundle.*` where there is no reading it."""
        ...
