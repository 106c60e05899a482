"""Keep the module paths that earlier releases documented importable.

An alias is the same module object as its target, so both names share their classes and their state. The target is only
imported when a program asks for the alias.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Any, Final

PREFIX: Final = "consilium."
ALIASES: Final = {
    "client.rpc.letters": "client.rpc.private_data_calls",
    "contracts.kernel.letters": "contracts.kernel.private_data_kinds",
    "contracts.kernel.rooms": "contracts.kernel.signaling_kinds",
    "contracts.words": "contracts.descriptions",
    "applications.accounts.home": "applications.accounts.client.voucher_holder",
    "applications.accounts.operations.voucher_holder": "applications.accounts.client.voucher_holder",
    "applications.questions.counting": "applications.questions.formats.counting_process",
    "applications.questions.looking": "applications.questions.client.queries",
    "applications.questions.operations.queries": "applications.questions.client.queries",
    "applications.register.commitments": "applications.register.client.commitments",
    "applications.register.facts": "applications.register.model.facts",
    "applications.register.forms": "applications.register.formats.readers",
    "applications.register.operations.commitments": "applications.register.client.commitments",
    "applications.rewards.codes": "applications.rewards.model.codes",
    "applications.trials.entering": "applications.trials.client.data_entry",
    "applications.trials.importing": "applications.trials.client.data_import",
    "applications.trials.keeping": "applications.trials.client.unblinded",
    "applications.trials.looking": "applications.trials.client.queries",
    "applications.trials.lots": "applications.trials.model.random_draw",
    "applications.trials.odm": "applications.trials.formats.odm",
    "applications.trials.operations.data_entry": "applications.trials.client.data_entry",
    "applications.trials.operations.data_import": "applications.trials.client.data_import",
    "applications.trials.operations.national_identifiers": "applications.trials.client.national_identifiers",
    "applications.trials.operations.queries": "applications.trials.client.queries",
    "applications.trials.operations.recruiting": "applications.trials.client.recruiting",
    "applications.trials.operations.results": "applications.trials.client.results",
    "applications.trials.operations.safety": "applications.trials.client.safety",
    "applications.trials.operations.unblinded": "applications.trials.client.unblinded",
    "applications.trials.recruiting": "applications.trials.client.recruiting",
    "applications.trials.results": "applications.trials.client.results",
    "applications.trials.safety": "applications.trials.client.safety",
    "applications.vaccination.certificate": "applications.vaccination.model.certificate",
    "applications.vaccination.checking": "applications.vaccination.model.verification",
    "applications.vaccination.fhir": "applications.vaccination.formats.fhir",
    "client.accounting_export": "client.operations.charts.accounting_export",
    "client.acts.carrying": "client.operations.identity.carrying",
    "client.acts.charts": "client.operations.charts.charts",
    "client.acts.history": "client.operations.network.history",
    "client.acts.identity": "client.operations.identity.identity",
    "client.acts.own_records": "client.operations.charts.own_records",
    "client.acts.representation": "client.operations.consent.representation",
    "client.codes": "formats.secret_codes",
    "client.desks": "appkit.staff_actions",
    "client.disclosures": "client.operations.charts.disclosures",
    "client.envelope": "client.crypto.envelope",
    "client.jointly": "client.transactions.atomic",
    "client.judging": "client.certified_state",
    "client.letters": "client.private_data",
    "client.money": "formats.money",
    "client.offers": "appkit.hooks",
    "client.official_numbers": "formats.national_identifiers",
    "client.refusing": "client.transactions.error_origin",
    "client.rehearsal": "client.transactions.dry_run",
    "client.replay": "testkit.cases",
    "client.rooms": "client.signaling",
    "client.sdk": "sdk",
    "client.sealing.envelope": "client.crypto.envelope",
    "client.standing": "appkit.active_items",
    "client.terminal.commands": "appkit.cli.commands",
    "client.terminal.files": "client.user_files",
    "client.terminal.inputs": "appkit.cli.inputs",
    "client.terminal.listing": "appkit.cli.listing",
    "client.terminal.local_times": "appkit.cli.local_times",
    "client.terminal.naming": "appkit.cli.naming",
    "client.terminal.nodes": "appkit.cli.nodes",
    "client.terminal.options": "appkit.cli.options",
    "client.terminal.output": "appkit.cli.output",
    "client.terminal.retyped": "appkit.cli.idempotency",
    "client.terminal.signing": "appkit.cli.signing",
    "client.terminal.telling": "appkit.demo_output",
    "client.together": "client.transactions.batching",
    "gateway.accounting_fhir": "gateway.protocols.consent.audit_events",
    "gateway.bundle": "ingest.validation.bundle",
    "gateway.classification_table": "ingest.classification.table",
    "gateway.consent.audit_events": "gateway.protocols.consent.audit_events",
    "gateway.consent.fhir_export": "gateway.protocols.consent.fhir_export",
    "gateway.consent.fhir_import": "ingest.consent.fhir_import",
    "gateway.consent.intake": "gateway.protocols.consent.intake",
    "gateway.consent_fhir": "ingest.consent.fhir_import",
    "gateway.consent_fhir_out": "gateway.protocols.consent.fhir_export",
    "gateway.consent_intake": "gateway.protocols.consent.intake",
    "gateway.fhir": "ingest.importer",
    "gateway.importing": "ingest.payloads",
    "gateway.person": "ingest.validation.patient_identifiers",
    "gateway.synthetic": "testkit.synthetic.patients",
    "gateway.synthetic_labelled": "testkit.synthetic.labelled",
    "node.alive": "node.app.healthcheck",
    "node.checking_process": "node.mempool.signature_process",
    "node.cli.main": "cli.main",
    "node.cli.operations": "cli.operations",
    "node.cli.start": "cli.start",
    "node.config": "config.loader",
    "node.processes": "testkit.cluster.processes",
    "node.pytest_plugin": "testkit.pytest_plugin",
    "node.receipt_custodian": "node.custody.receipt_custodian",
    "node.running": "node.app.process",
    "node.testing": "testkit.local_cluster",
    "node.wire": "node.app.wiring",
}
"""Each released path below `consilium`, with the module that it stands for today."""
PACKAGES: Final = frozenset(
    {
        "applications.accounts.operations",
        "applications.questions.operations",
        "applications.register.operations",
        "applications.trials.operations",
        "client.acts",
        "client.sealing",
        "client.terminal",
        "gateway.consent",
        "node.cli",
    }
)
"""Released packages that now contain nothing but aliases."""


class AliasImporter:
    """An import finder and loader for `ALIASES`."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return a module spec if `name` is an alias."""
        relative_name = name.removeprefix(PREFIX) if name.startswith(PREFIX) else ""
        if relative_name in PACKAGES:
            return ModuleSpec(name, None, is_package=True)
        if relative_name not in ALIASES:
            return None
        loader: Any = self
        return ModuleSpec(name, loader, origin=_target_spec(name).origin)

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Replace the placeholder in `sys.modules` with the target module."""
        sys.modules[module.__name__] = importlib.import_module(_target_spec(module.__name__).name)

    def get_code(self, name: str) -> CodeType:
        """Return the target's code, which `python -m` runs."""
        spec: Any = _target_spec(name)
        code: CodeType = spec.loader.get_code(spec.name)
        return code


def _target_spec(alias: str) -> ModuleSpec:
    name = PREFIX + ALIASES[alias.removeprefix(PREFIX)]
    spec = importlib.util.find_spec(name)
    if spec is None:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    return spec


def install() -> None:
    """Register the importer ahead of Python's own, which would mistake a leftover cache folder for a package."""
    sys.meta_path.insert(0, AliasImporter())
