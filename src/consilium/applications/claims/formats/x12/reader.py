"""Read a file's interchanges, check their envelopes, and read each transaction."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from typing import Final, Literal

from consilium.applications.claims.errors import BAD_X12
from consilium.applications.claims.formats.x12.checks import Checker
from consilium.applications.claims.formats.x12.claim_rules import check_claims
from consilium.applications.claims.formats.x12.findings import Findings, printable_id
from consilium.applications.claims.formats.x12.model.acknowledgments import InterchangeResult
from consilium.applications.claims.formats.x12.model.base import Kind
from consilium.applications.claims.formats.x12.model.envelopes import (
    STANDARDS,
    Envelope,
    Group,
    Interchange,
    Problem,
    Transaction,
)
from consilium.applications.claims.formats.x12.model.segments import day_of
from consilium.applications.claims.formats.x12.parser import Parser
from consilium.applications.claims.formats.x12.syntax import (
    Delimiters,
    Elements,
    RawInterchange,
    component_separator,
    element,
    split,
)

TRANSACTIONS_MAX: Final = 20_000
"""The maximum number of transactions and groups in one interchange."""
GUIDE_CHARS: Final = len("005010X222")
PARTY_CHARS_MAX: Final = 15


def read(data: bytes, *, is_strict: bool = False) -> tuple[Interchange, ...]:
    """Parse and validate an X12 file. Each error is attached to the interchange, group or transaction that it rejects.

    If `is_strict` is set, deviations that change no meaning are errors too.

    Raises:
        Refused: `claims.bad_x12` if the file is too large, or has no readable ISA to address a response to.
    """
    return tuple(_interchange(raw, is_strict) for raw in split(data))


def _problem(reported_in: Literal["TA1", "AK9", "IK5"], code: str, location: str, reason: str) -> Problem:
    """Return an error of an envelope. `location` is a segment id, or an element such as SE01."""
    segment, number = (location[:-2], int(location[-2:])) if location[-2:].isdigit() else (location, 0)
    return Problem(
        reported_in=reported_in, code=code, message=f"{location} {reason}.", segment=segment, element=number
    )


def _number(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 10 else None


def _sections(segments: Sequence[Elements], opening_id: str, closing_id: str) -> Iterator[list[Elements]]:
    """Split segments into sections that run from `opening_id` to `closing_id`. A segment outside any section is yielded
    alone.
    """
    section: list[Elements] = []
    for segment in segments:
        if section and (
            segment[0] == opening_id or section[0][0] != opening_id or section[-1][0] == closing_id
        ):
            yield section
            section = []
        section.append(segment)
    if section:
        yield section


def _interchange(raw: RawInterchange, is_strict: bool) -> Interchange:
    header, *content = raw.segments
    trailer = content.pop() if content and content[-1][0] == "IEA" else None
    if sum(segment[0] in ("ST", "GS", "TA1") for segment in content) > TRANSACTIONS_MAX:
        raise BAD_X12(f"the interchange has more than {TRANSACTIONS_MAX} transactions")
    groups, results, stray_segment_id = [], [], ""
    group_control_numbers: set[str] = set()
    for section in _sections(content, "GS", "GE"):
        first_segment = section[0]
        if first_segment[0] == "GS":
            groups.append(_group(section, raw.delimiters, group_control_numbers, is_strict))
            group_control_numbers.add(groups[-1].control)
        elif first_segment[0] == "TA1":
            control, day, time, verdict, code = (element(first_segment, number) for number in range(1, 6))
            results.append(
                InterchangeResult(control=control, date=day, time=time, verdict=verdict, code=code)
            )
        else:
            stray_segment_id = stray_segment_id or printable_id(first_segment[0])
    errors = list(_interchange_errors(header, trailer, len(groups)))
    if stray_segment_id:
        errors.append(_problem("TA1", "022", stray_segment_id, "is outside a functional group"))
    elif not groups and not results:
        errors.append(_problem("TA1", "024", "GS", "is missing"))
    elif not all(_is_addressable(group) for group in groups):
        errors.append(
            _problem(
                "TA1", "024", "GS", "lacks a valid function, sender, receiver, control number or version"
            )
        )
    envelope = Envelope(
        sender=element(header, 6),
        receiver=element(header, 8),
        control=_number(element(header, 13)) or 0,
        sender_type=element(header, 5),
        receiver_type=element(header, 7),
        is_test=element(header, 15) != "P",
        wants_ta1=element(header, 14) == "1",
        application_sender=groups[0].sender if groups else "",
        application_receiver=groups[0].receiver if groups else "",
    )
    return Interchange(
        envelope=envelope,
        date=element(header, 9),
        time=element(header, 10),
        groups=tuple(groups),
        results=tuple(results),
        errors=tuple(errors),
        notes=tuple(raw.notes),
    )


def _is_addressable(group: Group) -> bool:
    """Return whether the group's header is valid enough for a 999 to identify the group and address its sender."""
    return (
        len(group.function) == 2
        and _number(group.control) is not None
        and len(group.control) <= 9
        and 0 < len(group.version) <= 12
        and all(is_party_id(party_id) for party_id in (group.sender, group.receiver))
    )


