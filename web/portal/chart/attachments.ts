// The files of a record. The portal shows them in its viewer, and a saved page embeds them as downloads.

import { html, nothing } from "lit";
import { toBase64 } from "../../client/base64.js";
import type { Attachment } from "../../clinical/index.ts";
import { fileName } from "../pages/records-saving.js";
import { t } from "../parts/language.js";
import "../records/document.ts";
import type { ChartContext, PortalEntry } from "./context.ts";

function embedded({ chart }: ChartContext, entry: PortalEntry, { title, contentType, data, recordId = "" }: Attachment): unknown {
  const file = chart.entry(recordId)?.record;
  const base64 = file?.original && !file.isFhir ? toBase64(file.original) : data;
  const name = title || entry.title;
  if (base64 === undefined) return html`<p>${t("chart.file.absent", { name })}</p>`;
  // With this media type, a browser saves the file and never runs it.
  return html`<p><a href="data:application/octet-stream;base64,${base64}" download=${fileName(`${entry.type}-${entry.recordId.slice(0, 8)}`, contentType)}
    >${t("chart.file", { name })}</a></p>`;
}

export function attachments(context: ChartContext, entry: PortalEntry): unknown {
  const { isFhir, mediaType } = entry.record;
  if (context.isStatic) {
    if (entry.nested && entry.type === "Binary") return nothing; // Its document embeds it.
    const files = isFhir ? entry.attachments : [{ title: "", contentType: mediaType, recordId: entry.recordId }];
    return files.map((file) => embedded(context, entry, file));
  }
  return html`<cs-document .source=${context.source} .entry=${entry}></cs-document>`;
}
