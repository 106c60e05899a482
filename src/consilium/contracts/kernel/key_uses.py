"""The uses of an institution's online keys, and the use that each operation needs.

For example, `records.anchor` needs a key for `recording`, so a stolen key for `custody` cannot add to a chart. The
table applies only to institutions that have registered an offline key (`people.online_keys`).

An application that the table does not list has a use of its own, such as `application:transport`. No key can send its
operations until the offline key grants that use. The table decides transactions, so a released row must never change.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

RECORDING: Final = "recording"
CUSTODY: Final = "custody"
ENROLMENT: Final = "enrolment"
MANAGED: Final = "managed"
VOTING: Final = "voting"
USES: Final = (CUSTODY, ENROLMENT, MANAGED, RECORDING, VOTING)
"""The five standard uses, sorted."""
APPLICATION_PREFIX: Final = "application:"
OFFLINE: Final = "offline"
"""The use of operations that no online key may send. It cannot be granted."""
ANY: Final = "any"
"""The use of operations that every online key may send, because their handlers check the authorisation."""

Use = Annotated[
    str,
    msgspec.Meta(max_length=44, pattern=rf"^({'|'.join(USES)}|{APPLICATION_PREFIX}[a-z][a-z0-9_]*)(?!\n)$"),
]
"""A use that the offline key can grant to an online key."""

_OPERATIONS_BY_USE: Final = {
    RECORDING: """
        access.request corrections.correct disclosure.consult documents.publish documents.supply documents.withdraw
        emergency.close emergency.declare emergency.report_overdue emergency.review records.anchor treatment.attest
        treatment.end writing.order corrections.announce records.anchor_segment sharing.choose sharing.copy
        accounts.* agreements.* claims.* datasets.* devices.* directory.* federation.* prescription.*
        questions.* register.* rewards.* supply.* timestamps.* trials.* vaccination.* visit.*
    """,
    CUSTODY: """
        custody.note_removal custody.reshare disclosure.attest erasure.attest erasure.destroy_key erasure.restore
        governance.ready governance.report_evidence governance.returned readings.commit retention.declare
        retention.hold retention.lift rules.equipped summary.report
    """,
    ENROLMENT: """
        credential.issue credential.revoke delegation.pass_on identity.enrol identity.reinstate identity.suspend
        mandate.issue mandate.withdraw records.open_compartments session.begin session.end
        teams.admit teams.form teams.join teams.remove
        prescription.accredit supply.accredit vaccination.permit visit.permit
    """,
    MANAGED: """
        consent.grant consent.revoke contributions.add death.attest death.name_executor death.remove_executor
        death.reverse death.veto erasure.carry_out erasure.contest erasure.request guest.dismiss guest.invite
        keys.begin_epochs keys.replace_patient lost_keys.replace lost_keys.review preferences.change preferences.set
        records.begin_epoch representation.appoint representation.dismiss representation.end summary.place
        summary.withdraw takeover.complete writing.confirm writing.hide
        managed.approve_claim managed.countersign managed.opt_in managed.protect recovery.*
    """,
    VOTING: """
        allowance.propose custody.leave documents.adopt governance.admit governance.propose governance.replace_key
        governance.vote governance.withdraw keys.propose offline_key.propose replication.propose research.propose
        rules.switch summary.set_key writing.stop operators.declare operators.propose sharing.propose
        federation.end federation.recognise
    """,
    OFFLINE: """
        identity.add_key identity.found identity.revoke_key keys.replace offline_key.register rules.found
        settings.found sharing.found
    """,
    ANY: "offline_key.apply operators.request operators.sign",
}
USE_BY_OPERATION: Final = {
    operation: use
    for use, operations in _OPERATIONS_BY_USE.items()
    for operation in operations.replace("\n", " ").split(" ")
    if operation
}
"""The use of each operation. A name such as `claims.*` covers the application's operations that have no row."""


def use_of(operation: str) -> str:
    """Return the use that an institution's online key needs to send or countersign an operation."""
    group = operation.partition(".")[0]
    return USE_BY_OPERATION.get(operation) or USE_BY_OPERATION.get(f"{group}.*") or APPLICATION_PREFIX + group


def uses_of(operations: Iterable[str]) -> frozenset[str]:
    """Return the uses that one key needs to send all of these operations in a transaction."""
    return frozenset(map(use_of, operations)) - {ANY}
