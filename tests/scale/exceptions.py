"""The operations that may grow with other patients, those that still do, and those that the test does not measure."""

from __future__ import annotations

from typing import Final


def _each(reason: str, prefix: str, names: str) -> dict[str, str]:
    return {f"{prefix} {name}": reason for name in names.split()}


READS_EVERYTHING: Final = {
    "RPC custody.dependencies": "Before a member leaves, its operator counts every compartment that depends on it.",
    "RPC keys.exposed": "After a theft of keys, the operator checks every compartment, one page at a time.",
    "job private data repair": "Every six hours, it checks that all private data has a second copy.",
    "job private data sweep": "Any state entry can refer to private data. It rests 100 times as long as it works.",
    "job share repair": "It checks every key share once a day, to find those that were damaged on disk.",
    "task PeerRequests._serve": "It answers the other nodes' checks of their copies.",
    "task JobRunner.keep_running (housekeeper)": "It reads the stores back, to find damage on disk.",
    "task JobRunner.keep_running (replication)": "Its garbage collection looks for envelopes that were never anchored.",
    "task JobRunner.keep_running (vault verification)": "It verifies every stored envelope against its anchor.",
    "GET /apps/vaccination/.well-known/crl/{kid}.json": "The response is the list of all revoked cards.",
    "GET /apps/console/sharing": "The response counts all of the institution's registrations.",
    "GET /apps/devices/alerts": "The response is the list of all open alerts. It reads no closed one.",
    "POST /apps/prescription/worklist as pharmacist": "It returns all that the pharmacy holds, and reads no other.",
    "GET /apps/claims/desk/payments?side=payer as claims-reviewer": "It lists all amounts due, and reads only those.",
}
"""The justified exceptions."""

BELOW_THEIR_LIMIT: Final = {
    "GET /apps/audit/accesses": "It reads a total for each quarter of an hour, and each reader's counts for each day.",
    "GET /apps/audit/accesses?patient={patient}": "It checks the flags of this patient's readers, for each day.",
    "GET /apps/audit/emergencies": "It lists the emergencies of the last EMERGENCY_DAYS.",
    "GET /apps/claims/desk/claims": "It stops at SCANNED_CLAIMS_MAX, but the newest claims are other ones.",
    **dict.fromkeys(
        ("GET /apps/claims/desk/members", "GET /apps/claims/desk/members as claims-reviewer"),
        "It stops at MEMBERS_MAX, but it may list other members, and it logs the day's first read of each.",
    ),
    "GET /apps/claims/desk/payments": "It stops at ROWS_MAX, but the newest payments are other ones.",
    **dict.fromkeys(
        (
            "GET /apps/console/transactions/{transaction}",
            "GET /apps/console/transactions/{transaction}/receipt",
        ),
        "It reads the events of one block, in pages of BLOCK_EVENTS_PER_PAGE, which the first size does not fill.",
    ),
    "GET /apps/messages/tips": "Each batch of patients brings a health tip. It stops at TIPS_SHOWN_MAX.",
    "GET /apps/vaccination/doses": "It stops at ROWS_PER_STATE_MAX, which the rarer states do not reach.",
    "GET /staff/inbox/counts": "Each query of items, threads and alerts has a limit, but the test does not fill all.",
    "GET /staff/inbox?limit=1": "It makes the same limited queries as the counts.",
    "GET /cds-services/care-plans/worklist": "It reads one page of patients, which the test's plans do not fill.",
    "SDK own_records.readings_of": "A proof needs its commitment, which has at most LINES_PER_BATCH_MAX entries.",
    "patient's call messages.overview": "Each batch of patients brings a health tip. It stops at TIPS_SHOWN_MAX.",
}
"""The operations that grow in the test although their code has a limit. The test does not prove those limits."""

KNOWN_FAULTS: Final[dict[str, str]] = {}
"""The operations that grow and should not. Nothing justifies them: fix one, and delete its line."""

_WRITING_ROUTES: Final = """
        /cds-services/{hook}/feedback /smart/shift /staff/patients
        /staff/desk/prescription/draft /staff/desk/prescription/fill /staff/desk/prescription/issue
        /staff/desk/prescription/order /staff/desk/prescription/ready /staff/desk/prescription/release
        /staff/desk/prescription/reverse /staff/desk/visit/cancel /staff/desk/visit/comes /staff/desk/visit/end
        /staff/desk/visit/offer /staff/desk/visit/withdraw
"""
UNMEASURED: Final = {
    **_each("It is a write, although its class has reads too.", "POST", _WRITING_ROUTES),
    **_each(
        "It is a write.",
        "RPC",
        """
        acts.carry corrections.request custodian.conditions custodian.deposit disclosures.log events.unsubscribe
        letters.check
        letters.leave notifications.configure notifications.notify patients.deposit patients.forget patients.install
        patients.leave patients.register patients.take patients.withdraw records.upload rooms.say summary.deposit
        notices.send tags.store tags.unlink transaction.commit vault.put
        """,
    ),
    **_each("It is a stream, and has no end at which to count.", "RPC", "events.subscribe rooms.hear"),
    "GET /fhir/notifications": "It is a stream, and has no end at which to count.",
    **_each(
        "It needs a lookup tag key, which the demo lacks.", "RPC", "patients.look patients.part patients.seen"
    ),
    **_each("It is a write, and `scripts/bench` measures how a search grows.", "RPC", "discovery.call"),
    **_each("It needs an enrolment tag, which the demo lacks.", "RPC", "tags.find tags.lookups"),
    **_each("It needs a large file, which the demo lacks.", "RPC", "custodian.piece"),
    **_each("It needs a network without a quorum.", "RPC", "summary.open"),
    **_each("It needs a video call.", "RPC", "rooms.relays"),
    **_each(
        "It needs an identity provider or an app that the demo lacks.",
        "GET",
        "/apps/recovery/home/callback /smart/apps/requests/{request} /smart/apps/return",
    ),
    **_each(
        "It reads one item of a kind that the demo lacks.",
        "GET",
        """
        /apps/claims/claims/{id}/837 /apps/genomes/variants/{id} /apps/messages/threads/{id}/files/{digest}
        /fhir/Consent/{id}/$to-sign /fhir/Patient/{id}/$risk /fhir/Task/{id}
        /fhir/Task/{id}/$status /staff/declarations/{code} /staff/review/{number}
        """,
    ),
    "POST /apps/recovery/guardian-requests": "It has no sample yet.",
}
"""The registered operations that no sample reaches. A read in this list is a gap in the test, and may be unbounded."""

UNSTARTED_JOBS: Final = {
    "consilium/applications/devices/cli/hub.py": "It runs in a command, on the patient's hub.",
    "consilium/cli/node/chain.py": "It polls for a command's --follow.",
    "consilium/cli/node/cluster.py": "It refreshes a command's display.",
    "consilium/cli/node/top.py": "It refreshes a command's display.",
    "consilium/gateway/app/worker_process.py": "It sends a worker's heartbeat, and the simulator has no workers.",
    "consilium/gateway/protocols/connector/sync_loop.py": "It needs a hospital's FHIR server.",
    "consilium/runtime/net/certificate.py": "It reloads a TLS certificate, and the simulator has no TLS.",
    "consilium/storage/vault/object_client.py": "It probes an object store, and the simulator has none.",
}
"""The modules with a periodic job that the simulated servers never start."""
