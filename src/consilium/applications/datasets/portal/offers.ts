// The data steward's offers, and the form that publishes one.

import { html } from "lit";
import { backLink, type Choice, form, formatDate, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { DatasetsPage, offerColumns, offerDetails, parseJson } from "./common.ts";
import type { Offer } from "./types.ts";

const VIEW_CHARS_MAX = 64 * 1024;

const terms = (...codes: string[]): Choice[] => codes.map((value) => ({ value, label: t(`datasets.term.${value}`) }));

class OffersPage extends DatasetsPage {
  #offers: Offer[] = [];
  #institutions: string[] = [];

  override async load(): Promise<void> {
    const [offers, status] = await Promise.all([this.api.get<Offer[]>("offers"), this.session.rpc.call("node.status")]);
    this.#institutions = status.validators.map((validator: { institution: string }) => validator.institution);
    await this.loadNames(this.#institutions);
    this.#offers = offers.filter((offer) => offer.is_own);
  }

  override view(): unknown {
    const offer = this.#offers.find((one) => one.id === this.path[0]);
    const back = backLink("#/offers", t("offers.back"));
    if (offer) return html`${back}${offerDetails(offer, [[t("datasets.until"), formatDate(offer.until_ms)]])}`;
    if (this.path[0] === "new") return html`${back}<h2>${t("offers.new")}</h2>${this.#form()}`;
    return html`<p><a class="button" href="#/offers/new">${t("offers.new")}</a></p>${worklist<Offer>({
      name: "offers", caption: t("offers.title"), empty: t("offers.none"), rows: this.#offers, key: (row) => row.id, href: (row) => `#/offers/${row.id}`,
      columns: offerColumns(),
    })}`;
  }

  #form(): unknown {
    return form({
      button: t("offers.publish"),
      fields: [
        { name: "title", label: t("offers.name"), maxLength: 200 },
        { name: "view", type: "textarea", label: t("offers.view"), hint: t("offers.viewHint"), maxLength: VIEW_CHARS_MAX },
        { name: "permission", type: "radios", label: t("offers.permission"), value: "HMB", choices: terms("HMB", "GRU", "POA") },
        { name: "modifiers", type: "checkboxes", optional: true, label: t("offers.modifiers"), choices: terms("NCU", "NPU", "PUB", "COL", "RTN") },
        { name: "checkers", type: "checkboxes", optional: true, label: t("offers.checkers"), hint: t("offers.checkersHint"),
          choices: this.#institutions.map((value) => ({ value, label: this.institution(value) })) },
        { name: "smallest", type: "number", integer: true, min: 1, label: t("offers.smallest"), value: 10 },
        { name: "price", optional: true, label: t("datasets.price"), hint: t("offers.priceHint") },
        { name: "share", type: "number", integer: true, min: 0, max: 100, label: t("offers.share"), value: 0 },
        { name: "days", type: "number", integer: true, min: 1, max: 3650, label: t("offers.days"), value: 365 },
      ],
      submit: async (values, key) => {
        const offer = {
          title: values.text("title"), view: parseJson(values.raw("view"), "view"), codes: [values.text("permission"), ...values.list("modifiers")],
          smallest: values.number("smallest"), price: values.text("price") || "0", patients_share_percent: values.number("share"),
        };
        await this.api.post("offers", { offer, days: values.number("days"), checkers: values.list("checkers") }, key);
        await this.navigate("#/offers", t("offers.published"));
      },
    });
  }
}
customElements.define("cs-offers", OffersPage);
