"""`consilium gateway staff`: map users of the hospital's login system to practitioners on the ledger."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, open_wallet, passphrase
from consilium.appkit.cli.nodes import Node, folder_of
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.signing import institution, person as personal_wallet, signed
from consilium.appkit.policy.roles import shipped_roles
from consilium.cli.context.nodes import config_of
from consilium.cli.gateway.database import database_of, listing_of, require_in_backup
from consilium.cli.gateway.roles import SubjectArgument, application_roles, explain
from consilium.cli.identity.staff import note_name
from consilium.client import wallet as wallets
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.gateway import errors  # noqa: F401 (declares `smart.unknown_person`)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import exists

if TYPE_CHECKING:
    from consilium.gateway.protocols.applications.roles import StaffRoles
    from consilium.gateway.protocols.smart.store import Person, Store

RENEWAL_BATCH_SIZE: Final = 16

app = group()


@contextmanager
def _open_logins(node: Path, wallet: Wallet | None = None) -> Iterator[Store]:
    from consilium.gateway.protocols.smart.store import Store

    with database_of(node, wallet) as database:
        yield Store(database, wall_ms)


def _roles(store: Store) -> StaffRoles:
    from consilium.gateway.protocols.applications.roles import StaffRoles

    return StaffRoles(store.database)


def _require_defined(store: Store, roles: Sequence[str]) -> None:
    if not roles:
        return
    _roles(store).require_local(roles)
    general_roles = (name for name in shipped_roles() if "." not in name)
    valid_roles = [*general_roles, *application_roles(), *_roles(store).definitions()]
    for name in roles:
        if name not in valid_roles:
            raise Refused("cli.bad_value", f"{name} is not a role; the roles are {', '.join(valid_roles)}")


app.command(
    "explain",
    epilog=example("consilium gateway staff explain grace read Condition --category hiv --node demo/node-1"),
)(explain)


@app.command("add", epilog=example("consilium gateway staff add grace 9f3e… --node demo/node-1"))
@signed(by=institution)
async def add(
    session: Session,
    chosen: Node,
    subject: SubjectArgument,
    practitioner: Annotated[
        bytes, argument("ID", "A practitioner that this institution enrolled.", parser=identity_id)
    ],
    name: Annotated[str, option("--name", "The practitioner's display name.")] = "",
    role: Annotated[
        list[str] | None, option("--role", "A role, such as claims.billing-clerk. Repeatable.")
    ] = None,
) -> Answer:
    """Map a login at the FHIR gateway to a practitioner, replacing any earlier mapping."""
    practitioner_identity = await session.identity_of(practitioner)
    if (
        practitioner_identity.kind != identity.PRACTITIONER
        or practitioner_identity.sponsor != session.identity
    ):
        raise Refused("identity.not_the_sponsor", practitioner.hex())
    folder = folder_of(chosen)
    if folder is None:
        raise Refused(
            "cli.bad_value",
            "give the node's folder instead of its address, because it names the database that holds the logins",
        )

    def save_login() -> None:
        from consilium.gateway.protocols.smart.store import Person

        with _open_logins(folder, session.wallet) as store:
            _require_defined(store, role or ())
            store.put_person(Person(subject, practitioner, name))
            if role:
                _roles(store).assign(practitioner, role)
        if name:
            note_name(chosen, practitioner, name)

    await asyncio.to_thread(save_login)
    return Answer(
        {"subject": subject, "practitioner": practitioner.hex()}, f"{subject} is {practitioner.hex()}"
    )


@app.command(
    "roles", epilog=example("consilium gateway staff roles grace claims.billing-clerk --node demo/node-1")
)
@reported
def set_roles(
    subject: SubjectArgument,
    node: options.NodeFolder,
    roles: Annotated[list[str] | None, argument("ROLE...", "The new roles. If omitted, they stay.")] = None,
    none: Annotated[bool, option("--none", "Remove all roles.")] = False,
) -> Answer:
    """Show or replace the roles that decide what a staff member may do."""
    if roles and none:
        raise Refused("cli.bad_value", "give either roles or --none")
    with _open_logins(node) as store:
        _require_defined(store, roles or ())
        if (person := store.person(subject)) is None:
            raise Refused("smart.unknown_person", f"the gateway has no login named {subject}")
        if roles or none:
            _roles(store).assign(person.practitioner, roles or ())
            require_in_backup(store.database)
        assigned_roles = _roles(store).of(person.practitioner)
        directory_roles = _roles(store).from_directory(person.practitioner)
    descriptions = [*assigned_roles, *(f"{role} (from the directory)" for role in directory_roles)]
    return Answer(
        {
            "subject": subject,
            "roles": assigned_roles,
            **({"directory_roles": directory_roles} if directory_roles else {}),
        },
        f"{subject} has {', '.join(descriptions) or 'no role'}",
    )


@app.command(
    "wallet", epilog=example("consilium gateway staff wallet grace --out grace.wallet --node demo/node-1")
)
@signed(by=institution)
async def create_wallet(
    session: Session,
    chosen: Node,
    subject: SubjectArgument,
    out: Annotated[
        Path,
        variant(options.OutFile, "The new wallet's file. Its owner chooses the passphrase.", parser=None),
    ],
    new_passphrase_file: Annotated[
        Path | None, option("--new-passphrase-file FILE", "A file with the new wallet's passphrase.")
    ] = None,
) -> Answer:
    """Give a staff member whom the gateway enrolled a personal wallet, for prescriptions and emergency access.

    Their id stays the same, and with it their roles, their inbox and any patient's block. If the command is
    interrupted, repeat it with the same file.
    """
    from consilium.gateway.protocols.smart.staff_keys import add_personal_key

    def load_person() -> Person | None:
        with _open_logins(config_of(chosen).folder, session.wallet) as store:
            return store.person(subject)

    if (person := await asyncio.to_thread(load_person)) is None:
        raise Refused("smart.unknown_person", f"the gateway has no login named {subject}")
    wallet = await asyncio.to_thread(_saved_wallet, person, out, new_passphrase_file)
    await add_personal_key(session, person, wallet)
    practitioner = person.practitioner.hex()
    return Answer(
        {"subject": subject, "practitioner": practitioner, "key": wallet.signing.public.hex()},
        f"{out} now signs for {subject}, whose id is {practitioner}.",
    )


def _saved_wallet(person: Person, path: Path, passphrase_file: Path | None) -> Wallet:
    """Save a new wallet for a person, or open the one that an interrupted run has saved. This blocks."""
    if exists(path):
        if (wallet := open_wallet(path, passphrase_file)).identity != person.practitioner:
            raise Refused("wallet.exists", f"{path} belongs to someone other than {person.subject}")
        return wallet
    wallet = Wallet.create(person.name or person.subject, "practitioner").speaking_for(person.practitioner)
    wallets.save(wallet, path, passphrase(passphrase_file, f"the new wallet {path}", confirm=True))
    return wallet


@app.command(
    "standby",
    epilog=example("consilium gateway staff standby grace --wallet grace.wallet --node demo/node-1"),
)
@signed(by=personal_wallet)
async def standby(session: Session, chosen: Node, subject: SubjectArgument) -> Answer:
    """Authorise the gateway's standby key with your personal wallet, so that you can log in during an outage.

    A backend service that acts for you needs it too. Your institution holds this key, which can sign as you until you
    revoke it.
    """
    from consilium.client.operations.identity.identity import add_key
    from consilium.gateway.protocols.smart.staff_keys import permanent_wallets

    def standby_wallet() -> Wallet:
        with _open_logins(config_of(chosen).folder) as store:
            login, institution_wallet = store.person(subject), store.database.wallet
        if login is None or login.practitioner != session.identity or institution_wallet is None:
            raise Refused("smart.unknown_person", f"the gateway has no login named {subject} for this wallet")
        return permanent_wallets(institution_wallet, login)[-1]

    wallet = await asyncio.to_thread(standby_wallet)
    if wallet.signing.public not in (await session.identity_of(session.identity)).keys:
        await add_key(session, wallet)
    return Answer(
        {"subject": subject, "key": wallet.signing.public.hex()}, f"{subject} can now log in during an outage"
    )


@app.command("renew", epilog=example("consilium gateway staff renew --node demo/node-1"))
@signed(by=institution)
async def renew(session: Session, chosen: Node) -> Answer:
    """After a theft, end all staff sessions and replace the keys of the practitioners whom the gateway enrolled.

    Run `consilium keys replace` first, and restart the gateways afterwards. It is safe to repeat.
    """
    from consilium.gateway.protocols.smart.staff_keys import renew_keys

    def load_people() -> list[Person]:
        with _open_logins(config_of(chosen).folder, session.wallet) as store:
            return store.people()

    people, failures = await asyncio.to_thread(load_people), []
    for start in range(0, len(people), RENEWAL_BATCH_SIZE):
        batch = {
            person.practitioner: person
            for person in sorted(
                people[start : start + RENEWAL_BATCH_SIZE], key=lambda person: bool(person.sealed)
            )
        }
        outcomes = await asyncio.gather(
            *(renew_keys(session, person) for person in batch.values()), return_exceptions=True
        )
        for person, error in zip(batch.values(), outcomes, strict=True):
            if isinstance(error, Refused) and error.code != "keys.not_replaced":
                failures.append(f"{person.subject}: {error}")
            elif error is not None:
                raise error
    if failures:
        raise Refused(
            "keys.unfinished",
            f"{len(failures)} of {len(people)} people; {'; '.join(failures[:RENEWAL_BATCH_SIZE])}",
        )
    return Answer(
        {"people": len(people)}, f"the stored keys of {len(people)} people are revoked: restart the gateways"
    )


@app.command("list", epilog=example("consilium gateway staff list --node demo/node-1"))
@reported_lookup
def list_(node: options.NodeFolder) -> Answer:
    """List the logins of a node's FHIR gateway and their practitioners."""
    from consilium.node.services.gateway_registrations import list_staff

    people = listing_of(node, "staff", list_staff)
    rows = [(person["subject"], person["practitioner"], person["name"]) for person in people]
    return Answer(people, table(f"{len(people)} people", ("subject", "practitioner", "name"), rows))


