"""The client library: RPC, wallets, encryption, transactions and a function for each ledger operation.

The names in `__all__` are part of the application API (docs/reference/application-api.md). Each is imported on
first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.client import deposits, private_data, recipients
    from consilium.client.certified_state import CertifiedState, Remembering
    from consilium.client.crypto import boxes, group, texts
    from consilium.client.crypto.envelope import HeaderFields
    from consilium.client.crypto.texts import OPEN_BYTES_MAX
    from consilium.client.events import Bookmark, EventCursor, first_position, wait_until_visible
    from consilium.client.format_version import refuse_newer
    from consilium.client.linking.accounts import links_of
    from consilium.client.notifications import notify
    from consilium.client.operations.charts import charts, files, research
    from consilium.client.operations.charts.erasure import require_linkable, retain_by_default
    from consilium.client.operations.charts.patient_data import (
        conditions_of,
        data_of,
        erased_patients,
        is_erased,
        log_disclosure,
        require_not_erased,
    )
    from consilium.client.operations.charts.research import RESEARCH, chart_for, kept_out
    from consilium.client.operations.charts.sensitive import read_sensitive
    from consilium.client.operations.consent import consent, handover
    from consilium.client.operations.consent.death import reported_deaths
    from consilium.client.operations.consent.representation import new_key_proof
    from consilium.client.operations.identity import attestation as drafts, carried, enrolment_tags, patients
    from consilium.client.operations.identity.carried import Carried
    from consilium.client.operations.identity.carrying import carry
    from consilium.client.operations.identity.keys import former_keys
    from consilium.client.operations.identity.patients import Member
    from consilium.client.operations.network import credentials, documents as published_documents
    from consilium.client.operations.network.history import (
        RecordLine,
        consents_of,
        events_of,
        in_parts,
        records_of,
    )
    from consilium.client.operations.network.rules import contract_version, shared_version
    from consilium.client.operations.records import corrections, records
    from consilium.client.operations.records.records import (
        Payload,
        class_map_from,
        general_compartment,
        import_records,
    )
    from consilium.client.operations.records.writing import lacks_reason, order as authorise_writing
    from consilium.client.patient_calls import PatientChannel
    from consilium.client.patient_secrets import find_patient_secrets
    from consilium.client.private_data import (
        BEHIND_RETRY,
        LETTER_BYTES_MAX,
        THING_LETTER_BYTES_MAX,
        letter_digest,
    )
    from consilium.client.rpc import BEFORE_ALL, Committed, Cursor, EventAt, RpcClient
    from consilium.client.rpc.disclosure_log import Disclosure
    from consilium.client.rpc.portal_client import PortalClient
    from consilium.client.rpc.private_data_calls import check_of
    from consilium.client.rpc.values import Hex16, Hex32, Hex64, decode_json, encode_json
    from consilium.client.session import RefusedByLedger, Session, new_id, require_at_most, slices
    from consilium.client.signaling import Room
    from consilium.client.transactions.atomic import Act, as_one
    from consilium.client.transactions.batching import Keep, Together
    from consilium.client.transactions.dry_run import rehearse
    from consilium.client.transactions.error_origin import reading as reading_private_data, refused_by
    from consilium.client.transactions.outbox import Outbox, OutboxStore, Outcome, deliver
    from consilium.client.user_files import (
        SECRET_MODE,
        free_path,
        named_file,
        private_folder,
        read_bounded,
        read_given,
        read_json,
        whole_file,
        write_json,
        write_new,
        write_over,
    )
    from consilium.client.wallet import Wallet, save
    from consilium.client.wallet.classes import ClassMap, recommit_classes
    from consilium.client.wallet.derived_ids import own_id
    from consilium.client.wallet.did_document import IDENTITY_SYSTEM, did_of_identity, parse_subject
    from consilium.client.wallet.pseudonyms import institutions_of
    from consilium.client.witnessing.policy import WitnessPolicy, read_policy
    from consilium.client.witnessing.publications import fetch_witness_proof
    from consilium.client.witnessing.verification import Witnessed, verify_witnessed
    from consilium.contracts import registry
    from consilium.contracts.registry import CONTRACTS, Registry, operation
    from consilium.runtime.transient_errors import (
        is_outage,
        is_permanent_error,
        is_transient_error,
        may_have_committed,
    )
else:
    __getattr__ = lazy_exports(__name__)

__all__ = [
    "BEFORE_ALL",
    "BEHIND_RETRY",
    "CONTRACTS",
    "IDENTITY_SYSTEM",
    "LETTER_BYTES_MAX",
    "OPEN_BYTES_MAX",
    "RESEARCH",
    "SECRET_MODE",
    "THING_LETTER_BYTES_MAX",
    "Act",
    "Bookmark",
    "Carried",
    "CertifiedState",
    "ClassMap",
    "Committed",
    "Cursor",
    "Disclosure",
    "EventAt",
    "EventCursor",
    "HeaderFields",
    "Hex16",
    "Hex32",
    "Hex64",
    "Keep",
    "Member",
    "Outbox",
    "OutboxStore",
    "Outcome",
    "PatientChannel",
    "Payload",
    "PortalClient",
    "RecordLine",
    "RefusedByLedger",
    "Registry",
    "Remembering",
    "Room",
    "RpcClient",
    "Session",
    "Together",
    "Wallet",
    "WitnessPolicy",
    "Witnessed",
    "as_one",
    "authorise_writing",
    "boxes",
    "carried",
    "carry",
    "chart_for",
    "charts",
    "check_of",
    "class_map_from",
    "conditions_of",
    "consent",
    "consents_of",
    "contract_version",
    "corrections",
    "credentials",
    "data_of",
    "decode_json",
    "deliver",
    "deposits",
    "did_of_identity",
    "drafts",
    "encode_json",
    "enrolment_tags",
    "erased_patients",
    "events_of",
    "fetch_witness_proof",
    "files",
    "find_patient_secrets",
    "first_position",
    "former_keys",
    "free_path",
    "general_compartment",
    "group",
    "handover",
    "import_records",
    "in_parts",
    "institutions_of",
    "is_erased",
    "is_outage",
    "is_permanent_error",
    "is_transient_error",
    "kept_out",
    "lacks_reason",
    "letter_digest",
    "links_of",
    "log_disclosure",
    "may_have_committed",
    "named_file",
    "new_id",
    "new_key_proof",
    "notify",
    "operation",
    "own_id",
    "parse_subject",
    "patients",
    "private_data",
    "private_folder",
    "published_documents",
    "read_bounded",
    "read_given",
    "read_json",
    "read_policy",
    "read_sensitive",
    "reading_private_data",
    "recipients",
    "recommit_classes",
    "records",
    "records_of",
    "refuse_newer",
    "refused_by",
    "registry",
    "rehearse",
    "reported_deaths",
    "require_at_most",
    "require_linkable",
    "require_not_erased",
    "research",
    "retain_by_default",
    "save",
    "shared_version",
    "slices",
    "texts",
    "verify_witnessed",
    "wait_until_visible",
    "whole_file",
    "write_json",
    "write_new",
    "write_over",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "boxes": (
        "BOX_OVERHEAD_BYTES",
        "BoxKey",
        "CIPHER_KEY_BYTES",
        "CIPHER_NONCE_BYTES",
        "SINGLE_USE",
        "box_key_of",
        "decrypt",
        "encrypt",
        "lock",
        "new_box_key",
        "open_sealed",
        "seal_from",
        "seal_to",
        "unlock",
    ),
    "carried": ("Carried", "FILE_BYTES_MAX", "UNSIGNED", "hand_in", "read", "sign", "write"),
    "charts": ("Asker", "BY_HAND", "read_chart"),
    "consent": ("FOREVER", "grant", "grant_provisions", "revoke"),
    "corrections": ("can_correct", "correct", "correction_operations"),
    "deposits": ("DELETED", "Deposit", "TEXT_CHARS_MAX", "pointer", "resolve", "store"),
    "credentials": ("is_licensed", "issue", "licence_of", "revoke"),
    "drafts": (
        "DRAFT_BYTES_MAX",
        "Draft",
        "draft_from_json",
        "draft_to_json",
        "drafted",
        "sign_draft",
        "submit_draft",
    ),
    "enrolment_tags": (
        "Scope",
        "TagReport",
        "can_name_accounts",
        "institution_of",
        "lookups",
        "obtain",
        "unlink",
    ),
    "files": ("read", "send"),
    "group": (
        "hash_to_point",
        "hash_to_scalar",
        "multiply",
        "multiply_base",
        "prove_equality",
        "verify_equality",
    ),
    "handover": ("Claim", "hand_over", "open_claim"),
    "patients": ("Member", "all_members", "member_of", "tag"),
    "private_data": ("LETTER_BYTES_MAX", "fetch", "leave", "letter_digest"),
    "published_documents": ("fetch", "fetch_adopted", "find", "publish", "recent_versions", "withdraw"),
    "recipients": ("OVERHEAD_BYTES", "is_hybrid", "opener", "public_key_of", "seal"),
    "records": ("class_map_from", "enrol"),
    "registry": ("CONTRACTS", "Registry", "operation"),
    "research": ("RESEARCH", "consenting_patients", "exclusions", "kept_out", "record_use", "rules"),
    "texts": ("LENGTHS", "OPEN_BYTES_MAX", "seal", "unseal"),
}
"""The names that applications may use in each exported module. If a module is not listed here, applications may use all
its names.
"""
