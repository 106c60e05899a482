"""The `consilium keys` commands that follow a theft or a departure."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import identity_id, passphrase
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example, plural
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, institution, signed
from consilium.cli.context.nodes import config_of, node_config, wallet_passphrase
from consilium.client import wallet as wallets
from consilium.client.operations.identity import keys
from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.client.session import Session
from consilium.client.user_files import read_json, require_free, whole_file, write_json
from consilium.client.wallet import Wallet
from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.contracts.network import ballot
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.keys import handover, rotation

if TYPE_CHECKING:
    from consilium.database.managed_wallets import ManagedWallets, Passphrase
    from consilium.node.membership.keys.renewal import Outcome

FAILURES_SHOWN_MAX: Final = 3
RESULTS: Final = {
    "new_keys": "managed patients have new keys and epochs",
    "taken_over": "patients are now managed here, with new keys and epochs",
    "new_epochs": "other patients have new epochs",
    "managed_elsewhere": "wallets belong to accounts that were claimed or handed over (see --json)",
    "not_enrolled": "wallets are not enrolled yet: run this command again when they are",
    "failed": "patients could not be renewed",
}

OperatorPassphrase = Annotated[
    Path | None,
    variant(options.PassphraseFile, "The file with the passphrase of managed wallets that have one."),
]


def add_to(app: typer.Typer) -> None:
    """Add the commands to `consilium keys`."""
    for name, command, examples in (
        (
            "renew-patients",
            renew_patients,
            ["--node demo/node-0", "--node demo/node-1 --of 9f3e… --handover wallets"],
        ),
        ("hand-over", hand_over, ["--node demo/node-0 --to 9f3e… --out wallets"]),
        ("request-restoration", request_restoration, ["demo/node-0 --out st-anna.restoration"]),
        ("propose-restoration", propose_restoration, ["st-anna.restoration --node demo/node-1"]),
    ):
        app.command(name, epilog=example(*(f"consilium keys {name} {one}" for one in examples)))(command)


@signed(by=institution)
async def renew_patients(
    session: Session,
    chosen: Node,
    report: Report,
    leaver: Annotated[
        bytes | None,
        option(
            "--of ID", "A departing institution.", parser=identity_id, show_default="this one, after a theft"
        ),
    ] = None,
    file: Annotated[
        Path | None, option("--handover FILE", "With --of, the file from `keys hand-over`.")
    ] = None,
    passphrase_file: OperatorPassphrase = None,
) -> Answer:
    """Give new keys to all patients whose secrets a thief or a departing institution has.

    Managed patients get new wallet keys and epochs. Other patients get a new epoch for each compartment whose whole
    secret was exposed. That needs a vote, which this command proposes: run it again once the members have approved.
    If it is interrupted, run it again.
    """
    from consilium.node.membership.keys import renewal

    exposed = leaver or session.identity
    if file is not None and exposed == session.identity:
        raise Refused("cli.bad_value", "--handover needs --of with the institution that wrote the file")
    await rotation.require_supported(session)

    def received() -> Iterator[Wallet]:
        if file is not None:
            yield from handover.read_handover(
                file, session.wallet, chain_id=session.chain_id, institution=exposed
            )

    await asyncio.to_thread(lambda: sum(1 for _ in received()))  # A damaged file must change nothing.
    store = await asyncio.to_thread(_managed_wallets, session, chosen)
    with store.database, report.progress("patients") as progress:

        def show(outcome: Outcome) -> None:
            report.stands(_value(outcome))
            progress(outcome.counts.total(), 0)

        outcome = await renewal.renew_patients(
            session, store, _operator(passphrase_file), exposed=exposed, handover=received(), progress=show
        )
        show(outcome)
    lines = [f"{outcome.counts[name]} {text}" for name, text in RESULTS.items() if outcome.counts[name]]
    if outcome.failures:
        first = list(outcome.failures.items())[:FAILURES_SHOWN_MAX]
        raise Refused("keys.unfinished", "; ".join([*lines, *(f"{who.hex()}: {why}" for who, why in first)]))
    lines.append("the renewal is complete" if outcome.proposal is None else _vote_needed(outcome.proposal))
    files = await asyncio.to_thread(_wallet_files, config_of(chosen)) if exposed == session.identity else []
    if files:
        lines.append(
            f"but a copy of the folder can still use {plural(len(files), 'wallet file')}, such as {files[0]} (see "
            "--json): move each patient to a new wallet with `consilium representation takeover`"
        )
    return Answer({**_value(outcome), "wallet_files": files}, "\n".join(lines))


@signed(by=institution)
async def hand_over(
    session: Session,
    chosen: Node,
    successor: Annotated[bytes, option("--to ID", "The institution that takes over.", parser=identity_id)],
    out: Annotated[Path, variant(options.OutFile, "The handover file to write.", parser=None)],
    passphrase_file: OperatorPassphrase = None,
) -> Answer:
    """Encrypt the managed patients' wallets for a successor, and propose the vote that lets it take them over.

    Send the file to the successor, which runs `consilium keys renew-patients --of ID --handover FILE` after the vote.
    The successor can act for these patients as soon as it has the file.
    """
    value = await hand_over_patients(session, chosen, successor, out, passphrase_file)
    next_step = (
        "" if value["proposal"] is None else f"; the members must approve proposal {value['proposal']}"
    )
    return Answer(value, f"{out}: {value['wallets']} wallets for {successor.hex()}{next_step}")


async def hand_over_patients(
    session: Session, chosen: Node, successor: bytes, out: Path, passphrase_file: Path | None = None
) -> dict[str, Any]:
    """Write a new handover file and propose the vote if necessary. Return the JSON result of `keys hand-over`."""
    from consilium.node.membership.keys import renewal

    require_free(out)
    await rotation.require_supported(session)
    known = await session.identity_of(successor)
    if successor == session.identity or identity.MANAGER not in known.roles:
        raise Refused(
            "cli.bad_value",
            f"{successor.hex()}: the successor must be another institution that manages patients",
        )
    vote, ask = await renewal.renewal_vote(session, session.identity, successor), _operator(passphrase_file)

    def write() -> int:
        store = _managed_wallets(session, chosen)
        with store.database, whole_file(out) as file:
            opened = (stored.open(ask)[0] for stored in store.all())
            return handover.write_handover(
                file,
                opened,
                chain_id=session.chain_id,
                institution=session.identity,
                recipient=known.encryption_key,
            )

    count, proposal = await asyncio.to_thread(write), vote.hex() if isinstance(vote, bytes) else None
    return {"file": str(out), "wallets": count, "successor": successor.hex(), "proposal": proposal}


class Restoration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The file with an institution's request for new keys: `ballot.RestoreKeys` in hexadecimal."""

    institution: Hex16
    key: Hex32
    encryption_key: Hex32
    author_point: Hex32
    proof: Hex64


