"""The interface of an input format's reader, which recognises its files and converts them to FHIR R4.

Readers only yield resources. Validation, patient matching, classification and encryption are common to all formats.
To add a format, implement `FormatReader` and list it in `ingest/readers/registry.py`:

    class Letters:
        name = "letters"

        def is_form_of(self, content: Content) -> bool:
            return content.beginning.startswith("LETTER")

        def read(self, content: Content) -> Iterator[Document]:
            original = original_document(content.whole(), "text/plain", "line 1", patient, [])
            yield Document([Resource(converted, "line 1"), original])

A reader that converts its input must also yield the original, using `original.original_document`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

from consilium.ingest.readers.content import Content
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.problems import Problem
from consilium.ingest.validation.source_versions import SourceVersion


@dataclass(frozen=True, slots=True)
class Resource:
    """One FHIR R4 resource as UTF-8 JSON. FHIR JSON input keeps its original bytes.

    Attributes:
        place: The location in the file, for messages: `entry[3]`, `line 17`.
        full_url: The URL by which the document's other resources may reference it.
        value: The parsed JSON, if the reader already has it.
        condition: The condition of a transaction entry, if any.
        version: The sender's name and time for a converted resource, if its format has them.
    """

    raw: bytes = field(repr=False)
    place: str
    full_url: str | None = None
    value: Any = field(default=None, repr=False, compare=False)
    checked: Any = field(default=None, repr=False, compare=False)
    """The result of `resource_checks.check`, if the reader already ran it."""
    condition: Condition | None = None
    version: SourceVersion | None = None


@dataclass(frozen=True, slots=True)
class MergeAssertion:
    """A sender's assertion that two patients are the same (`one`), are different (`two`), or that records `moved`.

    `patient` and `other` are lists of FHIR identifiers. Assertions are reported to an operator and never change a
    chart.
    """

    says: Literal["one", "two", "moved"]
    patient: tuple[Mapping[str, Any], ...] = field(repr=False)
    other: tuple[Mapping[str, Any], ...] = field(repr=False)
    place: str = ""


@dataclass(frozen=True, slots=True)
class Document:
    """A group of resources that may reference each other, and may cover several patients.

    Attributes:
        items: Iterated once. A `Problem` is an unreadable record, which is skipped or rejects the file as the user
            chose. The reader raises `Refused` for a problem with the whole file.
        is_part: Whether this is part of a multi-file export, with references to other files in its folder.
        remarks: Warnings. They are read after `items`, so a generator can add to them.
        unconverted: The source's content that no item has. It is also read after `items`.
    """

    items: Iterable[Resource | Problem]
    is_part: bool = False
    remarks: Sequence[Problem] = ()
    claims: Sequence[MergeAssertion] = ()
    unconverted: Sequence[Unconverted] = ()


class FormatReader(Protocol):
    """A reader for one input format."""

    @property
    def name(self) -> str:
        """The format's name in messages, such as `FHIR XML`."""
        ...

    def is_form_of(self, content: Content) -> bool:
        """Return whether a file has this format, judging by its beginning. Never raises."""
        ...

    def read(self, content: Content) -> Iterator[Document]:
        """Yield a file's documents. Raises Refused `bundle.*` if the file is unreadable."""
        ...