def is_party_id(text: str) -> bool:
    """Return whether a text can identify a sender or a receiver."""
    return 2 <= len(text) <= PARTY_CHARS_MAX and text.isascii() and text.isprintable()


def _interchange_errors(header: Elements, trailer: Elements | None, group_count: int) -> Iterator[Problem]:
    control_number = _number(element(header, 13))
    rules = (
        (len(element(header, 5)) == 2, "005", "ISA05", "must have two characters"),
        (is_party_id(element(header, 6)), "006", "ISA06", "must have 2 to 15 ASCII characters"),
        (len(element(header, 7)) == 2, "007", "ISA07", "must have two characters"),
        (is_party_id(element(header, 8)), "008", "ISA08", "must have 2 to 15 ASCII characters"),
        (day_of(f"20{element(header, 9)}") is not None, "014", "ISA09", "is not a date in the form YYMMDD"),
        (element(header, 12) == "00501", "017", "ISA12", "must be 00501, because only X12 5010 is supported"),
        (
            control_number is not None and len(element(header, 13)) <= 9,
            "018",
            "ISA13",
            "is not a number of nine digits",
        ),
        (element(header, 15) in ("P", "T"), "020", "ISA15", "must be P or T"),
    )
    yield from (_problem("TA1", *rule) for is_satisfied, *rule in rules if not is_satisfied)
    if trailer is None:
        yield _problem("TA1", "023", "IEA", "is missing, so the file may be truncated")
    elif _number(element(trailer, 2)) != control_number:
        yield _problem("TA1", "001", "IEA02", "differs from ISA13")
    elif _number(element(trailer, 1)) != group_count:
        yield _problem("TA1", "021", "IEA01", f"differs from the number of groups, which is {group_count}")


def _group(
    segments: list[Elements], delimiters: Delimiters, earlier_controls: set[str], is_strict: bool
) -> Group:
    header, *content = segments
    trailer = content.pop() if content and content[-1][0] == "GE" else None
    control_number, version = element(header, 6), element(header, 8)
    transactions: list[Transaction] = []
    transaction_control_numbers: set[str] = set()
    errors: dict[str, Problem] = {}

    def fail(code: str, location: str, reason: str) -> None:
        errors.setdefault(code, _problem("AK9", code, location, reason))

    for section in _sections(content, "ST", "SE"):
        if section[0][0] == "ST":
            transactions.append(
                _transaction(section, header, delimiters, transaction_control_numbers, is_strict)
            )
            transaction_control_numbers.add(transactions[-1].control)
        elif "5" not in errors:
            fail("5", printable_id(section[0][0]), "is outside a transaction")
    declared_count = None if trailer is None else _number(element(trailer, 1))
    if not any(standard.function == element(header, 1) for standard in STANDARDS.values()):
        fail("1", "GS01", "names a functional group that is not supported")
    elif not any(standard.version[:GUIDE_CHARS] == version[:GUIDE_CHARS] for standard in STANDARDS.values()):
        fail("2", "GS08", "names a version that is not supported")
    if control_number in earlier_controls:
        fail("19", "GS06", "repeats the control number of another group")
    if trailer is None:
        fail("3", "GE", "is missing")
    elif _number(element(trailer, 2)) != _number(control_number):
        fail("4", "GE02", "differs from GS06")
    elif declared_count != len(transactions) or not transactions:
        fail(
            "5",
            "GE01",
            f"must be at least 1 and equal the number of transactions, which is {len(transactions)}",
        )
    return Group(
        function=element(header, 1),
        sender=element(header, 2),
        receiver=element(header, 3),
        control=control_number,
        version=version,
        declared_transactions=declared_count,
        transactions=tuple(transactions),
        errors=tuple(errors.values()),
    )


