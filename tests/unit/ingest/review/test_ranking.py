"""The review queue shows the most harmful items first, and the repeats of one cause together."""

from dataclasses import replace

from consilium.ingest.readers.unconverted import Harm
from consilium.ingest.review import findings, items, ranking
from consilium.ingest.review.items import Description, Finding, Item, State
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import message
from tests.unit.ingest.readers.regimen_samples import WARFARIN, prescription

BASE = Finding(b"", items.MERGE, "ward", "", items.HL7V2, b"")


def partly_converted(text):
    (finding,) = findings.partly_converted(BASE, Converted(text).unconverted)
    return finding


def test_items_are_ranked_by_harm_and_grouped_by_cause():
    held = [
        partly_converted(message("ADT^A08", "RF1|P^Pending")),
        partly_converted(message("ADT^A08", "DG1|1||^Asthma|||RO")),
        partly_converted(prescription(WARFARIN, "5", "TQ1|1||BID~QOD")),
        BASE,
        partly_converted(prescription(WARFARIN, "5", "RF1|P^Pending", "TQ1|1||QD", "TQ1|2||TID~Q3D")),
        BASE,
        *[replace(BASE, kind=items.PARTLY_CONVERTED, format=items.NO_ORIGINAL)] * 2,
    ]
    review_items = (
        Item(
            number,
            finding.kind,
            State.OPEN,
            0,
            0,
            Description(
                finding.source,
                "",
                finding.format,
                details=tuple(finding.details),
                context=dict(finding.context),
            ),
        )
        for number, finding in enumerate(held, 1)
    )
    groups = ranking.groups(review_items)
    assert [(group.harm, group.numbers) for group in groups] == [
        (Harm.HIGH, [3, 5]),
        (Harm.HIGH, [4]),
        (Harm.HIGH, [6]),
        (Harm.HIGH, [7]),
        (Harm.HIGH, [8]),
        (Harm.MEDIUM, [2]),
        (Harm.LOW, [1]),
    ]
    assert ranking.cause_of(groups[0].first).startswith("TQ1-3: ")
