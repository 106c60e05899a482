"""The Python SDK: a session with a node, and a function for every ledger operation.

    async with sdk.connect("http://127.0.0.1:7200", wallet, chain_id=chain_id) as session:
        consent_id, _ = await sdk.consent.grant(session, reader, ["TREAT"], not_before_ms=now, not_after_ms=end)
        decision = await sdk.access.request(session, "TREAT", record_ids=[record])
        records = await sdk.access.fetch(session, decision)

The functions are grouped in modules by subject, which `SUBJECTS` describes. `OPERATIONS` maps each ledger operation
to its function, and `NODES` and `FOUNDERS` list the operations that applications never submit. Tests check these
tables against the contract registry.
"""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit import plugins
from consilium.client.custody import institutions
from consilium.client.events import Bookmark, EventCursor, wait_until_visible
from consilium.client.operations.charts import (
    access,
    accounting_export,
    charts,
    decisions,
    disclosures,
    erasure,
    export,
    export_verification,
    files,
    guests,
    linked_denials,
    linking,
    moving,
    openings,
    own_records,
    parts,
    patient_data,
    research,
    scope,
    sensitive,
    unlinking,
)
from consilium.client.operations.consent import (
    consent,
    death,
    emergency,
    filing,
    followers,
    handover,
    lost_keys,
    mandates,
    preferences,
    representation,
    sharing,
    summaries,
    treatment,
)
from consilium.client.operations.identity import (
    attestation,
    carried,
    carrying,
    enrolment_tags,
    identity,
    keys,
    managed,
    offline_keys,
    patients,
    sessions,
    staff,
    teams,
)
from consilium.client.operations.network import (
    contradictions,
    credentials,
    documents,
    governance,
    history,
    operators,
    rules,
)
from consilium.client.operations.records import (
    contents,
    contributions,
    copies,
    corrections,
    custody,
    durability,
    epochs,
    erasure_certificate,
    readers,
    records,
    studies,
    writing,
)
from consilium.client.operations.withholding import withholding
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import (
    Wallet,
    did_document,
    pseudonyms,
    recovery_words,
)
from consilium.ledger.errors import Refused

__all__ = [
    "FOUNDERS",
    "NODES",
    "OPERATIONS",
    "SUBJECTS",
    "Bookmark",
    "EventCursor",
    "Refused",
    "RpcClient",
    "Session",
    "Wallet",
    "access",
    "accounting_export",
    "attestation",
    "attesting",
    "carried",
    "carrying",
    "charts",
    "connect",
    "consent",
    "consenting",
    "contents",
    "contradictions",
    "contributions",
    "copies",
    "corrections",
    "credentialing",
    "credentials",
    "custodians",
    "custody",
    "death",
    "decisions",
    "did_document",
    "disclosures",
    "documents",
    "durability",
    "emergency",
    "enrolment_tags",
    "epochs",
    "erasing",
    "erasure",
    "erasure_certificate",
    "export",
    "export_verification",
    "fhir",
    "files",
    "filing",
    "followers",
    "governance",
    "governing",
    "guests",
    "handover",
    "history",
    "identities",
    "identity",
    "keys",
    "linked_denials",
    "linking",
    "lost_keys",
    "managed",
    "mandates",
    "moving",
    "offline_keys",
    "openings",
    "operators",
    "own_records",
    "parts",
    "patient_data",
    "patients",
    "preferences",
    "pseudonyms",
    "readers",
    "reading",
    "recording",
    "records",
    "recovering",
    "recovery_words",
    "representation",
    "representing",
    "research",
    "rules",
    "scope",
    "sensitive",
    "sessions",
    "sharing",
    "shifts",
    "staff",
    "studies",
    "summaries",
    "teams",
    "treatment",
    "unlinking",
    "wait_until_visible",
    "withholding",
    "writing",
]

# Aliases for the module names of the first release.
attesting = attestation
consenting = consent
credentialing = credentials
erasing = erasure
governing = governance
identities = identity
reading = access
recording = records
representing = representation
shifts = sessions

