"""`consilium governance`: proposals and votes among the validators' institutions, and evidence of equivocation."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, identifier, identity_id, when
from consilium.appkit.cli.output import Answer, Report, example, plural, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, anybody, signed, unsigned
from consilium.cli.context.nodes import node_config, wallet_of
from consilium.cli.network import removal, upgrades
from consilium.cli.network.sentences import describe_change
from consilium.cli.records import writing
from consilium.client.operations.consent import sharing
from consilium.client.operations.network import governance
from consilium.client.operations.network.contradictions import Contradiction, contradictions
from consilium.client.operations.network.governance import ProposalLine
from consilium.client.operations.network.history import said_last
from consilium.client.operations.records.custody import announce_leaving
from consilium.client.rpc import RpcClient
from consilium.client.rpc.values import Hex32, Hex64
from consilium.client.session import Session
from consilium.client.user_files import read_json, require_free, write_json
from consilium.contracts.kernel import settings
from consilium.contracts.network import ballot, quotas
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony, terms

Amendment = Callable[[RpcClient], Awaitable[ballot.Change]]
"""A function that builds a change from the network's current values."""

MIB: Final = 1024**2

app = group()
app.add_typer(upgrades.app)
app.add_typer(writing.network)


_parse_validator_key = digits(KEY_BYTES, "a validator's key")
ProposalArgument = Annotated[
    bytes, argument("PROPOSAL", "The proposal's id.", parser=identifier("a proposal's id"))
]


class Role(StrEnum):
    """The roles that an institution can have."""

    author = "author"
    authority = "authority"
    custodian = "custodian"
    issuer = "issuer"
    manager = "manager"


