"""The steps that all reconciled lists share: grouping records, and finding contradictions.

`web/clinical/reconcile.ts` follows the same rules, and both sides read `tests/vectors/clinical/lists.json`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.formats.clinical.records import AnyRecord, Record, RecordedResource, fold, status_text
from consilium.formats.fhir.display import ClinicalDate, join, recorded_name, select

INCOMPLETE_NOTICE: Final = (
    "This list may be incomplete. New entries can take some minutes to appear, and patients can keep entries out of "
    "their chart."
)
"""The notice on every list whose entries a patient can decline. It never varies, so it reveals no patient's choice."""

_SYSTEMS: Final = ("http://snomed.info/sct", "http://hl7.org/fhir/uv/ips/CodeSystem/absent-unknown-uv-ips")
_ABSENCES: Final = {
    **dict.fromkeys(("716186003", "160244002", "787481004", "160245001", "787482006"), "all"),
    **{
        f"no-known-{name}": "all"
        for name in ("allergies", "medications", "problems", "immunizations", "devices")
    },
    **dict.fromkeys(("409137002", "no-known-medication-allergies"), "medication"),
    **dict.fromkeys(("429625007", "no-known-food-allergies"), "food"),
    **dict.fromkeys(("428607008", "no-known-environmental-allergies"), "environment"),
    **dict.fromkeys(("716184000", "1003774007"), "latex"),
}
"""Codes that assert an absence, with the allergy category that they cover. `all` covers the whole list."""
_ABSENCE_NAMES: Final = {
    r"nka|none( known)?|no current problems or disability": "all",
    r"no (known )?(current |active |chronic )?(allerg(y|ies)|(home )?medications?|medicines"
    r"|(medical |health )?problems?|diagnos[ei]s)( (indicated|known|reported))?": "all",
    r"keine( (bekannten? )?(allergien?|medikation|medikamente|(vor)?erkrankungen|diagnosen))?( bekannt)?": "all",
    r"nkda|nkma|no (known )?(drug|medication|medicine) allerg(y|ies)": "medication",
    r"keine (bekannten? )?(arzneimittel|medikamenten)allergien?( bekannt)?": "medication",
    r"nkfa|no (known )?food allerg(y|ies)": "food",
    r"keine (bekannten? )?(nahrungs|lebens)mittelallergien?( bekannt)?": "food",
    r"no (known )?environmental allerg(y|ies)": "environment",
    r"no (known )?latex allerg(y|ies)": "latex",
}
_NO_INFORMATION_NAME: Final = re.compile(
    r"not on file|(patient )?not asked|keine angaben?"
    r"|no ([a-z]+ ){0,2}(data|information)( is)?( applicable| available)?( (about|on) [a-z]+)?"
    r"|no (allergies|medications|problems) (documented|recorded|on file)"
    r"|(allerg(y|ies)|medications?|problems?)( administ[a-z]+)? (excluded/)?not (available|documented|recorded)"
    r"|no (known )?((functional|cognitive) )?impairments?|no known (hospital )?discharge (diagnos[ei]s|medications)"
)
"""Matches placeholders, and denials that are too narrow to contradict a list, such as "No cognitive impairment"."""
_EMPTY_FIELD: Final = re.compile(
    r"none|keine( angaben?)?|not on file|(patient )?not asked|no (data|information)( available)?"
)
"""Matches the words that systems put into any empty field, even if the record has a real code."""
_DENYING_NAME: Final = re.compile(r"(no|not|none|keine?|unknown|unbekannt)\b")
_NULL_SYSTEM: Final = re.compile(r"NullFlavor|data-absent-reason|absent-unknown")
_EXCEPTION: Final = re.compile(r"\b(except|but|apart from|other than|außer|ausser)\b")
"""Matches words such as "except". A statement of absence that contains one also asserts that something is present."""
_NOT_IN_EFFECT: Final = (
    *(
        "completed",
        "stopped",
        "cancelled",
        "draft",
        "not-taken",
        "not-done",
        "declined",
        "proposal",
        "option",
    ),
)

Conflicts = Callable[[AnyRecord, Sequence[AnyRecord]], bool]


@dataclass(slots=True)
class Reconciled[EntryT: RecordedResource]:
    """A reconciled list.

    Attributes:
        lines: The current records, grouped by what they are about. The most important group comes first.
        absences: Statements such as "no known allergy" that no current record contradicts or supersedes.
        contradictions: One sentence for each contradiction.
    """

    lines: list[list[Record[EntryT]]] = field(default_factory=list)
    absences: list[Record[EntryT]] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)


class DisjointSets:
    """Sets of records that can be joined (union-find)."""

    def __init__(self) -> None:
        self._parents: dict[AnyRecord, AnyRecord] = {}

    def root(self, record: AnyRecord) -> AnyRecord:
        """Return the record that represents a record's set."""
        while (parent := self._parents.get(record)) is not None:
            grandparent = self._parents[record] = self._parents.get(parent, parent)
            record = grandparent
        return record

    def join(self, first: AnyRecord, second: AnyRecord) -> bool:
        """Join the sets of two records, and return whether they were separate."""
        first_root, second_root = self.root(first), self.root(second)
        if first_root is not second_root:
            self._parents[first_root] = second_root
        return first_root is not second_root


