"""Protocol upgrades: state determines which contract versions a network runs, regardless of what a node has installed.

A network runs one version of the shared contracts (the protocol version) and one version of each active
application. Institutions vote to activate, deactivate or change a version from a given time. The versions in force
for a block follow from its parent's state and block time, so all nodes switch at the same block. An operation that
is not in force fails with `transaction.unknown_operation` without its body being read, exactly as on a node that
lacks it.

An upgrade needs two quorums of validators before its activation time: institutions that approve it, and nodes that
report supporting the version. Otherwise it lapses. Deactivation needs only the approvals.

A network whose state has no entry runs the first release's versions (`RELEASED`), which had no upgrade vote. It
first votes on a proposal with a fixed id that leaves the settings unchanged, so that the first release can execute
it. Once that is accepted, protocol version 2 and the operations below are in force. New networks start with the
newest version.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, EventKind, OperationSpec, Quota, Rank
from consilium.contracts.kernel.switches import (
    CARE_VERSION_MIN as CARE_VERSION_MIN,
    NAME_CHARS_MAX as NAME_CHARS_MAX,
    POWERS_VERSION_MIN as POWERS_VERSION_MIN,
    SHARED as SHARED,
    SHARING_VERSION_MIN as SHARING_VERSION_MIN,
    SWITCHES as SWITCHES,
    SWITCHES_MAX as SWITCHES_MAX,
    VERSION_MAX as VERSION_MAX,
    WAITING_MAX as WAITING_MAX,
    Name as Name,
    Rules as Rules,
    Switch as Switch,
    Switched as Switched,
    Switches as Switches,
    Version as Version,
)
from consilium.contracts.network import ballot
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.ledger.weight import Weight

CUSTODY_VERSION_MIN: Final = 5
"""The first protocol version with replication, re-sharing and the replacement of encryption keys."""
SOLO_PROPOSALS_MAX: Final = 2
"""The maximum number of pending upgrades that only their proposer has approved, so that one institution cannot fill the
list of pending upgrades.
"""
AHEAD_MS_MAX: Final = 365 * 24 * 60 * 60 * 1000
FIRST_VOTES_MAX: Final = 64
"""The number of attempts that a first-release network has to vote for protocol version 2."""
_FIRST_VOTE: Final = Tag("consilium/rules/2")


class FoundRules(codec.Wire, frozen=True):
    """`rules.found`: in the genesis document only, sets the initial contract versions, sorted by name and without
    duplicates.
    """

    rules: Annotated[list[Rules], msgspec.Meta(max_length=SWITCHES_MAX), fields.RULE]


class SwitchRules(codec.Wire, frozen=True):
    """`rules.switch`: an institution that runs a validator proposes activating a version from a given time, or
    approves an identical proposal. The proposer may change the time until another institution has approved.
    """

    name: Name
    version: Version
    from_ms: fields.Instant


class Equipped(codec.Wire, frozen=True):
    """`rules.equipped`: the institution that runs the validator `key` reports that it supports a proposed version.

    Nodes send this automatically.
    """

    name: Name
    version: Version
    key: fields.ValidatorKey


class SwitchChanged(codec.Wire, frozen=True):
    """The data of upgrade events: the counts of approving, ready and required validators."""

    name: Name
    version: Version
    from_ms: fields.Instant
    approving: Annotated[codec.Uint, fields.BALLOT]
    equipped: Annotated[codec.Uint, fields.BALLOT]
    needed: Annotated[codec.Uint, fields.BALLOT]


RELEASED: Final = (Rules("recovery", 1), Rules(SHARED, 1))
"""The versions of a network whose state has no upgrade entry."""
PROPOSED: Final = EventKind("rules.proposed", SwitchChanged)
APPROVED: Final = EventKind("rules.approved", SwitchChanged)
EQUIPPED: Final = EventKind("rules.equipped", SwitchChanged)


# --- queries ----------------------------------------------------------------------------------------------------------


def in_force(state: StateReader, time_ms: int) -> tuple[Rules, ...]:
    """Return the contract versions, sorted by name, for the block whose parent has this state and block time."""
    if SWITCHES.get(state) is None:
        last_attempt = last_vote(state)
        if last_attempt is None or last_attempt[1].outcome != "accepted":
            return RELEASED
    versions_by_name = {upgrade.name: upgrade.version for upgrade in past(state, time_ms) if upgrade.is_due}
    return tuple(
        Rules(name, versions_by_name[name]) for name in sorted(versions_by_name) if versions_by_name[name]
    )


def shared_version(state: StateReader, time_ms: int) -> int:
    """Return the protocol version in force, so that clients submit only operations that the network supports."""
    return next(contract.version for contract in in_force(state, time_ms) if contract.name == SHARED)


def last_with_powers(state: StateReader, time_ms: int) -> Switched | None:
    """Return the latest activation of protocol version 7 or later, even if the network has returned from it since."""
    activations = [
        upgrade
        for upgrade in past(state, time_ms)
        if upgrade.name == SHARED and upgrade.is_due and upgrade.version >= POWERS_VERSION_MIN
    ]
    return activations[-1] if activations else None


def first_vote(attempt: int) -> bytes:
    """Return the fixed proposal id of a first-release network's nth attempt to enable protocol version 2."""
    return _FIRST_VOTE.digest(attempt.to_bytes(2, "big"))[:16]


