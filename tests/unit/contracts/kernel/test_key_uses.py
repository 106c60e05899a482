"""The operators' guide states what a thief can do with each online key. A new operation fails until it does."""

import json
import re
from pathlib import Path

import pytest

from consilium.contracts.kernel import key_uses
from consilium.testkit.simulation import thief
from tests.support.suites import PROJECT

OPERATIONS_BY_PHRASE = {
    "recording": {
        "write to charts": "corrections.announce corrections.correct records.anchor writing.order "
        "records.anchor_segment",
        "request records": "access.request disclosure.consult",
        "attest or end treatment": "treatment.attest treatment.end",
        "record choices about sharing": "sharing.choose sharing.copy",
        "close and review emergency accesses": """
            emergency.close emergency.declare emergency.report_overdue emergency.review
        """,
        "publish or withdraw documents": "documents.publish documents.supply documents.withdraw",
        "use applications": """
            accounts.* agreements.* claims.* datasets.* devices.* directory.* federation.* prescription.* questions.*
            register.* rewards.* supply.* timestamps.* trials.* vaccination.* visit.*
        """,
    },
    "custody": {
        "place and lift legal holds": "retention.hold retention.lift",
        "change retention rules": "retention.declare",
        "falsely attest erasures": "erasure.attest erasure.destroy_key",
        "report in your node's name": """
            custody.note_removal custody.reshare disclosure.attest erasure.restore governance.ready
            governance.report_evidence governance.returned readings.commit rules.equipped summary.report
        """,
    },
    "enrolment": {
        "enrol staff and patients": "identity.enrol records.open_compartments",
        "suspend staff or reinstate them": "identity.reinstate identity.suspend",
        "open staff sessions": "session.begin session.end",
        "change teams": "teams.admit teams.form teams.join teams.remove",
        "pass on consents": "delegation.pass_on",
        "grant or revoke credentials, permits and mandates": """
            credential.issue credential.revoke mandate.issue mandate.withdraw prescription.accredit supply.accredit
            vaccination.permit visit.permit
        """,
    },
    "managed": {
        "change the record keys of patients whom you enrolled": """
            keys.begin_epochs keys.replace_patient records.begin_epoch
        """,
        "act as their representative": """
            consent.grant consent.revoke contributions.add representation.appoint representation.dismiss
            summary.place summary.withdraw writing.confirm writing.hide
        """,
        "use any managed wallet that he also has": """
            death.name_executor death.remove_executor death.veto guest.dismiss guest.invite lost_keys.replace
            lost_keys.review managed.countersign managed.opt_in managed.protect preferences.change preferences.set
            takeover.complete
        """,
        "attest or reverse deaths": "death.attest death.reverse",
        "request or contest erasures": "erasure.carry_out erasure.contest erasure.request",
        "the second institution for any patient": "managed.approve_claim recovery.* representation.end",
    },
    "voting": {
        "vote": """
            allowance.propose documents.adopt federation.end federation.recognise governance.admit governance.propose
            governance.vote governance.withdraw keys.propose offline_key.propose operators.propose
            replication.propose research.propose sharing.propose writing.stop
        """,
        "approve new rules": "rules.switch",
        "announce your departure": "custody.leave",
        "replace your emergency key": "summary.set_key",
        "file requests for your operators": "operators.declare",
        "had your node key": "governance.replace_key",
    },
}


@pytest.mark.parametrize("use", key_uses.USES)
def test_the_guide_states_every_power_of_an_online_key(use):
    page = (PROJECT / "docs" / "guides" / "operators" / "keys.md").read_text()
    (row,) = re.findall(rf"^\| `{use}` \|.*", page, re.MULTILINE)
    assert [phrase for phrase in (*OPERATIONS_BY_PHRASE[use], *thief.POWERS[use]) if phrase not in row] == []
    described_operations = " ".join(OPERATIONS_BY_PHRASE[use].values()).split()
    operations = [name for name, needed_use in key_uses.USE_BY_OPERATION.items() if needed_use == use]
    assert sorted(described_operations) == sorted(operations)


def test_every_released_operation_keeps_its_use():
    """The file has the uses of release 0.4.0. Another use would change the results of a replayed chain."""
    released_uses = json.loads(Path(__file__).with_name("released_key_uses.json").read_text())
    assert {operation: key_uses.use_of(operation) for operation in released_uses} == released_uses


def test_a_third_party_operation_needs_a_use_of_its_own():
    """If a plugin could declare a standard use, existing keys would gain powers that the offline key never granted."""
    assert key_uses.use_of("transport.book") == "application:transport"
