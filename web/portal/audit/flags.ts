// Unusual access: `#/flags` lists the flags, and `#/flags/RULE/PERSON/DAY` shows one with its accesses.

import { html } from "lit";
import { backLink, formatDate, summaryList, t, worklist } from "../parts/kit.ts";
import { AuditPage, type Flag, type Rule, utcDay } from "./audit-page.ts";

const RULES: Rule[] = ["volume", "relationship", "denials"];
const pathOf = (flag: Flag): string => `${flag.rule}/${flag.reader}/${utcDay(flag.day_ms)}`;

function numbers({ rule, count, charts, usual, baseline_days: days }: Flag): string {
  return t(`audit.numbers.${rule === "volume" && usual === null ? "new" : rule}`, { count, charts, usual: usual ?? 0, days });
}

class FlagsPage extends AuditPage {
  override load(): Promise<void> {
    const [, person, day] = this.path;
    return this.search(day ? { person, first_day: day, last_day: day } : undefined);
  }

  override view(): unknown {
    if (!this.path[2]) return this.#list();
    const flag = this.results.flags.find((one) => pathOf(one) === this.path.join("/"));
    return html`${backLink("#/flags", t("audit.allFlags"))}${flag ? this.#detail(flag) : html`<p class="inset-text">${t("audit.noSuchFlag")}</p>`}`;
  }

  #list(): unknown {
    const { flags, flags_total: total, rules } = this.results;
    return html`${this.searchForm(false)}${this.gaps(flags.length, total)}<h2>${t("audit.flags")}</h2>
      ${worklist<Flag>({
        name: "flags", caption: t("audit.flags"), empty: t("audit.noFlags"), rows: flags, key: pathOf, href: (row) => `#/flags/${pathOf(row)}`,
        columns: [
          { label: t("audit.person"), value: (row) => this.person(row.reader, row.institution) },
          { label: t("audit.day"), type: "date", value: (row) => utcDay(row.day_ms) },
          { label: t("audit.rule"), filter: true, value: (row) => t(`audit.rule.${row.rule}`) },
          { label: t("audit.numbers"), value: numbers },
        ],
      })}
      <h2>${t("audit.rules")}</h2>
      <dl class="audit-rules">${RULES.map((rule) => html`<dt>${t(`audit.rule.${rule}`)}</dt><dd>${t(`audit.ruleText.${rule}`, rules)}</dd>`)}</dl>`;
  }

  #detail(flag: Flag): unknown {
    const { accesses, total, rules } = this.results;
    return html`<h2>${t(`audit.rule.${flag.rule}`)}</h2>
      ${summaryList([[t("audit.person"), this.person(flag.reader, flag.institution)], [t("audit.institution"), this.names[flag.institution]],
        [t("audit.day"), formatDate(utcDay(flag.day_ms))], [t("audit.numbers"), numbers(flag)], [t("audit.rule"), t(`audit.ruleText.${flag.rule}`, rules)]])}
      <h2>${t("audit.accesses")}</h2>${this.gaps(accesses.length, total)}
      ${this.accessList(`flag-${flag.rule}`, accesses.filter((access) => access.flags.includes(flag.rule)))}`;
  }
}
customElements.define("cs-flags", FlagsPage);