OPERATIONS: Final[dict[str, Callable[..., Any]]] = {
    "access.request": access.request,
    "consent.grant": consent.grant_provisions,
    "consent.revoke": consent.revoke,
    "corrections.announce": writing.announce_corrections,
    "corrections.correct": corrections.correct,
    "credential.issue": credentials.issue,
    "credential.revoke": credentials.revoke,
    "custody.leave": custody.announce_leaving,
    "death.attest": death.attest,
    "death.name_executor": death.name_executor,
    "death.remove_executor": death.remove_executor,
    "death.reverse": death.reverse,
    "death.veto": death.veto,
    "delegation.pass_on": consent.pass_on,
    "disclosure.consult": disclosures.consult,
    "documents.adopt": documents.adopt,
    "documents.publish": documents.publish,
    "documents.supply": documents.publish,
    "documents.withdraw": documents.withdraw,
    "emergency.close": emergency.close,
    "emergency.declare": emergency.declare,
    "emergency.report_overdue": emergency.report_overdue,
    "emergency.review": emergency.review,
    "erasure.attest": erasure.attest,
    "erasure.carry_out": erasure.carry_out,
    "erasure.contest": erasure.contest,
    "erasure.request": erasure.request,
    "governance.admit": governance.admit,
    "governance.propose": governance.propose,
    "governance.vote": governance.vote,
    "governance.withdraw": governance.withdraw,
    "guest.dismiss": guests.dismiss,
    "guest.invite": guests.invite,
    "identity.add_key": identity.add_key,
    "identity.enrol": records.enrol,
    "identity.reinstate": identity.reinstate,
    "identity.revoke_key": identity.revoke_key,
    "identity.suspend": identity.suspend,
    "keys.begin_epochs": keys.begin_epochs,
    "keys.propose": keys.propose,
    "keys.replace": keys.replace_encryption_keys,
    "keys.replace_patient": keys.replace_patient,
    "lost_keys.replace": lost_keys.remove_device,
    "lost_keys.review": lost_keys.review,
    "managed.approve_claim": managed.approve_claim,
    "managed.opt_in": managed.opt_in,
    "managed.protect": managed.protect,
    "mandate.issue": mandates.issue,
    "mandate.withdraw": mandates.withdraw,
    "offline_key.apply": offline_keys.submit,
    "offline_key.propose": offline_keys.propose_replacement,
    "offline_key.register": offline_keys.adopt,
    "operators.declare": operators.declare,
    "operators.propose": operators.propose,
    "operators.request": operators.request,
    "operators.sign": operators.submit,
    "preferences.change": preferences.set_preferences,
    "preferences.set": preferences.set_preferences,
    "records.anchor": records.import_records,
    "records.anchor_segment": records.import_records,
    "records.begin_epoch": epochs.begin_epoch,
    "contributions.add": contributions.contribute,
    "records.open_compartments": records.open_compartments,
    "research.propose": governance.propose_research,
    "allowance.propose": governance.propose_allowance,
    "replication.propose": governance.propose_replication,
    "representation.appoint": representation.appoint,
    "representation.dismiss": representation.dismiss,
    "representation.end": representation.end,
    "retention.declare": erasure.retain,
    "retention.hold": erasure.hold,
    "retention.lift": erasure.lift,
    "rules.switch": rules.switch,
    "session.begin": sessions.begin,
    "session.end": sessions.end,
    "summary.place": summaries.place,
    "summary.report": summaries.report,
    "summary.set_key": summaries.make_key,
    "summary.withdraw": summaries.withdraw,
    "takeover.complete": representation.take_over,
    "teams.admit": teams.admit,
    "teams.form": teams.form,
    "teams.join": teams.join,
    "teams.remove": teams.remove,
    "sharing.choose": sharing.choose,
    "sharing.propose": sharing.propose,
    "treatment.attest": treatment.attest,
    "treatment.end": treatment.end,
    "writing.confirm": writing.confirm,
    "writing.hide": writing.hide,
    "writing.order": writing.order,
    "writing.stop": writing.stop,
}
"""Maps each ledger operation to the SDK function that submits it."""

NODES: Final[dict[str, str]] = {
    "custody.note_removal": "a member's node reports that an institution's last validator was removed",
    "custody.reshare": "a custodian's node commits the new sharings that the custodians have computed",
    "disclosure.attest": "a custodian's node attests what it released",
    "governance.ready": "a candidate validator's node reports that it has caught up",
    "governance.report_evidence": "a node reports evidence of equivocation",
    "governance.replace_key": "`consilium node new-key` signs it with the node's old and new keys",
    "erasure.destroy_key": "a validator's node reports that a restored erasure's key encrypts no later record",
    "erasure.restore": "a node restores an erasure that a quorum recovery has lost, from its receipt",
    "governance.returned": "a validator's node reports that it lost its vote log",
    "readings.commit": "an author's node commits to its log of reads of the institution's own records",
    "managed.countersign": "a session adds it to each transaction of a managed wallet whose institution has opted in",
    "rules.equipped": "a validator's node reports which proposed contract versions it supports",
    "sharing.copy": "a provider's gateway applies the choice that a patient made for another of her accounts",
}
"""The operations that nodes or sessions submit automatically, which have no SDK function."""

