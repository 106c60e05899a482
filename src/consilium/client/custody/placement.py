"""Choose a new patient's custodians from the network's current members, according to its replication factor."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.custody import institutions
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.kernel import settings
from consilium.contracts.network import ballot, replication, rules
from consilium.contracts.network.replication import Placement
from consilium.contracts.people import identity as identities
from consilium.contracts.records import departures
from consilium.ledger import codec
from consilium.ledger.genesis import Genesis
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, identity_of


class Membership(NamedTuple):
    """The network's replication factor and smallest sensitive threshold, and the institutions that can be custodians.

    `members` run a validator, and `excluded` run one but cannot be given records. `observers` are the founders that
    never ran one; they fill the sensitive compartments of a network that has too few members.
    """

    factor: int
    sensitive_threshold_min: int
    members: Sequence[bytes]
    excluded: frozenset[bytes]
    observers: Sequence[bytes]

    @property
    def is_replicated(self) -> bool:
        """Whether the network replicates general records."""
        return min(self.factor, len(self.members)) >= replication.FACTOR_MIN

    def place(self, custodian: bytes, others: Sequence[bytes], *, general: bool) -> Placement:
        """Place a compartment with `custodian` first. A sensitive one includes all `others` that are not excluded."""
        factor = self.factor if self.is_replicated else replication.UNREPLICATED
        # Only a validator can fetch envelopes by itself, so a general compartment prefers no other institution.
        others = [one for one in others if (one in self.members if general else one not in self.excluded)]
        first = list(dict.fromkeys([custodian, *others]))
        least = self.sensitive_threshold_min
        chosen = replication.choose(
            self.members, first, general=general, factor=factor, sensitive_threshold_min=least
        )
        if general:
            return chosen
        candidates = tuple(dict.fromkeys([*first, *chosen.custodians, *self.observers]))
        custodians = candidates[: max(len(first), len(chosen.custodians), least + 1)]
        return Placement(custodians, min(max(chosen.threshold, least), len(custodians)))


async def membership(session: Session) -> Membership:
    """Read the current membership from certified state and from the node's list of validators."""
    status = await session.rpc.status()
    running = {bytes.fromhex(one["institution"]) for one in status["validators"]}
    observers = _founders_without_validator(session.genesis)
    keys = [rules.SWITCHES.key(), ballot.REPLICATION.key(), settings.SETTINGS.key()]
    for one in (*running, *observers):
        keys += [identities.IDENTITIES.key(one), departures.DEPARTURES.key(one)]
    known = dict(zip(keys, await session.rpc.states(keys), strict=True))

    def read(state: StateReader) -> Membership:
        members = replication.members(state, running)
        return Membership(
            replication.factor(state, status["tip_time_ms"]),
            settings.current(state).sensitive_threshold_min,
            members,
            frozenset(running.difference(members)),
            [one for one in observers if replication.members(state, [one])],
        )

    return await CertifiedState(session.rpc, known).judge(read)


async def with_relays(session: Session, named: Mapping[bytes, RpcClient]) -> Mapping[bytes, RpcClient]:
    """On a replicated network, add clients that reach the other institutions through the session's node.

    No custodian can decrypt alone there, so key shares must also reach the custodians that a caller did not name.
    """
    if not (await membership(session)).is_replicated:
        return named
    return {**await institutions.discover(session.rpc), **named}


def _founders_without_validator(genesis: Genesis) -> list[bytes]:
    bodies = [one.body for one in genesis.operations if one.name == "identity.found"]
    founders = [codec.decode(body, identities.FoundInstitution, OPERATION_BODY_BYTES_MAX) for body in bodies]
    running = {one.institution for one in genesis.validators}
    return [one for one in (identity_of(founder.key) for founder in founders) if one not in running]
