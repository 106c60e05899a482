"""Define roles, and add, enrol and suspend the staff that the member's file lists. Nobody is ever reactivated.

A new person's wallet is saved before it is enrolled, so an interrupted run leaves no unknown practitioner behind.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping, Sequence
from functools import partial
from typing import Final

from consilium.cli.member.documents import invalid
from consilium.cli.member.run import Access, Run, listed
from consilium.cli.member.staff_file import StaffEntry
from consilium.client.crypto import boxes
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.staff_names import staff_address_book
from consilium.contracts.people.identity import IDENTITIES, PRACTITIONER, Identity
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.smart.staff import Staff
from consilium.gateway.protocols.smart.store import Person, Store, save_person
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.display_names import sanitise_name

PEOPLE_AT_ONCE: Final = 32
"""The number of people whom one transaction adds or enrols."""


def stored_people(access: Access) -> dict[str, Person]:
    """Return the gateway's staff by login."""
    people = Store(access.database, wall_ms).people() if access.has_database else []
    return {person.subject: person for person in people}


def update_roles(run: Run) -> None:
    """Define the institution's own roles."""
    stored, wanted = StaffRoles(run.database).definitions() if run.has_database else {}, run.member.roles
    removed_names = [name for name in stored if name not in wanted and run.may_remove(f"the role {name}")]
    sentences = [
        f"{'Change' if name in stored else 'Define'} the role {name}."
        for name, definition in wanted.items()
        if stored.get(name) != definition
    ]

    def define() -> None:
        StaffRoles(run.database).define(
            {name: definition for name, definition in (stored | wanted).items() if name not in removed_names}
        )
        if stored:
            run.has_reduced_access = True

    run.change([*sentences, *(f"Remove the role {name}." for name in removed_names)], define)


def update_staff(run: Run) -> None:
    """Apply the table `[staff]`, on the ledger too if the node is running."""
    if (staff := run.member.document.staff) is None:
        return
    if run.prunes and staff.file and not run.member.people and stored_people(run):
        # A failed export looks like this, and `apply` could not undo the suspensions.
        raise invalid(
            run.member.file, "staff.file", f"{staff.file} lists nobody, so --prune would suspend everyone"
        )
    new_entries = _update_logins(run)
    if run.is_online:
        with run.only_once("online"):
            _update_ledger(run, [entry.login for entry in new_entries if not entry.id and run.is_dry])
    else:
        _list_postponed_suspensions(run)


def _update_logins(run: Run) -> list[StaffEntry]:
    """Add the new people to the gateway and return them, and update the names and roles of the others."""
    people, seen_logins = stored_people(run), run.record.logins
    logins_by_spelling = {login.casefold(): login for login in (*seen_logins, *people)}
    known_ids = {person.practitioner.hex() for person in people.values()}
    new_entries = []
    for entry in run.member.people:
        if (person := people.get(entry.login)) is not None:
            with run.only_once("local"):
                _update_person(run, entry, person)
        elif entry.login in seen_logins:
            if entry.active:
                run.outcome.kept.append(
                    f"The login {entry.login} was removed, and `apply` never adds it again. Delete it from the file, "
                    f"or run `consilium gateway staff add` with the id {seen_logins[entry.login]}."
                )
        elif (known_login := logins_by_spelling.get(entry.login.casefold())) and not entry.id:
            # A second practitioner for the same person would escape their suspension and their patients' blocks.
            known_id = (
                people[known_login].practitioner.hex() if known_login in people else seen_logins[known_login]
            )
            raise invalid(
                run.member.file,
                "staff",
                f"{entry.login} is known as {known_login}. Write it that way, or change the login by giving "
                f"{known_id} in the column `practitioner` (the key `id` in TOML)",
            )
        elif (entry.active or run.member.config.login.enrols_staff) and _can_add(run, entry, known_ids):
            new_entries.append(entry)
    run.change(
        [f"Add {entry.login}, with {_roles_text(entry.roles)}." for entry in new_entries],
        partial(_add_people, run, new_entries),
    )
    people = stored_people(run)
    listed_people = [(entry, people[entry.login]) for entry in run.member.people if entry.login in people]
    run.remember(
        logins=seen_logins | {entry.login: person.practitioner.hex() for entry, person in listed_people}
    )
    if not run.is_dry:
        _update_display_names(run, {person.practitioner: entry.name for entry, person in listed_people})
    return new_entries


