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
    """The parsed restrictions of a consent. `references` maps each author's tag to the reference as typed."""

    types: tuple[str, ...] = ()
    references: dict[bytes, str] = {}  # noqa: RUF012
    institutions: tuple[bytes, ...] = ()
    labels: tuple[str, ...] = ()
    start_ms: int | None = None
    end_ms: int | None = None

    def condition(self, effect: Effect) -> Condition | None:
        """Return the condition for the consent's single provision, or None if there are no restrictions."""
        levels = [CONFIDENTIALITY.index(one) for one in self.labels if one in CONFIDENTIALITY]
        found = Condition(
            provision=0,
            resource_types=list(self.types) or None,
            authors=list(self.references) or None,
            institutions=list(self.institutions) or None,
            labels=[one for one in self.labels if one not in CONFIDENTIALITY] or None,
            level_max=max(levels) if levels and effect == "permit" else None,
            level_min=min(levels) if levels and effect == "deny" else None,
            period_start_ms=self.start_ms,
            period_end_ms=self.end_ms,
        )
        return None if found == Condition(provision=0) else found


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
    for one in authors or []:
        if _REFERENCE.fullmatch(one):
            references[reference_tag(one)] = one
        else:
            institutions[identity_id(one)] = None
    if references and institutions:
        raise Refused("cli.bad_value", "--author: give either institutions or author references, not both")
    period = {name: one for name, one in (("start", data_from), ("end", data_until)) if one is not None}
    try:
        found = interval(period)
    except ValueError as error:
        raise Refused("cli.bad_value", f"--data-from, --data-until: {error}") from None
    asked = ConsentRestrictions(
        _types(types or []),
        references,
        tuple(institutions),
        _labels(labels or []),
        found.start_ms,
        found.end_ms,
    )
    for name, count, count_max in (
        ("--type", len(asked.types), NAMES_MAX),
        ("--label", len(asked.labels), NAMES_MAX),
        ("--author", len(authors or []), REFERENCES_MAX),
    ):
        if count > count_max:
            raise Refused(
                "cli.bad_value",
                f"{name}: {count} values were given, but a consent allows at most {count_max}",
            )
    return asked


Limits = Annotated[ConsentRestrictions, Made(_parse_restrictions)]
"""A parameter annotation that adds the options that restrict a consent to certain records."""


def _types(given: Sequence[str]) -> tuple[str, ...]:
    """Validate resource types and return their standard spelling. A misspelt type would make a denial ineffective."""
    by_letters = {one.casefold(): one for one in resource_types()}
    for one in given:
        if one.strip().casefold() not in by_letters:
            raise Refused("cli.bad_value", f"--type: {one[:64]!r} is not a FHIR R4 resource type")
    return tuple(dict.fromkeys(by_letters[one.strip().casefold()] for one in given))


def _labels(given: Sequence[str]) -> tuple[str, ...]:
    table = network_table()
    codes = tuple(dict.fromkeys(one.strip().upper() for one in given))
    for code in codes:
        classes = table.classes_of_label(code)
        if code in table.whole_class:
            names = " ".join(f"--class {CLASS_NAMES[one]}" for one in sorted(classes))
            raise Refused(
                "cli.bad_value", f"--label: {code} covers whole sensitivity categories: use {names}"
            )
        if code not in CONFIDENTIALITY and not classes:
            raise Refused("cli.bad_value", f"--label: {code[:64]!r} is not a known security label")
    return codes


async def require_institutions(session: Session, asked: ConsentRestrictions) -> None:
    """Check that every author given by id is an institution, because records carry no other ledger id of an author.

    Raises:
        Refused: `cli.bad_value` or `identity.unknown`.
    """
    for one in asked.institutions:
        if (await session.identity_of(one)).kind != INSTITUTION:
            raise Refused(
                "cli.bad_value",
                f"--author: {one.hex()} is not an institution; identify a person by a FHIR reference such as "
                "Practitioner/7",
            )


@asynccontextmanager
async def custodian_clients(session: Session, given: Sequence[str] | None) -> AsyncIterator[list[RpcClient]]:
    """Open clients of the nodes that `--custodian` names and whose tokens are available."""
    if not given:
        yield []
        return
    async with custodians(session.rpc, custodian_targets(given)) as known:
        yield [one.rpc for one in known if one.takes_envelopes]


def report_undelivered(report: Report, missing: Sequence[bytes]) -> list[str]:
    """Tell the user which custodians did not receive a consent's conditions, and return their ids for `--json`."""
    ids = [one.hex() for one in missing]
    if ids:
        report.note(
            f"these custodians did not receive the conditions, and release nothing on this consent: {', '.join(ids)}. "
            "Once their nodes are reachable, revoke this consent and grant it again"
        )
    return ids
