"""Store the invitations that a node has issued, and their invitees' cards, as one file each.

The invite command writes the files and the running node reads them. Writers lock the folder.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Literal

import msgspec

from consilium.client.rpc.values import Hex32, Hex64, decode_json, encode_json
from consilium.contracts.network import ballot
from consilium.contracts.people.identity import Role
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis.ceremony import FoundingCard, card_fault
from consilium.node.membership.invitations.invitation import Name, NodeRole
from consilium.runtime import files
from consilium.runtime.clock import wall_ms

FOLDER: Final = "invitations"
OPEN_MAX: Final = 16
"""The limit of open invitations per node."""
VISITOR_BYTES_MAX: Final = 32 * 1024
RETENTION_MS: Final = ballot.PROPOSAL_LIFETIME_MS + ballot.CANDIDATE_LIFETIME_MS
"""How long after expiry a used invitation is still tracked."""

Ending = Literal["", "taken back", "refused", "joined"]


class Arrival(msgspec.Struct, frozen=True):
    """An invitee's submission: its card and its signature over `ballot.admission_digest`."""

    card: FoundingCard
    proof: Hex64


class Visitor(msgspec.Struct, frozen=True):
    """An issued invitation. `key` is its public one-time key. It is closed once `ending` is set."""

    key: Hex32
    name: Name
    node: NodeRole
    roles: list[Role]
    ends_ms: int
    arrival: Arrival | None = None
    ending: Ending = ""

    def admission(self) -> ballot.AdmitInstitution | None:
        """Return the admission proposal, or None if no card has arrived."""
        if self.arrival is None:
            return None
        card = self.arrival.card
        return ballot.AdmitInstitution(
            bytes(card.key),
            bytes(card.encryption_key),
            bytes(card.author_point),
            self.roles,
            bytes(self.arrival.proof),
        )


class InvitationStore:
    """The invitation files in a node's folder. All methods block."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder / FOLDER

    def changed_ns(self) -> int:
        """Return the folder's last modification time, or 0 if it does not exist."""
        try:
            return self.folder.stat().st_mtime_ns
        except FileNotFoundError:
            return 0

    def visitors(self) -> list[Visitor]:
        """Return all invitations in order of expiry. Unreadable files are skipped, so they grant no access."""
        invitees = []
        for file_name in files.names_in(self.folder):
            if file_name.endswith(".json") and not file_name.startswith("."):
                try:
                    invitees.append(self._read(self.folder / file_name))
                except Refused:
                    continue
        return sorted(invitees, key=lambda invitee: (invitee.ends_ms, invitee.key))

    def invite(self, invitee: Visitor) -> None:
        """Store an invitation, replacing any unused one with the same name.

        Raises Refused `invitation.too_many`, `cli.unwritable`.
        """
        try:
            self.folder.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise Refused("cli.unwritable", f"{self.folder}: {error.strerror}") from None
        now_ms = wall_ms()
        with self._locked():
            open_count = 0
            for existing_invitee in self.visitors():
                is_unused = existing_invitee.arrival is None and not existing_invitee.ending
                if (
                    existing_invitee.ends_ms
                    + (RETENTION_MS if existing_invitee.arrival and not existing_invitee.ending else 0)
                    <= now_ms
                ):
                    self._path(existing_invitee.key).unlink(missing_ok=True)
                elif is_unused and existing_invitee.name == invitee.name:
                    self._write(msgspec.structs.replace(existing_invitee, ending="taken back"))
                else:
                    open_count += not existing_invitee.ending
            if open_count >= OPEN_MAX:
                raise Refused("invitation.too_many", f"{open_count} invitations are open")
            self._write(invitee)

    def arrive(self, key: bytes, arrival: Arrival, chain_id: bytes) -> Visitor:
        """Store an invitee's submission and return the updated invitation. Resubmitting the same card is idempotent.

        Raises Refused `invitation.unknown`, `invitation.over`, `invitation.taken_back`, `invitation.used`,
        `founding.bad_card`.
        """
        with self._locked():
            invitee = next(
                (stored_invitee for stored_invitee in self.visitors() if stored_invitee.key == key), None
            )
            if invitee is None:
                raise Refused("invitation.unknown")
            if invitee.ending == "taken back":
                raise Refused("invitation.taken_back")
            if invitee.arrival == arrival:
                return invitee
            if invitee.arrival is not None and _keys(invitee.arrival) != _keys(arrival):
                raise Refused("invitation.used", f"it was used by node {invitee.arrival.card.node_key.hex()}")
            if invitee.arrival is None and invitee.ends_ms <= wall_ms():
                raise Refused("invitation.over")
            if fault := _arrival_problem(invitee, arrival, chain_id):
                raise Refused("founding.bad_card", fault)
            invitee = msgspec.structs.replace(invitee, arrival=arrival)
            self._write(invitee)
            return invitee

    def end(self, key: bytes, ending: Ending) -> None:
        """Close an invitation with its outcome."""
        with self._locked():
            for invitee in self.visitors():
                if invitee.key == key and not invitee.ending:
                    self._write(msgspec.structs.replace(invitee, ending=ending))

    def revoke(self, name_or_prefix: str) -> list[Visitor]:
        """Revoke the invitations with this name, or else this key prefix. Raises Refused `invitation.unknown`."""
        open_invitees = [invitee for invitee in self.visitors() if not invitee.ending]
        matching_invitees = [invitee for invitee in open_invitees if invitee.name == name_or_prefix] or [
            invitee for invitee in open_invitees if invitee.key.hex().startswith(name_or_prefix.lower())
        ]
        if not matching_invitees or not name_or_prefix:
            raise Refused("invitation.unknown", name_or_prefix)
        for invitee in matching_invitees:
            self.end(invitee.key, "taken back")
        return matching_invitees

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not files.is_dir(self.folder):
            raise Refused("invitation.unknown")
        with files.exclusive_folder_lock(self.folder):
            yield

    def _path(self, key: bytes) -> Path:
        return self.folder / f"{key.hex()}.json"

    def _write(self, invitee: Visitor) -> None:
        raw = msgspec.json.format(encode_json(invitee), indent=2) + b"\n"
        files.write_atomically(self._path(invitee.key), raw, files.SECRET_MODE)

    def _read(self, path: Path) -> Visitor:
        try:
            return decode_json(files.read_bounded(path, VISITOR_BYTES_MAX), Visitor)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused("config.malformed", f"{path}: {error}") from None


def _keys(arrival: Arrival) -> tuple[bytes, ...]:
    """Return the keys that identify an invitee. Its address may change."""
    card = arrival.card
    return card.node_key, card.key, card.encryption_key, card.author_point


def _arrival_problem(invitee: Visitor, arrival: Arrival, chain_id: bytes) -> str | None:
    card = arrival.card
    if problem := card_fault(card):
        return problem
    digest = ballot.admission_digest(
        chain_id=chain_id,
        key=bytes(card.key),
        encryption_key=bytes(card.encryption_key),
        author_point=bytes(card.author_point),
        roles=invitee.roles,
    )
    return (
        None
        if verify(card.key, digest, arrival.proof)
        else "the card is signed for another network or for other roles"
    )
