"""Join the member's network, keep its peers' addresses, and list the founders' terms that need a vote."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from consilium.cli.context.nodes import target
from consilium.cli.member import presets
from consilium.cli.member.documents import invalid
from consilium.cli.member.founders_file import Founders, read_cards, read_founders
from consilium.cli.member.member_file import Member
from consilium.cli.member.run import Run, listed
from consilium.cli.node.join import is_running, join_by_invitation
from consilium.client.operations.network import rules
from consilium.client.rpc.values import from_json_value
from consilium.client.session import Session
from consilium.config.editor import set_values
from consilium.config.layout import CARD_FILE, CONFIG_FILE
from consilium.config.loader import Peer, read_peers
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.contracts.people import choices
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import FoundingCard
from consilium.node.membership.invitations import joining_node
from consilium.node.membership.invitations.invitation import read_invitation
from consilium.node.membership.moves import addresses_after_moves
from consilium.runtime.files import exists
from consilium.runtime.transient_errors import is_node_error


@dataclass(frozen=True, slots=True)
class NetworkFiles:
    """The files under `[network]` that exist, and the paths of those that other members have yet to send."""

    founders: Founders | None = None
    cards: list[FoundingCard] = field(default_factory=list)
    missing_paths: list[Path] = field(default_factory=list)


def read_network_files(member: Member) -> NetworkFiles:
    """Read the founders' file and the cards. Raises Refused `config.*` or `founding.*`."""
    network = member.document.network
    cards, missing_paths = read_cards(member.file, network.cards)
    source = network.founders or network.genesis or network.invitation
    if source and not exists(member.path(source)):
        return NetworkFiles(None, cards, [member.path(source), *missing_paths])
    if not network.founders:
        return NetworkFiles(None, cards, missing_paths)
    founders = read_founders(member.path(network.founders))
    return NetworkFiles(founders, [*founders.cards, *cards], [*founders.missing_cards, *missing_paths])


def refuse_second_identity(run: Run, network_files: NetworkFiles) -> None:
    """Refuse to create new keys for a member that already has a card, because its disk may only be unmounted."""
    name = run.member.document.name
    if not run.exists and any(card.name == name for card in network_files.cards):
        raise Refused(
            "config.missing",
            f"{name} already has a card, but {run.folder} has no node: mount its disk, or restore its backup",
        )


def join(run: Run, network_files: NetworkFiles) -> bool:
    """Join the network once its files have arrived. Return whether the node then belongs to it."""
    network = run.member.document.network
    if run.has_joined:
        genesis = ceremony.read_genesis(run.config.genesis_path)
        _require_same_network(run, network_files, genesis)
        _report_other_genesis(run, network_files.founders, genesis)
        run.outcome.chain_id = genesis.chain_id.hex()
        _update_peers(run, network_files)
        return True
    if network_files.missing_paths or not (network.founders or network.genesis or network.invitation):
        names = listed([str(path) for path in network_files.missing_paths]) or "a [network] table"
        advice = "" if network.invitation else f" Send {run.folder / CARD_FILE} to the other members."
        run.wait("member", f"Joining the network needs {names}.{advice}")
    elif network.invitation:
        _accept_invitation(run, run.member.path(network.invitation))
    else:
        _install_genesis(run, network_files)
    return run.outcome.chain_id is not None


def _install_genesis(run: Run, network_files: NetworkFiles) -> None:
    member, founders = run.member, network_files.founders
    network = member.document.network
    genesis = founders.genesis() if founders else ceremony.read_genesis(member.path(network.genesis))
    if not network.newcomer and member.config.node.role == "validator":
        own_key = ceremony.read_card(run.folder / CARD_FILE).node_key if run.exists else None
        if own_key is None or own_key not in genesis.validator_set:
            raise Refused("founding.not_a_founder", f"the founders' cards lack {run.folder / CARD_FILE}")
    peers = [*(card.peer for card in network_files.cards), *_listed_peers(member)]
    run.change(
        f"Join the network {genesis.network}, whose chain id is {genesis.chain_id.hex()}.",
        lambda: joining_node.install_genesis(run.config, genesis, peers),
    )
    run.outcome.chain_id = genesis.chain_id.hex()
    run.outcome.notes.append("Compare the chain id with the other members by telephone.")
    if founders and (warning := presets.FAULT_WARNINGS.get(len(founders.cards))):
        run.outcome.notes.append(warning)


