"""The one way in for an application: a session with a node, and a function for every act on the ledger.

    async with sdk.connect("http://127.0.0.1:7200", wallet, chain_id=known) as session:
        granted, _ = await sdk.consent.grant(session, reader, ["TREAT"], not_before_ms=now, not_after_ms=end)
        asked = await sdk.access.request(session, "TREAT", record_ids=[record])
        opened = await sdk.access.fetch(session, asked)

The functions stand in modules by subject, all of them here; `SUBJECTS` says what each is for, those too that submit
nothing: charts, studies, pseudonyms, recovery words. `OPERATIONS` says which function does each of the ledger's
operations, `NODES` and `FOUNDERS` which are nobody's to call and why. Tests hold all of it against the registry and the
page, docs/guides/integrators/sdk.md.
"""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit import plugins
from consilium.client.custody import institutions
from consilium.client.events import EventCursor, wait_until_visible
from consilium.client.operations.charts import (
    access,
    accounting_export,
    charts,
    decisions,
    disclosures,
    files,
    guests,
    linking,
    moving,
    own_records,
    research,
    unlinking,
)
from consilium.client.operations.consent import (
    consent,
    emergency,
    linked_denials,
    mandates,
    preferences,
    representation,
    summaries,
    treatment,
)
from consilium.client.operations.identity import (
    attestation,
    carried,
    carrying,
    identity,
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
    rules,
)
from consilium.client.operations.records import (
    copies,
    corrections,
    epochs,
    erasure,
    erasure_certificate,
    readers,
    records,
    studies,
    writing,
)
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
    "contradictions",
    "copies",
    "corrections",
    "credentialing",
    "credentials",
    "custodians",
    "decisions",
    "did_document",
    "disclosures",
    "documents",
    "emergency",
    "epochs",
    "erasing",
    "erasure",
    "erasure_certificate",
    "fhir",
    "files",
    "governance",
    "governing",
    "guests",
    "history",
    "identities",
    "identity",
    "linked_denials",
    "linking",
    "mandates",
    "moving",
    "own_records",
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
    "sessions",
    "shifts",
    "staff",
    "studies",
    "summaries",
    "teams",
    "treatment",
    "unlinking",
    "wait_until_visible",
    "writing",
]

# The names that programs of the first release know these modules by.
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
    "corrections.correct": corrections.correct,
    "credential.issue": credentials.issue,
    "credential.revoke": credentials.revoke,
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
    "mandate.issue": mandates.issue,
    "mandate.withdraw": mandates.withdraw,
    "preferences.change": preferences.set_preferences,
    "preferences.set": preferences.set_preferences,
    "records.anchor": records.import_records,
    "records.begin_epoch": epochs.begin_epoch,
    "records.open_compartments": records.open_compartments,
    "representation.appoint": representation.appoint,
    "representation.dismiss": representation.dismiss,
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
    "treatment.attest": treatment.attest,
    "treatment.end": treatment.end,
    "writing.confirm": writing.confirm,
    "writing.hide": writing.hide,
    "writing.order": writing.order,
    "writing.stop": writing.stop,
}
"""Operation to function."""

NODES: Final[dict[str, str]] = {
    "disclosure.attest": "a custodian's node says what it released",
    "erasure.attest": "a holder's node says what it destroyed",
    "governance.ready": "a candidate's node says that it has caught up",
    "governance.report_evidence": "a node brings the contradiction that it saw",
    "governance.replace_key": "`consilium node new-key` has it signed by both keys of a node",
    "governance.returned": "a validator's node says that it lost its memory",
    "readings.commit": "an author's node commits to its log of who read the institution's own records",
    "rules.equipped": "a validator's node says which proposed rules it has",
}
"""Operations that nodes submit by themselves: there is nothing for an application to say."""

FOUNDERS: Final[dict[str, str]] = {
    "identity.found": "in the genesis document only: `consilium network found`",
    "rules.found": "in the genesis document only; later by vote: `consilium governance switch`",
    "settings.found": "in the genesis document only; later by vote: `consilium governance propose --settings`",
}
"""Operations of the genesis document."""


