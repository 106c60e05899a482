"""A second hospital reads converted records with their whole meaning, in the portal's chart and in `$summary`."""

import json
from xml.etree import ElementTree

from consilium.client.operations.consent import consent
from consilium.gateway.protocols.bulk.summary.document import summarize
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.shared.charts.records import ChartReader
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.review import items
from tests.support.clinical_vectors import NOW_MS
from tests.unit.gateway.workflows.review.review_service_fixtures import office  # noqa: F401 (fixture)
from tests.unit.ingest.queue.pipeline_fixtures import database_setting, opened  # noqa: F401 (fixtures)
from tests.unit.ingest.readers import regimen_samples as samples
from tests.web.clinical_charts import build, chart, texts

WARNING = "Only part of this record was converted. Read the original. The source also says: "
MESSAGES = (
    samples.prescription(samples.METHOTREXATE, "7.5", "TQ1|1||BID~QJ1"),
    samples.prescription(samples.WARFARIN, "5", "TQ1|1|2|QD", number=2).replace("|P1", "|P2"),
    samples.prescription("^Digoxin", "0.25", "TQ1|1||BID~QOD", number=3).replace("|P1", "|P3"),
    samples.potassium({24: "HEM^Hemolyzed^HL70493"}, number=4),
)
MESSAGE_PHRASES = (
    "7.5 mg, 2 times a day (BID, QJ1), on Mondays",
    "2 \N{MULTIPLICATION SIGN} 5 mg (10 mg, once a day)",
    "Incomplete dosage: read the original (0.25 mg)",
    f"{WARNING}Repeat pattern (TQ1-3): BID~QOD",
    "Specimen: Hemolyzed",
)


def named(entry, code, name):
    return entry.replace("314076", code).replace("lisinopril 10 MG Oral Tablet", name)


DOCUMENT = samples.summary(
    "",
    named(samples.WEEKLY, "6851", "Methotrexate"),
    named(samples.TAPER, "8640", "Prednisone"),
    named(samples.ENDS_LATER, "1364430", "Apixaban"),
    samples.KNOWN_ABSENT,
    samples.ranged_result(samples.CODED_RANGE),
    samples.ranged_result(samples.NARRATED_RANGE).replace("718-7", "2514-8").replace("Hemoglobin", "Ketones"),
)
DOCUMENT_PHRASES = ("5 mg every 12 hours, on Mondays", "; then 2.5 mg every 24 hours, from 9", "Apixaban")


async def read_elsewhere(office, run_node, account):  # noqa: F811
    """Return the chart and the summary's text, as an institution that did not record them sees them."""
    care = office.hospital.care
    wallet = office.wallets.open(office.wallets.of_account(account), lambda: "")
    await consent.grant(care.session(wallet), care.south.identity, ["TREAT"], not_after_ms=consent.FOREVER)
    await care.tick()
    reader = ChartReader([care.south.rpc], care.node.clock.now_ms)
    requester = FhirRequester(care.south)
    open_chart = (
        await reader.read(requester, account, care.south.identity, None, is_receiving_events=True)
    ).chart
    bundle = json.loads(encode(summarize(open_chart, base="https://south.example/fhir", generated_ms=NOW_MS)))
    sections = bundle["entry"][0]["resource"]["section"]
    summary_text = " ".join(
        text for part in sections for text in ElementTree.fromstring(part["text"]["div"]).itertext()
    )
    (portal_chart,) = build(
        run_node, chart(*({"resource": entry.resource, "recordId": entry.id} for entry in open_chart))
    )
    return portal_chart, summary_text


async def test_messages_and_a_document_keep_their_meaning_at_another_hospital(office, run_node):  # noqa: F811
    for text in MESSAGES:
        await office.send(text)
    (first_account,) = office.wallets.accounts()
    portal_chart, summary_text = await read_elsewhere(office, run_node, first_account)
    results = [entry for entry in portal_chart["entries"] if entry["type"] == "Observation"]
    lines = [*portal_chart["medications"]["current"], *results]
    chart_text = " ".join(text for line in lines for text in (line["value"], *texts(line["warnings"])))
    for phrase in MESSAGE_PHRASES:
        assert phrase in chart_text
        assert phrase in summary_text
    assert summary_text.count(WARNING) == 1
    assert len(office.queue.page()) == 1

    finding = items.Finding(b"1", items.NOT_RECORDED, "file", "summary.xml", items.FILE, DOCUMENT.encode())
    assert (await office.replay(office.queue.hold(finding))).state is items.State.RESOLVED
    (second_account,) = set(office.wallets.accounts()) - {first_account}
    portal_chart, summary_text = await read_elsewhere(office, run_node, second_account)
    chart_text = " ".join(
        f"{line['title']} {line['value']}" for line in portal_chart["medications"]["current"]
    )
    for phrase in DOCUMENT_PHRASES:
        assert phrase in chart_text
        assert phrase in summary_text
    assert (portal_chart["problems"]["current"], "Breast cancer" in summary_text) == ([], False)
    results = [entry for entry in portal_chart["entries"] if entry["type"] == "Observation"]
    assert [entry["referenceRange"] for entry in results] == ["Negative"] * 2
    assert "Ketones: 13.20 g/dL (normal, reference range Negative)" in summary_text
