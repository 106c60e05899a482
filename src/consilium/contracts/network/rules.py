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
from typing import Annotated, Final, TypeVar

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, EventKind, OperationSpec, Quota, Rank
from consilium.contracts.network import ballot
from consilium.contracts.network.switches import (
    NAME_CHARS_MAX as NAME_CHARS_MAX,
    SHARED as SHARED,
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
ALONE_MAX: Final = 2
"""The maximum number of pending upgrades that only their proposer has approved, so that one institution cannot fill
the list.
"""
AHEAD_MS_MAX: Final = 365 * 24 * 60 * 60 * 1000
FIRST_VOTES_MAX: Final = 64
"""The number of attempts that a first-release network has to vote for protocol version 2."""
_FIRST_VOTE: Final = Tag("consilium/rules/2")

_S = TypeVar("_S", "Switch", "Switched")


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
        last = last_vote(state)
        if last is None or last[1].outcome != "accepted":
            return RELEASED
    found = {one.name: one.version for one in past(state, time_ms) if one.is_due}
    return tuple(Rules(name, found[name]) for name in sorted(found) if found[name])


def shared_version(state: StateReader, time_ms: int) -> int:
    """Return the protocol version in force, so that clients submit only operations that the network supports."""
    return next(one.version for one in in_force(state, time_ms) if one.name == SHARED)


def first_vote(attempt: int) -> bytes:
    """Return the fixed proposal id of a first-release network's nth attempt to enable protocol version 2."""
    return _FIRST_VOTE.digest(attempt.to_bytes(2, "big"))[:16]


def last_vote(state: StateReader) -> tuple[int, ballot.Proposal] | None:
    """Return the latest attempt to enable protocol version 2 as (attempt number, proposal), or None."""
    found = None
    for attempt in range(FIRST_VOTES_MAX):
        proposal = ballot.PROPOSALS.get(state, first_vote(attempt))
        if proposal is None:
            break
        found = attempt, proposal
        if proposal.outcome == "accepted":
            break
    return found


def past(state: StateReader, time_ms: int) -> list[Switched]:
    """Return the upgrades whose activation time has passed: those in force and those that lapsed recently."""
    known = _switches(state)
    over = known.past + [_over(one) for one in known.waiting]
    return [one for one in over if one.from_ms <= time_ms]


def waiting(state: StateReader, time_ms: int) -> list[Switch]:
    """Return the upgrades whose activation time is in the future, whether accepted or not."""
    return [one for one in _switches(state).waiting if time_ms < one.from_ms]


def founded(rules: Iterable[Rules]) -> FoundRules:
    """Build the genesis operation that activates these contract versions."""
    return FoundRules(sorted(rules, key=lambda one: one.name))


# --- handlers -------------------------------------------------------------------------------------------------------


def _found(body: FoundRules, context: OperationContext) -> None:
    names = [one.name for one in body.rules]
    if names != sorted({*names}) or SHARED not in names or SWITCHES.get(context.state) is not None:
        raise Refused(
            "genesis.malformed",
            "its contract versions must include the shared contracts, be sorted by name and have no "
            "duplicates",
        )
    SWITCHES.put(context.state, Switches(_at_once(body.rules), []))


def _switch(body: SwitchRules, context: OperationContext) -> SwitchChanged:
    validators = _validators(context)
    if all(one.institution != context.sender for one in validators.validators):
        raise Refused("governance.no_validator", context.sender.hex())
    found = _named(body.name, body.version, context)
    if found is None:
        found = _proposed(body, context)
    elif found.from_ms != body.from_ms:
        if found.approvals != [context.sender]:
            raise Refused("rules.other_time", f"the pending proposal activates at {found.from_ms} ms")
        found = _proposed(body, context)
    elif context.sender in found.approvals:
        raise Refused("rules.approved_already", body.name)
    approvals = [*found.approvals, context.sender]
    weight = sum(1 for one in validators.validators if one.institution in approvals)
    changed = msgspec.structs.replace(
        found, approvals=approvals, is_accepted=found.is_accepted or weight >= validators.quorum
    )
    kind = APPROVED if found.approvals else PROPOSED
    return _store_switch(changed, kind, context)


def _equipped(body: Equipped, context: OperationContext) -> SwitchChanged:
    validators = _validators(context)
    if all((one.key, one.institution) != (body.key, context.sender) for one in validators.validators):
        raise Refused("governance.not_validator", body.key.hex())
    found = _named(body.name, body.version, context)
    if found is None:
        raise Refused("rules.not_proposed", f"{body.name}, version {body.version}")
    if body.key in found.equipped:
        raise Refused("rules.equipped_already", body.key.hex())
    having = [one for one in found.equipped if one in validators] + [body.key]
    changed = msgspec.structs.replace(
        found, equipped=having, is_equipped=found.is_equipped or len(having) >= validators.quorum
    )
    return _store_switch(changed, EQUIPPED, context)


# --- internal ---------------------------------------------------------------------------------------------------------


def _upgraded() -> tuple[Rules, ...]:
    """Return the versions that a first-release network runs after enabling protocol version 2."""
    return tuple(Rules(one.name, 2 if one.name == SHARED else one.version) for one in RELEASED)


def _switches(state: StateReader) -> Switches:
    return SWITCHES.get(state) or Switches(_at_once(_upgraded()), [])


def _at_once(rules: Iterable[Rules]) -> list[Switched]:
    return [Switched(one.name, one.version, 0, True) for one in rules]


def _over(switch: Switch) -> Switched:
    return Switched(switch.name, switch.version, switch.from_ms, switch.is_due)


def _named(name: str, version: int, context: OperationContext) -> Switch | None:
    wanted = Rules(name, version)
    return next((one for one in waiting(context.state, context.time_ms) if one.rules == wanted), None)


def _proposed(body: SwitchRules, context: OperationContext) -> Switch:
    if not context.time_ms < body.from_ms <= context.time_ms + AHEAD_MS_MAX:
        raise Refused(
            "rules.bad_time", f"the activation time {body.from_ms} ms is past or more than a year ahead"
        )
    if body.name == SHARED and body.version < 2:
        raise Refused("rules.no_way_back", f"{SHARED}, version {body.version}")
    wanted = Rules(body.name, body.version)
    others = [one for one in waiting(context.state, context.time_ms) if one.rules != wanted]
    current = {one.name: one.version for one in in_force(context.state, context.time_ms)}
    # The current version may be scheduled after another pending upgrade, which is how an agreed upgrade is
    # reverted.
    is_changed_before = any(one.name == body.name and one.from_ms < body.from_ms for one in others)
    if current.get(body.name, 0) == body.version and not is_changed_before:
        raise Refused("rules.in_force_already", f"{body.name}, version {body.version}")
    if len(others) >= WAITING_MAX:
        raise Refused("rules.too_many", f"{WAITING_MAX} upgrades are already pending")
    if sum(one.approvals == [context.sender] for one in others) >= ALONE_MAX:
        raise Refused(
            "rules.too_many",
            f"this institution already has {ALONE_MAX} pending upgrades that no other has approved",
        )
    return Switch(body.name, body.version, body.from_ms, [], [], False, body.version == 0)


def _store_switch(switch: Switch, kind: EventKind, context: OperationContext) -> SwitchChanged:
    """Store an upgrade and emit its event.

    Only active and recently lapsed past upgrades are retained; events hold the rest.
    """
    state, time_ms = context.state, context.time_ms
    over = past(state, time_ms)
    last = {one.name: one for one in over if one.is_due}
    kept = [one for one in last.values() if one.version]
    kept += [one for one in over if not one.is_due][-WAITING_MAX:]
    others = [one for one in waiting(state, time_ms) if one.rules != switch.rules]
    known = Switches(_in_time(kept), _in_time([*others, switch]))
    if len(known.past) > SWITCHES_MAX:
        raise Refused("rules.too_many", f"{len(kept)} past upgrades are stored")
    SWITCHES.put(state, known)
    validators = _validators(context)
    approving = sum(1 for one in validators.validators if one.institution in switch.approvals)
    told = SwitchChanged(
        switch.name, switch.version, switch.from_ms, approving, len(switch.equipped), validators.quorum
    )
    kind.emit(context, [context.sender], told)
    return told


def _in_time(switches: list[_S]) -> list[_S]:
    return sorted(switches, key=lambda one: one.from_ms)


def _validators(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    decided = ballot.VALIDATORS.get(context.state)
    identity.require(context.state, context.sender)
    return context.validators if decided is None else ValidatorSet(decided.validators)


CONTRACT: Final = Contract(
    name="rules",
    operations=(
        OperationSpec("rules.found", FoundRules, _found, founding=True),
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
            _equipped,
            SwitchChanged,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    slots=(SWITCHES,),
    events=(PROPOSED, APPROVED, EQUIPPED),
)