FOUNDERS: Final[dict[str, str]] = {
    "identity.found": "in the genesis document only: `consilium network found`",
    "rules.found": "in the genesis document only; later by vote: `consilium governance switch`",
    "settings.found": "in the genesis document only; later by vote: `consilium governance propose --settings`",
    "sharing.found": "in the genesis document only; later by vote: `consilium governance sharing`",
}
"""The operations that appear only in the genesis document."""


SUBJECTS: Final[dict[str, str]] = {
    "access": "request access to records, and decrypt what custodians release",
    "accounting_export": "export a patient's accounting of disclosures as a table, with a receipt for each entry",
    "attestation": "co-sign operations, on one computer or by exchanging a draft",
    "carried": "sign relayed operations with a one-time key, as a file for a member to submit",
    "carrying": "ask an institution's node to submit relayed operations",
    "charts": "read any number of records, such as a patient's chart or a ward round",
    "consent": "grant, revoke and delegate consents, with optional conditions",
    "contradictions": "list the ledger's evidence of validator equivocation",
    "contributions": "add patient-supplied records",
    "copies": "detect records from different institutions that duplicate one document",
    "corrections": "supersede a record with a corrected version, and notify its readers",
    "credentials": "issue and revoke licences and other credentials",
    "custody": "announce that an institution leaves, so that its compartments move",
    "death": "attest, veto and reverse a death, and name an executor",
    "decisions": "store access decisions, so that a read can resume after a crash",
    "did_document": "represent identities as DIDs and DID documents",
    "disclosures": "fetch a patient's accounting of disclosures, with proof of completeness",
    "documents": "publish and adopt public documents, such as protocols, rules and forms",
    "durability": "check that enough custodians hold records to survive the loss of an institution",
    "emergency": "declare and review break-glass emergencies, and list notifications",
    "enrolment_tags": "prevent a second enrolment in a trial or programme, list who asked, and destroy the link",
    "epochs": "rotate a compartment's key or change its custodians",
    "erasure": "request erasure, place legal holds and build erasure certificates",
    "parts": "find the content that must be erased or exported with a document or a study",
    "contents": "store and copy the content of large documents and studies",
    "erasure_certificate": "verify an erasure certificate offline",
    "export": "export all of a patient's data as a BagIt folder, with proofs",
    "export_verification": "verify a patient's export offline",
    "fhir": "validate, classify and import a FHIR bundle into a patient's chart",
    "files": "upload and download files of any size, such as imaging studies",
    "filing": "choose which prescriptions and visits an institution leaves out of the chart",
    "followers": "see who gets notices about a patient, and stop or resume them",
    "governance": "propose and vote on changes to the network",
    "guests": "share records by link with a recipient who has no account",
    "handover": "hand a managed account to the patient's own device",
    "history": "list a subject's records, access log and consents",
    "identity": "add and revoke keys, and suspend staff",
    "keys": "replace encryption keys and patients' keys after a theft or a departure",
    "linked_denials": "synchronise denials between linked accounts",
    "linking": "link two accounts of one patient, and find linked accounts",
    "lost_keys": "remove a lost device, and confirm or end what lost keys granted",
    "managed": "protect managed accounts, and approve their claims as the second institution",
    "mandates": "issue and withdraw countersigned legal mandates",
    "moving": "move a record to another sensitivity category or account",
    "offline_keys": "add and revoke an institution's online keys with its offline key",
    "openings": "list who opened a patient's chart or data, in which role and why, from all logs",
    "operators": "require and give two operators' approval of votes and key changes",
    "own_records": "read an institution's own records without the ledger, and audit those reads as a patient",
    "patient_data": "fetch what applications store and have disclosed about a patient, and log disclosures",
    "patients": "find a patient by card, one-time key or national identifier",
    "preferences": "set a patient's network-wide preferences",
    "pseudonyms": "derive a separate identity for each institution from one wallet",
    "readers": "list a record's past readers, to notify them of a change",
    "records": "enrol identities, create compartments, deliver key shares and write records",
    "recovery_words": "export a wallet as a 24-word recovery phrase, and restore it",
    "representation": "appoint delegates and guardians, and claim a managed account",
    "research": "read the general category of charts whose patients permit research",
    "rules": "query and upgrade protocol and contract versions",
    "scope": "predict which of a patient's compartments a reader may read, without requesting them",
    "sensitive": "read the permitted sensitive records without showing which one is wanted",
    "sessions": "authorise session keys for staff",
    "staff": "look up practitioners' display names on behalf of a patient",
    "sharing": "record a patient's choice about sharing with the providers who treat her, and vote on the default",
    "studies": "write large files and read them back as their author",
    "summaries": "place emergency summaries, and open them without a quorum",
    "teams": "manage an institution's teams",
    "treatment": "attest and end treatment relationships",
    "withholding": "withhold records or a whole stay from other institutions, and share them again",
    "unlinking": "unlink accounts, and assign the records made while they were linked",
    "writing": "authorise writing to a chart, and confirm or hide records written without a basis",
}
"""Maps each SDK module to a one-line description."""


