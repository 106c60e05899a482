"""The registry of state key prefixes, which ensures that two contracts never write under the same key.

A key is a one-byte prefix followed by fixed-width parts, so no key is a prefix of another in its family. Each value
type is declared with its slot, in the contract that owns it. An application's prefix is derived from its name and
the slot's name, so independently written applications cannot collide.
"""

from __future__ import annotations

from typing import Final

from consilium.ledger.crypto import Tag

BUNDLE: Final = b"b"  # author:16 bundle:16 -> records.Bundle, how much of a bundle is anchored
COMPARTMENT: Final = b"c"  # compartment:16 -> records.Compartment, its patient and current epoch
DECISION: Final = b"d"  # transaction:32 operation:u16be -> access.Decision, an access decision
EPOCH: Final = b"e"  # compartment:16 epoch:u16be -> records.Epoch, public key and custodians of one epoch
CONSENT: Final = b"g"  # consent:16 -> consent.Consent, a grant and its revocation (permanent)
IDENTITY: Final = b"i"  # identity:16 -> identity.Identity, its kind, keys and status
KEY: Final = b"k"  # key:32 -> identity.KeyEntry, a signing key's current or former owner
PATIENT: Final = b"p"  # patient:16 -> records.PatientCompartments, the ids of a patient's compartments
GRANTS: Final = b"q"  # patient:16 grantee:16 -> consent.Grants, ids of live consents
CANDIDATES: Final = b"n"  # -> ballot.Candidates, keys that may join the validators once they are ready
FAULTS: Final = b"w"  # validator:32 -> ballot.Faults, how many faults of a key are proved
OPEN_PROPOSALS: Final = b"m"  # institution:16 -> ballot.OpenProposals, its possibly open proposals
PROPOSAL: Final = b"o"  # proposal:16 -> ballot.Proposal, a change with its votes and outcome
PROVED_FAULT: Final = b"f"  # validator:32 height:u64be kind:u8 -> ballot.ProvedFault, evidence
RETIRED: Final = b"x"  # validator:32 -> ballot.Retired, the height at which a key stopped voting
REPLACED: Final = b">"  # validator:32 -> ballot.Replaced, the validator's current key
LAST_REPLACEMENT: Final = b"~"  # (nothing) -> replacement.LastReplacement, the last key replacement
REPLICATION: Final = b"^"  # (nothing) -> ballot.ChangeReplication, the voted replication factor
RESEARCH: Final = b"?"  # (nothing) -> ballot.ChangeResearch, the voted rules for research
RETURN: Final = b"y"  # validator:32 -> ballot.LastReturn, its last report of a lost vote log
VALIDATORS: Final = (
    b"v"  # -> ballot.DecidedSet, the newest decided validator set, once it differs from genesis
)
RECORD: Final = b"r"  # record:16 -> records.Record, the commitment to one encrypted record
SEGMENT: Final = b"\x18"  # record:16 -> segments.Segment, the segment that begins with this record
KEY_HISTORY: Final = b"("  # identity:16 -> key_history.KeyHistory, its former encryption keys
KEY_SET: Final = b"\x0f"  # institution:16 -> online_keys.KeySet, its offline key and online keys
OPERATORS: Final = b"\x10"  # institution:16 -> operator_list.OperatorList, its operators and open requests
REQUESTED_OPERATION: Final = b"\x11"  # institution:16 request:32 -> operator_list.RequestedOperation
RENEWAL: Final = b")"  # institution:16 -> ballot.Renewal, who may renew the keys that it held
DEALER: Final = b"<"  # compartment:16 -> exposure.Dealer, who generated its secret under a vote
ACCOUNT: Final = b"A"  # patient:16 -> representation.Account, a patient's representatives
MANAGED_OPT_IN: Final = b"\x12"  # institution:16 -> protection.OptIn, it protects its managed accounts
PROTECTION: Final = b"\x13"  # patient:16 -> protection.Protection, who must countersign
CLAIM_APPROVAL: Final = b"\x14"  # patient:16 key:32 -> protection.ClaimApproval, who approved a new key
SUSPENSION: Final = b":"  # patient:16 -> suspensions.Suspension, what lost keys had granted
ENDING: Final = b"'"  # patient:16 guardian:16 -> guardianship.EndRequest, a request to end a guardianship
DEATH: Final = b"."  # patient:16 -> vital_status.VitalStatus, who attests a death, and when it takes effect
EXECUTOR: Final = b"/"  # patient:16 -> death.ExecutorChoice, the executor and their access
GLASSES_OF: Final = b"B"  # patient:16 clinician:16 -> emergency.Opened, possibly active emergencies
CREDENTIAL: Final = b"C"  # credential:16 -> credentials.Credential, its issue and revocation (permanent)
LICENCES: Final = b";"  # practitioner:16 -> licences.Licences, the unrevoked licences
GLASS_TIMES: Final = b"E"  # clinician:16 -> emergency.Recent, times of recent emergencies
GLASS: Final = b"G"  # glass:16 -> emergency.Glass, an emergency and its review (permanent)
TREATING: Final = b"H"  # patient:16 institution:16 -> treatment.Current, possibly active relationships
INVITATION: Final = b"I"  # team:16 practitioner:16 -> teams.Invitation, who may join
SESSIONS: Final = b"K"  # practitioner:16 -> sessions.Sessions, possibly valid session keys
MANDATE: Final = b"L"  # mandate:16 -> mandates.Mandate, a legal order (permanent)
MEMBERSHIPS: Final = b"M"  # practitioner:16 -> teams.Memberships, a practitioner's teams
MANDATED: Final = b"N"  # patient:16 reader:16 -> mandates.Mandated, possibly active mandates
REVIEWS: Final = b"O"  # institution:16 -> emergency.Reviews, its emergencies awaiting review
OWING: Final = b"Q"  # -> emergency.Owing, the institutions with outstanding reviews
SUMMARY_KEY: Final = b"J"  # key:16 -> summaries.SummaryKey, an institution's two-person emergency key
SUMMARY_KEY_OF: Final = b"U"  # institution:16 -> summaries.CurrentKey, its current emergency key
SUMMARY: Final = b"W"  # patient:16 institution:16 -> summaries.Summary, an emergency summary's anchor
OPENINGS: Final = b"X"  # institution:16 -> summaries.Openings, reported offline accesses
ERASURE: Final = b"D"  # erasure:16 -> erasure.Erasure, request, outcome and attestations (permanent)
KEY_REPORTS: Final = b"|"  # erasure:16 -> erasure_restoration.KeyReports, who finds a kept key unused
HOLD: Final = b"F"  # hold:16 -> retention.Hold, a legal hold (permanent)
HOLDS_OF: Final = b"h"  # patient:16 -> retention.HoldsOf, ids of possibly active holds
RETENTION_RULES: Final = b","  # (nothing) -> retention_rules.RetentionRules, the standing rules
KEEPERS: Final = b"j"  # compartment:16 (or patient:16) epoch:u16be -> keepers.Keepers, replica holders
SHARING: Final = b"["  # compartment:16 epoch:u16be -> sharings.Sharing, an epoch's re-sharing history
ADDED_CUSTODIANS: Final = b"{"  # patient:16 -> keepers.Keepers, the custodians that re-sharing added
DEPARTURE: Final = b"]"  # institution:16 -> departures.Departure, whether it leaves or was removed
ERASED_COMPARTMENT: Final = b"Y"  # compartment:16 -> tombstones.Tombstones
QUIET_EPOCH: Final = (
    b"\x1b"  # compartment:16 epoch:u16be -> quiet_epochs.QuietEpoch, no record since a request
)
ERASED_PATIENT: Final = b"Z"  # patient:16 -> tombstones.Tombstones
QUOTAS: Final = b"t"  # -> quotas.Quotas, how much state a member, and a patient, may add
ADDED: Final = b"0"  # identity:16 -> quotas.Added, recent state growth of an institution, patient or guest
ALLOWANCE: Final = b"}"  # institution:16 -> quotas.LoadAllowance, what is left of its allowance for a load
OWN_KEY: Final = b"s"  # compartment:16 -> rekeying.OwnKey, marks a key that the patient generated
PREFERENCES: Final = b"P"  # patient:16 -> preferences.Preferences, network-wide preferences
SHARING_RULE: Final = b"\x19"  # (nothing) -> choices.ChangeSharing, the default and the providers
CHOICES: Final = b"\x1a"  # patient:16 -> choices.Choices, whether treating providers may read
RELATIONSHIP: Final = b"R"  # relationship:16 -> treatment.Relationship, who treated whom (permanent)
TEAM: Final = b"T"  # team:16 -> teams.Team, who formed it
ACCOUNTING: Final = b"a"  # patient:16 -> accounting.AccountingHead, entry count and chain head
CONSULTATION: Final = (
    b"u"  # transaction:32 operation:u16be -> disclosures.Consultation, who may see an accounting
)
RELEASE: Final = b"l"  # transaction:32 operation:u16be verdict:u16be custodian:16 -> disclosures.ReleaseEntry
SETTINGS: Final = b"S"  # (nothing) -> settings.Settings, the network's settings

