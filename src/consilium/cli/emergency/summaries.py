"""`consilium summaries`: encrypted emergency summaries that can be opened while the network has no quorum."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id, open_wallet
from consilium.appkit.cli.key_files import remove_if_rejected, write_secrets
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Made, anybody, committed, institution, signed
from consilium.cli.context.nodes import Target, target
from consilium.cli.emergency.commands import Reason
from consilium.client.operations.consent import summaries
from consilium.client.operations.consent.summaries import Given, Person
from consilium.client.rpc.values import Hex32, Hex64
from consilium.client.session import Session
from consilium.client.user_files import SECRET_MODE, read_bounded, read_json, require_free, write_new
from consilium.client.wallet import Wallet
from consilium.ledger import codec

SUMMARY_BYTES_MAX = 512 * 1024
SHARE_BYTES_MAX = 4_096

app = group()

_licence = identifier("a credential's id")

InstitutionOption = Annotated[
    bytes,
    option(
        "--institution ID", "The institution that may open the summary in an emergency.", parser=identity_id
    ),
]


class CopyFile(msgspec.Struct, frozen=True):
    """A signed entry from the institution's log of offline summary accesses.

    The two clinicians who opened the summary keep this copy, so that either can report the access.
    """

    entry: bytes
    institution_key: Hex32
    signature: Hex64


@app.command(
    "key",
    epilog=example("consilium summaries key --node demo/node-0 --holder 9f3e… --holder 5b0c… --out shares"),
)
@signed(by=anybody)
async def key(
    session: Session,
    report: Report,
    holders: Annotated[
        list[bytes],
        option(
            "--holder ID",
            "A practitioner of the institution who will hold a key share. Give at least two.",
            parser=identity_id,
        ),
    ],
    folder: Annotated[Path, variant(options.OutFolder, "The folder to write the key shares to.")],
) -> Answer:
    """Create the institution's emergency key, with which any two holders can open summaries together.

    Each holder's share is written to a file and encrypted to that holder's wallet. No other copy is kept.
    """
    with remove_if_rejected(report, {"folder": str(folder)}) as written_paths:

        def write_shares(key_id: bytes, shares_by_holder: Mapping[bytes, bytes]) -> None:
            shares_by_file_name = {
                f"{key_id.hex()[:8]}-{holder.hex()}.share": share
                for holder, share in shares_by_holder.items()
            }
            written_paths.extend(write_secrets(folder, shares_by_file_name))

        key_id, shares_by_holder, commit_result = await summaries.make_key(session, holders, write_shares)
    return Answer(
        {
            "folder": str(folder),
            "key": key_id.hex(),
            "holders": [holder.hex() for holder in shares_by_holder],
            **committed(commit_result),
        },
        f"emergency key {key_id.hex()}: {len(shares_by_holder)} shares in {folder}",
    )


def _read_summary(
    file: Annotated[Path, argument("FILE", "The summary, such as a FHIR IPS.")],
) -> bytes:
    return read_bounded(file, SUMMARY_BYTES_MAX)


@app.command(
    "place",
    epilog=example(
        "consilium summaries place ips.json --node demo/node-1 --wallet ada.wallet --institution 77a1… --at demo/node-0"
    ),
)
@signed(by=anybody)
async def place(
    session: Session,
    payload: Annotated[bytes, Made(_read_summary)],
    institution: InstitutionOption,
    at: Annotated[Target, option("--at DIR|URL", "The node of that institution.", parser=target)],
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "The patient, if a guardian or the managing organisation signs.",
            show_default="the signer",
        ),
    ] = None,
) -> Answer:
    """Encrypt a summary to an institution's emergency key and store it at that institution's node.

    The patient, a guardian or the managing organisation signs. The summary is registered on the chain and replaces
    the previous one.
    """
    async with at.connect() as (vault, _):
        summary_id, commit_result = await summaries.place(
            session, institution, payload, vault, patient=patient
        )
    return Answer(
        {"institution": institution.hex(), "summary": summary_id.hex(), **committed(commit_result)},
        f"summary {summary_id.hex()} is stored at {institution.hex()}",
    )


@app.command(
    "withdraw",
    epilog=example(
        "consilium summaries withdraw --node demo/node-1 --wallet ada.wallet --patient 5b0c… --institution 77a1…"
    ),
)
@signed(by=anybody)
async def withdraw(session: Session, patient: options.Patient, institution: InstitutionOption) -> Answer:
    """Withdraw a summary, so that the institution's node deletes it.

    The patient, a guardian, the managing organisation or the institution that stores it can sign.
    """
    commit_result = await summaries.withdraw(session, patient, institution)
    return Answer(
        {"patient": patient.hex(), **committed(commit_result)},
        f"the summary of {patient.hex()} at {institution.hex()} is withdrawn",
    )


def _parse_output_path(text: str) -> Path:
    output_path = Path(text)
    require_free(output_path, _log_copy_path(output_path))
    return output_path


def _log_copy_path(output_path: Path) -> Path:
    return output_path.with_name(f"{output_path.name}.opening")


def _load_key_holders(
    wallet_file: options.Wallet,
    share: Annotated[Path, option("--share FILE", "The first clinician's key share.")],
    licence: Annotated[bytes, option("--licence ID", "The first clinician's licence.", parser=_licence)],
    second_wallet: Annotated[Path, variant(options.SecondWallet, "The second clinician's wallet.")],
    second_share: Annotated[Path, option("--second-share FILE", "The second clinician's key share.")],
    second_licence: Annotated[
        bytes, option("--second-licence ID", "The second clinician's licence.", parser=_licence)
    ],
    speaks_for: options.As = None,
    second_as: options.SecondAs = None,
    passphrase_file: options.PassphraseFile = None,
    second_passphrase_file: options.SecondPassphraseFile = None,
) -> tuple[Person, Person]:
    def load_holder(wallet: Wallet, identity_override: bytes | None, licence: bytes, share: Path) -> Person:
        return Person(
            wallet, identity_override or wallet.identity, licence, read_bounded(share, SHARE_BYTES_MAX)
        )

    return (
        load_holder(open_wallet(wallet_file, passphrase_file), speaks_for, licence, share),
        load_holder(
            open_wallet(second_wallet, second_passphrase_file), second_as, second_licence, second_share
        ),
    )


@app.command(
    "open",
    epilog=example(
        "consilium summaries open --node demo/node-0 --patient 5b0c… --reason danger-to-life "
        "--wallet lee.wallet --share lee.share --licence 77a1… "
        "--second-wallet kim.wallet --second-share kim.share --second-licence 3f20… --out ada.summary"
    ),
)
@signed(by=institution)
async def open_(
    session: Session,
    report: Report,
    patient: options.Patient,
    reason: Annotated[Reason, option("--reason", "The reason for emergency access.")],
    persons: Annotated[tuple[Person, Person], Made(_load_key_holders)],
    out: Annotated[
        Path, variant(options.OutFile, "The file to write the summary to.", parser=_parse_output_path)
    ],
) -> Answer:
    """Open a patient's emergency summary while the network has no quorum.

    Two key holders must do this at the institution's own node. The node logs the opening first, and reports it when
    the network recovers. Keep the copy of the log entry in FILE.opening: either holder can use it to report the
    opening too.
    """
    opened_summary = await summaries.open_offline(
        session.rpc, session.chain_id, session.identity, patient, reason.value, persons, session.clock_ms
    )
    log_entry, copy_path = opened_summary.given.entry, _log_copy_path(out)
    opening_fields = {
        "emergency": log_entry.glass.hex(),
        "sequence": log_entry.sequence,
        "opened_ms": log_entry.opened_ms,
    }
    report.stands(opening_fields)
    copy_content = {
        "entry": codec.encode(log_entry),
        "institution_key": opened_summary.given.institution_key.hex(),
        "signature": opened_summary.given.signature.hex(),
    }
    write_new(copy_path, msgspec.json.encode(copy_content), SECRET_MODE)
    write_new(out, opened_summary.payload, SECRET_MODE)
    return Answer(
        {"file": str(out), "copy": str(copy_path), **opening_fields},
        f"written to {out}; opening {log_entry.sequence} must be reported, and its log entry is in {copy_path}",
    )


def _read_log_copy(
    copy: Annotated[Path, argument("OPENING", "The copy of the log entry (FILE.opening).")],
) -> Given:
    copy_file = read_json(copy, CopyFile)
    return Given(
        b"",
        summaries.entry_from(copy_file.entry),
        bytes(copy_file.institution_key),
        bytes(copy_file.signature),
    )


@app.command(
    "report",
    epilog=example("consilium summaries report ada.summary.opening --node demo/node-1 --wallet lee.wallet"),
)
@signed(by=anybody)
async def report_(session: Session, given: Annotated[Given, Made(_read_log_copy)]) -> Answer:
    """Report the opening of a summary as one of its two key holders.

    The institution's node also does this automatically.
    """
    seen_ms = max(given.entry.opened_ms, await session.tip_ms())
    commit_result = await summaries.report(session, given, seen_ms)
    return Answer(
        {"emergency": given.entry.glass.hex(), **committed(commit_result)},
        f"opening {given.entry.sequence} is on the chain",
    )
