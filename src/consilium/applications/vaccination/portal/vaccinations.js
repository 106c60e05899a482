// A patient's certificates, kept in this browser: `#/vaccinations/<beginning of its key>` shows one, with the fields that its holder
// chooses.

import { html, nothing } from "lit";
import { fromBase64, toBase64 } from "consilium-web/client/base64.js";
import { keyOf } from "consilium-web/client/carrying.js";
import { require } from "consilium-web/client/refused.js";
import { loadSodium } from "consilium-web/client/sodium.js";
import "consilium-web/portal/parts/earning.js";
import { day, t } from "consilium-web/portal/parts/language.js";
import { genesisText } from "consilium-web/portal/parts/node.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { readGenesis } from "consilium-web/receipt.js";
import { ENTRY, NAMES, check, pictures, read, show, written } from "./certificate.js";
import "./reader.js";
import { claim, field } from "./words.js";

const APPLICATION = "vaccination";
const ADDRESS_CHARS = 12;

/** `key` is the certificate's own, `file` its bytes in base64. @typedef {{key: string, file: string}} Kept */

class Vaccinations extends Page {
  static properties = { ...Page.properties, codes: { state: true } };

  #drawing = 0;

  constructor() {
    super();
    /** @type {{key: string, certificate: import("./certificate.js").Certificate, texts: Record<string, string>}[]} */
    this.all = [];
    /** The texts of the QR codes that are shown. @type {string[]} */
    this.codes = [];
    this.chosen = new Set(ENTRY);
  }

  async load() {
    await loadSodium();
    const [address = ""] = this.path;
    /** @type {Kept[]} */
    const kept = this.storage.things(APPLICATION) ?? [];
    this.all = await Promise.all(kept.filter(({ key }) => key.startsWith(address)).map(async ({ key, file }) => {
      const certificate = await read(fromBase64(file));
      return { key, certificate, texts: Object.fromEntries(certificate.shown.filter(({ place }) => NAMES[place]).map(({ place, text }) => [NAMES[place], text])) };
    }));
    if (address) await this.#draw();
  }

  /** @param {import("./certificate.js").Certificate} certificate */
  async #add(certificate) {
    const { key } = await check(certificate, await readGenesis(await genesisText()));
    const one = { key, file: toBase64(written(certificate)) };
    await this.storage.keepThings(APPLICATION, (before) => [one, ...(before ?? []).filter((known) => known.key !== key)]);
    await this.reload();
  }

  async #draw() {
    const [one] = this.all;
    require(one, "vaccination.no_certificate");
    const names = NAMES.filter((name) => this.chosen.has(name) && name in one.texts);
    const drawing = ++this.#drawing;
    const codes = names.length ? await pictures(show(one.certificate, names)) : [];
    if (drawing === this.#drawing) this.codes = codes; // else somebody chose other fields meanwhile
  }

  view() {
    if (this.path[0]) return this.#one(this.all[0]);
    return html`${this.all.length ? html`<ul class="rows">${this.all.map(({ key, texts }) => html`<li>
        <a href="#/vaccinations/${key.slice(0, ADDRESS_CHARS)}">${texts.against || texts.vaccine || t("vaccinations.one")}</a>
        <p class="soft">${[texts.name, texts.dose && t("vaccinations.dose", { dose: texts.dose }), texts.day && day(Date.parse(texts.day))].filter(Boolean).join(" · ")}</p></li>`)}</ul>`
      : html`<p class="soft">${t("vaccinations.none")}</p>`}
      <h2>${t("vaccinations.add")}</h2>
      <cs-certificate-reader .take=${(certificate) => this.#add(certificate)}></cs-certificate-reader>
      <p class="soft">${t("vaccinations.kept")}</p>`;
  }

  #one({ key, texts, certificate: { secret } }) {
    const several = this.codes.length > 1;
    return html`<h2>${claim(texts)}</h2>
      <div class="codes">${this.codes.map((code, i) => html`<figure>${qr(code, t("vaccinations.qr"))}
        ${several ? html`<figcaption>${t("vaccinations.part", { place: i + 1, count: this.codes.length })}</figcaption>` : nothing}</figure>`)}</div>
      <fieldset><legend>${t("vaccinations.shows")}</legend>${NAMES.filter((name) => texts[name]).map((name) => html`
        <label class="check"><input type="checkbox" .checked=${this.chosen.has(name)} @change=${({ target }) => {
          this.chosen[target.checked ? "add" : "delete"](name);
          this.#draw();
        }}> ${field(name, texts[name])}</label>`)}</fieldset>
      <p class="soft">${t("vaccinations.rest")}</p>
      ${secret ? html`<cs-earn .session=${this.session} .thing=${{ called: claim(texts), key: keyOf(secret) }}></cs-earn>` : nothing}
      <div class="buttons"><a class="button second" href="#/vaccinations">${t("vaccinations.back")}</a>
        <button class="quiet" @click=${() => this.#forget(key)}>${t("vaccinations.forget")}</button></div>`;
  }

  /** @param {string} key */
  async #forget(key) {
    const done = await sign({ title: t("vaccinations.forget"), button: t("vaccinations.forget"), danger: true,
      shows: html`<p>${t("vaccinations.forget.means")}</p>`,
      act: () => this.storage.keepThings(APPLICATION, (before) => (before ?? []).filter((known) => known.key !== key)) });
    if (done) location.hash = "#/vaccinations";
  }
}
customElements.define("cs-vaccinations", Vaccinations);
