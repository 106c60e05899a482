// `#/letters/ID` shows a sender why the addressee cannot read a letter, and offers the release and the shortened copy.

import { html, nothing } from "lit";
import { pause } from "../../client/rpc.js";
import { loadNames } from "../chart/source-names.ts";
import { form, WorkPage } from "../parts/kit.ts";
import { language, listed } from "../parts/language.js";
import { addresseeText } from "./desk.ts";
import type { Letter } from "./releases.ts";
import { t } from "./texts.ts";

const TEXT_CHARS_MAX = 200_000;
/** The gateway derives the new state from the ledger, a moment after the write. */
const STATE_WAITS_MS = [500, 1_000, 2_000, 3_000, 5_000];

interface Review extends Letter, Record<"has_unread_part" | "has_copy" | "reads_general", boolean> {
  patient: string;
  patient_name: string;
  title: string;
  text: string;
  passages: { text: string; categories: string[] }[];
}

class WithheldLetterPage extends WorkPage {
  protected readonly application = "";
  #letter!: Review;

  get #path(): string {
    return `/staff/letters/${encodeURIComponent(this.path[0] ?? "")}`;
  }

  override async load(): Promise<void> {
    this.#letter = await this.api.get<Review>(this.#path);
    await loadNames(this.session, [this.#letter.addressee, this.#letter.member].filter(Boolean));
  }

  async #awaitChange(notice = ""): Promise<void> {
    const { state, has_copy: hasCopy } = this.#letter;
    for (const waitMs of STATE_WAITS_MS) {
      await pause(waitMs);
      if (!this.isConnected) return;
      await this.refresh(notice);
      if (this.#letter.state !== state || this.#letter.has_copy !== hasCopy) return;
    }
  }

  #passages({ passages, has_unread_part: hasUnreadPart }: Review): unknown {
    return html`<section class="card"><h3>${t("letters.passages")}</h3>
      ${passages.length > 0 ? html`<ul>${passages.map(({ text, categories }) => html`<li><mark dir="auto">${text}</mark>
        <span class="soft">(${listed(categories.map((category) => t(`classes.${category}`)))})</span></li>`)}</ul>` : nothing}
      ${hasUnreadPart ? html`<p>${t("letters.passages.unread")}</p>` : nothing}
      <p class="soft">${t(passages.length > 0 ? "letters.passages.limits" : "letters.passages.none")}</p></section>`;
  }

  #copyForm(letter: Review, addressee: string): unknown {
    return html`<section class="card letter-copy"><h3>${t("letters.copy")}</h3><p>${t("letters.copy.means")}</p>
      ${letter.reads_general || !letter.addressee ? nothing : html`<p class="chart-notice">${t("letters.copy.unshared", { addressee })}</p>`}
      ${letter.has_copy ? html`<p>${t("letters.copy.replaces")}</p>` : nothing}
      ${form({
        button: t("letters.copy.send"),
        fields: [
          { name: "text", type: "textarea", label: t("letters.copy.text"), hint: t("letters.copy.text.hint"), value: letter.text, maxLength: TEXT_CHARS_MAX },
          { name: "confirmed", type: "checkbox", label: t("letters.copy.confirm") },
        ],
        submit: async (values, key) => {
          await this.api.post(`${this.#path}/copy`, { record: letter.record, text: values.text("text"), language: language() }, key);
          await this.#awaitChange(t("letters.copy.saved"));
        },
      }, letter.record)}</section>`;
  }

  override view(): unknown {
    const letter = this.#letter;
    const addressee = addresseeText(this.shift, letter);
    const isWithheld = ["withheld", "blocked", "copied", "unknown-addressee"].includes(letter.state);
    const isInDoubt = letter.is_uncertain && ["readable", "released", "copied"].includes(letter.state);
    return html`<h2 dir="auto">${letter.title || t("letters.untitled")}</h2>
      <p><a href="#/chart/${letter.patient}"><bdi>${letter.patient_name || t("letters.chart")}</bdi></a></p>
      <p class="chart-notice" role="status">${t(`letters.state.${letter.state}`, { addressee })}</p>
      ${isInDoubt ? html`<p class="chart-notice">${t("letters.uncertain", { addressee })}</p>` : nothing}
      ${isWithheld ? this.#passages(letter) : nothing}
      <cs-letter-desk .shift=${this.shift} .letterId=${letter.id} .patientText=${letter.patient_name} .changed=${() => this.#awaitChange()} .account=${letter.patient}></cs-letter-desk>
      ${isWithheld ? this.#copyForm(letter, addressee) : nothing}`;
  }
}
customElements.define("cs-withheld-letter", WithheldLetterPage);