def _kind(set_id: str, version: str) -> Kind | None:
    for kind, standard in STANDARDS.items():
        if standard.set_id == set_id and standard.version[:GUIDE_CHARS] == version[:GUIDE_CHARS]:
            return kind
    return None


def _related_kind(segments: list[Elements]) -> Kind | None:
    """Return a supported kind with the same transaction set id, for a transaction whose guide is not supported."""
    return next(
        (kind for kind, standard in STANDARDS.items() if standard.set_id == element(segments[0], 1)), None
    )


def _transaction(
    segments: list[Elements],
    group_header: Elements,
    delimiters: Delimiters,
    earlier_controls: set[str],
    is_strict: bool,
) -> Transaction:
    segment_count, header = len(segments), segments[0]
    trailer = segments.pop() if segments[-1][0] == "SE" else None
    version = element(header, 3) or element(group_header, 8)
    kind, findings, body = _kind(element(header, 1), version), Findings(segments), None
    separator = component_separator(segments, delimiters.component)
    if separator not in delimiters:
        findings.note(
            f"Components are separated by {separator}, although ISA16 declares {delimiters.component}."
        )
        delimiters = delimiters._replace(component=separator)
    if kind is not None:
        Checker(segments, delimiters, findings, is_strict=is_strict).check(kind)
        body = Parser(kind, segments, delimiters, findings).body()
        if kind.startswith("837"):
            check_claims(kind, segments, findings)
    elif related_kind := _related_kind(segments):
        # The transaction is rejected, but `consilium convert` can show the fields of a related guide.
        body = Parser(related_kind, segments, delimiters, findings).body()
    return Transaction(
        kind=kind,
        type=element(header, 1),
        version=version,
        control=element(header, 2),
        segments=segment_count,
        declared_segments=None if trailer is None else _number(element(trailer, 1)),
        digest=_digest(segments[1:], delimiters),
        body=body,
        errors=(
            *findings.errors,
            *_transaction_errors(kind, header, trailer, group_header, segment_count, earlier_controls),
        ),
        notes=tuple(findings.notes),
    )


def _transaction_errors(
    kind: Kind | None,
    header: Elements,
    trailer: Elements | None,
    group_header: Elements,
    segment_count: int,
    earlier_controls: set[str],
) -> Iterator[Problem]:
    control_number = element(header, 2)
    if not any(standard.set_id == element(header, 1) for standard in STANDARDS.values()):
        yield _problem("IK5", "1", "ST01", "names a transaction that is not supported")
    elif kind is None:
        yield _problem("IK5", "I6", "ST03", "names an implementation guide that is not supported")
    elif STANDARDS[kind].function != element(group_header, 1):
        yield _problem("IK5", "18", "ST01", "does not belong in the functional group that GS01 names")
    if not 4 <= len(control_number) <= 9:
        yield _problem("IK5", "7", "ST02", "must have 4 to 9 characters")
    elif control_number in earlier_controls:
        yield _problem("IK5", "23", "ST02", "repeats the control number of another transaction")
    if trailer is None:
        yield _problem("IK5", "2", "SE", "is missing")
        return
    if element(trailer, 2) != control_number:
        yield _problem("IK5", "3", "SE02", "differs from ST02")
    if _number(element(trailer, 1)) != segment_count:
        yield _problem("IK5", "4", "SE01", f"differs from the number of segments, which is {segment_count}")


def _digest(segments: list[Elements], delimiters: Delimiters) -> str:
    text = "\n".join("\0".join(segment) for segment in segments).replace(delimiters.component, ":")
    if delimiters.repetition:
        text = text.replace(delimiters.repetition, "^")
    return hashlib.sha256(text.encode()).hexdigest()
