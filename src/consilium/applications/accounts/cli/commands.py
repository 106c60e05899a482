"""The `consilium accounts` commands for payments between institutions and programmes, and vouchers for individuals."""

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
from consilium.applications.accounts.cli.context import NO_NOTE, NoteOption, PaymentService
from consilium.applications.accounts.cli.parsers import (
    AmountArgument,
    Issuer,
    Source,
    TheirProgramme,
    To,
    TypedAmount,
    formatted_amounts,
)
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.client.queries import OpenHold
from consilium.applications.accounts.client.statements import to_csv
from consilium.applications.accounts.contract import Awaited
from consilium.applications.accounts.errors import INCOMPLETE
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import SECRET_MODE, Committed, Session, free_path, new_id, write_new
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import money
from consilium.ledger.api import UINT_MAX, Refused

MODULES: Final = {
    "holds": ("show", "pledge", "collect", "draw", "waive", "bind", "grant"),
    "exchange": ("stock", "exchange"),
}
"""The commands that other modules define, by module name."""

app = lazy_group("consilium.applications.accounts.cli", MODULES)

Who = Annotated[
    bytes | None,
    argument(
        "WHO",
        "The institution that owns the account.",
        parser=identity_id,
        show_default="the institution that runs the node",
    ),
]


# --- issuers and programmes -------------------------------------------------------------------------------------------


@app.command(
    "open",
    epilog=example("consilium accounts open USD --limit 1000000 --node demo/node-3"),
)
@signed(by=anybody)
async def open_(
    session: Session,
    code: Annotated[
        str, argument("CODE", "ISO 4217 currency code, such as USD or EUR.", parser=money.currency_code)
    ],
    limit: Annotated[str, option("--limit AMOUNT", "Maximum amount in circulation at any time.")],
) -> Answer:
    """Open a currency that your institution backs, or change its limit. Requires the issuer role.

    Every balance in the currency is a claim on your institution. Payments that you make put money into circulation,
    and payments to you take it out.
    """
    digits = money.digits_of(code)
    asked = TypedAmount(*money.with_currency(limit))
    if asked.code not in (None, code):
        raise Refused("cli.bad_value", f"the limit for {code} must not be given in {asked.code}")
    units = money.minor_units(asked.text, digits)
    if units < 0:
        raise Refused("money.not_positive", limit)
    done = await client.open(session, code, units)
    value = {"currency": code, "id": contract.currency_of(session.identity, code).hex()}
    told = f"{code} is open: {session.identity.hex()} backs up to {money.written(units, digits)}"
    return Answer({**value, "limit": money.written(units, digits), **committed(done)}, told)


@app.command(
    "start", epilog=example("consilium accounts start 'Heart research' --until 1y --node demo/node-0")
)
@signed(by=anybody)
async def start(
    session: Session,
    name: Annotated[str, argument("NAME", "Public name of the programme.")],
    until: options.Until,
) -> Answer:
    """Start a programme with its own accounts, or change its end date.

    After the end date, the programme cannot receive money, and its balance can only be returned to your
    institution.
    """
    called = parsers.programme_name(name)
    done = await client.start(session, called, until)
    value = {"programme": contract.programme_of(session.identity, called).hex(), "name": called}
    return Answer(
        {**value, "until_ms": until, **committed(done)}, f"{called} has accounts until {when(until)}"
    )


# --- payments ---------------------------------------------------------------------------------------------------------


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
    asked: AmountArgument,
    to: To,
    programme: TheirProgramme = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = NO_NOTE,
) -> Answer:
    """Pay another institution or a programme. If the connection fails, repeat the command: it pays only once."""
    receiver = to if programme is None else await parsers.programme(session, to, programme)
    holder, currency, units = await parsers.payer(session, source, asked, issuer, receiver)
    part = contract.Part(receiver, units, None)
    with formatted_amounts(currency):
        done = await PaymentService(session, chosen, report).once(
            ("transfer", holder, receiver, currency.id, units, note.text),
            lambda keep: client.transfer(session, currency.id, [part], source=holder, keep=keep),
            note=note,
        )
    await parsers.name_programmes(session, (holder, receiver))
    value = {"from": holder.hex(), "to": receiver.hex(), **output.in_currency(units, currency)}
    return Answer(
        {**value, "is_again": done.is_again, **committed(done.committed)},
        f"{currency.written(units)} paid to {receiver.hex()}",
    )


