// The researcher's catalogue of offers, and the form that requests a licence.

import { html } from "lit";
import { backLink, type Field, form, type FormValues, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { DatasetsPage, offerColumns, offerDetails, parseJson, priceText, topicText } from "./common.ts";
import type { Offer, Order } from "./types.ts";

const AIMS = ["health", "disease", "methods", "ancestry", "other"];
const TOPICS = ["children", "controls", "crime", "gender", "minds", "population", "sexuality", "stigma", "vulnerable people", "other"];
const DUTIES = new Set(["COL", "MOR", "PUB", "RTN"]);
const ATTESTATION_BYTES_MAX = 16 * 1024;

/** Returns the fields that every request needs, and those that this offer's terms ask about. */
function requestFields({ terms, needs_attestation: needsAttestation }: Offer): Field[] {
  const duties = terms.codes.filter((code) => DUTIES.has(code)).map((value) => ({ value, label: t(`datasets.term.${value}`) }));
  const yesOrNo = ["no", "yes"].map((value) => ({ value, label: t(`datasets.${value}`) }));
  const fields: [boolean, Field][] = [
    [true, { name: "purpose", type: "select", label: t("datasets.purpose"), choices: AIMS.map((value) => ({ value, label: t(`datasets.aim.${value}`) })) }],
    [true, { name: "disease", optional: true, label: t("catalogue.disease"), hint: t("catalogue.diseaseHint") }],
    [true, { name: "commercial", type: "radios", label: t("datasets.commercial"), choices: yesOrNo }],
    [true, { name: "profit", type: "radios", label: t("datasets.forProfit"), choices: yesOrNo }],
    [terms.codes.includes("GSO"), { name: "genetic", type: "radios", label: t("datasets.genetic"), choices: yesOrNo }],
    [terms.codes.includes("RS"), { name: "type", label: t("datasets.type") }],
    [terms.codes.includes("GS"), { name: "country", label: t("datasets.country"), hint: t("catalogue.countryHint") }],
    [terms.codes.includes("TS"), { name: "months", type: "number", integer: true, min: 1, label: t("datasets.months") }],
    [true, { name: "topics", type: "checkboxes", optional: true, label: t("datasets.topics"), hint: t("catalogue.topicsHint"),
      choices: TOPICS.map((value) => ({ value, label: topicText(value) })) }],
    [duties.length > 0, { name: "duties", type: "checkboxes", label: t("datasets.duties"), choices: duties }],
    [true, { name: "attestation", type: "file", optional: !needsAttestation, label: t("catalogue.attestation"), hint: t("catalogue.attestationHint"),
      accept: ".json", maxBytes: ATTESTATION_BYTES_MAX }],
  ];
  return fields.filter(([isNeeded]) => isNeeded).map(([, field]) => field);
}

const requestOf = (values: FormValues): object => ({
  purpose: values.text("purpose"),
  disease: values.text("disease"),
  use: values.text("commercial") === "yes" ? "commercial" : "not commercial",
  organisation: values.text("profit") === "yes" ? "for profit" : "not for profit",
  genetic: values.text("genetic") === "yes",
  population: values.text("type"),
  country: values.text("country"),
  months: values.number("months") || null,
  topics: values.list("topics"),
  agrees_to: values.list("duties"),
});

class CataloguePage extends DatasetsPage {
  #offers: Offer[] = [];

  override async load(): Promise<void> {
    const offers = (await this.api.get<Offer[]>("offers")).filter((offer) => !offer.is_own);
    await this.loadNames(offers.map((offer) => offer.owner));
    this.#offers = offers;
  }

  override view(): unknown {
    const offer = this.#offers.find((one) => one.id === this.path[0]);
    return offer ? this.#detail(offer) : worklist<Offer>({
      name: "catalogue", caption: t("catalogue.title"), empty: t("catalogue.none"), rows: this.#offers, key: (row) => row.id, href: (row) => `#/catalogue/${row.id}`,
      columns: offerColumns({ label: t("datasets.provider"), filter: true, value: (row) => this.institution(row.owner) }),
    });
  }

  #detail(offer: Offer): unknown {
    return html`${backLink("#/catalogue", t("catalogue.back"))}${offerDetails(offer, [[t("datasets.provider"), this.institution(offer.owner)]])}
      <h3>${t("catalogue.request")}</h3>${form({
        button: offer.price_units ? t("catalogue.sendAndPay", { price: priceText(offer) }) : t("catalogue.send"),
        fields: requestFields(offer),
        submit: async (values, key) => {
          const file = values.file("attestation");
          const attestation = file && parseJson(await file.text(), "attestation");
          const body = { offer: offer.id, price_units: offer.price_units, request: requestOf(values), attestation };
          const order = await this.api.post<Order>("orders", body, key);
          await this.navigate(`#/datasets/${order.id}`, t(order.state === "asked" ? "catalogue.referred" : "catalogue.granted"));
        },
      })}`;
  }
}
customElements.define("cs-catalogue", CataloguePage);
