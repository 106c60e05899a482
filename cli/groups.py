"""The built-in command groups: their help lines and the modules that define them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

RARE: Final = "Rare"
SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "Start": {
        "demo": "See on this computer what the network is for.",
        "cluster": "A local cluster: several nodes in one folder, a process each.",
        "keys": "Wallets: keys at rest, under a passphrase.",
        "names": "Name people and institutions in place of their ids.",
        "error": "Say what an error code means and what to do.",
        "version": "Show the version of this program.",
    },
    "Patients and records": {
        "records": "Import, list, read and move records.",
        "patients": "Find a patient by a card or an official number; link two accounts of one.",
        "treatment": "Treatment relationships: attest, end.",
        "sessions": "Session keys of a shift: begin, end.",
        "teams": "Teams: form, admit, join, leave.",
        "portal": "Say where patients see and decide, in a browser.",
        "documents": "Published documents, for everybody: publish, list, get, withdraw, adopt.",
    },
    "Consent": {
        "consent": "Grant, revoke, list, import and export consents.",
        "guest": "Share by a link, with somebody whom nobody enrolled: invite, list, open, end.",
        "access": "The access log, and the accounting of disclosures.",
        "preferences": "A patient's preferences: emergencies, policy, summaries.",
        "representation": "Who speaks for a patient: delegates, guardians, take-over.",
        "delegation": "Pass a transferable consent on, once.",
    },
    "Operate": {
        "doctor": "Find what keeps a node from working, and say what to type.",
        "top": "Show a node at work, live.",
        "support": "Gather what helps with a fault, without secrets or persons.",
        "inspect": "Show a file of ours, or a block, as readable JSON.",
        "node": "Make, run and look at one node.",
        "gateway": "The FHIR endpoint beside a node, for the hospital's own systems.",
        "application": "List the installed applications, or start a new one.",
        "network": "Found a network of several institutions.",
        "governance": "Decide who validates, and which rules run: propose, vote, switch, list.",
        "credentials": "Credentials: issue, bind to a key, revoke.",
        "staff": "Staff and applications: suspend, reinstate.",
    },
    "Prove": {
        "receipt": "Proofs of single facts that verify offline.",
        "attestation": "Sign beside somebody: acts that take two.",
    },
    RARE: {
        "emergency": "Break-glass: declare, review, see what is overdue.",
        "summaries": "Emergency summaries: seal, open with two persons, report.",
        "erasure": "Order and certify erasures; hold records.",
        "mandates": "Legal mandates: issue, withdraw.",
    },
}
"""By who needs them, and those of every day first. Every application is a group too, among the rare ones."""
ABOUT: Final = "about"
MODULES: Final = {
    ABOUT: "standalone",
    "access": "consent.access",
    "application": "application.commands",
    "attestation": "identity.attestation",
    "cluster": "node.cluster",
    "consent": "consent.commands",
    "credentials": "identity.credentials",
    "delegation": "consent.delegation",
    "documents": "network.documents",
    "emergency": "emergency.commands",
    "erasure": "patients.erasure",
    "gateway": "gateway.commands",
    "governance": "network.governance",
    "guest": "patients.guest",
    "keys": "identity.keys",
    "mandates": "consent.mandates",
    "names": "identity.names",
    "network": "network.commands",
    "node": "node.commands",
    "patients": "patients.commands",
    "preferences": "consent.preferences",
    "receipt": "network.receipt",
    "records": "records.commands",
    "representation": "consent.representation",
    "sessions": "identity.sessions",
    "staff": "identity.staff",
    "summaries": "emergency.summaries",
    "teams": "identity.teams",
    "treatment": "consent.treatment",
}
"""The module below `consilium.cli` whose `app` holds each group's commands."""
SINGLE: Final = ("demo", "doctor", "error", "inspect", "portal", "support", "top", "version")
"""Commands that stand alone: the module `standalone` has them."""


def is_built_in(name: str) -> bool:
    """Return whether `name` belongs to a command or group that no application provides."""
    return name in MODULES or name in SINGLE
