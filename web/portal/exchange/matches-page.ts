// *Doubtful matches*: a reviewer decides whether one of our patients and another provider's are one person
// (gateway/workflows/exchange/review_routes.py). `#/matches/50` skips the oldest 50.

import { html, nothing } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { backLink, form, tag, WorkPage } from "../parts/kit.ts";
import { has, moment, recordedDay } from "../parts/language.js";
import { t } from "./staff-texts.ts";

type Demographics = Record<string, string | undefined>;

interface Match {
  account: string;
  other: string;
  provider: string;
  time_ms: number;
  own_demographics: Demographics;
  other_demographics: Demographics;
  is_refusal: boolean;
  was_linked: boolean;
}

const DETAILS = ["name", "other names", "birth date", "sex", "birth order", "number", "address", "former address", "telephone"];

function detailText(detail: string, value = ""): string {
  if (detail === "birth date" && /^\d{4}-\d\d-\d\d$/.test(value)) return recordedDay(value);
  return detail === "sex" && has(`matches.sex.${value}`) ? t(`matches.sex.${value}`) : value || t("matches.unknown");
}

function detailRow({ own_demographics: ours, other_demographics: theirs }: Match, detail: string): unknown {
  const [own, other] = [ours[detail], theirs[detail]];
  if (!own && !other) return nothing;
  return html`<tr><th scope="row">${t(`matches.row.${detail.replace(" ", "_")}`)} ${own && other && own !== other ? tag(t("matches.differs"), "warning") : nothing}</th>
    ${[own, other].map((value) => html`<td><bdi class=${value ? "" : "soft"}>${detailText(detail, value)}</bdi></td>`)}</tr>`;
}

class MatchesPage extends WorkPage {
  protected readonly application = "";
  #page: { matches: Match[]; next: number | null } = { matches: [], next: null };

  get #skippedCount(): number {
    return Number(this.path[0]) || 0;
  }

  override async load(): Promise<void> {
    this.#page = await this.api.get("/staff/matches", { skip: this.#skippedCount });
  }

  override view(): unknown {
    const { matches, next } = this.#page;
    return html`${this.#skippedCount ? backLink("#/matches", t("matches.first")) : nothing}
      ${matches.length || next ? nothing : html`<p class="empty-state">${t("matches.none")}</p>`}
      ${repeat(matches, ({ account, other }) => account + other, (match) => this.#match(match))}
      ${next ? html`<div class="buttons"><a class="button second" href="#/matches/${next}">${t("matches.more")}</a></div>` : nothing}`;
  }

  #match(match: Match): unknown {
    const name = match.own_demographics.name ?? "";
    const choices = ["same", "different"].map((value) => ({ value, label: t(`matches.${value}`), hint: t(`matches.${value}.hint`) }));
    return html`<section class="card doubtful-match"><h2>${t("matches.pair", { name, provider: match.provider })}</h2>
      <p class="soft">${t("matches.since", { when: moment(match.time_ms) })}</p>
      ${match.is_refusal ? html`<p class="inset-text">${t("matches.refusal")}</p>` : nothing}
      ${match.was_linked ? html`<p class="inset-text">${t("matches.wasLinked")}</p>` : nothing}
      <table><thead><tr>${[t("matches.detail"), t("matches.here"), match.provider].map((label) => html`<th scope="col">${label}</th>`)}</tr></thead>
        <tbody>${DETAILS.map((detail) => detailRow(match, detail))}</tbody></table>
      ${form({
        button: t("matches.decide"),
        fields: [{ name: "decision", type: "radios", label: t("matches.question"), choices }],
        submit: async (values, key) => {
          await this.api.post(`/staff/matches/${match.account}/${match.other}`, { is_same_person: values.text("decision") === "same" }, key);
          await this.refresh(t("matches.done", { name }));
        },
      })}</section>`;
  }
}
customElements.define("cs-matches", MatchesPage);
