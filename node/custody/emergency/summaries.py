"""Store an institution's encrypted emergency summaries, and release them while no quorum is reachable.

    data/emergency/summaries/<patient>.summary    the envelope, encrypted again under the wallet
    data/emergency/log                            the log of releases, written first (`summary_log`)

They are stored outside the vault, because they are needed when nothing else works. The node accepts only summaries that
the chain assigns to it, and deletes them once it learns that they were withdrawn.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.client.crypto.envelope import envelope_digest, parse
from consilium.client.wallet import Wallet
from consilium.contracts.access import summaries
from consilium.contracts.access.emergency import Reason
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import (
    credentials,
    identity,
)
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.emergency.api import Given, Signer
from consilium.node.custody.emergency.summary_log import Logged, SummaryLog
from consilium.node.stores.encryption import EncryptedFiles
from consilium.runtime.clock import NodeClock
from consilium.runtime.files import exists
from consilium.storage.height import Tip

SUMMARY_BYTES_MAX: Final = 1024 * 1024
SUMMARIES_MAX: Final = 200_000
CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the requesters' computer and the node."""
SILENCE_MS: Final = 10_000
"""The time without a block after which summaries can be opened, if no quorum is reachable."""
STANDSTILL_MS: Final = 120_000
"""The time without a block after which summaries can be opened even if a quorum is reachable."""
SUFFIX: Final = ".summary"
WITHDRAWAL_CODES: Final = ("summary.opted_out", "erasure.erased")
"""The reasons for which a summary can never be opened again, so that it is deleted."""


