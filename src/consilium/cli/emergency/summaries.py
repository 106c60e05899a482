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
    """The signed entry of the institution's opening log, as the two clinicians who opened a summary keep it."""

    entry: bytes
    institution_key: Hex32
    signature: Hex64


@app.command(
    "key",
    epilog=example("consilium summaries key --node demo/node-0 --holder 9f3e… --holder 5b0c… --out shares"),
)
@signed(by=institution)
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
    with remove_if_rejected(report, {"folder": str(folder)}) as written:

        def keep(made: bytes, parcels: Mapping[bytes, bytes]) -> None:
            named = {f"{made.hex()[:8]}-{holder.hex()}.share": parcel for holder, parcel in parcels.items()}
            written.extend(write_secrets(folder, named))

        made, parcels, done = await summaries.make_key(session, holders, keep)
    return Answer(
        {
            "folder": str(folder),
            "key": made.hex(),
            "holders": [one.hex() for one in parcels],
            **committed(done),
        },
        f"emergency key {made.hex()}: {len(parcels)} shares in {folder}",
    )


def _payload(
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
    payload: Annotated[bytes, Made(_payload)],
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
        made, done = await summaries.place(session, institution, payload, vault, patient=patient)
    return Answer(
        {"institution": institution.hex(), "summary": made.hex(), **committed(done)},
        f"summary {made.hex()} is stored at {institution.hex()}",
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
    done = await summaries.withdraw(session, patient, institution)
    return Answer(
        {"patient": patient.hex(), **committed(done)},
        f"the summary of {patient.hex()} at {institution.hex()} is withdrawn",
    )


def _free_for_two(text: str) -> Path:
    out = Path(text)
    require_free(out, _copy_beside(out))
    return out


def _copy_beside(out: Path) -> Path:
    return out.with_name(f"{out.name}.opening")


def _persons(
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
    def person(wallet: Wallet, who: bytes | None, licence: bytes, share: Path) -> Person:
        return Person(wallet, who or wallet.identity, licence, read_bounded(share, SHARE_BYTES_MAX))

    return (
        person(open_wallet(wallet_file, passphrase_file), speaks_for, licence, share),
        person(open_wallet(second_wallet, second_passphrase_file), second_as, second_licence, second_share),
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
    persons: Annotated[tuple[Person, Person], Made(_persons)],
    out: Annotated[Path, variant(options.OutFile, "The file to write the summary to.", parser=_free_for_two)],
) -> Answer:
    """Open a patient's emergency summary while the network has no quorum.

    Two key holders must do this at the institution's own node. The node logs the opening first, and reports it when
    the network recovers. Keep the copy of the log entry in FILE.opening: either holder can use it to report the
    opening too.
    """
    opened = await summaries.open_offline(
        session.rpc, session.chain_id, session.identity, patient, reason.value, persons, session.clock_ms
    )
    entry, copy = opened.given.entry, _copy_beside(out)
    told = {"emergency": entry.glass.hex(), "sequence": entry.sequence, "opened_ms": entry.opened_ms}
    report.stands(told)
    kept = {
        "entry": codec.encode(entry),
        "institution_key": opened.given.institution_key.hex(),
        "signature": opened.given.signature.hex(),
    }
    write_new(copy, msgspec.json.encode(kept), SECRET_MODE)
    write_new(out, opened.payload, SECRET_MODE)
    return Answer(
        {"file": str(out), "copy": str(copy), **told},
        f"written to {out}; opening {entry.sequence} must be reported, and its log entry is in {copy}",
    )


def _copied(
    copy: Annotated[Path, argument("OPENING", "The copy of the log entry (FILE.opening).")],
) -> Given:
    given = read_json(copy, CopyFile)
    return Given(b"", summaries.entry_from(given.entry), bytes(given.institution_key), bytes(given.signature))


@app.command(
    "report",
    epilog=example("consilium summaries report ada.summary.opening --node demo/node-1 --wallet lee.wallet"),
)
@signed(by=anybody)
async def report_(session: Session, given: Annotated[Given, Made(_copied)]) -> Answer:
    """Report the opening of a summary as one of its two key holders.

    The institution's node also does this automatically.
    """
    seen_ms = max(given.entry.opened_ms, await session.tip_ms())
    done = await summaries.report(session, given, seen_ms)
    return Answer(
        {"emergency": given.entry.glass.hex(), **committed(done)},
        f"opening {given.entry.sequence} is on the chain",
    )
