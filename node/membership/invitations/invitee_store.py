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
KEPT_MS: Final = ballot.PROPOSAL_LIFETIME_MS + ballot.CANDIDATE_LIFETIME_MS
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
        found = []
        for name in files.names_in(self.folder):
            if name.endswith(".json") and not name.startswith("."):
                try:
                    found.append(self._read(self.folder / name))
                except Refused:
                    continue
        return sorted(found, key=lambda one: (one.ends_ms, one.key))

    def invite(self, visitor: Visitor) -> None:
        """Store an invitation, replacing any unused one with the same name.

        Raises Refused `invitation.too_many`, `cli.unwritable`.
        """
        try:
            self.folder.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise Refused("cli.unwritable", f"{self.folder}: {error.strerror}") from None
        now_ms = wall_ms()
        with self._alone():
            waiting = 0
            for one in self.visitors():
                is_unused = one.arrival is None and not one.ending
                if one.ends_ms + (KEPT_MS if one.arrival and not one.ending else 0) <= now_ms:
                    self._path(one.key).unlink(missing_ok=True)
                elif is_unused and one.name == visitor.name:
                    self._write(msgspec.structs.replace(one, ending="taken back"))
                else:
                    waiting += not one.ending
            if waiting >= OPEN_MAX:
                raise Refused("invitation.too_many", f"{waiting} are open")
            self._write(visitor)

    def arrive(self, key: bytes, arrival: Arrival, chain_id: bytes) -> Visitor:
        """Store an invitee's submission and return the updated invitation. Resubmitting the same card is idempotent.

        Raises Refused `invitation.unknown`, `invitation.over`, `invitation.taken_back`, `invitation.used`,
        `founding.bad_card`.
        """
        with self._alone():
            known = next((one for one in self.visitors() if one.key == key), None)
            if known is None:
                raise Refused("invitation.unknown")
            if known.ending == "taken back":
                raise Refused("invitation.taken_back")
            if known.arrival == arrival:
                return known
            if known.arrival is not None and _keys(known.arrival) != _keys(arrival):
                raise Refused("invitation.used", f"by the node {known.arrival.card.node_key.hex()}")
            if known.arrival is None and known.ends_ms <= wall_ms():
                raise Refused("invitation.over")
            if fault := _fault(known, arrival, chain_id):
                raise Refused("founding.bad_card", fault)
            known = msgspec.structs.replace(known, arrival=arrival)
            self._write(known)
            return known

    def end(self, key: bytes, ending: Ending) -> None:
        """Close an invitation with its outcome."""
        with self._alone():
            for one in self.visitors():
                if one.key == key and not one.ending:
                    self._write(msgspec.structs.replace(one, ending=ending))

    def take_back(self, wanted: str) -> list[Visitor]:
        """Revoke the invitations with this name, or else this key prefix. Raises Refused `invitation.unknown`."""
        pending = [one for one in self.visitors() if not one.ending]
        found = [one for one in pending if one.name == wanted] or [
            one for one in pending if one.key.hex().startswith(wanted.lower())
        ]
        if not found or not wanted:
            raise Refused("invitation.unknown", wanted)
        for one in found:
            self.end(one.key, "taken back")
        return found

    @contextmanager
    def _alone(self) -> Iterator[None]:
        if not self.folder.is_dir():
            raise Refused("invitation.unknown")
        with files.exclusive_folder_lock(self.folder):
            yield

    def _path(self, key: bytes) -> Path:
        return self.folder / f"{key.hex()}.json"

    def _write(self, visitor: Visitor) -> None:
        raw = msgspec.json.format(encode_json(visitor), indent=2) + b"\n"
        files.write_atomically(self._path(visitor.key), raw, files.SECRET_MODE)

    def _read(self, path: Path) -> Visitor:
        try:
            return decode_json(files.read_bounded(path, VISITOR_BYTES_MAX), Visitor)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused("config.malformed", f"{path}: {error}") from None


def _keys(arrival: Arrival) -> tuple[bytes, ...]:
    """Return the keys that identify an invitee. Its address may change."""
    card = arrival.card
    return card.node_key, card.key, card.encryption_key, card.author_point


def _fault(visitor: Visitor, arrival: Arrival, chain_id: bytes) -> str | None:
    card = arrival.card
    if fault := card_fault(card):
        return fault
    digest = ballot.admission_digest(
        chain_id=chain_id,
        key=bytes(card.key),
        encryption_key=bytes(card.encryption_key),
        author_point=bytes(card.author_point),
        roles=visitor.roles,
    )
    return (
        None
        if verify(card.key, digest, arrival.proof)
        else "it is signed for another network, or other roles"
    )