APPLICATION: Final = b"@"  # application and slot name, hashed:8 parts -> an application's value
FACT: Final = b"2"  # kind, hashed:8 maker:16 subject:16 -> facts.Fact, a single-use attestation
CARRIED: Final = b"3"  # operation, hashed:16 -> carried.UsedAct, a used single-use relayed operation
READING_LOG: Final = b"="  # institution:16 -> readings.ReadingLog, committed local access log extent
READING_BATCH: Final = (
    b"_"  # institution:16 number:u64 -> readings.ReadingBatch, a log commitment (permanent)
)
RULES: Final = b"1"  # (nothing) -> rules.Switches, active and scheduled contract versions
DOCUMENT: Final = b"4"  # document:32 -> documents.Document, a document's metadata (permanent)
DOCUMENT_PIECE: Final = b"5"  # institution:16 document:32 number:u8 -> documents.Piece, some of its bytes
SHELF: Final = b"6"  # institution:16 -> documents.Shelf, its newest published versions
PUBLISHERS: Final = b"7"  # (nothing) -> documents.Publishers, the institutions that published something
KEPT: Final = b"*"  # document:32 -> documents.Kept, marks a document that cannot be withdrawn
WANTED: Final = b"!"  # institution:16 -> adoption.Wanted, its votes on documents to adopt
ADOPTED: Final = b"$"  # (nothing) -> adoption.AllAdopted, the adopted documents by name
ORDER: Final = b"8"  # order:16 -> reasons.Order, an authorisation to write to a chart
TIES: Final = b"9"  # patient:16 institution:16 -> reasons.Ties, further bases for writing
WRITTEN: Final = b"+"  # author:16 bundle:16 -> writing.Written, a bundle's basis for writing
GUEST: Final = b"%"  # door:16 -> guests.Guest, a share link's guest and expiry
DOOR: Final = b"&"  # guest:16 -> guests.Door, a guest's link key
VERSION: Final = b"#"  # record:16 -> corrections.Version, a record's earlier and later versions
ANNOUNCED_CORRECTIONS: Final = b'"'  # author:16 bundle:16 -> standing.AnnounceCorrections
UNFOUNDED: Final = b"-"  # institution:16 -> writing.Unfounded, its recent writes without a basis
APPLICATION_PREFIX_BYTES: Final = 9

_LEGACY_PREFIXES: Final = {("recovery", "proposals"): b"V"}
"""Prefixes assigned before they were derived from names. Existing networks hold state under them."""
_PREFIX: Final = Tag("consilium/application-state/1")


def prefix_of(application: str, slot_name: str) -> bytes:
    """Return the state key prefix of an application's slot."""
    legacy_prefix = _LEGACY_PREFIXES.get((application, slot_name))
    if legacy_prefix is not None:
        return legacy_prefix
    return APPLICATION + _PREFIX.digest(f"{application}/{slot_name}".encode())[: APPLICATION_PREFIX_BYTES - 1]
