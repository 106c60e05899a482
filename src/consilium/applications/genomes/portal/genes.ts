// "#/genes" lists the patient's genes with their results and readers, and "#/genes/NAME" shares one gene.

import { FOREVER } from "consilium-web/client/codec.js";
import { revoke } from "consilium-web/client/consents.js";
import { factsOf } from "consilium-web/portal/pages/sharing-facts.js";
import { begun, lengthText, untilText, whyText } from "consilium-web/portal/pages/sharing-words.js";
import { backLink, form, type FormValues, t, tag } from "consilium-web/portal/parts/kit.ts";
import { has } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { purposeText } from "consilium-web/portal/parts/purposes.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { SourceController, walletSource } from "consilium-web/portal/records/index.ts";
import { html, nothing } from "lit";
import { type Permission, permissionsOf, permitGene } from "./permissions.ts";
import { type Gene, genesIn } from "./results.ts";

const DAY_MS = 86_400_000;
const DURATIONS_DAYS = [7, 30, 90, 365];
const PURPOSES = ["TREAT", "HRESCH"];

class GenesPage extends Page {
  readonly controller = new SourceController(this, () => walletSource(this));
  #permissions: Permission[] = [];
  /** The names of the possible readers by id. */
  #names = new Map<string, string>();
  /** The readers who may see all genetic records under a wider consent. */
  #wider: string[] = [];
  #nowMs = 0;

  override async load(): Promise<void> {
    const facts = await factsOf(this.session, this.patient);
    const granted = facts.consents.filter((one) => one !== null);
    const ids = [...facts.people.keys(), ...facts.guests].filter((id) => id !== this.patient);
    const names = await Promise.all(ids.map(async (id) => [id, calledText(await nameOf(this.session, id))] as const));
    this.#names = new Map(names.filter(([id]) => !facts.guests.has(id)));
    this.#permissions = await permissionsOf(this.session, granted);
    this.#nowMs = facts.nowMs;
    const coversGenetics = (compartments: string[] | null): boolean => compartments?.some((one) => facts.classes[one] === "genetics") ?? true;
    const wider = granted.filter((one) => one.standing === "active" && one.effect === "permit" && !one.provisions[0].conditional && coversGenetics(one.compartments));
    this.#wider = [...new Set(wider.map((one) => new Map(names).get(one.grantee) ?? t("sharing.everybody")))];
  }

  override view(): unknown {
    const source = walletSource(this);
    const genes = genesIn(source.records);
    const chosen = genes.find((one) => one.name === this.path[0]);
    if (chosen) return this.#shareForm(chosen);
    return html`<cs-chart-status .source=${source}></cs-chart-status>
      ${this.#wider.map((who) => html`<p>${t("genes.wider", { who })} <a href="#/sharing">${t("genes.wider.change")}</a></p>`)}
      ${this.#permissions.filter((one) => !one.genes).map((one) => html`<p>${t("genes.unknown", { who: this.#reader(one) })}
        <a href="#/sharing">${t("genes.wider.change")}</a></p>`)}
      ${genes.length > 0 ? html`<p>${t("genes.advice")}</p><ul class="rows">${genes.map((gene) => this.#gene(gene))}</ul>` : nothing}
      ${genes.length === 0 && !source.loading && !source.failure ? html`<p>${t("genes.none")}</p>` : nothing}`;
  }

  #gene(gene: Gene): unknown {
    const permissions = this.#permissions.filter((one) => one.genes?.includes(gene.name));
    return html`<li data-gene=${gene.name}>
      <h2>${gene.name}</h2>
      ${result(gene)}
      ${permissions.map((one) => html`<p>${this.#sentence(one)}
        <button class="link" @click=${() => this.#revoke(one, gene)}>${t("genes.revoke")}<span class="hidden"> ${gene.name}, ${this.#reader(one)}</span></button></p>`)}
      <p><a href="#/genes/${gene.name}">${t("genes.share", { gene: gene.name })}</a></p>
    </li>`;
  }

  #reader({ consent }: Permission): string {
    return this.#names.get(consent.grantee) ?? t("sharing.everybody");
  }

  #sentence(permission: Permission): string {
    const { consent, genes } = permission;
    return t("genes.permitted", { who: this.#reader(permission), gene: (genes ?? []).join(", "), why: whyText(consent.purposes), until: untilText(consent.until) });
  }

  #shareForm(gene: Gene): unknown {
    const readers = [...this.#names].map(([value, label]) => ({ value, label })).toSorted((one, other) => one.label.localeCompare(other.label));
    const durations = DURATIONS_DAYS.map((days) => ({ value: String(days), label: lengthText(days * DAY_MS) }));
    return html`${backLink("#/genes", t("genes.back"))}
      <h2>${t("genes.share", { gene: gene.name })}</h2>
      <p>${t("genes.share.effect", { gene: gene.name })}</p>
      <p>${t("genes.share.relatives")}</p>
      ${form({
        button: t("genes.share.button", { gene: gene.name }),
        fields: [
          { name: "reader", type: "select", label: t("genes.share.reader"), hint: t("genes.share.reader.hint"), choices: readers },
          { name: "purpose", type: "radios", label: t("genes.share.purpose"), value: PURPOSES[0],
            choices: PURPOSES.map((value) => ({ value, label: begun(purposeText(value)) })) },
          { name: "days", type: "radios", label: t("genes.share.duration"), value: "90",
            choices: [...durations, { value: "0", label: t("genes.share.forever") }] },
        ],
        submit: (values) => this.#share(gene, values),
      })}`;
  }

  async #share({ name, record }: Gene, values: FormValues): Promise<void> {
    const days = values.number("days");
    const untilMs = days ? this.#nowMs + days * DAY_MS : FOREVER;
    await permitGene(this.session, { gene: name, record, reader: values.text("reader"), purpose: values.text("purpose"), untilMs });
    location.hash = "#/genes";
  }

  async #revoke(permission: Permission, gene: Gene): Promise<void> {
    const done = await sign({
      title: t("genes.revoke"),
      button: t("genes.revoke"),
      shows: html`<p>${this.#sentence(permission)}</p><p>${t("genes.revoke.effect")}</p>`,
      act: () => revoke(this.session, permission.consent.consent),
    });
    if (done) await this.reload(`[data-gene="${gene.name}"]`);
  }
}
customElements.define("cs-genes", GenesPage);

function result({ phenotype }: Gene): unknown {
  if (phenotype === undefined) return html`<p class="soft">${t("genes.noResult")}</p>`;
  if (phenotype === null) return html`<p>${tag(t("genes.uncertain"), "warning")}</p><p>${t("genes.uncertain.meaning")}</p>`;
  const meaning = `genes.meaning.${phenotype.toLowerCase().replaceAll(" ", "-")}`;
  return html`<p>${tag(phenotype, "info")}</p>${has(meaning) ? html`<p>${t(meaning)}</p>` : nothing}`;
}