def has_no_information(record: AnyRecord) -> bool:
    """Return whether a record only says that no information is available."""
    is_coded = any(
        re.fullmatch(r"1287211007|1631000175102|no-\w+-info", code) for code in _standard_codes(record)
    )
    is_placeholder = _NO_INFORMATION_NAME.fullmatch(fold(record.name).removesuffix(".")) is not None
    # A reaction to a substance about which there is no information still happened.
    return is_coded or (
        is_placeholder
        and not select(record.resource, "reaction.manifestation")
        and not _has_substance(record)
    )


def _has_substance(record: AnyRecord) -> bool:
    """Return whether a record's code, dose or criticality states something, whatever its text says."""
    doses = (select(record.resource, f"{name}.doseAndRate") for name in ("dosageInstruction", "dosage"))
    if record.resource.get("criticality") == "high" or any(doses):
        return True
    return _EMPTY_FIELD.fullmatch(fold(record.name).removesuffix(".")) is not None and any(
        coding.get("code")
        and not _NULL_SYSTEM.search(str(coding.get("system")))
        and not _DENYING_NAME.match(fold(str(coding.get("display", ""))))
        for concept in record.concepts
        for coding in select(concept, "coding")
        if isinstance(coding, dict)
    )


def absence_scope(record: AnyRecord) -> str:
    """Return what a statement such as "no known allergy" covers, or an empty string for any other record."""
    name = fold(recorded_name(next(iter(record.concepts), None))).removesuffix(".")
    if _EXCEPTION.search(name) or select(record.resource, "reaction.substance"):
        return ""
    coded_scopes = (
        _ABSENCES[absence_code] for absence_code in _standard_codes(record) if absence_code in _ABSENCES
    )
    text_scopes = (scope for pattern, scope in _ABSENCE_NAMES.items() if re.fullmatch(pattern, name))
    return next(coded_scopes, "") or next((scope for scope in text_scopes if not _has_substance(record)), "")


def is_in_effect(record: AnyRecord) -> bool:
    """Return whether an order or statement applies, judging by its status, intent and period."""
    return not record.ended_on and not record.has(*_NOT_IN_EFFECT)


def group_records[EntryT: RecordedResource](
    records: Sequence[Record[EntryT]],
    qualifier: Callable[[AnyRecord], str] = lambda _: "",
    links: Iterable[tuple[AnyRecord, AnyRecord]] = (),
    keys_of: Callable[[Record[EntryT]], set[str]] = lambda record: record.keys,
) -> list[list[Record[EntryT]]]:
    """Group the records that share a code or a name, or that are a pair in `links`. Their order is kept."""
    positive_records = [record for record in records if not absence_scope(record)]
    sets = DisjointSets()
    first_with_key: dict[tuple[str, str], AnyRecord] = {}
    for record in positive_records:
        for key in keys_of(record):
            sets.join(record, first_with_key.setdefault((qualifier(record), key), record))
    for record, linked_record in links:
        sets.join(record, linked_record)
    groups: dict[AnyRecord, list[Record[EntryT]]] = {}
    for record in positive_records:
        groups.setdefault(sets.root(record), []).append(record)
    return list(groups.values())


def group_title(group: Iterable[AnyRecord]) -> str:
    """Return every distinct name of a group, so that a shared code hides nothing."""
    titles_by_folded: dict[str, str] = {}
    for record in group:
        titles_by_folded.setdefault(fold(record.title), record.title)
    return join(titles_by_folded.values(), " / ")


def dispute_text(group: Sequence[AnyRecord], denial: AnyRecord, date: ClinicalDate) -> str:
    """Return the sentence about a record that denies what a group lists as current."""
    status = status_text("refuted" if denial.has("refuted") else next(iter(denial.statuses), ""))
    return f'{group_title(group)} is recorded as current, but a record of {date.day} says "{status}".'


def with_absences[EntryT: RecordedResource](
    reconciled: Reconciled[EntryT],
    records: Sequence[Record[EntryT]],
    conflicts: Conflicts = lambda statement, group: not statement.date.is_before(group[0].date),
) -> Reconciled[EntryT]:
    """Add the statements of absence to a list, or report the lines that they contradict."""
    newest_by_scope: dict[str, Record[EntryT]] = {}
    for record in records:
        if (
            absence_scope(record)
            and not record.ended_on
            and not record.has("refuted", "inactive", "resolved", "stopped")
        ):
            newest_by_scope.setdefault(absence_scope(record), record)
    for scope, statement in newest_by_scope.items():
        if titles := join(
            dict.fromkeys(group_title(group) for group in reconciled.lines if conflicts(statement, group))
        ):
            reconciled.contradictions.append(
                f'A record of {statement.date.day} says "{statement.title}", but the chart lists: {titles}.'
            )
        elif scope != "all" or not reconciled.lines:
            reconciled.absences.append(statement)
    reconciled.contradictions = list(dict.fromkeys(reconciled.contradictions))
    return reconciled


def _standard_codes(record: AnyRecord) -> list[str]:
    return sorted(value for system, value in record.codes if system in _SYSTEMS)
