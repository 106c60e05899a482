"""`consilium operators`: require two people for an institution's votes and key changes, and approve those."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, identity_id, open_wallet, passphrase, when
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Made, anybody, committed, institution, signed, unsigned
from consilium.cli.network.sentences import describe_request
from consilium.client import wallet as wallets
from consilium.client.operations.network import operators
from consilium.client.operations.network.operators import Acceptance, PendingRequest
from consilium.client.session import Session
from consilium.client.user_files import read_given, read_json, write_json, write_new
from consilium.contracts.network import ballot
from consilium.contracts.network.operator_list import APPROVALS_NEEDED, RequestedOperation
from consilium.contracts.network.operators import OperatorStatement
from consilium.ledger import codec
from consilium.ledger.crypto import DIGEST_BYTES, KEY_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.runtime.files import exists

app = group()

_REQUEST_ID: Final = digits(DIGEST_BYTES, "a request's id")

RequestArgument = Annotated[bytes, argument("REQUEST", "The request's id.", parser=_REQUEST_ID)]
InstitutionOption = Annotated[bytes, option("--institution ID", "The institution.", parser=identity_id)]
DeclineOption = Annotated[bool, option("--decline", "Decline the request, or withdraw your approval.")]
YesOption = Annotated[bool, variant(options.Yes, "Sign without asking for confirmation.")]


def _operator_key(wallet_file: options.Wallet, passphrase_file: options.PassphraseFile = None) -> SigningKey:
    return open_wallet(wallet_file, passphrase_file).signing


def _accepting_key(
    wallet_file: options.Wallet,
    passphrase_file: options.PassphraseFile = None,
    is_new: Annotated[bool, option("--create", "Create the wallet if its file does not exist.")] = False,
) -> SigningKey:
    if not is_new or exists(wallet_file):
        return _operator_key(wallet_file, passphrase_file)
    wallet = wallets.Wallet.create("operator", "practitioner")
    wallets.save(
        wallet, wallet_file, passphrase(passphrase_file, f"the new wallet {wallet_file}", confirm=True)
    )
    return wallet.signing


def _new_operators(
    files: Annotated[
        list[Path] | None, option("--add FILE", "A new operator's file from `operators accept`. Repeatable.")
    ] = None,
    kept_keys: Annotated[
        list[bytes] | None,
        option("--keep KEY", "A current operator who stays. Repeatable.", parser=digits(KEY_BYTES, "a key")),
    ] = None,
    none: Annotated[bool, option("--none", "Name no operators, which ends the two-person rule.")] = False,
) -> list[ballot.OperatorKey]:
    if none == bool(files or kept_keys):
        raise Refused("cli.bad_value", "give either the operators, with --add and --keep, or --none")
    acceptances = [read_json(file, Acceptance) for file in files or ()]
    return [
        *(ballot.OperatorKey(key, None) for key in kept_keys or ()),
        *(ballot.OperatorKey(bytes(acceptance.key), bytes(acceptance.proof)) for acceptance in acceptances),
    ]


def _read_statement(
    file: Annotated[Path, argument("FILE", "The statement from `operators sign`.")],
) -> OperatorStatement:
    return codec.decode(
        read_given(file, OPERATION_BODY_BYTES_MAX), OperatorStatement, OPERATION_BODY_BYTES_MAX
    )


OperatorKey = Annotated[SigningKey, Made(_operator_key)]
NewOperators = Annotated[list[ballot.OperatorKey], Made(_new_operators)]


@app.command(
    "accept",
    epilog=example(
        "consilium operators accept --node demo/node-0 --institution 9f3e… --wallet anna.wallet --out anna.json"
    ),
)
@unsigned
async def accept(
    session: Session,
    key: Annotated[SigningKey, Made(_accepting_key)],
    institution_id: InstitutionOption,
    out: Annotated[Path, variant(options.OutFile, "The acceptance file to write.")],
) -> Answer:
    """Accept to become an operator, with a new wallet that you use for nothing else."""
    acceptance = operators.acceptance(session.chain_id, institution_id, key)
    write_json(out, {"key": key.public.hex(), "proof": (acceptance.proof or b"").hex()})
    return Answer({"file": str(out), "key": key.public.hex()}, f"{out}: operator {key.public.hex()}")


@app.command(
    "declare",
    epilog=example(
        "consilium operators declare --node demo/node-0 --add anna.json --add ben.json --add cem.json"
    ),
)
@signed(by=anybody)
async def declare(session: Session, new_operators: NewOperators) -> Answer:
    """Name the operators of the node's institution. Two of them must then approve each vote and key change.

    Name at least three, so that two can replace a lost key. An institution with an offline key names its first
    operators with `operators propose` instead.
    """
    commit_result = await operators.declare(session, new_operators)
    keys = [operator.key.hex() for operator in new_operators]
    return Answer(
        {"operators": keys, **committed(commit_result)}, f"the institution has {len(keys)} operators"
    )


@app.command(
    "propose",
    epilog=example(
        "consilium operators propose --node demo/node-1 --institution 9f3e… --keep 5c1d… --add dana.json"
    ),
)
@signed(by=anybody)
async def propose(session: Session, institution_id: InstitutionOption, new_operators: NewOperators) -> Answer:
    """Propose a vote that sets an institution's operators, for example because fewer than two still have their keys.

    Anyone can write an acceptance file, so confirm the keys with that institution first.
    """
    proposal_id, tally = await operators.propose(session, institution_id, new_operators)
    json_output = {"proposal": proposal_id.hex(), "outcome": tally.outcome}
    return Answer(json_output, f"proposal {proposal_id.hex()} is {tally.outcome}")


@app.command("list", epilog=example("consilium operators list --node demo/node-0"))
@unsigned
async def list_(
    session: Session,
    institution_id: Annotated[
        bytes | None,
        option("--institution ID", "The institution.", parser=identity_id, show_default="the node's"),
    ] = None,
) -> Answer:
    """List an institution's operators, and the votes and key changes that await their approval."""
    institution_id = institution_id or bytes.fromhex((await session.rpc.status())["institution"] or "")
    if not institution_id:
        raise typer.BadParameter("this node belongs to no institution, so give --institution")
    current_list = await operators.declared(session, institution_id)
    keys = [] if current_list is None else [operator.key.hex() for operator in current_list.operators]
    pending_requests = await operators.requests(session, institution_id)
    lines = [f"operator {key}" for key in keys] or ["the institution has declared no operators"]
    request_values = []
    for pending_request in pending_requests:
        sentence = await describe_request(session, pending_request.operation)
        request_values.append(_request_json(pending_request, sentence))
        lines += [
            f"request {pending_request.request.hex()}, open until {when(pending_request.expires_ms)}",
            f"  {sentence}",
            *(f"  approved by {key.hex()}" for key in pending_request.approved_by),
        ]
    json_output = {"operators": keys, "requests": request_values}
    return Answer(json_output, "\n".join(lines))


