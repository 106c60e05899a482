// Renders an export's index.html: what the export lacks, the chart, links to the original files, and the other data.

import { html, nothing, type TemplateResult } from "lit";
import type { Session } from "../../client/session.js";
import { savedPage } from "../chart/saved-page.ts";
import { moment, t } from "../parts/language.js";
import { calledText, nameOf } from "../parts/names.js";
import type { ChartSource } from "../records/source.ts";
import type { Omission } from "./draft.ts";
import type { Entry } from "./records.ts";

const DEPTH_MAX = 20;
const HIDDEN_FIELDS = new Set(["proof", "digest"]);
const PERSON_FIELDS = new Set(["actors", "author", "grantee", "identity", "institution", "manager", "opener", "payer", "reader", "recipient"]);
const TIME_FIELD = /(_ms|Ms)$/;
/** A smaller number of milliseconds is a duration, and a larger one is not a valid date. */
const [TIME_MS_MIN, TIME_MS_MAX] = [1e12, 8.64e15];

/** Returns the page's HTML. Each key of `sections` names a heading. */
export async function indexPage(source: ChartSource, records: Entry[], omissions: Omission[], sections: Record<string, object[]>): Promise<string> {
  const describe = describer(source.session);
  const files = await Promise.all(records.map(async ({ file, resource_type, media_type, author, recorded_ms, status, notice }) =>
    html`<li><a href=${file.slice("data/".length)}>${resource_type || media_type}</a>, ${author === source.patient ? t("uploads.mark") : await describe(author, "author")},
      ${moment(new Date(recorded_ms))}${status === "current" ? nothing : ` (${t(`export.status.${status}`)})`} ${notice}</li>`));
  const others = await Promise.all(Object.entries(sections).map(async ([name, items]) =>
    html`<h2>${t(`export.section.${name}`)}</h2>${items.length > 0 ? await describe(items) : html`<p>${t("export.none")}</p>`}`));
  return savedPage(source, {
    title: t("export.page"),
    withSensitive: true,
    before: html`${source.reader === "patient" ? nothing : html`<p>${t("export.guardian.why")}</p>`}
      ${omissions.length > 0 ? html`<h2>${t("export.lacks")}</h2>${omissionList(omissions)}` : nothing}`,
    after: html`<h2>${t("export.files")}</h2><ul>${files}</ul>${others}`,
  });
}

const omissionList = (omissions: Omission[]): TemplateResult =>
  html`<ul>${omissions.map(({ part, subject, code, reason }) => html`<li lang="en">${part} ${subject} (${code}): ${reason}</li>`)}</ul>`;

/** Returns a function that renders JSON as nested lists, with names for IDs and dates for times. */
function describer(session: Session) {
  const names = new Map<string, Promise<string>>();
  return async function describe(value: unknown, field = "", depth = 0): Promise<unknown> {
    if (depth > DEPTH_MAX) return "…";
    if (Array.isArray(value)) return html`<ul>${await Promise.all(value.map(async (item) => html`<li>${await describe(item, field, depth + 1)}</li>`))}</ul>`;
    if (typeof value === "object" && value !== null) {
      const shown = Object.entries(value).filter(([name, member]) => member !== null && !HIDDEN_FIELDS.has(name));
      return html`<dl>${await Promise.all(shown.map(async ([name, member]) =>
        html`<dt>${field === "released" ? await describe(name, "institution") : name.replace(TIME_FIELD, "").replaceAll("_", " ")}</dt>
          <dd>${await describe(member, name, depth + 1)}</dd>`))}</dl>`;
    }
    if (typeof value === "number" && TIME_FIELD.test(field)) return value >= TIME_MS_MIN && value <= TIME_MS_MAX ? moment(new Date(value)) : `${value} ms`;
    if (typeof value !== "string" || !PERSON_FIELDS.has(field) || !/^[0-9a-f]{32}$/.test(value)) return String(value);
    if (!names.has(value)) names.set(value, nameOf(session, value).then(calledText));
    return names.get(value);
  };
}
