// <cs-unconfirmed-actions .source .record> tells every reader that a record is unconfirmed, and lets the patient or a
// representative confirm or hide it. It renders nothing for a confirmed record.

import { html, nothing } from "lit";
import { language, t } from "../parts/language.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { SourceElement } from "./source-element.ts";
import type { SourceRecord } from "./source.ts";

const LISTED_RECORDS_MAX = 10;

class UnconfirmedActions extends SourceElement {
  static override properties = { record: { attribute: false } };

  declare record: SourceRecord;

  override render() {
    const { source, record } = this;
    if (record.confirmed) return nothing;
    const canDecide = source.reader === "patient" || source.reader === "representative";
    return html`<div class="unconfirmed-actions">
      <p>${sentence(canDecide ? "unconfirmed.decide" : "unconfirmed.explain", { who: name(source.session, record.source) })}</p>
      ${canDecide ? html`<button class="second" @click=${() => this.#decide("confirm")}>${t("unconfirmed.confirm")}</button>
        <button class="second" @click=${() => this.#decide("hide")}>${t("unconfirmed.hide")}</button>` : nothing}
    </div>`;
  }

  async #decide(action: "confirm" | "hide"): Promise<void> {
    const { source, record } = this;
    const { describeResource } = await import("../../clinical/index.ts");
    // The ledger decides about a whole delivery, so the dialog lists all of it.
    const delivery = source.records.filter((one) => one.source === record.source && one.bundleId === record.bundleId);
    const entries = delivery.slice(0, LISTED_RECORDS_MAX).map((one) => describeResource(one.resource, { locale: language(), audience: "patient" }));
    const heading = this.closest("main")?.querySelector<HTMLElement>("h1");
    const isDone = await sign({
      title: t(`unconfirmed.${action}.title`, { count: delivery.length }),
      button: t(`unconfirmed.${action}`),
      danger: action === "hide",
      shows: html`<p>${sentence("unconfirmed.delivery", { who: name(source.session, record.source) })}</p>
        <ul>${entries.map((entry) => html`<li><b dir="auto">${entry.title}</b> <bdi>${entry.value}</bdi></li>`)}
          ${delivery.length > entries.length ? html`<li>${t("unconfirmed.more", { count: delivery.length - entries.length })}</li>` : nothing}</ul>
        <p>${t(`unconfirmed.${action}.effect`)}</p>`,
      act: async () => {
        await source.session.act(`writing.${action}`, { author: record.source, bundle: record.bundleId });
        await source.refresh();
      },
    });
    if (isDone) heading?.focus(); // The buttons are gone.
  }
}
customElements.define("cs-unconfirmed-actions", UnconfirmedActions);
