"""The `consilium devices` commands that run device gateways, manage their keys and prove readings."""

from __future__ import annotations

import asyncio
import sys
from contextlib import AsyncExitStack
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Final

from consilium.appkit import (
    Answer,
    Node,
    Report,
    anybody,
    argument,
    committed,
    digits,
    duration,
    example,
    group,
    identity_id,
    institution,
    nobody,
    option,
    options,
    passphrase,
    periodically,
    say,
    signed,
    variant,
)
from consilium.applications.devices import client
from consilium.applications.devices.cli import output
from consilium.applications.devices.cli.context import BookOption, DeviceArgument, open_database
from consilium.applications.devices.database import assignments
from consilium.applications.devices.database.pruning import KEPT_MS_MIN
from consilium.applications.devices.workflows import file_import, listener, proofs
from consilium.applications.devices.workflows.hub import Gateway, TickResult, is_network_outage
from consilium.applications.devices.workflows.retention import command_retention_ms
from consilium.client import Session, Wallet, free_path, read_given, save, write_new
from consilium.formats import strict
from consilium.ledger.api import Refused

POLL_INTERVAL_S: Final = 1.0

app = group()


class DateOrder(StrEnum):
    """The order of day and month in a table."""

    DAY_FIRST = "day-first"
    MONTH_FIRST = "month-first"


@app.command(
    "gateway",
    epilog=example(
        "consilium devices gateway --listen 7070 --node demo/node-0",
        "consilium devices gateway export.json --node demo/node-0",
    ),
)
@signed(by=anybody)
async def gateway(
    session: Session,
    chosen: Node,
    report: Report,
    files: Annotated[
        list[Path] | None,
        argument(
            "[FILE]...",
            "Files of readings: JSON lines, FHIR R4, Open mHealth, a table, or an export from Apple Health, Dexcom, "
            "LibreView, Omron or Withings.",
            show_default="standard input",
        ),
    ] = None,
    listen: Annotated[
        int | None,
        option("--listen PORT", "Keep running and accept readings on this local port.", min=0, max=65_535),
    ] = None,
    device: Annotated[str, option("--device DEVICE", "The device that produced a table or an export.")] = "",
    keep: Annotated[
        int | None,
        option(
            "--keep TIME",
            "How long to retain readings: at least 35d, and longer than your devices retain them.",
            parser=duration,
            show_default="the institution's `readings_days`, or else 400d, or no limit if it uses the HTTP API",
        ),
    ] = None,
    *,
    dates: Annotated[
        DateOrder | None,
        option(
            "--dates ORDER",
            "How a table writes a date such as 2/3/2026: day-first or month-first.",
            show_default="inferred from the table's other dates",
        ),
    ] = None,
    book: BookOption = None,
) -> Answer:
    """Receive device readings, anchor them on the ledger every minute and add completed days to the charts.

    Each line received on the port is acknowledged once it is stored. A sender can safely retry, because duplicates
    count once. You can stop and restart the gateway at any time.
    """
    day_first = None if dates is None else dates is DateOrder.DAY_FIRST
    if keep is not None and keep < KEPT_MS_MIN:
        raise Refused("cli.bad_value", "--keep must be at least 35d")
    async with open_database(session, chosen, book) as opened_db, AsyncExitStack() as stack:
        retention = partial(command_retention_ms, opened_db.store, keep)
        device_gateway = Gateway(
            session, opened_db.store, opened_db.owner, _recorder(session, chosen), retention=retention
        )
        await device_gateway.begin()
        tally, line_errors = listener.Tally(), []
        zone = strict.institution_zone() or opened_db.zone
        for path in files or ():
            device_names = (device,) if device else ()
            file_errors = await file_import.import_file(
                device_gateway, path, zone, device_names, tally, day_first
            )
            line_errors += [{"file": str(path), **line_error} for line_error in file_errors]
            progress = output.gateway_summary(tally, line_errors, TickResult(0, 0, ()))
            report.stands(progress.value, partial(say, text=str(progress.shown)))
        if listen is not None:
            port = await stack.enter_async_context(listener.serving(device_gateway, listen, zone, tally))
            report.note(
                f"listening on {listener.HOST}:{port}; press Ctrl-C to stop. {output.NO_PAGING_NOTICE}"
            )
            await _run_every_minute(device_gateway, report, tally)
        if not files:
            async with asyncio.TaskGroup() as tasks:
                tick_task = tasks.create_task(_run_every_minute(device_gateway, report, tally))
                await listener.ingest_stream(device_gateway, sys.stdin.buffer, zone, tally)
                tick_task.cancel()
        tick_result = await device_gateway.tick(is_last=True)
    return output.gateway_summary(tally, line_errors, tick_result)


async def _has_pending_alert(device_gateway: Gateway) -> bool:
    """Return whether an alert is waiting to be raised.

    Returns False if the database is unavailable, because the next periodic run reports that error.
    """
    try:
        return await device_gateway.has_pending_alerts()
    except Refused as refusal:
        if not is_network_outage(refusal):
            raise
        return False


