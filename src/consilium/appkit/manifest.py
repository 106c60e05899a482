"""The manifest in which an application declares everything that it provides.

A manifest names modules and does not import them, because every command and every node reads all manifests at start-up.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final, Protocol

NAME_PATTERN: Final = re.compile(r"[a-z][a-z0-9_]{0,31}")
"""The names that a network can vote on (`contracts.network.rules.Name`)."""
NAME_RULE: Final = "use a lowercase letter, followed by at most 31 lowercase letters, digits or underscores"


class NamedHook(Protocol):
    """The part of `hooks.Hook` that a manifest needs. Importing that class here would create an import cycle."""

    @property
    def name(self) -> str:
        """The name of the function in a provider's `hooks` module."""


@dataclass(frozen=True, slots=True)
class Store:
    """A store in which an application keeps an institution's data off the chain.

    Attributes:
        path: The name under which commands find the store, relative to the node's folder.
        description: What the store contains, for the operator.
        schema: The module whose `SCHEMA` declares the store's tables in the institution's database. Without it, the
            store is a file or folder at `path`, which is neither encrypted nor erased automatically.
        personal: Whether the store may contain data about patients. It then needs a schema and privacy hooks.
    """

    path: str
    description: str
    schema: str | None = None
    personal: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """The manifest of an application. Module names are relative to the package that contains the manifest.

    Attributes:
        name: The prefix of the application's operations, events and error codes, and the name of its command group
            and its SDK attribute.
        summary: One sentence for help pages.
        contracts: One module for each contract version. Each exports `CONTRACT`. Never remove a version that a network
            has run, because new nodes need it to replay old blocks.
        client: The module that `consilium.sdk.<name>` returns.
        commands: The module whose `app` holds the commands of `consilium <name>`.
        errors: The module whose `REFUSALS` lists the errors that the client raises in addition to the contract's.
        outage_errors: The application's codes that affect all items of a job, which then pauses.
        delay_errors: The application's codes after which one item is tried again later. Its other codes are final.
        stores: The application's off-chain data.
        privacy: The module whose `PRIVACY` holds the hooks that erase, export and account for personal data.
        unlinked: The personal data that an erasure cannot find because it names no account, and how long it remains.
            Erasure certificates show this sentence.
        hooks: The module with the functions that other applications may call (`appkit.hooks`).
        provides: The hooks that the `hooks` module implements. If none is listed, callers search the module by name.
        uses: The hooks that the application calls.
        staff_actions: The module whose `ACTS` holds the actions that staff perform in the portal.
        patient_calls: The module whose `CALLS` holds the calls that patients make to one institution
            (`appkit.patient_calls`).
        routes: The module whose `ROUTES` declares the HTTP routes, permissions and staff roles (`appkit.routes`).
        node_job: The module whose `run` every node repeats in the background (`appkit.node_jobs`).
        converter: The module whose `convert(path)` returns what the application reads from a file, as JSON values, or
            None if the file is in none of its formats. `consilium convert` calls it.
        portal: The folder with the application's portal pages.
        public_events: The kinds of event that anyone may list at the portal listener, even under an institution. They
            must reveal nothing about a patient.
        listed_ids: The names of the state slots whose ids anyone can find, such as a trial's. Knowing such an id does
            not entitle a caller of the portal listener to its events.
        urgent_events: The kinds of event of which their first subject, a patient, is notified by Web Push and email.
        demo: The module that `consilium demo <name>` runs.
        demo_data: The module that adds roles and data to `consilium demo` (`appkit.demo_network`).
    """

    name: str
    summary: str
    contracts: tuple[str, ...]
    client: str
    commands: str
    errors: str | None = None
    stores: tuple[Store, ...] = ()
    privacy: str | None = None
    unlinked: str | None = None
    hooks: str | None = None
    provides: tuple[NamedHook, ...] = ()
    uses: tuple[NamedHook, ...] = ()
    staff_actions: str | None = None
    patient_calls: str | None = None
    routes: str | None = None
    node_job: str | None = None
    converter: str | None = None
    portal: str | None = None
    public_events: tuple[str, ...] = ()
    urgent_events: tuple[str, ...] = ()
    outage_errors: tuple[str, ...] = ()
    delay_errors: tuple[str, ...] = ()
    demo: str | None = None
    demo_data: str | None = None
    listed_ids: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not NAME_PATTERN.fullmatch(self.name):
            raise ValueError(f"{self.name!r} is not a valid application name: {NAME_RULE}")
        if not self.contracts or not isinstance(self.contracts, tuple):
            raise ValueError('`contracts` must be a tuple of module names, such as ("contract",)')
        for declared_hooks in (self.provides, self.uses):
            if not isinstance(declared_hooks, tuple) or not all(
                hasattr(hook, "name") for hook in declared_hooks
            ):
                raise ValueError("`provides` and `uses` must be tuples of hooks, such as (hooks.PAYMENTS,)")
        if self.provides and not self.hooks:
            raise ValueError('`provides` needs the module that implements them, such as hooks="hooks"')
        for code in (*self.outage_errors, *self.delay_errors):
            if not code.startswith(f"{self.name}."):
                raise ValueError(
                    f"`outage_errors` and `delay_errors` must be tuples of {self.name}'s own codes"
                )
        for store in self.stores:
            if store.personal and not (store.schema and self.privacy):
                raise ValueError(
                    f"the store {store.path} may contain personal data, so it needs a `schema` and the application "
                    "needs `privacy` hooks. If it contains none, declare it with `personal=False`"
                )

    @property
    def modules(self) -> tuple[str, ...]:
        """The names of all modules that the manifest declares."""
        optional_modules = (
            self.errors,
            self.privacy,
            self.hooks,
            self.staff_actions,
            self.patient_calls,
            self.routes,
            self.node_job,
            self.converter,
            self.demo,
            self.demo_data,
            *(store.schema for store in self.stores),
        )
        return (*self.contracts, self.client, self.commands, *filter(None, optional_modules))
