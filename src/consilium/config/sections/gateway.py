"""The sections that configure the gateway, its logins and its imports."""

from __future__ import annotations

import codecs
import math
from collections.abc import Iterable, Sequence
from typing import Annotated, Literal

from msgspec import Meta

from consilium.config.sections.values import (
    Host,
    Port,
    Section,
    Text,
    time_zone_of,
)


class Hl7Sender(Section, frozen=True):
    """The profile of the systems whose HL7 v2 messages match `application` and `facility`."""

    application: Annotated[str, Meta(max_length=256, description="MSH-3. Empty: any.")] = ""
    facility: Annotated[str, Meta(max_length=256, description="MSH-4. Empty: any.")] = ""
    time_zone: Annotated[str, Meta(max_length=64, description="The zone of times that have none.")] = ""
    assigning_authority: Annotated[
        str, Meta(max_length=1_024, description="The name, OID or URI of the issuer of bare record numbers.")
    ] = ""
    processing_id: Annotated[Literal["", "P", "T", "D"], Meta(description="The accepted MSH-11.")] = ""
    charset: Annotated[str, Meta(max_length=64, description="The character set, overriding MSH-18.")] = ""
    acknowledgements: Annotated[
        Literal["", "one", "both"], Meta(description="Whether AA follows CA if a message asks for both.")
    ] = ""
    unsupported_types: Annotated[
        Literal["", "reject", "hold"], Meta(description="What MLLP does with an unsupported message type.")
    ] = ""
    diagnosis_lists: Annotated[
        Literal["", "whole", "changes"], Meta(description="Whether ADT lists all diagnoses or only changes.")
    ] = ""
    opt_out_when: Annotated[
        list[Annotated[str, Meta(pattern=r"^[A-Z][A-Z0-9]{2}-[1-9][0-9]?(\.[1-9][0-9]?)?=\S.{0,63}$")]],
        Meta(
            max_length=16, description='The values that withdraw sharing, such as "CON-11=X" or "PD1-12=Y".'
        ),
    ] = []
    opt_in_when: Annotated[
        list[Annotated[str, Meta(pattern=r"^[A-Z][A-Z0-9]{2}-[1-9][0-9]?(\.[1-9][0-9]?)?=\S.{0,63}$")]],
        Meta(max_length=16, description='The values that agree to sharing, such as "CON-11=A".'),
    ] = []
    sharing_consent_type: Annotated[
        str, Meta(max_length=64, description="The code in CON-2 of a consent to sharing. Empty: 001.")
    ] = ""
    flags: Annotated[
        list[Text],
        Meta(max_length=256, description='The meaning of its own flags in OBX-8, such as ">=HH" or "OK=N".'),
    ] = []

    def __post_init__(self) -> None:
        _check_flags(self.flags)
        time_zone_of(self.time_zone)
        try:
            is_usable = not self.charset or codecs.encode("MSH|", self.charset) == b"MSH|"
        except LookupError, ValueError, TypeError:
            is_usable = False
        if not is_usable:
            raise ValueError('Expected a charset that extends ASCII, such as "iso-8859-1" or "utf-8"')


class CriticalLimit(Section, frozen=True):
    """The values at which the institution regards a test as critical, whatever flag its sender has set."""

    codes: Annotated[
        list[Text], Meta(min_length=1, max_length=64, description="The test's LOINC codes or local codes.")
    ]
    unit: Annotated[str, Meta(max_length=64, description="The limits' UCUM unit. Empty: a ratio.")] = ""
    low: Annotated[float | None, Meta(description="This value and lower ones are critical.")] = None
    high: Annotated[float | None, Meta(description="This value and higher ones are critical.")] = None
    from_days: Annotated[int, Meta(ge=0, description="The age in days from which the limits apply.")] = 0
    below_days: Annotated[int | None, Meta(description="The age in days at which they stop applying.")] = None

    def __post_init__(self) -> None:
        bounds = [bound for bound in (self.low, self.high) if bound is not None]
        if not bounds or not all(map(math.isfinite, bounds)) or bounds != sorted(set(bounds)):
            raise ValueError("Expected a number in low, in high, or in both with low below high")
        if self.below_days is not None and self.below_days <= self.from_days:
            raise ValueError("Expected below_days to be greater than from_days")


