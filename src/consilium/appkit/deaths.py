"""Decide whether a patient has died. Invitations, bookings, reminders, plans and lists all ask here.

    if await deaths.has_died(context.session, context.database, [patient]): ...

A death counts if the ledger's attestations are in effect, or if a current Patient record of the institution reports it.
A death in one account counts for the person's merged and linked accounts.
The answer only suspends the institution's own work, so a correction restores that work. Consents and keys follow the
ledger alone. Importing this module does not import SQLAlchemy.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from consilium.client.operations.consent.death import reported_deaths

if TYPE_CHECKING:
    from consilium.appkit.patient_calls import PatientRequest
    from consilium.client.session import Session
    from consilium.contracts.people.vital_status import Stage
    from consilium.database import Database, DatabaseTransaction

STORE: Final = "consilium.database.recorded_deaths"
"""The module to list in the `after` of a `StoreSchema` whose patient calls use `has_died_in_call`."""


async def stages(
    session: Session, database: Database | None, patients: Collection[bytes]
) -> dict[bytes, Stage]:
    """Return `deceased` for each patient who has died, and `attested` or `pending` if the ledger has only a report.

    Without a database, as in a command on another machine, only the ledger counts. Raises Refused `rpc.*` or
    `database.*`.
    """
    if database is None or not patients:
        return await reported_deaths(session, patients)
    from consilium.database.people import People

    persons = await People(session, database).of_many(patients)
    accounts_by_patient = {patient: person.accounts for patient, person in persons.items()}
    all_accounts = [account for accounts in accounts_by_patient.values() for account in accounts]
    stages_by_account = await reported_deaths(session, list(dict.fromkeys(all_accounts)))
    for account in await database.query(_recorded_deaths, database, set(all_accounts)):
        stages_by_account[account] = "deceased"
    stages_by_patient: dict[bytes, Stage] = {}
    for patient, accounts in accounts_by_patient.items():
        if known_stages := [
            stages_by_account[account] for account in accounts if account in stages_by_account
        ]:
            stages_by_patient[patient] = "deceased" if "deceased" in known_stages else known_stages[0]
    return stages_by_patient


async def has_died(
    session: Session, database: Database | None, accounts: Collection[bytes], *, is_in_chart: bool = False
) -> bool:
    """Return whether the person who has these accounts has died. Raises as `stages`.

    A caller that has opened the chart passes `is_in_chart` if any institution's record in it reports the death.
    """
    return is_in_chart or "deceased" in (await stages(session, database, accounts)).values()


def has_died_in_call(transaction: DatabaseTransaction, request: PatientRequest) -> bool:
    """Return `has_died` for a patient's call, which brings the ledger's answer with it. This blocks."""
    from consilium.database import people, recorded_deaths

    death_times = (request.death_ms, *request.death_ms_by_account.values())
    is_attested = any(death_ms is not None and death_ms <= request.time_ms for death_ms in death_times)
    accounts = request.death_ms_by_account or people.person_in(transaction, request.patient).accounts
    return is_attested or bool(recorded_deaths.among(transaction, accounts))


def _recorded_deaths(database: Database, accounts: Collection[bytes]) -> set[bytes]:
    from consilium.database import recorded_deaths

    database.prepare(recorded_deaths.SCHEMA)
    with database.read() as transaction:
        return recorded_deaths.among(transaction, accounts)
