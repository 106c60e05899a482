"""The sender's metadata about a resource version, which orders versions independently of their arrival."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.ingest.validation.statements import Statement


class StatusChange(NamedTuple):
    """A new status for the order with this `group`, as a code of MedicationRequest, or SUPERSEDED for a document.
    `number` is the order's number. `numbers` has the placer's and the filler's, if the message states both.
    """

    group: str
    status: str
    number: str
    numbers: tuple[str, ...] = ()


SUPERSEDED: Final = "superseded"
BEFORE_ANY_ADT_MS: Final = 1
"""The `sent_ms` of demographics outside ADT messages. Any ADT message overrides them, however old it is."""


class SourceVersion(NamedTuple):
    """The sender's name and time for one version of a resource, or for its deletion.

    Sources that send FHIR need this only for deletions, because a resource has an id and `meta.lastUpdated`.

    Attributes:
        key: The sender's name for the resource within the patient's chart. It is the same on every route.
        group: The report or list that the resource belongs to. Its name must include the sender.
        sent_ms: When the sender issued this version, or 0 if that is unknown.
        message_ms: When the sender created the message. It orders versions that have the same `sent_ms`.
        replaces: The groups that this message carries completely. Their older members are withdrawn.
        former: The reference under which an earlier release stored the resource, if it differs.
        series: The `key` without the result's own time, which the measurements of one test in one order share.
        statuses: The orders and documents whose status this message changes without repeating them.
        alias: The `key` that the resource has in a message with only its other order number.
        alias_group: The `group` that it has in such a message.
        is_update: Whether the source says that this version changes an earlier one.
        is_guess: Whether `key` was derived from the content, because the source gave no number.
        cleared: The elements whose earlier values this version deletes (`partial_updates`).
        lists: The groups that this message may repeat only in part. A reviewer checks the omitted members.
        parent: The group of the document that this message replaces. A reviewer is told if the chart lacks it.
        statement: What a retracted resource states, which tells it apart from other records with its key.
    """

    key: str = ""
    group: str = ""
    sent_ms: int = 0
    message_ms: int = 0
    replaces: tuple[str, ...] = ()
    former: str = ""
    series: str = ""
    statuses: tuple[StatusChange, ...] = ()
    alias: str = ""
    alias_group: str = ""
    is_update: bool = False
    is_guess: bool = False
    cleared: tuple[str, ...] = ()
    lists: tuple[str, ...] = ()
    parent: str = ""
    statement: Statement = Statement()
