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
from consilium.appkit.cli.parameters import duration_option, option, variant
from consilium.appkit.cli.signing import signed
from consilium.cli.context.nodes import config_of
from consilium.cli.context.voting_wallet import voting_institution
from consilium.cli.identity.renewal import OperatorPassphrase, hand_over_patients
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.operations.records.custody import announce_leaving
from consilium.client.rpc.dependencies import Dependencies, dependencies
from consilium.client.session import Session
from consilium.contracts.kernel.key_uses import VOTING
from consilium.contracts.network import ballot
from consilium.contracts.people import departures, identity, representation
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


@signed(by=voting_institution)
async def leave(
    session: Session,
    chosen: Node,
    report: Report,
    successor: Annotated[
        bytes, option("--to ID", "The member that takes over the managed patients.", parser=identity_id)
    ],
    out: Annotated[Path, variant(options.OutFile, "The handover file for the successor.", parser=None)],
    no_wait: Annotated[bool, option("--no-wait", "Start the handover, and report what is left.")] = False,
    timeout_s: Annotated[int, duration_option("--timeout", "How long to wait.", "seconds", min=0)] = 86_400,
    passphrase_file: OperatorPassphrase = None,
) -> Answer:
    """Leave the network without making any record unreadable. If it is interrupted, run it again.

    It announces the departure, so that the other members take over the institution's key shares and envelopes. It
    writes the managed patients' wallets to a file for the successor, and proposes the vote that the successor needs.
    Once nothing depends on the institution, it proposes the removal of its validator. Keep the node running until then.
    """
    departure = await session.state(departures.DEPARTURES, session.identity)
    is_leaving = departure is not None and departure.is_leaving
    if not is_leaving:
        session.wallet.key_for(VOTING)  # Without this key, refuse before the patients' wallets are exported.
    if unrecorded_text := await asyncio.to_thread(_describe_unrecorded, chosen):
        if not is_leaving:
            raise Refused("custody.still_needed", unrecorded_text)
        # The successor may already have the patients' wallets, so waiting could last forever.
        report.note(f"warning: {unrecorded_text}")
    handover_result = await _write_handover(session, chosen, successor, out, passphrase_file)
    if not is_leaving:
        await announce_leaving(session)
    managed_accounts, last_reported = await asyncio.to_thread(_managed_accounts, session, chosen), ""
    attempts = Retry(first_s=POLL_S, max_s=POLL_S_MAX, within_s=timeout_s).schedule()
    while True:
        managed_accounts = [
            account for account in managed_accounts if await _manager_of(session, account) == session.identity
        ]
        remaining_dependencies = await dependencies(session.rpc, session.identity, SCAN_S_MAX)
        counts = None if remaining_dependencies is None else msgspec.structs.asdict(remaining_dependencies)
        json_output = {
            **handover_result,
            "managed_patients": len(managed_accounts),
            "dependencies": counts,
            "removal": None,
        }
        outstanding_text = "; ".join(_outstanding(session, json_output, remaining_dependencies))
        if not outstanding_text:
            return await _propose_removal(session, json_output)
        if no_wait:
            return Answer(
                {**json_output, "complete": False}, f"The handover has started: {outstanding_text}."
            )
        report.stands({**json_output, "complete": False})
        if outstanding_text != last_reported:
            report.note(f"waiting: {(last_reported := outstanding_text)}")
        if not await attempts.pause():
            raise Refused("custody.still_needed", outstanding_text)


def _describe_unrecorded(node: Node) -> str:
    """Describe the data that the institution has accepted but not yet recorded on the ledger, or return an empty
    string.
    """
    from consilium.database.layout import was_created
    from consilium.ingest.backlog import Backlog, backlog_of

    config = config_of(node)
    backlog, steps = backlog_of(config) if was_created(config) else Backlog(), []
    if backlog.pending:
        steps.append(
            f"run the gateway or the connector until it has recorded {plural(backlog.pending, 'pending write')}"
        )
    if backlog.review.open:
        steps.append(f"decide {plural(backlog.review.open, 'open review item')} (`consilium review list`)")
    return (
        f"some accepted data is not in a chart yet, and no other member has it: {', and '.join(steps)}"
        if steps
        else ""
    )


