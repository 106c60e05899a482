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
    typed_limit = TypedAmount(*money.with_currency(limit))
    if typed_limit.code not in (None, code):
        raise Refused("cli.bad_value", f"the limit for {code} must not be given in {typed_limit.code}")
    units = money.minor_units(typed_limit.text, digits)
    if units < 0:
        raise Refused("money.not_positive", limit)
    commit_result = await client.open(session, code, units)
    json_output = {"currency": code, "id": contract.currency_of(session.identity, code).hex()}
    message = f"{code} is open: {session.identity.hex()} backs up to {money.written(units, digits)}"
    return Answer({**json_output, "limit": money.written(units, digits), **committed(commit_result)}, message)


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
    programme_name = parsers.programme_name(name)
    commit_result = await client.start(session, programme_name, until)
    json_output = {
        "programme": contract.programme_of(session.identity, programme_name).hex(),
        "name": programme_name,
    }
    return Answer(
        {**json_output, "until_ms": until, **committed(commit_result)},
        f"{programme_name} has accounts until {when(until)}",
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
    receiver_id = to if programme is None else await parsers.programme(session, to, programme)
    holder, currency, units = await parsers.payer(session, source, asked, issuer, receiver_id)
    transfer_part = contract.Part(receiver_id, units, None)
    with formatted_amounts(currency):
        submission = await PaymentService(session, chosen, report).once(
            ("transfer", holder, receiver_id, currency.id, units, note.text),
            lambda keep: client.transfer(session, currency.id, [transfer_part], source=holder, keep=keep),
            note=note,
        )
    await parsers.name_programmes(session, (holder, receiver_id))
    json_output = {"from": holder.hex(), "to": receiver_id.hex(), **output.in_currency(units, currency)}
    return Answer(
        {**json_output, "is_again": submission.is_again, **committed(submission.committed)},
        f"{currency.written(units)} paid to {receiver_id.hex()}",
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
    awaited_fact = None if fact is None else Awaited(fact[0], fact[2] or to, fact[1])
    rule: contract.Rule = decides if awaited_fact is None else "fact"
    hold_id = new_id()

    async def perform(keep: Keep) -> Committed:
        _, commit_result = await client.hold(
            session,
            currency.id,
            units,
            receiver,
            until,
            rule=rule,
            fact=awaited_fact,
            source=holder,
            identifier=hold_id,
            keep=keep,
        )
        return commit_result

    command_key = ("hold", holder, receiver, currency.id, units, rule, *(fact or ()), note.text)
    with formatted_amounts(currency):
        submission = await PaymentService(session, chosen, report).once(
            command_key, perform, saved_values=(hold_id.hex(),), note=note
        )
    (hold_hex,) = submission.beside
    await parsers.name_programmes(session, (holder, receiver))
    json_output = {
        "hold": hold_hex,
        "to": receiver.hex(),
        "until_ms": until,
        **output.in_currency(units, currency),
    }
    return Answer(
        {**json_output, "is_again": submission.is_again, **committed(submission.committed)},
        f"{currency.written(units)} held for {receiver.hex()} until {when(until)}. {output.next_step(rule)}: "
        f"`consilium accounts take {hold_hex}`.",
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
    expiry_ms = until + -until % DAY_MS  # an exact expiry time would link vouchers that were issued together
    new_vouchers = [voucher.new() for _ in amounts]

    async def perform(keep: Keep) -> Committed:
        _, commit_result = await client.give(
            session, currency.id, amounts, expiry_ms, source=holder, vouchers=new_vouchers, keep=keep
        )
        return commit_result

    command_key, codes = (
        ("give", holder, currency.id, amounts, note.text),
        [new_voucher.code for new_voucher in new_vouchers],
    )
    with formatted_amounts(currency):
        payment_service = PaymentService(session, chosen, report)
        submission = await payment_service.once(
            command_key, perform, saved_values=codes, note=note, however_late=True
        )
    vouchers_per_person = len(amounts) // count
    issued_vouchers = [
        output.IssuedVoucher(voucher.read(code), units, index // vouchers_per_person + 1)
        for index, (code, units) in enumerate(zip(submission.beside, amounts, strict=True))
    ]
    if print_to is not None:
        output.print_vouchers(print_to, issued_vouchers, currency, expiry_ms, session.genesis.network)
    answer = output.vouchers(issued_vouchers, currency, expiry_ms)
    return Answer(
        {**answer.value, "is_again": submission.is_again, **committed(submission.committed)}, answer.shown
    )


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
            parser=parsers.hold_or_voucher,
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
    hold_id = held.hold if isinstance(held, Voucher) else held

    async def perform(keep: Keep) -> Committed:
        open_hold = await parsers.active_hold(session, hold_id)
        units = None if amount is None else parsers.parse_amount([amount]).of(open_hold.currency)
        with formatted_amounts(open_hold.currency):
            return await client.take(session, held, units, keep=keep)

    submission = await PaymentService(session, chosen, report).once(
        ("take", hold_id, amount, note.text), perform, note=note
    )
    (movement,) = [
        candidate_move
        async for candidate_move in queries.payouts(session, hold_id)
        if candidate_move.transaction == submission.committed.id
    ]
    json_output = {
        "hold": hold_id.hex(),
        "to": movement.to.hex(),
        **output.in_currency(movement.units, movement.currency),
    }
    return Answer(
        {**json_output, "is_again": submission.is_again, **committed(submission.committed)},
        f"{movement.currency.written(movement.units)} went to {movement.to.hex()}",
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
        open_holds = [
            open_hold
            for open_hold in await _holds(session, session.identity)
            if time_ms >= open_hold.held.until_ms
        ]
    else:
        hold_ids = dict.fromkeys(
            hexadecimal(id_text, ID_BYTES, parsers.HOLD_ID_LABEL) for id_text in held or ()
        )
        open_holds = [await parsers.active_hold(session, hold_id) for hold_id in hold_ids]
    for start in range(0, len(open_holds), client.RELEASED_MAX):
        await client.release(
            session, *(open_hold.id for open_hold in open_holds[start : start + client.RELEASED_MAX])
        )
    json_output = [
        {
            "hold": open_hold.id.hex(),
            "to": open_hold.held.source.hex(),
            **output.in_currency(open_hold.held.amount, open_hold.currency),
        }
        for open_hold in open_holds
    ]
    return Answer(
        json_output,
        f"{output.total(open_holds)} went back"
        if open_holds
        else "No hold has expired, so nothing was refunded",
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
    programmes = await client.programmes(session, owner)
    balances = [
        account_balance
        for holder_id in (owner, *(programme.id for programme in programmes))
        for account_balance in await client.balance(session, holder_id)
    ]
    await parsers.name_programmes(session, (account_balance.holder for account_balance in balances))
    return output.balances(
        balances, {programme.id: programme.thing.until_ms for programme in programmes}, await session.tip_ms()
    )


@app.command("holds", epilog=example("consilium accounts holds --node demo/node-0"))
@unsigned
async def holds(session: Session, chosen: Node, who: Who = None) -> Answer:
    """List the holds from or for an institution and its programmes, with their conditions and expiry times."""
    owner = await _account_owner(session, chosen, who)
    open_holds = await _holds(session, owner)
    await parsers.name_programmes(
        session,
        (party for open_hold in open_holds for party in (open_hold.held.source, open_hold.held.to) if party),
    )
    return output.holds(open_holds, await session.tip_ms())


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
    account_currency = await client.currency(session, currency, issuer=issuer, holder=holder)
    account_statement = await client.statement(
        session, account_currency, holder, since_ms=since, until_ms=until
    )
    notes = await PaymentService(session, chosen, report).notes(
        [entry.transaction for entry in account_statement.entries]
    )
    await parsers.name_programmes(
        session, (holder, *(entry.other for entry in account_statement.entries if entry.other))
    )
    if out is not None:
        name_of = naming.current().called
        write_new(
            out,
            to_csv(account_statement, name_of, lambda transaction_id: notes.get(transaction_id, "")),
            SECRET_MODE,
        )
    answer = output.statement(account_statement, notes)
    if account_statement.faults:
        report.stands(answer.value, lambda console: console.print(answer.shown))
        raise INCOMPLETE("; ".join(account_statement.faults))
    if out is not None:
        return Answer({"file": str(out), **answer.value}, f"{out}: {len(account_statement.entries)} entries")
    return answer


async def _account_owner(session: Session, node: Node, institution_id: bytes | None) -> bytes:
    """Return the given institution, or else the one that runs the node.

    Raises Refused `cli.bad_value` if there is no default, and `identity.unknown`.
    """
    owner = institution_id or node.institution().identity
    await require_known(session.rpc, owner)
    return owner


async def _holds(session: Session, owner: bytes) -> list[OpenHold]:
    """Return the holds of an institution and all its programmes, without duplicates."""
    programmes = await client.programmes(session, owner)
    holds_by_id = {
        open_hold.id: open_hold
        for holder in (owner, *(programme.id for programme in programmes))
        for open_hold in await client.holds(session, holder)
    }
    return list(holds_by_id.values())