# written by scripts/docs: application modules
if TYPE_CHECKING:
    from consilium.applications.accounts import client as accounts
    from consilium.applications.agreements import client as agreements
    from consilium.applications.claims import client as claims
    from consilium.applications.datasets import client as datasets
    from consilium.applications.devices import client as devices
    from consilium.applications.directory import client as directory
    from consilium.applications.federation import client as federation
    from consilium.applications.genomes import client as genomes
    from consilium.applications.messages import client as messages
    from consilium.applications.prescription import client as prescription
    from consilium.applications.questions import client as questions
    from consilium.applications.recovery import client as recovery
    from consilium.applications.register import client as register
    from consilium.applications.rewards import client as rewards
    from consilium.applications.supply import client as supply
    from consilium.applications.timestamps import client as timestamps
    from consilium.applications.trials import client as trials
    from consilium.applications.vaccination import client as vaccination
    from consilium.applications.visit import client as visit

    __all__ += [
        "accounts",
        "agreements",
        "claims",
        "datasets",
        "devices",
        "directory",
        "federation",
        "genomes",
        "messages",
        "prescription",
        "questions",
        "recovery",
        "register",
        "rewards",
        "supply",
        "timestamps",
        "trials",
        "vaccination",
        "visit",
    ]
# end

if TYPE_CHECKING:
    from consilium.ingest import importer as fhir

    recovering = recovery

_RENAMED: Final = {"recovering": "recovery"}
"""Maps first-release application names to their current names."""


def __getattr__(name: str) -> ModuleType:
    """Import an application's client module, or the FHIR importer, on first use.

    The FHIR definitions are slow to load.
    """
    if name == "fhir":
        return importlib.import_module("consilium.ingest.importer")
    application_name = _RENAMED.get(name, name)
    if plugin := plugins.installed().get(application_name):
        return plugin.module(plugin.manifest.client)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


@asynccontextmanager
async def connect(
    urls: str | Sequence[str],
    wallet: Wallet,
    *,
    chain_id: bytes | None = None,
    token: str | None = None,
    sender: bytes | None = None,
) -> AsyncIterator[Session]:
    """Open a session for a wallet, as an async context manager.

    Args:
        urls: One node's address, or several for failover.
        wallet: The wallet that signs transactions.
        chain_id: The expected 32-byte network id. It is required if the node is not trusted.
        token: The token for the first node's privileged methods.
        sender: The identity that the wallet signs for, as in `Session`.

    Yields:
        The session.

    Raises:
        Refused: `genesis.wrong_network`, `rpc.*`.
    """
    async with RpcClient(urls, token) as rpc:
        genesis = await rpc.genesis()
        if chain_id is not None and genesis.chain_id != chain_id:
            raise Refused("genesis.wrong_network", f"the node belongs to network {genesis.chain_id.hex()}")
        yield Session(rpc, genesis, wallet, sender=sender)


@asynccontextmanager
async def custodians(addresses: Session | Sequence[str]) -> AsyncIterator[list[RpcClient]]:
    """Open one client for each custodian.

    Given a session, the clients reach all available custodians through the session's node. Given addresses, they
    connect to those nodes directly.
    """
    if isinstance(addresses, Session):
        yield list((await institutions.available_custodians(addresses.rpc)).values())
        return
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(RpcClient(address)) for address in addresses]
