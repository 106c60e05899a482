"""`consilium network`: create a genesis from the founders' descriptors (cards), and invite new members."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, moment, when
from consilium.appkit.cli.output import Answer, Report, example, plural, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target, wallet_of
from consilium.cli.context.voting_wallet import VotingPassphrase, VotingWallet, with_voting_keys
from consilium.cli.network import leave, lost_changes, recover
from consilium.cli.network.governance import Role
from consilium.client.session import Session
from consilium.client.user_files import SECRET_MODE, require_free, write_new
from consilium.client.wallet import Wallet
from consilium.client.wallet.key_choice import NO_ONLINE_KEY
from consilium.config.loader import Config
from consilium.contracts.kernel.key_uses import VOTING
from consilium.contracts.kernel.settings import (
    DEFAULTS,
    Settings,
)
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_to_json
from consilium.node.membership.genesis import ceremony, terms
from consilium.node.membership.invitations.invitation import NodeRole, to_json
from consilium.node.membership.invitations.invitee_store import InvitationStore, Visitor
from consilium.node.membership.invitations.issuing import (
    can_propose,
    is_invitation_loaded,
    issue,
    proposals_of,
    propose,
    rules_of,
)
from consilium.node.membership.invitations.progress import Progress, describe_progress
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import is_dir

DEFAULT_NAME: Final = "consilium"

app = group()


@app.command(
    "found",
    epilog=example(
        "consilium network found a.json b.json c.json --name west --out genesis.json",
        "consilium network found --file network.toml --out genesis.json",
    ),
)
@reported
def found(
    report: Report,
    out: Annotated[Path, variant(options.OutFile, "The genesis file to write.", parser=None)],
    cards: Annotated[list[Path] | None, argument("CARD...", "Each founder's card.json.")] = None,
    founders_file: Annotated[
        Path | None,
        option(
            "--file FILE",
            "The founders' file, which replaces the cards and terms, and can turn applications off.",
        ),
    ] = None,
    name: Annotated[str, option("--name", "The network's name.")] = DEFAULT_NAME,
    issuers: Annotated[
        list[str] | None,
        option(
            "--issuer NAME|ID",
            "A founder that issues credentials, by the name on its card or its id. Repeatable.",
        ),
    ] = None,
    authorities: Annotated[
        list[str] | None,
        option("--authority NAME|ID", "A founder that issues legal mandates. Repeatable."),
    ] = None,
    settings_file: Annotated[
        Path | None,
        option(
            "--settings FILE",
            "A TOML file with non-default network settings, such as `review_ms = 86400000`.",
        ),
    ] = None,
) -> Answer:
    """Create a network's genesis file from the founders' cards and their agreed terms.

    One founder runs this and sends the file to the others. Before joining, they check its chain id, members and
    terms with `consilium network show`. Roles and settings can be changed later by a vote.
    """
    require_free(out)
    if bool(cards) == (founders_file is not None) or (
        founders_file and (issuers or authorities or settings_file or name != DEFAULT_NAME)
    ):
        raise typer.BadParameter("give either the cards with their terms, or --file")
    if founders_file is not None:
        from consilium.cli.member.founders_file import read_founders

        founders = read_founders(founders_file)
        genesis, agreed_terms = founders.genesis(), founders.terms()
    else:
        founder_cards = [ceremony.read_card(path) for path in cards or ()]
        agreed_terms = terms.Terms(
            issuers=tuple(_founder(founder, founder_cards) for founder in issuers or ()),
            authorities=tuple(_founder(founder, founder_cards) for founder in authorities or ()),
            settings=_settings(settings_file, len(founder_cards)),
        )
        genesis = ceremony.build_genesis(name, founder_cards, wall_ms(), agreed_terms)
    if not agreed_terms.issuers:
        report.note(
            "this network has no credential issuer: break-glass access is impossible until the members vote "
            "to add one"
        )
    write_new(out, genesis_to_json(genesis))
    json_output = {
        "file": str(out),
        "network": genesis.network,
        "chain_id": genesis.chain_id.hex(),
        "validators": len(genesis.validators),
    }
    return Answer(
        json_output, f"{out}: chain {json_output['chain_id']}, {plural(len(genesis.validators), 'validator')}"
    )


def _settings(file: Path | None, founder_count: int) -> Settings | None:
    if file is None:
        return None
    threshold_min = min(DEFAULTS.sensitive_threshold_min, founder_count)
    return terms.settings_from({"sensitive_threshold_min": threshold_min, **terms.changes_from(file)})


def _founder(name_or_id: str, cards: Sequence[ceremony.FoundingCard]) -> bytes:
    """Resolve a founder's name or id to an institution id. Raises `Refused` (`cli.bad_value`)."""
    matching_ids = [card.institution for card in cards if card.name == name_or_id]
    if len(matching_ids) > 1:
        raise Refused(
            "cli.bad_value", f"{name_or_id}: {len(matching_ids)} founders have this name; give the id"
        )
    return matching_ids[0] if matching_ids else identity_id(name_or_id)


