"""The `consilium agreements` commands."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import msgspec

from consilium.appkit import (
    Answer,
    ExitStatus,
    anybody,
    argument,
    committed,
    example,
    group,
    identifier,
    identity_id,
    one_line,
    option,
    options,
    reported,
    signed,
    table,
    variant,
    when,
)
from consilium.applications.agreements import client
from consilium.applications.agreements.client import inputs
from consilium.applications.agreements.contract import template as checks
from consilium.applications.agreements.contract.model import BAD_MOVE
from consilium.applications.agreements.formats import source
from consilium.applications.agreements.model import analysis, sentences
from consilium.applications.agreements.workflows import details, simulation
from consilium.client import Session, read_given
from consilium.formats import as_utf8
from consilium.ledger.api import Refused

app = group()


@dataclass(frozen=True)
class Pair:
    """The two sides of `NAME=VALUE`."""

    name: str
    value: str


def _pair(text: str) -> Pair:
    name, equals, value = text.partition("=")
    if not equals:
        raise Refused("cli.bad_value", f"{text[:40]!r} must have the form NAME=VALUE")
    return Pair(name.strip(), value.strip())


def _party(text: str) -> Pair:
    pair = _pair(text)
    return Pair(pair.name, identity_id(pair.value).hex())


def _named(pairs: Sequence[Pair] | None) -> dict[str, str]:
    found = {one.name: one.value for one in pairs or ()}
    if len(found) < len(pairs or ()):
        raise Refused("cli.bad_value", "a name is given twice")
    return found


_ID = identifier("the id of an agreement")
Id = Annotated[bytes, argument("AGREEMENT", "The agreement's id.", parser=_ID)]
TemplateName = Annotated[str, argument("TEMPLATE", "A TOML file, or the name of a bundled template.")]
Numbers = Annotated[
    list[Pair] | None, option("--set NAME=VALUE", "A number. Repeat the option for each.", parser=_pair)
]


@app.command("templates", epilog=example("consilium agreements templates readmission-bonus"))
@reported
def templates(
    name: Annotated[str | None, argument("[NAME]", "Print this template, to copy and edit it.")] = None,
    cases: Annotated[bool, option("--cases", "Print the template's test cases instead.")] = False,
) -> Answer | None:
    """List the bundled templates, or print one."""
    if name is None:
        titles = {one: source.read(one).template.title for one in source.BUNDLED}
        return Answer(titles, table("Templates", ("name", "title"), list(titles.items())))
    if name not in source.BUNDLED:
        raise Refused("cli.bad_value", f"the bundled templates are: {', '.join(source.BUNDLED)}")
    text = source.path_of(name).with_suffix(".cases.toml" if cases else ".toml").read_text("utf-8")
    return Answer({"text": text}, text.rstrip())


@app.command("explain", epilog=example("consilium agreements explain readmission-bonus"))
@reported
def explain(name: TemplateName) -> Answer:
    """Describe a template in sentences, and find states that cannot be reached or left. This needs no node.

    The exit status is 1 if the template has errors or warnings.
    """
    found = source.read(name)
    template = found.template
    unreadable = list(checks.reference_problems(template)) or list(checks.guard_problems(template))
    errors = [found.describe(one) for one in checks.problems(template)]
    wording = [] if unreadable else sentences.explain(template)
    warnings = [] if unreadable else [found.describe(one) for one in analysis.findings(template)]
    lines = [
        template.title,
        "",
        *wording,
        *(f"Error: {one}" for one in errors),
        *(f"Warning: {one}" for one in warnings),
    ]
    value = {"title": template.title, "sentences": wording, "errors": errors, "warnings": warnings}
    return Answer(
        value, "\n".join(map(one_line, lines)), ExitStatus.REFUSED if errors or warnings else ExitStatus.OK
    )


@app.command("try", epilog=example("consilium agreements try readmission-bonus"))
@reported
def try_cases(
    name: TemplateName,
    cases: Annotated[
        Path | None,
        argument("[CASES]", "The test cases. The default is TEMPLATE with the suffix .cases.toml."),
    ] = None,
) -> Answer:
    """Run a template against test cases. This needs no node. The exit status is 1 if a case fails."""
    template = client.read_template(name)
    listed = simulation.read_cases(cases or source.path_of(name).with_suffix(".cases.toml"))
    results = [(one.name, list(simulation.failures(template, one))) for one in listed]
    lines = [f"FAILED: {case}: {'; '.join(found)}" if found else f"Passed: {case}" for case, found in results]
    status = ExitStatus.REFUSED if any(found for _, found in results) else ExitStatus.OK
    return Answer(
        [{"name": case, "failures": found} for case, found in results],
        "\n".join(map(one_line, lines)),
        status,
    )


@app.command(
    "propose",
    epilog=example(
        "consilium agreements propose monthly-visits --party insurer=node-0 --party clinic=node-1 --set price=40.00 "
        "--currency EUR --until 1y --node demo/node-0"
    ),
)
@signed(by=anybody)
async def propose(
    session: Session,
    name: TemplateName,
    parties: Annotated[
        list[Pair],
        option("--party ROLE=WHO", "The institution in a role. Repeat the option for each.", parser=_party),
    ],
    until: Annotated[int, variant(options.Until, "The end date, or the duration from now.")],
    terms: Numbers = None,
    code: Annotated[str | None, option("--currency CODE", "The currency of the payments.")] = None,
    replaces: Annotated[
        bytes | None, option("--replaces AGREEMENT", "The agreement that this one amends.", parser=_ID)
    ] = None,
    yes: options.Yes = False,
) -> Answer:
    """Publish a template and propose an agreement. Every party, including you, must then sign it.

    Every member can read the agreement, so it must not contain one patient's amount or outcome.
    """
    template = client.read_template(name)
    values, currency = await inputs.typed_terms(session, template, _named(terms), code)
    roles = {role: bytes.fromhex(who) for role, who in _named(parties).items()}
    made, done = await client.propose(
        session, template, roles, until, terms=values, currency=currency, replaces=replaces
    )
    return await _shown(session, made, committed(done))


@app.command("sign", epilog=example("consilium agreements sign 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def sign(session: Session, agreement: Id) -> Answer:
    """Sign a proposal. If you are a payer, this puts the most that you can owe in escrow, so sign last."""
    return await _shown(session, agreement, committed(await client.sign(session, agreement)))


@app.command("decline", epilog=example("consilium agreements decline 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def decline(session: Session, agreement: Id) -> Answer:
    """Reject or withdraw a proposal that not all parties have signed."""
    return await _shown(session, agreement, committed(await client.decline(session, agreement)))


@app.command(
    "move",
    epilog=example(
        "consilium agreements move 9f3e… report_target_met --set patients=200 --set readmissions=14 --node demo/node-2"
    ),
)
@signed(by=anybody)
async def move(
    session: Session,
    agreement: Id,
    transition: Annotated[str, argument("TRANSITION", "The transition's name.")],
    numbers: Numbers = None,
    file: Annotated[
        Path | None,
        option("--attestations FILE", "The ids of the visits or dispensings to count, one on each line."),
    ] = None,
) -> Answer:
    """Make a transition that your role allows."""
    arguments = {name: inputs.whole_number(name, text, BAD_MOVE) for name, text in _named(numbers).items()}
    text = as_utf8(read_given(file, source.FILE_BYTES_MAX)).decode(errors="replace") if file else ""
    done = await client.move(session, agreement, transition, arguments, inputs.attestation_ids(text))
    return await _shown(session, agreement, committed(done))


@app.command("expire", epilog=example("consilium agreements expire 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def expire(session: Session, agreement: Id) -> Answer:
    """Record the timeouts that have passed, without moving money."""
    return await _shown(session, agreement, committed(await client.expire(session, agreement)))


@app.command("settle", epilog=example("consilium agreements settle 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def settle(session: Session, agreement: Id) -> Answer:
    """Collect what you have earned, and return escrow that can no longer be earned. Repeating this is safe."""
    moved = await client.settle(session, agreement)
    return await _shown(session, agreement, moved._asdict(), () if any(moved) else ("Nothing was due.",))


@app.command("list", epilog=example("consilium agreements list --node demo/node-0"))
@signed(by=anybody)
async def list_agreements(session: Session) -> Answer:
    """List your institution's agreements and proposals."""
    found = [details.summary(one, session.identity) for one in await client.agreements(session)]
    rows = [
        (one.id, one_line(one.title), one.role, one.status, one.state or "", when(one.end_ms))
        for one in found
    ]
    return Answer(
        msgspec.to_builtins(found),
        table("Agreements", ("id", "title", "role", "status", "state", "ends"), rows),
    )


