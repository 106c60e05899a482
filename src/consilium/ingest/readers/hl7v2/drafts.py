"""A converted resource that a mapping has produced and that the builder has not yet completed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.confidentiality import Labels
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.syntax.segments import Segment


@dataclass(slots=True)
class Draft:
    """A resource without its patient, visit and name.

    Attributes:
        value: The resource, or None if the segments lack something that it requires.
        sources: The segments that it was converted from. They are reported if it is missing or invalid.
        labels: Its security labels, in addition to those of the message and of `sources`.
        reference: Its name. The builder sets it before it asks for the next draft, if the resource is valid.
    """

    value: Json | None
    key: ResourceKey
    sources: Sequence[Segment]
    labels: Labels = frozenset()
    reference: str | None = None