@app.command("show", epilog=example("consilium network show genesis.json"))
@reported
def show(report: Report, genesis_file: Annotated[Path, argument("GENESIS", "The genesis file.")]) -> None:
    """Show a genesis file's chain id, start time, founders and settings."""
    if is_dir(genesis_file):
        advice = "for a node, run `consilium chain validators` or `consilium chain peers`"
        raise Refused("config.unreadable", f"{genesis_file} is a folder, but a file is needed; {advice}")
    genesis = ceremony.read_genesis(genesis_file)
    roles = terms.roles_in(genesis)
    genesis_settings = terms.settings_in(genesis)
    sharing_rule = terms.sharing_in(genesis)
    providers = [provider.hex() for provider in sharing_rule.providers] if sharing_rule else []
    validators = [
        {
            "key": validator.key.hex(),
            "institution": validator.institution.hex(),
            "roles": roles.get(validator.institution, []),
        }
        for validator in genesis.validator_set.validators
    ]
    json_output = {
        "network": genesis.network,
        "chain_id": genesis.chain_id.hex(),
        "time_ms": genesis.time_ms,
        "validators": validators,
        "quorum": genesis.validator_set.quorum,
        "settings": {field: getattr(genesis_settings, field) for field in genesis_settings.__struct_fields__},
        "sharing": {"default": sharing_rule.default, "providers": providers} if sharing_rule else None,
    }
    title = f"{genesis.network}, chain {genesis.chain_id.hex()}, from {when(genesis.time_ms)}"
    title += f"; quorum {genesis.validator_set.quorum} of {len(validators)}"
    rows = [
        (validator["institution"], ", ".join(validator["roles"]), validator["key"])
        for validator in validators
    ]
    columns = ("institution", "roles", "node key")
    setting_rows = list(json_output["settings"].items())  # type: ignore[attr-defined]

    def show(console: Console) -> None:
        console.print(table(title, columns, rows))
        console.print(table("Settings", ("setting", "value"), setting_rows))
        if sharing_rule is not None:
            console.print(
                table(
                    f"Sharing: {sharing_rule.default}", ("provider",), [(provider,) for provider in providers]
                )
            )

    report.result(json_output, show)


