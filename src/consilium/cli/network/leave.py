"""`consilium network leave`: hand over an institution's custody and managed patients, and propose its removal."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example, plural
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.signing import institution, signed
from consilium.cli.context.nodes import config_of
from consilium.cli.identity.renewal import OperatorPassphrase, hand_over_patients
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.operations.records.custody import announce_leaving
from consilium.client.rpc.dependencies import Dependencies, dependencies
from consilium.client.session import Session
from consilium.contracts.network import ballot
from consilium.contracts.people import identity, representation
from consilium.contracts.records import departures
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import handover
from consilium.runtime.retry import Retry

POLL_S: Final = 1.0
POLL_S_MAX: Final = 30.0
SCAN_S_MAX: Final = 30.0


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium network`."""
    app.command("leave", epilog=example("consilium network leave --node ./node --to 9f3e… --out handover"))(
        leave
    )


@signed(by=institution)
async def leave(
    session: Session,
    chosen: Node,
    report: Report,
    successor: Annotated[
        bytes, option("--to ID", "The member that takes over the managed patients.", parser=identity_id)
    ],
    out: Annotated[Path, variant(options.OutFile, "The handover file for the successor.", parser=None)],
    no_wait: Annotated[bool, option("--no-wait", "Start the handover, and report what is left.")] = False,
    timeout_s: Annotated[int, option("--timeout SECONDS", "How long to wait.", min=0)] = 86_400,
    passphrase_file: OperatorPassphrase = None,
) -> Answer:
    """Leave the network without making any record unreadable. If it is interrupted, run it again.

    It announces the departure, so that the other members take over the institution's key shares and envelopes. It
    writes the managed patients' wallets to a file for the successor, and proposes the vote that the successor needs.
    Once nothing depends on the institution, it proposes the removal of its validator. Keep the node running until then.
    """
    announced = await session.state(departures.DEPARTURES, session.identity)
    is_leaving = announced is not None and announced.is_leaving
    if unrecorded := await asyncio.to_thread(_unrecorded, chosen):
        if not is_leaving:
            raise Refused("custody.still_needed", unrecorded)
        # The successor may already have the patients' wallets, so waiting could last for good.
        report.note(f"warning: {unrecorded}")
    written = await _write_handover(session, chosen, successor, out, passphrase_file)
    if not is_leaving:
        await announce_leaving(session)
    managed, noted = await asyncio.to_thread(_managed_accounts, session, chosen), ""
    attempts = Retry(first_s=POLL_S, max_s=POLL_S_MAX, within_s=timeout_s).schedule()
    while True:
        managed = [one for one in managed if await _manager_of(session, one) == session.identity]
        found = await dependencies(session.rpc, session.identity, SCAN_S_MAX)
        counts = None if found is None else msgspec.structs.asdict(found)
        value = {**written, "managed_patients": len(managed), "dependencies": counts, "removal": None}
        left = "; ".join(_outstanding(session, value, found))
        if not left:
            return await _propose_removal(session, value)
        if no_wait:
            return Answer({**value, "complete": False}, f"The handover has started: {left}.")
        report.stands({**value, "complete": False})
        if left != noted:
            report.note(f"waiting: {(noted := left)}")
        if not await attempts.pause():
            raise Refused("custody.still_needed", left)


def _unrecorded(chosen: Node) -> str:
    """Describe the accepted content that exists only in the institution's database, or return an empty string."""
    from consilium.database.layout import was_created
    from consilium.ingest.backlog import Backlog, backlog_of

    config = config_of(chosen)
    backlog, steps = backlog_of(config) if was_created(config) else Backlog(), []
    if backlog.pending:
        steps.append(
            f"run the gateway or the connector until it has recorded {plural(backlog.pending, 'pending write')}"
        )
    if backlog.review.open:
        steps.append(f"decide {plural(backlog.review.open, 'open review item')} (`consilium review list`)")
    return (
        f"no other member has the accepted content that is not in a chart yet: {', and '.join(steps)}"
        if steps
        else ""
    )


async def _write_handover(
    session: Session, chosen: Node, successor: bytes, out: Path, passphrase_file: Path | None
) -> dict[str, Any]:
    """Write the file afresh, so that it includes patients who were enrolled after an earlier run."""
    await asyncio.to_thread(_require_replaceable, out)
    fresh = out.with_name(f".{out.name}.new")
    fresh.unlink(missing_ok=True)
    value = await hand_over_patients(session, chosen, successor, fresh, passphrase_file)
    fresh.replace(out)
    return {**value, "file": str(out)}


def _require_replaceable(out: Path) -> None:
    try:
        with out.open("rb") as file:
            start = file.read(len(handover.MAGIC))
    except FileNotFoundError:
        return
    except OSError as error:
        raise Refused("cli.unwritable", f"{out}: {error.strerror}") from None
    if start != handover.MAGIC:
        raise Refused("cli.unwritable", f"{out} exists, and is not a handover file")


def _managed_accounts(session: Session, chosen: Node) -> list[bytes]:
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    with open_database(config_of(chosen), session.wallet) as database:
        return list(ManagedWallets(database).accounts_in_pages())


async def _manager_of(session: Session, patient: bytes) -> bytes | None:
    """Return the institution that manages an account, or None if there is none or the account is not enrolled."""
    if await session.state(identity.IDENTITIES, patient) is None:
        return None
    return (
        await CertifiedState(session.rpc).judge(lambda state: representation.account_of(state, patient))
    ).manager


def _outstanding(session: Session, value: dict[str, Any], found: Dependencies | None) -> list[str]:
    """Describe what still depends on the institution, and who must act."""
    left = []
    if found is None:
        left.append("the node is scanning its compartments")
    elif found.epochs:
        left.append(f"the key shares of {plural(found.patients, 'patient')} have yet to move")
    elif found.envelopes:
        left.append(f"the new custodians have yet to fetch {plural(found.envelopes, 'envelope')}")
    if value["managed_patients"]:
        vote = (
            ""
            if value["proposal"] is None
            else f"the members must approve proposal {value['proposal']}, and then "
        )
        left.append(
            f"to take over {plural(value['managed_patients'], 'managed patient')}, {vote}the successor must run "
            f"`consilium keys renew-patients --of {session.identity.hex()} --handover FILE` with {value['file']}"
        )
    return left


async def _propose_removal(session: Session, value: dict[str, Any]) -> Answer:
    """Propose the removal of this node's validator, unless that is already proposed or done."""
    status, value = await session.rpc.status(), {**value, "complete": True}
    if status["institution"] is None:
        return Answer(
            value, "Nothing depends on this institution, and this node is not a validator. You can stop it."
        )
    change = ballot.RemoveValidator(bytes.fromhex(status["node_id"]))
    lines, time_ms = await governance.proposals(session.rpc), await session.tip_ms()
    known = [one.proposal for one in lines if one.value.change == change and one.standing(time_ms) == "open"]
    proposal = (known[0] if known else (await governance.propose(session, change))[0]).hex()
    return Answer(
        {**value, "removal": proposal},
        f"Nothing depends on this institution. Stop the node once the members have run `consilium governance vote "
        f"{proposal}`.",
    )
