"""Import clinical data from CDISC ODM 1.3, and export a site's full audit trail in that format.

A value's name is its path of event, form, group and item, each with its repeat key unless that is 1. Manually
entered names have fewer parts. They are padded with ANY on export, which the import removes again. A REDCap
export has the shorter names of `redcap`.

An import applies audit records in the order of their `DateTimeStamp`, and rejects a record that is older than the
current value. A removal empties a value but keeps its history.

Source: CDISC Operational Data Model 1.3.2, sections 3.1.4 (clinical data) and 3.1.4.1.4 (audit records).
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import groupby
from math import inf
from typing import Final
from xml.sax.saxutils import escape, quoteattr

from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats import redcap
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.private_data import Entry
from consilium.formats import as_utf8, dates, parse_xml as parse, strict, xml_parser_for as parser_for

NAMESPACE: Final = "http://www.cdisc.org/ns/odm/v1.3"
FILE_BYTES_MAX: Final = 64 * 1024 * 1024
ITEMS_MAX: Final = 200_000
DEPTH_MAX: Final = 32
NAME_CHARS_MAX: Final = 400
"""The maximum length of an event, form or group name, which is repeated in each of its values."""
ANY: Final = "ANY"
"""The placeholder for a missing part of a value's path."""

_LEVELS: Final = {
    "StudyEventData": ("StudyEventOID", "StudyEventRepeatKey"),
    "FormData": ("FormOID", "FormRepeatKey"),
    "ItemGroupData": ("ItemGroupOID", "ItemGroupRepeatKey"),
}
_CHANGES: Final = ("", "Insert", "Update", "Upsert", "Remove", "Context")
_COMMON_ATTRIBUTES: Final = ("TransactionType", "AuditRecordID")
_ITEM_ATTRIBUTES: Final = (
    "ItemOID",
    "Value",
    "IsNull",
    "MeasurementUnitOID",
    *_COMMON_ATTRIBUTES,
    f"{redcap.NAMESPACE}|DocName",
)
_ATTRIBUTES_BY_ELEMENT: Final = {
    "ClinicalData": ("StudyOID", "MetaDataVersionOID"),
    "SubjectData": ("SubjectKey", *_COMMON_ATTRIBUTES, f"{redcap.NAMESPACE}|RecordIdField"),
    **{
        kind: (*names, *_COMMON_ATTRIBUTES, f"{redcap.NAMESPACE}|UniqueEventName")
        for kind, names in _LEVELS.items()
    },
    "MeasurementUnitRef": ("MeasurementUnitOID",),
    "AuditRecords": (),
    "AuditRecord": ("ID", "EditPoint"),
    "UserRef": ("UserOID",),
    "LocationRef": ("LocationOID",),
    "DateTimeStamp": (),
    "ReasonForChange": (),
    "SourceID": (),
}
"""The elements and attributes of clinical data that are read, or that only say where a value was entered."""
_DEFINITIONS: Final = ("Study", "AdminData")
"""The children of ODM that define forms and users, and hold no values."""
_TEXTS: Final = frozenset({"DateTimeStamp", "ReasonForChange"})
_REPEATED: Final = re.compile(r"([^\[]+)\[(?!1\])(.+)\]")
_ENCODING_DECLARATION: Final = re.compile(rb"<\?xml[^>]{0,100}encoding=[\"']([A-Za-z0-9_-]{1,40})")


@dataclass(frozen=True, slots=True)
class Item:
    """A value exported by another system. `change` is `Insert`, `Update`, `Upsert`, `Remove`, or empty in a snapshot.

    With `is_whole`, it removes all values of the subject, or of the event, form or group that `what` names.
    `former_name` is the name under which earlier releases stored the value, if that differs.
    """

    study: str
    protocol: str
    subject: str
    what: str
    value: str
    change: str = ""
    by: str = ""
    at: str = ""
    reason: str = ""
    is_whole: bool = False
    former_name: str = ""
    unit: str = ""

    @property
    def text(self) -> str:
        """The value as it is stored: with its unit's OID, so that values from different files can be compared."""
        return f"{self.value} {self.unit}" if self.unit else self.value