@reported
def request_restoration(
    folder: Annotated[Path, argument("DIR", "The node's folder.")],
    out: Annotated[Path, variant(options.OutFile, "The request file to write.", parser=None)],
) -> Answer:
    """Generate new keys for an institution whose signing key a thief has revoked, and write a request for a vote.

    Another member runs `consilium keys propose-restoration`. After the vote, run `consilium keys replace`.
    """
    config = node_config(folder)
    require_free(out)
    path, secret = wallet_path(config), wallet_passphrase(config)
    before = wallets.load(path, secret)
    wallet = wallets.save_change(before, rotation.with_next_keys(before), path, secret)
    change = keys.restoration(
        ceremony.read_genesis(config.genesis_path).chain_id, rotation.on_next_keys(wallet)
    )
    write_json(out, {name: value.hex() for name, value in msgspec.structs.asdict(change).items()})
    value = {"file": str(out), "institution": wallet.identity.hex(), "key": change.key.hex()}
    return Answer(value, f"{out}: tell the members by telephone that your new key is {change.key.hex()}")


def _restoration(
    file: Annotated[Path, argument("FILE", "The request from `keys request-restoration`.")],
) -> ballot.RestoreKeys:
    return ballot.RestoreKeys(*map(bytes, msgspec.structs.astuple(read_json(file, Restoration))))


@signed(by=institution)
async def propose_restoration(
    session: Session, change: Annotated[ballot.RestoreKeys, Made(_restoration)]
) -> Answer:
    """Propose to replace all keys of another institution. Anyone can write a request, so confirm the key first."""
    await rotation.require_supported(session)
    proposal, counted = await keys.propose(session, change)
    value = {"proposal": proposal.hex(), "key": change.key.hex(), "outcome": counted.outcome}
    return Answer(value, f"proposal {proposal.hex()} is {counted.outcome}: the new key is {change.key.hex()}")


def _managed_wallets(session: Session, chosen: Node) -> ManagedWallets:
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    return ManagedWallets(open_database(config_of(chosen), session.wallet))


def _wallet_files(config: Config) -> list[str]:
    """Return the other wallet files in a node's folder. A renewal covers only the wallets in the database."""
    return sorted(str(path) for path in config.folder.rglob("*.wallet") if path != wallet_path(config))


def _operator(file: Path | None) -> Passphrase:
    return cache(lambda: passphrase(file, "the managed wallets"))


def _value(outcome: Outcome) -> dict[str, Any]:
    return {
        "complete": outcome.proposal is None and not outcome.failures,
        "proposal": None if outcome.proposal is None else outcome.proposal.hex(),
        **{name: outcome.counts[name] for name in RESULTS},
        "accounts_managed_elsewhere": [one.hex() for one in outcome.managed_elsewhere],
        "failures": {who.hex(): why for who, why in outcome.failures.items()},
    }


def _vote_needed(proposal: bytes) -> str:
    return f"the members must run `consilium governance vote {proposal.hex()}`; then run this command again"