SUBJECTS: Final[dict[str, str]] = {
    "access": "asking, and opening what custodians release",
    "accounting_export": "a patient's accounting as a table, each line with its receipt",
    "attestation": "acts that take two, as a draft that goes from one to the other",
    "carried": "acts signed with a thing's own key, by who is not enrolled, as a file for a member to hand in",
    "carrying": "having such acts handed in by an institution's node, where no member is by",
    "charts": "reading more than one decision has room for: a patient's chart, a ward round",
    "consent": "consents, their conditions, and passing on",
    "contradictions": "validators that contradicted themselves, as the ledger proves it",
    "copies": "which records of two institutions are one document, for who reads both",
    "corrections": "a new version in the place of a record, and who is told",
    "credentials": "licences and other credentials: issued, bound to a key, taken back",
    "decisions": "decisions that outlast a process, for readings that go on after a crash",
    "did_document": "identities as other systems read them: DIDs and DID documents",
    "disclosures": "to whom a patient's records went, with proof that no line is missing",
    "documents": "what institutions publish for everybody, and adopt together: protocols, rules, forms",
    "emergency": "breaking the glass, reviews, notices",
    "epochs": "new keys for a compartment, the same custodians or others",
    "erasure": "erasure, holds, certificates",
    "erasure_certificate": "verifying a certificate of erasure offline",
    "fhir": "a FHIR bundle into a patient's chart, checked and classified, in one call",
    "files": "files of any size, such as imaging: recorded, and read by whom the ledger allows",
    "governance": "proposals and votes of institutions",
    "guests": "sharing by a link, with somebody whom no member enrolled",
    "history": "what happened to somebody: records, accesses, consents",
    "identity": "keys that are added and revoked; staff that is suspended",
    "linked_denials": "denials of linked accounts, kept in step",
    "linking": "two accounts of one person: linking them, and finding who is linked",
    "mandates": "legal mandates, countersigned",
    "moving": "moving a record to another class or account, and who read the old one",
    "own_records": "an institution's own records, read without the ledger; and who read them, for the patient",
    "patients": "finding a patient by a card, a one-time key or an official number",
    "preferences": "what a patient decides once for everybody",
    "pseudonyms": "one wallet, another identity at every institution",
    "readers": "who was allowed to read a record, for whom it concerns that it changed",
    "records": "enrolling, compartments, shares, recording",
    "recovery_words": "a wallet as 24 words, and again from these and the chain",
    "representation": "delegates, guardians, take-over",
    "research": "charts for research: only of who permits it, and only the general class",
    "rules": "which rules the network runs, and switching them",
    "sessions": "session keys for staff",
    "staff": "what institutions call those who work for them, for the patients whom that concerns",
    "studies": "as `files`, for an institution's own: recorded and read by their author",
    "summaries": "emergency summaries, opened without a quorum",
    "teams": "teams of an institution",
    "treatment": "treatment relationships",
    "unlinking": "parting linked accounts, and whose each new record is",
    "writing": "orders, and what somebody wrote into a chart without a reason",
}
"""Module to what it is for."""


# written by scripts/docs: application modules
if TYPE_CHECKING:
    from consilium.applications.accounts import client as accounts
    from consilium.applications.claims import client as claims
    from consilium.applications.datasets import client as datasets
    from consilium.applications.devices import client as devices
    from consilium.applications.prescription import client as prescription
    from consilium.applications.questions import client as questions
    from consilium.applications.recovery import client as recovery
    from consilium.applications.register import client as register
    from consilium.applications.rewards import client as rewards
    from consilium.applications.supply import client as supply
    from consilium.applications.trials import client as trials
    from consilium.applications.vaccination import client as vaccination
    from consilium.applications.visit import client as visit

    __all__ += [
        "accounts",
        "claims",
        "datasets",
        "devices",
        "prescription",
        "questions",
        "recovery",
        "register",
        "rewards",
        "supply",
        "trials",
        "vaccination",
        "visit",
    ]
# end

if TYPE_CHECKING:
    from consilium.ingest import importer as fhir

    recovering = recovery

_RENAMED: Final = {"recovering": "recovery"}
"""Applications that programs of the first release know by another name."""


def __getattr__(name: str) -> ModuleType:
    """An application's functions, by its name; and what takes the definitions of FHIR to import."""
    if name == "fhir":
        return importlib.import_module("consilium.ingest.importer")
    wanted = _RENAMED.get(name, name)
    if plugin := plugins.installed().get(wanted):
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
    """A session of a wallet with a node, or with the first of several that answers.

    `chain_id` (32 bytes) is the network that is meant: whoever does not trust the node must give it. `token` opens the
    node's privileged methods. `sender` is whom the key speaks for, as in `Session`. Raises Refused
    `genesis.wrong_network`, `rpc.*`.
    """
    async with RpcClient(urls, token) as rpc:
        genesis = await rpc.genesis()
        if chain_id is not None and genesis.chain_id != chain_id:
            raise Refused("genesis.wrong_network", f"the node's is {genesis.chain_id.hex()}")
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
        yield [await stack.enter_async_context(RpcClient(one)) for one in addresses]