def _check_flags(entries: Sequence[str]) -> None:
    if entries:  # Most commands start faster without the package for clinical formats.
        from consilium.formats.results.flags import parse_own_flags

        parse_own_flags(entries)


class IntakeSection(Section, frozen=True):
    """How the institution's patient records are imported."""

    record_number_systems: Annotated[
        list[Text],
        Meta(
            max_length=64,
            description="The identifier systems of the institution's medical record numbers, such as "
            '"https://hospital.example/mrn". Empty: use identifiers whose type is a medical record '
            "number.",
        ),
    ] = []
    hl7_senders: Annotated[
        list[Hl7Sender],
        Meta(
            max_length=1_024,
            description="The profiles of HL7 v2 senders, as [[intake.hl7_senders]] tables "
            "(docs/guides/integrators/hl7.md).",
        ),
    ] = []
    result_flags: Annotated[
        list[Text],
        Meta(
            max_length=1_024,
            description="The meaning of senders' own result flags in FHIR and C-CDA, such as "
            '"https://lab.example/flags|X=HH" (docs/guides/operators/critical-results.md).',
        ),
    ] = []
    critical_limits: Annotated[
        list[CriticalLimit],
        Meta(
            max_length=1_024,
            description="The institution's critical limits, as [[intake.critical_limits]] tables "
            "(docs/guides/operators/critical-results.md).",
        ),
    ] = []
    classification_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A JSON file with the institution's additions to the classification table "
            "(docs/concepts/classification.md). Empty: none.",
        ),
    ] = ""
    part2_programmes: Annotated[
        list[Annotated[str, Meta(pattern=r"\A(institution|[0-9a-f]{32})\Z")]],
        Meta(
            max_length=4_096,
            description='The addiction treatment programmes under 42 CFR Part 2: "institution" for the whole member, '
            "or the ids of a programme's practitioners (docs/concepts/classification.md). Unlike a credential, this "
            "tells other members nothing.",
        ),
    ] = []
    screen_letters: Annotated[
        bool,
        Meta(
            description="Read the text of letters, notes and reports, and file those without a sensitive topic as "
            "general records (docs/guides/operators/letters.md). If false, they are restricted."
        ),
    ] = False
    scan_languages: Annotated[
        list[Literal["eng", "deu", "fra", "spa", "ita", "nld", "por"]],
        Meta(
            max_length=7,
            description="The languages in which Tesseract reads scanned letters for the screen "
            "(docs/guides/operators/letters.md). Empty: scans stay restricted.",
        ),
    ] = []
    doctors: Annotated[
        list[Annotated[str, Meta(pattern=r"\A[^=]{1,200}=[0-9a-f]{32}\Z")]],
        Meta(
            max_length=10_000,
            description="The ledger ids of the doctors and practices that letters name by a number, each as "
            '"NUMBER=ID" or "SYSTEM|NUMBER=ID" (docs/guides/users/letters.md).',
        ),
    ] = []
    patients_folder: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The path that stands for the managed wallets in the institution's database, as in `records "
            "import --patients`. Wallet files in this folder are moved into the database. Empty: the gateway "
            "accepts no new patients.",
        ),
    ] = "patients"
    waiting_bytes: Annotated[
        int,
        Meta(
            ge=1024 * 1024,
            le=2**40,
            description="The most disk space for data that was accepted over FHIR or HL7 v2 and is waiting to be "
            "recorded. Critical results and Consents may use a quarter more.",
        ),
    ] = 4 * 1024 * 1024 * 1024
    review_bytes: Annotated[
        int,
        Meta(
            ge=1024 * 1024,
            le=2**40,
            description="The most disk space for the open items of the review queue. If it is used up, senders "
            "are told to retry.",
        ),
    ] = 4 * 1024 * 1024 * 1024

    def __post_init__(self) -> None:
        _check_flags(self.result_flags)


