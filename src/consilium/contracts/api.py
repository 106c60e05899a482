"""The parts of the contract framework and the shared contracts that an application's contract may use.

The names in `__all__` are part of the application API (docs/reference/application-api.md).
"""

from typing import Final

from consilium.contracts.access.consent import Provision
from consilium.contracts.access.lost_keys import replace_keys
from consilium.contracts.access.relatives import is_permitted
from consilium.contracts.custody import managed
from consilium.contracts.kernel import classes, facts, fields, settings, weights
from consilium.contracts.kernel.calendar import DAY_MS, day_of, is_quarter_day
from consilium.contracts.kernel.classes import GENERAL, ClassCode
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.kernel.counts import SMALLEST
from consilium.contracts.kernel.earning import about_key, grant, programme_of
from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.facts import FACTS, Fact, FactKind, meant_for
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    KEY_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    Slot,
    application_slot,
    declared,
)
from consilium.contracts.kernel.payments import INSTALMENT_SUFFIX, PAID, PLEDGED, drawdown, payment, pledge
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.kernel.signaling_kinds import RoomKind
from consilium.contracts.kernel.switches import (
    has_care_rules,
    has_sharing_rules,
    has_strict_powers,
    protocol_version,
)
from consilium.contracts.kernel.workflow import Move, Workflow
from consilium.contracts.network import documents
from consilium.contracts.network.documents import (
    DOCUMENT_BYTES_MAX,
    NAME_CHARS_MAX,
    Document,
    MediaType,
    Publish,
    Supply,
    document_digest,
)
from consilium.contracts.people import (
    attestation,
    carried,
    credentials,
    foreign,
    guardianship,
    identity,
    representation,
    teams,
)
from consilium.contracts.people.attestation import (
    Attestation,
    attestation_digest,
    institution_of,
    require_attested,
)
from consilium.contracts.people.carried import CarriedAct
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.people.licences import LICENCES
from consilium.contracts.people.suspensions import predates_loss
from consilium.contracts.people.vital_status import has_died
from consilium.contracts.records.reassignment import compartments_of, custody_of, replace_class_commitments
from consilium.contracts.records.takeover import check_new_key, takeover_digest

__all__ = [
    "DAY_MS",
    "DOCUMENT_BYTES_MAX",
    "FACTS",
    "GENERAL",
    "IDENTITIES",
    "ID_BYTES",
    "INSTALMENT_SUFFIX",
    "KEY_BYTES",
    "LICENCES",
    "NAME_CHARS_MAX",
    "PAID",
    "PLEDGED",
    "SMALLEST",
    "Attestation",
    "CarriedAct",
    "ClassCode",
    "Condition",
    "Contract",
    "Document",
    "EventKind",
    "ExpiringList",
    "Fact",
    "FactKind",
    "LetterKind",
    "MediaType",
    "Move",
    "OperationSpec",
    "Provision",
    "Publish",
    "Quota",
    "Rank",
    "Refusal",
    "RoomKind",
    "Slot",
    "Supply",
    "Workflow",
    "about_key",
    "application_slot",
    "attestation",
    "attestation_digest",
    "carried",
    "check_new_key",
    "classes",
    "compartments_of",
    "credentials",
    "custody_of",
    "day_of",
    "declared",
    "document_digest",
    "documents",
    "drawdown",
    "facts",
    "fields",
    "foreign",
    "grant",
    "guardianship",
    "has_care_rules",
    "has_died",
    "has_sharing_rules",
    "has_strict_powers",
    "identity",
    "institution_of",
    "is_permitted",
    "is_quarter_day",
    "managed",
    "meant_for",
    "payment",
    "pledge",
    "predates_loss",
    "programme_of",
    "protocol_version",
    "replace_class_commitments",
    "replace_keys",
    "representation",
    "require_attested",
    "settings",
    "takeover_digest",
    "teams",
    "weights",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "attestation": ("institution_of",),
    "carried": ("CarriedAct", "require"),
    "classes": ("CLASSES_MAX", "GENERAL", "GENETICS", "NAMES", "RESTRICTED"),
    "credentials": ("CREDENTIALS", "LICENCE", "problem_of", "require_held"),
    "documents": (
        "DOCUMENTS",
        "PIECES",
        "about",
        "content_of",
        "cut",
        "document_digest",
        "keep",
        "newest_of",
        "places",
        "publishers",
        "served",
    ),
    "facts": ("FACTS", "Fact"),
    "guardianship": ("END_REQUESTED", "EndGuardianship", "EndRequest", "is_guardian", "pending_request"),
    "identity": (
        "APPLICATION",
        "IDENTITIES",
        "INSTITUTION",
        "ISSUER",
        "Identity",
        "KEYS",
        "KeyEntry",
        "MANAGER",
        "PATIENT",
        "PRACTITIONER",
        "STATUS_CHANGED",
        "StatusChanged",
        "Suspend",
        "has_role",
        "key_standing",
        "require",
        "require_institution",
        "require_lasting_key",
        "require_role",
        "standing",
    ),
    "managed": (
        "approve_claim",
        "claim_needs_approval",
        "is_frozen",
        "is_protected",
        "may_recover",
        "require_not_frozen",
        "withdraw_claim",
    ),
    "representation": (
        "APPOINTED",
        "Account",
        "Appoint",
        "GUARDIAN",
        "REPRESENTATIVES_MAX",
        "account_of",
        "acting",
        "capacity_of",
        "current",
        "powers_of",
        "require_patient",
        "speaks_as",
    ),
    "settings": ("veto_period_ms",),
    "teams": ("teams_of",),
    "weights": ("FACT",),
    "foreign": ("activate", "add_key", "employer", "lineage", "local_id", "suspend"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
