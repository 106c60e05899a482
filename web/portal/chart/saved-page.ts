// Saves a chart as one HTML file without scripts. It uses the templates and the stylesheet of the portal.

import { html, render } from "lit";
import { language, moment, t } from "../parts/language.js";
import { save } from "../pages/records-saving.js";
import type { ChartSource } from "../records/source.ts";
import { alertBar, identityBar, identityOf } from "./banner.ts";
import { staticContext } from "./context.ts";
import { allRecords, summary } from "./sections.ts";

const POLICY = "default-src 'none'; style-src 'unsafe-inline'";

export interface SaveOptions {
  title: string;
  withSensitive: boolean;
  /** Templates to show above and below the chart. */
  before?: unknown;
  after?: unknown;
}

const stylesheet = (): string => [...document.styleSheets].flatMap((sheet) => [...sheet.cssRules]).map((rule) => rule.cssText).join("\n");

/** Serializes a template without the comments that lit uses as markers. */
function serialize(template: unknown): string {
  const container = document.createElement("div");
  render(template, container);
  const walker = document.createTreeWalker(container, NodeFilter.SHOW_COMMENT);
  const comments: Comment[] = [];
  while (walker.nextNode()) comments.push(walker.currentNode as Comment);
  for (const comment of comments) comment.remove();
  return container.innerHTML;
}

/** Returns the HTML of a page with a chart's summary and all of its records. */
export async function savedPage(source: ChartSource, { title, withSensitive, before, after }: SaveOptions): Promise<string> {
  const context = await staticContext(source, withSensitive);
  const body = html`<main class="saved chart"><h1>${title}</h1>${before}
    <p>${t("download.made", { when: moment(new Date()), count: context.chart.entries.length })}
      ${t("chart.savedZone", { zone: new Intl.DateTimeFormat().resolvedOptions().timeZone })}</p>
    ${identityBar(identityOf(context))}${alertBar(context)}${summary(context, null)}${allRecords(context)}${after}</main>`;
  const heading = Object.assign(document.createElement("title"), { textContent: title }).outerHTML;
  return `<!doctype html>
<html lang="${language()}"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="${POLICY}">
${heading}<style>${stylesheet()}</style></head><body>${serialize(body)}</body></html>
`;
}

/** Offers that page as a download. */
export async function savePage(source: ChartSource, fileName: string, options: SaveOptions): Promise<void> {
  save(await savedPage(source, options), "text/html", fileName);
}