class GatewaySection(Section, frozen=True):
    """The node's FHIR gateway, `consilium gateway start` (docs/guides/integrators/endpoint.md)."""

    host: Annotated[
        Host,
        Meta(description="The address to listen on. Set tls_certificate unless it is localhost."),
    ] = "localhost"
    port: Annotated[Port, Meta(description="0 asks the system for a free port.")] = 0
    url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description='The gateway\'s public URL, such as "https://fhir.st-anna.example/fhir". Empty: derived from '
            "each request.",
        ),
    ] = ""
    tls_certificate: Annotated[
        str, Meta(max_length=1_024, description="The PEM certificate chain. Empty: plain HTTP.")
    ] = ""
    tls_key: Annotated[str, Meta(max_length=1_024, description="The certificate's PEM private key.")] = ""
    origins: Annotated[
        list[Host],
        Meta(
            max_length=64, description='Web origins whose pages may call it, such as "https://app.example".'
        ),
    ] = []
    reviewers: Annotated[
        list[Annotated[str, Meta(pattern="^[0-9a-fA-F]{32}$")]],
        Meta(
            max_length=1_024,
            description="The ids of the practitioners who may use the review queue in the portal. They see received "
            "content without a patient's consent (docs/guides/operators/review.md).",
        ),
    ] = []
    privacy_officers: Annotated[
        list[Annotated[str, Meta(pattern="^[0-9a-fA-F]{32}$")]],
        Meta(
            max_length=1_024,
            description="The ids of the practitioners who may search the gateway's audit log across patients. Empty: "
            "the gateway keeps no such log, unless audit_log is set (docs/guides/operators/audit-log.md).",
        ),
    ] = []
    audit_log: Annotated[
        bool,
        Meta(description="Keep the audit log, and let everyone with the role privacy-officer search it."),
    ] = False
    deny_unassigned: Annotated[
        bool,
        Meta(
            description="Deny charts to staff who never had a role or a licence. `consilium doctor` lists them. The "
            "node reads this key too (docs/concepts/authorization.md)."
        ),
    ] = False
    require_reason: Annotated[
        bool,
        Meta(
            description="Ask staff for a reason before they open the chart of a patient who is not in their care. "
            "Strict mode always asks (docs/guides/operators/strict-mode.md)."
        ),
    ] = False
    audit_log_days: Annotated[
        int, Meta(ge=1, le=36_600, description="The number of days for which the audit log keeps an event.")
    ] = 2_192
    viewer_url: Annotated[
        str,
        Meta(
            pattern=r"^(https?://\S+)?$",
            max_length=2_048,
            description="The address of a study in the institution's own image viewer, to which the portal links. It "
            "may contain `{study}` (the Study Instance UID), `{accession}` and `{patient}` (the account).",
        ),
    ] = ""
    escalation_minutes: Annotated[
        int,
        Meta(
            ge=1,
            le=1_440,
            description="The time after which an unacknowledged critical item in the inbox goes to the team.",
        ),
    ] = 30
    filing_delay_s: Annotated[
        int,
        Meta(
            ge=0,
            le=900,
            description="The longest time for which chart entries of prescriptions, dispenses and visits wait for a "
            "shuffled batch. A shorter time makes them easier to link to patients (docs/concepts/filing.md).",
        ),
    ] = 900
    hook_networks: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description='Internal networks that subscription webhooks may be sent to, such as "10.20.0.0/16". '
            "Empty: only public addresses.",
        ),
    ] = []
    memory_bytes: Annotated[
        int,
        Meta(
            ge=16 * 1024 * 1024,
            le=2**40,
            description="The most memory for open charts. The least recently used chart is closed first.",
        ),
    ] = 512 * 1024 * 1024
    reads_per_minute: Annotated[
        int,
        Meta(
            ge=0,
            le=10_000_000,
            description="The most reads and searches per minute by one practitioner at this gateway. 0: no limit.",
        ),
    ] = 60_000
    node: Annotated[
        str,
        Meta(
            max_length=1_024,
            pattern="^(https?://[^/]+/?)?$",
            description="The node's RPC URL, in the folder of a gateway that runs apart from its node "
            "(docs/guides/operators/gateways.md). Empty: this is the node's folder.",
        ),
    ] = ""
    node_ca_file: Annotated[
        str,
        Meta(
            max_length=1_024, description="The PEM certificates that verify that node. Empty: the public CAs."
        ),
    ] = ""
    portal_urls: Annotated[
        list[Host],
        Meta(max_length=16, description="The URLs of that node's portal, to which a login may return."),
    ] = []
    workers: Annotated[
        int,
        Meta(
            ge=1,
            le=64,
            description="The number of processes that answer requests. With more than one, further processes handle "
            "FHIR writes, so that reads do not wait for them (docs/guides/operators/gateways.md).",
        ),
    ] = 1
    recorder_process: Annotated[
        bool,
        Meta(
            description="Record accepted writes in a process of their own, so that they do not delay reads. That "
            "process lets a feed's routine results wait up to three seconds to share a block. Set it to false to save "
            "the process's memory."
        ),
    ] = True
    mllp_host: Annotated[
        Host,
        Meta(description="The address to listen on for HL7 v2 messages (docs/guides/integrators/hl7.md)."),
    ] = "localhost"
    mllp_port: Annotated[
        Port,
        Meta(
            description="The port for HL7 v2 messages over MLLP, often 2575. It uses TLS if tls_certificate is set. "
            "0: disabled."
        ),
    ] = 0
    mllp_senders: Annotated[
        list[Host],
        Meta(
            max_length=1_024,
            description='The addresses and networks that may send messages, such as "10.2.0.0/24". MLLP has no '
            "login, so this or mllp_clients is required unless the host is localhost.",
        ),
    ] = []
    mllp_clients: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A PEM file of certificates. Senders must present one of them, or a certificate signed by "
            "one. Empty: no client certificate is required.",
        ),
    ] = ""

    @property
    def keeps_audit_log(self) -> bool:
        """Whether the gateway keeps an audit log for privacy officers."""
        return self.audit_log or bool(self.privacy_officers)


