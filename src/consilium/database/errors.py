"""The error codes of the institution's database."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import may_pass_soon

AREAS: Final = {
    "Merges of patients": {
        "merge.conflict": CatalogueEntry(
            "The two accounts cannot be merged, for example because a colleague has already merged one of them.",
            "Search for both patients again, and merge the accounts that the search shows.",
        ),
        "merge.unknown": CatalogueEntry(
            "No merge has this number, or the merge was erased with one of its patients.",
            "Run `consilium merges list`.",
        ),
        "merge.no_reason": CatalogueEntry(
            "The merge or its undoing has no reason, or the reason is too long.",
            "Give a short reason. It is stored with the merge.",
        ),
    },
    "Background jobs": {
        "jobs.failing": CatalogueEntry(
            "An error has kept a background job from working for a long time. Its work waits.",
            "Look up the job's error with `consilium error`, or find it in the log under `jobs.paused`.",
        ),
        "jobs.items_failed": CatalogueEntry(
            "A background job could not finish some items, and their errors will not pass by themselves.",
            "Run `consilium jobs items`, repair the cause, and run `consilium jobs retry`.",
        ),
        "jobs.behind": CatalogueEntry(
            "An item of a background job has been waiting for a long time.",
            "Run `consilium jobs items` to see its error. If none is listed, check that a gateway runs.",
        ),
        "jobs.not_discardable": CatalogueEntry(
            "The item's job does not let operators discard items, because a patient may depend on them.",
            "Repair the cause of its error, and run `consilium jobs retry`.",
        ),
        "jobs.unknown_item": CatalogueEntry(
            "No failed or delayed item matches. It may have succeeded in the meantime.",
            "Run `consilium jobs items`.",
        ),
        "jobs.timeout": CatalogueEntry(
            "An item of a background job was not finished in time.",
            "The job tries the item again by itself. If that keeps failing, check the nodes that the item needs.",
        ),
    },
    "The institution's database": {
        "database.unreachable": CatalogueEntry(
            "The database server did not answer, refused the login or is a standby, or the database file cannot be "
            "opened.",
            "Check that the server runs, the settings in [database], and the permissions of the `database` "
            "folder. Then retry.",
        ),
        "database.locked": CatalogueEntry(
            "Another process has held the database's write lock for too long, or too many requests are waiting.",
            "Retry. If the error persists, end the process or the database session that holds the lock.",
        ),
        "database.lock_lost": CatalogueEntry(
            "The process lost a lock with its connection to the database server, so the write was not stored.",
            "Retry.",
        ),
        "database.denied": CatalogueEntry(
            "The database's user lacks a privilege.",
            "Grant the privilege that the message names, or make the user the owner of the database and its tables.",
        ),
        "database.pooling": CatalogueEntry(
            "A connection pooler shares server sessions between clients, which breaks Consilium's locks.",
            "Set PgBouncer's pool_mode to `session`, or connect to PostgreSQL directly.",
        ),
        "database.full": CatalogueEntry(
            "The database's disk is full, so the write was not stored.",
            "Free some space on that disk, and retry.",
        ),
        "database.damaged": CatalogueEntry(
            "A database file or an encrypted value is corrupt.",
            "Run `consilium database check`, and restore the institution from its backup.",
        ),
        "database.missing": CatalogueEntry(
            "The institution's database, its key store or one of its tables should exist and does not.",
            "Mount the disk or correct [database] url. To change the server, use `consilium database copy`. "
            "If the data is lost, restore it from the backup.",
        ),
        "database.foreign": CatalogueEntry(
            "The database belongs to another institution, or it has been replaced by a copy.",
            "Set [database] url to this institution's current database, and check its wallet.",
        ),
        "database.newer_version": CatalogueEntry(
            "A newer version of Consilium has upgraded the database.",
            "Install the version that the message names, or a later one.",
        ),
        "database.wallet_outdated": CatalogueEntry(
            "The data was encrypted after the institution replaced its keys, and this process has the earlier wallet.",
            "Copy the node's current `institution.wallet` into this process's folder.",
        ),
        "database.erased": CatalogueEntry(
            "The data belongs to an erased patient, so it cannot be read or stored.",
            "Do not retry. If the person returns as a patient, give them a new account.",
        ),
        "database.not_migrated": CatalogueEntry(
            "A file of an earlier release could not be moved into the database. The file is unchanged.",
            "Stop all processes of the earlier release, repair or restore the file that the message names, and "
            "run `consilium node migrate`.",
        ),
        "database.unknown_store": CatalogueEntry(
            "The database has tables of an application that is not installed, so they cannot be copied.",
            "Install the application that the message names, and retry.",
        ),
        "database.earlier_files": CatalogueEntry(
            "A file of an earlier release is not in the database yet. It may hold personal data in plaintext, and "
            "erasures do not reach it.",
            "Stop the node and its gateways, and run `consilium node migrate DIR`.",
        ),
        "database.suspended": CatalogueEntry(
            "A restore without the journal could not reconstruct the changes since the backup.",
            "Enter those changes again, and run `consilium database confirm`.",
        ),
        "database.not_empty": CatalogueEntry(
            "The destination already holds an institution's data.",
            "Name an empty database.",
        ),
    },
}
declare_areas(AREAS)

CODES: Final = frozenset(code for area in AREAS.values() for code in area)
_OWN_CODES: Final = AREAS["The institution's database"]
TRANSIENT: Final = frozenset(code for code in _OWN_CODES if may_pass_soon(Refused(code)))
"""The codes after which the same request may succeed later. HTTP servers answer them with 503."""


def is_database_failure(refusal: Refused) -> bool:
    """Return whether the database could not do its work, whether or not that will pass. An erasure is no failure."""
    return refusal.code in _OWN_CODES and refusal.code != "database.erased"
