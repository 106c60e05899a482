"""The `consilium rewards` commands: a fund opens a programme, clinics admit members, and members claim rewards."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Annotated, cast

from consilium.appkit import (
    Answer,
    IdempotentRunner,
    Keep,
    LazyStore,
    Node,
    Once,
    Report,
    StoreLocation,
    anybody,
    argument,
    committed,
    duration,
    example,
    group,
    hooks,
    identity_id,
    option,
    options,
    reported,
    signed,
    tag_reports,
    unsigned,
    variant,
)
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.cli import goal_commands, output, parsers, printout
from consilium.applications.rewards.cli.parsers import Reward
from consilium.applications.rewards.database import FOLDER, SCHEMA_MODULE
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.client import SECRET_MODE, Committed, Session, free_path, write_new
from consilium.formats import OfficialNumber
from consilium.ledger.api import Refused, SigningKey

app = group()

ProgrammeArgument = Annotated[str, argument("PROGRAMME", "The programme's name or id.")]
Of = Annotated[
    bytes | None,
    option(
        "--of WHO",
        "The institution that owns the programme.",
        parser=identity_id,
        show_default="any owner with a programme of this name",
    ),
]
MemberArgument = Annotated[
    Member,
    argument("MEMBER", "Your secret code, MEMBER-…, or a file that contains it.", parser=parsers.member),
]
Print = Annotated[
    Path | None,
    option("--print FILE", "Write the codes to hand out as a printable web page.", parser=free_path),
]


# --- public -----------------------------------------------------------------------------------------------------------


@app.command("list", epilog=example("consilium rewards list --node demo/node-0"))
@unsigned
async def list_(session: Session) -> Answer:
    """List the reward programmes and their remaining budgets."""
    return output.programmes(await client.programmes(session))


@app.command("show", epilog=example("consilium rewards show 'Kept appointments' --node demo/node-0"))
@unsigned
async def show(session: Session, programme: ProgrammeArgument, of: Of = None) -> Answer:
    """Show a programme's rewards and limits, who admits members, and where vouchers can be spent."""
    return output.programme(await parsers.programme(session, programme, of), await session.tip_ms())


# --- the fund -------------------------------------------------------------------------------------------------------


@app.command(
    "open",
    epilog=example(
        "consilium rewards open 'Kept appointments' --for rewards.kept=5x20 --year-max 100 --seen-by 'North Hospital' "
        "--at 'Linden Pharmacy' --until 2027-12-31 --node demo/node-0"
    ),
)
@signed(by=anybody)
async def open_(
    session: Session,
    name: Annotated[str, argument("NAME", "The programme's public name.")],
    rewards: Annotated[
        list[Reward],
        option(
            "--for KIND=AMOUNT",
            "The reward for an activity: rewards.kept=5, or rewards.kept=5x20 for at most 20 times a year.",
            parser=parsers.reward,
        ),
    ],
    year_max: Annotated[str, option("--year-max AMOUNT", "The maximum that one member can earn in a year.")],
    seen_by: Annotated[
        list[bytes],
        option(
            "--seen-by WHO",
            "An institution that may confirm activities, such as a clinic. Repeatable.",
            parser=identity_id,
        ),
    ],
    until: options.Until,
    at: Annotated[
        list[bytes] | None,
        option(
            "--at WHO",
            "A place that accepts the vouchers. Required for a new programme. Repeatable.",
            parser=identity_id,
        ),
    ] = None,
    admitted_by: Annotated[
        list[bytes] | None,
        option(
            "--admitted-by WHO",
            "An institution that may admit members. Defaults to those in --seen-by. Repeatable.",
            parser=identity_id,
        ),
    ] = None,
    again: Annotated[
        int,
        option(
            "--again TIME",
            "The minimum time between two rewards of the same kind.",
            parser=duration,
            show_default="no minimum",
        ),
    ] = 0,
    lifetime: Annotated[
        int, option("--lifetime TIME", "How long a voucher is valid.", parser=duration)
    ] = "90d",  # type: ignore[assignment]
    number: Annotated[
        str | None,
        option(
            "--number KIND",
            "Require a national identifier, to prevent duplicate memberships: us-ssn, gb-nhs.",
            parser=parsers.scheme,
        ),
    ] = None,
) -> Answer:
    """Open a reward programme for your institution, or change its rules from now on.

    With `--at`, its money is reserved for members and you cannot withdraw it before the programme ends. Fund it
    with `consilium accounts transfer AMOUNT --to YOURSELF --programme NAME`.
    """
    programme_name = await parsers.own_name(session, parsers.programme_name(name))
    parsers.require_known_facts(rewards)
    find_currency = hooks.CURRENCY.provider()
    currency_code = parsers.currency_of([year_max, *(reward.amount for reward in rewards)])
    currency = await find_currency(session, currency_code, session.identity)
    rules = contract.Open(
        name=programme_name,
        currency=currency.id,
        kinds=[reward.to_contract_kind(currency.digits, again) for reward in rewards],
        year_max=parsers.units(year_max, currency.digits),
        seers=seen_by,
        admitters=admitted_by or seen_by,
        scheme=number,
        until_ms=until,
    )
    parsers.require_within(rules.kinds, rules.year_max)
    transaction = await client.open(session, rules, client.Places(at, lifetime) if at else None)
    details = await parsers.programme(session, programme_name, session.identity)
    answer = output.programme(details, await session.tip_ms())
    return Answer({**answer.value, **committed(transaction)}, answer.shown)


