"""`consilium accounts`: money of institutions and their programmes, and vouchers for people, in a few words each."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final, Literal

from consilium.appkit import (
    Answer,
    Keep,
    Made,
    Node,
    Report,
    anybody,
    argument,
    committed,
    example,
    hexadecimal,
    identifier,
    identity_id,
    lazy_group,
    naming,
    option,
    options,
    require_known,
    signed,
    unsigned,
    variant,
    when,
)
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.cli import output, parsers
from consilium.applications.accounts.cli.context import Desk, NoteOption
from consilium.applications.accounts.cli.parsers import (
    Asked,
    Issuer,
    Source,
    Sum,
    TheirProgramme,
    To,
    in_sums,
)
from consilium.applications.accounts.contract import Awaited
from consilium.applications.accounts.errors import INCOMPLETE
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.accounts.operations import queries
from consilium.applications.accounts.operations.queries import Waiting
from consilium.applications.accounts.operations.statement import to_csv
from consilium.client import SECRET_MODE, Committed, Session, free_path, new_id, write_new
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import money
from consilium.ledger.api import UINT_MAX, Refused

MODULES: Final = {"holds": ("show", "pledge", "collect", "waive", "bind", "grant")}
"""The commands of other modules."""

app = lazy_group("consilium.applications.accounts.cli", MODULES)

Who = Annotated[
    bytes | None,
    argument(
        "WHO",
        "Whose account: an institution's.",
        parser=identity_id,
        show_default="the institution of the node's folder",
    ),
]


# --- issuers and programmes -----------------------------------------------------------------------------------------


@app.command(
    "open",
    epilog=example("consilium accounts open USD --limit 1000000 --node demo/node-3"),
)
@signed(by=anybody)
async def open_(
    session: Session,
    code: Annotated[str, argument("CODE", "Of ISO 4217: USD, EUR.", parser=money.currency_code)],
    limit: Annotated[str, option("--limit AMOUNT", "So much of it is out at a time, at most.")],
) -> Answer:
    """Open a currency, as an institution with the role issuer, which stands for it; said again, with another limit.

    Whoever has some of it has your word for it. What you pay out is out, and what comes back is not any more.
    """
    digits = money.digits_of(code)
    asked = Sum(*money.with_currency(limit))
    if asked.code not in (None, code):
        raise Refused("cli.bad_value", f"the limit of {code} is given in {asked.code}")
    units = money.minor_units(asked.text, digits)
    if units < 0:
        raise Refused("money.not_positive", limit)
    done = await client.open(session, code, units)
    value = {"currency": code, "id": contract.currency_of(session.identity, code).hex()}
    told = f"{code} is open: {session.identity.hex()} stands for up to {money.written(units, digits)}"
    return Answer({**value, "limit": money.written(units, digits), **committed(done)}, told)


@app.command(
    "start", epilog=example("consilium accounts start 'Heart research' --until 1y --node demo/node-0")
)
@signed(by=anybody)
async def start(
    session: Session,
    name: Annotated[str, argument("NAME", "What everybody calls it.")],
    until: options.Until,
) -> Answer:
    """Start a programme of your institution, with accounts of its own; said again, with another end.

    After its end it gets nothing, and what is left in it goes back to the institution alone.
    """
    called = parsers.programme_name(name)
    done = await client.start(session, called, until)
    value = {"programme": contract.programme_of(session.identity, called).hex(), "name": called}
    return Answer(
        {**value, "until_ms": until, **committed(done)}, f"{called} has accounts until {when(until)}"
    )


# --- paying ---------------------------------------------------------------------------------------------------------


@app.command(
    "transfer",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example(
        "consilium accounts transfer 1,234.50 USD --to 'Linden Pharmacy' --node demo/node-0",
        "consilium accounts transfer 5000 --to node-0 --programme 'Heart research' --node demo/node-0",
    ),
)
@signed(by=anybody)
async def transfer(
    session: Session,
    chosen: Node,
    report: Report,
    asked: Asked,
    to: To,
    programme: TheirProgramme = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = None,
) -> Answer:
    """Pay another institution, or a programme. Where the line breaks off, type it again: it is paid once."""
    receiver = to if programme is None else await parsers.programme(session, to, programme)
    holder, currency, units = await parsers.payer(session, source, asked, issuer, receiver)
    part = contract.Part(receiver, units, None)
    with in_sums(currency):
        done = await Desk(session, chosen, report).once(
            ("transfer", holder, receiver, currency.id, units, note),
            lambda keep: client.transfer(session, currency.id, [part], source=holder, keep=keep),
            note=note,
        )
    await parsers.name_programmes(session, (holder, receiver))
    value = {"from": holder.hex(), "to": receiver.hex(), **output.in_currency(units, currency)}
    return Answer(
        {**value, "is_again": done.is_again, **committed(done.committed)},
        f"{currency.written(units)} paid to {receiver.hex()}",
    )


def _awaited(
    fact: Annotated[
        str | None,
        option(
            "--fact KIND",
            "Let the receiver take it once this has happened: prescription.filled, claims.confirmed.",
        ),
    ] = None,
    about: Annotated[bytes | None, option("--about ID", "To what.", parser=identifier("a fact's id"))] = None,
    seen_by: Annotated[
        bytes | None,
        option("--seen-by WHO", "Who tells the ledger so.", parser=identity_id, show_default="the receiver"),
    ] = None,
) -> tuple[str, bytes, bytes | None] | None:
    if fact is None and about is None and seen_by is None:
        return None
    if fact is None or about is None:
        raise Refused("cli.bad_value", "a fact has a kind and an id: give --fact and --about")
    return fact, about, seen_by


@app.command(
    "hold",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example(
        "consilium accounts hold 1000 USD --to 'North Hospital' --until 14d --node demo/node-1",
        "consilium accounts hold 80 --to 'Linden Pharmacy' --until 30d --fact prescription.filled --about 9f3e… "
        "--node demo/node-1",
    ),
)
@signed(by=anybody)
async def hold(
    session: Session,
    chosen: Node,
    report: Report,
    asked: Asked,
    to: To,
    until: options.Until,
    programme: TheirProgramme = None,
    decides: Annotated[
        Literal["payer", "receiver"], option("--decides", "On whose word the money goes on.")
    ] = "payer",
    fact: Annotated[tuple[str, bytes, bytes | None] | None, Made(_awaited)] = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = None,
) -> Answer:
    """Set money aside for somebody, until you say that they get it (`take`). What is left at the end comes back.

    Until then you cannot have it back, unless its receiver gives it back (`release`).
    """
    receiver = to if programme is None else await parsers.programme(session, to, programme)
    holder, currency, units = await parsers.payer(session, source, asked, issuer, receiver)
    awaited = None if fact is None else Awaited(fact[0], fact[2] or to, fact[1])
    rule: contract.Rule = decides if awaited is None else "fact"
    made = new_id()

    async def perform(keep: Keep) -> Committed:
        _, done = await client.hold(
            session,
            currency.id,
            units,
            receiver,
            until,
            rule=rule,
            fact=awaited,
            source=holder,
            identifier=made,
            keep=keep,
        )
        return done

    said = ("hold", holder, receiver, currency.id, units, rule, *(fact or ()), note)
    with in_sums(currency):
        done = await Desk(session, chosen, report).once(said, perform, beside=(made.hex(),), note=note)
    (identifier,) = done.beside
    await parsers.name_programmes(session, (holder, receiver))
    value = {
        "hold": identifier,
        "to": receiver.hex(),
        "until_ms": until,
        **output.in_currency(units, currency),
    }
    return Answer(
        {**value, "is_again": done.is_again, **committed(done.committed)},
        f"{currency.written(units)} held for {receiver.hex()} until {when(until)}. {output.next_step(rule)}: "
        f"`consilium accounts take {identifier}`.",
    )


@app.command(
    "give",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example(
        "consilium accounts give 40 USD --count 5 --until 90d --print vouchers.html --node demo/node-0",
        "consilium accounts give 40 USD --each 10 --until 90d --node demo/node-0",
    ),
)
@signed(by=anybody)
async def give(
    session: Session,
    chosen: Node,
    report: Report,
    asked: Asked,
    until: options.Until,
    count: Annotated[int, option("--count N", "For so many people.", min=1, max=client.VOUCHERS_MAX)] = 1,
    each: Annotated[
        str | None,
        option(
            "--each AMOUNT",
            "Several small ones a person, of so much: each can be spent elsewhere.",
            show_default="one voucher a person",
        ),
    ] = None,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write the vouchers to print, as a page for browsers.", parser=free_path),
    ] = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = None,
) -> Answer:
    """Give people money, as vouchers: codes on paper or a phone, which any institution takes (`take`).

    People have no account, so nobody sees what one person gets or pays. Make vouchers for many people at once, and hand
    them out in any order: everybody sees which were made together.
    """
    holder, currency, units = await parsers.payer(session, source, asked, issuer)
    amounts = parsers.parted(units, each, currency) * count
    last_ms = until + -until % DAY_MS  # an exact end would tie together what was made in one go
    fresh = [voucher.new() for _ in amounts]

    async def perform(keep: Keep) -> Committed:
        _, done = await client.give(
            session, currency.id, amounts, last_ms, source=holder, vouchers=fresh, keep=keep
        )
        return done

    said, codes = ("give", holder, currency.id, amounts, note), [one.code for one in fresh]
    with in_sums(currency):
        here = Desk(session, chosen, report)
        done = await here.once(said, perform, beside=codes, note=note, however_late=True)
    a_person = len(amounts) // count
    made = [
        output.Given(voucher.read(code), units, place // a_person + 1)
        for place, (code, units) in enumerate(zip(done.beside, amounts, strict=True))
    ]
    if print_to is not None:
        output.print_vouchers(print_to, made, currency, last_ms, session.genesis.network)
    answer = output.vouchers(made, currency, last_ms)
    return Answer({**answer.value, "is_again": done.is_again, **committed(done.committed)}, answer.shown)


@app.command(
    "take",
    epilog=example(
        "consilium accounts take GR3X-… --node demo/node-1",
        "consilium accounts take 9f3e… --amount 800 --node demo/node-1",
    ),
)
@signed(by=anybody)
async def take(
    session: Session,
    chosen: Node,
    report: Report,
    held: Annotated[
        bytes | Voucher,
        argument(
            "VOUCHER|HOLD",
            "The code or link that somebody shows, a file with it, or a hold's id.",
            parser=parsers.held,
        ),
    ],
    amount: Annotated[
        str | None, option("--amount AMOUNT", "So much of it.", show_default="all that is left")
    ] = None,
    note: NoteOption = None,
) -> Answer:
    """Take the money of a voucher that somebody shows, or of a hold; or let a hold of yours go on to its receiver.

    What you leave on a voucher can be spent later, and everybody sees that both times it was the same one.
    """
    identifier = held.hold if isinstance(held, Voucher) else held

    async def perform(keep: Keep) -> Committed:
        found = await parsers.standing_hold(session, identifier)
        units = None if amount is None else parsers.sum_([amount]).of(found.currency)
        with in_sums(found.currency):
            return await client.take(session, held, units, keep=keep)

    done = await Desk(session, chosen, report).once(("take", identifier, amount, note), perform, note=note)
    (moved,) = [
        one async for one in queries.moves(session, identifier) if one.transaction == done.committed.id
    ]
    value = {
        "hold": identifier.hex(),
        "to": moved.to.hex(),
        **output.in_currency(moved.units, moved.currency),
    }
    return Answer(
        {**value, "is_again": done.is_again, **committed(done.committed)},
        f"{moved.currency.written(moved.units)} went to {moved.to.hex()}",
    )


@app.command(
    "release",
    epilog=example(
        "consilium accounts release --over --node demo/node-0",
        "consilium accounts release 9f3e… --node demo/node-1",
    ),
)
@signed(by=anybody)
async def release(
    session: Session,
    held: Annotated[list[str] | None, argument("HOLD", "Holds that are for you, or that are over.")] = None,
    over: Annotated[
        bool, option("--over", "All that is yours and over: vouchers that nobody used, too.")
    ] = False,
) -> Answer:
    """Let held money go back to whom it came from: as its receiver at any time, as anybody once the hold is over."""
    if bool(held) == over:
        raise Refused("cli.bad_value", "name the holds, or give --over")
    if over:
        time_ms = await session.tip_ms()
        found = [one for one in await _holds(session, session.identity) if time_ms >= one.held.until_ms]
    else:
        named = dict.fromkeys(hexadecimal(one, ID_BYTES, parsers.HELD) for one in held or ())
        found = [await parsers.standing_hold(session, one) for one in named]
    for start in range(0, len(found), client.RELEASED_MAX):
        await client.release(session, *(one.id for one in found[start : start + client.RELEASED_MAX]))
    value = [
        {
            "hold": one.id.hex(),
            "to": one.held.source.hex(),
            **output.in_currency(one.held.amount, one.currency),
        }
        for one in found
    ]
    return Answer(
        value, f"{output.total(found)} went back" if found else "Nothing is over: nothing went back"
    )


# --- looking --------------------------------------------------------------------------------------------------------


@app.command("currencies", epilog=example("consilium accounts currencies --node demo/node-0"))
@unsigned
async def currencies(session: Session) -> Answer:
    """List the currencies of the network, who stands for each, and how much of it is out."""
    return output.currencies(await client.currencies(session))


@app.command(
    "balance",
    epilog=example(
        "consilium accounts balance --node demo/node-0",
        "consilium accounts balance 'Linden Pharmacy' --node demo/node-0",
    ),
)
@unsigned
async def balance(session: Session, chosen: Node, who: Who = None) -> Answer:
    """Show what an institution and its programmes have. An issuer's own currency stands below zero: it owes that."""
    owner = await _meant(session, chosen, who)
    own = await client.programmes(session, owner)
    found = [
        one for holder in (owner, *(one.id for one in own)) for one in await client.balance(session, holder)
    ]
    await parsers.name_programmes(session, (one.holder for one in found))
    return output.balances(found, {one.id: one.thing.until_ms for one in own}, await session.tip_ms())