class FollowSection(Section, frozen=True):
    """The FHIR connector, `consilium gateway follow` (docs/guides/integrators/fhir-connector.md)."""

    url: Annotated[
        str,
        Meta(
            max_length=1_024,
            description='The server\'s base URL, such as "https://ehr.st-anna.example/fhir". Empty: no server is '
            "configured.",
        ),
    ] = ""
    client_id: Annotated[
        str,
        Meta(
            max_length=255, description="The connector's client id at the server. Empty: no authentication."
        ),
    ] = ""
    key_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The connector's private key, as JWK or PEM; mode 0600. `--new-key` creates one.",
        ),
    ] = ""
    token_url: Annotated[
        str,
        Meta(max_length=1_024, description="The OAuth token endpoint. Empty: discovered from the server."),
    ] = ""
    scope: Annotated[Text, Meta(description="The SMART scopes to request.")] = "system/*.rs"
    hosts: Annotated[
        list[Host],
        Meta(
            max_length=64,
            description="Other HTTPS hosts that the server may refer the connector to, for tokens or export files.",
        ),
    ] = []
    ca_file: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="A PEM file of CA certificates for the server, such as the hospital's own CA. Empty: the "
            "public CAs.",
        ),
    ] = ""
    group: Annotated[
        str, Meta(max_length=255, description='Import only the patients in this Group, such as "Group/7".')
    ] = ""
    opted_out: Annotated[
        list[Text],
        Meta(
            max_length=64,
            description='Groups and Lists of patients who opted out at the hospital, such as "Group/8".',
        ),
    ] = []
    types: Annotated[
        list[Text],
        Meta(max_length=256, description="The resource types to import. Empty: all patient-related types."),
    ] = []
    by: Annotated[
        Literal["auto", "export", "search"],
        Meta(
            description="How to fetch changes. auto: `$export` if the server supports it, and searches otherwise."
        ),
    ] = "auto"
    every_s: Annotated[int, Meta(ge=1, le=86_400, description="How long to wait between polls.")] = 60
    metrics_host: Annotated[Host, Meta(description="The address on which `/metrics` is served.")] = (
        "127.0.0.1"
    )
    metrics_port: Annotated[Port, Meta(description="The port of `/metrics`. 0: metrics are not served.")] = 0