async def _run_every_minute(device_gateway: Gateway, report: Report, tally: listener.Tally) -> None:
    """Run the gateway's periodic work every minute, retrying while the network is unreachable."""
    minute, is_reported = 0, False

    async def tick_if_due() -> None:
        nonlocal minute, is_reported
        if device_gateway.minute == minute and not await _has_pending_alert(device_gateway):
            return
        minute = device_gateway.minute
        try:
            tick_result = await device_gateway.tick()
        except Refused as refusal:
            if not is_network_outage(refusal):
                raise
            if not is_reported:
                report.note(f"{refusal}: acknowledged readings are stored and will be anchored later")
            is_reported = True
        else:
            is_reported = False
            _report_minute(report, tick_result, tally)

    await periodically(POLL_INTERVAL_S, tick_if_due)


def _report_minute(report: Report, tick_result: TickResult, tally: listener.Tally) -> None:
    summary = output.minute(tick_result, tally)
    if summary:
        report.note(summary)


def _recorder(session: Session, node: Node) -> Session | None:
    """Return the session that writes the daily records to the charts.

    This is normally the signer's session. A device gateway's own key cannot write records, so in that case the function
    returns a session with the institution's wallet, or None if that wallet is unavailable.
    """
    if session.wallet.role != "application":
        return session
    try:
        wallet = node.institution()
    except Refused:
        return None
    return Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)


@app.command("anchor", epilog=example("consilium devices anchor --node demo/node-0"))
@signed(by=anybody)
async def anchor(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """Run the gateway's periodic work once: anchor readings, raise alerts and record completed days."""
    async with open_database(session, chosen, book) as opened_db:
        device_gateway = Gateway(session, opened_db.store, opened_db.owner, _recorder(session, chosen))
        await device_gateway.begin()
        return output.gateway_summary(listener.Tally(), [], await device_gateway.tick(is_last=True))


@app.command("enrol", epilog=example("consilium devices enrol ward-3.wallet --node demo/node-0"))
@signed(by=institution)
async def enrol(
    session: Session,
    out: Annotated[Path, argument("FILE", "The file for the gateway's new wallet.", parser=free_path)],
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Create a key for a remote gateway and authorise it to anchor readings for this institution.

    Run it with `consilium devices gateway --wallet FILE`. It uses its own local database.
    """
    wallet = Wallet.create(out.stem, "application")
    await asyncio.to_thread(save, wallet, out, passphrase(passphrase_file, str(out), confirm=True))
    gateway_id = await client.enrol(session, wallet)
    return Answer(
        {"gateway": gateway_id.hex(), "file": str(out)}, f"gateway {gateway_id.hex()}: its wallet is {out}"
    )


@app.command("revoke", epilog=example("consilium devices revoke 3a41… --node demo/node-0"))
@signed(by=institution)
async def revoke(
    session: Session,
    gateway: Annotated[
        bytes, argument("GATEWAY", "The gateway's id, as listed by `gateways`.", parser=identity_id)
    ],
) -> Answer:
    """Revoke a stolen or retired gateway. The readings that it already anchored remain valid."""
    transaction = await client.revoke(session, gateway)
    return Answer({"gateway": gateway.hex(), **committed(transaction)}, f"gateway {gateway.hex()} is revoked")


@app.command("gateways", epilog=example("consilium devices gateways --node demo/node-0"))
@signed(by=anybody)
async def gateways(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List this institution's gateways with their status, last anchor and number of missing minutes."""
    async with open_database(session, chosen, book) as opened_db:
        known_gateways = await client.gateways(session, opened_db.owner.who)
        return output.gateways(known_gateways, session.clock_ms, opened_db.zone)


# --- proofs ---------------------------------------------------------------------------------------------------------


@app.command(
    "prove", epilog=example("consilium devices prove 4711 41 --out reading.proof --node demo/node-0")
)
@signed(by=anybody)
async def prove(
    session: Session,
    chosen: Node,
    device: DeviceArgument,
    number: Annotated[int, argument("NUMBER", "The reading's sequence number.", min=0)],
    out: Annotated[Path, variant(options.OutFile, "The file for the proof.")],
    run: Annotated[
        int | None,
        option(
            "--run RUN",
            "The run of the device's counter. A reset starts a new run.",
            min=0,
            show_default="the newest",
        ),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Write a proof of when a reading arrived and that it is unchanged. It reveals no other reading."""
    async with open_database(session, chosen, book) as opened_db:
        entry_number = await opened_db.store.ask(
            partial(assignments.entry_of, device=device, run=run, number=number)
        )
        encoded_proof = await proofs.prove(session, opened_db.store, opened_db.owner, entry_number)
    write_new(out, encoded_proof)
    return Answer(
        {"file": str(out), "bytes": len(encoded_proof)},
        f"{out}: check it at any node with `consilium devices verify`",
    )


@app.command("verify", epilog=example("consilium devices verify reading.proof --node demo/node-1"))
@signed(by=nobody)
async def verify(
    session: Session,
    file: Annotated[Path, argument("FILE", "A proof written by `prove`.")],
    trusted: Annotated[
        bytes | None,
        option(
            "--trusted-header HASH",
            "Require the proof to use this block header, whose hash you obtained from a trusted source.",
            parser=digits(32, "a header's hash"),
            show_default="the network's genesis",
        ),
    ] = None,
) -> Answer:
    """Verify a proof and show the reading and its arrival time. Programs can call `proofs.verify` offline."""
    encoded_proof = read_given(file, proofs.PROOF_BYTES_MAX)
    return output.proved(proofs.verify(encoded_proof, session.genesis, trusted))