def _can_add(run: Run, entry: StaffEntry, known_ids: Container[str]) -> bool:
    if entry.id in known_ids:
        return True
    if not entry.id:
        if entry.active and not entry.roles and not run.member.config.gateway.deny_unassigned:
            problem = f"{entry.login} needs a role, or else [gateway] deny_unassigned, to limit their access"
            raise invalid(run.member.file, "staff", problem)
        return True
    if not run.is_online:
        run.wait(
            "node", f"The login {entry.login} needs the ledger, which must know the practitioner {entry.id}."
        )
        return False
    practitioner = identities_of(run, [bytes.fromhex(entry.id)])[bytes.fromhex(entry.id)]
    if practitioner is None or (practitioner.kind, practitioner.sponsor) != (
        PRACTITIONER,
        run.wallet.identity,
    ):
        raise Refused("identity.not_the_sponsor", f"{entry.login}: {entry.id}")
    return True


def _add_people(run: Run, entries: Sequence[StaffEntry]) -> None:
    store, roles = Store(run.database, wall_ms), StaffRoles(run.database)
    encrypted_roots = {person.practitioner.hex(): person.sealed for person in store.people() if person.sealed}
    for start in range(
        0, len(entries), PEOPLE_AT_ONCE
    ):  # Short transactions keep a running gateway responsive.
        with run.database.write():
            for entry in entries[start : start + PEOPLE_AT_ONCE]:
                person = store.person(entry.login) or _new_person(
                    run.wallet, entry, encrypted_roots.get(entry.id)
                )
                roles.assign(person.practitioner, {*entry.roles, *roles.of(person.practitioner)})
                store.put_person(person)


def _new_person(institution_wallet: Wallet, entry: StaffEntry, encrypted_root: bytes | None) -> Person:
    """Create a login. A practitioner whose login changes keeps the wallet that the gateway holds for them."""
    if entry.id:
        return Person(entry.login, bytes.fromhex(entry.id), entry.name, encrypted_root)
    wallet = Wallet.create("", "practitioner")
    encrypted_root = boxes.seal_to(institution_wallet.encryption_public, wallet.root)
    return Person(entry.login, wallet.identity, entry.name, encrypted_root)


def _update_person(run: Run, entry: StaffEntry, person: Person) -> None:
    if entry.id not in ("", person.practitioner.hex()):
        raise invalid(
            run.member.file, "staff", f"{entry.login} is the practitioner {person.practitioner.hex()}"
        )
    if entry.name not in ("", person.name):

        def rename() -> None:
            with run.database.write() as transaction:
                save_person(transaction, person._replace(name=entry.name))

        run.change(f"Change the name of {entry.login} to {entry.name}.", rename)
    if not entry.active:
        return
    store = StaffRoles(run.database)
    held_roles = set(store.of(person.practitioner))
    new_roles = sorted(set(entry.roles) - held_roles)
    extra_roles = sorted(held_roles - set(entry.roles) - run.member.directory_roles)
    lost_roles = [role for role in extra_roles if run.may_remove(f"the role {role} of {entry.login}")]

    def assign() -> None:
        store.assign(person.practitioner, held_roles.union(new_roles).difference(lost_roles))
        if lost_roles:
            run.has_reduced_access = True

    sentences = [f"Give {entry.login} {_roles_text(new_roles)}."] if new_roles else []
    sentences += [f"Take {_roles_text(lost_roles)} from {entry.login}."] if lost_roles else []
    run.change(sentences, assign)


def _update_display_names(run: Run, names: Mapping[bytes, str]) -> None:
    """Copy the names into the list from which patients see who has read their records."""
    address_book = staff_address_book(run.folder)
    stored_names = {known_name.id: known_name.name for known_name in address_book.entries()}
    clean_names = {practitioner: sanitise_name(name) for practitioner, name in names.items()}
    new_names = {
        practitioner: name
        for practitioner, name in clean_names.items()
        if name and stored_names.get(practitioner) != name
    }
    if new_names:
        address_book.set_names(new_names)


