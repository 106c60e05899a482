"""Say in plain words which parts go with the records that a user has chosen, and which stay."""

from __future__ import annotations

from collections.abc import Collection

from consilium.client.operations.charts.family import Family, Selection


def describe_parts(family: Family, selection: Selection) -> list[str]:
    """Return one sentence for each part that an action takes or leaves. Listings and content records need none."""
    later_ids = {line.later for line in family.chart.lines.values()}

    def names(record_ids: Collection[bytes]) -> str:
        first_ids = {family.chart.history(record_id)[0] for record_id in record_ids}
        return ", ".join(
            f"{family.chart.type_of(first) or 'record'} {first.hex()}" for first in sorted(first_ids)
        )

    sentences = []
    for kind, part_ids in (
        ("result", family.results),
        ("attached file", family.files),
        ("original", family.originals),
    ):
        for part_id in sorted(part_ids - later_ids):
            name = "specimen" if family.chart.type_of(part_id) == "Specimen" else kind
            part, sharer_ids = f"The {name} {part_id.hex()}", selection.shared.get(part_id, ())
            if part_id in selection.left:
                reason = f"{names(sharer_ids)} needs it" if sharer_ids else "another record may need it"
                sentences.append(f"{part} stays, because {reason}.")
            elif part_id in selection.taken and kind == "original":
                others = (
                    f" These records were converted from it, and stay: {names(sharer_ids)}."
                    if sharer_ids
                    else ""
                )
                sentences.append(
                    f"{part} goes too, because that message or document contains the record.{others}"
                )
            elif part_id in selection.taken:
                sentences.append(
                    f"{part} goes too{f', although {names(sharer_ids)} uses it' if sharer_ids else ''}."
                )
    if not family.is_complete:
        sentences.append(
            "You could not read all of the author's records, so an original may be missing from this list."
        )
    return sentences
