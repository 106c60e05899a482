"""The `consilium consent` options that restrict a consent by resource type, author, date or security label."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Annotated, Final, NamedTuple

from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.output import Report
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made
from consilium.cli.context.custodians import custodian_targets, custodians
from consilium.client.crypto.envelope import reference_tag
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.access.consent import Effect
from consilium.contracts.kernel.classes import NAMES as CLASS_NAMES
from consilium.contracts.kernel.conditions import CONFIDENTIALITY, NAMES_MAX, REFERENCES_MAX, Condition
from consilium.contracts.people.identity import INSTITUTION
from consilium.formats.fhir.definitions import resource_types
from consilium.ingest.classification.table import network_table
from consilium.ingest.validation.periods import interval
from consilium.ledger.errors import Refused

_REFERENCE: Final = re.compile(r"(?:https?://.+|urn:.+|[A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64})")


class ConsentRestrictions(NamedTuple):
    """The parsed restrictions of a consent. `references` maps the tag that stands for each author to the reference that
    the user typed.
    """

    types: tuple[str, ...] = ()
    references: dict[bytes, str] = {}  # noqa: RUF012
    institutions: tuple[bytes, ...] = ()
    labels: tuple[str, ...] = ()
    start_ms: int | None = None
    end_ms: int | None = None

    def condition(self, effect: Effect) -> Condition | None:
        """Return the condition for the consent's single provision, or None if there are no restrictions."""
        levels = [CONFIDENTIALITY.index(label) for label in self.labels if label in CONFIDENTIALITY]
        condition = Condition(
            provision=0,
            resource_types=list(self.types) or None,
            authors=list(self.references) or None,
            institutions=list(self.institutions) or None,
            labels=[label for label in self.labels if label not in CONFIDENTIALITY] or None,
            level_max=max(levels) if levels and effect == "permit" else None,
            level_min=min(levels) if levels and effect == "deny" else None,
            period_start_ms=self.start_ms,
            period_end_ms=self.end_ms,
        )
        return None if condition == Condition(provision=0) else condition


def _parse_restrictions(
    types: Annotated[
        list[str] | None,
        option(
            "--type TYPE",
            "Only records of this FHIR resource type, such as Observation. Repeatable.",
            show_default="every type",
        ),
    ] = None,
    authors: Annotated[
        list[str] | None,
        option(
            "--author NAME|ID|REFERENCE",
            "Only records from this institution, or by an author reference such as Practitioner/7. "
            "Repeatable.",
            show_default="everybody's",
        ),
    ] = None,
    data_from: Annotated[
        str | None,
        option("--data-from DATE", "Only records dated at or after this: 2020, 2020-05 or 2020-05-31."),
    ] = None,
    data_until: Annotated[
        str | None,
        option("--data-until DATE", "Only records dated up to the end of this year, month or day."),
    ] = None,
    labels: Annotated[
        list[str] | None,
        option(
            "--label CODE",
            "Only records with this HL7 security label: a sensitivity (ETHUD), or a confidentiality level "
            "(N) and all lower levels (higher levels with --deny). Repeatable.",
            show_default="any",
        ),
    ] = None,
) -> ConsentRestrictions:
    references: dict[bytes, str] = {}
    institutions: dict[bytes, None] = {}
    for author in authors or []:
        if _REFERENCE.fullmatch(author):
            references[reference_tag(author)] = author
        else:
            institutions[identity_id(author)] = None
    if references and institutions:
        raise Refused("cli.bad_value", "--author: give either institutions or author references, not both")
    period = {
        name: date_text
        for name, date_text in (("start", data_from), ("end", data_until))
        if date_text is not None
    }
    try:
        data_period = interval(period)
    except ValueError as error:
        raise Refused("cli.bad_value", f"--data-from, --data-until: {error}") from None
    restrictions = ConsentRestrictions(
        _types(types or []),
        references,
        tuple(institutions),
        _labels(labels or []),
        data_period.start_ms,
        data_period.end_ms,
    )
    for name, count, count_max in (
        ("--type", len(restrictions.types), NAMES_MAX),
        ("--label", len(restrictions.labels), NAMES_MAX),
        ("--author", len(authors or []), REFERENCES_MAX),
    ):
        if count > count_max:
            raise Refused(
                "cli.bad_value",
                f"{name}: {count} values were given, but a consent allows at most {count_max}",
            )
    return restrictions


Limits = Annotated[ConsentRestrictions, Made(_parse_restrictions)]
"""A parameter annotation that adds the options that restrict a consent to certain records."""


def _types(type_names: Sequence[str]) -> tuple[str, ...]:
    """Validate resource types and return their standard spelling. A misspelt type would make a denial ineffective."""
    types_by_casefold = {type_name.casefold(): type_name for type_name in resource_types()}
    for type_name in type_names:
        if type_name.strip().casefold() not in types_by_casefold:
            raise Refused("cli.bad_value", f"--type: {type_name[:64]!r} is not a FHIR R4 resource type")
    return tuple(dict.fromkeys(types_by_casefold[type_name.strip().casefold()] for type_name in type_names))


def _labels(labels: Sequence[str]) -> tuple[str, ...]:
    table = network_table()
    codes = tuple(dict.fromkeys(label.strip().upper() for label in labels))
    for code in codes:
        classes = table.classes_of_label(code)
        if code in table.whole_class:
            class_options = " ".join(f"--class {CLASS_NAMES[class_code]}" for class_code in sorted(classes))
            raise Refused(
                "cli.bad_value", f"--label: {code} covers whole sensitivity categories: use {class_options}"
            )
        if code not in CONFIDENTIALITY and not classes:
            raise Refused("cli.bad_value", f"--label: {code[:64]!r} is not a known security label")
    return codes


async def require_institutions(session: Session, restrictions: ConsentRestrictions) -> None:
    """Check that every author given by id is an institution, because records carry no other ledger id of an author.

    Raises:
        Refused: `cli.bad_value` or `identity.unknown`.
    """
    for institution in restrictions.institutions:
        if (await session.identity_of(institution)).kind != INSTITUTION:
            raise Refused(
                "cli.bad_value",
                f"--author: {institution.hex()} is not an institution; identify a person by a FHIR reference such as "
                "Practitioner/7",
            )


@asynccontextmanager
async def custodian_clients(
    session: Session, custodian_names: Sequence[str] | None
) -> AsyncIterator[list[RpcClient]]:
    """Open clients for the nodes that `--custodian` names, skipping those whose token is not available."""
    if not custodian_names:
        yield []
        return
    async with custodians(session.rpc, custodian_targets(custodian_names)) as connected_custodians:
        yield [custodian.rpc for custodian in connected_custodians if custodian.takes_envelopes]


def report_undelivered(report: Report, missed_custodians: Sequence[bytes]) -> list[str]:
    """Tell the user which custodians did not receive a consent's conditions, and return their ids for `--json`."""
    ids = [custodian.hex() for custodian in missed_custodians]
    if ids:
        report.note(
            f"these custodians did not receive the conditions, and release nothing on this consent: {', '.join(ids)}. "
            "Once their nodes are reachable, revoke this consent and grant it again"
        )
    return ids
