"""The built-in command groups: their help lines and the modules that define them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

APPLICATIONS: Final = "Applications"
"""The heading under which `consilium --help` lists the installed applications, after the built-in commands."""
SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "Getting started": {
        "demo": "Run a guided demo on this computer.",
        "node": "Create, run and inspect a node.",
        "chain": "Show blocks, transactions, events, validators, peers and the mempool.",
        "cluster": "Run a local cluster with one process per node.",
        "keys": "Manage keys in passphrase-protected wallets.",
        "names": "Assign names to use instead of ids.",
        "error": "Explain an error code and what to do about it.",
        "version": "Show the version of this program.",
    },
    "Patients and records": {
        "records": "Import, list, read and move records.",
        "export": "Export all of a patient's data, and verify an export offline.",
        "convert": "Show the FHIR that an import of a file would record.",
        "view": "Run a SQL on FHIR ViewDefinition on FHIR files.",
        "review": "Inspect and decide what was received and is not in a chart.",
        "merges": "Merge duplicate patients at one institution, and undo a merge.",
        "patients": "Find patients by card or national identifier, and link accounts.",
        "treatment": "Attest and end treatment relationships.",
        "sessions": "Create and revoke session keys for a shift.",
        "teams": "Create teams and manage their members.",
        "portal": "Show the address of the patient portal.",
        "documents": "Publish, list, get, withdraw and adopt public documents.",
    },
    "Consent": {
        "consent": "Grant, revoke, list, import and export consents.",
        "sharing": "Record patients' choices about sharing, and review matches.",
        "withholding": "Withhold records or a whole stay, and share them again.",
        "guest": "Share records by link with a person who has no account.",
        "access": "Show the access log and the accounting of disclosures.",
        "preferences": "Show and set a patient's emergency and opt-out preferences.",
        "representation": "Manage delegates and guardians, and claim a managed account.",
        "death": "Attest, veto and reverse a death, and name an executor.",
        "delegation": "Delegate a transferable consent.",
    },
    "Operations": {
        "plan": "Say what a member's file would change.",
        "apply": "Create or change a member, so that it matches its file.",
        "member": "Generate a member's file, or print its schema.",
        "doctor": "Diagnose problems with a node and suggest fixes.",
        "top": "Show a node's live activity.",
        "jobs": "Show the background jobs, and retry what has failed.",
        "support": "Collect diagnostics without secrets or personal data.",
        "inspect": "Show a Consilium file or a block as readable JSON.",
        "database": "Check the institution's database, or move it to PostgreSQL.",
        "backup": "Back up and restore a whole institution.",
        "terminology": "Load the institution's value sets and drug tables.",
        "gateway": "Run the FHIR gateway for a hospital's own systems.",
        "application": "List the installed applications, or start a new one.",
        "network": "Create a network of several institutions.",
        "governance": "Propose and vote on validators and protocol upgrades.",
        "operators": "Require two people for votes and key changes.",
        "credentials": "Issue, bind and revoke credentials.",
        "staff": "List, suspend and reinstate staff and client applications.",
    },
    "Proofs and signatures": {
        "receipt": "Get receipts for transactions and verify them offline.",
        "witnesses": "Set up outside witnesses, and audit published checkpoints.",
        "attestation": "Co-sign operations that need two signatures.",
    },
    "Emergencies and legal orders": {
        "emergency": "Declare and review break-glass access.",
        "summaries": "Encrypt, open and report offline emergency summaries.",
        "erasure": "Order and certify erasures, and place legal holds.",
        "mandates": "Issue and withdraw legal mandates.",
    },
}
"""The built-in commands under their help headings, with the most frequently used first."""
ABOUT: Final = "about"
MODULES: Final = {
    ABOUT: "standalone",
    "access": "consent.access",
    "application": "application.commands",
    "attestation": "identity.attestation",
    "backup": "node.backup",
    "chain": "node.chain",
    "cluster": "node.cluster",
    "consent": "consent.commands",
    "credentials": "identity.credentials",
    "database": "node.database",
    "death": "consent.death",
    "delegation": "consent.delegation",
    "documents": "network.documents",
    "emergency": "emergency.commands",
    "erasure": "patients.erasure",
    "export": "records.export",
    "gateway": "gateway.commands",
    "governance": "network.governance",
    "guest": "patients.guest",
    "jobs": "node.jobs",
    "keys": "identity.keys",
    "mandates": "consent.mandates",
    "member": "member.commands",
    "names": "identity.names",
    "network": "network.commands",
    "merges": "records.merges",
    "node": "node.commands",
    "operators": "network.operators",
    "patients": "patients.commands",
    "preferences": "consent.preferences",
    "receipt": "network.receipt",
    "records": "records.commands",
    "representation": "consent.representation",
    "review": "records.review",
    "sessions": "identity.sessions",
    "sharing": "sharing.commands",
    "staff": "identity.staff",
    "summaries": "emergency.summaries",
    "teams": "identity.teams",
    "terminology": "node.terminology",
    "treatment": "consent.treatment",
    "withholding": "consent.withholding",
    "witnesses": "network.witnesses",
}
"""The module below `consilium.cli` whose `app` holds each group's commands."""
STANDALONE_COMMANDS: Final = (
    "apply",
    "convert",
    "demo",
    "doctor",
    "error",
    "inspect",
    "plan",
    "portal",
    "support",
    "top",
    "version",
    "view",
)
"""The top-level commands that belong to no group. The module `standalone` defines them."""


def is_built_in(name: str) -> bool:
    """Return whether `name` is a built-in command or group, as opposed to one that an application provides."""
    return name in MODULES or name in STANDALONE_COMMANDS
