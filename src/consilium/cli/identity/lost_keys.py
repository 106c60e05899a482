"""The `consilium keys` commands with which a patient removes a lost device, and reviews what lost keys granted."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import identity_id, when
from consilium.appkit.cli.naming import Whole
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import committed, person, signed
from consilium.cli.context.new_wallet import move_to_new_wallet
from consilium.client.operations.consent import lost_keys
from consilium.client.session import Session
from consilium.ledger.errors import Refused

GrantId = Annotated[bytes, argument("ID", "An id from `consilium keys suspended`.", parser=identity_id)]
KindOption = Annotated[
    str | None,
    option("--kind KIND", "The kind of grant, if one person is both a representative and the executor."),
]


@reported
def remove_device(
    report: Report,
    node: options.Node,
    wallet_file: options.Wallet,
    out: Annotated[Path, variant(options.OutFile, "The patient's new wallet.", parser=None)],
    new_passphrase_file: Annotated[
        Path | None, option("--new-passphrase-file FILE", "A file with the new wallet's passphrase.")
    ] = None,
    custodian: options.Custodian = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Lock a lost device out of a patient's account, by replacing all keys with those of a new wallet.

    Every other device needs a copy of the new wallet. Permits, share links and representatives are suspended until you
    confirm them: see `consilium keys suspended`.
    """
    json_output = move_to_new_wallet(
        lost_keys.remove_device,
        report,
        node=node,
        wallet_file=wallet_file,
        out=out,
        new_passphrase_file=new_passphrase_file,
        custodian=custodian,
        speaks_for=speaks_for,
        passphrase_file=passphrase_file,
    )
    message = (
        f"the old keys no longer work: use {out} with --as {json_output['patient']}, "
        "and review your sharing with `consilium keys suspended`"
    )
    return Answer(json_output, message)


@signed(by=person)
async def suspended(session: Session) -> Answer:
    """List the permits, share links and representatives that wait for your confirmation after a loss of keys."""
    grants = await lost_keys.suspended(session)
    rows = [
        (
            Whole(grant.id.hex()),
            grant.kind,
            "everyone" if grant.grantee is None else grant.grantee.hex(),
            grant.patient.hex(),
            "" if grant.granted_ms is None else when(grant.granted_ms),
        )
        for grant in grants
    ]
    columns = ("id", "kind", "grantee", "patient", "granted")
    return Answer(list(map(_grant_json, grants)), table(f"suspended grants: {len(grants)}", columns, rows))


@signed(by=person)
async def confirm(session: Session, grant_id: GrantId, kind: KindOption = None) -> Answer:
    """Let a suspended permit, share link or representative take effect again."""
    return await _review(session, grant_id, kind, is_confirmed=True)


@signed(by=person)
async def discard(session: Session, grant_id: GrantId, kind: KindOption = None) -> Answer:
    """End a suspended permit, share link or appointment permanently."""
    return await _review(session, grant_id, kind, is_confirmed=False)


async def _review(session: Session, grant_id: bytes, kind: str | None, *, is_confirmed: bool) -> Answer:
    grants = [
        grant
        for grant in await lost_keys.suspended(session)
        if grant.id == grant_id and kind in (None, grant.kind)
    ]
    if not grants:
        raise Refused("cli.bad_value", f"no suspended grant has the id {grant_id.hex()}")
    if len(grants) > 1:
        kinds = " or ".join(grant.kind for grant in grants)
        raise Refused("cli.bad_value", f"this id has several suspended grants: choose {kinds} with --kind")
    (grant,) = grants
    transaction = await lost_keys.review(session, grant, is_confirmed=is_confirmed)
    message = f"the {grant.kind} {grant.id.hex()} is {'confirmed' if is_confirmed else 'discarded'}"
    return Answer({**_grant_json(grant), **committed(transaction)}, message)


def _grant_json(grant: lost_keys.SuspendedGrant) -> dict[str, Any]:
    return {
        "id": grant.id.hex(),
        "kind": grant.kind,
        "patient": grant.patient.hex(),
        "grantee": None if grant.grantee is None else grant.grantee.hex(),
        "granted_ms": grant.granted_ms,
        "not_after_ms": grant.not_after_ms,
    }


def add_to(app: typer.Typer) -> None:
    """Add these commands to `consilium keys`."""
    signer = "--node demo/node-0 --wallet new.wallet --as 5b0c…"
    removal = "--node demo/node-0 --wallet ada.wallet --out new.wallet --custodian demo"
    app.command("remove-device", epilog=example(f"consilium keys remove-device {removal}"))(remove_device)
    app.command("suspended", epilog=example(f"consilium keys suspended {signer}"))(suspended)
    app.command("confirm", epilog=example(f"consilium keys confirm 9f3e… {signer}"))(confirm)
    app.command("discard", epilog=example(f"consilium keys discard 9f3e… {signer}"))(discard)
