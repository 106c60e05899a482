"""Check the pilot's list in docs/reference/member-file.md, and compare a member with the file that set it up.

A gap that the `pilot` preset refuses is a finding for a member with that preset. Every other gap is a warning, and so
is every gap of a member that is merely in strict mode, because `doctor` passed such members in earlier releases.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, owners, secrets
from consilium.cli.doctor.registrations import Registrations
from consilium.cli.doctor.remote import is_payer_with_ledger
from consilium.cli.member.presets import CONSOLE_VOTER, PILOT_VALIDATORS_MIN, PILOT_VERSIONS
from consilium.cli.member.record import read_record
from consilium.config import backup_status
from consilium.config.layout import wallet_path
from consilium.config.loader import CONFIG_BYTES_MAX, Config
from consilium.config.safeguards import is_on_node_disk, missing_safeguards
from consilium.ledger.errors import Refused
from consilium.node.backup.keys import find_recovery_keys
from consilium.runtime.edited_files import read_toml
from consilium.runtime.files import exists

_SETTINGS: Final = {
    "node.require_hybrid_calls": "recorded calls may not resist a quantum computer",
    "node.require_hybrid_tls": "recorded connections may not resist a quantum computer",
    "gateway.deny_unassigned": "staff without a role or a licence can open charts",
    "intake.screen_letters": "an ordinary consent does not cover letters",
    "login.check_with_provider": "a disabled user keeps working until the login expires",
    "rpc.portal_port": "patients would need the private RPC",
    "outbound.proxy": "outgoing requests pass no proxy",
}
"""The settings that the guide recommends, each with the consequence of leaving it out."""


class Gap(NamedTuple):
    """An instruction for one missing item of the list. `is_refused` says whether the preset refuses to do without."""

    instruction: str
    is_refused: bool = False


@check(after=(configuration, owners, secrets))
def member_file(node: ExaminedNode) -> Iterator[Finding]:
    """If `consilium apply` has set up the member, its file is still valid, and the member matches it."""
    if (record := read_record(node.config.folder)) is None or not record.file:
        return
    from consilium.cli.member.differences import differences

    command = shell_command(["consilium", "plan", record.file, "--node", node.folder])
    for difference in differences(node.config.folder):
        yield Finding("config.differs", difference, command)


@check(after=(configuration, owners, secrets))
def pilot_requirements(node: ExaminedNode) -> Iterator[Finding]:
    """A pilot's member has an audit log, TLS to other machines, backups on another disk, and no excluded feature.
    If it is a payer, it has no copy of the ledger.
    """
    if _is_pilot(node):
        yield from (Finding("config.pilot", gap.instruction) for gap in gaps(node) if gap.is_refused)
        if is_payer_with_ledger(node):
            yield Finding(
                "config.pilot",
                'Set ledger = "remote", because a payer with a copy of the ledger sees who treats whom.',
            )


def warnings(node: ExaminedNode) -> list[str]:
    """Return the gaps that are no findings, for an institution that runs a pilot or is in strict mode."""
    with suppress(Refused, OSError):  # A finding already reports a file that cannot be read.
        is_pilot = _is_pilot(node)
        if is_pilot or (node.config.node.strict and exists(wallet_path(node.config))):
            return [gap.instruction for gap in gaps(node) if not (is_pilot and gap.is_refused)]
    return []


def gaps(node: ExaminedNode) -> list[Gap]:
    """Return what the member lacks of the guide's list, and what could not be checked."""
    return [
        *_setting_gaps(node.config),
        *_token_gaps(node),
        *_secret_gaps(node.config),
        *_registration_gaps(node, node.registrations),
        *_network_gaps(node),
    ]


def _is_pilot(node: ExaminedNode) -> bool:
    record = read_record(node.config.folder)
    return node.is_pilot or (record is not None and record.preset == "pilot")