@app.command("clear", epilog=example("consilium rewards clear 'Kept appointments' --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session, programme: ProgrammeArgument, of: Of = None) -> Answer:
    """Delete the membership list of a programme that has ended from the nodes' state."""
    details = await parsers.programme(session, programme, of)
    member_ids = await client.members(session, details.id)
    for start in range(0, len(member_ids), contract.CLEARED_MAX):
        await client.clear(session, member_ids[start : start + contract.CLEARED_MAX])
    return Answer(
        {"programme": details.id.hex(), "members": len(member_ids)},
        f"{len(member_ids)} memberships were deleted",
    )


# --- a clinic -------------------------------------------------------------------------------------------------------


@app.command(
    "admit",
    epilog=example(
        "consilium rewards admit 'Kept appointments' JOIN-… --node demo/node-1",
        "consilium rewards admit 'Kept appointments' JOIN-… --number - --institution https://north.example:7200 "
        "--node demo/node-1   # then type us-ssn:…",
        "consilium rewards admit 'Kept appointments' --print ada.html --node demo/node-1",
    ),
)
@signed(by=anybody)
async def admit(
    session: Session,
    chosen: Node,
    report: Report,
    programme: ProgrammeArgument,
    card: Annotated[
        bytes | None,
        argument(
            "CARD",
            "The person's card code, JOIN-…, or a file that contains it.",
            parser=parsers.card,
            show_default="create a new code to hand out",
        ),
    ] = None,
    of: Of = None,
    number: Annotated[
        OfficialNumber | None,
        option(
            "--number FILE|-",
            "Their national identifier, if the programme requires one: a file, or - to type it.",
            parser=parsers.number,
        ),
    ] = None,
    institution: Annotated[
        list[str] | None,
        option(
            "--institution DIR|URL",
            "The node of another institution that helps to look up the identifier. Repeatable.",
            callback=parsers.nodes,
            show_default="all, through --node",
        ),
    ] = None,
    instead: Annotated[
        bool, option("--instead", "Replace the membership of a person who has lost their code.")
    ] = False,
    partial: Annotated[
        bool, option("--partial", "Continue if another clinic does not respond. Its members are not checked.")
    ] = False,
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "With a national identifier: the person's account, whose erasure then destroys the link to it.",
        ),
    ] = None,
    print_to: Print = None,
) -> Answer:
    """Admit a person to a programme so that they can earn rewards.

    A person who shows a card has created their own code with `join`. Otherwise a code is created here: hand it over
    and keep no copy. No other institution learns the national identifier, and it cannot be admitted twice.
    """
    if patient is not None and number is None:
        raise Refused("cli.bad_value", "--patient needs a national identifier")
    details = await parsers.programme(session, programme, of)
    new_member = None if card is not None else codes.new_member()
    enrolment_tag = None
    if number is not None:
        async with parsers.institutions(
            session, cast(Sequence[Node], institution or ())
        ) as lookup_institutions:
            enrolment_tag = await client.mark(
                session, details.id, number, lookup_institutions, partial=partial, patient=patient
            )

    async def perform(save_transaction: Keep) -> Committed:
        member_id = card if new_member is None else new_member.id
        return await client.admit(
            session, details.id, member_id or b"", enrolment_tag, instead=instead, keep=save_transaction
        )

    request_key = (
        "admit",
        details.id.hex(),
        card and card.hex(),
        enrolment_tag and enrolment_tag.hex(),
        instead,
    )
    outcome = await _run_idempotently(
        session, chosen, report, request_key, perform, () if new_member is None else (new_member.code,)
    )
    answer_json = {
        "programme": details.id.hex(),
        "is_again": outcome.is_again,
        **committed(outcome.committed),
    }
    if not outcome.beside:
        return Answer(answer_json, f"admitted to {details.rules.name}: they earn from now on")
    issued_member = codes.read_member(outcome.beside[0])
    if print_to is not None:
        printout.write_member(print_to, issued_member, details.rules.name)
    answer = output.format_issued_member(issued_member, details.rules.name)
    return Answer({**answer_json, **answer.value}, answer.shown)