@dataclass(frozen=True, slots=True)
class Export:
    """The values in an ODM file and its number of forms."""

    items: tuple[Item, ...]
    forms: int

    @property
    def subjects(self) -> list[tuple[str, str]]:
        """The distinct pairs of study and subject, regardless of protocol version."""
        return list(dict.fromkeys((item.study, item.subject) for item in self.items))

    @property
    def protocols(self) -> list[str]:
        """The protocol versions under which the data was recorded."""
        return list(dict.fromkeys(item.protocol for item in self.items))


def read(raw: bytes) -> Export:
    """Parse the clinical data of an ODM file. Parsing takes about a second per 10 MiB, so call this function in a
    thread.

    Raises:
        Refused: `trials.bad_file` or `bundle.not_xml`.
    """
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    reader = _Reader()
    parser = parser_for(reader.begin, reader.end)
    parser.buffer_text = True
    parser.CharacterDataHandler = reader.add_text
    parse(parser, _utf8(raw))
    export = Export(tuple(reader.items()), reader.forms)
    if len({study for study, _ in export.subjects}) > 1:
        strict.note(
            "The file has data of several studies. Subjects with the same key count as one participant."
        )
    return export


def time_ms(timestamp_text: str) -> int | None:
    """Return the time of an audit record's DateTimeStamp, or None if the text is not a date."""
    try:
        moment = dates.parse(timestamp_text).start
        return dates.to_ms(moment, moment.tzinfo or strict.zone())
    except ValueError, OverflowError:
        return None


def in_time_order(items: Iterable[Item]) -> list[Item]:
    """Group records by subject, and sort each subject's by their DateTimeStamp.

    A record without one stays after the previous record of its item, and after any earlier removal.
    """
    items_by_subject: dict[str, list[tuple[float, Item]]] = defaultdict(list)
    latest_ms_by_key: dict[tuple[str, str], float] = {}
    for item in items:
        key = item.subject, item.what
        at_ms: float | None = time_ms(item.at) if item.at else None
        if at_ms is None:
            if item.is_whole:
                at_ms = max((item_ms for item_ms, _ in items_by_subject[item.subject]), default=-inf)
            else:
                at_ms = max(latest_ms_by_key.get(key, -inf), latest_ms_by_key.get((item.subject, ""), -inf))
        latest_ms_by_key[(item.subject, "") if item.is_whole else key] = at_ms
        items_by_subject[item.subject].append((at_ms, item))
    return [
        item
        for timed_items in items_by_subject.values()
        for _, item in sorted(timed_items, key=lambda timed_item: timed_item[0])
    ]


def _utf8(raw: bytes) -> bytes:
    """Convert to UTF-8, using the declared encoding only if the bytes are not already valid UTF-8.

    SAS and older systems write Latin-1, and an editor may have re-saved the file without updating the declaration.
    """
    text = as_utf8(raw)
    try:
        text.decode()
    except UnicodeDecodeError:
        declaration = _ENCODING_DECLARATION.match(text)
        with suppress(LookupError, UnicodeError):
            return text.decode(declaration[1].decode() if declaration else "utf-8").encode()
    return text


@dataclass(slots=True)
class _Audit:
    """An ODM audit record: who made a change, when and why."""

    author: str = ""
    at: str = ""
    reason: str = ""


@dataclass(slots=True)
class _OpenElement:
    """An open subject, event, form, group or item element. Without its own audit record, it inherits its parent's."""

    item: Item
    parent: _OpenElement | None
    depth: int
    audit: _Audit | None = None
    audit_id: str = ""
    unit: str = ""
    event: str = ""
    instance: str = ""
    record_field: str = ""
    """The name of the record id field, which only a REDCap export has."""


