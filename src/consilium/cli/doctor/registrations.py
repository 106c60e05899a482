"""Read what the checks need to know about an institution: from its database, and from the ledger."""

from __future__ import annotations

from typing import NamedTuple

from consilium.client.rpc import RpcClient
from consilium.config.institution_wallet import open_wallet
from consilium.config.sections import Config
from consilium.config.sections.gateway import roles_by_group
from consilium.contracts.network.operator_list import OPERATOR_LISTS
from consilium.contracts.people import identity
from consilium.contracts.people.online_keys import KEY_SETS, KeySet
from consilium.database.layout import was_created


class Registrations(NamedTuple):
    """What the operator has entered in the database.

    Attributes:
        given_roles: The roles that a member of staff has, or that a group gives.
        mappable_roles: The roles that a group may give.
        patient_apps: The ids of the clients that patients authorise.
    """

    given_roles: frozenset[str]
    mappable_roles: frozenset[str]
    has_drug_table: bool = False
    patient_apps: tuple[str, ...] = ()


class Authority(NamedTuple):
    """An institution's roles, online keys and operators on the ledger, and whether the network issues licences."""

    roles: list[str]
    key_set: KeySet | None
    has_operators: bool
    has_issuer: bool


def read_registrations(config: Config) -> Registrations:
    """Read the database, without creating it or asking for a passphrase. Raises Refused if it cannot be opened."""
    from consilium.appkit.policy.access import Assignment
    from consilium.appkit.policy.roles import shipped_roles
    from consilium.cli.gateway.roles import application_roles
    from consilium.database import open_database, terminology
    from consilium.gateway.protocols.applications.roles import StaffRoles, administers
    from consilium.gateway.protocols.smart.client_registry import Clients
    from consilium.gateway.protocols.smart.store import Store
    from consilium.runtime.clock import wall_ms

    directory_roles = frozenset[str]().union(*roles_by_group(config.login.group_roles).values())
    installed_roles = frozenset({*shipped_roles(), *application_roles()})
    if not was_created(config):
        return Registrations(directory_roles, installed_roles)
    with open_database(config, open_wallet(config)) as database:
        staff_roles = StaffRoles(database)
        definitions = staff_roles.definitions()
        own_roles = [staff_roles.of(person.practitioner) for person in Store(database, wall_ms).people()]
        database.prepare(terminology.SCHEMA)
        with database.read() as transaction:
            has_drug_table = terminology.load(transaction).has_drugs
        return Registrations(
            frozenset(
                Assignment(tuple(directory_roles.union(*own_roles)), definitions=definitions).with_included
            ),
            installed_roles.union(role for role in definitions if not administers([role], definitions)),
            has_drug_table,
            tuple(client.id for client in Clients(database).all().values() if client.for_patients),
        )


async def read_authority(rpc: RpcClient, institution: bytes, voters: list[bytes]) -> Authority | None:
    """Read certified state, or return None if the institution is not a member yet. Raises Refused `rpc.*`."""
    raw_key_set, raw_operators, *raw_identities = await rpc.states(
        [
            KEY_SETS.key(institution),
            OPERATOR_LISTS.key(institution),
            *map(identity.IDENTITIES.key, (institution, *voters)),
        ]
    )
    if raw_identities[0] is None:
        return None
    identities = [identity.IDENTITIES.decode(raw) for raw in raw_identities if raw is not None]
    return Authority(
        list(identities[0].roles),
        None if raw_key_set is None else KEY_SETS.decode(raw_key_set),
        raw_operators is not None and bool(OPERATOR_LISTS.decode(raw_operators).operators),
        any(identity.ISSUER in member.roles for member in identities),
    )