@app.command(
    "invite",
    epilog=example(
        "consilium network invite ./node --name 'St. Anna' --out st-anna.invite",
        "consilium network invite ./node --take-back 'St. Anna'",
    ),
)
@reported
def invite(
    report: Report,
    folder: Annotated[Path, argument("DIR", "The folder of your institution's node.")],
    name: Annotated[str | None, option("--name", "The invited institution's name.")] = None,
    out: Annotated[
        Path | None, variant(options.OutFile, "The invitation file to write.", parser=None)
    ] = None,
    observer: Annotated[
        bool, option("--observer", "Invite it as an observer, which follows the chain without voting.")
    ] = False,
    roles: Annotated[
        list[Role] | None,
        option(
            "--role", "A role for the new institution. Repeatable.", show_default="author, custodian, manager"
        ),
    ] = None,
    until: Annotated[
        str, variant(options.Until, "When the invitation expires if it is unused.", parser=None)
    ] = "7d",
    address: Annotated[
        str | None,
        option(
            "--address HOST:PORT",
            "The address at which the new node can reach yours.",
            show_default="the address on your card",
        ),
    ] = None,
    take_back: Annotated[
        str | None, option("--take-back NAME", "Revoke the invitation with this name.")
    ] = None,
    proposed_name: Annotated[
        str | None,
        option("--propose NAME", "Propose this invitee with the key in --wallet, once it has joined."),
    ] = None,
    voting_file: VotingWallet = None,
    voting_passphrase_file: VotingPassphrase = None,
) -> Answer:
    """Create an invitation file with which an institution can join, using `consilium node join FILE`.

    When your node receives the institution's card, it proposes the admission, and the other members vote once. Keep
    the file confidential: until then, anyone who has it can submit a card in that institution's name.

    If your key for voting is not on the node, pass --wallet, and run the command again with --propose afterwards.
    """
    config = node_config(folder)
    invitation_store = InvitationStore(config.folder)
    if take_back is not None:
        proposals_by_name = asyncio.run(proposals_of(config))
        revoked_invitees = invitation_store.revoke(take_back)
        return Answer(
            {"taken_back": [invitee.name for invitee in revoked_invitees]},
            _describe_revocation(revoked_invitees, proposals_by_name, folder),
        )
    if proposed_name is not None:
        return _propose(
            config, proposed_name, with_voting_keys(wallet_of(config), voting_file, voting_passphrase_file)
        )
    if name is None or out is None:
        raise typer.BadParameter("give --name and --out, or --take-back, or --propose")
    require_free(out)
    is_automatic = asyncio.run(can_propose(config))
    if not is_automatic:
        if voting_file is None:
            raise Refused(
                NO_ONLINE_KEY,
                "the node has no key for voting, so it cannot propose the invitee; pass --wallet",
            )
        with_voting_keys(wallet_of(config), voting_file, voting_passphrase_file).key_for(VOTING)
    ends_ms = moment(until, wall_ms())
    role_names: list[Any] = sorted({role.value for role in roles}) if roles else sorted(terms.ROLES)
    role: NodeRole = "observer" if observer else "validator"
    rules = asyncio.run(rules_of(config))
    invitation = issue(config, name, role, role_names, ends_ms, rules=rules, address=address)
    write_new(out, to_json(invitation), SECRET_MODE)
    if not invitation.rules:
        report.note("your node is not responding: the invitee can join once it is running")
    elif not asyncio.run(is_invitation_loaded(config, name)):
        report.note("your node has not loaded the invitation yet: `consilium node status` shows when it has")
    json_output = {
        "file": str(out),
        "name": name,
        "node": invitation.node,
        "roles": role_names,
        "ends_ms": ends_ms,
    }
    summary = f"{out}: invites {name} until {when(ends_ms)}"
    next_step = f"the invitee runs: consilium node join {shlex.quote(out.name)} --address HOST:PORT"
    next_step += "\nor names this file as `invitation` in member.toml, and applies that"
    if not is_automatic:
        command = shlex.join(
            ["consilium", "network", "invite", str(folder), "--propose", name, "--wallet", str(voting_file)]
        )
        json_output["next_command"] = command
        next_step += f"\nthen you run: {command}"
    return Answer(json_output, f"{summary}\n{next_step}")


def _propose(config: Config, name: str, wallet: Wallet) -> Answer:
    invitees = [
        invitee
        for invitee in InvitationStore(config.folder).visitors()
        if invitee.name == name and invitee.ending in ("", "joined") and invitee.arrival is not None
    ]
    if not invitees:
        raise Refused("invitation.unknown", f"no invitee named {name} has run `consilium node join` yet")

    async def run() -> Progress:
        async with target(str(config.folder)).connect() as (rpc, genesis):
            return await propose(Session(rpc, genesis, wallet), invitees[-1])

    progress = asyncio.run(run())
    json_output = {
        "name": name,
        "stage": progress.stage,
        "proposal": progress.proposal and progress.proposal.hex(),
    }
    return Answer(json_output, f"{name}: {describe_progress(progress)}")


def _describe_revocation(
    revoked_invitees: Sequence[Visitor], proposals_by_name: Mapping[str, str], folder: Path
) -> str:
    lines = []
    for invitee in revoked_invitees:
        lines.append(f"the invitation of {invitee.name} is revoked")
        if invitee.arrival is not None:
            arguments = shlex.join([proposals_by_name.get(invitee.name) or "PROPOSAL", "--node", str(folder)])
            lines.append(
                "your node's proposal to admit it remains; to withdraw it, run: consilium governance "
                f"withdraw {arguments}"
            )
    return "\n".join(lines)


leave.add_to(app)
recover.add_to(app)
lost_changes.add_to(app)
