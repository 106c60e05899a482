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
    """A command-line argument of the form `NAME=VALUE`, split into its name and value."""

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


def _pairs_to_dict(pairs: Sequence[Pair] | None) -> dict[str, str]:
    values_by_name = {pair.name: pair.value for pair in pairs or ()}
    if len(values_by_name) < len(pairs or ()):
        raise Refused("cli.bad_value", "the same name appears in more than one NAME=VALUE option")
    return values_by_name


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
        titles = {
            template_name: source.read(template_name).template.title for template_name in source.BUNDLED
        }
        return Answer(titles, table("Templates", ("name", "title"), list(titles.items())))
    if name not in source.BUNDLED:
        raise Refused("cli.bad_value", f"the bundled templates are: {', '.join(source.BUNDLED)}")
    text = source.path_of(name).with_suffix(".cases.toml" if cases else ".toml").read_text("utf-8")
    return Answer({"text": text}, text.rstrip())


@app.command("explain", epilog=example("consilium agreements explain readmission-bonus"))
@reported
def explain(name: TemplateName) -> Answer:
    """Describe a template in plain sentences, and report unreachable or dead-end states. This needs no node.

    The exit status is 1 if the template has errors or warnings.
    """
    template_source = source.read(name)
    template = template_source.template
    blocking_problems = list(checks.reference_problems(template)) or list(checks.guard_problems(template))
    errors = [template_source.describe(problem) for problem in checks.problems(template)]
    explanation = [] if blocking_problems else sentences.explain(template)
    warnings = (
        []
        if blocking_problems
        else [template_source.describe(finding) for finding in analysis.findings(template)]
    )
    lines = [
        template.title,
        "",
        *explanation,
        *(f"Error: {error}" for error in errors),
        *(f"Warning: {warning}" for warning in warnings),
    ]
    json_output = {"title": template.title, "sentences": explanation, "errors": errors, "warnings": warnings}
    return Answer(
        json_output,
        "\n".join(map(one_line, lines)),
        ExitStatus.REFUSED if errors or warnings else ExitStatus.OK,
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
    test_cases = simulation.read_cases(cases or source.path_of(name).with_suffix(".cases.toml"))
    results = [(test_case.name, list(simulation.failures(template, test_case))) for test_case in test_cases]
    lines = [
        f"FAILED: {case_name}: {'; '.join(failures)}" if failures else f"Passed: {case_name}"
        for case_name, failures in results
    ]
    status = ExitStatus.REFUSED if any(failures for _, failures in results) else ExitStatus.OK
    return Answer(
        [{"name": case_name, "failures": failures} for case_name, failures in results],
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
    term_values, currency = await inputs.parse_terms(session, template, _pairs_to_dict(terms), code)
    roles = {role: bytes.fromhex(identity_hex) for role, identity_hex in _pairs_to_dict(parties).items()}
    agreement_id, commit_result = await client.propose(
        session, template, roles, until, terms=term_values, currency=currency, replaces=replaces
    )
    return await _describe_agreement(session, agreement_id, committed(commit_result))


@app.command("sign", epilog=example("consilium agreements sign 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def sign(session: Session, agreement: Id) -> Answer:
    """Sign a proposal. If you are a payer, this puts the most that you can owe in escrow, so sign last."""
    return await _describe_agreement(session, agreement, committed(await client.sign(session, agreement)))


@app.command("decline", epilog=example("consilium agreements decline 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def decline(session: Session, agreement: Id) -> Answer:
    """Reject or withdraw a proposal that not all parties have signed."""
    return await _describe_agreement(session, agreement, committed(await client.decline(session, agreement)))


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
    """Move the agreement to its next state through a transition that your role is allowed to make."""
    arguments = {
        name: inputs.whole_number(name, text, BAD_MOVE) for name, text in _pairs_to_dict(numbers).items()
    }
    text = as_utf8(read_given(file, source.FILE_BYTES_MAX)).decode(errors="replace") if file else ""
    commit_result = await client.move(session, agreement, transition, arguments, inputs.attestation_ids(text))
    return await _describe_agreement(session, agreement, committed(commit_result))


@app.command("expire", epilog=example("consilium agreements expire 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def expire(session: Session, agreement: Id) -> Answer:
    """Apply an agreement's expired timeouts to its state on the ledger. This does not move money."""
    return await _describe_agreement(session, agreement, committed(await client.expire(session, agreement)))


@app.command("settle", epilog=example("consilium agreements settle 9f3e… --node demo/node-1"))
@signed(by=anybody)
async def settle(session: Session, agreement: Id) -> Answer:
    """Collect what you have earned, and return escrow that can no longer be earned. Repeating this is safe."""
    settlement = await client.settle(session, agreement)
    return await _describe_agreement(
        session, agreement, settlement._asdict(), () if any(settlement) else ("Nothing was due.",)
    )


@app.command("list", epilog=example("consilium agreements list --node demo/node-0"))
@signed(by=anybody)
async def list_agreements(session: Session) -> Answer:
    """List your institution's agreements and proposals."""
    summaries = [
        details.summary(agreement, session.identity) for agreement in await client.agreements(session)
    ]
    rows = [
        (
            summary.id,
            one_line(summary.title),
            summary.role,
            summary.status,
            summary.state or "",
            when(summary.end_ms),
        )
        for summary in summaries
    ]
    return Answer(
        msgspec.to_builtins(summaries),
        table("Agreements", ("id", "title", "role", "status", "state", "ends"), rows),
    )


@app.command("show", epilog=example("consilium agreements show 9f3e… --node demo/node-0"))
@signed(by=anybody)
async def show(session: Session, agreement: Id) -> Answer:
    """Show an agreement's state, payments and wording. Every member can see every agreement."""
    return await _describe_agreement(session, agreement, {}, with_wording=True)


async def _describe_agreement(
    session: Session,
    agreement_id: bytes,
    extra_fields: dict[str, Any],
    notes: Sequence[str] = (),
    *,
    with_wording: bool = False,
) -> Answer:
    agreement_details = await details.details(
        session, await client.agreement(session, agreement_id), session.identity
    )
    summary = agreement_details.summary
    lines = [
        *notes,
        f"{one_line(summary.title)}: agreement {summary.id} is {summary.status}. "
        f"Its end date is {when(summary.end_ms)}.",
    ]
    if summary.replaces:
        lines.append(f"It amends agreement {summary.replaces}.")
    if summary.state:
        lines.append(
            f"State: {summary.state}"
            + (f", until {when(summary.deadline_ms)}" if summary.deadline_ms else "")
        )
    lines += [
        f"{party.role}: {party.institution} has {'' if party.has_signed else 'not '}signed"
        for party in summary.parties
    ]
    lines += [f"{name}: {value}" for name, value in agreement_details.variables.items()]
    lines += [
        f"Payment {payment.name} ({payment.status}): {payment.earned} of {payment.limit} {payment.currency} earned, "
        f"and {payment.held} in escrow until {when(payment.until_ms)}"
        for payment in agreement_details.payments
    ]
    if agreement_details.issuer:
        lines.append(f"The currency is backed by {agreement_details.issuer}.")
    lines += [f"Your next move: {choice.name}" for choice in agreement_details.choices]
    lines += ["Run `consilium agreements settle` to move the money."] * agreement_details.can_settle
    lines += [
        *(["", *agreement_details.sentences] if with_wording else []),
        *(f"Warning: {warning}" for warning in agreement_details.warnings),
    ]
    json_output = msgspec.to_builtins(agreement_details)
    return Answer({**json_output.pop("summary"), **json_output, **extra_fields}, "\n".join(lines))