def _accept_invitation(run: Run, path: Path) -> None:
    invitation, document = read_invitation(path), run.member.document
    if invitation.name != document.name:
        raise invalid(run.member.file, "name", f"{path} invites {invitation.name}")

    def accept() -> None:
        set_values(run.folder / CONFIG_FILE, {"node.role": invitation.node})
        answer = join_by_invitation(path, run.folder, document.address, None, will_start=True)
        run.outcome.notes += [f"Invitation: {line}." for line in str(answer.shown).splitlines()[1:]]

    run.change(
        f"Join the network {invitation.network} with the invitation, and apply for membership.", accept
    )
    run.outcome.chain_id = invitation.document().chain_id.hex()


def _require_same_network(run: Run, network_files: NetworkFiles, genesis: Genesis) -> None:
    """Check the file against the node's genesis. A later release would build another one from the founders' file."""
    network, founders, chain_id = run.member.document.network, network_files.founders, genesis.chain_id
    is_same = True
    if founders is not None:
        is_same = (founders.document.name, founders.time_ms) == (genesis.network, genesis.time_ms)
        is_same &= founders.document.chain_id in ("", chain_id.hex())
    elif network.genesis and exists(path := run.member.path(network.genesis)):
        is_same = ceremony.read_genesis(path).chain_id == chain_id
    if not is_same:
        raise Refused(
            "founding.already_joined", f"{run.folder} belongs to {genesis.network}, {chain_id.hex()}"
        )


def _report_other_genesis(run: Run, founders: Founders | None, genesis: Genesis) -> None:
    """Report a founders' file that gives another genesis. Once the node has run, a vote or an upgrade may be why."""
    if founders is None or founders.document.chain_id:
        return
    if founders.missing_cards and len(founders.document.members) == len(genesis.validators):
        return
    with suppress(Refused):
        if founders.genesis().chain_id == genesis.chain_id:
            return
    (run.outcome.notes if exists(run.config.ports_path) else run.outcome.kept).append(
        f"The node has the chain id {genesis.chain_id.hex()}, but {founders.file.path} now gives another genesis. "
        "If the other members have the same id, put it in that file as chain_id. Otherwise, the node is not on "
        'their network: see "If the chain IDs differ" in the installation guide.'
    )


def _listed_peers(member: Member) -> list[Peer]:
    return from_json_value(member.settings.get("p2p", {}).get("peers", []), list[Peer])


def _update_peers(run: Run, network_files: NetworkFiles) -> None:
    """Update addresses. A founder's card adds no peer, because that founder may have left or replaced its key."""
    known_peers = {peer.key: peer for peer in run.config.p2p.peers}
    founder_cards = network_files.founders.cards if network_files.founders else []
    own_key = ceremony.read_card(run.folder / CARD_FILE).node_key
    peers = [
        card.peer for card in network_files.cards if card not in founder_cards or card.node_key in known_peers
    ]
    announced_addresses = addresses_after_moves(
        run.config
    )  # A card has no date, so it may be older than a move.
    run.outcome.notes += (
        f"{peer.name} has announced the address {announced_addresses[peer.key]}, so the one on its card is not used."
        for peer in peers
        if peer.key != own_key and announced_addresses.get(peer.key, peer.address) != peer.address
    )
    peers = [replace(peer, address=announced_addresses.get(peer.key, peer.address)) for peer in peers]
    saved_peers = read_peers(run.config.peers_path) if exists(run.config.peers_path) else []
    unnamed_keys = {
        peer.key for peer in saved_peers if not peer.name
    }  # The node may have learned their addresses.
    new_peers: Sequence[Peer] = [
        peer
        for peer in {peer.key: peer for peer in (*peers, *_listed_peers(run.member))}.values()
        if peer.key != own_key
        and (
            peer.key not in known_peers
            or known_peers[peer.key].address != peer.address
            or (peer.name and peer.key in unnamed_keys)
        )
    ]
    run.change(
        [f"Reach {peer.name or peer.key.hex()} at {peer.address}." for peer in new_peers],
        lambda: ceremony.add_peers(run.config, new_peers),
    )
    if new_peers and is_running(run.config):
        run.wait("restart", "Reload or restart the node, so that it uses the new addresses.")


