"""Documents are read in the page, and nothing in them runs or loads."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from tests.portal.charts import document, import_chart, open_document, pdf, png

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

ARABIC = "قرصان بعد الأكل 2، 500 ملغ"
INK = """(canvas) => canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height)
  .data.some((value) => value < 64)"""
FIRST_WORD_IS_RIGHTMOST = """(element) => {
  const text = [...element.childNodes].find((node) => node.nodeType === Node.TEXT_NODE && node.length > 1);
  const left = (start) => {
    const range = new Range();
    range.setStart(text, start);
    range.setEnd(text, start + 1);
    return range.getBoundingClientRect().left;
  };
  return left(0) > left(text.length - 1);
}"""


@pytest_asyncio.fixture(loop_scope="session")
async def tracker() -> AsyncIterator[tuple[str, list[str]]]:
    """A loopback server that documents refer to, and the paths that it was asked for."""
    requested: list[str] = []

    async def handle(request: web.BaseRequest) -> web.Response:
        requested.append(request.path)
        return web.Response(text="tracked")

    async with RawTestServer(handle) as server:
        yield str(server.make_url("")).rstrip("/"), requested


def hostile_html(url: str) -> bytes:
    return f"""<html><head><meta charset="windows-1256"><meta http-equiv="refresh" content="0;url={url}/refresh">
      <base href="{url}/"><link rel="stylesheet" href="{url}/link"><link rel="prefetch" href="{url}/prefetch">
      <style>@import "{url}/import"; @font-face {{ font-family: f; src: url({url}/font) }}
        body {{ background: url({url}/background); font-family: f }} .old {{ text-decoration: line-through }}</style>
      <script src="{url}/script"></script><script>parent.hasRun = true; fetch("{url}/fetch")</script></head>
      <body onload="parent.hasRun = true" background="{url}/body">
      <p>Repeat the echo in <span class="old">two</span>
      <b style="color: #a00; list-style: url({url}/list)">six weeks</b>.</p>
      <p id="arabic">{ARABIC}</p><a href="{url}/link" ping="{url}/ping">Portal</a>
      <img src="{url}/image" srcset="{url}/srcset 2x" alt="Logo" onerror="parent.hasRun = true">
      <img src="data:image/png;base64,{b64encode(png(24)).decode()}" alt="Signature">
      <iframe src="{url}/frame"></iframe><object data="{url}/object"></object><video poster="{url}/poster"></video>
      <svg><image href="{url}/svg"/></svg><form action="{url}/form"><input type="checkbox" checked> Fasting</form>
      {"<p>The lungs are clear.</p>" * 30}<p>Last finding</p></body></html>""".encode("cp1256")


async def test_documents_are_read_in_the_page(one_node, visitor, tracker) -> None:
    cluster, page, (url, requested) = one_node, visitor.page, tracker
    script = f"/OpenAction<</S/JavaScript/JS(app.launchURL('{url}/pdf'))>>"
    drawing = f"""<svg xmlns="http://www.w3.org/2000/svg" width="40" height="40"><image href="{url}/drawing"/>
      <script>fetch("{url}/drawing-script")</script></svg>"""
    linked = document("Linked scan", "image/png", b"")
    linked["content"] = [{"attachment": {"contentType": "image/png", "url": f"{url}/attachment"}}]
    await import_chart(
        cluster,
        document(
            "Discharge summary",
            "application/pdf",
            pdf("Halve the digoxin", *["More"] * 10, "Last page", catalog=script),
        ),
        document("Cardiology", "text/html", hostile_html(url)),
        document("Wound", "image/png", png(32)),
        document("Drawing", "image/svg+xml", drawing.encode()),
        document("Referral", "application/rtf", rb"{\rtf1\ansi Please see this patient: 50 \'b5g.}"),
        document("Ward note", "text/plain; charset=iso-8859-1", "50 µg, ½ tablet <b>".encode("latin-1")),
        document("Dosage", "text/plain; charset=windows-1256", ARABIC.encode("cp1256")),
        document("Long report", "text/plain", b"The lungs are clear.\n" * 12_000 + b"A nodule of 9 mm."),
        document("Broken scan", "application/pdf", b"%PDF-1.4 and nothing else"),
        document("Slides", "application/vnd.ms-powerpoint", b"\xd0\xcf"),
        linked,
        document("Large scan", "application/pdf", pdf("Listed first") + b"\n" * 4_000_000),
    )
    large = Payload(pdf("A large file") + b"\n" * 5_000_000, HeaderFields("Binary", "", "application/pdf"))
    await records.import_records(cluster.session(0), cluster.patient.identity, [large])
    await visitor.log_in(cluster, cluster.patient.wallet, "records")

    line = await open_document(page, "Discharge summary")
    await line.get_by_text("Halve the digoxin").wait_for()
    await line.get_by_text("Last page").scroll_into_view_if_needed()
    for sheet in (line.locator(".pdf-page").first, line.locator(".pdf-page").nth(11)):
        assert await sheet.locator("canvas[data-drawn]").evaluate(INK)

    line = await open_document(page, "Cardiology")
    frame = line.frame_locator("iframe")
    await frame.get_by_text("Portal").click()
    assert await line.locator("iframe").get_attribute("sandbox") == "allow-same-origin"
    assert (
        await frame.locator(".old").evaluate("(old) => getComputedStyle(old).textDecorationLine")
        == "line-through"
    )
    assert await frame.locator("#arabic").evaluate(FIRST_WORD_IS_RIGHTMOST)
    assert (
        await frame.get_by_alt_text("Signature").evaluate(
            "async (image) => (await image.decode(), image.width)"
        )
        == 24
    )
    await frame.get_by_text("☑ Fasting").wait_for()
    last, whole = (
        await frame.get_by_text("Last finding").bounding_box(),
        await line.locator("iframe").bounding_box(),
    )
    assert last["y"] + last["height"] <= whole["y"] + whole["height"]
    await line.get_by_text("Images from outside the document were not loaded.").wait_for()
    await line.get_by_text("Scripts and embedded content were not run").wait_for()

    for title, width in (("Wound", 32), ("Drawing", 40)):
        line = await open_document(page, title)
        assert await line.get_by_role("img").evaluate("(image) => image.naturalWidth") == width
    assert await (await open_document(page, "Dosage")).locator(".file-text").evaluate(FIRST_WORD_IS_RIGHTMOST)
    for title, text in (
        ("Ward note", "50 µg, ½ tablet <b>"),
        ("Broken scan", "This file could not be displayed."),
        ("Slides", "cannot display files of type application/vnd.ms-powerpoint"),
        ("Linked scan", "this page does not load it"),
        ("Referral", "Please see this patient: 50 µg."),
    ):
        line = await open_document(page, title)
        await line.get_by_text(text).wait_for()
    async with page.expect_download() as saving:
        await line.get_by_role("button", name="Save the file").click()
    assert (await saving.value).suggested_filename.endswith(".rtf")
    await visitor.look("documents")
    await (await open_document(page, "Long report")).get_by_text("A nodule of 9 mm.").wait_for()

    line = await open_document(page, "Large scan")
    await line.get_by_text("4 MB").wait_for()
    await line.get_by_text("Listed first").wait_for()
    assert await page.get_by_text("could not be loaded").count() == 0
    await page.get_by_text("5 MB").wait_for()
    await page.locator("[data-section=documents] cs-entry > details:not([open]) > summary").click()
    await page.get_by_text("A large file", exact=True).wait_for()

    assert await page.evaluate("() => globalThis.hasRun") is None
    await page.goto(f"{url}/control")  # The browser can reach the server, so the count means something.
    assert [path for path in requested if path != "/favicon.ico"] == ["/control"]
