"""`consilium guest`: share records by link with a person who has no account."""

from __future__ import annotations

import asyncio
import re
import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Group
from rich.text import Text

from consilium.appkit.cli import completion, options, qr
from consilium.appkit.cli.commands import Command, group
from consilium.appkit.cli.inputs import identifier, time_from_now, wall_ms, when
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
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
_TOKEN_WITH_HYPHEN: Final = re.compile(r"-[A-Za-z0-9_-]{21}")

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
    label: Annotated[str, argument("LABEL", "Your own label for the recipient.")],
    until: Annotated[
        int, option("--for DURATION", "How long the link is valid, up to 90d.", parser=time_from_now)
    ] = "7d",  # type: ignore[assignment]
    classes: Annotated[
        list[str] | None,
        option(
            "--class NAME",
            f"A sensitivity category to share: {', '.join(NAMES.values())}, or all. Repeatable.",
            autocompletion=completion.classes,
            show_default="general",
        ),
    ] = None,
    passcode: Annotated[
        bool, option("--passcode/--no-passcode", "Require a six-digit passcode in addition to the link.")
    ] = True,
    name: Annotated[
        str | None,
        option("--name TEXT", "Your name as the recipient sees it.", show_default="the wallet's label"),
    ] = None,
    patient: Annotated[
        bytes | None, variant(options.Patient, "The patient, if a guardian signs.", show_default="the signer")
    ] = None,
    *,
    chosen: Node,
) -> Answer:
    """Create a link with which a person without an account can read your records.

    Send the link in a message, and give the passcode separately, such as by phone. Anyone who has both can read the
    records, and your access log shows it under the link's own identity.
    """
    category_codes = class_codes(classes or [NAMES[GENERAL]])
    invitation = await guests.invite(
        session,
        label,
        not_after_ms=until,
        classes=CLASSES if category_codes is None else category_codes,
        name=name,
        passcode=None if passcode else "",
        patient=patient,
    )
    link = f"{await _portal_url(chosen, report)}{share_link.PAGE}{invitation.token}"
    json_output = {
        "guest": invitation.guest.hex(),
        "label": label,
        "link": link,
        "passcode": invitation.passcode or None,
        "not_after_ms": until,
        **committed(invitation.done),
    }
    passcode_line = (
        f"passcode: {invitation.passcode[:3]} {invitation.passcode[3:]}   (send it separately)\n"
        if passcode
        else ""
    )
    return Answer(json_output, Group(qr.shown(link), Text(f"{link}\n{passcode_line}until {when(until)}")))


@app.command("list", epilog=example("consilium guest list --node demo/node-0 --wallet ada.wallet"))
@signed(by=person)
async def list_links(session: Session) -> Answer:
    """List your share links with their recipient, status and last use.

    With --json, each includes its token and passcode, so that you can send it again.
    """
    links = await guests.links(session)
    rows = [
        (
            link.guest.hex(),
            "" if link.own is None else link.own.label,
            when(link.made_ms),
            link.standing,
            when(link.not_after_ms),
            str(link.opened),
            "" if link.opened_ms is None else when(link.opened_ms),
        )
        for link in links
    ]
    columns = ("guest", "for", "made", "state", "until", "readings", "last")
    return Answer([_link_value(link) for link in links], table("Links", columns, rows))


@app.command(
    "dismiss", epilog=example("consilium guest dismiss 9f3e… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=person)
async def dismiss(session: Session, guest: GuestArgument) -> Answer:
    """Revoke a share link before it expires."""
    commit_result = await guests.dismiss(session, guest)
    return Answer(
        {"guest": guest.hex(), **committed(commit_result)}, f"guest {guest.hex()} no longer has access"
    )


class _OpenCommand(Command):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Turn a bare token that begins with a hyphen into a link, so that the parser does not read it as an option."""
        return super().parse_args(
            ctx, [share_link.PAGE + word if _TOKEN_WITH_HYPHEN.fullmatch(word) else word for word in args]
        )


@app.command(
    "open",
    cls=_OpenCommand,
    epilog=example("consilium guest open https://hospital.example/#/open/… --node demo/node-1 --out chart/"),
)
@reported
def open_link(
    report: Report,
    node: options.Node,
    out: options.OutFolder,
    link: Annotated[
        str | None,
        argument("LINK", "The link, or the part after `#/open/`.", show_default="read from standard input"),
    ] = None,
    custodian: options.Custodian = None,
    passcode_file: Annotated[
        Path | None,
        option(
            "--passcode-file FILE",
            "A file with the passcode.",
            show_default="the next line of standard input",
        ),
    ] = None,
) -> None:
    """Read the records that a patient shared with you by link. No wallet is needed.

    Nodes allow five wrong passcodes per link. The patient's access log shows what you read.
    """
    from consilium.cli.records.read import save_shared_records

    link = link or _read_line("Link")
    share_link.secret_in(link)
    node_target = target(node)
    passcode = (
        _read_line("Passcode (leave empty if none)")
        if passcode_file is None
        else _read_passcode(passcode_file)
    )
    opened_link = asyncio.run(_open_link(node_target, link, passcode))
    save_shared_records(report, node_target, custodian, opened_link, out)


async def _open_link(node_target: Target, link: str, passcode: str) -> Opened:
    async with node_target.connect() as (rpc, genesis):
        session = Session(rpc, genesis, Wallet.create("onlooker"), clock_ms=wall_ms)
        return await guests.open_link(session, link, passcode)


def _read_passcode(file: Path) -> str:
    return read_edited(file, LINE_CHARS_MAX).decode("utf-8", "replace").strip()


def _read_line(prompt: str) -> str:
    """Read a line from standard input, prompting on a terminal.

    Arguments are unsuitable because other users can see them.
    """
    if sys.stdin.isatty():
        return str(typer.prompt(prompt, default="", show_default=False, err=True))
    return sys.stdin.readline(LINE_CHARS_MAX).strip()


async def _portal_url(node: Node, report: Report) -> str:
    """Return the URL of the node's portal, or an empty string if it has none."""
    if not isinstance(node, Target):
        return ""
    if node.config is None:
        return f"{node.url.rstrip('/')}/"
    try:
        return await address(node.config)
    except Refused as refusal:
        report.note(f"{refusal.words}: put the address of another node's portal before the link")
        return ""


def _link_value(link: Link) -> dict[str, Any]:
    private_details = link.own
    return {
        "guest": link.guest.hex(),
        "label": None if private_details is None else private_details.label,
        "token": None if private_details is None else share_link.token_of(private_details.secret),
        "passcode": None if private_details is None else private_details.passcode or None,
        "made_ms": link.made_ms,
        "state": link.standing,
        "not_after_ms": link.not_after_ms,
        "readings": link.opened,
        "opened_ms": link.opened_ms,
    }