@app.command(
    "confirm", epilog=example("consilium rewards confirm --count 20 --print today.html --node demo/node-1")
)
@signed(by=anybody)
async def confirm(
    session: Session,
    chosen: Node,
    report: Report,
    count: Annotated[
        int, option("--count N", "The number of codes to create.", min=1, max=client.CONFIRMED_MAX)
    ] = 1,
    print_to: Print = None,
) -> Answer:
    """Create attendance codes for people who kept an appointment. Each code earns one reward.

    Create them in one batch at the end of the day, because the ledger shows which codes were created together.
    """
    new_codes = [codes.new_attendance_code() for _ in range(count)]

    async def perform(save_transaction: Keep) -> Committed:
        return await client.confirm(
            session, [codes.attendance_key(code).public for code in new_codes], keep=save_transaction
        )

    outcome = await _run_idempotently(session, chosen, report, ("confirm", count), perform, new_codes)
    if print_to is not None:
        printout.write_attendance_codes(print_to, outcome.beside, session.genesis.network)
    answer = output.format_attendance_codes(outcome.beside)
    return Answer(
        {**answer.value, "is_again": outcome.is_again, **committed(outcome.committed)}, answer.shown
    )


async def _run_idempotently(
    session: Session,
    node: Node,
    report: Report,
    request_key: Sequence[object],
    perform: Callable[[Keep], Awaitable[Committed]],
    issued_codes: Sequence[str],
) -> Once:
    """Run an operation idempotently. If an earlier run committed it but showed no result, return that run's codes."""
    location = StoreLocation.of(session, node, FOLDER)
    store = LazyStore(location, SCHEMA_MODULE, location.path) if location.is_in_node_folder else None
    idempotency = IdempotentRunner(location.path, report.when_told, store)
    return await idempotency.once(
        session, json.dumps(request_key), perform, issued_codes, however_late=bool(issued_codes)
    )


# --- members ----------------------------------------------------------------------------------------------------------


@app.command("join", epilog=example("consilium rewards join --out my.member --card my.card"))
@reported
def join(
    out: Annotated[Path | None, variant(options.OutFile, "Save your secret code to this file.")] = None,
    card: Annotated[
        Path | None,
        option("--card FILE", "Also save the card that you show to be admitted.", parser=free_path),
    ] = None,
) -> Answer:
    """Create your secret member code for one programme, and a card to show when you are admitted.

    Only you ever have the code. Create a separate one for each programme so that your memberships cannot be linked.
    """
    member = codes.new_member()
    if out is not None:
        write_new(out, f"{member.code}\n".encode(), SECRET_MODE)
    if card is not None:
        write_new(card, f"{member.card}\n".encode())
    return output.member(member)


@app.command(
    "earn",
    epilog=example(
        "consilium rewards earn my.member KEPT-… --node https://hospital.example:7200",
        "consilium rewards earn my.member ada.vaccination --node demo/node-1",
    ),
)
@unsigned
async def earn(
    session: Session,
    member: MemberArgument,
    thing: Annotated[
        SigningKey,
        argument(
            "CODE|FILE",
            "Your proof of the activity: an appointment or visit code, or a certificate file.",
            parser=parsers.activity_key,
        ),
    ],
    carrier: Annotated[
        bytes | None,
        option(
            "--by WHO",
            "The institution that submits the claim for you.",
            parser=identity_id,
            show_default="the node's institution",
        ),
    ] = None,
) -> Answer:
    """Claim a reward. You receive a voucher code that you can spend at the programme's approved places.

    If the connection fails, run the command again to get the same voucher.
    """
    reward = await client.earn(session, member, thing, carrier=carrier)
    return output.reward(reward)


@app.command("mine", epilog=example("consilium rewards mine my.member --node demo/node-1"))
@unsigned
async def mine(session: Session, member: MemberArgument) -> Answer:
    """Show your rewards and vouchers. Your member code is all that you need to recover them."""
    membership = await client.membership(session, member.id)
    programme = await client.programme(session, membership.programme)
    if programme is None:
        raise contract.UNKNOWN(membership.programme.hex())
    return output.earned([reward async for reward in client.earned(session, member)], membership, programme)


@app.command("lookups", epilog=example("consilium rewards lookups my.member --node demo/node-1"))
@unsigned
async def lookups(session: Session, member: MemberArgument) -> Answer:
    """List the clinics that learned from your national identifier that you are a member."""
    return tag_reports.lookups(await client.lookups(session, member))


@app.command("unlink", epilog=example("consilium rewards unlink my.member --node demo/node-1"))
@unsigned
async def unlink(session: Session, member: MemberArgument) -> Answer:
    """Destroy the link from your national identifier to your membership, after the programme has ended."""
    return tag_reports.unlinked(await client.unlink(session, member))


# --- monthly goals ----------------------------------------------------------------------------------------------------

app.command(
    "offer", epilog=example("consilium rewards offer 'Healthy habits' adherence readings --node demo/node-1")
)(goal_commands.offer)
app.command(
    "goals",
    epilog=example(
        "consilium rewards goals node-1 --choose adherence --wallet ada.wallet --node demo/node-1"
    ),
)(goal_commands.goals)
