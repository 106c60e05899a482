"""One patient's values for a study."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.formats import terminology

_WITHOUT_TABLES: Final = terminology.Matcher()

Value = str | int | list[str] | None


@dataclass(frozen=True, slots=True)
class Row:
    """One patient's values, in column order.

    For a multi-valued column from a chart, `facts` has the patient's clinical codes with their systems and certainty,
    by column index. `matcher` matches those codes against a question's search terms. `kinds` has the FHIR resource
    types that were searched for the codes.
    """

    patient: bytes
    values: tuple[Value, ...]
    facts: Mapping[int, Sequence[terminology.Fact]] = field(default_factory=dict, compare=False, repr=False)
    matcher: terminology.Matcher = field(default=_WITHOUT_TABLES, compare=False, repr=False)
    kinds: Mapping[int, tuple[str, ...]] = field(default_factory=dict, compare=False, repr=False)