@app.command(
    "approve", epilog=example("consilium operators approve 77a1… --node demo/node-0 --wallet anna.wallet")
)
@signed(by=institution)
async def approve(
    session: Session,
    report: Report,
    request_id: RequestArgument,
    key: OperatorKey,
    decline: DeclineOption = False,
    yes: YesOption = False,
) -> Answer:
    """Approve a request of the node's institution with your operator's wallet. The second approval performs it.

    At a terminal, the command first says what will happen, and asks you to confirm it.
    """
    requested = await _requested_operation(session, session.identity, request_id)
    sentence = await _confirm(session, report, requested, decline, yes)
    statement = await operators.sign(session, session.identity, requested, key, approve=not decline)
    return await _submit(session, statement, sentence)


@app.command(
    "sign",
    epilog=example(
        "consilium operators sign 77a1… --node demo/node-1 --institution 9f3e… --wallet anna.wallet --out approval"
    ),
)
@unsigned
async def sign(
    session: Session,
    report: Report,
    request_id: RequestArgument,
    key: OperatorKey,
    institution_id: InstitutionOption,
    out: Annotated[Path, variant(options.OutFile, "The statement file to write.")],
    decline: DeclineOption = False,
    yes: YesOption = False,
) -> Answer:
    """Approve a request on your own computer, so that your wallet never reaches the institution's servers.

    Someone must pass the file to `operators submit` within seven days, and before you sign another request.
    """
    requested = await _requested_operation(session, institution_id, request_id)
    sentence = await _confirm(session, report, requested, decline, yes)
    statement = await operators.sign(session, institution_id, requested, key, approve=not decline)
    write_new(out, codec.encode(statement))
    return Answer({"file": str(out), "request": request_id.hex()}, f"{out}: {sentence}")


@app.command("submit", epilog=example("consilium operators submit approval --node demo/node-0"))
@signed(by=anybody)
async def submit(session: Session, statement: Annotated[OperatorStatement, Made(_read_statement)]) -> Answer:
    """Submit an operator's statement. The second approval performs the request."""
    return await _submit(session, statement, await describe_request(session, statement.operation))


@app.command(
    "perform", epilog=example("consilium operators perform 77a1… --node demo/node-0 --wallet voting.wallet")
)
@signed(by=anybody)
async def perform(session: Session, request_id: RequestArgument) -> Answer:
    """Perform a request that has two approvals. Use this if the institution keeps its key for voting off the node."""
    requested = await _requested_operation(session, session.identity, request_id)
    sentence = await describe_request(session, requested)
    commit_result = await operators.perform(session, requested)
    return Answer({"request": request_id.hex(), **committed(commit_result)}, f"{sentence}\nperformed")


async def _requested_operation(
    session: Session, institution_id: bytes, request_id: bytes
) -> RequestedOperation:
    for pending_request in await operators.requests(session, institution_id):
        if pending_request.request == request_id:
            return pending_request.operation
    raise Refused("operators.unknown_request", request_id.hex())


async def _confirm(
    session: Session, report: Report, requested: RequestedOperation, decline: bool, yes: bool
) -> str:
    """Return a request's sentence, after a person at a terminal has confirmed it. A script is not asked."""
    sentence = await describe_request(session, requested)
    if not (yes or report.as_json) and _is_terminal():
        question = "Decline this request?" if decline else "Approve this request?"
        if not typer.confirm(f"{sentence}\n{question}", err=True):
            raise Refused("cli.bad_value", "nothing was signed")
    return sentence


def _is_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()


async def _submit(session: Session, statement: OperatorStatement, sentence: str) -> Answer:
    commit_result = await operators.submit(session, statement)
    status, is_performed = operators.outcome(commit_result)
    progress = "performed" if is_performed else f"{status.approvals} of {APPROVALS_NEEDED} operators approve"
    if not is_performed and status.approvals >= APPROVALS_NEEDED:
        progress += "; run `consilium operators perform` with a wallet that has the key for it"
    json_output = {"request": status.request.hex(), "approvals": status.approvals, "performed": is_performed}
    return Answer({**json_output, **committed(commit_result)}, f"{sentence}\n{progress}")


def _request_json(pending_request: PendingRequest, sentence: str) -> dict[str, Any]:
    return {
        "request": pending_request.request.hex(),
        "operation": pending_request.operation.name,
        "description": sentence,
        "approved_by": [key.hex() for key in pending_request.approved_by],
        "expires_ms": pending_request.expires_ms,
    }