async def _write_handover(
    session: Session, node: Node, successor: bytes, handover_path: Path, passphrase_file: Path | None
) -> dict[str, Any]:
    """Rewrite the handover file, so that it includes patients who were enrolled after an earlier run."""
    await asyncio.to_thread(_require_replaceable, handover_path)
    temporary_path = handover_path.with_name(f".{handover_path.name}.new")
    temporary_path.unlink(missing_ok=True)
    handover_result = await hand_over_patients(session, node, successor, temporary_path, passphrase_file)
    temporary_path.replace(handover_path)
    return {**handover_result, "file": str(handover_path)}


def _require_replaceable(handover_path: Path) -> None:
    try:
        with handover_path.open("rb") as file:
            magic = file.read(len(handover.MAGIC))
    except FileNotFoundError:
        return
    except OSError as error:
        raise Refused("cli.unwritable", f"{handover_path}: {error.strerror}") from None
    if magic not in (handover.MAGIC, handover.HYBRID_MAGIC):
        raise Refused("cli.unwritable", f"{handover_path} exists, and is not a handover file")


def _managed_accounts(session: Session, node: Node) -> list[bytes]:
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    with open_database(config_of(node), session.wallet) as database:
        return list(ManagedWallets(database).accounts_in_pages())


async def _manager_of(session: Session, patient: bytes) -> bytes | None:
    """Return the institution that manages an account, or None if there is none or the account is not enrolled."""
    if await session.state(identity.IDENTITIES, patient) is None:
        return None
    return (
        await CertifiedState(session.rpc).judge(lambda state: representation.account_of(state, patient))
    ).manager


def _outstanding(
    session: Session, json_output: dict[str, Any], remaining_dependencies: Dependencies | None
) -> list[str]:
    """Describe the key shares, records and patients that still depend on the departing institution, and who
    must act.
    """
    outstanding_steps = []
    if remaining_dependencies is None:
        outstanding_steps.append("the node is scanning its compartments")
    elif remaining_dependencies.epochs:
        outstanding_steps.append(
            f"the key shares of {plural(remaining_dependencies.patients, 'patient')} have yet to move"
        )
    elif remaining_dependencies.envelopes:
        outstanding_steps.append(
            f"the new custodians have yet to fetch {plural(remaining_dependencies.envelopes, 'envelope')}"
        )
    if json_output["managed_patients"]:
        vote_step = (
            ""
            if json_output["proposal"] is None
            else f"the members must approve proposal {json_output['proposal']}, and then "
        )
        outstanding_steps.append(
            f"to take over {plural(json_output['managed_patients'], 'managed patient')}, "
            f"{vote_step}the successor must run "
            f"`consilium keys renew-patients --of {session.identity.hex()} --handover FILE` with {json_output['file']}"
        )
    return outstanding_steps


async def _propose_removal(session: Session, json_output: dict[str, Any]) -> Answer:
    """Propose the removal of this node's validator, unless that is already proposed or done."""
    status, json_output = await session.rpc.status(), {**json_output, "complete": True}
    if status["institution"] is None:
        return Answer(
            json_output,
            "Nothing depends on this institution, and this node is not a validator. You can stop it.",
        )
    change = ballot.RemoveValidator(bytes.fromhex(status["node_id"]))
    proposals, time_ms = await governance.proposals(session.rpc), await session.tip_ms()
    open_proposals = [
        proposal_line.proposal
        for proposal_line in proposals
        if proposal_line.value.change == change and proposal_line.standing(time_ms) == "open"
    ]
    proposal_hex = (
        open_proposals[0] if open_proposals else (await governance.propose(session, change))[0]
    ).hex()
    return Answer(
        {**json_output, "removal": proposal_hex},
        f"Nothing depends on this institution. Stop the node once the members have run `consilium governance vote "
        f"{proposal_hex}`.",
    )