@app.command("holds", epilog=example("consilium accounts holds --node demo/node-0"))
@unsigned
async def holds(session: Session, chosen: Node, who: Who = None) -> Answer:
    """List money that is held, from an institution and its programmes or for them: who can take it, until when."""
    owner = await _meant(session, chosen, who)
    found = await _holds(session, owner)
    await parsers.name_programmes(
        session, (who for one in found for who in (one.held.source, one.held.to) if who)
    )
    return output.holds(found, await session.tip_ms())


@app.command(
    "statement",
    epilog=example(
        "consilium accounts statement --since 2027-01-01 --until 2027-01-31 --node demo/node-0",
        "consilium accounts statement --programme 'Heart research' --out research.csv --node demo/node-0",
    ),
)
@unsigned
async def statement(
    session: Session,
    chosen: Node,
    report: Report,
    who: Who = None,
    programme: Annotated[str | None, option("--programme NAME", "Which programme's account.")] = None,
    currency: Annotated[
        str | None,
        option(
            "--currency CODE", "In which currency.", parser=money.currency_code, show_default="the only one"
        ),
    ] = None,
    issuer: Issuer = None,
    since: Annotated[
        int, option("--since TIME", "From this day on.", parser=parsers.since, show_default="the first entry")
    ] = 0,
    until: Annotated[
        int,
        variant(
            options.Until, "To this day, which belongs to it (UTC).", parser=parsers.until, show_default="now"
        ),
    ] = UINT_MAX,
    out: Annotated[Path | None, variant(options.OutFile, "Write it for a spreadsheet: CSV.")] = None,
) -> Answer:
    """Show what was booked on an account, and what there was before and after.

    Entries are numbered, so none can be missing. What a payment was for stands there where you gave a `--note`.
    """
    owner = await _meant(session, chosen, who)
    holder = owner if programme is None else await parsers.programme(session, owner, programme)
    found_in = await client.currency(session, currency, issuer=issuer, holder=holder)
    found = await client.statement(session, found_in, holder, since_ms=since, until_ms=until)
    notes = Desk(session, chosen, report).notes()
    await parsers.name_programmes(session, (holder, *(one.other for one in found.entries if one.other)))
    if out is not None:
        called = naming.current().called
        write_new(out, to_csv(found, called, lambda one: notes.get(one, "")), SECRET_MODE)
    answer = output.statement(found, notes)
    if found.faults:
        report.stands(answer.value, lambda console: console.print(answer.shown))
        raise INCOMPLETE("; ".join(found.faults))
    if out is not None:
        return Answer({"file": str(out), **answer.value}, f"{out}: {len(found.entries)} entries")
    return answer


async def _meant(session: Session, chosen: Node, who: bytes | None) -> bytes:
    """Whose accounts are meant. Raises Refused `cli.bad_value` where that has to be said, `identity.unknown`."""
    owner = who or chosen.institution().identity
    await require_known(session.rpc, owner)
    return owner


async def _holds(session: Session, owner: bytes) -> list[Waiting]:
    """Of an institution and all its programmes, each once."""
    own = await client.programmes(session, owner)
    found = {
        one.id: one
        for holder in (owner, *(one.id for one in own))
        for one in await client.holds(session, holder)
    }
    return list(found.values())