class LoginSection(Section, frozen=True):
    """User login at the FHIR gateway (docs/guides/integrators/smart-logins.md)."""

    issuer: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The HTTPS URL of the hospital's OpenID Connect provider. Empty: only registered backend "
            "services have access.",
        ),
    ] = ""
    client_id: Annotated[
        str, Meta(max_length=255, description="The gateway's client id at the provider.")
    ] = "consilium"
    client_secret: Annotated[
        str,
        Meta(max_length=1_024, description="The file with the client secret; mode 0600. Empty: no secret."),
    ] = ""
    person_claim: Annotated[
        str, Meta(max_length=64, description="The ID token claim that identifies the user.")
    ] = "sub"
    enrols_staff: Annotated[
        bool, Meta(description="Whether an unknown user is enrolled as a practitioner at first login.")
    ] = False
    group_roles: Annotated[
        list[Annotated[str, Meta(max_length=1_024)]],
        Meta(
            max_length=1_024,
            description='The roles that the provider\'s groups give, such as "pharmacy=prescription.pharmacist". '
            '"doctors=" admits a group without a role. If it is set, only members of these groups can log in.',
        ),
    ] = []
    groups_claim: Annotated[
        str, Meta(min_length=1, max_length=255, description="The claim that lists the user's groups.")
    ] = "groups"
    extra_scopes: Annotated[
        list[Annotated[str, Meta(pattern=r"\A[!#-\[\]-~]{1,255}\Z")]],
        Meta(
            max_length=16,
            description='Further scopes to request from the provider, such as "groups" or "offline_access".',
        ),
    ] = []
    check_with_provider: Annotated[
        bool,
        Meta(
            description="Whether the gateway keeps checking active logins with the provider, so that a disabled user "
            "loses access within five minutes."
        ),
    ] = False
    patient_portal: Annotated[
        str,
        Meta(
            max_length=1_024,
            description="The URL of this node's portal at which patients approve applications. Empty: the portal's "
            "first HTTPS URL, or else its local one.",
        ),
    ] = ""
    demo: Annotated[
        bool,
        Meta(
            description="Use a demo login page without passwords instead of the provider. Only on this machine."
        ),
    ] = False

    def __post_init__(self) -> None:
        roles_by_group(self.group_roles)


def roles_by_group(group_roles: Iterable[str]) -> dict[str, set[str]]:
    """Parse the `GROUP=ROLE` entries of `[login] group_roles`. Raises ValueError.

    The last `=` separates the two, because a group's name may be an LDAP name such as `cn=nurses,dc=example`.
    """
    roles: dict[str, set[str]] = {}
    for entry in group_roles:
        group, _, role = (part.strip() for part in entry.rpartition("="))
        if not group:
            raise ValueError(f'Expected "GROUP=ROLE" or "GROUP=" in group_roles, not "{entry}"')
        if role == "console.administrator":
            raise ValueError("A group cannot give console.administrator; use `consilium gateway staff roles`")
        roles.setdefault(group, set()).update([role] if role else [])
    return roles