def _awaited_fact(
    fact: Annotated[
        str | None,
        option(
            "--fact KIND",
            "Let the receiver take the money after an event of this kind, such as prescription.filled or "
            "claims.confirmed.",
        ),
    ] = None,
    about: Annotated[
        bytes | None,
        option(
            "--about ID",
            "Id of the object that the event concerns.",
            parser=identifier("the id of the event's subject"),
        ),
    ] = None,
    seen_by: Annotated[
        bytes | None,
        option(
            "--seen-by WHO",
            "The institution that attests the event on the ledger.",
            parser=identity_id,
            show_default="the receiver",
        ),
    ] = None,
) -> tuple[str, bytes, bytes | None] | None:
    if fact is None and about is None and seen_by is None:
        return None
    if fact is None or about is None:
        raise Refused("cli.bad_value", "--fact and --about must be given together")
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
    asked: AmountArgument,
    to: To,
    until: options.Until,
    programme: TheirProgramme = None,
    decides: Annotated[
        Literal["payer", "receiver"], option("--decides", "Which party can authorise the payout.")
    ] = "payer",
    fact: Annotated[tuple[str, bytes, bytes | None] | None, Made(_awaited_fact)] = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = NO_NOTE,
) -> Answer:
    """Reserve money for a receiver until it is paid out with `take`. The remainder is refunded on expiry.

    Before the hold expires, you get the money back only if the receiver runs `release`.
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

    said = ("hold", holder, receiver, currency.id, units, rule, *(fact or ()), note.text)
    with formatted_amounts(currency):
        done = await PaymentService(session, chosen, report).once(
            said, perform, beside=(made.hex(),), note=note
        )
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
    asked: AmountArgument,
    until: options.Until,
    count: Annotated[int, option("--count N", "Number of recipients.", min=1, max=client.VOUCHERS_MAX)] = 1,
    each: Annotated[
        str | None,
        option(
            "--each AMOUNT",
            "Split each recipient's amount into vouchers of this value, which can be spent separately.",
            show_default="one voucher per recipient",
        ),
    ] = None,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write the vouchers to a printable HTML page.", parser=free_path),
    ] = None,
    source: Source = None,
    issuer: Issuer = None,
    note: NoteOption = NO_NOTE,
) -> Answer:
    """Issue vouchers to individuals: codes on paper or a phone that any institution can redeem with `take`.

    Individuals have no accounts, so the ledger does not show what one person receives or spends. It does show which
    vouchers were issued together, so issue many in one batch and distribute them in random order.
    """
    holder, currency, units = await parsers.payer(session, source, asked, issuer)
    amounts = parsers.split_amount(units, each, currency) * count
    last_ms = until + -until % DAY_MS  # an exact expiry time would link vouchers that were issued together
    fresh = [voucher.new() for _ in amounts]

    async def perform(keep: Keep) -> Committed:
        _, done = await client.give(
            session, currency.id, amounts, last_ms, source=holder, vouchers=fresh, keep=keep
        )
        return done

    said, codes = ("give", holder, currency.id, amounts, note.text), [one.code for one in fresh]
    with formatted_amounts(currency):
        here = PaymentService(session, chosen, report)
        done = await here.once(said, perform, beside=codes, note=note, however_late=True)
    a_person = len(amounts) // count
    made = [
        output.IssuedVoucher(voucher.read(code), units, place // a_person + 1)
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
            "A voucher code or link, a file that contains one, or the id of a hold.",
            parser=parsers.held,
        ),
    ],
    amount: Annotated[
        str | None, option("--amount AMOUNT", "Amount to take.", show_default="the full remaining amount")
    ] = None,
    note: NoteOption = NO_NOTE,
) -> Answer:
    """Redeem a voucher, take money that is held for you, or pay out one of your holds to its receiver.

    The remainder of a voucher can be spent later, but the ledger then shows that both payments used the same
    voucher.
    """
    identifier = held.hold if isinstance(held, Voucher) else held

    async def perform(keep: Keep) -> Committed:
        found = await parsers.active_hold(session, identifier)
        units = None if amount is None else parsers.sum_([amount]).of(found.currency)
        with formatted_amounts(found.currency):
            return await client.take(session, held, units, keep=keep)

    done = await PaymentService(session, chosen, report).once(
        ("take", identifier, amount, note.text), perform, note=note
    )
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
    held: Annotated[
        list[str] | None, argument("HOLD", "Ids of holds that are for you or have expired.")
    ] = None,
    over: Annotated[
        bool, option("--over", "Release all of your expired holds, including unused vouchers.")
    ] = False,
) -> Answer:
    """Refund held money to the payer. The receiver can do this at any time, and any member can after expiry."""
    if bool(held) == over:
        raise Refused("cli.bad_value", "give either the ids of the holds or --over")
    if over:
        time_ms = await session.tip_ms()
        found = [one for one in await _holds(session, session.identity) if time_ms >= one.held.until_ms]
    else:
        named = dict.fromkeys(hexadecimal(one, ID_BYTES, parsers.HELD) for one in held or ())
        found = [await parsers.active_hold(session, one) for one in named]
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
        value, f"{output.total(found)} went back" if found else "No hold has expired, so nothing was refunded"
    )


# --- queries ----------------------------------------------------------------------------------------------------------


@app.command("currencies", epilog=example("consilium accounts currencies --node demo/node-0"))
@unsigned
async def currencies(session: Session) -> Answer:
    """List the network's currencies with their issuers and the amounts in circulation."""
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
    """Show the balances of an institution and its programmes. An issuer's own currency is shown as a debt."""
    owner = await _account_owner(session, chosen, who)
    own = await client.programmes(session, owner)
    found = [
        one for holder in (owner, *(one.id for one in own)) for one in await client.balance(session, holder)
    ]
    await parsers.name_programmes(session, (one.holder for one in found))
    return output.balances(found, {one.id: one.thing.until_ms for one in own}, await session.tip_ms())


