"""The toolkit for applications: manifests, commands, hooks, staff actions, local files and demos.

The names in `__all__` are part of the application API (docs/reference/application-api.md). Each is imported on
first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.appkit import errors  # noqa: F401 (declares the package's error codes)
from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.appkit import (
        care,
        deaths,
        demo_actors,
        filing,
        hooks,
        identity_documents,
        members,
        people,
        plugins,
        sensitive_terms,
        sensitivity,
        staff_actions,
    )
    from consilium.appkit.active_items import Standing, standing as active_items_of
    from consilium.appkit.cli import (
        completion,
        idempotency_table,
        local_times,
        naming,
        options,
        output,
        qr,
        tag_reports,
    )
    from consilium.appkit.cli.commands import group, lazy_group
    from consilium.appkit.cli.help_pages import folded
    from consilium.appkit.cli.idempotency import IdempotentRunner, Keep, Once, Retyped
    from consilium.appkit.cli.inputs import (
        beginning,
        digits,
        duration,
        exact,
        hexadecimal,
        identifier,
        identity_id,
        in_utf8,
        is_duration,
        moment,
        open_wallet,
        passphrase,
        purpose_code,
        time_from_now,
        wall_ms,
    )
    from consilium.appkit.cli.listing import listing, plain as plain_value
    from consilium.appkit.cli.local_times import (
        clock as local_clock,
        day as local_day,
        written as format_local_time,
        zone_of,
    )
    from consilium.appkit.cli.naming import Whole
    from consilium.appkit.cli.nodes import FindNode, Node, find_node, folder_of, require_known
    from consilium.appkit.cli.output import (
        Answer,
        ExitStatus,
        Report,
        error_value,
        example,
        one_line,
        plural,
        say,
        sheet,
        table,
    )
    from consilium.appkit.cli.parameters import argument, duration_option, option, variant
    from consilium.appkit.cli.pasted_codes import codes_in
    from consilium.appkit.cli.patient_lists import patients_in
    from consilium.appkit.cli.runner import reported
    from consilium.appkit.cli.signing import (
        Made,
        Signer,
        anybody,
        committed,
        institution,
        nobody,
        person,
        signed,
        unsigned,
    )
    from consilium.appkit.cli.start_time import began_s
    from consilium.appkit.cli.stores import LazyStore, StoreLocation
    from consilium.appkit.cli.terminology import load_table, terminology_of
    from consilium.appkit.cli.timestamps import when
    from consilium.appkit.decision_support import advise, read_person_chart
    from consilium.appkit.demo_actors import DOCTOR, PATIENT, SECOND_PATIENT
    from consilium.appkit.demo_network import DemoNetwork, DemoPatient, DemoRole, DemoSite, DemoStaff
    from consilium.appkit.demo_output import DemoWitness, SecondNetwork, Stage, Teller
    from consilium.appkit.fhir_validation import fhir_problems
    from consilium.appkit.hooks import (
        Bind,
        Budget,
        Currency,
        Earned,
        EarnedBy,
        EarningKey,
        Estimate,
        FindBudget,
        FindCurrency,
        FindEscrow,
        FindFunds,
        FindPrice,
        ForeignName,
        FreeSlot,
        Funds,
        HeldEscrow,
        Issue,
        MakeEarned,
        Packs,
        Payments,
        Priced,
        Sale,
        TakeVoucher,
        Waits,
    )
    from consilium.appkit.jobs import JobItems
    from consilium.appkit.managed_sessions import managed_session
    from consilium.appkit.manifest import Application, Store
    from consilium.appkit.node_jobs import NodeContext
    from consilium.appkit.patient_calls import PatientCall, PatientRequest
    from consilium.appkit.patient_logins import LoggedInPatient, PatientLogins, PatientProvider
    from consilium.appkit.patient_registry import DuplicatePage, PatientRegistry, RegisteredPatient
    from consilium.appkit.person_chart import PersonChart
    from consilium.appkit.privacy import PrivacyHooks
    from consilium.appkit.route_context import Caller, Context, JobContext
    from consilium.appkit.routes import (
        PUBLIC,
        FhirOperation,
        Job,
        Problem,
        Request,
        Response,
        Role,
        Route,
        RouteError,
        Routes,
    )
    from consilium.appkit.staff_actions import Act, Desk
    from consilium.appkit.strict_mode import is_strict, require_owner
    from consilium.appkit.tag_policy import TagPolicy
    from consilium.appkit.task_feed import InboxFeed, PendingWork, StaffTask, TaskFeed
    from consilium.config.loader import Config
    from consilium.database.item_ids import ItemId
    from consilium.runtime.clock import monotonic_s, stopwatch_s, utc_now
    from consilium.runtime.files import (
        SECRET_MODE,
        exclusive_folder_lock as exclusive_lock,
        exists,
        files_below,
        is_dir,
        is_file,
        names_in,
        paths_in,
        read_bounded,
        sync_folder,
        write_atomically,
    )
    from consilium.runtime.lazy_exports import lazy_module
    from consilium.runtime.periodic import periodically
    from consilium.runtime.retry import CONFLICT, LOCAL_WAIT, Retry
    from consilium.runtime.transient_errors import Nature, is_unanswered, nature_of
else:
    __getattr__ = lazy_exports(__name__)

__all__ = [
    "CONFLICT",
    "DOCTOR",
    "LOCAL_WAIT",
    "PATIENT",
    "PUBLIC",
    "SECOND_PATIENT",
    "SECRET_MODE",
    "Act",
    "Answer",
    "Application",
    "Bind",
    "Budget",
    "Caller",
    "Config",
    "Context",
    "Currency",
    "DemoNetwork",
    "DemoPatient",
    "DemoRole",
    "DemoSite",
    "DemoStaff",
    "DemoWitness",
    "Desk",
    "DuplicatePage",
    "Earned",
    "EarnedBy",
    "EarningKey",
    "Estimate",
    "ExitStatus",
    "FhirOperation",
    "FindBudget",
    "FindCurrency",
    "FindEscrow",
    "FindFunds",
    "FindNode",
    "FindPrice",
    "ForeignName",
    "FreeSlot",
    "Funds",
    "HeldEscrow",
    "IdempotentRunner",
    "InboxFeed",
    "Issue",
    "ItemId",
    "Job",
    "JobContext",
    "JobItems",
    "Keep",
    "LazyStore",
    "LoggedInPatient",
    "Made",
    "MakeEarned",
    "Nature",
    "Node",
    "NodeContext",
    "Once",
    "Packs",
    "PatientCall",
    "PatientLogins",
    "PatientProvider",
    "PatientRegistry",
    "PatientRequest",
    "Payments",
    "PendingWork",
    "PersonChart",
    "Priced",
    "PrivacyHooks",
    "Problem",
    "RegisteredPatient",
    "Report",
    "Request",
    "Response",
    "Retry",
    "Retyped",
    "Role",
    "Route",
    "RouteError",
    "Routes",
    "Sale",
    "SecondNetwork",
    "Signer",
    "StaffTask",
    "Stage",
    "Standing",
    "Store",
    "StoreLocation",
    "TagPolicy",
    "TakeVoucher",
    "TaskFeed",
    "Teller",
    "Waits",
    "Whole",
    "active_items_of",
    "advise",
    "anybody",
    "argument",
    "began_s",
    "beginning",
    "care",
    "codes_in",
    "committed",
    "completion",
    "deaths",
    "demo_actors",
    "digits",
    "duration",
    "duration_option",
    "error_value",
    "exact",
    "example",
    "exclusive_lock",
    "exists",
    "fhir_problems",
    "files_below",
    "filing",
    "find_node",
    "folded",
    "folder_of",
    "format_local_time",
    "group",
    "hexadecimal",
    "hooks",
    "idempotency_table",
    "identifier",
    "identity_documents",
    "identity_id",
    "in_utf8",
    "institution",
    "is_dir",
    "is_duration",
    "is_file",
    "is_strict",
    "is_unanswered",
    "lazy_group",
    "lazy_module",
    "listing",
    "load_table",
    "local_clock",
    "local_day",
    "local_times",
    "managed_session",
    "members",
    "moment",
    "monotonic_s",
    "names_in",
    "naming",
    "nature_of",
    "nobody",
    "one_line",
    "open_wallet",
    "option",
    "options",
    "output",
    "passphrase",
    "paths_in",
    "patients_in",
    "people",
    "periodically",
    "person",
    "plain_value",
    "plugins",
    "plural",
    "purpose_code",
    "qr",
    "read_bounded",
    "read_person_chart",
    "reported",
    "require_known",
    "require_owner",
    "say",
    "sensitive_terms",
    "sensitivity",
    "sheet",
    "signed",
    "staff_actions",
    "stopwatch_s",
    "sync_folder",
    "table",
    "tag_reports",
    "terminology_of",
    "time_from_now",
    "unsigned",
    "utc_now",
    "variant",
    "wall_ms",
    "when",
    "write_atomically",
    "zone_of",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "care": ("STORE", "Care", "note"),
    "completion": ("names",),
    "deaths": ("STORE", "has_died", "has_died_in_call", "stages"),
    "demo_actors": ("acting_as", "patient", "practitioner", "temporary_stores", "visitor"),
    "filing": ("REMOVED_CODE", "STORE", "add", "file", "has_declined", "require_institution", "update"),
    "idempotency_table": ("declare", "files_in", "load_file"),
    "identity_documents": (
        *("STORE", "DocumentComparison", "IdentityDocument"),
        *("compare_with_registration", "validate"),
    ),
    "local_times": ("read", "written"),
    "members": (
        *("Corrected", "corrections_follower", "newest_corrections"),
        *("STORES", "Item", "Kind", "Notice", "Origin", "Part", "add_to_inbox"),
        *("finish", "has_write_basis", "origins_of", "read_own", "received", "send"),
    ),
    "people": ("STORE", "People", "Person", "person_in"),
    "naming": ("current",),
    "output": ("table",),
    "plugins": ("all_offered", "missing_libraries", "offered"),
    "qr": ("PICTURES", "draw", "inline", "shown"),
    "sensitive_terms": ("categories_in", "is_sensitive", "report"),
    "sensitivity": ("UNCLASSIFIED", "categories_of", "readable", "security_labels"),
    "staff_actions": ("Act",),
    "tag_reports": ("lookups", "unlinked"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