def _update_ledger(run: Run, planned_logins: Sequence[str]) -> None:
    """Enrol the listed people whom the ledger lacks, and suspend those who have left."""
    people, entries = stored_people(run), {entry.login: entry for entry in run.member.people}
    identities = identities_of(run, [person.practitioner for person in people.values()])
    new_people = [
        person
        for login, person in people.items()
        if login in entries and person.sealed and identities[person.practitioner] is None
    ]
    if new_logins := sorted([*planned_logins, *(person.subject for person in new_people)]):
        run.change(
            f"Enrol {listed(new_logins)} on the ledger.",
            lambda: run.on_ledger(partial(_enrol, new_people)),
        )
    statuses = {key: identity.status for key, identity in identities.items() if identity is not None}
    statuses |= {person.practitioner: "active" for person in new_people}
    listed_ids = {person.practitioner for login, person in people.items() if login in entries}
    listed_ids |= {bytes.fromhex(entry.id) for entry in entries.values() if entry.id}
    omitted_people = []
    for login, person in people.items():
        status, entry = statuses.get(person.practitioner), entries.get(login)
        if entry is None:
            has_other_login = person.practitioner in listed_ids
            if not _is_listed_by_hand(run, person):
                continue
            if has_other_login or (status is None and person.sealed):
                _remove_login(run, person, may_return=not has_other_login)
            elif status == "active":
                omitted_people.append(person)
        elif not entry.active and status == "active":
            _suspend(run, person)
        elif entry.active and status not in ("active", None):
            run.outcome.kept.append(
                f"The person {login} is suspended, and `apply` never reactivates anyone. Mark them as not active "
                f"in the file, or run `consilium staff reinstate {person.practitioner.hex()}`."
            )
    for person in omitted_people:
        if run.may_remove(f"the person {person.subject}"):
            _suspend(run, person)


def _remove_login(run: Run, person: Person, *, may_return: bool) -> None:
    """Remove an omitted login that a suspension cannot end: one that was replaced, or one that was never enrolled."""

    def remove() -> None:
        Store(run.database, wall_ms).forget_person(person.subject)
        run.has_reduced_access = True
        if may_return:
            logins = {
                login: known_id for login, known_id in run.record.logins.items() if login != person.subject
            }
            run.remember(logins=logins)

    if run.may_remove(f"the login {person.subject}"):
        run.change(f"Remove the login {person.subject}.", remove)


def _list_postponed_suspensions(run: Run) -> None:
    """Name the people who may still have access although they have left, because the ledger is out of reach."""
    entries = {entry.login: entry for entry in run.member.people}
    logins = sorted(
        login
        for login, person in stored_people(run).items()
        if (not entries[login].active if login in entries else run.prunes and _is_listed_by_hand(run, person))
    )
    if logins:
        run.wait(
            "node", f"Without the ledger, this run can neither end nor check the access of {listed(logins)}."
        )


def _is_listed_by_hand(run: Run, person: Person) -> bool:
    """Return whether the file should list a person. Those who enrol at login need no entry, unless they have a role."""
    own_roles = set(StaffRoles(run.database).of(person.practitioner)) - run.member.directory_roles
    return bool(own_roles) or not run.member.config.login.enrols_staff


def _suspend(run: Run, person: Person) -> None:
    async def suspend(session: Session) -> None:
        store = await asyncio.to_thread(Store, run.database, wall_ms)
        await Staff(session, store, False, lambda practitioner, name: None).set_active(
            person.practitioner, False
        )

    run.change(f"Suspend {person.subject}, and end their logins.", lambda: run.on_ledger(suspend))


async def _enrol(people: Sequence[Person], session: Session) -> None:
    for start in range(0, len(people), PEOPLE_AT_ONCE):
        wallets = [
            Wallet.of_root(boxes.open_sealed(session.wallet.encryption, person.sealed or b""))
            for person in people[start : start + PEOPLE_AT_ONCE]
        ]
        await session.submit(
            [records.enrolment(session, PRACTITIONER, wallet) for wallet in wallets], certified=True
        )


def identities_of(access: Access, practitioners: Sequence[bytes]) -> dict[bytes, Identity | None]:
    """Return the ledger's entry of each practitioner, or None for one who is not enrolled."""
    identities = access.on_ledger(lambda session: session.states(IDENTITIES, practitioners))
    return dict(zip(practitioners, identities, strict=True))


def _roles_text(roles: Sequence[str]) -> str:
    return f"the role{'s' if len(roles) > 1 else ''} {listed(roles)}" if roles else "no role"
