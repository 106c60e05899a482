"""The founders' file, from which every founder builds the same genesis."""

# ruff: noqa: RUF012 (msgspec copies an empty default for each instance)

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from consilium.appkit import plugins
from consilium.cli.member import presets
from consilium.cli.member.documents import FILE_BYTES_MAX, Table, convert, invalid, path_in
from consilium.contracts.kernel.settings import DEFAULTS, Settings
from consilium.contracts.network.rules import SHARED
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.membership.genesis import ceremony, terms
from consilium.node.membership.genesis.ceremony import FoundingCard
from consilium.runtime.clock import wall_ms
from consilium.runtime.edited_files import TomlFile, read_toml
from consilium.runtime.files import exists


class FoundersDocument(Table, frozen=True):
    """The terms on which institutions found a Consilium network."""

    name: Annotated[str, Meta(min_length=1, max_length=64, description="The network's name.")]
    founded: Annotated[str, Meta(description="A past date (UTC) or time, at which the ledger begins.")]
    members: Annotated[
        list[str], Meta(min_length=1, max_length=VALIDATORS_MAX, description="Each founder's card.json.")
    ]
    preset: Annotated[presets.Preset, Meta(description="A set of defaults and checks.")] = ""
    issuers: Annotated[list[str], Meta(description="The founders that issue licences, by name or id.")] = []
    authorities: Annotated[list[str], Meta(description="The founders that issue legal mandates.")] = []
    sharing: Annotated[
        Literal["", "opt-in", "opt-out"],
        Meta(
            description="Whether providers share a patient's records only if she agrees, or unless she refuses."
        ),
    ] = ""
    providers: Annotated[
        list[str],
        Meta(
            description="The founders that treat patients. The default is every founder that is not under "
            "`authorities`. Insurers must be left out, so write the list if one is a founder."
        ),
    ] = []
    chain_id: Annotated[
        str, Meta(pattern="^([0-9a-f]{64})?$", description="If given, any other genesis is refused.")
    ] = ""
    settings: Annotated[dict[str, Any], Meta(description="The network's non-default settings.")] = {}
    applications: Annotated[
        dict[str, Literal["on", "off"] | bool | Annotated[int, Meta(ge=1)]],
        Meta(description="Whether each application runs, or its version. `shared` is the protocol."),
    ] = {}


@dataclass(frozen=True, slots=True)
class Founders:
    """A valid founders' file. `versions` are the contract versions that it chooses, where 0 means off."""

    file: TomlFile
    document: FoundersDocument
    time_ms: int
    settings: Settings
    versions: dict[str, int]
    cards: list[FoundingCard]
    missing_cards: list[Path]

    def terms(self) -> terms.Terms:
        """Return the founders' terms. This needs all cards."""
        issuers, authorities, providers = (
            tuple(self._founder(key, name) for name in getattr(self.document, key))
            for key in ("issuers", "authorities", "providers")
        )
        return terms.Terms(
            issuers,
            authorities,
            self.settings,
            self.versions,
            self.document.sharing or None,
            providers or None,
        )

    def genesis(self) -> Genesis:
        """Build the genesis. Raises Refused `founding.*` or `config.*`."""
        if self.missing_cards:
            raise Refused(
                "config.missing", f"{self.file.place('members')}: {self.missing_cards[0]} is missing"
            )
        genesis = ceremony.build_genesis(self.document.name, self.cards, self.time_ms, self.terms())
        if self.document.chain_id not in ("", genesis.chain_id.hex()):
            raise Refused(
                "founding.bad_terms",
                f"{self.file.place('chain_id')}: this file, its cards and this release give the chain id "
                f"{genesis.chain_id.hex()}",
            )
        return genesis

    def _founder(self, key: str, name_or_id: str) -> bytes:
        matching_ids = [
            card.institution for card in self.cards if name_or_id in (card.name, card.institution.hex())
        ]
        if len(matching_ids) != 1:
            names = ", ".join(card.name for card in self.cards)
            raise invalid(self.file, key, f"{name_or_id!r} must name exactly one of the founders: {names}")
        return matching_ids[0]


def read_founders(path: Path) -> Founders:
    """Read the founders' file, and those of its cards that exist. Raises Refused `config.*` or `founding.*`."""
    file = read_toml(path, FILE_BYTES_MAX)
    founded = file.document.get("founded")
    as_text = {"founded": founded.isoformat()} if isinstance(founded, date) else {}
    document = convert(file, file.document | as_text, FoundersDocument)
    threshold_min = min(DEFAULTS.sensitive_threshold_min, len(document.members))
    try:
        settings = terms.settings_from({"sensitive_threshold_min": threshold_min, **document.settings})
    except Refused as refusal:
        raise Refused(refusal.code, f"{file.place('settings')}: {refusal.detail}") from None
    if document.preset and len(set(document.issuers)) < presets.PILOT_ISSUERS_MIN:
        raise invalid(file, "issuers", "a pilot needs two issuers, because none can license its own staff")
    if "providers" in file.document and not (document.sharing and document.providers):
        raise invalid(file, "providers", 'name at least one founder, and set sharing = "opt-in" or "opt-out"')
    cards, missing_cards = read_cards(file, document.members)
    return Founders(
        file, document, _time_ms(file, document), settings, _versions(file, document), cards, missing_cards
    )


def read_cards(file: TomlFile, names: Sequence[str]) -> tuple[list[FoundingCard], list[Path]]:
    """Return the cards that a file names, and the paths of those that have not arrived yet."""
    paths = [path_in(file, name) for name in names]
    missing_paths = [path for path in paths if not exists(path)]
    return [ceremony.read_card(path) for path in paths if path not in missing_paths], missing_paths


def _time_ms(file: TomlFile, document: FoundersDocument) -> int:
    try:
        if len(document.founded) == len("2027-01-31"):
            moment = datetime.combine(msgspec.convert(document.founded, date), time(), UTC)
        else:
            moment = msgspec.convert(document.founded, Annotated[datetime, Meta(tz=True)])
    except msgspec.ValidationError:
        raise invalid(
            file, "founded", "expected a date such as 2027-01-31, or a time with its offset"
        ) from None
    time_ms = int(moment.timestamp() * 1_000)
    if not 0 <= time_ms <= wall_ms():
        raise invalid(file, "founded", "expected a time in the past, because no block can precede it")
    return time_ms


def _versions(file: TomlFile, document: FoundersDocument) -> dict[str, int]:
    installed_versions = plugins.rulebook().versions()
    preset_versions = presets.PILOT_VERSIONS if document.preset else {}
    versions = dict(preset_versions)
    for name, choice in document.applications.items():
        if name not in installed_versions:
            raise invalid(file, f"applications.{name}", f"expected one of {', '.join(installed_versions)}")
        if choice == "on" or choice is True:
            if not preset_versions.get(name):
                versions.pop(name, None)
        elif (choice == "off" or choice is False) and name != SHARED:
            versions[name] = 0
        elif isinstance(choice, int) and choice in installed_versions[name]:
            versions[name] = choice
        else:
            raise invalid(file, f"applications.{name}", f"its versions are {installed_versions[name]}")
    return versions
