// <cs-withhold .source .entry> lets a patient withhold a record or a whole stay from other institutions, and share it again.
// <cs-withheld-parts .source> offers to withhold the parts that an earlier choice has left out.

import { html, nothing } from "lit";
import { EVERYBODY } from "../../client/blocks.ts";
import type { Entry } from "../../clinical/index.ts";
import type { Home } from "../home.js";
import { t } from "../parts/language.js";
import "../parts/refusal.js";
import type * as Dialogs from "../withholding/dialogs.ts";
import { SourceElement } from "./source-element.ts";
import type { ChartSource, SourceRecord } from "./source.ts";

const NOTHING_WITHHELD = { recordIds: [], complete: null };

type Withheld = Awaited<ReturnType<typeof Dialogs.withheldIn>>;

/** What each chart withholds, for as long as its records and its patient's denials stay the same. */
const known = new WeakMap<ChartSource, { records: unknown; consentIds: string; withheld: Promise<Withheld> }>();
const changes = new EventTarget();

async function withheldIn(source: ChartSource): Promise<Withheld> {
  const consentIds = String((await source.session.state("grants", source.patient, EVERYBODY))?.consents ?? "");
  if (!consentIds) return NOTHING_WITHHELD;
  const earlier = known.get(source);
  if (earlier?.records === source.records && earlier.consentIds === consentIds) return earlier.withheld;
  const withheld = import("../withholding/dialogs.ts").then((dialogs) => dialogs.withheldIn(source));
  known.set(source, { records: source.records, consentIds, withheld });
  withheld.catch(() => known.delete(source));
  return withheld;
}

class WithholdingElement extends SourceElement {
  static override properties = { entry: { attribute: false }, withheld: { state: true }, failure: { state: true }, isBusy: { state: true } };

  declare withheld: Withheld | undefined;
  declare failure: unknown;
  declare isBusy: boolean;

  override connectedCallback(): void {
    super.connectedCallback();
    changes.addEventListener("change", this.#load);
    void this.#load();
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    changes.removeEventListener("change", this.#load);
  }

  readonly #load = async (): Promise<void> => {
    if (this.source.reader !== "patient") return;
    await this.source.whenLoaded();
    this.withheld = await withheldIn(this.source).catch(() => this.withheld); // An action reports the error.
  };

  protected button(label: string, act: (dialogs: typeof Dialogs) => Promise<boolean>): unknown {
    const run = async () => {
      if (this.isBusy) return;
      [this.isBusy, this.failure] = [true, null];
      try {
        if (await act(await import("../withholding/dialogs.ts"))) changes.dispatchEvent(new Event("change"));
      } catch (error) {
        this.failure = error;
      }
      this.isBusy = false;
    };
    return html`<button class="link" aria-disabled=${this.isBusy ? "true" : "false"} @click=${run}>${t(label)}</button>`;
  }

  protected get problem(): unknown {
    return this.failure ? html`<cs-refusal .error=${this.failure}></cs-refusal>` : nothing;
  }
}

class WithholdElement extends WithholdingElement {
  declare entry: Entry<SourceRecord>;

  override render() {
    const { source, entry: { recordId, type, record } } = this;
    if (source.reader !== "patient" || !(record.fullUrl || record.resource.id)) return nothing;
    const { home } = source as ChartSource & { home: Home };
    const isWithheld = this.withheld?.recordIds.includes(recordId);
    const [withhold, share] = type === "Encounter"
      ? [this.button("withhold.stay", (dialogs) => dialogs.withholdStay(source, home, recordId)), this.button("withhold.share", (dialogs) => dialogs.shareStay(source, home, recordId))]
      : [this.button("withhold.button", (dialogs) => dialogs.withholdRecord(source, recordId)), this.button("withhold.share", (dialogs) => dialogs.shareRecord(source, recordId))];
    return html`<p class="erase" role="status">${isWithheld ? html`${t("withhold.done")} ${share}` : withhold}</p>${this.problem}`;
  }
}
customElements.define("cs-withhold", WithholdElement);

class WithheldPartsElement extends WithholdingElement {
  override render() {
    const complete = this.withheld?.complete;
    return complete ? html`<p class="chart-notice strong">${t("withhold.missing")} ${this.button("withhold.complete", complete)}</p>${this.problem}` : nothing;
  }
}
customElements.define("cs-withheld-parts", WithheldPartsElement);
