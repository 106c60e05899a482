// Records a dose. "#/vaccinate" finds the patient, and "#/vaccinate/PATIENT" is the form, which a scan of the vial fills in.

import { html } from "lit";
import { backLink, type Field, form, formatDate, type FormValues, InputError, isoDay, patientPicker, scanField, summaryList, t, WorkPage }
  from "consilium-web/portal/parts/kit.ts";
import { readVial, type Vial } from "./vial.ts";

/** The CVX codes that the form offers. Each has a text, and any other code can be typed. */
const COMMON_CVX = ["309", "312", "140", "150", "135", "52", "43", "189", "165", "03", "203", "216", "10", "303", "115", "21", "187", "37"];
const OTHER = "other";
/** The vaccine that was last recorded for each GTIN since the portal was opened. */
const recentProducts = new Map<string, string>();

class VaccinatePage extends WorkPage {
  protected readonly application = "vaccination";
  #patient = { name: "", born: "" };
  #vial: Vial | undefined;
  #code = "";
  #isOther = false;

  override async load(): Promise<void> {
    if (this.path[0]) this.#patient = await this.api.get(`patients/${encodeURIComponent(this.path[0])}/doses`);
  }

  override view(): unknown {
    return this.path[0] ? this.#form() : this.#search();
  }

  #search(): unknown {
    return patientPicker({ shift: this.shift, pick: (patient) => patient && this.navigate(`#/vaccinate/${patient.id}`) });
  }

  async #scan(code: string): Promise<string> {
    const vial = readVial(code);
    if (!vial) throw new InputError(t("vaccinate.badCode"));
    if (vial.expiry && vial.expiry < isoDay(new Date())) throw new InputError(t("vaccinate.expired", { day: formatDate(vial.expiry) }));
    const listed = await this.api.get<{ code: string }>(`products/${vial.gtin}`);
    [this.#vial, this.#code] = [vial, listed.code || (recentProducts.get(vial.gtin) ?? "")];
    if (this.#code) this.#isOther = !COMMON_CVX.some((cvx) => `cvx|${cvx}` === this.#code);
    this.requestUpdate();
    return t(vial.lot ? "vaccinate.scanned" : "vaccinate.noLot", { lot: vial.lot });
  }

  #fields(): Field[] {
    const choices = [...COMMON_CVX.map((cvx) => ({ value: `cvx|${cvx}`, label: t(`vaccinate.cvx${cvx}`) })), { value: OTHER, label: t("vaccinate.other") }];
    const other: Field[] = [{ name: "code", label: t("doses.code"), hint: t("vaccinate.codeHint"), value: this.#code, maxLength: 120 }];
    return [
      { name: "choice", type: "select", label: t("doses.vaccine"), choices, value: this.#code && this.#isOther ? OTHER : this.#code },
      ...(this.#isOther ? other : []),
      { name: "lot", label: t("doses.lot"), value: this.#vial?.lot, maxLength: 120 },
      { name: "expiry", type: "date", label: t("vaccinate.expiry"), value: this.#vial?.expiry, optional: true },
      { name: "day", type: "date", label: t("doses.day"), value: isoDay(new Date()), max: isoDay(new Date()) },
      { name: "dose", type: "number", label: t("vaccinate.dose"), integer: true, min: 1, max: 50, optional: true },
      { name: "doses", type: "number", label: t("vaccinate.doses"), integer: true, min: 1, max: 50, optional: true },
    ];
  }

  #form(): unknown {
    const { name, born } = this.#patient;
    return html`${backLink("#/vaccinate", t("vaccinate.back"))}<h2>${name}</h2>
      ${summaryList([[t("doses.born"), born.length === 10 ? formatDate(born) : born]])}
      ${scanField({ label: t("vaccinate.scan"), hint: t("vaccinate.scanHint"), scan: (code) => this.#scan(code) })}
      ${form({ button: t("vaccinate.submit"), fields: this.#fields(), submit: (values, key) => this.#record(values, key), change: (values) => {
        this.#isOther = values.text("choice") === OTHER;
        this.requestUpdate();
      } })}`;
  }

  async #record(values: FormValues, key: string): Promise<void> {
    const choice = values.text("choice");
    const code = choice === OTHER ? values.text("code") : choice;
    await this.api.post("doses", {
      patient: this.path[0], code, vaccine: choice === OTHER ? "" : t(`vaccinate.cvx${choice.slice("cvx|".length)}`),
      lot: values.text("lot"), expiry: values.text("expiry") || null, day: values.text("day"),
      dose: values.number("dose") || null, doses: values.number("doses") || null,
    }, key);
    if (this.#vial) recentProducts.set(this.#vial.gtin, code);
    await this.navigate(`#/doses/${this.path[0]}`, t("vaccinate.done"));
  }
}
customElements.define("cs-vaccinate", VaccinatePage);