def last_vote(state: StateReader) -> tuple[int, ballot.Proposal] | None:
    """Return the latest attempt to enable protocol version 2 as (attempt number, proposal), or None."""
    last_attempt = None
    for attempt in range(FIRST_VOTES_MAX):
        proposal = ballot.PROPOSALS.get(state, first_vote(attempt))
        if proposal is None:
            break
        last_attempt = attempt, proposal
        if proposal.outcome == "accepted":
            break
    return last_attempt


def past(state: StateReader, time_ms: int) -> list[Switched]:
    """Return the upgrades whose activation time has passed: those in force and those that lapsed recently."""
    switches = _switches(state)
    upgrades = switches.past + [_as_past(upgrade) for upgrade in switches.waiting]
    return [upgrade for upgrade in upgrades if upgrade.from_ms <= time_ms]


def waiting(state: StateReader, time_ms: int) -> list[Switch]:
    """Return the upgrades whose activation time is in the future, whether accepted or not."""
    return [upgrade for upgrade in _switches(state).waiting if time_ms < upgrade.from_ms]


def founded(rules: Iterable[Rules]) -> FoundRules:
    """Build the genesis operation that activates these contract versions."""
    return FoundRules(sorted(rules, key=lambda contract: contract.name))


# --- handlers -------------------------------------------------------------------------------------------------------


def _set_at_genesis(body: FoundRules, context: OperationContext) -> None:
    names = [contract.name for contract in body.rules]
    if names != sorted({*names}) or SHARED not in names or SWITCHES.get(context.state) is not None:
        raise Refused(
            "genesis.malformed",
            "its contract versions must include the shared contracts, be sorted by name and have no "
            "duplicates",
        )
    SWITCHES.put(context.state, Switches(_active_from_genesis(body.rules), []))