@app.command("relink", epilog=example("consilium gateway staff relink grace --node demo/node-1"))
@reported
def relink(
    node: options.NodeFolder,
    subject: Annotated[str | None, argument("SUBJECT", "The user's name in the login system.")] = None,
    everyone: Annotated[
        bool, option("--all", "Relink all logins, after the issuer's URL has changed.")
    ] = False,
) -> Answer:
    """Let the same person log in from a new account at the identity provider. Their next login binds that account."""
    if everyone == (subject is not None):
        raise Refused("cli.bad_value", "give either a subject or --all")
    with _open_logins(node) as store:
        subjects = [person.subject for person in store.people() if everyone or person.subject == subject]
        if not everyone and not subjects:
            raise Refused("smart.unknown_person", f"the gateway has no login named {subject}")
        with store.database.write():
            for login_name in subjects:
                store.release_account(login_name)
        require_in_backup(store.database)
    return Answer({"subjects": subjects}, f"The next login links the account of {subject or 'each person'}.")


@app.command("remove", epilog=example("consilium gateway staff remove grace --node demo/node-1"))
@reported
def remove(subject: SubjectArgument, node: options.NodeFolder) -> Answer:
    """Remove a login with its tokens and roles. To block the practitioner everywhere, use `consilium staff suspend`."""
    from consilium.gateway.protocols.smart.store import Store

    with database_of(node) as database:
        store = Store(database, wall_ms)
        if (person := store.person(subject)) is None or not store.forget_person(subject):
            raise Refused("smart.unknown_person", f"the gateway has no login named {subject}")
        if all(other_person.practitioner != person.practitioner for other_person in store.people()):
            _roles(store).assign(person.practitioner, ())
            _roles(store).assign_from_directory(person.practitioner, set())
        require_in_backup(database)
    return Answer(
        {"subject": subject},
        f"{subject} can no longer log in. If they have a personal wallet, it still works until you run "
        f"`consilium staff suspend {person.practitioner.hex()}`.",
    )