class SummaryService:
    """Stores and releases emergency summaries. Methods block on disk I/O, so call them in a thread."""

    def __init__(
        self,
        *,
        folder: Path,
        wallet: Wallet,
        chain_id: bytes,
        tip: Callable[[], Tip],
        state: Callable[[], StateReader],
        clock: NodeClock,
        idle_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        """`idle_ms` returns the monotonic time since the last block."""
        self._idle_ms = idle_ms
        self._folder = folder / "summaries"
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._wallet = wallet
        self._files = EncryptedFiles(wallet)
        self._chain_id = chain_id
        self._tip = tip
        self._state = state
        self._clock = clock
        self._count = sum(1 for _ in self._stored_summaries())
        self.log = SummaryLog(folder / "log", wallet.identity)

    @property
    def institution(self) -> bytes:
        """The 16-byte id of the institution that holds the summaries."""
        return self._wallet.identity

    def deposit(self, patient: bytes, envelope: bytes) -> None:
        """Store a summary if the chain assigns this envelope to this institution. See `EmergencyService`."""
        if len(envelope) > SUMMARY_BYTES_MAX:
            raise Refused("codec.oversized", f"a summary may have at most {SUMMARY_BYTES_MAX} bytes")
        summary_state = summaries.SUMMARIES.get(self._state(), patient, self.institution)
        if summary_state is None or summary_state.envelope != envelope_digest(envelope):
            raise Refused("summary.unknown", patient.hex())
        parse(envelope)
        path = self._path(patient)
        is_new = not exists(path)
        with suppress(Refused):  # The deposit replaces an unreadable file.
            if not is_new and self._files.read(path, SUMMARY_BYTES_MAX) == envelope:
                return  # Deposits are unauthenticated, so a duplicate must not cost a write.
        if is_new and self._count >= SUMMARIES_MAX:
            raise Refused("summary.too_many", f"this node already stores {self._count} summaries")
        self._files.write(path, envelope)
        self._count += is_new

    def open(
        self, patient: bytes, reason: Reason, opened_ms: int, signers: Sequence[Signer], *, in_reach: bool
    ) -> Given:
        """Log the access, then return the summary (see `EmergencyService`).

        `in_reach` is whether a quorum is reachable.
        """
        state, now_ms = self._state(), self._clock()
        tip = self._tip()
        self._require_outage(tip, now_ms, in_reach)
        if self._clock.apart_ms(opened_ms) > CLOCK_MS_MAX:
            raise Refused("summary.bad_times", f"opened at {opened_ms} ms; this node's clock says {now_ms}")
        error_code = summaries.refusal_to_open(state, patient) or identity.standing(state, patient)
        if error_code is not None:
            raise Refused(error_code, patient.hex())
        summary_state = summaries.SUMMARIES.get(state, patient, self.institution)
        if summary_state is None:
            raise Refused("summary.unknown", patient.hex())
        opener, second_signer = self._require_two_signers(signers)
        digest = summaries.request_digest(
            chain_id=self._chain_id,
            institution=self.institution,
            summary=summary_state.summary,
            reason=reason,
            opener=opener.identity,
            second=second_signer.identity,
            opened_ms=opened_ms,
        )
        for signer in (opener, second_signer):
            self._require_holder(signer, summary_state.key, digest, state, now_ms)
        envelope = self._read_envelope(patient, summary_state.envelope)
        entry = summaries.SummaryOpening(
            version=summaries.OPENING_VERSION,
            institution=self.institution,
            sequence=0,
            previous=summaries.FIRST,
            summary=summary_state.summary,
            patient=patient,
            key=summary_state.key,
            reason=reason,
            opened_ms=opened_ms,
            height=tip.height,
            opener=opener.identity,
            opener_credential=opener.credential,
            opener_key=opener.key,
            opener_signature=opener.signature,
            second=second_signer.identity,
            second_credential=second_signer.credential,
            second_key=second_signer.key,
            second_signature=second_signer.signature,
        )
        reported_position = summaries.openings_of(state, self.institution)
        log_record = self.log.write(entry, self._wallet.signing, reported_position)
        return Given(envelope, log_record.entry, log_record.institution_key, log_record.signature)

    def unreported(self, state: StateReader) -> int:
        """Return the number of log entries that are not on the chain yet."""
        return max(0, self.log.count - summaries.openings_of(state, self.institution).count)

    def next_report(self, state: StateReader) -> Logged | None:
        """Return the next log entry to report to the chain, if any. Raises Refused `summary.bad_log`."""
        reported_count = summaries.openings_of(state, self.institution).count
        return self.log.entry(reported_count + 1) if reported_count < self.log.count else None

    def delete_withdrawn(self) -> int:
        """Delete the summaries that were withdrawn, opted out of or erased, and return how many."""
        state, deleted_count, errors = self._state(), 0, []
        for patient, path in list(self._stored_summaries()):
            try:
                summary_state = summaries.SUMMARIES.get(state, patient, self.institution)
                if summary_state is None or summaries.refusal_to_open(state, patient) in WITHDRAWAL_CODES:
                    is_stored = exists(path)
                    self._files.delete(path)
                    deleted_count += is_stored
            except Exception as error:  # noqa: BLE001 - It is raised below, once the other files are deleted.
                errors.append(error)
        self._count -= deleted_count
        if errors:
            raise errors[0]
        return deleted_count

    def _require_outage(self, tip: Tip, now_ms: int, has_quorum: bool) -> None:
        age_ms = now_ms - tip.time_ms
        # Block time can be ahead of the clock if many clocks were wrong and were corrected.
        is_offline = max(age_ms, self._idle_ms()) >= SILENCE_MS and not has_quorum
        if not is_offline and age_ms < STANDSTILL_MS:
            raise Refused("summary.quorum_present", f"the newest block is {age_ms // 1000} s old")

    def _require_two_signers(self, signers: Sequence[Signer]) -> tuple[Signer, Signer]:
        if len(signers) != summaries.PERSONS_MIN or signers[0].identity == signers[1].identity:
            raise Refused("summary.not_a_holder", "two different people are required to open a summary")
        return signers[0], signers[1]

    def _require_holder(
        self, signer: Signer, summary_key_id: bytes, digest: Digest, state: StateReader, now_ms: int
    ) -> None:
        summary_key = summaries.SUMMARY_KEYS.get(state, summary_key_id)
        if summary_key is None or signer.identity not in summary_key.holders:
            raise Refused("summary.not_a_holder", signer.identity.hex())
        error_code = identity.key_standing(state, signer.identity, signer.key, now_ms)
        if error_code is not None:
            raise Refused(error_code, signer.identity.hex())
        credentials.require_held(
            state, signer.credential, signer.identity, signer.key, (self.institution,), now_ms
        )
        if not verify(signer.key, digest, signer.signature):
            raise Refused("attestation.bad_signature", signer.identity.hex())

    def _read_envelope(self, patient: bytes, digest: bytes) -> bytes:
        try:
            envelope = self._files.read(self._path(patient), SUMMARY_BYTES_MAX)
        except Refused as refusal:
            raise Refused("vault.unknown", f"the summary is not kept here: {refusal.code}") from None
        if envelope_digest(envelope) != digest:
            raise Refused("vault.unknown", "the stored summary is not the one that the ledger lists")
        return envelope

    def _stored_summaries(self) -> Sequence[tuple[bytes, Path]]:
        patient_paths = []
        for path in sorted(self._folder.iterdir()):
            if path.suffix == SUFFIX and len(path.stem) == 2 * ID_BYTES:
                patient_paths.append((bytes.fromhex(path.stem), path))
        return patient_paths

    def _path(self, patient: bytes) -> Path:
        return self._folder / f"{patient.hex()}{SUFFIX}"