def _switch(body: SwitchRules, context: OperationContext) -> SwitchChanged:
    validators = _validators(context)
    if all(validator.institution != context.sender for validator in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    upgrade = _find_pending(body.name, body.version, context)
    if upgrade is None:
        upgrade = _new_upgrade(body, context)
    elif upgrade.from_ms != body.from_ms:
        if upgrade.approvals != [context.sender]:
            raise Refused("rules.other_time", f"the pending proposal activates at {upgrade.from_ms} ms")
        upgrade = _new_upgrade(body, context)
    elif context.sender in upgrade.approvals:
        raise Refused("rules.approved_already", body.name)
    approvals = [*upgrade.approvals, context.sender]
    approving_votes = sum(1 for validator in validators.validators if validator.institution in approvals)
    approved_upgrade = msgspec.structs.replace(
        upgrade, approvals=approvals, is_accepted=upgrade.is_accepted or approving_votes >= validators.quorum
    )
    event_kind = APPROVED if upgrade.approvals else PROPOSED
    return _store_switch(approved_upgrade, event_kind, context)


def _report_support(body: Equipped, context: OperationContext) -> SwitchChanged:
    validators = _validators(context)
    if all(
        (validator.key, validator.institution) != (body.key, context.sender)
        for validator in validators.validators
    ):
        raise Refused("governance.not_validator", body.key.hex())
    upgrade = _find_pending(body.name, body.version, context)
    if upgrade is None:
        raise Refused("rules.not_proposed", f"{body.name}, version {body.version}")
    if body.key in upgrade.equipped:
        raise Refused("rules.equipped_already", body.key.hex())
    ready_keys = [validator_key for validator_key in upgrade.equipped if validator_key in validators] + [
        body.key
    ]
    updated_upgrade = msgspec.structs.replace(
        upgrade, equipped=ready_keys, is_equipped=upgrade.is_equipped or len(ready_keys) >= validators.quorum
    )
    return _store_switch(updated_upgrade, EQUIPPED, context)


# --- internal ---------------------------------------------------------------------------------------------------------


def _version_2_rules() -> tuple[Rules, ...]:
    """Return the versions that a first-release network runs after enabling protocol version 2."""
    return tuple(
        Rules(contract.name, 2 if contract.name == SHARED else contract.version) for contract in RELEASED
    )


def _switches(state: StateReader) -> Switches:
    return SWITCHES.get(state) or Switches(_active_from_genesis(_version_2_rules()), [])


def _active_from_genesis(rules: Iterable[Rules]) -> list[Switched]:
    return [Switched(contract.name, contract.version, 0, True) for contract in rules]


def _as_past(upgrade: Switch) -> Switched:
    return Switched(upgrade.name, upgrade.version, upgrade.from_ms, upgrade.is_due)


def _find_pending(contract_name: str, version: int, context: OperationContext) -> Switch | None:
    target_version = Rules(contract_name, version)
    return next(
        (upgrade for upgrade in waiting(context.state, context.time_ms) if upgrade.rules == target_version),
        None,
    )


def _new_upgrade(body: SwitchRules, context: OperationContext) -> Switch:
    if not context.time_ms < body.from_ms <= context.time_ms + AHEAD_MS_MAX:
        raise Refused(
            "rules.bad_time", f"the activation time {body.from_ms} ms is past or more than a year ahead"
        )
    if body.name == SHARED and body.version < 2:
        raise Refused("rules.no_way_back", f"{SHARED}, version {body.version}")
    target_version = Rules(body.name, body.version)
    other_upgrades = [
        upgrade for upgrade in waiting(context.state, context.time_ms) if upgrade.rules != target_version
    ]
    versions_by_name = {
        contract.name: contract.version for contract in in_force(context.state, context.time_ms)
    }
    # The current version may be scheduled after another pending upgrade, which is how an agreed upgrade is
    # reverted.
    is_changed_before = any(
        upgrade.name == body.name and upgrade.from_ms < body.from_ms for upgrade in other_upgrades
    )
    if versions_by_name.get(body.name, 0) == body.version and not is_changed_before:
        raise Refused("rules.in_force_already", f"{body.name}, version {body.version}")
    if len(other_upgrades) >= WAITING_MAX:
        raise Refused("rules.too_many", f"{WAITING_MAX} upgrades are already pending")
    if sum(upgrade.approvals == [context.sender] for upgrade in other_upgrades) >= SOLO_PROPOSALS_MAX:
        raise Refused(
            "rules.too_many",
            f"this institution already has {SOLO_PROPOSALS_MAX} pending upgrades that no other has approved",
        )
    return Switch(body.name, body.version, body.from_ms, [], [], False, body.version == 0)


def _store_switch(new_upgrade: Switch, event_kind: EventKind, context: OperationContext) -> SwitchChanged:
    """Store an upgrade and emit its event.

    The entry retains only the active and recently lapsed upgrades, and `last_with_powers`. Events hold the rest.
    """
    state, time_ms = context.state, context.time_ms
    past_upgrades = past(state, time_ms)
    latest_by_name = {upgrade.name: upgrade for upgrade in past_upgrades if upgrade.is_due}
    retained_upgrades = [upgrade for upgrade in latest_by_name.values() if upgrade.version]
    activation = last_with_powers(state, time_ms)
    if activation is not None and activation not in retained_upgrades:
        retained_upgrades.insert(0, activation)
    retained_upgrades += [upgrade for upgrade in past_upgrades if not upgrade.is_due][-WAITING_MAX:]
    other_upgrades = [upgrade for upgrade in waiting(state, time_ms) if upgrade.rules != new_upgrade.rules]
    switches = Switches(
        _sort_by_activation(retained_upgrades), _sort_by_activation([*other_upgrades, new_upgrade])
    )
    if len(switches.past) > SWITCHES_MAX:
        raise Refused("rules.too_many", f"{len(retained_upgrades)} past upgrades are stored")
    SWITCHES.put(state, switches)
    validators = _validators(context)
    approving_votes = sum(
        1 for validator in validators.validators if validator.institution in new_upgrade.approvals
    )
    event = SwitchChanged(
        new_upgrade.name,
        new_upgrade.version,
        new_upgrade.from_ms,
        approving_votes,
        len(new_upgrade.equipped),
        validators.quorum,
    )
    event_kind.emit(context, [context.sender], event)
    return event


def _sort_by_activation[S: (Switch, Switched)](upgrades: list[S]) -> list[S]:
    return sorted(upgrades, key=lambda upgrade: upgrade.from_ms)


def _validators(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    decided_set = ballot.VALIDATORS.get(context.state)
    identity.require(context.state, context.sender)
    return context.validators if decided_set is None else ValidatorSet(decided_set.validators)


CONTRACT: Final = Contract(
    name="rules",
    operations=(
        OperationSpec("rules.found", FoundRules, _set_at_genesis, founding=True),
        OperationSpec(
            "rules.switch",
            SwitchRules,
            _switch,
            SwitchChanged,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
        OperationSpec(
            "rules.equipped",
            Equipped,
            _report_support,
            SwitchChanged,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    slots=(SWITCHES,),
    events=(PROPOSED, APPROVED, EQUIPPED),
)
