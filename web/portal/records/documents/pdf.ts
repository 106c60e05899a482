// Draws a PDF with PDF.js. Its scripts, links and forms stay inactive, and it loads nothing from the network.

import { type PDFPageProxy, PDFWorker, TextLayer, VerbosityLevel, getDocument } from "pdfjs-dist/legacy/build/pdf.mjs";
import { t } from "../../parts/language.js";
import { started } from "../../parts/work.js";
import type { Notice } from "./format.ts";

/** The decoders for scanned pages, and the two standard fonts that a device may lack. They load on demand. */
const RESOURCES = new Map<string, () => Promise<{ default: Uint8Array }>>([
  ["jbig2.wasm", () => import("pdfjs-dist/wasm/jbig2.wasm")],
  ["openjpeg.wasm", () => import("pdfjs-dist/wasm/openjpeg.wasm")],
  ["FoxitSymbol.pfb", () => import("pdfjs-dist/standard_fonts/FoxitSymbol.pfb")],
  ["FoxitDingbats.pfb", () => import("pdfjs-dist/standard_fonts/FoxitDingbats.pfb")],
]);
/** Pages are drawn at this width, which stays legible if the reader zooms in. */
const CANVAS_WIDTH_PX = 1600;
/** Later pages are drawn only while they are near the screen, to limit memory. If printed, they show their plain text. */
const PERMANENT_PAGES = 5;
const CANVAS_PIXELS_MAX = 8_000_000;

/**
 * Renders all pages into `container` until the signal aborts.
 *
 * It rejects if the file cannot be opened, and calls `notice` if a part of it cannot be shown.
 */
export async function showPdf(container: HTMLElement, bytes: Uint8Array, signal: AbortSignal, notice: (notice: Notice) => void): Promise<void> {
  class BinaryDataFactory {
    async fetch({ kind, filename }: { kind: string; filename: string }): Promise<Uint8Array> {
      const load = RESOURCES.get(filename);
      if (load) return (await load()).default.slice();
      if (kind !== "standardFontDataUrl") notice("partial"); // A system font replaces a standard font.
      throw new Error(`${filename} is not available`);
    }
  }
  const port = started("pdf");
  signal.addEventListener("abort", () => port.terminate());
  const workerFailed = new Promise<never>((_, reject) => port.addEventListener("error", () => reject(new Error("the PDF worker did not start"))));
  const verbosity = VerbosityLevel.ERRORS;
  const task = getDocument({ data: bytes.slice(), worker: PDFWorker.create({ port, verbosity }), verbosity, BinaryDataFactory, useWorkerFetch: false });
  const pdf = await Promise.race([task.promise, workerFailed]);
  if ((await pdf.getMetadata().then(({ info }) => info as { IsXFAPresent?: boolean })).IsXFAPresent || (await pdf.getAttachments())) notice("partial");

  const pages = new Map<Element, PDFPageProxy>();
  const observer = new IntersectionObserver((changes) => {
    for (const { target, isIntersecting } of changes) {
      target.querySelector("canvas")?.remove();
      if (isIntersecting) draw(target, pages.get(target)!).catch(() => signal.aborted || notice("partial"));
    }
  }, { rootMargin: "200% 0px" });
  signal.addEventListener("abort", () => observer.disconnect());
  container.replaceChildren();
  for (let number = 1; number <= pdf.numPages && !signal.aborted; number++) {
    try {
      const page = await pdf.getPage(number);
      const sheet = addSheet(container, page, t("document.page", { number, total: pdf.numPages }));
      pages.set(sheet, page);
      await addText(sheet, page);
      if (number > PERMANENT_PAGES) observer.observe(sheet);
      else await draw(sheet, page);
    } catch {
      notice("partial");
    }
  }
}

function addSheet(container: HTMLElement, page: PDFPageProxy, label: string): HTMLElement {
  const { width, height } = page.getViewport({ scale: 1 });
  const sheet = Object.assign(document.createElement("div"), { className: "pdf-page" });
  sheet.style.aspectRatio = `${width} / ${height}`;
  sheet.style.setProperty("--page-width", String(width));
  sheet.style.setProperty("--page-height", String(height));
  container.append(Object.assign(document.createElement("p"), { className: "soft", textContent: label }), sheet);
  return sheet;
}

/** Adds transparent text over the drawing, for selection, search and screen readers, and prints the page's comments below it. */
async function addText(sheet: HTMLElement, page: PDFPageProxy): Promise<void> {
  const container = sheet.appendChild(Object.assign(document.createElement("div"), { className: "pdf-text" }));
  await new TextLayer({ textContentSource: await page.getTextContent(), container, viewport: page.getViewport({ scale: 1 }) }).render();
  // The text scales with the page, so its size must be a number without a unit.
  for (const span of container.querySelectorAll("span")) span.style.setProperty("--font-points", String(parseFloat(span.style.getPropertyValue("--font-height")) || 0));
  const annotations: { subtype: string; contentsObj?: { str: string } }[] = await page.getAnnotations();
  const comments = annotations.filter((one) => one.contentsObj?.str && !["Popup", "Link", "Widget"].includes(one.subtype));
  sheet.after(...comments.map((one) => Object.assign(document.createElement("p"), { dir: "auto", textContent: t("document.comment", { text: one.contentsObj!.str }) })));
}

async function draw(sheet: Element, page: PDFPageProxy): Promise<void> {
  const { width, height } = page.getViewport({ scale: 1 });
  const viewport = page.getViewport({ scale: Math.min(CANVAS_WIDTH_PX / width, Math.sqrt(CANVAS_PIXELS_MAX / (width * height))) });
  const canvas = Object.assign(document.createElement("canvas"), { width: Math.ceil(viewport.width), height: Math.ceil(viewport.height) });
  sheet.prepend(canvas);
  await page.render({ canvas, viewport }).promise;
  canvas.dataset.drawn = "";
}