def connect(run: Run) -> None:
    """Find out whether the ledger's part of the file can be applied now, and otherwise what it waits for."""
    start_command = shlex.join(["consilium", "node", "start", str(run.folder)])
    stopped_text = f"Staff and keys need a running node, so start its service or `{start_command}`."
    if run.member.config.node.is_remote:
        start_command = shlex.join(["consilium", "gateway", "start", str(run.folder)])
        stopped_text = f"Staff and keys need a running gateway, so start it with `{start_command}`."
    if not run.has_joined:
        return run.wait("node", stopped_text)
    try:
        status = asyncio.run(target(str(run.folder)).status())
    except Refused as refusal:
        if not is_node_error(refusal):
            raise
        return run.wait("node", stopped_text)
    if not status["healthy"] or not status["height"]:
        reason = status.get("reason") or "the network has no block yet"
        run.outcome.outage = (
            f"Enrolling staff and registering keys need a working network, but the node reports: {reason}."
        )
        return run.wait("member", run.outcome.outage)
    if run.on_ledger(lambda session: session.state(IDENTITIES, session.identity)) is None:
        return run.wait(
            "vote", "The members must vote to admit the institution: see `consilium governance list`."
        )
    run.is_online = True
    return None


def compare_terms(run: Run, network_files: NetworkFiles) -> None:
    """List the terms in the founders' file that the network does not have. Only a vote can change them."""
    founders = network_files.founders
    if founders is None or not run.is_online:
        return

    async def compare(session: Session) -> None:
        versions = {rule.name: rule.version for rule in (await rules.overview(session.rpc)).in_force}
        for name, version in founders.versions.items():
            if versions.get(name, 0) != version:
                option = f"--version {version}" if version else "--off"
                run.wait("vote", f"The members must vote for `consilium governance switch {name} {option}`.")
        settings = await session.state(SETTINGS) or DEFAULTS
        for name in founders.document.settings:
            if getattr(settings, name) != (value := getattr(founders.settings, name)):
                run.wait(
                    "vote", f"The members must vote to set {name} to {value}: see `consilium governance`."
                )
        if founders.missing_cards:
            return
        terms = founders.terms()
        if (wanted_rule := terms.sharing_rule(card.institution for card in founders.cards)) is not None:
            rule = await session.state(choices.RULE)
            # The members may have added providers since the founding, so only a missing one counts.
            providers = set(terms.providers or ())
            if rule is None or rule.default != terms.sharing or not providers <= set(rule.providers):
                # The vote replaces the list, so the command names the current providers too.
                listed_ids = sorted({*providers, *(rule or wanted_rule).providers})
                options = "".join(f" --provider {provider.hex()}" for provider in listed_ids)
                command = f"consilium governance sharing {terms.sharing}{options}"
                run.wait("vote", f"The members must vote for `{command}`.")
        institutions = await session.states(IDENTITIES, [card.institution for card in founders.cards])
        for card, institution in zip(founders.cards, institutions, strict=True):
            if institution is None:
                run.wait(
                    "vote", f"The members must vote to admit {card.name}: see `consilium network invite`."
                )
                continue
            for role in sorted(
                {"issuer", "authority"} & {*terms.roles(card.institution)} - {*institution.roles}
            ):
                run.wait("vote", f"The members must vote to make {card.name} an {role}.")

    run.on_ledger(compare)