@dataclass(slots=True)
class _Reader:
    """A streaming ODM parser. Audit records may come after the values that refer to them."""

    forms: int = 0
    _value_elements: list[_OpenElement] = field(default_factory=list)
    _audits: dict[str, _Audit] = field(default_factory=dict)
    _path: list[str] = field(default_factory=list)
    _study: tuple[str, str] = "", ""
    _open: _OpenElement | None = None
    _audit: _Audit | None = None
    _skipped_depth: int = 0
    """The depth of the open element whose content is not read, or 0."""
    _texts: dict[int, list[str]] = field(default_factory=dict)
    """The text collected for each open element that needs it, by depth."""

    def items(self) -> Iterator[Item]:
        for element in self._value_elements:
            item = _with_audit_record(element, self._audits)
            name = item.what.rpartition("/")[2]
            if element.unit and item.value:
                item = replace(item, unit=element.unit)
            if not element.record_field:
                yield item
            elif item.is_whole:
                raise BAD_FILE(
                    f"subject {item.subject:.40}: a REDCap export cannot remove a whole form or event"
                )
            elif name in redcap.LABELS.values():
                redcap.report(name, item.value)
            elif name != element.record_field:
                value_name = redcap.name_of(element.event, name, element.instance)
                # A table's cells lose their surrounding spaces too.
                yield replace(item, what=value_name, value=item.value.strip(), former_name=item.what)

    def begin(self, name: str, attributes: dict[str, str]) -> None:
        element_name = name.rpartition("|")[2]
        if not self._path and element_name != "ODM":
            raise BAD_FILE(f"the file's first element is {element_name:.40}, not ODM")
        if not self._path and attributes.get("ODMVersion", "1")[:1] != "1":
            raise BAD_FILE(f"the file is ODM {attributes['ODMVersion']:.10}: export it as ODM 1.3")
        if len(self._path) >= DEPTH_MAX:
            raise BAD_FILE(f"the file nests more than {DEPTH_MAX} levels deep")
        self._path.append(element_name)
        if not self._skipped_depth and len(self._path) > 1:
            if self._is_read(element_name, attributes):
                self._begin_data(element_name, attributes)
            else:
                self._skipped_depth = len(self._path)

    def _is_read(self, element_name: str, attributes: dict[str, str]) -> bool:
        """Return whether an element is read, and report it or its attributes if they are not."""
        known_attributes = (
            _ITEM_ATTRIBUTES
            if element_name.startswith("ItemData")
            else _ATTRIBUTES_BY_ELEMENT.get(element_name)
        )
        needs_subject = element_name in _LEVELS or element_name.startswith("ItemData")
        if known_attributes is None or (needs_subject and self._open is None):
            if element_name not in _DEFINITIONS:
                strict.skipped(f"{self._path[-2]}/{element_name}")
            return False
        for name in attributes:
            if name not in known_attributes:
                strict.skipped(f"{element_name}/{name.rpartition('|')[2]}")
        return True

    def _begin_data(self, element_name: str, attributes: dict[str, str]) -> None:
        if element_name == "ClinicalData":
            self._study = attributes.get("StudyOID", ""), attributes.get("MetaDataVersionOID", "")
        elif element_name == "SubjectData":
            self._enter(Item(*self._study, attributes.get("SubjectKey", ""), "", ""), attributes)
        elif self._open is not None and element_name == "MeasurementUnitRef":
            self._open.unit = attributes.get("MeasurementUnitOID", "")[:NAME_CHARS_MAX]
        elif element_name == "AuditRecord":
            self._begin_audit(attributes.get("ID", ""))
        elif self._audit is not None and element_name == "UserRef":
            self._audit.author = attributes.get("UserOID", "")
        elif self._audit is not None and element_name in _TEXTS:
            self._texts[len(self._path)] = []
        elif self._open is not None and element_name in _LEVELS:
            self.forms += element_name == "FormData"
            oid, repeat_key = (attributes.get(attribute_name, "") for attribute_name in _LEVELS[element_name])
            path_part = oid if repeat_key in ("", "1") else f"{oid}[{repeat_key}]"
            if len(path_part) > NAME_CHARS_MAX:
                raise BAD_FILE(f"{path_part:.40}… has more than {NAME_CHARS_MAX} characters")
            self._enter(_child_item(self._open.item, path_part), attributes)
        elif self._open is not None and element_name.startswith("ItemData"):
            self._begin_item(self._open.item, element_name, attributes)

    def _begin_item(self, parent_item: Item, element_name: str, attributes: dict[str, str]) -> None:
        item_oid, value = attributes.get("ItemOID", ""), attributes.get("Value", "")
        if not item_oid:
            raise BAD_FILE(
                f"subject {parent_item.subject:.40}, {parent_item.what:.80}: an item has no ItemOID"
            )
        if value and attributes.get("IsNull") == "Yes":
            raise BAD_FILE(
                f"subject {parent_item.subject:.40}, {item_oid:.80}: the item has both a Value and IsNull"
            )
        if (file_name := attributes.get(f"{redcap.NAMESPACE}|DocName")) is not None:
            strict.note(f"{item_oid} holds uploaded files. Only their names are stored.")
            value = file_name
        elif element_name != "ItemData":  # a typed item, whose value is its text
            self._texts[len(self._path)] = []
        self._enter(replace(_child_item(parent_item, item_oid), value=value, is_whole=False), attributes)

    def _enter(self, item: Item, attributes: dict[str, str]) -> None:
        """Open an element, which inherits its parent's transaction type."""
        transaction_type, element_name = attributes.get("TransactionType", item.change), self._path[-1]
        if transaction_type not in _CHANGES:
            raise BAD_FILE(
                f"subject {item.subject:.40}, {element_name}: {transaction_type[:40]!r} is not a TransactionType"
            )
        item = replace(item, change=transaction_type, is_whole=not element_name.startswith("ItemData"))
        parent = self._open or _OpenElement(item, None, 0)
        repeat_key = attributes.get(_LEVELS[element_name][1], "") if element_name in _LEVELS else ""
        event = attributes.get("StudyEventOID", "").removeprefix("Event.")
        self._open = _OpenElement(
            item,
            self._open,
            len(self._path),
            audit_id=attributes.get("AuditRecordID", ""),
            unit=attributes.get("MeasurementUnitOID", "")[:NAME_CHARS_MAX],
            event=attributes.get(f"{redcap.NAMESPACE}|UniqueEventName", event)[:NAME_CHARS_MAX]
            or parent.event,
            instance=parent.instance if repeat_key in ("", "1") else repeat_key,
            record_field=attributes.get(f"{redcap.NAMESPACE}|RecordIdField", parent.record_field),
        )
        # An item that only carries an annotation or a signature does not empty its value.
        has_value = element_name != "ItemData" or "Value" in attributes or "IsNull" in attributes
        if transaction_type == "Remove" or (
            not item.is_whole and has_value and transaction_type != "Context"
        ):
            if len(self._value_elements) >= ITEMS_MAX:
                raise BAD_FILE(f"more than {ITEMS_MAX} values: send it in parts")
            self._value_elements.append(self._open)

    def _begin_audit(self, audit_id: str) -> None:
        self._audit = _Audit()
        if audit_id:
            self._audits[audit_id] = self._audit
        if self._open is not None:
            self._open.audit = self._audit

    def end(self, name: str) -> None:
        depth, element_name = len(self._path), self._path.pop()
        if self._skipped_depth:
            self._skipped_depth = 0 if depth == self._skipped_depth else self._skipped_depth
            return
        text_parts = self._texts.pop(depth, None)
        element_text = "".join(text_parts or ()).strip()
        if self._open is not None and self._open.depth == depth:
            if text_parts is not None:
                self._open.item = replace(self._open.item, value=element_text)
            self._open = self._open.parent
        elif element_name == "AuditRecord":
            self._audit = None
        elif self._audit is not None and element_name == "DateTimeStamp":
            self._audit.at = element_text
        elif self._audit is not None and element_name == "ReasonForChange":
            self._audit.reason = element_text

    def add_text(self, text: str) -> None:
        text_parts = self._texts.get(len(self._path))
        if text_parts is not None:
            text_parts.append(text)