@app.command("show", epilog=example("consilium agreements show 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def show(session: Session, agreement: Id) -> Answer:
    """Show an agreement's state, payments and wording. Every member can see every agreement."""
    return await _shown(session, agreement, {}, with_wording=True)


async def _shown(
    session: Session,
    agreement: bytes,
    result: dict[str, Any],
    notes: Sequence[str] = (),
    *,
    with_wording: bool = False,
) -> Answer:
    found = await details.details(session, await client.agreement(session, agreement), session.identity)
    head = found.summary
    lines = [
        *notes,
        f"{one_line(head.title)}: agreement {head.id} is {head.status}. Its end date is {when(head.end_ms)}.",
    ]
    if head.replaces:
        lines.append(f"It amends agreement {head.replaces}.")
    if head.state:
        lines.append(
            f"State: {head.state}" + (f", until {when(head.deadline_ms)}" if head.deadline_ms else "")
        )
    lines += [
        f"{one.role}: {one.institution} has {'' if one.has_signed else 'not '}signed" for one in head.parties
    ]
    lines += [f"{name}: {value}" for name, value in found.variables.items()]
    lines += [
        f"Payment {one.name} ({one.status}): {one.earned} of {one.limit} {one.currency} earned, and {one.held} in "
        f"escrow until {when(one.until_ms)}"
        for one in found.payments
    ]
    if found.issuer:
        lines.append(f"The currency is backed by {found.issuer}.")
    lines += [f"Your next move: {one.name}" for one in found.choices]
    lines += ["Run `consilium agreements settle` to move the money."] * found.can_settle
    lines += [
        *(["", *found.sentences] if with_wording else []),
        *(f"Warning: {one}" for one in found.warnings),
    ]
    value = msgspec.to_builtins(found)
    return Answer({**value.pop("summary"), **value, **result}, "\n".join(lines))
