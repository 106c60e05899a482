"""`consilium rewards`: a fund sets up a programme, clinics admit people, and people earn from home."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Annotated, cast

from consilium.appkit import (
    Answer,
    FindCurrency,
    Keep,
    Node,
    Once,
    Report,
    Retyped,
    anybody,
    argument,
    committed,
    duration,
    example,
    folder_of,
    group,
    identity_id,
    option,
    options,
    plugins,
    reported,
    signed,
    unsigned,
    variant,
)
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.cli import output, parsers, printout
from consilium.applications.rewards.cli.parsers import Reward
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.client import SECRET_MODE, Committed, Session, free_path, write_new
from consilium.formats import OfficialNumber
from consilium.ledger.api import SigningKey

FOLDER = "rewards"

app = group()

ProgrammeArgument = Annotated[str, argument("PROGRAMME", "Its name, or its id.")]
Of = Annotated[
    bytes | None,
    option(
        "--of WHO", "Whose programme it is.", parser=identity_id, show_default="whoever has one of this name"
    ),
]
MemberArgument = Annotated[
    Member,
    argument("MEMBER", "Your own code, MEMBER-…, or a file in which it stands.", parser=parsers.member),
]
Print = Annotated[
    Path | None,
    option("--print FILE", "Write what there is to hand out, as a page for browsers.", parser=free_path),
]


# --- anybody --------------------------------------------------------------------------------------------------------


@app.command("list", epilog=example("consilium rewards list --node demo/node-0"))
@unsigned
async def list_(session: Session) -> Answer:
    """List the programmes that reward something, and what they have left."""
    return output.programmes(await client.programmes(session))


@app.command("show", epilog=example("consilium rewards show 'Kept appointments' --node demo/node-0"))
@unsigned
async def show(session: Session, programme: ProgrammeArgument, of: Of = None) -> Answer:
    """Show what a programme rewards, how often, who admits people, and where they spend it."""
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
    name: Annotated[str, argument("NAME", "What everybody calls it.")],
    rewards: Annotated[
        list[Reward],
        option(
            "--for KIND=AMOUNT",
            "So much for what was seen: rewards.kept=5, or at most 20 times a year, rewards.kept=5x20.",
            parser=parsers.reward,
        ),
    ],
    year_max: Annotated[str, option("--year-max AMOUNT", "So much a year for one person.")],
    seen_by: Annotated[
        list[bytes],
        option(
            "--seen-by WHO", "Whose word counts, as a clinic's; give it again for each.", parser=identity_id
        ),
    ],
    until: options.Until,
    at: Annotated[
        list[bytes] | None,
        option(
            "--at WHO",
            "Who takes the vouchers; needed when it begins; give it again for each.",
            parser=identity_id,
        ),
    ] = None,
    admitted_by: Annotated[
        list[bytes] | None,
        option(
            "--admitted-by WHO",
            "Who admits people, if not all with --seen-by; give it again for each.",
            parser=identity_id,
        ),
    ] = None,
    again: Annotated[
        int, option("--again TIME", "The same again after so long.", parser=duration, show_default="at once")
    ] = 0,
    lifetime: Annotated[int, option("--lifetime TIME", "So long a voucher lasts.", parser=duration)] = "90d",  # type: ignore[assignment]
    number: Annotated[
        str | None,
        option(
            "--number KIND",
            "Ask for an official number, so that nobody has two memberships: us-ssn, gb-nhs.",
            parser=parsers.scheme,
        ),
    ] = None,
) -> Answer:
    """Open a programme of your institution, or give one other rules from now on.

    With `--at` its money is for people who earn it: you cannot take it back before its end. Then pay into it:
    `consilium accounts transfer AMOUNT --to YOURSELF --programme NAME`.
    """
    called = await parsers.own_name(session, parsers.programme_name(name))
    parsers.require_made(rewards)
    find: FindCurrency = plugins.offered("currency")
    code = parsers.currency_of([year_max, *(one.amount for one in rewards)])
    money = await find(session, code, session.identity)
    rules = contract.Open(
        name=called,
        currency=money.id,
        kinds=[one.of(money.digits, again) for one in rewards],
        year_max=parsers.units(year_max, money.digits),
        seers=seen_by,
        admitters=admitted_by or seen_by,
        scheme=number,
        until_ms=until,
    )
    parsers.require_within(rules.kinds, rules.year_max)
    done = await client.open(session, rules, client.Places(at, lifetime) if at else None)
    found = await parsers.programme(session, called, session.identity)
    answer = output.programme(found, await session.tip_ms())
    return Answer({**answer.value, **committed(done)}, answer.shown)


@app.command("clear", epilog=example("consilium rewards clear 'Kept appointments' --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session, programme: ProgrammeArgument, of: Of = None) -> Answer:
    """Let go of who the members of a programme were that has ended. Nodes keep no list of them any more."""
    found = await parsers.programme(session, programme, of)
    members = await client.members(session, found.id)
    for start in range(0, len(members), contract.CLEARED_MAX):
        await client.clear(session, members[start : start + contract.CLEARED_MAX])
    return Answer(
        {"programme": found.id.hex(), "members": len(members)}, f"{len(members)} members are cleared"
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
            "What the person shows, JOIN-…, or a file with it.",
            parser=parsers.card,
            show_default="a new code is made, to hand out",
        ),
    ] = None,
    of: Of = None,
    number: Annotated[
        OfficialNumber | None,
        option(
            "--number FILE|-",
            "Their official number, where the programme asks for one: a file, or - to type it.",
            parser=parsers.number,
        ),
    ] = None,
    institution: Annotated[
        list[str] | None,
        option(
            "--institution DIR|URL",
            "The node of another institution that makes the mark of the number; give it again for each.",
            callback=parsers.nodes,
            show_default="all, through --node",
        ),
    ] = None,
    instead: Annotated[
        bool, option("--instead", "They have lost their code: this one takes its place.")
    ] = False,
    print_to: Print = None,
) -> Answer:
    """Admit somebody to a programme: from then on they earn.

    Whoever shows a card has made a code of their own (`join`). For others one is made here: hand it out, and keep no
    copy. No institution learns the number, and nobody is admitted twice with it.
    """
    found = await parsers.programme(session, programme, of)
    made = None if card is not None else codes.new_member()
    mark = None
    if number is not None:
        async with parsers.institutions(session, cast(Sequence[Node], institution or ())) as members:
            mark = await client.mark(session, found.id, number, members)

    async def perform(keep: Keep) -> Committed:
        member = card if made is None else made.id
        return await client.admit(session, found.id, member or b"", mark, instead=instead, keep=keep)

    said = ("admit", found.id.hex(), card and card.hex(), mark and mark.hex(), instead)
    done = await _once(session, chosen, report, said, perform, () if made is None else (made.code,))
    value = {"programme": found.id.hex(), "is_again": done.is_again, **committed(done.committed)}
    if not done.beside:
        return Answer(value, f"admitted to {found.rules.name}: they earn from now on")
    handed = codes.read_member(done.beside[0])
    if print_to is not None:
        printout.write_member(print_to, handed, found.rules.name)
    answer = output.handed(handed, found.rules.name)
    return Answer({**value, **answer.value}, answer.shown)


@app.command(
    "confirm", epilog=example("consilium rewards confirm --count 20 --print today.html --node demo/node-1")
)
@signed(by=anybody)
async def confirm(
    session: Session,
    chosen: Node,
    report: Report,
    count: Annotated[int, option("--count N", "For so many people.", min=1, max=client.CONFIRMED_MAX)] = 1,
    print_to: Print = None,
) -> Answer:
    """Make codes for people who came to your desk. Whoever gets one earns by it, once.

    Make them at the end of the day for all together: everybody sees which were made at once.
    """
    fresh = [codes.new_kept() for _ in range(count)]

    async def perform(keep: Keep) -> Committed:
        return await client.confirm(session, [codes.read_kept(one).public for one in fresh], keep=keep)

    done = await _once(session, chosen, report, ("confirm", count), perform, fresh)
    if print_to is not None:
        printout.write_kept(print_to, done.beside, session.genesis.network)
    answer = output.kept(done.beside)
    return Answer({**answer.value, "is_again": done.is_again, **committed(done.committed)}, answer.shown)


async def _once(
    session: Session,
    chosen: Node,
    report: Report,
    said: Sequence[object],
    perform: Callable[[Keep], Awaitable[Committed]],
    beside: Sequence[str],
) -> Once:
    """Do it, unless the same was done and nobody was told: then the first codes are shown."""
    retyped = Retyped((folder_of(chosen) or Path()) / FOLDER, report.when_told)
    return await retyped.once(session, json.dumps(said), perform, beside, however_late=bool(beside))


# --- at home --------------------------------------------------------------------------------------------------------


@app.command("join", epilog=example("consilium rewards join --out my.member --card my.card"))
@reported
def join(
    out: Annotated[Path | None, variant(options.OutFile, "Keep your code in a file.")] = None,
    card: Annotated[
        Path | None, option("--card FILE", "Write the card to show, too.", parser=free_path)
    ] = None,
) -> Answer:
    """Make a code of your own, with which you earn in one programme, and a card to show where you are admitted.

    Nobody else ever has the code. Make another one for each programme: so nobody sees that you are in both.
    """
    made = codes.new_member()
    if out is not None:
        write_new(out, f"{made.code}\n".encode(), SECRET_MODE)
    if card is not None:
        write_new(card, f"{made.card}\n".encode())
    return output.member(made)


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
            "What you earn by: the code of an appointment or a visit, a certificate's file.",
            parser=parsers.thing,
        ),
    ],
    carrier: Annotated[
        bytes | None,
        option(
            "--by WHO",
            "Which institution hands it in.",
            parser=identity_id,
            show_default="the one whose node it is",
        ),
    ] = None,
) -> Answer:
    """Earn something from home. You get a voucher: a code that is money where the programme says.

    Where the line breaks off, type it again: it is the same voucher.
    """
    reward = await client.earn(session, member, thing, carrier=carrier)
    return output.reward(reward)


@app.command("mine", epilog=example("consilium rewards mine my.member --node demo/node-1"))
@unsigned
async def mine(session: Session, member: MemberArgument) -> Answer:
    """Show what you earned, with all vouchers: they follow from your code, so you need to keep nothing else."""
    known = await client.membership(session, member.id)
    there = await client.programme(session, known.programme)
    if there is None:
        raise contract.UNKNOWN(known.programme.hex())
    return output.earned([one async for one in client.earned(session, member)], known, there)