@app.command("holds", epilog=example("consilium accounts holds --node demo/node-0"))
@unsigned
async def holds(session: Session, chosen: Node, who: Who = None) -> Answer:
    """List the holds from or for an institution and its programmes, with their conditions and expiry times."""
    owner = await _account_owner(session, chosen, who)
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
    programme: Annotated[
        str | None, option("--programme NAME", "Show the account of this programme.")
    ] = None,
    currency: Annotated[
        str | None,
        option(
            "--currency CODE",
            "Currency of the account.",
            parser=money.currency_code,
            show_default="the account's only currency",
        ),
    ] = None,
    issuer: Issuer = None,
    since: Annotated[
        int,
        option(
            "--since TIME",
            "First day of the statement.",
            parser=parsers.since,
            show_default="the first entry",
        ),
    ] = 0,
    until: Annotated[
        int,
        variant(
            options.Until,
            "Last day of the statement, inclusive (UTC).",
            parser=parsers.until,
            show_default="now",
        ),
    ] = UINT_MAX,
    out: Annotated[Path | None, variant(options.OutFile, "Write the statement to a CSV file.")] = None,
) -> Answer:
    """Show an account's entries with its opening and closing balances.

    Entries are numbered, so a missing entry is detected. If you gave a payment a `--note`, the statement shows it.
    """
    owner = await _account_owner(session, chosen, who)
    holder = owner if programme is None else await parsers.programme(session, owner, programme)
    found_in = await client.currency(session, currency, issuer=issuer, holder=holder)
    found = await client.statement(session, found_in, holder, since_ms=since, until_ms=until)
    notes = await PaymentService(session, chosen, report).notes([one.transaction for one in found.entries])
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


async def _account_owner(session: Session, chosen: Node, who: bytes | None) -> bytes:
    """Return the given institution, or else the one that runs the node.

    Raises Refused `cli.bad_value` if there is no default, and `identity.unknown`.
    """
    owner = who or chosen.institution().identity
    await require_known(session.rpc, owner)
    return owner


async def _holds(session: Session, owner: bytes) -> list[OpenHold]:
    """Return the holds of an institution and all its programmes, without duplicates."""
    own = await client.programmes(session, owner)
    found = {
        one.id: one
        for holder in (owner, *(one.id for one in own))
        for one in await client.holds(session, holder)
    }
    return list(found.values())
