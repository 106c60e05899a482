"""The classes of operation. Every gateway route, application route, staff action and RPC method has one."""

from __future__ import annotations

from enum import StrEnum
from typing import Final


class OperationClass(StrEnum):
    """What an operation does, as far as the role policy is concerned."""

    LOOKUP = "lookup"
    """Find a patient by name, identifier, gender or date of birth."""
    READ = "read"
    WRITE = "write"
    DELETE = "delete"
    RELEASE = "release"
    """Move a restricted document to the general category."""
    EXPORT = "export"
    SUBSCRIBE = "subscribe"
    DECISION_SUPPORT = "decision-support"
    HANDOVER = "handover"
    """Keep drafts of notes, and hand patients over to a colleague."""
    EMERGENCY = "emergency"
    DEATH = "death"
    AUDIT = "audit"
    """Read the logs of who accessed a patient's records."""
    REVIEW = "review"
    """Work on the review queue, and decide doubtful matches with other providers' patients."""
    MERGE = "merge"
    """Merge two of the institution's patients, and undo a merge or a link to another provider's patient."""
    SHARING = "sharing"
    """Record a patient's choice about sharing, and see at which providers she was found."""
    STAFF_ACTION = "staff-action"
    """Perform any application's staff action. A role also allows those that need one of its own permissions."""

    PUBLIC = "public"
    """Needs no login, or has its own authentication, and returns no record."""
    WORKSPACE = "workspace"
    """Concerns only the staff member's own login and start page."""
    APPLICATION_READ = "application-read"
    """Reads an application's data, and needs one of that application's permissions."""
    APPLICATION_WRITE = "application-write"
    LEDGER = "ledger"
    """Reads what every node has: blocks, state, events and receipts."""
    SUBMIT = "submit"
    """Submits ledger operations, which the contracts decide."""
    CUSTODY = "custody"
    """Stores or moves encrypted data, and decrypts nothing."""
    PATIENT = "patient"
    """Needs the signature of a patient or a representative."""
    OPERATOR = "operator"
    """Needs the node's token."""


ACTIONS: Final = (
    OperationClass.LOOKUP,
    OperationClass.READ,
    OperationClass.WRITE,
    OperationClass.DELETE,
    OperationClass.RELEASE,
    OperationClass.EXPORT,
    OperationClass.SUBSCRIBE,
    OperationClass.DECISION_SUPPORT,
    OperationClass.HANDOVER,
    OperationClass.EMERGENCY,
    OperationClass.DEATH,
    OperationClass.AUDIT,
    OperationClass.REVIEW,
    OperationClass.MERGE,
    OperationClass.SHARING,
    OperationClass.STAFF_ACTION,
)
"""The classes that a role must allow. An operation of any other class has the check that its description names."""