def _setting_gaps(config: Config) -> Iterator[Gap]:
    from consilium.gateway.protocols.applications.settings import SETTINGS_FILE

    yield from (Gap(problem, True) for problem in missing_safeguards(config))
    settings_path = config.folder / SETTINGS_FILE
    table = read_toml(settings_path, CONFIG_BYTES_MAX).document if exists(settings_path) else {}
    for key in ("recovery", "patient_login"):
        table = table[key] if isinstance(table.get(key), dict) else {}
    conditions = {
        "Set [node] strict = true.": not config.node.strict,
        "Set [login] issuer to the hospital's identity provider.": not config.login.issuer,
        # Strict mode reports this one itself.
        "Run `consilium backup init` to set [backup] target.": not (
            config.backup.target or config.node.strict
        ),
        "Remove [witnesses] origin, because a pilot uses no outside witnesses.": config.witnesses.origin,
        f"Remove approves from [recovery.patient_login] in {SETTINGS_FILE}.": table.get("approves"),
    }
    yield from (Gap(instruction, True) for instruction, applies in conditions.items() if applies)
    for setting, consequence in _SETTINGS.items():
        section, key = setting.split(".")
        if not getattr(getattr(config, section), key):
            yield Gap(f"Set [{section}] {key}, because otherwise {consequence}.")


def _token_gaps(node: ExaminedNode) -> Iterator[Gap]:
    """Only `--pilot` demands the token, so that an upgrade does not make an earlier pilot's `doctor` fail."""
    if not node.config.rpc.require_token:
        instruction = "Set [rpc] require_token, because otherwise any local program can see who treats whom."
        yield Gap(instruction, node.is_pilot)


def _secret_gaps(config: Config) -> Iterator[Gap]:
    passphrase_file = config.custodian.passphrase_file
    if passphrase_file and (config.folder / passphrase_file).resolve().is_relative_to(config.folder):
        yield Gap("Run `consilium keys protect`, because the wallet's passphrase is in the node's folder.")
    recorded_path = backup_status.read_status(config.data_dir).recovery_key
    for path in find_recovery_keys(config, recorded_path):
        if is_on_node_disk(config, path):
            yield Gap(f"Move the recovery key {path} off the node's disk, or you will lose both together.")


def _registration_gaps(node: ExaminedNode, registrations: Registrations | None) -> Iterator[Gap]:
    if registrations is None:
        yield Gap(
            "Provide the wallet's passphrase, because the drug table, roles and clients could not be checked."
        )
        return
    if not registrations.has_drug_table and not node.config.node.is_remote:
        yield Gap("Load a drug table with `consilium terminology load`, because prescribing needs one.")
    gateway = node.config.gateway
    if gateway.audit_log and not (gateway.privacy_officers or "privacy-officer" in registrations.given_roles):
        yield Gap("Assign the role privacy-officer, because no user can search the audit log.")
    for client_id in registrations.patient_apps:
        yield Gap(f"Remove the client {client_id}, because a pilot has no apps for patients.", True)
    if CONSOLE_VOTER in registrations.given_roles and node.authority and not node.authority.has_operators:
        # The operators of a new member may still be waiting for their approval or vote, so this is only a warning.
        yield Gap(
            f"Name operators, or remove the role {CONSOLE_VOTER}, with which one person can vote alone."
        )


def _network_gaps(node: ExaminedNode) -> Iterator[Gap]:
    if (status := node.status) is None or "rules" not in status:
        yield Gap("Start the node, because the network's applications and members could not be checked.")
        return
    versions = status["rules"]["in_force"]
    if running := [name for name, version in PILOT_VERSIONS.items() if not version and versions.get(name)]:
        yield Gap(
            f"Vote to turn off these applications with `consilium governance switch --off`: {', '.join(running)}."
        )
    if 0 < versions.get("claims", 0) < PILOT_VERSIONS["claims"]:
        yield Gap(
            f"Vote for version {PILOT_VERSIONS['claims']} of claims, because this one publishes claim marks."
        )
    if not versions.get("recovery"):
        yield Gap(
            "Vote to turn on the application recovery, because receptionists need it to register patients."
        )
    if len({validator["institution"] for validator in status["validators"]}) < PILOT_VALIDATORS_MIN:
        yield Gap(
            f"Admit at least {PILOT_VALIDATORS_MIN} validators, because fewer cannot withstand a dishonest one."
        )
    if node.authority is not None and not node.authority.has_issuer:
        yield Gap(
            "Vote to give a member the role issuer, because no validator's institution can issue licences."
        )