class Application(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The file with an institution's signed membership application: `ballot.AdmitInstitution` in hexadecimal."""

    key: Hex32
    encryption_key: Hex32
    author_point: Hex32
    roles: list[Role]
    proof: Hex64


@app.command("apply", epilog=example("consilium governance apply ./node --out st-anna.application"))
@reported
def apply(
    folder: Annotated[Path, argument("DIR", "The folder of the applicant's node, after `node join`.")],
    out: Annotated[Path, variant(options.OutFile, "The application file to write.", parser=None)],
    roles: Annotated[
        list[Role] | None,
        option("--role", "A role to apply for. Repeatable.", show_default="author, custodian, manager"),
    ] = None,
) -> Answer:
    """Sign an institution's application to join an existing network. A member must then propose it.

    A remote member applies for no role by default. For `--add-validator`, the members also need the node's card.json.
    """
    config = node_config(folder)
    require_free(out)
    chain_id = ceremony.read_genesis(config.genesis_path).chain_id
    wallet = wallet_of(config)
    default_roles = [] if config.node.is_remote else sorted(terms.ROLES)
    role_names = _role_names(roles) if roles else default_roles
    admission = governance.admission(chain_id, wallet, role_names)
    write_json(
        out,
        {
            "key": admission.key.hex(),
            "encryption_key": admission.encryption_key.hex(),
            "author_point": admission.author_point.hex(),
            "roles": role_names,
            "proof": admission.proof.hex(),
        },
    )
    json_output = {"file": str(out), "institution": wallet.identity.hex(), "roles": role_names}
    return Answer(json_output, f"{out}: institution {wallet.identity.hex()}")


def _role_names(roles: Iterable[Role]) -> list[Any]:
    return sorted({role.value for role in roles})


# --- propose and vote -----------------------------------------------------------------------------------------------


def _read_admission(path: str) -> ballot.AdmitInstitution:
    application = read_json(Path(path), Application)
    return ballot.AdmitInstitution(
        bytes(application.key),
        bytes(application.encryption_key),
        bytes(application.author_point),
        _role_names(application.roles),
        bytes(application.proof),
    )


def _read_validator(path: str) -> ballot.AddValidator:
    card = ceremony.read_card(Path(path))
    return ballot.AddValidator(bytes(card.node_key), card.institution)


def _change_from_options(
    admit: Annotated[
        ballot.AdmitInstitution | None,
        option("--admit FILE", "Admit an institution, given its application file.", parser=_read_admission),
    ] = None,
    add: Annotated[
        ballot.AddValidator | None,
        option(
            "--add-validator CARD", "Make a node a validator, given its card.json.", parser=_read_validator
        ),
    ] = None,
    remove: Annotated[
        ballot.RemoveValidator | None,
        option(
            "--remove-validator KEY",
            "Remove the validator with this node key.",
            parser=lambda text: ballot.RemoveValidator(_parse_validator_key(text)),
        ),
    ] = None,
    suspend: Annotated[
        ballot.SuspendInstitution | None,
        option(
            "--suspend ID",
            "Suspend an institution and the staff that it enrolled.",
            parser=lambda text: ballot.SuspendInstitution(identity_id(text)),
        ),
    ] = None,
    reinstate: Annotated[
        ballot.ReinstateInstitution | None,
        option(
            "--reinstate ID",
            "Reinstate a suspended institution.",
            parser=lambda text: ballot.ReinstateInstitution(identity_id(text)),
        ),
    ] = None,
    change_roles: Annotated[
        bytes | None,
        option(
            "--change-roles ID",
            "Replace an institution's roles with those given by --role.",
            parser=identity_id,
        ),
    ] = None,
    roles: Annotated[
        list[Role] | None, option("--role", "With --change-roles, a role that it will have. Repeatable.")
    ] = None,
    settings_file: Annotated[
        Path | None, option("--settings FILE", "Change the network settings listed in this TOML file.")
    ] = None,
    member_quota: Annotated[
        int | None, option("--member-quota BYTES", "The bytes of state that a member may add per day.")
    ] = None,
    patient_quota: Annotated[
        int | None, option("--patient-quota BYTES", "The bytes of state that a patient may add in 30 days.")
    ] = None,
) -> ballot.Change | Amendment:
    """Return the single change that the options describe.

    Settings and quotas need the current values from the node.
    """
    changes: list[ballot.Change | Amendment] = [
        change for change in (admit, add, remove, suspend, reinstate) if change is not None
    ]
    if change_roles is not None:
        changes.append(ballot.ChangeRoles(change_roles, _role_names(roles or [])))
    if settings_file is not None:
        changes.append(partial(_amend_settings, terms.changes_from(settings_file)))
    if (member_quota, patient_quota) != (None, None):
        changes.append(partial(_amend_quotas, member_quota, patient_quota))
    if len(changes) != 1:
        raise typer.BadParameter(
            "give one of --admit, --add-validator, --remove-validator, --suspend, --reinstate, "
            "--change-roles, --settings, or the quotas"
        )
    if (roles is None) != (change_roles is None):
        raise typer.BadParameter("--change-roles and --role must be given together")
    return changes[0]


async def _amend_settings(changes: Mapping[str, Any], rpc: RpcClient) -> ballot.ChangeSettings:
    """Return the network's current settings with the file's changes applied."""
    return ballot.ChangeSettings(terms.settings_from(changes, await _current_settings(rpc)))


async def _amend_quotas(
    member_bytes: int | None, patient_bytes: int | None, rpc: RpcClient
) -> ballot.ChangeQuotas:
    """Return the network's current quotas with the given changes applied."""
    raw, height = await rpc.state(quotas.QUOTAS.key())
    certified_quotas = quotas.DEFAULTS if raw is None else quotas.QUOTAS.decode(raw)
    current_quotas = await said_last(rpc, quotas.CHANGED, quotas.Quotas, height) or certified_quotas
    new_quotas = [
        current_quotas.member_bytes if member_bytes is None else member_bytes,
        current_quotas.patient_bytes if patient_bytes is None else patient_bytes,
    ]
    try:
        return ballot.ChangeQuotas(msgspec.convert(new_quotas, quotas.Quotas))
    except msgspec.ValidationError as error:
        raise Refused("cli.bad_value", str(error)) from None


async def _current_settings(rpc: RpcClient) -> settings.Settings:
    raw, height = await rpc.state(settings.SETTINGS.key())
    certified_settings = settings.DEFAULTS if raw is None else settings.SETTINGS.decode(raw)
    return await said_last(rpc, settings.CHANGED, settings.Settings, height) or certified_settings


@app.command(
    "propose",
    epilog=example(
        "consilium governance propose --node demo/node-0 --admit st-anna.application",
        "consilium governance propose --node demo/node-0 --add-validator st-anna.json",
        "consilium governance propose --node demo/node-0 --change-roles 9f3e… --role author --role issuer",
    ),
)
@signed(by=anybody)
async def propose(
    session: Session, report: Report, wanted: Annotated[ballot.Change | Amendment, Made(_change_from_options)]
) -> Answer:
    """Propose one change as the node's institution, which counts as its approval.

    The others vote using the proposal's id. A removal or suspension first shows what would become unreadable.
    """
    change = await wanted(session.rpc) if callable(wanted) else wanted
    effect = await removal.preview(session, report, change)
    return _tally_answer(*await governance.propose(session, change), effect)


@app.command("replication", epilog=example("consilium governance replication 4 --node demo/node-0"))
@signed(by=anybody)
async def replication(
    session: Session,
    factor: Annotated[
        int, argument("FACTOR", "How many institutions hold each record: 3 to 16, or 1 for no replication.")
    ],
) -> Answer:
    """Propose a replication factor as the node's institution, which counts as its approval.

    The default of 3 tolerates the loss of one institution. Each further custodian tolerates one more.
    """
    if not 1 <= factor <= ballot.FACTOR_MAX:
        raise Refused("replication.bad_factor", str(factor))
    return _tally_answer(*await governance.propose_replication(session, factor))


@app.command("allowance", epilog=example("consilium governance allowance 60000 --node demo/node-0"))
@signed(by=anybody)
async def allowance(
    session: Session,
    mebibytes: Annotated[
        int,
        argument("MIB", "The ledger state that the institution may add, in MiB. 0 withdraws an allowance."),
    ],
    recipient: Annotated[
        bytes | None,
        option(
            "--for ID",
            "The institution that loads its records.",
            parser=identity_id,
            show_default="the node's institution",
        ),
    ] = None,
) -> Answer:
    """Propose an allowance for an initial load as the node's institution, which counts as its approval.

    The allowance is spent before the daily quota, and expires after 90 days. `records import` says how much it needs.
    """
    if not 0 <= mebibytes * MIB <= quotas.QUOTA_BYTES_MAX:
        raise Refused("cli.bad_value", f"an allowance must be from 0 to {quotas.QUOTA_BYTES_MAX // MIB} MiB")
    return _tally_answer(
        *await governance.propose_allowance(session, recipient or session.identity, mebibytes * MIB)
    )


@app.command("leaving", epilog=example("consilium governance leaving --node demo/node-0"))
@signed(by=anybody)
async def leaving(
    session: Session,
    withdraw: Annotated[bool, option("--withdraw", "Withdraw the announcement.")] = False,
) -> Answer:
    """Announce that the node's institution leaves the network, so that its compartments move to other members."""
    commit_result = await announce_leaving(session, leaving=not withdraw)
    message = (
        "The institution stays in the network."
        if withdraw
        else "Keep the node running until its compartments have moved."
    )
    return Answer({"leaving": not withdraw, "transaction": commit_result.id.hex()}, message)


@app.command("research", epilog=example("consilium governance research --opt-out --node demo/node-0"))
@signed(by=anybody)
async def research(
    session: Session,
    opt_out: Annotated[
        bool | None,
        option("--opt-out/--no-opt-out", "Whether the law allows research unless the patient objects."),
    ] = None,
    person_budget: Annotated[
        int | None,
        option(
            "--person-budget MICRO_RHO",
            "The differential privacy budget that queries may spend for one person.",
            min=1,
            max=ballot.PERSON_BUDGET_MAX,
        ),
    ] = None,
) -> Answer:
    """Propose the network's rules for research as the node's institution, which counts as its approval."""
    if opt_out is None and person_budget is None:
        raise Refused("cli.bad_value", "give --opt-out, --no-opt-out or --person-budget")
    return _tally_answer(
        *await governance.propose_research(session, opt_out=opt_out, person_budget=person_budget)
    )


class SharingDefault(StrEnum):
    """What applies to a patient who has not been asked about sharing."""

    OPT_IN = "opt-in"
    OPT_OUT = "opt-out"


@app.command(
    "sharing",
    epilog=example(
        "consilium governance sharing opt-in --provider node-0 --provider node-1 --node demo/node-0"
    ),
)
@signed(by=anybody)
async def propose_sharing(
    session: Session,
    default: Annotated[
        SharingDefault,
        argument(
            "DEFAULT",
            "With opt-in, sharing needs the patient's agreement. With opt-out, it lasts until she refuses.",
        ),
    ],
    providers: Annotated[
        list[bytes] | None,
        option(
            "--provider NAME",
            "A member that treats patients, by name or id. Leave out insurers and authorities. Repeatable.",
            parser=identity_id,
            show_default="the current providers",
        ),
    ] = None,
) -> Answer:
    """Propose the default for sharing and the list of providers, which counts as the institution's approval.

    The list replaces the current one, so name every provider. You can omit --provider to keep the current list, but
    not in the first proposal. The command needs protocol version 10.
    """
    if not providers:
        current_rule = await sharing.rule(session)
        if current_rule is None:
            raise Refused(
                "cli.bad_value", "the members have listed no providers yet, so name each with --provider"
            )
        providers = current_rule.providers
    return _tally_answer(
        *await sharing.propose(
            session, "opt-in" if default is SharingDefault.OPT_IN else "opt-out", providers
        )
    )


@app.command("vote", epilog=example("consilium governance vote 77a1… --node demo/node-1"))
@signed(by=anybody)
async def vote(
    session: Session,
    report: Report,
    proposal: ProposalArgument,
    reject: Annotated[bool, option("--reject", "Vote against it.")] = False,
) -> Answer:
    """Approve or reject a proposal as the node's institution. You can change your vote while the proposal is open.

    Approving a removal or suspension first shows what would become unreadable.
    """
    proposed_change = None if reject else await removal.proposed_change(session, proposal)
    effect = {} if proposed_change is None else await removal.preview(session, report, proposed_change)
    return _tally_answer(proposal, await governance.vote(session, proposal, approve=not reject), effect)


@app.command("withdraw", epilog=example("consilium governance withdraw 77a1… --node demo/node-0"))
@signed(by=anybody)
async def withdraw(session: Session, proposal: ProposalArgument) -> Answer:
    """Withdraw an open proposal of the node's institution. You can then make a new one immediately."""
    await governance.withdraw(session, proposal)
    json_output = {"proposal": proposal.hex(), "outcome": "withdrawn"}
    return Answer(json_output, f"proposal {proposal.hex()} is withdrawn")


def _tally_answer(
    proposal_id: bytes, tally: ballot.VoteCounted, effect: Mapping[str, Any] | None = None
) -> Answer:
    json_output = {
        "proposal": proposal_id.hex(),
        "approving": tally.approving,
        "needed": tally.needed,
        "outcome": tally.outcome,
        **(effect or {}),
    }
    tally_text = f"{tally.approving} of {tally.needed} required validators approve"
    return Answer(json_output, f"proposal {proposal_id.hex()} is {tally.outcome}: {tally_text}")


# --- list -----------------------------------------------------------------------------------------------------------


@app.command("list", epilog=example("consilium governance list --node demo/node-0"))
@unsigned
async def list_(
    session: Session,
    everything: Annotated[bool, option("--all", "Include decided and expired proposals.")] = False,
) -> Answer:
    """List the open proposals with their changes and votes."""
    proposals, time_ms = await governance.proposals(session.rpc), await session.tip_ms()
    current_settings = await _current_settings(session.rpc)
    listed_proposals = [
        proposal_line
        for proposal_line in proposals
        if everything or proposal_line.standing(time_ms) == "open"
    ]
    rows = [
        (
            proposal_line.proposal.hex(),
            describe_change(
                proposal_line.value.change,
                current_settings if proposal_line.standing(time_ms) == "open" else None,
            ),
            proposal_line.value.proposer.hex(),
            len(proposal_line.value.approvals),
            len(proposal_line.value.rejections),
            when(proposal_line.value.expires_ms),
            proposal_line.standing(time_ms),
        )
        for proposal_line in listed_proposals
    ]
    columns = ("proposal", "change", "proposer", "for", "against", "until", "standing")
    return Answer(
        [_proposal_json(proposal_line, time_ms) for proposal_line in listed_proposals],
        table(plural(len(listed_proposals), "proposal"), columns, rows),
    )


def _proposal_json(proposal_line: ProposalLine, time_ms: int) -> dict[str, Any]:
    return {
        "proposal": proposal_line.proposal.hex(),
        "change": describe_change(proposal_line.value.change),
        "proposer": proposal_line.value.proposer.hex(),
        "approvals": [voter.hex() for voter in proposal_line.value.approvals],
        "rejections": [voter.hex() for voter in proposal_line.value.rejections],
        "expires_ms": proposal_line.value.expires_ms,
        "standing": proposal_line.standing(time_ms),
    }


# --- evidence -------------------------------------------------------------------------------------------------------


@app.command(
    "evidence",
    epilog=example(
        "consilium governance evidence --node demo/node-0",
        "consilium governance evidence 5c1d… --node demo/node-0 --json",
    ),
)
@unsigned
async def evidence(
    session: Session,
    validator: Annotated[
        bytes | None,
        argument(
            "[KEY]", "Show this validator's conflicting messages and signatures.", parser=_parse_validator_key
        ),
    ] = None,
) -> Answer:
    """List the validators that provably signed conflicting messages, and any action taken.

    This command verifies the signatures again. Removing such a validator needs fewer votes than usual.
    """
    offences = await contradictions(session.rpc, session.chain_id, await session.tip_ms())
    if validator is not None:
        offences = [offence for offence in offences if offence.fault.evidence.validator == validator]
        description = (
            "\n".join(map(_describe_evidence, offences)) or "there is no evidence against this validator"
        )
        return Answer([_evidence_json(offence) for offence in offences], description)
    columns = ("validator", "institution", "height", "view", "signed twice", "reported at", "standing")
    return Answer(
        [_evidence_json(offence) for offence in offences],
        table(f"{len(offences)} contradictions", columns, [_evidence_row(offence) for offence in offences]),
    )


def _evidence_row(contradiction: Contradiction) -> tuple[object, ...]:
    signed_messages = contradiction.fault.evidence
    signer_columns = (signed_messages.validator.hex(), contradiction.institution.hex())
    return (
        *signer_columns,
        signed_messages.height,
        signed_messages.view,
        contradiction.kind,
        contradiction.fault.reported_height,
        contradiction.standing,
    )


def _describe_evidence(contradiction: Contradiction) -> str:
    signed_messages = contradiction.fault.evidence
    lines = [
        contradiction.words,
        f"  first   {signed_messages.first.hex()}",
        f"  signed  {signed_messages.first_signature.hex()}",
        f"  second  {signed_messages.second.hex()}",
        f"  signed  {signed_messages.second_signature.hex()}",
        "  both signatures verify; "
        f"reported by {contradiction.fault.reporter.hex()} at height {contradiction.fault.reported_height}",
        f"  {contradiction.standing}{_removal_note(contradiction)}",
    ]
    return "\n".join(lines)


def _removal_note(contradiction: Contradiction) -> str:
    if contradiction.removed_height is not None:
        return f": it stops voting at height {contradiction.removed_height}"
    if contradiction.removal is not None:
        return f": proposal {contradiction.removal.proposal.hex()}"
    return ": any validator's institution may propose --remove-validator"


def _evidence_json(contradiction: Contradiction) -> dict[str, Any]:
    signed_messages = contradiction.fault.evidence
    return {
        "words": contradiction.words,
        "validator": signed_messages.validator.hex(),
        "institution": contradiction.institution.hex(),
        "height": signed_messages.height,
        "view": signed_messages.view,
        "kind": contradiction.kind,
        "first": {"content": signed_messages.first.hex(), "signature": signed_messages.first_signature.hex()},
        "second": {
            "content": signed_messages.second.hex(),
            "signature": signed_messages.second_signature.hex(),
        },
        "reporter": contradiction.fault.reporter.hex(),
        "reported_height": contradiction.fault.reported_height,
        "standing": contradiction.standing,
        "removed_height": contradiction.removed_height,
        "removal": None if contradiction.removal is None else contradiction.removal.proposal.hex(),
    }