def _with_audit_record(element: _OpenElement, audits: dict[str, _Audit]) -> Item:
    """Return an item with its own audit record, or else with that of the nearest element around it."""
    ancestor: _OpenElement | None = element
    while ancestor is not None:
        if ancestor.audit_id and ancestor.audit is None and ancestor.audit_id not in audits:
            raise BAD_FILE(
                f"subject {element.item.subject:.40}: the file has no AuditRecord {ancestor.audit_id[:40]!r}"
            )
        if (audit := ancestor.audit or audits.get(ancestor.audit_id)) is not None:
            if audit.at and time_ms(audit.at) is None:
                location = f"subject {element.item.subject:.40}, {element.item.what:.80}"
                raise BAD_FILE(f"{location}: the DateTimeStamp {audit.at[:40]!r} is not a date and time")
            return replace(element.item, by=audit.author, at=audit.at, reason=audit.reason)
        ancestor = ancestor.parent
    return element.item


def _child_item(parent_item: Item, path_part: str) -> Item:
    return replace(
        parent_item, what="/".join(part for part in (parent_item.what, path_part) if part not in ("", ANY))
    )


# --- writing ----------------------------------------------------------------------------------------------------------


def write(study: str, protocol: str, location: str, entries: Sequence[Entry], now_ms: int) -> bytes:
    """Export all of a site's entries and corrections as ODM with audit records. Subject keys are participant ids."""
    data_entries = [entry for entry in entries if entry.what != OWN_CONSENT]
    lines = [
        '<?xml version="1.0" encoding="UTF-8"?>',
        f'<ODM xmlns="{NAMESPACE}" ODMVersion="1.3.2" FileType="Transactional" '
        f'FileOID={quoteattr(f"{study}.{now_ms}")} CreationDateTime="{_format_time(now_ms)}">',
        f"<ClinicalData StudyOID={quoteattr(study)} MetaDataVersionOID={quoteattr(protocol)}>",
    ]
    for (participant, *path_parts), group_entries in groupby(
        data_entries, lambda entry: (entry.participant, *_path_parts(entry.what)[:3])
    ):
        lines.append(f'<SubjectData SubjectKey="{participant.hex()}">')
        for (element_name, (oid_attribute, repeat_attribute)), path_part in zip(
            _LEVELS.items(), path_parts, strict=True
        ):
            repeat_match = _REPEATED.fullmatch(path_part)
            oid, repeat_xml = (
                (repeat_match[1], f" {repeat_attribute}={quoteattr(repeat_match[2])}")
                if repeat_match
                else (path_part, "")
            )
            lines.append(f"<{element_name} {oid_attribute}={quoteattr(oid)}{repeat_xml}>")
        for entry in group_entries:
            lines += _item(entry, location)
        lines += ["</ItemGroupData></FormData></StudyEventData>", "</SubjectData>"]
    return "\n".join([*lines, "</ClinicalData>", "</ODM>", ""]).encode()


def _item(entry: Entry, location: str) -> Iterator[str]:
    change = "Insert" if entry.of is None else "Update"
    yield (
        f"<ItemData ItemOID={quoteattr(_path_parts(entry.what)[3])} Value={quoteattr(entry.value)} "
        f'TransactionType="{change}"><AuditRecord>'
    )
    yield f"<UserRef UserOID={quoteattr(entry.by)}/><LocationRef LocationOID={quoteattr(location)}/>"
    yield f"<DateTimeStamp>{_format_time(entry.at_ms)}</DateTimeStamp>"
    if entry.reason:
        yield f"<ReasonForChange>{escape(entry.reason)}</ReasonForChange>"
    yield "</AuditRecord></ItemData>"


def _path_parts(name: str) -> tuple[str, str, str, str]:
    """Split a name into event, form, group and item. Any further parts belong to the item."""
    *parent_parts, item = name.split("/", 3)
    event, form, group = [*parent_parts, ANY, ANY, ANY][:3]
    return event, form, group, item


def _format_time(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
