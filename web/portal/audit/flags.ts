// Unusual access: `#/flags` lists the flags, and `#/flags/RULE/PERSON/DAY` shows one with its reviews and its accesses.

import { html, nothing } from "lit";
import { backLink, form, formatDate, formatTime, summaryList, t, tag, type Tone, worklist } from "../parts/kit.ts";
import { AuditPage, type Flag, type FlagReview, type FlagStatus, type Rule, utcDay } from "./audit-page.ts";

const RULES: Rule[] = ["volume", "relationship", "denials"];
const TONES: Record<FlagStatus, Tone> = { open: "warning", investigating: "info", explained: "good", misuse: "bad" };
const COMMENT_CHARS_MAX = 2_000;
const statusText = (status: string): string => t(`audit.flagStatus.${status}`);
const statusTag = ({ status }: { status: FlagStatus }): unknown => tag(statusText(status), TONES[status]);
const pathOf = (flag: Flag): string => `${flag.rule}/${flag.reader}/${utcDay(flag.day_ms)}`;

function numbers({ rule, count, charts, usual, baseline_days: days }: Flag): string {
  return t(`audit.numbers.${rule === "volume" && usual === null ? "new" : rule}`, { count, charts, usual: usual ?? 0, days });
}

class FlagsPage extends AuditPage {
  override load(): Promise<void> {
    const [, person, day] = this.path;
    return this.search(day ? { person, first_day: day, last_day: day, time_zone: "UTC" } : undefined);
  }

  override view(): unknown {
    if (!this.path[2]) return this.#list();
    const flag = this.results.flags.find((one) => pathOf(one) === this.path.join("/"));
    return html`${backLink("#/flags", t("audit.allFlags"))}${flag ? this.#detail(flag) : html`<p class="inset-text">${t("audit.noSuchFlag")}</p>`}`;
  }

  #list(): unknown {
    const { flags, flags_total: total, rules } = this.results;
    return html`${this.#notices()}${this.searchForm(false)}${this.gaps(flags.length, total)}<h2>${t("audit.flags")}</h2>
      ${worklist<Flag>({
        name: "flags", caption: t("audit.flags"), empty: t("audit.noFlags"), rows: flags, key: pathOf, href: (row) => `#/flags/${pathOf(row)}`,
        columns: [
          { label: t("audit.person"), value: (row) => this.person(row.reader, row.institution) },
          { label: t("audit.day"), type: "date", value: (row) => utcDay(row.day_ms) },
          { label: t("audit.rule"), filter: true, value: (row) => t(`audit.rule.${row.rule}`) },
          { label: t("audit.numbers"), value: numbers },
          { label: t("audit.flagStatus"), filter: true, value: (row) => statusText(row.status), render: statusTag },
          { label: t("audit.flagReviewer"), value: (row) => this.#reviewer(row.reviews.at(-1)) },
          { label: t("audit.flagComment"), exportOnly: true, value: (row) => row.reviews.at(-1)?.comment ?? "" },
        ],
      })}
      <h2>${t("audit.rules")}</h2>
      <dl class="audit-rules">${RULES.map((rule) => html`<dt>${t(`audit.rule.${rule}`)}</dt><dd>${t(`audit.ruleText.${rule}`, rules)}</dd>`)}</dl>`;
  }

  #notices(): unknown {
    const { notices } = this.results;
    return notices.length ? html`<h2>${t("audit.notices")}</h2><p class="soft">${t("audit.notices.close")}</p>
      <ul class="rows">${notices.map(({ id, kind, time_ms: timeMs, patients, details }) => html`<li>
        <p><b>${t(`audit.notice.${kind}`)}</b> <span class="soft">${t("audit.notice.number", { id: String(id) })}, ${formatTime(timeMs)}</span></p>
        <p>${patients.map((patient) => this.patientText(patient)).join(", ")}</p>
        <ul>${details.map(({ location, reason, value }) => html`<li dir="auto">${this.names[location] ?? location} ${reason} ${value}</li>`)}</ul></li>`)}</ul>` : nothing;
  }

  #detail(flag: Flag): unknown {
    const { accesses, total, rules } = this.results;
    return html`<h2>${t(`audit.rule.${flag.rule}`)}</h2>
      ${summaryList([[t("audit.flagStatus"), statusTag(flag)], [t("audit.person"), this.person(flag.reader, flag.institution)], [t("audit.institution"), this.names[flag.institution]],
        [t("audit.day"), formatDate(utcDay(flag.day_ms))], [t("audit.numbers"), numbers(flag)], [t("audit.rule"), t(`audit.ruleText.${flag.rule}`, rules)]])}
      <h2>${t("audit.accesses")}</h2>${this.gaps(accesses.length, total)}
      ${this.accessList(`flag-${flag.rule}`, accesses.filter((access) => access.flags.includes(flag.rule)))}
      <h2>${t("audit.flagReviews")}</h2>${this.#history(flag)}${this.#reviewForm(flag)}`;
  }

  #reviewer(review: FlagReview | undefined): string {
    return review ? review.reviewer_name || this.person(review.reviewer, this.shift.institution) : "";
  }

  #history({ reviews, status }: Flag): unknown {
    if (!reviews.length) return nothing;
    return html`<ul class="rows">${reviews.map((review) => html`<li>
        <p>${statusTag(review)} <span class="soft">${formatTime(review.time_ms)}, ${this.#reviewer(review)}</span></p>
        <p class="written" dir="auto">${review.comment}</p></li>`)}</ul>
      ${status === reviews.at(-1)?.status ? nothing : html`<p class="inset-text">${t("audit.flagGrew")}</p>`}`;
  }

  #reviewForm({ rule, reader, day_ms: dayMs, count }: Flag): unknown {
    if (!this.may("audit.review")) return nothing;
    if (reader === this.shift.practitioner) return html`<p>${t("audit.ownFlag")}</p>`;
    return form({
      button: t("audit.saveFlagReview"),
      fields: [
        { name: "status", type: "radios", label: t("audit.newFlagStatus"), choices: Object.keys(TONES).map((value) => ({ value, label: statusText(value) })) },
        { name: "comment", type: "textarea", label: t("audit.flagComment"), hint: t("audit.flagCommentHint"), maxLength: COMMENT_CHARS_MAX },
      ],
      submit: async (values, key) => {
        await this.api.post("flag-reviews", { rule, reader, day: utcDay(dayMs), count, status: values.text("status"), comment: values.text("comment") }, key);
        await this.refresh(t("audit.flagReviewSaved"));
      },
    });
  }
}
customElements.define("cs-flags", FlagsPage);
