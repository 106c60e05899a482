"""Match a blood pressure panel with records that hold only its systolic or diastolic half.

Earlier releases stored the halves separately, so a panel replaces them when its message is sent again. A sender may
also correct one half alone, which then becomes a new version of the panel.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from decimal import Decimal
from functools import cached_property
from typing import Final, NamedTuple

import msgspec

from consilium.formats.us_core import blood_pressure
from consilium.formats.us_core.missing_data import Json
from consilium.formats.us_core.vital_signs import DIASTOLIC, PANEL, SYSTOLIC, codes_of
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, Stage
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.matching.retimed_corrections import last_stated
from consilium.ingest.validation.statements import Statement, statement_of

HALF_RETRACTED: Final = (
    "The sender retracted only the systolic or the diastolic value, so the whole blood pressure was withdrawn. If the "
    "other value is right, ask the sender to send the measurement again."
)
COMPARED_MAX: Final = 32
"""The number of records of one time whose content is compared, which bounds the reads for one resource."""

_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


class Match(NamedTuple):
    """How an incoming resource relates to the chart's blood pressures.

    Attributes:
        raw: The panel to record instead, if the chart supplies one of its halves.
        panel: The stored panel that an incoming half continues, or repeats if `raw` is None.
        halves: The stored halves that an incoming panel replaces.
        correction: The latest stored correction of a half that `raw` includes. The panel takes its times.
        is_uncertain: Whether an incoming half corrects one of several panels.
    """

    raw: bytes | None = None
    panel: RecordFingerprint | None = None
    halves: Sequence[Versions] = ()
    correction: RecordFingerprint | None = None
    is_uncertain: bool = False


class PressureCodes:
    """Tells panels and halves apart by the hashed codes in their fingerprints."""

    def __init__(self, fingerprinter: Fingerprinter) -> None:
        # An earlier release's half has only its sender's code, such as the one for a sitting pressure.
        self._codes_by_hash = {fingerprinter.mark("concept", PANEL): PANEL} | {
            fingerprinter.mark("concept", code): half
            for half in (SYSTOLIC, DIASTOLIC)
            for code in codes_of(half)
        }

    def of(self, version: RecordFingerprint | None) -> str:
        """Return PANEL, SYSTOLIC or DIASTOLIC, or an empty string for any other resource."""
        if version is None or version.kind != "Observation":
            return ""
        return next(
            (code for code_hash, code in self._codes_by_hash.items() if code_hash in version.concept), ""
        )


class BloodPressures:
    """The blood pressures of one chart. `read` returns a version's bytes, or None if they are unavailable."""

    def __init__(
        self,
        fingerprinter: Fingerprinter,
        index: RecordIndex,
        read: Callable[[RecordFingerprint], bytes | None],
    ) -> None:
        self.codes = PressureCodes(fingerprinter)
        self._index = index
        self._read = read

    @cached_property
    def _by_group(self) -> dict[bytes, dict[object, dict[int, Versions]]]:
        """The panels and halves of each report, by their time."""
        by_group: dict[bytes, dict[object, dict[int, Versions]]] = {}
        for versions in self._index.resources:
            if (stated := last_stated(versions)) is not None and self.codes.of(stated):
                by_group.setdefault(stated.group, {}).setdefault(stated.period, {})[id(versions)] = versions
        return by_group

    def note(self, versions: Versions) -> None:
        """Add a blood pressure that the batch has recorded."""
        if (stated := last_stated(versions)) is not None:
            self._by_group.setdefault(stated.group, {}).setdefault(stated.period, {})[id(versions)] = versions

    def match_panel(
        self, new: RecordFingerprint, raw: bytes, own_names: Collection[bytes], *, is_correction: bool
    ) -> Match:
        """Match an incoming panel. `own_names` are the halves that its message or document still has."""
        panel = merged_panel = _decoder.decode(raw)
        statement, replaced_halves, corrections = statement_of(panel), [], []
        for code in blood_pressure.components_of(panel):
            halves = [
                (versions, self._half(versions, panel))
                for versions in self._of_time(new, code)
                if versions[-1].name not in own_names
                and (not versions[-1].withdrawal or versions[-1].stage is Stage.RETRACTED)
            ]
            halves = [pair for pair in halves if blood_pressure.has_posture_of(panel, pair[1] or {})]
            if same := [
                versions for versions, half in halves if half and statement.includes(statement_of(half))
            ]:
                replaced_halves.append(same[0])
            elif len(halves) == 1:
                ((versions, half),) = halves
                stored = versions[-1]
                is_later = stored.stage >= Stage.CORRECTED and stored.sent_at > new.sent_at
                # A half of the same original that cannot be read has been erased, and must not return.
                if is_later or (half is None and stored.source == new.source):
                    merged_panel = blood_pressure.with_half(merged_panel, code, half)
                if half is not None and is_later:
                    corrections.append(stored)
                if half is not None and (is_later or is_correction or stored.stage is Stage.PRELIMINARY):
                    replaced_halves.append(versions)
        return Match(
            None if merged_panel is panel else _encoder.encode(merged_panel),
            halves=replaced_halves,
            correction=max(corrections, key=lambda correction: correction.sent_at, default=None),
        )

    def match_half(self, new: RecordFingerprint, raw: bytes) -> Match:
        """Match an incoming half whose message lacks the other one."""
        half, code = _decoder.decode(raw), self.codes.of(new)
        is_correction = bool(new.key) and new.stage is Stage.CORRECTED
        candidates = self._of_time(new, PANEL) or (self._of_report(new.group) if is_correction else [])
        panels = self._panels(versions for versions in candidates if versions[-1].source != new.source)
        panels = [pair for pair in panels if blood_pressure.has_posture_of(pair[1], half)]
        for stored, panel in panels:
            if statement_of(panel).includes(statement_of(half)) and not is_correction:
                return Match(panel=stored)
        panels = [pair for pair in panels if pair[0].key == new.key] or panels
        if len(panels) != 1:
            return Match(is_uncertain=is_correction and bool(panels))
        ((stored, panel),) = panels
        if not new.key or not (is_correction or Stage.PRELIMINARY in (stored.stage, new.stage)):
            return Match()
        if new.stage is Stage.PRELIMINARY and stored.stage is not Stage.PRELIMINARY:
            return Match(panel=stored)
        return Match(_encoder.encode(blood_pressure.with_half(panel, code, half)), stored)

    def retracted_panels(self, group: bytes, half: Statement) -> list[RecordFingerprint]:
        """Return the panels of a report that the retraction of one half may mean."""
        panels = self._panels(self._of_report(group))
        same = [stored for stored, panel in panels if statement_of(panel).includes(half)]
        return same or ([] if half.name else [stored for stored, _ in panels])

    def _of_time(self, new: RecordFingerprint, code: str) -> list[Versions]:
        # Without a report or a time, nothing shows that two records are about one measurement.
        if not new.group and new.period == (None, None):
            return []
        resources = self._by_group.get(new.group, {}).get(new.period, {}).values()
        return [versions for versions in resources if self.codes.of(last_stated(versions)) == code][
            -COMPARED_MAX:
        ]

    def _of_report(self, group: bytes) -> list[Versions]:
        times = self._by_group.get(group, {}).values() if group else ()
        return list({key: versions for resources in times for key, versions in resources.items()}.values())

    def _panels(self, candidates: Iterable[Versions]) -> list[tuple[RecordFingerprint, Json]]:
        """Return the current version and the content of each candidate that is a panel."""
        current_versions = [
            versions[-1]
            for versions in candidates
            if versions and self.codes.of(versions[-1]) == PANEL and versions[-1].stage is not Stage.RETRACTED
        ]
        contents = ((version, self._read(version)) for version in current_versions[-COMPARED_MAX:])
        panels = ((version, _decoder.decode(raw)) for version, raw in contents if raw is not None)
        return [(version, panel) for version, panel in panels if blood_pressure.components_of(panel)]

    def _half(self, versions: Versions, panel: Json) -> Json | None:
        """Return a stored half, or None if it is retracted, unreadable or has a label that the panel lacks."""
        raw = None if versions[-1].stage is Stage.RETRACTED else self._read(versions[-1])
        half: Json | None = None if raw is None else _decoder.decode(raw)
        return half if half and all(label in _labels(panel) for label in _labels(half)) else None


def _labels(resource: Json) -> list[Json]:
    return list(resource.get("meta", {}).get("security", ()))
