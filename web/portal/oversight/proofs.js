// What a file proves: somebody drops it, and reads it in plain words. All of it happens here, also without a node: then the
// network's genesis file is dropped too, and cards that say what institutions are called.

import { html, nothing } from "lit";
import { loadSodium } from "../../client/sodium.js";
import { toHex } from "../../msgpack.js";
import { readGenesis } from "../../receipt.js";
import { t } from "../parts/language.js";
import { genesisText } from "../parts/node.js";
import { short } from "../parts/names.js";
import { Page } from "../parts/page.js";
import { name } from "../parts/sentence.js";
import { identify, proved } from "./proofs-files.js";
import { trustOf } from "./proofs-witnessed.ts";
import "./proofs-one.js";
import "./words.js";

/** What is looked at in one go. */
const FILES_MAX = 256;
/** Files by which others are checked and named: they stand last. */
const HELPS = new Set(["genesis", "card", "policy", "bad-policy", "path"]);

class Proofs extends Page {
  static properties = { ...Page.properties, read: { state: true }, isOver: { state: true }, isBusy: { state: true },
    left: { state: true } };

  /** @type {Promise<any>} */
  #taking = Promise.resolve();
  #dropped = (/** @type {DragEvent} */ event) => this.#drop(event);

  constructor() {
    super();
    /** What was dropped, the newest first. @type {{name: string, file: any, found: any}[]} */
    this.read = [];
    /** By chain: genesis files that somebody dropped, or this node's. @type {Map<string, any>} */
    this.known = new Map();
    /** What institutions are called, by the cards that were dropped. @type {Map<string, string>} */
    this.names = new Map();
    this.isOver = false;
    this.isBusy = false;
    /** How many of the files that were dropped last are not looked at. */
    this.left = 0;
  }

  connectedCallback() {
    super.connectedCallback();
    // A file that misses the field would take the page's place.
    for (const kind of ["dragover", "dragleave", "drop"]) addEventListener(kind, this.#dropped);
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    for (const kind of ["dragover", "dragleave", "drop"]) removeEventListener(kind, this.#dropped);
  }

  async load() {
    await loadSodium();
    if (!this.session) return;
    const text = await genesisText().catch(() => "");
    if (text) this.known.set(this.session.chainId, await readGenesis(text));
  }

  /** The institutions that founded these networks. */
  get founders() {
    return new Set([...this.known.values()].flatMap(({ set }) => set.map((one) => toHex(one.institution))));
  }

  #drop(event) {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    this.isOver = event.type === "dragover";
    if (event.type === "drop") this.#take(event.dataTransfer.files);
  }

  // One drop after the other: a second one may come while the first is read.
  #take(files) {
    const chosen = [...files].slice(0, FILES_MAX);
    this.left = files.length - chosen.length;
    this.#taking = this.#taking.then(() => this.#check(chosen)).catch((error) => (this.refusal = error)).then(() => (this.isBusy = false));
  }

  async #check(files) {
    this.isBusy = true;
    const taken = [];
    for (const one of files) {
      const file = await identify(one);
      if (file.kind === "genesis") this.known.set(file.chainId, file.genesis);
      if (file.kind === "card") this.names.set(file.id, file.name);
      taken.push({ name: one.name, file, found: null });
    }
    // One that waited for its genesis file has it by now, perhaps.
    const all = [...taken, ...this.read].sort((one, other) => Number(HELPS.has(one.file.kind)) - Number(HELPS.has(other.file.kind)));
    const trust = trustOf(all.map((one) => one.file));
    for (const one of all) if ("prove" in one.file && (trust || !one.found || one.found.why === "other")) one.found = await proved(one.file, [...this.known.values()], trust);
    this.read = all;
    await this.updateComplete;
    /** @type {HTMLElement | null} */ (this.querySelector("cs-proof h2"))?.focus();
  }

  /** Somebody by name where one is known; the node knows those of its own network. Who seals for a network is an institution. */
  #who = ({ chainId = "", sealedBy = [] } = {}) => (id, isInstitution = sealedBy.includes(id) || this.founders.has(id)) => {
    const called = this.names.get(id);
    if (called) return called;
    if (this.session?.chainId === chainId) return name(this.session, id);
    return t(isInstitution ? "proofs.institution" : "names.unknown", { id: short(id) });
  };

  view() {
    const networks = [...this.known.values()].map((one) => one.network);
    const isBrought = [...this.known.keys()].some((one) => one !== this.session?.chainId);
    const hasPolicy = this.read.some((one) => one.file.kind === "policy");
    return html`
      <label class="drop ${this.isOver ? "over" : ""}">
        <b>${t("proofs.drop")}</b> <span>${t("proofs.drop.what")}</span>
        <input type="file" multiple @change=${(event) => {
          this.#take(event.target.files);
          event.target.value = "";
        }}>
      </label>
      <p class="soft">${networks.length ? t("proofs.network", { networks: networks.join(", ") }) : hasPolicy ? nothing : t("proofs.network.none")}
        ${this.session || this.names.size ? nothing : t("proofs.cards")}</p>
      ${isBrought ? html`<p><strong>${t("proofs.genesis.trust")}</strong></p>` : nothing}
      ${hasPolicy ? html`<p><strong>${t("proofs.policy.trust")}</strong></p>` : nothing}
      <p role="status">${this.isBusy ? t("proofs.reading") : this.left ? t("proofs.left", { count: this.left }) : nothing}</p>
      ${this.read.map(({ name: file, file: what, found }) => html`<cs-proof .file=${file} .what=${what} .found=${found}
        .hasGenesis=${this.known.size > 0} .who=${this.#who(found ?? {})}></cs-proof>`)}`;
  }
}
customElements.define("cs-proofs", Proofs);
