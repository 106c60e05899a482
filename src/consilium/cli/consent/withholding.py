"""`consilium withholding`: keep records or a whole stay from other institutions, and share them again."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, open_wallet
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made, person, signed
from consilium.cli.consent.conditions import report_undelivered
from consilium.client.linking.accounts import as_patient
from consilium.client.operations.charts import charts, patient_data
from consilium.client.operations.withholding import withholding
from consilium.client.operations.withholding.withholding import Plan
from consilium.client.session import Session
from consilium.client.wallet import Wallet

app = group()

Records = Annotated[
    list[bytes] | None,
    option("--record ID", "A record, with all its parts. Repeatable.", parser=identifier("record")),
]
StayOption = Annotated[
    bytes | None,
    option("--stay ID", "The record of a stay's Encounter, for the whole stay.", parser=identifier("record")),
]
Preview = Annotated[bool, option("--dry-run", "Show what would change, and change nothing.")]


def _open_wallets(
    files: Annotated[
        list[Path] | None,
        option("--linked-wallet FILE", "The wallet of another of her accounts. Repeatable."),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> list[Wallet]:
    return [open_wallet(file, passphrase_file) for file in files or ()]


OtherWallets = Annotated[Sequence[Wallet], Made(_open_wallets)]


@app.command(
    "add", epilog=example("consilium withholding add --stay 77a1… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=person)
async def add(
    session: Session,
    report: Report,
    records: Records = None,
    stay: StayOption = None,
    everything: Annotated[
        bool, option("--with-medicines", "Also withhold the stay's allergies and current medicines.")
    ] = False,
    other_wallets: OtherWallets = (),
    is_preview: Preview = False,
) -> Answer:
    """Withhold records or a stay from other institutions.

    Other institutions' safety alerts then miss these records. Their author and emergency staff can still read them.
    """
    _require_one(records, stay)
    others = await _other_sessions(session, other_wallets, report) if stay else []
    if stay is None:
        plans = [await withholding.plan_records(session, records or ())]
    else:
        plans = await withholding.plan_stay(session, stay, *others, keep_essentials=not everything)
    return await _apply([session, *others], plans, report, "stay shared", is_preview=is_preview)


@app.command(
    "remove",
    epilog=example("consilium withholding remove --stay 77a1… --node demo/node-0 --wallet ada.wallet"),
)
@signed(by=person)
async def remove(
    session: Session,
    report: Report,
    records: Records = None,
    stay: StayOption = None,
    other_wallets: OtherWallets = (),
    is_preview: Preview = False,
) -> Answer:
    """Share withheld records or a stay again. A part stays withheld while another withheld record has it."""
    _require_one(records, stay)
    others = await _other_sessions(session, other_wallets, report) if stay else []
    if stay is None:
        plans = [await withholding.plan_sharing(session, records or ())]
    else:
        plans = await withholding.plan_sharing_stay(session, stay, *others)
    return await _apply(
        [session, *others], plans, report, "stay withheld as parts of other records", is_preview=is_preview
    )


@app.command(
    "complete",
    epilog=example("consilium withholding complete --dry-run --node demo/node-0 --wallet ada.wallet"),
)
@signed(by=person)
async def complete(session: Session, report: Report, is_preview: Preview = False) -> Answer:
    """List the withheld records, and withhold the parts that an earlier release has left out."""
    plans = [await withholding.plan_missing_parts(session)]
    return await _apply([session], plans, report, "already withheld", is_preview=is_preview)


def _require_one(records: Sequence[bytes] | None, stay: bytes | None) -> None:
    if bool(records) == bool(stay):
        raise typer.BadParameter("give either --record or --stay")


async def _other_sessions(session: Session, wallets: Sequence[Wallet], report: Report) -> list[Session]:
    """Return the sessions of these wallets, and name the patient's accounts that they leave out."""
    merges_by_member = (await patient_data.merged_accounts_of(session)).items
    person = await charts.person_of(session, *wallets)
    if session.identity in person.unreached:
        report.note("her linked accounts could not all be looked up: repeat this for any other that she has")
    accounts = {
        *person.accounts,
        *(bytes.fromhex(merge.account) for merges in merges_by_member.values() for merge in merges),
    }
    for account in sorted(accounts - {session.identity, *(wallet.identity for wallet in wallets)}):
        report.note(f"her account {account.hex()} is not covered: repeat this with its --linked-wallet")
    return [as_patient(session, wallet) for wallet in wallets if wallet.identity != session.identity]


async def _apply(
    sessions: Sequence[Session], plans: Sequence[Plan], report: Report, kept_label: str, *, is_preview: bool
) -> Answer:
    accounts, lines = [], ["nothing was changed, because this is a dry run"] if is_preview else []
    for session, plan in zip(sessions, plans, strict=True):
        missed_custodians: list[bytes] = []
        consent_ids = (
            [] if is_preview else (await withholding.apply(session, plan, missed_custodians.extend))[0]
        )
        report_undelivered(report, missed_custodians)
        if plan.ends_stay:
            report.note("later records of the stay are no longer withheld")
        groups = {
            "withheld": ("withheld", plan.withheld),
            "shared": ("shared again", plan.shared),
            "kept": (kept_label, plan.kept),
            "sharers": ("stay readable, without the file or message that they share", plan.sharers),
            "unread": ("unchanged, because they cannot be read or named", plan.unread),
        }
        accounts.append(
            {"account": session.identity.hex(), "consents": [consent.hex() for consent in consent_ids]}
            | {
                name: sorted(record.hex() for record in record_ids)
                for name, (_, record_ids) in groups.items()
            }
        )
        changes = [f"  {label}: {_counted(plan, ids)}" for label, ids in groups.values() if ids]
        lines += [f"account {session.identity.hex()}", *(changes or ["  no record is affected"])]
    return Answer({"accounts": accounts, "dry_run": is_preview}, "\n".join(lines))


def _counted(plan: Plan, record_ids: Collection[bytes]) -> str:
    """Describe records by their types, such as "2 Observation, 1 original message or document"."""
    chart = plan.chart
    counts = Counter(
        "original message or document"
        if record_id in chart.links and chart.links[record_id].converted
        else chart.type_of(record_id) or "other"
        for record_id in record_ids
    )
    return ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items()))
