// Says in plain words which parts go with the records that a patient has chosen, and which stay.

import { html, nothing } from "lit";
import type { Action, Family } from "../../client/record-family.ts";
import { t } from "../parts/language.js";

/** `titleOf` returns the title of a record's entry in the chart, if it has one. */
export function partsNotice(family: Family, action: Action, titleOf: (recordId: string) => string | undefined): unknown {
  const [{ chart }, { taken, left, shared }] = [family, family.select(action)];
  const title = (id: string) => chart.history(id).map(titleOf).findLast(Boolean);
  const titles = (ids: string[]) => [...new Set(ids.map((id) => title(id) ?? t("parts.untitled")))].join(", ");
  const [goes, stays] = [[] as string[], [] as string[]];
  for (const kind of ["results", "files", "originals"] as const) {
    for (const id of family[kind].filter((partId) => chart.history(partId)[0] === partId)) {
      const others = titles([...chart.versions([id])].flatMap((version) => shared[version] ?? []));
      const part = t(chart.typeOf(id) === "Specimen" ? "parts.specimen" : `parts.${kind}`, { title: title(id) ?? t("parts.untitled") });
      if (left.includes(id)) stays.push(`${part} ${others ? t("parts.needed", { others }) : t("parts.doubtful")}`);
      else if (taken.includes(id)) goes.push(others && kind !== "originals" ? `${part} ${t("parts.needed", { others })}` : part);
      if (others && kind === "originals" && taken.includes(id)) stays.push(t("parts.converted", { others }));
    }
  }
  const list = (key: string, sentences: string[]) =>
    (sentences.length ? html`<p><b>${t(key)}</b></p><ul>${[...new Set(sentences)].map((sentence) => html`<li dir="auto">${sentence}</li>`)}</ul>` : nothing);
  return html`${list("parts.goes", goes)}${list("parts.stays", stays)}${family.isComplete ? nothing : html`<p>${t("parts.incomplete")}</p>`}`;
}
