"""`consilium guest`: sharing by a link, with somebody whom no member enrolled."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Group
from rich.text import Text

from consilium.appkit.cli import completion, options, qr
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, time_from_now, wall_ms, when
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import committed, person, signed
from consilium.cli.consent.commands import class_codes
from consilium.cli.context.nodes import Target, target
from consilium.client.documents import share_link
from consilium.client.operations.charts import guests
from consilium.client.operations.charts.guests import Link, Opened
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.portal_address import address
from consilium.contracts.kernel.classes import CLASSES, GENERAL, NAMES
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_edited

LINE_CHARS_MAX: Final = 1_024

app = group()

GuestArgument = Annotated[bytes, argument("GUEST", "The guest's id.", parser=identifier("a guest's id"))]


@app.command(
    "invite",
    epilog=example("consilium guest invite 'Dr Miller' --node demo/node-0 --wallet ada.wallet --for 7d"),
)
@signed(by=person)
async def invite(
    session: Session,
    report: Report,
    label: Annotated[str, argument("LABEL", "Whom the link is for, in your words.")],
    until: Annotated[int, option("--for DURATION", "For how long, up to 90d.", parser=time_from_now)] = "7d",  # type: ignore[assignment]
    classes: Annotated[
        list[str] | None,
        option(
            "--class NAME",
            f"Which records: {', '.join(NAMES.values())}, or all; may be given again.",
            autocompletion=completion.classes,
            show_default="general",
        ),
    ] = None,
    passcode: Annotated[
        bool, option("--passcode/--no-passcode", "Whether it takes six digits beside the link.")
    ] = True,
    name: Annotated[
        str | None,
        option("--name TEXT", "Who shares, as the guest reads it.", show_default="the wallet's label"),
    ] = None,
    *,
    chosen: Node,
) -> Answer:
    """Let somebody read your records who has a link, and no account.

    Send the link in a message, and tell the passcode by phone. Whoever has both reads in their own name, and you see it
    in the access log.
    """
    codes = class_codes(classes or [NAMES[GENERAL]])
    made = await guests.invite(
        session,
        label,
        not_after_ms=until,
        classes=CLASSES if codes is None else codes,
        name=name,
        passcode=None if passcode else "",
    )
    link = f"{await _portal(chosen, report)}{share_link.PAGE}{made.token}"
    value = {
        "guest": made.guest.hex(),
        "label": label,
        "link": link,
        "passcode": made.passcode or None,
        "not_after_ms": until,
        **committed(made.done),
    }
    told = (
        f"passcode: {made.passcode[:3]} {made.passcode[3:]}   (not in the same message)\n" if passcode else ""
    )
    return Answer(value, Group(qr.shown(link), Text(f"{link}\n{told}until {when(until)}")))


@app.command("list", epilog=example("consilium guest list --node demo/node-0 --wallet ada.wallet"))
@signed(by=person)
async def list_links(session: Session) -> Answer:
    """List your links: whom each is for, whether it is open, and when it was read by last.

    With --json each has its token and passcode too, to be sent again.
    """
    found = await guests.links(session)
    rows = [
        (
            one.guest.hex(),
            "" if one.own is None else one.own.label,
            when(one.made_ms),
            one.standing,
            when(one.not_after_ms),
            str(one.opened),
            "" if one.opened_ms is None else when(one.opened_ms),
        )
        for one in found
    ]
    columns = ("guest", "for", "made", "state", "until", "readings", "last")
    return Answer([_link_value(one) for one in found], table("Links", columns, rows))


@app.command(
    "dismiss", epilog=example("consilium guest dismiss 9f3e… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=person)
async def dismiss(session: Session, guest: GuestArgument) -> Answer:
    """End a link before its time: from then on it opens nothing."""
    done = await guests.dismiss(session, guest)
    return Answer({"guest": guest.hex(), **committed(done)}, f"guest {guest.hex()} reads no more")


@app.command(
    "open",
    epilog=example("consilium guest open https://hospital.example/#/open/… --node demo/node-1 --out chart/"),
)
@reported
def open_link(
    report: Report,
    node: options.Node,
    out: options.OutFolder,
    link: Annotated[
        str | None,
        argument(
            "LINK", "The link, or what stands behind `#/open/`.", show_default="read from standard input"
        ),
    ] = None,
    custodian: options.Custodian = None,
    passcode_file: Annotated[
        Path | None,
        option(
            "--passcode-file FILE",
            "Where the passcode stands.",
            show_default="the next line of standard input",
        ),
    ] = None,
) -> None:
    """Read what a patient shared with you by a link. It takes no wallet.

    Nodes take five wrong passcodes for a link. The patient sees in the access log what you read.
    """
    from consilium.cli.records.read import keep_shared

    link = link or _typed("Link")
    share_link.secret_in(link)
    chosen = target(node)
    passcode = _typed("Passcode, or nothing") if passcode_file is None else _read(passcode_file)
    opened = asyncio.run(_opened(chosen, link, passcode))
    keep_shared(report, chosen, custodian, opened, out)


async def _opened(chosen: Target, link: str, passcode: str) -> Opened:
    async with chosen.connect() as (rpc, genesis):
        session = Session(rpc, genesis, Wallet.create("onlooker"), clock_ms=wall_ms)
        return await guests.open_link(session, link, passcode)


def _read(file: Path) -> str:
    return read_edited(file, LINE_CHARS_MAX).decode("utf-8", "replace").strip()


def _typed(what: str) -> str:
    """A line of standard input, where somebody at a terminal is asked. Others of this machine can read arguments."""
    if sys.stdin.isatty():
        return str(typer.prompt(what, default="", show_default=False, err=True))
    return sys.stdin.readline(LINE_CHARS_MAX).strip()


async def _portal(chosen: Node, report: Report) -> str:
    """The address of the node's portal; nothing where it has none, and others have to be named."""
    if not isinstance(chosen, Target):
        return ""
    if chosen.config is None:
        return f"{chosen.url.rstrip('/')}/"
    try:
        return await address(chosen.config)
    except Refused as refusal:
        report.note(f"{refusal.words}: put the address of another node's portal before the link")
        return ""


def _link_value(one: Link) -> dict[str, Any]:
    own = one.own
    return {
        "guest": one.guest.hex(),
        "label": None if own is None else own.label,
        "token": None if own is None else share_link.token_of(own.secret),
        "passcode": None if own is None else own.passcode or None,
        "made_ms": one.made_ms,
        "state": one.standing,
        "not_after_ms": one.not_after_ms,
        "readings": one.opened,
        "opened_ms": one.opened_ms,
    }
