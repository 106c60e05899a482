"""A card: one alert with its source records and its rule, as CDS Hooks JSON or as plain text.

Source: HL7 CDS Hooks 2.0, "Card Attributes".
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple

from consilium.formats import dates
from consilium.formats.clinical.records import own_date
from consilium.formats.fhir.partly_converted import unconverted_text
from consilium.formats.fhir.values import Resource

Indicator = Literal["critical", "warning", "info"]
Kind = Literal[
    "allergy",
    "duplicate",
    "interaction",
    "result",
    "condition",
    "gene",
    "overdue",
    "adherence",
    "risk",
    "not-checked",
    "no-alerts",
]
Coverage = Literal["", "checked", "unchecked-drug", "standing-limit"]

INDICATORS: Final[tuple[Indicator, ...]] = ("critical", "warning", "info")
SUMMARY_CHARS_MAX: Final = 139
NAME_CHARS_MAX: Final = 120
UNCONVERTED_CHARS_MAX: Final = 400
EXTENSION: Final = "consilium.card"
TOPICS: Final = "urn:consilium:cds:topic"
_MARKDOWN: Final = re.compile(r"[\\`*_\[\]<>&#|~!]|(?<=:)/|(?<=www)\.|^[-+=]")
"""The characters that could turn a record's text into markup or a link."""


@dataclass(frozen=True, slots=True, eq=False)
class ChartRecord:
    """A current resource that the reader may see.

    Attributes:
        institution: The name of its author.
        record: Its ledger id, in hexadecimal.
        is_confirmed: False if the patient supplied it, or if its author had no known basis for writing.
        notice: A legal notice that must accompany anything derived from it.
        is_patient_supplied: Whether the patient or a representative added it, instead of an institution.
    """

    resource: Resource
    institution: str = ""
    record: str = ""
    recorded_ms: int = 0
    is_confirmed: bool = True
    notice: str = ""
    is_patient_supplied: bool = False

    @property
    def reference(self) -> str:
        """The FHIR reference to the resource, which consists of its type and id."""
        return f"{self.resource.get('resourceType')}/{self.resource.get('id') or self.record}"

    @property
    def day(self) -> str:
        """The day on which the ledger recorded the resource, or an empty string."""
        return dates.day_of(self.recorded_ms).isoformat() if self.recorded_ms else ""

    @property
    def clinical_day(self) -> str:
        """The resource's own date, or an empty string. It can be only a year or a month."""
        date = own_date(self.resource)
        return date.iso[:10] if date else ""

    @property
    def unconverted(self) -> str:
        """The text of the record's source that could not be converted, or an empty string."""
        return one_line(unconverted_text(self.resource), UNCONVERTED_CHARS_MAX)

    def __str__(self) -> str:
        author = f" by {self.institution}" if self.institution else ""
        if clinical_day := self.clinical_day:
            provenance = f"{author and f', recorded{author}'}, dated {clinical_day}"
        else:
            provenance = f", recorded{author}{self.day and f' on {self.day}'}" if author or self.day else ""
        return f"{self.reference}{provenance}{'' if self.is_confirmed else ', unconfirmed'}"


class Rule(NamedTuple):
    """The rule that a card cites as its source: a built-in rule or a row of a rule table. `digest` is the SHA-256
    digest of the file that defines it.
    """

    name: str
    digest: str = ""
    row: str = ""

    @property
    def id(self) -> str:
        """The rule's identifier, which consists of its name and its table row."""
        return f"{self.name}, row {self.row}" if self.row else self.name

    def __str__(self) -> str:
        return f"{self.id} (version {self.digest[:12]})" if self.digest else self.id


@dataclass(frozen=True, slots=True)
class Card:
    """A decision support alert (a CDS Hooks card). `order` refers to the draft order that it concerns, and `limits`
    says what was not checked. `coverage` tells apart the cards that describe the check itself.
    """

    kind: Kind
    indicator: Indicator
    summary: str
    paragraphs: tuple[str, ...]
    rule: Rule
    records: tuple[ChartRecord, ...] = ()
    order: str = ""
    limits: tuple[str, ...] = ()
    coverage: Coverage = ""

    def text(self) -> str:
        """Return the card as lines of plain text."""
        return "\n  ".join((f"{self.indicator.upper()}: {one_line(self.summary)}", *self._lines()))

    def to_json(self) -> dict[str, Any]:
        """Return the card in the form of CDS Hooks. Its extension has the same content without Markdown."""
        records = [
            {
                "reference": record.reference,
                "record": record.record,
                "institution": record.institution,
                "recorded": record.day,
                "date": record.clinical_day,
                "confirmed": record.is_confirmed,
            }
            for record in self.records
        ]
        extension = {
            "kind": self.kind,
            "coverage": self.coverage,
            "order": self.order,
            "paragraphs": [*map(one_line, self.paragraphs), *self._notices()],
            "records": [_without_empty(record) for record in records],
            "rule": _without_empty(self.rule._asdict()),
            "limits": list(map(one_line, self.limits)),
        }
        return {
            "summary": one_line(self.summary, SUMMARY_CHARS_MAX),
            "indicator": self.indicator,
            "detail": "\n\n".join(_MARKDOWN.sub(r"\\\g<0>", line) for line in self._lines()),
            "source": {"label": f"Consilium: {self.rule}", "topic": {"system": TOPICS, "code": self.kind}},
            "extension": {EXTENSION: _without_empty(extension)},
        }

    def _notices(self) -> list[str]:
        conversion_notices = [
            f"{record.reference} is only partly converted. Its source also says: {record.unconverted}"
            for record in self.records
            if record.unconverted
        ]
        return [
            *conversion_notices,
            *dict.fromkeys(record.notice for record in self.records if record.notice),
        ]

    def _lines(self) -> list[str]:
        sources = [f"Source: {record}." for record in self.records]
        lines = (*self.paragraphs, *sources, *self._notices(), f"Rule: {self.rule}.", *self.limits)
        return list(map(one_line, lines))


def one_line(text: str, chars_max: int = 0) -> str:
    """Return text without line breaks and control characters, shortened to `chars_max` if that is given."""
    line = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return f"{line[: chars_max - 1]}…" if 0 < chars_max < len(line) else line


def _without_empty(members: dict[str, Any]) -> dict[str, Any]:
    """Drop the members that are empty strings or arrays, which CDS Hooks forbids."""
    return {name: value for name, value in members.items() if value not in ("", [])}
