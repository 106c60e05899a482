"""`consilium sessions`: session keys that an employer issues for a practitioner's shift."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated, NamedTuple

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, identity_id, passphrase, when
from consilium.appkit.cli.key_files import remove_if_rejected
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Made, anybody, committed, institution, signed
from consilium.client import wallet as wallets
from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists

app = group()

PractitionerOption = Annotated[bytes, option("--practitioner ID", "The practitioner.", parser=identity_id)]


class Shift(NamedTuple):
    """A new session wallet, with the path and passphrase to save it under."""

    wallet: Wallet
    file: Path
    passphrase: str


def _new_shift(
    out: Annotated[Path, variant(options.OutFile, "The shift's new wallet.", parser=None)],
    passphrase_file: options.PassphraseFile = None,
) -> Shift:
    if exists(out):
        raise Refused("wallet.exists", f"{out} exists")
    new_passphrase = passphrase(passphrase_file, f"the new wallet {out}", confirm=True)
    wallets.require_passphrase(new_passphrase, str(out))
    return Shift(Wallet.create("shift", "practitioner"), out, new_passphrase)


@app.command(
    "begin",
    epilog=example(
        "consilium sessions begin --node demo/node-1 --practitioner 9f3e… --until 8h --out shift.wallet"
    ),
)
@signed(by=institution)
async def begin(
    session: Session,
    report: Report,
    practitioner: PractitionerOption,
    until: options.Until,
    shift: Annotated[Shift, Made(_new_shift)],
) -> Answer:
    """Create a session key for a practitioner's shift of up to 12 hours, as the node's institution.

    To use it, pass `--wallet shift.wallet --as ID`. A session key cannot declare break-glass access or change keys.
    """
    with remove_if_rejected(report, {"file": str(shift.file)}) as written_paths:
        await asyncio.to_thread(wallets.save, shift.wallet, shift.file, shift.passphrase)
        written_paths.append(shift.file)
        commit_result = await sessions.begin(session, practitioner, shift.wallet, until)
    return Answer(
        {
            "practitioner": practitioner.hex(),
            "key": shift.wallet.signing.public.hex(),
            "file": str(shift.file),
            "not_after_ms": until,
            **committed(commit_result),
        },
        f"{shift.file} can sign for {practitioner.hex()} until {when(until)}",
    )


@app.command("end", epilog=example("consilium sessions end 3a… --node demo/node-1 --practitioner 9f3e…"))
@signed(by=anybody)
async def end(
    session: Session,
    key: Annotated[bytes, argument("KEY", "The shift's key.", parser=digits(KEY_BYTES, "a key"))],
    practitioner: PractitionerOption,
) -> Answer:
    """Revoke a session key early, as the employer or the practitioner."""
    commit_result = await sessions.end(session, practitioner, key)
    return Answer({"key": key.hex(), **committed(commit_result)}, f"key {key.hex()} is revoked")
