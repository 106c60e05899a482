"""`consilium credentials`: issue, show and revoke the credentials that accredited institutions grant."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id, open_wallet, when
from consilium.appkit.cli.output import Answer, example, sheet
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Made, committed, institution, person, signed, unsigned
from consilium.client.operations.network import credentials as credentialing
from consilium.client.operations.network.credentials import Holder
from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.client.session import Session, new_id
from consilium.client.user_files import read_json, write_json
from consilium.client.wallet import Wallet
from consilium.contracts.people.credentials import CREDENTIALS
from consilium.ledger.errors import Refused

app = group()

CredentialArgument = Annotated[
    bytes, argument("CREDENTIAL", "The credential's id.", parser=identifier("a credential's id"))
]


SubjectOption = Annotated[bytes, option("--subject ID", "The credential's subject.", parser=identity_id)]


class CredentialKind(StrEnum):
    """The kinds of credential."""

    licence = "licence"
    part2 = "part2"
    auditor = "auditor"


class ProofFile(msgspec.Struct, frozen=True):
    """The file with a holder's proof of possession of the key that a credential will be bound to."""

    credential: Hex16
    issuer: Hex16
    subject: Hex16
    holder: Hex32
    proof: Hex64


class KeyBinding(NamedTuple):
    """The key to which a credential is bound.

    `holder` is either a local wallet or a proof that was signed elsewhere. A proof also fixes the `credential` id.
    """

    holder: Wallet | Holder
    credential: bytes | None = None


def _load_key_binding(
    subject: SubjectOption,
    holder_wallet: Annotated[
        Path | None,
        option(
            "--holder-wallet FILE",
            "Bind it to this wallet's key. The holder must be present to type the passphrase.",
        ),
    ] = None,
    proof_file: Annotated[
        Path | None, option("--proof FILE", "Bind it to the key that signed this file.")
    ] = None,
    holder_passphrase_file: Annotated[
        Path | None, option("--holder-passphrase-file FILE", "A file with the holder's passphrase.")
    ] = None,
) -> KeyBinding | None:
    if holder_wallet is not None and proof_file is not None:
        raise typer.BadParameter("give either --holder-wallet or --proof, not both")
    if holder_wallet is not None:
        return KeyBinding(open_wallet(holder_wallet, holder_passphrase_file))
    if proof_file is None:
        return None
    proof = read_json(proof_file, ProofFile)
    if proof.subject != subject:
        raise Refused("cli.bad_value", f"{proof_file} was signed for {proof.subject.hex()}")
    return KeyBinding(Holder(bytes(proof.holder), bytes(proof.proof)), bytes(proof.credential))


@app.command(
    "issue",
    epilog=example(
        "consilium credentials issue --node demo/node-3 --subject 9f3e… --until 1y --holder-wallet lee.wallet",
        "consilium credentials issue --node demo/node-3 --subject 9f3e… --until 1y --proof lee.proof",
    ),
)
@signed(by=institution)
async def issue(
    session: Session,
    subject: SubjectOption,
    until: options.Until,
    bound: Annotated[KeyBinding | None, Made(_load_key_binding)],
    kind: Annotated[CredentialKind, option("--kind", "The kind of credential.")] = CredentialKind.licence,
) -> Answer:
    """Issue a credential as the node's institution, which must be an issuer and not the subject's employer.

    For break-glass access, a licence must be bound to a key that only its holder controls. Verify the holder's
    identity first. A part2 credential tells every member what its subject's records are about, so prefer the setting
    intake.part2_programmes.
    """
    holder, proof_credential_id = (None, None) if bound is None else bound
    credential_id, commit_result = await credentialing.issue(
        session, subject, kind.value, until, holder=holder, identifier=proof_credential_id
    )
    return Answer(
        {
            "credential": credential_id.hex(),
            **committed(commit_result),
            "subject": subject.hex(),
            "kind": kind.value,
            "bound": bound is not None,
        },
        f"{kind.value} {credential_id.hex()} of {subject.hex()} until {when(until)}",
    )


@app.command(
    "prove",
    epilog=example(
        "consilium credentials prove --node demo/node-0 --issuer 77a1… --wallet lee.wallet --out lee.proof"
    ),
)
@signed(by=person)
async def prove(
    session: Session,
    issuer: Annotated[
        bytes, option("--issuer ID", "The institution that will issue it.", parser=identity_id)
    ],
    out: Annotated[Path, variant(options.OutFile, parser=None)],
) -> Answer:
    """Write a proof of key possession, which an issuer needs to bind a new credential to your key."""
    credential_id, subject_id = new_id(), session.identity
    holder_proof = credentialing.prove_holder(
        session.chain_id, issuer, credential_id, session.wallet, subject_id
    )
    proof = {
        "credential": credential_id.hex(),
        "issuer": issuer.hex(),
        "subject": subject_id.hex(),
        "holder": holder_proof.key.hex(),
        "proof": holder_proof.proof.hex(),
    }
    write_json(out, proof)
    return Answer({"file": str(out), **proof}, f"{out}: send this file to {issuer.hex()}")


@app.command("revoke", epilog=example("consilium credentials revoke 5b0c… --node demo/node-3"))
@signed(by=institution)
async def revoke(session: Session, credential: CredentialArgument) -> Answer:
    """Revoke a credential that the node's institution issued. It becomes invalid immediately."""
    commit_result = await credentialing.revoke(session, credential)
    return Answer(
        {"credential": credential.hex(), **committed(commit_result)},
        f"credential {credential.hex()} is revoked, at height {commit_result.height}",
    )


@app.command("show", epilog=example("consilium credentials show 5b0c… --node demo/node-0"))
@unsigned
async def show(session: Session, credential: CredentialArgument) -> Answer:
    """Show a credential's issuer, subject, expiry, bound key and revocation status."""
    credential_state = await session.state(CREDENTIALS, credential)
    if credential_state is None:
        raise Refused("credential.unknown", credential.hex())
    json_output = {
        "credential": credential.hex(),
        "kind": credential_state.kind,
        "issuer": credential_state.issuer.hex(),
        "subject": credential_state.subject.hex(),
        "issued_ms": credential_state.issued_ms,
        "not_after_ms": credential_state.not_after,
        "revoked_ms": credential_state.revoked_ms,
        "holder": None if credential_state.holder is None else credential_state.holder.hex(),
    }
    return Answer(json_output, sheet(credential.hex(), json_output.items()))
